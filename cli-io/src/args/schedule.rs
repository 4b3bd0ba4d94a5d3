//! Flags of `farshore schedule`.

use super::backup_flags::BackupFlags;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct ScheduleArgs {
    #[command(subcommand)]
    pub command: Option<ScheduleCommand>,
    /// The file of jobs [default: farshore/agent.toml in ~/.config, or on Windows in AppData/Local]
    #[arg(long, global = true, env = "FARSHORE_AGENT_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Show what the job would back up and leave out, with any changes that you give; save nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub job: JobArgs,
}

/// A new job, or a change to one. What is absent stays as it is, and an empty value removes a setting.
#[derive(Args, Debug, Default, PartialEq, Clone)]
pub struct JobArgs {
    /// Files, directories, buckets or an NBD address to back up; with --stdin-from-command, the command
    #[arg(value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Name of the job to create or change [default: from the paths]
    #[arg(long)]
    pub name: Option<String>,
    /// When to run: hourly, daily, weekly, 02:30, 'Mon..Fri 02:30' or a crontab time [default: daily]
    #[arg(long, value_name = "WHEN")]
    pub at: Option<String>,
    /// Start each run at a random time up to this much later [default: 4h for `daily` on an invited machine]
    #[arg(long, value_name = "DURATION")]
    pub jitter: Option<String>,
    /// Tell mailto:ADDRESS or a webhook when any job or store fails; repeatable, or `none`
    ///
    /// Mail goes through the server in FARSHORE_SMTP, such as smtps://USER:PASSWORD@HOST, or else through
    /// localhost. A new target gets a test message.
    #[arg(long, value_name = "TARGET")]
    pub notify: Vec<String>,
    /// Send a summary with the result of a small restore test: weekly, another time, or `none`
    #[arg(long, value_name = "WHEN", num_args = 0..=1, default_missing_value = "weekly")]
    pub summary: Option<String>,
    /// Raise an alert after this long without a good backup [default: after two missed runs]
    #[arg(long, value_name = "DURATION")]
    pub promised: Option<String>,
    /// Wait while this machine runs on its battery
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub on_ac_power: Option<bool>,
    /// Do not fail if the source, or a path that had data, is empty
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub may_be_empty: Option<bool>,
    /// Wait until this shell command succeeds; '' removes it
    #[arg(long, value_name = "COMMAND")]
    pub only_if: Option<String>,
    /// Run this shell command first. In it and the next three, any failing command fails the run
    #[arg(long, value_name = "COMMAND")]
    pub before: Option<String>,
    /// Run this shell command right after a backup is saved
    #[arg(long, value_name = "COMMAND")]
    pub after: Option<String>,
    /// Run this shell command right after a failure
    #[arg(long, value_name = "COMMAND")]
    pub on_failure: Option<String>,
    /// Run this shell command last, whatever has happened, once the stores are released
    #[arg(long, value_name = "COMMAND")]
    pub finally: Option<String>,
    /// Time limit for each of those commands [default: 10m]
    #[arg(long, value_name = "DURATION")]
    pub hook_timeout: Option<String>,
    /// Working directory of the job's commands [default: the current one]
    #[arg(long, value_name = "DIR")]
    pub directory: Option<PathBuf>,
    /// Save this variable for the job's commands, with its present value or VALUE; repeatable
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Only write the job, for an agent that you run yourself
    #[arg(long)]
    pub no_timer: bool,
    /// Retain the newest N snapshots; 0 removes a rule
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_last: Option<String>,
    /// Retain one snapshot for each of the last N hours that have any
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_hourly: Option<String>,
    /// Retain one for each of the last N days
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_daily: Option<String>,
    /// Retain one for each of the last N weeks
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_weekly: Option<String>,
    /// Retain one for each of the last N months
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_monthly: Option<String>,
    /// Retain one for each of the last N years
    #[arg(long, value_name = "N", help_heading = "Retention rules")]
    pub keep_yearly: Option<String>,
    /// Retain every snapshot that is at most this much older than the newest
    #[arg(long, value_name = "DURATION", help_heading = "Retention rules")]
    pub keep_within: Option<String>,
    #[command(flatten)]
    pub backup: BackupFlags,
}

#[derive(Subcommand, Debug)]
pub enum ScheduleCommand {
    /// List the jobs with their last and next runs
    #[command(after_help = "Examples:\n  farshore schedule list")]
    List,
    /// Run a job now, whatever its conditions, and wait for the result
    #[command(after_help = "Examples:\n  farshore schedule run home")]
    Run {
        /// Name of the job; not needed if there is only one
        job: Option<String>,
    },
    /// List past runs with their duration, size and the cause of a failure
    #[command(after_help = "Examples:\n  farshore schedule history home")]
    History {
        /// Name of the job [default: all]
        job: Option<String>,
    },
    /// Print what a run and its hooks have logged
    #[command(after_help = "Examples:\n  farshore schedule log home 12")]
    Log {
        /// Name of the job; not needed if there is only one
        job: Option<String>,
        /// Number of the run [default: the last]
        run: Option<u64>,
    },
    /// Stop running a job until it is resumed. A missed promise is still reported
    #[command(after_help = "Examples:\n  farshore schedule pause home")]
    Pause {
        /// Name of the job; not needed if there is only one
        job: Option<String>,
    },
    /// Run a paused job again, starting with the backup that it has missed
    #[command(after_help = "Examples:\n  farshore schedule resume home")]
    Resume {
        /// Name of the job; not needed if there is only one
        job: Option<String>,
    },
    /// End a job's present run, and wait for its last hook. It runs again at its next time
    #[command(after_help = "Examples:\n  farshore schedule cancel home")]
    Cancel {
        /// Name of the job; not needed if there is only one
        job: Option<String>,
    },
    /// End the warnings about a job's questions, and about paths that are unreadable or changing
    ///
    /// The snapshot before each question stays, with the files that it asks about.
    #[command(
        after_help = "Examples:\n  farshore schedule accept home\n  farshore schedule accept home /home/me/.mozilla"
    )]
    Accept {
        /// Name of the job, or id of one question; not needed if there is only one job
        job: Option<String>,
        /// Add these to the job's --accept [default: those of its last backup]
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
    },
    /// Give up the files that a job's questions ask about
    ///
    /// A backup asks if files are no longer saved, or if much has left, shrunk or looks encrypted. After this
    /// command, those files and the snapshot before the question expire as deleted files do.
    #[command(after_help = "Examples:\n  farshore schedule drop home")]
    Drop {
        /// Name of the job, or id of one question; not needed if there is only one job
        job: Option<String>,
    },
    /// Bring back the jobs of a lost machine, which its snapshots record
    ///
    /// `setup --recover` does this too. Jobs that exist here stay. A recovered job is paused until its files are
    /// back, and until you have agreed to its hooks.
    #[command(after_help = "Examples:\n  farshore schedule recover")]
    Recover {
        /// The lost machine, if several have backups in the repository
        #[arg(short = 'H', long, value_name = "NAME")]
        host: Option<String>,
        /// The lost machine's home directory, whose files and jobs are to go to this user's
        #[arg(long, value_name = "DIR")]
        old_home: Option<PathBuf>,
        /// Enable the jobs' hooks and commands without asking
        #[arg(long)]
        yes: bool,
        /// Only write the jobs, for an agent that you run yourself
        #[arg(long)]
        no_timer: bool,
    },
    /// Give a job another name. It keeps its snapshots and their retention
    #[command(after_help = "Examples:\n  farshore schedule rename home laptop")]
    Rename {
        /// Name of the job
        job: String,
        /// Its new name
        new_name: farshore_core::topology::Name,
    },
    /// Show which machine the jobs back up as, or answer whether it was renamed or cloned
    #[command(after_help = "Examples:\n  farshore schedule identity --same-as desk")]
    Identity {
        /// This is the machine NAME, whose snapshots the jobs continue and apply their retention to
        #[arg(long, value_name = "NAME")]
        same_as: Option<String>,
        /// This is another machine, which leaves the earlier snapshots alone
        #[arg(long, conflicts_with = "same_as")]
        new: bool,
    },
    /// Remove a job. Its snapshots stay
    #[command(after_help = "Examples:\n  farshore schedule remove home")]
    Remove {
        /// Name of the job
        job: String,
    },
}
