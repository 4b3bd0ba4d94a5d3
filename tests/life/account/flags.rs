//! Every flag of the commands that select files or snapshots is drawn by the model, or declared irrelevant.

use clap::CommandFactory;
use farshore_cli::args::Cli;
use std::collections::BTreeSet;

const COMMANDS: [&str; 4] = ["backup", "forget", "restore", "rewrite"];

/// Why the outcomes cannot depend on these flags in a way that a drawn one does not show.
const IRRELEVANT: [(&str, &str, &str); 19] = [
    ("backup", "iexclude", "it gives the same kind of pattern as --exclude"),
    ("backup", "iexclude-file", "it gives the same kind of pattern as --exclude-file"),
    ("backup", "exclude-caches", "it is a marker, as --exclude-if-present is"),
    ("backup", "custom-ignorefile", "it is --git-ignore with another name"),
    ("backup", "files-from-verbatim files-from-raw", "they are lists, as --files-from is"),
    ("backup", "stdin-from-command stdin-filename qmp disk", "they make dumps, as --stdin does"),
    ("backup", "guest-agent scratch-dir nbd-socket bitmap trust-bitmap image", "they say how a disk is read"),
    (
        "backup",
        "kind force parent group-by ignore-ctime ignore-inode",
        "they choose what is read again, and a job accounts for its own last snapshot whatever the parent is",
    ),
    ("backup", "compression with-atime fs-snapshot dry-run skip-if-unchanged", "they leave no path out"),
    ("backup", "as host", "they rename the source, which then is a source like any other"),
    ("backup", "time", "it sets the time that a wrong clock sets"),
    ("backup", "accept", "it silences a gap, and the exact model draws it"),
    (
        "forget",
        "keep-hourly keep-weekly keep-yearly keep-within keep-within-hourly keep-within-daily keep-within-weekly \
         keep-within-monthly keep-within-yearly keep-tag use-policy",
        "holds apply whatever rule drops a snapshot",
    ),
    (
        "forget",
        "host path group-by series",
        "holds are worked out from all snapshots, whichever are selected",
    ),
    (
        "forget",
        "compact explain dry-run prune purge show-policy unset-policy unsafe-allow-remove-all bypass-governance",
        "they select nothing, or are the user's word",
    ),
    (
        "restore",
        "include iinclude include-file iinclude-file exclude iexclude exclude-file iexclude-file host tag path",
        "what the user leaves out of a restore is the user's word",
    ),
    (
        "restore",
        "overwrite delete resume verify in-place ignore-format sparse ownership-by-name ownership-by-number \
         avoid-region dry-run include-xattr exclude-xattr",
        "they say how the selected files are written",
    ),
    (
        "rewrite",
        "iexclude exclude-file iexclude-file exclude-larger-than",
        "they remove paths as --exclude does",
    ),
    ("rewrite", "new-host new-time dry-run host tag path", "they remove no path"),
];

/// Takes lines such as `backup --exclude`.
pub fn assert_all_are_covered(drawn: &BTreeSet<&str>) {
    let cli = Cli::command();
    let mut known = BTreeSet::new();
    for name in COMMANDS {
        let longs = cli.find_subcommand(name).unwrap().get_arguments().filter_map(|arg| arg.get_long());
        known.extend(longs.filter(|long| *long != "help").map(|long| format!("{name} --{long}")));
    }
    let declared = IRRELEVANT
        .iter()
        .flat_map(|(name, flags, _)| flags.split(' ').map(move |long| format!("{name} --{long}")));
    let covered = BTreeSet::from_iter(declared.chain(drawn.iter().map(ToString::to_string)));
    let odd = Vec::from_iter(known.symmetric_difference(&covered));
    assert!(odd.is_empty(), "draw these flags in the model, or declare why they do not matter: {odd:?}");
}
