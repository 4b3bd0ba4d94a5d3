//! The flags of `backup` as `schedule` takes them. They come from the definition of `backup`, so a new flag
//! there is one here too.

use super::backup::BackupArgs;
use super::global::{Given, Global, TRANSFER_FLAGS};
use clap::builder::ValueParser;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::sync::LazyLock;

/// The flags that make no sense every night.
const SINGLE_USE: [&str; 5] = ["force", "parent", "dry-run", "time", "stdin"];
/// The flags whose paths are in the snapshot, and not on this machine.
const SNAPSHOT_PATHS: [&str; 2] = ["as", "stdin-filename"];

/// The flags that a job is to get, or to lose.
#[derive(Debug, Default, PartialEq, Clone)]
pub struct BackupFlags(pub Vec<Setting>);

#[derive(Debug, PartialEq, Clone)]
pub struct Setting {
    /// With the dashes.
    pub long: String,
    pub short: Option<String>,
    pub kind: SettingKind,
    /// Empty to remove the flag. A switch that is on has one.
    pub values: Vec<String>,
}

#[derive(Debug, PartialEq, Clone, Copy)]
pub enum SettingKind {
    Switch,
    Text,
    /// A path on this machine.
    Path,
}

static NIGHTLY: LazyLock<Vec<Arg>> = LazyLock::new(|| {
    let all = BackupArgs::augment_args(Command::new(""));
    all.get_arguments()
        .filter(|arg| arg.get_long().is_some_and(|long| !SINGLE_USE.contains(&long)))
        .cloned()
        .collect()
});

fn setting(arg: &Arg, values: impl IntoIterator<Item = String>) -> Setting {
    let long = arg.get_long().unwrap_or_default();
    let is_path = arg.get_value_parser().type_id() == ValueParser::path_buf().type_id();
    let kind = match arg.get_action().takes_values() {
        false => SettingKind::Switch,
        true if is_path && !SNAPSHOT_PATHS.contains(&long) => SettingKind::Path,
        true => SettingKind::Text,
    };
    // An empty `--group-by` has a meaning of its own.
    let is_on = |value: &String| match kind {
        SettingKind::Switch => !["", "false", "f", "no", "n", "off", "0"].contains(&&*value.to_lowercase()),
        _ => !value.is_empty() || long == "group-by",
    };
    let short = arg.get_short().map(|short| format!("-{short}"));
    let values = values.into_iter().filter(is_on).collect();
    Setting { long: format!("--{long}"), short, kind, values }
}

impl BackupFlags {
    /// One flag with these values.
    pub fn only(long: &str, values: Vec<String>) -> Self {
        BackupFlags(Vec::from_iter(
            NIGHTLY.iter().find(|arg| arg.get_long() == Some(long)).map(|arg| setting(arg, values)),
        ))
    }

    /// Adds the global flags that a backup would use. A new job also takes what variables set.
    pub fn add_global(&mut self, global: &Global, is_new: bool) {
        let definitions = Global::augment_args(Command::new(""));
        for Given { long, value, .. } in global.given.iter().filter(|given| given.is_typed || is_new) {
            let arg = definitions.get_arguments().find(|arg| arg.get_long() == Some(long));
            self.0.extend(
                arg.filter(|_| TRANSFER_FLAGS.contains(&&**long)).map(|arg| setting(arg, [value.clone()])),
            );
        }
        if is_new {
            for arg in NIGHTLY.iter() {
                let set = arg
                    .get_env()
                    .and_then(|name| std::env::var(name).ok())
                    .map(|value| setting(arg, [value]));
                self.0.extend(set.filter(|set| self.get(&set.long).is_none()));
            }
        }
    }

    pub fn get(&self, long: &str) -> Option<&[String]> {
        self.0.iter().find(|setting| setting.long == long).map(|setting| &setting.values[..])
    }
}

/// Each flag stands alone, because it may change a job that has the others. The job is checked as a whole.
fn for_schedule(arg: &'static Arg) -> Arg {
    let id = arg.get_id().clone();
    let help = arg.get_help().cloned().unwrap_or_default();
    let own =
        Arg::new(id).long(arg.get_long()).short(arg.get_short()).help(help).help_heading("Flags of backup");
    match arg.get_action() {
        ArgAction::SetTrue => {
            let switch = own.value_name("BOOL").value_parser(["true", "false"]).hide_possible_values(true);
            switch.num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        action => own.value_names(arg.get_value_names().unwrap_or_default()).action(action.clone()),
    }
}

impl Args for BackupFlags {
    fn augment_args(command: Command) -> Command {
        command.args(NIGHTLY.iter().map(for_schedule))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for BackupFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given =
            |arg: &Arg| Some(setting(arg, matches.get_many::<String>(arg.get_id().as_str())?.cloned()));
        Ok(BackupFlags(NIGHTLY.iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}
