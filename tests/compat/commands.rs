//! Lists the commands and flags of a program, hidden ones too. The parsers are private, so the unit
//! tests of `farshore` and `farshore-sim` include this file.

#[path = "released.rs"]
pub mod released;

use clap::{Arg, Command};
use std::collections::BTreeSet;

/// Panics if a command, flag, value or variable in the recorded list is gone. An alias counts as being there.
pub fn assert_still_offered(recorded: &str, mut program: Command) {
    program.build();
    let name = program.get_name();
    let mut lines = BTreeSet::new();
    list(&program, name, &mut lines);
    released::assert_still_offered(recorded, &lines);
}

fn list(command: &Command, path: &str, lines: &mut BTreeSet<String>) {
    lines.insert(path.into());
    // A global flag is listed once, where it is declared.
    let own = command.get_arguments().filter(|arg| !(arg.is_global_set() && path.contains(' ')));
    lines.extend(own.flat_map(forms).map(|form| format!("{path} {form}")));
    for sub in command.get_subcommands() {
        for name in std::iter::once(sub.get_name()).chain(sub.get_all_aliases()) {
            list(sub, &format!("{path} {name}"), lines);
        }
    }
}

/// Every way to give an argument.
fn forms(arg: &Arg) -> Vec<String> {
    let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let names = longs.map(|long| format!("--{long}")).chain(shorts.map(|short| format!("-{short}")));
    let names = names.chain(arg.get_index().map(|index| format!("ARG{index}")));
    let names = names.chain(arg.get_env().map(|variable| format!("${}", variable.display())));
    let mut values: Vec<String> = Vec::new();
    for value in arg.get_possible_values() {
        values.extend(value.get_name_and_aliases().map(|name| format!("={name}")));
    }
    let count = arg.get_num_args().unwrap_or_default();
    values.extend((count.min_values() == 0).then(String::new));
    values.extend(count.takes_values().then(|| " VALUE".into()));
    let scope = if arg.is_global_set() { " (global)" } else { "" };
    names.flat_map(|name| values.iter().map(move |value| format!("{name}{value}{scope}"))).collect()
}
