//! `farshore node run`: runs a node until it is stopped.

use crate::args::NodeRunArgs;
use crate::exit::Exit;
use crate::input::signals::{listen, stop_signal};
use crate::monitor::notify::watch_node;
use farshore_bucket::environment::Environment;
use farshore_core::os::SignalKind;
use farshore_sdk::provision::local_node::end_with_parent;
use farshore_sdk::provision::service::{Ended, Hosting, serve};
use farshore_sdk::up::note;
use futures_util::FutureExt;

pub(crate) async fn run(args: NodeRunArgs) -> Result<u8, Exit> {
    if args.with_parent {
        end_with_parent()?;
    }
    let hosting = Hosting::Alone { hangup: listen(SignalKind::Hangup)? };
    // A retired node exits successfully, or a service manager would restart it forever.
    let mut services = crate::monitor::http::services();
    services.watch = Some(|node, config, data_dir| {
        // That is no reason to keep the node from starting.
        if let Err(error) = note::renew_in(data_dir) {
            tracing::warn!(error = %error.message, "cannot renew the note and the reader");
        }
        Box::pin(watch_node(node, config, data_dir))
    });
    if let Ended::Retired(why) =
        serve(&args.config, &Environment::of_process(), hosting, services, stop_signal().boxed()).await?
    {
        println!("{why}");
    }
    Ok(crate::exit::OK)
}
