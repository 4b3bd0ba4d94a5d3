//! `farshore ui`: serves the web console until it is stopped.

use crate::args::{Global, UiArgs};
use crate::console::server::Server;
use crate::console::service;
use crate::exit::{self, Exit};
use crate::input::signals;
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore ui`.
pub async fn run(args: UiArgs, global: &Global) -> Result<u8, Exit> {
    if args.install || args.uninstall {
        let notes = if args.install {
            service::install(&args.listen, global).await
        } else {
            service::uninstall().await
        };
        notes?.print(global);
        return Ok(exit::OK);
    }
    if args.new_password {
        return service::renew_password().map(|notes| notes.print(global)).map(|()| exit::OK);
    }
    let server = if args.service {
        Server::bind_service(&service::address(&args.listen), &args.allow_host, global).await?
    } else {
        Server::bind(&args.listen, global).await?
    };
    if global.json {
        json::print(&Listening { url: server.url() });
    } else {
        println!("{}", server.url());
        if !global.quiet && !args.service {
            eprintln!("Open this URL in a browser. It gives access to your backups, so keep it private.");
            eprintln!("Ctrl-C stops the console.");
        } else if !global.quiet {
            eprintln!("It asks for a password. `farshore ui --new-password` makes one.");
        }
    }
    tokio::select! {
        biased;
        stopped = signals::stop_signal() => stopped.map(|()| exit::OK),
        failed = server.run() => failed.map(|()| exit::OK),
    }
}

/// The console accepts connections.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "listening")]
struct Listening {
    /// The console's URL, with its secret token.
    url: String,
}

#[cfg(test)]
mod tests {
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("ui", "One line, when the console has started.", &[tagged::<super::Listening>()]);
    }
}
