//! The `farshore` command: arguments in, one exit code out. Each command is in `commands/`.

#![expect(
    clippy::disallowed_methods,
    reason = "the command is the operator's own world: it reads their files and hands the real seams to the libraries"
)]

/// What cannot be told, since the disk of the log is full, must not end a backup. That of the standard library panics.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($told:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), "{}", $crate::output::terminal::told(format_args!($($told)*)));
    }};
}

/// That of the standard library panics on a full disk, and passes control characters to a terminal.
macro_rules! println {
    () => { println!("") };
    ($($told:tt)*) => { $crate::output::stdout::write_or_exit(format_args!("{}\n", format_args!($($told)*))) };
}

/// The same for what ends its lines itself.
macro_rules! print {
    ($($told:tt)*) => { $crate::output::stdout::write_or_exit(format_args!($($told)*)) };
}

// Top-down: a module uses only those below it.
mod commands;

mod admin;
mod agent;
mod http;
mod sandbox;

mod provision;

mod context;

mod health;

mod output;

mod args;

mod resources;
mod trace;

mod exit;

/// What reads files, arguments and answers, for `farshore-fuzz`.
#[doc(hidden)]
pub mod readers {
    pub use crate::agent::config::Config as AgentConfig;
    pub use crate::agent::due::{Due, Plan};
    pub use crate::agent::state::Memory;
    pub use crate::commands::cluster::budget::link_of;
    pub use crate::commands::plan::site::Site;
    pub use crate::health::report::{detailed_report, report};
    pub use crate::output::zone::parse_time;
    pub use crate::provision::addresses::parse_node;
}

use args::Command;
use clap::error::ErrorKind;
use context::signals;
use exit::Exit;
use output::stdout;
use serde_json::json;
use std::process::ExitCode;

/// Does what the arguments of this process say.
pub fn main() -> ExitCode {
    let cli = match args::parse() {
        Ok(cli) => cli,
        Err(asked) if matches!(asked.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            stdout::record(asked.print());
            return finish(Ok(exit::OK), false);
        }
        Err(wrong) => return fail(&Exit::failure(one_line(&wrong)), false),
    };
    let json = cli.global.json;
    let stays = matches!(
        cli.command,
        Command::Node(args::NodeCommand::Run(_) | args::NodeCommand::Recover(_))
            | Command::Agent(args::AgentCommand::Run(_))
    );
    let telling = match trace::start(cli.global.verbose, stays) {
        Ok(telling) => telling,
        Err(exit) => return fail(&exit, json),
    };
    resources::raise_open_files_limit();
    if !matches!(cli.command, Command::Node(_)) {
        resources::keep_small();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(signals::with_hangup(stays, Box::pin(commands::run(cli))));
            // A blocked file operation must not keep a finished command from ending.
            runtime.shutdown_background();
            result
        }
        Err(e) => Err(Exit::failure(format!("cannot start: {e}"))),
    };
    drop(telling);
    finish(result, json)
}

/// A command whose output was lost has failed, whatever else it achieved.
fn finish(result: Result<u8, Exit>, json: bool) -> ExitCode {
    match (result, stdout::failure()) {
        (Ok(code), None) => ExitCode::from(code),
        (Ok(code), Some(why)) => fail(&Exit::code(code.max(exit::FAILURE), why), json),
        (Err(exit), _) => fail(&exit, json),
    }
}

fn fail(exit: &Exit, json: bool) -> ExitCode {
    let message = exit.message.replace('\n', " ");
    match json {
        true => eprintln!("{}", json!({"message_type": "exit_error", "code": exit.code, "message": message})),
        false => eprintln!("farshore: {message}"),
    }
    ExitCode::from(exit.code)
}

/// What was wrong with the arguments, and where help is.
fn one_line(wrong: &clap::Error) -> String {
    let text = wrong.render().to_string();
    if wrong.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "a command is missing; see farshore --help".into();
    }
    let lines = text.lines().map(str::trim).take_while(|line| !line.starts_with("Usage:"));
    let said: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    let said = said.join(" ");
    format!("{}; see farshore --help", said.trim_start_matches("error: ").trim_end_matches('.'))
}
