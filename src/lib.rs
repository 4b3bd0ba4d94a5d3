//! The `farshore` command: arguments in, one exit code out. What it does is in one file per command.

#![expect(
    clippy::disallowed_methods,
    reason = "the command is the operator's own world: it reads their files and hands the real seams to the libraries"
)]

/// What cannot be told, since the disk of the log is full, must not end a backup. That of the standard library panics.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($told:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), "{}", $crate::print::told(format_args!($($told)*)));
    }};
}

/// That of the standard library panics on a full disk, and passes control characters to a terminal.
macro_rules! println {
    () => { println!("") };
    ($($told:tt)*) => { $crate::stdout::write_or_exit(format_args!("{}\n", format_args!($($told)*))) };
}

/// The same for what ends its lines itself.
macro_rules! print {
    ($($told:tt)*) => { $crate::stdout::write_or_exit(format_args!($($told)*)) };
}

mod access;
mod against;
mod agent;
mod args;
mod audit;
mod backup;
mod bench;
mod children;
mod cluster;
mod codes;
mod demo;
mod dev;
mod doctor;
mod drill;
mod dump;
mod exit;
mod explain;
mod forget;
mod health;
mod http;
mod init;
mod invite;
mod key;
mod lock;
mod look;
mod ls;
mod migrate;
mod more;
mod mount;
mod node;
mod passphrase;
mod path_lists;
mod paths;
mod patterns;
mod plan;
mod policy;
mod print;
mod profile;
mod prune;
mod quota;
mod recovery;
mod repair;
mod repository;
mod resources;
mod restore;
mod scratch;
mod secret;
mod setup;
mod signals;
mod stand;
mod stdout;
mod survival;
mod topology;
mod trace;
mod trees;
mod upkeep;
mod watch;
mod what_if;
mod zone;

/// What reads files, arguments and answers, for `farshore-fuzz`.
#[doc(hidden)]
pub mod readers {
    pub use crate::agent::config::Config as AgentConfig;
    pub use crate::agent::due::{Due, Plan};
    pub use crate::agent::state::Memory;
    pub use crate::cluster::parse_node;
    pub use crate::health::{detailed_report, report};
    pub use crate::plan::site::Site;
    pub use crate::upkeep::link_of;
    pub use crate::zone::parse_time;
}

use args::{Cli, Command};
use clap::error::ErrorKind;
use exit::Exit;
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
            let result = runtime.block_on(signals::with_hangup(stays, Box::pin(run(cli))));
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

async fn run(cli: Cli) -> Result<u8, Exit> {
    let mut global = cli.global;
    if let Some(file) = global.repository_file.take() {
        global.repo = Some(profile::repo_name_in(&file)?);
    }
    let _asked = stand::asked()?;
    if global.stale && !reads_only(&cli.command) {
        return Err(Exit::failure(
            "--stale goes with commands that only read: snapshots, ls, find, diff, cat, dump, mount, stats, restore, check",
        ));
    }
    let could_be_stale = !global.stale && reads_only(&cli.command);
    let result = match cli.command {
        Command::Demo(args) => demo::run(args).await,
        Command::Dev(args) => dev::run(args).await,
        Command::Node(command) => node::run(command, &global).await,
        Command::Cluster(command) => cluster::run(command, &global).await,
        Command::Init(args) => init::run(args, &global).await,
        Command::Backup(args) => backup::run(args, &global).await,
        Command::Snapshots(args) => repository::snapshots(args, &global).await,
        Command::Ls(args) => ls::run(args, &global).await,
        Command::Find(args) => look::find(args, &global).await,
        Command::Diff(args) => look::diff(args, &global).await,
        Command::Cat(args) => look::cat(args, &global).await,
        Command::Dump(args) => dump::run(args, &global).await,
        Command::Mount(args) => mount::run(args, &global).await,
        Command::Restore(args) => restore::run(args, &global).await,
        Command::Stats(args) => more::stats(args, &global).await,
        Command::Tag(args) => more::tag(args, &global).await,
        Command::Copy(args) => more::copy(args, &global).await,
        Command::Forget(args) => forget::forget(args, &global).await,
        Command::Undelete(args) => forget::undelete(args, &global).await,
        Command::Prune(args) => prune::run(args, &global).await,
        Command::Policy(args) => policy::run(args, &global).await,
        Command::Lock(args) => lock::run(args, &global).await,
        Command::Key(command) => key::run(command, &global).await,
        Command::Check(args) => repository::check(args, &global).await,
        Command::Agent(command) => agent::run(command, &global).await,
        Command::Drill(args) => drill::run(args, &global).await,
        Command::Plan(args) => plan::run(args, &global).await,
        Command::Doctor(args) => doctor::run(args, &global).await,
        Command::Bench(args) => bench::run(args, &global).await,
        Command::Completion(args) => completion(args),
        Command::Version => Ok(version(&global)),
        Command::Unlock => Ok(exit::OK),
        Command::Sim { args } => simulate(args),
    };
    match result {
        // The libraries know nodes by their ids; people know them by their names.
        Err(exit) if exit.code == exit::UNAVAILABLE => {
            let mut exit = profile::with_names(exit, &global).await;
            if could_be_stale {
                exit.message += "; where most voters are gone, --stale reads what any node still knows";
            }
            Err(exit)
        }
        result => result,
    }
}

fn reads_only(command: &Command) -> bool {
    use Command::{Cat, Check, Diff, Dump, Find, Ls, Mount, Restore, Snapshots, Stats};
    matches!(
        command,
        Snapshots(_)
            | Stats(_)
            | Ls(_)
            | Find(_)
            | Diff(_)
            | Cat(_)
            | Dump(_)
            | Mount(_)
            | Restore(_)
            | Check(_)
    )
}

fn version(global: &args::Global) -> u8 {
    let version = env!("CARGO_PKG_VERSION");
    match global.json {
        true => println!("{}", json!({"message_type": "version", "version": version})),
        false => println!("farshore {version}"),
    }
    exit::OK
}

/// Both are made from the flags themselves.
fn completion(args: args::CompletionArgs) -> Result<u8, Exit> {
    let mut command = <Cli as clap::CommandFactory>::command();
    if let Some(dir) = args.man {
        std::fs::create_dir_all(&dir)
            .map_err(|e| Exit::failure(format!("cannot make {}: {e}", dir.display())))?;
        clap_mangen::generate_to(command.disable_help_subcommand(true), &dir)
            .map_err(|e| Exit::failure(format!("cannot write manual pages to {}: {e}", dir.display())))?;
    } else if let Some(shell) = args.shell {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "farshore", &mut script);
        print!("{}", String::from_utf8_lossy(&script));
    }
    Ok(exit::OK)
}

/// The simulator replaces libc's clock and randomness, so it is a program of its own, beside this one.
fn simulate(args: Vec<std::ffi::OsString>) -> Result<u8, Exit> {
    use std::os::unix::process::CommandExt;
    let own = std::env::current_exe().map_err(|e| Exit::failure(format!("cannot find this program: {e}")))?;
    let program = own.with_file_name("farshore-sim");
    let failed = std::process::Command::new(&program).args(args).exec();
    Err(Exit::failure(format!(
        "cannot start {}: {failed}; install farshore-sim as you installed farshore, or run `cargo build --release -p farshore-sim`",
        program.display()
    )))
}
