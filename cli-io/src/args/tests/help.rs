//! Every command's help has a description and working examples, and its own flags come first.

use super::documented::{commands, words};
use crate::args::help::GROUPS;
use crate::args::{Cli, command, matches};
use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use std::ffi::OsString;

/// Lists a command and all below it, each with its path, such as `farshore key add`.
pub(super) fn walk(command: &Command, path: &str) -> Vec<(String, Command)> {
    let below = command.get_subcommands().flat_map(|sub| walk(sub, &format!("{path} {}", sub.get_name())));
    std::iter::once((path.into(), command.clone())).chain(below).collect()
}

/// The text of `farshore help COMMAND`.
fn help(path: &str) -> String {
    let args = ["farshore", "help"].into_iter().chain(path.split(' ').skip(1));
    let error = command().try_get_matches_from(args).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{path}");
    error.to_string()
}

/// The arguments of each example of a command. An example may follow a pipe.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let text = text.strip_prefix("Examples:").unwrap_or_default().replace("| farshore ", "\nfarshore ");
    commands(&text).iter().map(|line| words(line)).collect()
}

/// The path of the command that the arguments run.
fn invoked_path(args: &[String]) -> Result<String, clap::Error> {
    let matches = matches(std::iter::once("farshore".into()).chain(args.iter().map(OsString::from)))?;
    let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    Ok(levels.fold("farshore".into(), |path, (name, _)| format!("{path} {name}")))
}

#[test]
fn every_command_has_a_description_and_an_example() {
    let mut faults = Vec::new();
    for (path, command) in walk(&Cli::command(), "farshore") {
        if command.get_about().is_none() {
            faults.push(format!("{path} has no description"));
        }
        let mut invoked = examples(&command).into_iter().filter_map(|args| invoked_path(&args).ok());
        if !invoked.any(|invoked| format!("{invoked} ").starts_with(&format!("{path} "))) {
            faults.push(format!("{path} has no example"));
        }
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_help().is_none()) {
            faults.push(format!("{path}: {} has no description", arg.get_id()));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn the_first_page_lists_every_command_once_on_one_screen() {
    let root = Cli::command();
    let page = help("farshore");
    let mut visible =
        Vec::from_iter(root.get_subcommands().filter(|sub| !sub.is_hide_set()).map(Command::get_name));
    let mut listed = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
    visible.sort();
    listed.sort();
    assert_eq!(listed, visible);
    assert!(page.lines().count() <= 80 && page.lines().all(|line| line.len() <= 80), "{page}");
    assert!(help("farshore options").contains("FARSHORE_PASSWORD_FILE"));
}

#[test]
fn every_example_parses() {
    for (path, command) in walk(&Cli::command(), "farshore") {
        for args in examples(&command) {
            if let Err(error) = invoked_path(&args) {
                assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{path}: {args:?}: {error}");
            }
        }
    }
}

#[test]
fn global_flags_come_last_and_take_one_line_each() {
    for (path, command) in walk(&Cli::command(), "farshore").into_iter().skip(1) {
        let help = help(&path);
        let (own, global) = help.split_once("\nGlobal options").expect(&path);
        for long in command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(|arg| arg.get_long())
        {
            assert!(own.contains(&format!("--{long}")), "{path}: --{long} is not listed first");
        }
        assert!(!own.contains("--limit-download <") && global.contains("--limit-download <"), "{help}");
        let is_flag = |line: &str| line.trim_start().starts_with('-') && line.len() <= 80;
        assert!(global.trim_end().lines().skip(1).all(is_flag), "{help}");
    }
}

#[test]
fn global_flags_are_accepted_at_every_level() {
    for text in ["-r x --json key list", "key -r x list --json", "key list --json -r x"] {
        let global = crate::args::parse_from(text.split(' ').map(OsString::from)).unwrap().global;
        assert_eq!((global.repo.as_deref(), global.json), (Some("x"), true), "{text}");
    }
}
