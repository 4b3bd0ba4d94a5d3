//! Flags exactly as typed. Every flag that has an environment variable shows it in `--help`; what the flags mean
//! together is decided in the command's own file.

mod agent;
mod backup;
mod bench;
mod cluster;
mod drill;
mod exclude;
mod keeping;
mod key;
mod looking;
mod more;
mod needless;
mod plan;
mod repository;
mod restore;

#[cfg(test)]
mod documented_test;
#[cfg(test)]
mod released_test;

pub use agent::{AgentCommand, AgentRunArgs};
pub use backup::*;
pub use bench::BenchArgs;
pub use cluster::*;
pub use drill::DrillArgs;
pub use exclude::Excludes;
pub use keeping::*;
pub use key::{KeyCommand, NewKeyArgs};
pub use looking::*;
pub use more::*;
pub use plan::SitePlanArgs;
pub use repository::*;
pub use restore::*;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use farshore_client::fetch::pace::Limits;
use std::ffi::OsString;
use std::path::PathBuf;

/// Backups erasure-coded across clouds by a cluster that heals itself.
#[derive(Parser, Debug)]
#[command(name = "farshore", version, max_term_width = 100, args_override_self = true)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Reads the arguments of this process.
pub fn parse() -> Result<Cli, clap::Error> {
    let matches = matches(std::env::args_os())?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    let typed = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let global = &mut cli.global;
    global.repo_typed = typed("repo") || typed("repository_file");
    // A flag wins over the environment, and otherwise a name over a file.
    if global.repo.is_some() && (typed("repo") || !typed("repository_file")) {
        global.repository_file = None;
    }
    // Who types what opens the repository means that, whatever the environment has.
    if ["password_file", "password_command", "key_file", "recovery_key_file"].into_iter().any(typed) {
        global.password = None;
        global.password_file = global.password_file.take().filter(|_| typed("password_file"));
        global.password_command = global.password_command.take().filter(|_| typed("password_command"));
        global.key_file = global.key_file.take().filter(|_| typed("key_file"));
        global.recovery_key_file = global.recovery_key_file.take().filter(|_| typed("recovery_key_file"));
    }
    Ok(cli)
}

fn matches(args: impl Iterator<Item = OsString>) -> Result<ArgMatches, clap::Error> {
    heeding(command()).try_get_matches_from(spelled(args))
}

/// Every command and flag that is accepted.
fn command() -> clap::Command {
    needless::accept(Cli::command())
}

/// `--verbose=2` is `-vv`. What comes behind `--` is not ours.
fn spelled(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
    let mut ours = true;
    args.map(move |arg| {
        ours &= arg != "--";
        let text = arg.to_str().filter(|_| ours);
        let level = text.and_then(|text| text.strip_prefix("--verbose=").or(text.strip_prefix("-v=")));
        match level.and_then(|level| level.parse().ok()) {
            Some(level @ 1..=9) => format!("-{}", "v".repeat(level)).into(),
            _ => arg,
        }
    })
}

/// Without the variables that are set to nothing: they say nothing, as in restic.
fn heeding(command: clap::Command) -> clap::Command {
    let is_empty = |arg: &Arg| arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    command
        .mut_args(|arg| if is_empty(&arg) { arg.env(None::<&'static str>) } else { arg })
        .mut_subcommands(heeding)
}

/// Whether the program understands a command and its flags; if not, why.
pub fn understood(args: impl IntoIterator<Item = OsString>) -> Result<(), String> {
    let why = |e: clap::Error| {
        let text = e.to_string();
        // What comes behind an empty line is advice.
        let said: Vec<&str> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
        said.join(" ").replacen("error: ", "", 1)
    };
    parsed(args).map(drop).map_err(why)
}

/// The host that a backup with these arguments is recorded for, if they or the environment say it.
pub fn backup_host(args: impl IntoIterator<Item = OsString>) -> Option<String> {
    match parsed(args).ok()?.command {
        Command::Backup(args) => args.host.filter(|name| !name.is_empty()),
        _ => None,
    }
}

/// The lists of paths and patterns that a backup with these arguments reads.
pub fn backup_input_files(args: impl IntoIterator<Item = OsString>) -> Vec<PathBuf> {
    let Ok(Cli { command: Command::Backup(args), .. }) = parsed(args) else { return Vec::new() };
    let (input, excludes) = (args.input, args.leave_out.excludes);
    [
        input.files_from,
        input.files_from_verbatim,
        input.files_from_raw,
        excludes.exclude_file,
        excludes.iexclude_file,
    ]
    .concat()
}

/// Whether a backup with these arguments would store nothing.
pub fn is_dry_run(args: impl IntoIterator<Item = OsString>) -> bool {
    matches!(parsed(args), Ok(Cli { command: Command::Backup(args), .. }) if args.dry_run)
}

fn parsed(args: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let args = std::iter::once("farshore".into()).chain(args);
    Cli::from_arg_matches(&matches(args)?)
}

/// Flags that every command takes.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Options of every command")]
pub struct Global {
    /// Repository inside the cluster
    #[arg(short, long, global = true, env = "FARSHORE_REPOSITORY", value_name = "NAME")]
    pub repo: Option<String>,
    /// File that contains the name of the repository
    #[arg(long, global = true, env = "FARSHORE_REPOSITORY_FILE", value_name = "FILE")]
    pub repository_file: Option<PathBuf>,
    /// The repository was named by a flag, and not by the environment
    #[arg(skip)]
    pub repo_typed: bool,
    /// Profile of the cluster: endpoints, certificate authority, certificate and key
    #[arg(long, global = true, env = "FARSHORE_PROFILE", value_name = "FILE")]
    pub profile: Option<PathBuf>,
    /// File whose first line is the repository's passphrase
    #[arg(short, long, global = true, env = "FARSHORE_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Shell command that prints the repository's passphrase
    #[arg(long, global = true, env = "FARSHORE_PASSWORD_COMMAND", value_name = "COMMAND")]
    pub password_command: Option<String>,
    /// The passphrase itself; only by environment, since arguments can be seen by others
    #[arg(long, hide = true, env = "FARSHORE_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// Key file that opens the repository instead of a passphrase
    #[arg(long, global = true, env = "FARSHORE_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// File with the recovery key that opens the repository instead of a passphrase; `-` to type it
    #[arg(long, global = true, env = "FARSHORE_RECOVERY_KEY_FILE", value_name = "FILE")]
    pub recovery_key_file: Option<PathBuf>,
    /// Directory for what can be made anew: lists of unchanged files, which backups with a put-only key need; by default
    /// farshore in $XDG_CACHE_HOME or ~/.cache
    #[arg(long, global = true, env = "FARSHORE_CACHE_DIR", value_name = "DIR")]
    pub cache_dir: Option<PathBuf>,
    /// Region of this machine: reads come from where they cost least, by the prices in `cluster budget`
    #[arg(long, global = true, env = "FARSHORE_NEAR", value_name = "REGION")]
    pub near: Option<farshore_core::topology::Region>,
    /// Most that is sent in a second, such as 10M (a bare number is KiB, as in restic); by the time of day: 08:00=2M,18:00=off
    #[arg(long, global = true, env = "FARSHORE_LIMIT_UPLOAD", value_name = "RATE")]
    pub limit_upload: Option<Limits>,
    /// Most that is received in a second, likewise
    #[arg(long, global = true, env = "FARSHORE_LIMIT_DOWNLOAD", value_name = "RATE")]
    pub limit_download: Option<Limits>,
    /// Read whatever one replica of the catalogue knows, confirmed by nobody: for when no majority is left. Only for
    /// commands that read
    #[arg(long, global = true)]
    pub stale: bool,
    /// Machine-readable output, one JSON object a line
    #[arg(long, global = true)]
    pub json: bool,
    /// Most progress reports a second; by default ten on a terminal, one with `--json`, and none elsewhere or with `--quiet`
    #[arg(long, global = true, env = "FARSHORE_PROGRESS_FPS", value_name = "N")]
    pub progress_fps: Option<f64>,
    /// Say nothing but errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Log what is going on to standard error; twice for more, and for every file of a backup or a restore
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Show the whole story on this machine: back up, lose a region, restore, compare, repair
    Demo(DemoArgs),
    /// Run a real cluster on this machine until Ctrl-C
    Dev(DevArgs),
    /// Run a storage node
    #[command(subcommand)]
    Node(NodeCommand),
    /// Set up and look after a cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Create a repository
    Init(InitArgs),
    /// Back up files and directories
    Backup(BackupArgs),
    /// List snapshots
    Snapshots(SnapshotsArgs),
    /// List what is in a snapshot
    Ls(LsArgs),
    /// Find paths in snapshots
    Find(FindArgs),
    /// Show what differs between two snapshots
    Diff(DiffArgs),
    /// Print what the repository says of itself, of a snapshot or of a directory, as JSON
    Cat(CatArgs),
    /// Write a file of a snapshot, or a directory as an archive, to standard output
    Dump(DumpArgs),
    /// Show the snapshots as directories of this machine, until Ctrl-C or `umount`
    Mount(MountArgs),
    /// Restore a snapshot, or a path in it
    Restore(RestoreArgs),
    /// Count what snapshots hold, or what is stored
    Stats(StatsArgs),
    /// Change the labels of snapshots
    Tag(TagArgs),
    /// Copy snapshots from another repository into this one
    Copy(CopyArgs),
    /// Remove snapshots, by id or by a retention policy; they can be brought back for a while
    Forget(ForgetArgs),
    /// Bring forgotten snapshots back; without ids, list what is in the trash
    Undelete(UndeleteArgs),
    /// Collect garbage now instead of soon
    Prune(PruneArgs),
    /// Show what the repository survives and how it is coded, or change both while it is in use
    Policy(PolicyArgs),
    /// Keep snapshots from being removed for a time; without a time, show what is locked
    Lock(LockArgs),
    /// List, add, change and remove the keys that open the repository
    #[command(subcommand)]
    Key(KeyCommand),
    /// Check that everything needed is there, and on request that all of it can be read
    Check(CheckArgs),
    /// Back up on a schedule or when something changes, and see how all such jobs stand
    #[command(subcommand)]
    Agent(AgentCommand),
    /// Restore to find out whether it works and how long it takes, with part of the cluster counting as lost
    Drill(DrillArgs),
    /// Reckon what each way to store the data costs and survives, and recommend one
    Plan(SitePlanArgs),
    /// Look for what is wrong on this machine and between it and the cluster, and say what to do
    Doctor(DoctorArgs),
    /// Measure backups and restores on this machine beside a plain copy, and beside restic if it is installed
    Bench(BenchArgs),
    /// Write completions for a shell, or the manual pages
    Completion(CompletionArgs),
    /// Print the version of this program
    Version,
    /// Do nothing: there are no locks here that a crash could leave behind. Scripts for restic call it
    #[command(hide = true, arg = Arg::new("remove-all").long("remove-all").action(ArgAction::SetTrue))]
    Unlock,
    /// Run the failure-injection simulator (the program farshore-sim beside this one)
    #[command(disable_help_flag = true)]
    Sim {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<std::ffi::OsString>,
    },
}

#[derive(Args, Debug)]
pub struct DoctorArgs {
    /// Look at the node of this configuration as well
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Write everything that helps others to help you into this file, as JSON: no keys, no passphrases, no names of files
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// Which shell
    #[arg(value_enum, required_unless_present = "man")]
    pub shell: Option<clap_complete::Shell>,
    /// Write manual pages into this directory instead
    #[arg(long, value_name = "DIR")]
    pub man: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Tree to back up; by default one is generated
    pub path: Option<PathBuf>,
    /// Work here and leave it behind; by default a temporary directory is used and removed
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct DevArgs {
    /// Directory of the cluster; running again on it resumes it
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Regions, each a failure domain
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub regions: u8,
    /// Nodes in each region
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes_per_region: u8,
    /// How long a node may be silent before its shards are rebuilt elsewhere
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub grace: String,
}
