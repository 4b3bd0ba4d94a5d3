//! Finds the typed flags that have no effect on their command. Every command accepts all global flags, so that
//! a wrapper can always pass them.

use super::global::{Given, SECRET_FLAGS, TRANSFER_FLAGS};
use super::restic_ignored;
use clap::ArgMatches;
use clap::parser::ValueSource;

const CLUSTER_FLAGS: [&str; 3] = ["repo", "repository-file", "profile"];

/// The commands that connect to no cluster. A name also stands for its subcommands.
const UNCONNECTED: [&str; 20] = [
    "cache",
    "completion",
    "demo",
    "dev",
    "notify",
    "sim",
    "unlock",
    "version",
    "cluster init",
    "node join",
    "node ready",
    "node recover",
    "node recover-quorum",
    "node rejoin",
    "node run",
    "node watch",
    "schedule cancel",
    "schedule history",
    "schedule log",
    "schedule accept",
];
/// The commands that open no repository and move none of its data.
const KEYLESS: [&str; 12] = [
    "agent forget",
    "agent status",
    "cluster",
    "doctor",
    "maintain",
    "node",
    "plan",
    "schedule list",
    "schedule pause",
    "schedule remove",
    "schedule resume",
    "status",
];

/// The flags of `backup` that choose among files, or say how they are compared.
const FILE_FLAGS: [&str; 13] = [
    "exclude",
    "iexclude",
    "exclude_file",
    "iexclude_file",
    "exclude_caches",
    "exclude_if_present",
    "exclude_larger_than",
    "git_ignore",
    "custom_ignorefile",
    "one_file_system",
    "with_atime",
    "ignore_ctime",
    "ignore_inode",
];

/// A warning for each such flag.
pub(super) fn warnings(matches: &ArgMatches, given: &[Given]) -> Vec<String> {
    let levels: Vec<_> =
        std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand()).collect();
    let Some((name, own)) = levels.first() else { return Vec::new() };
    let path = Vec::from_iter(levels.iter().map(|(name, _)| *name)).join(" ");
    let is_in = |list: &[&str]| list.contains(name) || list.contains(&path.as_str());
    let is_unused = |long: &&str| match *long {
        "cache-dir" | "cleanup-cache" => is_in(&UNCONNECTED) && *name != "cache",
        long if CLUSTER_FLAGS.contains(&long) => is_in(&UNCONNECTED),
        long if SECRET_FLAGS.contains(&long) || TRANSFER_FLAGS.contains(&long) => {
            is_in(&UNCONNECTED) || is_in(&KEYLESS)
        }
        _ => false,
    };
    let global =
        given.iter().filter(|given| given.is_typed).map(|given| given.long.as_str()).filter(is_unused);
    let global = global.map(|long| format!("--{long} has no effect on `{path}`"));
    let restic = restic_ignored::typed(name, own)
        .into_iter()
        .map(|long| format!("--{long} is restic's, and has no effect here"));
    global.chain(restic).chain(of_command(name, own)).collect()
}

/// A warning for each flag of a command that has no effect beside its other flags.
pub(super) fn of_command(name: &str, matches: &ArgMatches) -> Vec<String> {
    let is_typed = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let any = |ids: &[&str]| ids.iter().any(is_typed);
    let unused = |ids: &[&str], why: &str| {
        Vec::from_iter(
            ids.iter()
                .copied()
                .filter(is_typed)
                .map(|id| format!("--{} has no effect {why}", id.replace('_', "-"))),
        )
    };
    match name {
        "backup" if any(&["stdin", "stdin_from_command"]) => unused(&FILE_FLAGS, "on a stream"),
        "backup" if any(&["qmp"]) => {
            unused(&[&FILE_FLAGS[..], &["stdin_filename"]].concat(), "on a machine's disks")
        }
        "backup" => unused(&["stdin_filename"], "without --stdin or --stdin-from-command"),
        "drill" if !any(&["target"]) => unused(&["name"], "without --target"),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsString;

    fn warned(line: &str) -> Vec<String> {
        let matches =
            crate::args::matches(format!("farshore {line}").split(' ').map(OsString::from)).unwrap();
        let all = warnings(&matches, &crate::args::global::given(&matches));
        all.iter().map(|warning| warning.split(' ').next().unwrap().into()).collect()
    }

    #[test]
    fn a_flag_without_effect_is_named() {
        assert_eq!(warned("--limit-upload 1M node run --config x"), ["--limit-upload"]);
        assert_eq!(warned("status -r main -p x --json"), ["--password-file"]);
        assert_eq!(
            warned("--compression max prune --max-unused 5% -o a=b"),
            ["--compression", "--option", "--max-unused"]
        );
        assert_eq!(warned("backup --stdin -x --compression max --limit-upload 1M"), ["--one-file-system"]);
        assert_eq!(warned("backup /a -x --stdin-filename b"), ["--stdin-filename"]);
        assert_eq!(warned("schedule /a -x --compression max --limit-upload 1M"), [""; 0]);
    }

    #[test]
    fn the_lists_name_real_commands() {
        for path in [&UNCONNECTED[..], &KEYLESS].concat() {
            let root = crate::args::command();
            assert!(
                path.split(' ').try_fold(&root, |command, name| command.find_subcommand(name)).is_some(),
                "{path}"
            );
        }
    }
}
