//! Checks that the parser accepts the commands in the docs and deployment files, and restic's
//! flags.

use crate::args::{Cli, Command};
use clap::CommandFactory;
use clap::error::ErrorKind;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.extension().and_then(|e| e.to_str()) {
            _ if path.is_dir() => files(&path, found),
            Some("md" | "yaml" | "toml" | "service" | "sh" | "tf") => found.push(path),
            _ => {}
        }
    }
}

/// Splits words as a shell does, up to a pipe, a redirection or a comment.
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in text.chars() {
        match (quote, c) {
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None, ' ') if word.is_empty() => {}
            (None, ' ') => words.push(std::mem::take(&mut word)),
            (None, '>') if word == "2" => {
                word.clear();
                break;
            }
            (None, '|' | '>' | ';' | '&' | '#' | ')') => break,
            _ => word.push(c),
        }
    }
    words.extend(Some(word).filter(|word| !word.is_empty()));
    words
}

/// Finds the arguments of each `farshore` command on a line of code or between backticks.
pub(super) fn commands(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let mut found = Vec::new();
    for line in text.lines() {
        let line = line.trim_start_matches(['#', ' ', '$']);
        let line = line.strip_prefix("sudo -u farshore ").unwrap_or(line);
        found.extend(line.strip_prefix("farshore ").filter(|_| !line.contains('`')).map(String::from));
        let quoted = line.split('`').skip(1).step_by(2);
        found.extend(quoted.filter_map(|code| code.strip_prefix("farshore ")).map(String::from));
    }
    found
}

#[test]
fn documented_commands_are_understood() {
    let mut paths = vec![Path::new(ROOT).join("README.md")];
    files(&Path::new(ROOT).join("docs"), &mut paths);
    files(&Path::new(ROOT).join("deploy"), &mut paths);
    // The format pages quote hash contexts that start with "farshore ".
    paths.retain(|path| !path.ends_with("format.md") && !path.parent().unwrap().ends_with("format"));
    let mut count = 0;
    let mut wrong = Vec::new();
    let mut parser = crate::args::command();
    for path in paths {
        for command in commands(&std::fs::read_to_string(&path).unwrap()) {
            let words = words(&command);
            // Skips prose and lists of alternative commands.
            if words.is_empty() || command.contains('…') || command.contains(" | ls |") {
                continue;
            }
            count += 1;
            let parse_from = parser.try_get_matches_from_mut(std::iter::once("farshore".into()).chain(words));
            // Other errors are expected: the docs use placeholders and omit required arguments.
            if let Err(error) = parse_from
                && matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)
            {
                wrong.push(format!("{}: farshore {command}", path.strip_prefix(ROOT).unwrap().display()));
            }
        }
    }
    assert!(count > 150, "only {count} commands were found");
    assert!(wrong.is_empty(), "not understood:\n{}", wrong.join("\n"));
}

/// An exclude file that is set in the environment for backups must not apply to restores.
#[test]
fn only_backup_reads_the_exclude_file_variable() {
    let cli = Cli::command();
    let has = |verb: &str| {
        let command = cli.find_subcommand(verb).unwrap();
        command.get_arguments().any(|arg| arg.get_id() == "exclude_file" && arg.get_env().is_some())
    };
    assert!(has("backup") && !has("restore"));
}

#[test]
fn ignored_restic_flags_are_accepted() {
    let parse = |text: &str| crate::args::parse_from(text.split(' ').map(OsString::from)).unwrap();
    let cli = parse("--no-cache backup --verbose=2 --no-scan --retry-lock 5m -- cat --verbose=2");
    assert_eq!(cli.global.verbose, 2);
    let Command::Backup(args) = cli.command else { panic!("another command") };
    assert_eq!(args.paths, ["cat", "--verbose=2"]);
    assert!(matches!(parse("unlock --remove-all").command, Command::Unlock));
}
