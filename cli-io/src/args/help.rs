//! The first page of help, which lists the commands in groups, and the page of the global options.

use clap::Command;

/// The topic of `farshore help` that describes the global options.
pub(super) const OPTIONS: &str = "options";

/// Every command that is not hidden, by group.
pub(super) const GROUPS: [(&str, &str); 6] = [
    ("Every day", "setup schedule status backup snapshots restore ls find mount ui forget check"),
    ("Look into snapshots", "versions diff dump cat stats nbd"),
    (
        "Look after backups",
        "drill maintain notify undelete lock key tag rewrite repair prune policy config copy import timeline cache",
    ),
    ("Several machines", "invite join fleet cluster node"),
    ("Try and diagnose", "demo dev doctor plan sim completion version"),
    ("Parts of setup and schedule, for your own services and scripts", "up init agent"),
];

const MORE: &str = "More help:
  farshore help COMMAND    the flags and examples of a command
  farshore help options    the flags of all commands, such as --repo and --json";

/// Replaces the flat list of commands and global options.
pub(super) fn in_groups(root: Command) -> Command {
    let line = |name: &str| {
        let about = root.find_subcommand(name).and_then(Command::get_about).unwrap_or_default();
        format!("  {name:<11} {about}\n")
    };
    let group = |(title, names): (&str, &str)| {
        format!("{title}:\n{}\n", String::from_iter(names.split(' ').map(line)))
    };
    let about = root.get_about().unwrap_or_default();
    let examples = root.get_after_help().unwrap_or_default();
    let groups = GROUPS.map(group).concat();
    let page = format!("{about}\n\nUsage: farshore [OPTIONS] COMMAND\n\n{groups}{examples}\n\n{MORE}\n");
    let options = Command::new(OPTIONS).hide(true).help_template("{all-args}");
    root.override_help(page).subcommand(options)
}
