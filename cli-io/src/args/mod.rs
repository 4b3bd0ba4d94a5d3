//! The command line: one file of flags for each command, and the parser.
//!
//! Flags are kept as typed. The command in `commands/` decides what they mean together.

mod agent;
mod backup;
mod backup_flags;
mod cache;
mod cat;
mod check;
mod cluster;
mod completion;
mod config;
mod copy;
mod demo;
mod dev;
mod diff;
mod doctor;
mod drill;
mod dump;
mod entry_format;
mod exclude;
mod filter;
mod find;
mod fleet;
mod forget;
mod global;
mod help;
mod import;
mod init;
mod invite;
mod key;
mod lock;
mod ls;
mod mount;
mod nbd;
mod notify;
mod plan;
mod policy;
mod prune;
mod restic_ignored;
mod restore;
mod rewrite;
mod schedule;
mod snapshots;
mod stats;
mod tag;
mod ui;
mod undelete;
mod unused;
mod up;
mod versions;

#[cfg(test)]
mod tests;

pub use self::notify::{NotifyCommand, NotifyTestArgs};
pub use agent::AgentCommand;
pub use backup::*;
pub use backup_flags::{BackupFlags, Setting, SettingKind};
pub use cache::*;
pub use cat::*;
pub use check::*;
pub use cluster::*;
pub use completion::*;
pub use config::*;
pub use copy::*;
pub use demo::*;
pub use dev::*;
pub use diff::*;
pub use doctor::*;
pub use drill::*;
pub use dump::*;
pub use entry_format::*;
pub use exclude::*;
pub use filter::*;
pub use find::*;
pub use fleet::*;
pub use forget::*;
pub use global::*;
pub use import::*;
pub use init::*;
pub use invite::*;
pub use key::*;
pub use lock::*;
pub use ls::*;
pub use mount::*;
pub use nbd::*;
pub use plan::SitePlanArgs;
pub use policy::*;
pub use prune::*;
pub use restore::*;
pub use rewrite::*;
pub use schedule::*;
pub use snapshots::*;
pub use stats::*;
pub use tag::*;
pub use ui::*;
pub use undelete::*;
pub use up::*;
pub use versions::*;

use clap::builder::{PathBufValueParser, TypedValueParser, ValueParser};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;

/// Backups erasure-coded across clouds by a self-repairing cluster
#[derive(Parser, Debug)]
#[command(name = "farshore", version = crate::version::with_commit(), max_term_width = 100, args_override_self = true)]
#[command(after_help = "Examples:
  farshore setup
  farshore schedule /home --at daily --keep-daily 7
  farshore status
  farshore restore --all --target ./restored")]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
    /// A warning for each typed flag that has no effect.
    #[arg(skip)]
    pub unused: Vec<String>,
}

/// Parses the arguments of this process.
pub fn parse() -> Result<Cli, clap::Error> {
    let matches = matches(std::env::args_os())?;
    if matches.subcommand_name() == Some(help::OPTIONS) {
        command().try_get_matches_from(["farshore", "help", help::OPTIONS])?;
    }
    let mut cli = Cli::from_arg_matches(&matches)?;
    let typed = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let global = &mut cli.global;
    global.given = global::given(&matches);
    cli.unused = unused::warnings(&matches, &global.given);
    global.repo_typed = typed("repo") || typed("repository_file");
    if !global.stores.is_empty() {
        global.stores = all_stores(std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()));
    }
    // A flag overrides the environment. Otherwise a name overrides a file.
    if global.repo.is_some() && (typed("repo") || !typed("repository_file")) {
        global.repository_file = None;
    }
    // A credential given by a flag overrides every credential in the environment.
    if ["password_file", "password_command", "key_file", "recovery_key_file"].into_iter().any(typed) {
        global.password = None;
        if !typed("password_file") {
            global.password_file = None;
        }
        if !typed("password_command") {
            global.password_command = None;
        }
        if !typed("key_file") {
            global.key_file = None;
        }
        if !typed("recovery_key_file") {
            global.recovery_key_file = None;
        }
    }
    Ok(cli)
}

/// The name of this process's command, even if its arguments are wrong.
pub fn command_name() -> Option<String> {
    Some(command().ignore_errors(true).try_get_matches().ok()?.subcommand_name()?.into())
}

/// Every value of `--store`. clap drops those before the command if there are some after it.
fn all_stores(args: impl Iterator<Item = String>) -> Vec<String> {
    let mut args = args.take_while(|arg| arg != "--");
    let mut stores = Vec::new();
    while let Some(arg) = args.next() {
        stores.extend(if arg == "--store" {
            args.next()
        } else {
            arg.strip_prefix("--store=").map(String::from)
        });
    }
    stores
}

fn matches(args: impl Iterator<Item = OsString>) -> Result<ArgMatches, clap::Error> {
    with_local_paths(ignore_empty_env(command())).try_get_matches_from(expand_verbose_level(args))
}

/// Builds the parser with every accepted command and flag.
fn command() -> clap::Command {
    help::in_groups(restic_ignored::accept(global::summarize_in_subcommands(Cli::command())))
}

/// Lets every flag take a path in the form of a snapshot too, which on Windows is `/C/x` for `C:\x`.
fn with_local_paths(command: clap::Command) -> clap::Command {
    let to_local = |path: std::path::PathBuf| match path.as_os_str().as_encoded_bytes() {
        stored @ [b'/', ..] => farshore_core::os::local_path(stored).into_owned(),
        _ => path,
    };
    let convert = |arg: clap::Arg| {
        let is_path = arg.get_value_parser().type_id() == ValueParser::path_buf().type_id();
        if is_path && !arg.is_positional() {
            arg.value_parser(PathBufValueParser::new().map(to_local))
        } else {
            arg
        }
    };
    command.mut_args(convert).mut_subcommands(with_local_paths)
}

/// Rewrites restic's `--verbose=2` to `-vv`. Arguments after `--` are left alone.
fn expand_verbose_level(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
    let mut before_separator = true;
    args.map(move |arg| {
        before_separator &= arg != "--";
        let text = if before_separator { arg.to_str() } else { None };
        let level = text.and_then(|text| text.strip_prefix("--verbose=").or(text.strip_prefix("-v=")));
        match level.and_then(|level| level.parse().ok()) {
            Some(level @ 1..=9) => format!("-{}", "v".repeat(level)).into(),
            _ => arg,
        }
    })
}

/// Treats empty environment variables as unset, as restic does.
fn ignore_empty_env(command: clap::Command) -> clap::Command {
    let is_empty = |arg: &Arg| arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    command
        .mut_args(|arg| if is_empty(&arg) { arg.env(None::<&'static str>) } else { arg })
        .mut_subcommands(ignore_empty_env)
}

/// Checks that the arguments parse. The error is a single line.
pub fn validate(args: impl IntoIterator<Item = OsString>) -> Result<(), String> {
    let why = |e: clap::Error| {
        let text = e.to_string();
        // The text after the first blank line is usage advice.
        let lines: Vec<&str> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
        lines.join(" ").replacen("error: ", "", 1)
    };
    parse_from(args).map(drop).map_err(why)
}

/// The flags of a backup with these arguments.
pub fn parse_backup(args: impl IntoIterator<Item = OsString>) -> Option<BackupArgs> {
    if let Command::Backup(args) = parse_from(args).ok()?.command { Some(args) } else { None }
}

/// The flags of a `forget` with these arguments.
pub fn parse_forget(args: impl IntoIterator<Item = OsString>) -> Option<ForgetArgs> {
    if let Command::Forget(args) = parse_from(args).ok()?.command { Some(args) } else { None }
}

/// A warning for each flag of a backup that has no effect beside the others.
pub fn unused_backup_flags(args: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let matches = matches(std::iter::once("farshore".into()).chain(args)).ok();
    matches
        .iter()
        .flat_map(ArgMatches::subcommand)
        .flat_map(|(name, own)| unused::of_command(name, own))
        .collect()
}

/// Whether these are the arguments of a drill with `--target`.
pub fn has_drill_target(args: impl IntoIterator<Item = OsString>) -> bool {
    matches!(parse_from(args), Ok(Cli { command: Command::Drill(args), .. }) if args.target.is_some())
}

fn parse_from(args: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let args = std::iter::once("farshore".into()).chain(args);
    Cli::from_arg_matches(&matches(args)?)
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Set up backups over buckets, disks or machines, or recover them
    ///
    /// Tests the stores, creates a cluster and the repository `main`, makes both the default, and
    /// writes a recovery sheet to print. Nothing keeps running: any command starts the cluster.
    /// Without arguments it guides you. Run it again to add, replace or remove a store.
    ///
    /// Given machines, it installs and starts a node on each, through your own ssh.
    #[command(after_help = "Examples:
  farshore setup
  farshore setup s3://bucket/x b2/eu=rclone:b2:x /mnt/nas/x
  farshore setup aws/eu=node://admin@a/srv/x gcp/eu=node://admin@b/srv/x home/nas=node://nas/tank/x
  farshore setup --remove home/nas home/usb=/mnt/usb/x
  farshore setup --recover s3://bucket/x rclone:b2:x")]
    Setup {
        #[command(flatten)]
        cluster: SetupArgs,
        #[command(flatten)]
        machines: MachinesArgs,
    },
    /// Create, change, list and run scheduled backups
    ///
    /// With paths, it creates the job for them or changes it, and starts a systemd timer. Without
    /// systemd it prints a line for your crontab. A change leaves alone what it does not name.
    /// Without arguments it lists the jobs.
    ///
    /// It takes the flags of `backup` too, and saves limits and the cache's flags with the job. An
    /// empty value or `=false` removes a flag, and a repeatable one replaces its whole list.
    #[command(after_help = "Examples:
  farshore schedule /home /etc --at daily --keep-daily 7 --notify mailto:me@example.org
  farshore schedule --name home-etc --at 'Mon..Fri 02:30' --on-ac-power
  farshore schedule --name shop --stdin-from-command --stdin-filename shop.sql -- pg_dump shop
  farshore schedule run home-etc")]
    Schedule(ScheduleArgs),
    /// Show whether your data is safe, and when it was last backed up
    #[command(after_help = "Examples:
  farshore status
  farshore status --state failed --name \"web*\"")]
    Status(MachineFilter),
    /// Do all maintenance that is due on this machine's cluster
    ///
    /// Lists and scrubs the stores, rebuilds missing shards, frees forgotten data and extends Object
    /// Locks. It can be interrupted. Exits with 14 if data is still degraded afterwards.
    #[command(after_help = "Examples:
  farshore maintain")]
    Maintain,
    /// Invite another machine, and give it a repository of its own
    ///
    /// Prints the command to run there, and waits. That machine gets a key to the repository NAME
    /// and no access to others. Your passphrase opens its repository too.
    #[command(after_help = "Examples:
  farshore invite laptop
  farshore invite web1 --ssh admin@web1 --sudo
  farshore invite --hosts hosts.txt --sudo
  farshore invite bob --operator
  farshore invite monitor --role audit
  farshore invite --node c1=gcp/eu=c1:7400")]
    Invite(InviteArgs),
    /// Show or change the settings of all invited machines
    ///
    /// Without arguments it shows the fleet's settings, and the machines that differ.
    #[command(after_help = "Examples:
  farshore fleet
  farshore fleet set --hardened
  farshore fleet runs web1")]
    Fleet(FleetArgs),
    /// Join a cluster with a code from `invite`, and make it the default
    #[command(after_help = "Examples:
  farshore join")]
    Join(JoinArgs),
    /// Demonstrate backup, region loss, restore and repair locally
    ///
    /// Starts a temporary cluster, backs up a directory, stops a region, restores and compares the
    /// data, and lets the cluster repair itself.
    #[command(after_help = "Examples:
  farshore demo
  farshore demo /home/me/photos --dir ./demo")]
    Demo(DemoArgs),
    /// Keep a cluster running on this machine, for other machines to use
    ///
    /// Creates the cluster, or resumes the one in DIR, and runs until it is stopped. Source DIR/env to
    /// use the cluster. To remove a store or to recover, use `setup --dir DIR`.
    #[command(after_help = "Examples:
  farshore up --dir ./shore aws/eu=s3://bucket/x gcp/eu=gs://bucket/x home/nas=/mnt/nas/x
  farshore up --dir ./shore")]
    Up(UpArgs),
    /// Run a local cluster for trials until Ctrl-C
    ///
    /// Starts real node processes on this machine. Source DIR/env in another shell to use the
    /// cluster.
    #[command(after_help = "Examples:
  farshore dev --dir ./dev
  farshore dev --dir ./dev --regions 4 --nodes-per-region 1")]
    Dev(DevArgs),
    /// Run and manage a storage node
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore node run --config /etc/farshore/node.toml")]
    Node(NodeCommand),
    /// Inspect and manage a cluster in detail
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore cluster status
  farshore cluster nodes")]
    Cluster(ClusterCommand),
    /// Create a further repository
    ///
    /// Chooses an erasure scheme for the failures that the repository must survive, and creates the
    /// first key. The data cannot be recovered without a key. `setup` and `invite` create their own.
    #[command(after_help = "Examples:
  farshore init -r laptop
  farshore init -r servers --survive \"1 region + 1 node\"
  farshore init -r archive --preset large")]
    Init(InitArgs),
    /// Back up files and directories
    ///
    /// Saves a snapshot. Only chunks that the repository lacks are uploaded, and an interrupted
    /// backup does not upload them again.
    ///
    /// Among exclude patterns the last match wins, and a pattern that starts with `!` includes a
    /// path again.
    ///
    /// Exits with 3 if some files could not be read, and with 14 if the snapshot is saved but not
    /// yet fully redundant.
    #[command(after_help = "Examples:
  farshore backup /home --exclude-caches --exclude \"*.tmp\"
  farshore backup /srv --fs-snapshot
  farshore backup --tag db --stdin-filename db.sql --stdin-from-command -- pg_dump shop")]
    Backup(BackupArgs),
    /// List snapshots
    #[command(after_help = "Examples:
  farshore snapshots
  farshore snapshots --host web1 --latest 3")]
    Snapshots(SnapshotsArgs),
    /// List the files in a snapshot
    #[command(after_help = "Examples:
  farshore ls latest
  farshore ls latest /etc --long")]
    Ls(LsArgs),
    /// Search snapshots for paths
    #[command(after_help = "Examples:
  farshore find \"*.pdf\"
  farshore find --ignore-case --snapshot latest \"report*\"")]
    Find(FindArgs),
    /// List the versions of a file or directory across snapshots
    ///
    /// Snapshots in which the path has equal contents share one line. The version that was backed
    /// up last comes first.
    #[command(after_help = "Examples:
  farshore versions /etc/fstab
  farshore versions --host laptop notes.txt")]
    Versions(VersionsArgs),
    /// Show the differences between two snapshots
    ///
    /// Each path is marked: + added, - removed, M contents changed, T type changed, U metadata
    /// changed, ? contents changed but metadata did not (possible bit rot).
    #[command(after_help = "Examples:
  farshore diff 4f1c9a2e latest
  farshore diff 4f1c9a2e:/etc latest:/etc --metadata")]
    Diff(DiffArgs),
    /// Print the settings, a snapshot or a directory as JSON
    #[command(after_help = "Examples:
  farshore cat config
  farshore cat tree latest:/etc")]
    Cat(CatArgs),
    /// Write a file, or a directory as an archive, to standard output
    #[command(after_help = "Examples:
  farshore dump latest /etc/hosts
  farshore dump latest /home/me --archive zip --target home.zip")]
    Dump(DumpArgs),
    /// Mount the snapshots as a read-only file system
    ///
    /// Runs until Ctrl-C or `umount`. Requires FUSE.
    #[command(after_help = "Examples:
  farshore mount /mnt/backups")]
    Mount(MountArgs),
    /// Serve a disk image of a snapshot read-only over NBD
    ///
    /// A machine can start at once on an overlay above it. Any export name is accepted.
    #[command(after_help = "Examples:
  farshore nbd latest:/drive0 --socket /run/restore.sock")]
    Nbd(NbdArgs),
    /// Serve a web console on this machine
    ///
    /// Prints the console's URL and runs until Ctrl-C. The URL contains a secret token. The console
    /// shows the cluster's health, edits, runs, pauses and deletes jobs, browses and restores snapshots, and runs drills. It
    /// cannot set commands, prune or change keys. Without a passphrase it shows the overview, and asks for one
    /// on the other pages.
    #[command(after_help = "Examples:
  farshore ui
  farshore ui --listen 127.0.0.1:8400
  farshore ui --install")]
    Ui(UiArgs),
    /// Restore a snapshot, part of one, or all of a machine
    ///
    /// With SNAPSHOT:PATH, the contents of PATH are restored directly into the target.
    #[command(after_help = "Examples:
  farshore restore latest --target /srv/restored
  farshore restore --all --target /
  farshore restore 4f1c9a2e:/home/me --target ./me --include \"*.odt\" --verify")]
    Restore(RestoreArgs),
    /// Show the size of snapshots or of the stored data
    #[command(after_help = "Examples:
  farshore stats latest
  farshore stats --mode raw-data")]
    Stats(StatsArgs),
    /// Change the tags of snapshots
    ///
    /// Unlike in restic, a snapshot keeps its id.
    #[command(after_help = "Examples:
  farshore tag --add release 4f1c9a2e
  farshore tag --remove temporary --host web1")]
    Tag(TagArgs),
    /// Copy snapshots from another repository into this one
    ///
    /// Snapshots that were copied before are skipped. The source can be in another cluster.
    #[command(after_help = "Examples:
  farshore copy -r archive --from-repo laptop")]
    Copy(CopyArgs),
    /// Import snapshots from another backup program
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore import restic --from-repo /srv/restic")]
    Import(ImportCommand),
    /// Take files out of snapshots, or change their host or time
    ///
    /// Each changed snapshot gets a new id and keeps its date. The data stays in the stores until garbage
    /// collection or `prune --erase` removes it. It needs an administrator.
    #[command(after_help = "Examples:
  farshore rewrite --exclude secret.key --dry-run
  farshore rewrite --exclude secret.key --forget
  farshore rewrite --host old --new-host new --forget")]
    Rewrite(RewriteArgs),
    /// Repair snapshots after a loss of data
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore repair snapshots --dry-run")]
    Repair(RepairCommand),
    /// Remove snapshots by id or by a retention policy
    ///
    /// Removed snapshots go to the trash, from which `farshore undelete` can recover them until
    /// they expire. Locked snapshots are kept.
    #[command(after_help = "Examples:
  farshore forget --keep-daily 7 --keep-weekly 5 --dry-run --explain
  farshore forget --keep-daily 7 --keep-monthly 12 --set-policy
  farshore forget 4f1c9a2e")]
    Forget(ForgetArgs),
    /// Recover snapshots from the trash, or list the trash
    #[command(after_help = "Examples:
  farshore undelete
  farshore undelete 4f1c9a2e")]
    Undelete(UndeleteArgs),
    /// List when snapshots disappeared from versioned buckets
    ///
    /// Also lists when shards were overwritten or deleted, and when another catalogue was written. Each
    /// time can be given to --as-of. It needs neither a cluster nor a passphrase.
    #[command(after_help = "Examples:
  farshore timeline --store s3://one/farshore --store s3://two/farshore")]
    Timeline,
    /// Delete unreferenced data now
    ///
    /// The cluster collects garbage in the background, so this command is optional. Data of
    /// snapshots in the trash is kept, except with --erase.
    #[command(after_help = "Examples:
  farshore prune --dry-run
  farshore prune
  farshore prune --erase")]
    Prune(PruneArgs),
    /// Show or change the failures that the repository survives
    ///
    /// After a change the cluster re-encodes the packs in the background. The repository stays
    /// usable.
    #[command(after_help = "Examples:
  farshore policy
  farshore policy --survive \"2 regions\" --wait 1h")]
    Policy(PolicyArgs),
    /// Show the chunk, pack and bundle sizes, or turn bundles on
    ///
    /// A bundle stores many small files in one chunk, which keeps the catalogue small. Files that are
    /// already stored stay as they are.
    #[command(after_help = "Examples:
  farshore config
  farshore config --enable-bundles")]
    Config(ConfigArgs),
    /// Protect snapshots from removal for a time, or list the locks
    ///
    /// The cluster enforces the locks. Without --for, --until or --lift, the command only lists
    /// them.
    #[command(after_help = "Examples:
  farshore lock --for 30d
  farshore lock 4f1c9a2e --mode compliance --until 2030-01-31")]
    Lock(LockArgs),
    /// Manage the keys that open the repository
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore key list
  farshore key add --recovery")]
    Key(KeyCommand),
    /// Verify that every snapshot is complete
    ///
    /// Checks that every snapshot's directories and chunks exist. With --read-data, also reads and
    /// verifies every shard. Exits with 15 if it finds errors.
    #[command(after_help = "Examples:
  farshore check
  farshore check --read-data-subset 5% --cursor check.cursor")]
    Check(CheckArgs),
    /// List or clean up the local caches
    ///
    /// Each repository has a cache of its snapshots' directories. Removing one loses no data.
    #[command(after_help = "Examples:
  farshore cache
  farshore cache --cleanup --max-age 0")]
    Cache(CacheArgs),
    /// Run a file of jobs; the timer of `schedule` calls this
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore agent run --config /etc/farshore/agent.toml
  farshore agent status")]
    Agent(AgentCommand),
    /// Test the addresses and webhooks that receive notifications
    #[command(subcommand)]
    #[command(after_help = "Examples:
  farshore notify test")]
    Notify(NotifyCommand),
    /// Test a restore, also with part of the cluster treated as lost
    ///
    /// Reports whether the data came back, the recovery time and the age of the snapshot. No node
    /// is stopped. Exits with 15 if the drill fails.
    #[command(after_help = "Examples:
  farshore drill --lose region=aws/eu-west-1
  farshore drill --full --target /srv/drill --report drill.html")]
    Drill(DrillArgs),
    /// Compare the cost and durability of storage layouts
    #[command(after_help = "Examples:
  farshore plan --example > site.toml
  farshore plan --site site.toml --survive \"1 provider\"")]
    Plan(SitePlanArgs),
    /// Diagnose this machine and its connection to the cluster
    #[command(after_help = "Examples:
  farshore doctor
  farshore doctor --probe s3://my-backups/farshore
  farshore doctor --config /etc/farshore/node.toml --bundle support.json")]
    Doctor(DoctorArgs),
    /// Generate shell completions or manual pages
    #[command(after_help = "Examples:
  farshore completion bash > ~/.local/share/bash-completion/completions/farshore
  farshore completion --man ./man")]
    Completion(CompletionArgs),
    /// Print the version
    #[command(after_help = "Examples:
  farshore version --json")]
    Version,
    /// Do nothing; accepted for restic scripts, since a crash leaves no stale locks here
    #[command(hide = true, arg = Arg::new("remove-all").long("remove-all").action(ArgAction::SetTrue).hide(true))]
    #[command(after_help = "Examples:
  farshore unlock")]
    Unlock,
    /// Answer the requests that `setup` and `invite` send through SSH
    #[command(hide = true, after_help = "Examples:\n  farshore remote")]
    Remote,
    /// Run the fault-injection simulator
    ///
    /// Passes its arguments to farshore-sim, which must be installed next to this program.
    #[command(disable_help_flag = true)]
    #[command(after_help = "Examples:
  farshore sim run --seeds 10")]
    Sim {
        /// Arguments for farshore-sim
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<std::ffi::OsString>,
    },
}
