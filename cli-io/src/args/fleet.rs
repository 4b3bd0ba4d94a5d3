//! Flags of `farshore fleet`, and those of `farshore status` that select machines.

use super::{KeepRules, LockModeArg};
use clap::{Args, Subcommand, ValueEnum};
use farshore_core::topology::Name;

#[derive(Args, Debug, Default)]
pub struct MachineFilter {
    /// List the machines in this state: problem, failed, late, ok, differs, a health code, …; repeatable
    #[arg(long, value_name = "STATE")]
    pub state: Vec<String>,
    /// List the machines and jobs with this in their name; it may have wildcards; repeatable
    #[arg(long, value_name = "PATTERN")]
    pub name: Vec<String>,
}

#[derive(Args, Debug)]
pub struct FleetArgs {
    #[command(subcommand)]
    pub command: Option<FleetCommand>,
}

#[derive(Subcommand, Debug)]
pub enum FleetCommand {
    /// Change settings for all invited machines, present and future
    ///
    /// It first says what the change would re-encode or forget. A machine that was given its own value
    /// keeps it. The command can be repeated after an interruption.
    #[command(after_help = "Examples:
  farshore fleet set --hardened
  farshore fleet set --survive \"2 regions\" --quota 500G
  farshore fleet set --only db1 --keep-daily 60")]
    Set(Box<FleetSetArgs>),
    /// Show a machine's findings and last runs, with the log of a failure
    #[command(after_help = "Examples:
  farshore fleet runs web1")]
    Runs {
        /// Name of the machine, or of any repository with jobs
        #[arg(value_name = "MACHINE")]
        name: Name,
    },
}

#[derive(Args, Debug)]
pub struct FleetSetArgs {
    /// Machines cannot forget their backups, and the cluster applies retention [default rules: 30 daily, 12 monthly]
    #[arg(long, conflicts_with_all = ["role", "no_retention"])]
    pub hardened: bool,
    /// The failures to survive, such as "2 regions" or "1 provider", or "default"
    #[arg(long, value_name = "GOAL")]
    pub survive: Option<String>,
    /// Lock each snapshot for this long, such as 30d, or `none`
    #[arg(long, value_name = "DURATION")]
    pub lock: Option<String>,
    /// The mode of --lock
    #[arg(long, value_enum, value_name = "MODE", default_value_t = LockModeArg::Governance, requires = "lock")]
    pub lock_mode: LockModeArg,
    /// Allow shortening or removing governance locks
    #[arg(long, requires = "lock")]
    pub bypass_governance: bool,
    /// Most that each machine may store, with parity, or `none`
    #[arg(long, value_name = "SIZE")]
    pub quota: Option<String>,
    /// Most that each machine may add in a day, or `none`
    #[arg(long, value_name = "SIZE")]
    pub daily_quota: Option<String>,
    /// What a machine may do in its repository
    #[arg(long, value_enum)]
    pub role: Option<MachineRole>,
    /// Stop applying retention in the cluster
    #[arg(long, conflicts_with = "KeepRules")]
    pub no_retention: bool,
    /// Change only these machines, which then differ from the fleet; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub only: Vec<Name>,
    /// Also change the machines that have a value of their own
    #[arg(long = "override", conflicts_with = "only")]
    pub overrides: bool,
    /// Only say what would change
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Do not ask, even if snapshots are forgotten, a quota stops backups, or a lock cannot be undone
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub rules: KeepRules,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineRole {
    /// Add, read and forget snapshots
    Backup,
    /// Add and read snapshots
    AppendOnly,
}
