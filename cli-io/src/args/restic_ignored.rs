//! restic flags that have no meaning in Farshore. They are accepted with a warning, so that existing
//! scripts keep working. A trailing `=` means that the flag takes a value.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

const GLOBAL: &[&str] = &[
    "cacert=",
    // `backup` has a flag of the same name, which overrides this one.
    "compression=",
    "http-user-agent=",
    "insecure-tls",
    "key-hint=",
    "no-extra-verify",
    "no-lock",
    "no-scan",
    "pack-size=",
    "read-concurrency=",
    "retry-lock=",
    "stuck-request-timeout=",
    "tls-client-cert=",
];

/// The cluster decides which packs to compact.
const REPACKING: &[&str] = &[
    "max-repack-size=",
    "max-unused=",
    "repack-cacheable-only",
    "repack-small",
    "repack-smaller-than=",
    "repack-uncompressed",
];

/// `copy` chunks the data again, so the destination needs no parameters from the source.
const INIT: &[&str] = &[
    "copy-chunker-params",
    "from-key-hint=",
    "from-password-command=",
    "from-password-file=",
    "from-repo=",
    "from-repository-file=",
    "repository-version=",
];

const BY_COMMAND: [(&str, &[&str]); 5] = [
    ("check", &["with-cache"]),
    ("copy", &["from-key-hint="]),
    ("forget", REPACKING),
    ("init", INIT),
    ("prune", REPACKING),
];

/// Adds the flags to the parser, hidden from the help.
pub(crate) fn accept(command: Command) -> Command {
    let global = GLOBAL.iter().copied().map(flag).chain([flag("option=").short('o')]);
    let add = |command: Command| {
        let own = BY_COMMAND.iter().filter(|(name, _)| *name == command.get_name());
        let flags: Vec<Arg> = own.flat_map(|(_, flags)| *flags).copied().map(flag).collect();
        command.args(flags)
    };
    command.args(global.map(|flag| flag.global(true))).mut_subcommands(add)
}

/// Those that were typed for this command.
pub(super) fn typed(name: &str, matches: &ArgMatches) -> Vec<&'static str> {
    let own = BY_COMMAND.iter().filter(|(command, _)| *command == name).flat_map(|(_, flags)| *flags);
    let longs = GLOBAL.iter().chain(&["option="]).chain(own).map(|spec| spec.trim_end_matches('='));
    let is_used = |long: &str| long == "compression" && matches!(name, "backup" | "schedule");
    longs
        .filter(|long| !is_used(long) && matches.value_source(long) == Some(ValueSource::CommandLine))
        .collect()
}

fn flag(spec: &'static str) -> Arg {
    let (name, action) =
        spec.strip_suffix('=').map_or((spec, ArgAction::SetTrue), |name| (name, ArgAction::Set));
    Arg::new(name).long(name).action(action).hide(true)
}
