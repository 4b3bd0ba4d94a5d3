//! Generates `docs/reference/cli.md` from the parser.

use super::help::walk;
use crate::args::Cli;
use crate::output::json::testing::assert_generated;
use clap::{Arg, Command, CommandFactory};

const INTRODUCTION: &str = "# Command reference

Generated from the program's `--help`. To change it, edit `cli-io/src/args/` and run
`FARSHORE_BLESS=1 cargo test --workspace --lib`.

The options of `farshore` itself are accepted by every command. See also the
[exit codes](conventions.md#exit-codes) and the [JSON output](../json/README.md).
";

#[test]
fn command_reference_is_current() {
    let mut commands = walk(&Cli::command(), "farshore");
    commands.retain(|(_, command)| !command.is_hide_set());
    let sections: Vec<String> = commands.iter().map(|(path, command)| section(path, command)).collect();
    assert_generated("docs/reference/cli.md", &format!("{INTRODUCTION}\n{}", sections.join("\n")));
}

fn section(path: &str, command: &Command) -> String {
    let level = if path.matches(' ').count() < 2 { "##" } else { "###" };
    let about = command.get_long_about().or(command.get_about()).unwrap_or_default().to_string();
    let mut text = format!("{level} {path}\n\n{}\n", escape(&about));
    let subcommands = command.get_subcommands().filter(|sub| !sub.is_hide_set());
    text += &table("Command", subcommands.map(|sub| subcommand_row(path, sub)));
    text += &table("Argument", command.get_arguments().filter(|arg| !arg.is_hide_set()).map(argument_row));
    let after_help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if let Some(examples) = after_help.strip_prefix("Examples:\n") {
        let lines: Vec<&str> = examples.lines().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
        text += &format!("\n```sh\n{}\n```\n", lines.join("\n"));
    }
    text
}

fn table(heading: &str, rows: impl Iterator<Item = (String, String)>) -> String {
    let row =
        |(name, about): (String, String)| format!("| {name} | {} |\n", escape(&about).replace('|', "\\|"));
    let rows: String = rows.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| {heading} | Description |\n|---|---|\n{rows}") }
}

fn subcommand_row(parent: &str, command: &Command) -> (String, String) {
    let name = command.get_name();
    let link = format!("[`{name}`](#{}-{name})", parent.replace(' ', "-"));
    (link, command.get_about().unwrap_or_default().to_string())
}

fn argument_row(arg: &Arg) -> (String, String) {
    let takes_value = arg.get_action().takes_values();
    let value = arg.get_value_names().filter(|_| takes_value).map(|names| names[0].to_string());
    let short = arg.get_short().map(|short| format!("-{short},"));
    let name: Vec<String> =
        [short, arg.get_long().map(|long| format!("--{long}")), value].into_iter().flatten().collect();

    let help = arg.get_long_help().or(arg.get_help()).unwrap_or_default().to_string();
    let mut sentences: Vec<String> =
        help.split("\n\n").map(|text| text.trim_end_matches('.').into()).collect();
    if takes_value {
        let values = arg.get_possible_values().into_iter().map(|value| {
            let help = value.get_help().map(|help| format!(" ({help})")).unwrap_or_default();
            format!("`{}`{help}", value.get_name())
        });
        let values: Vec<String> = values.collect();
        sentences.extend((!values.is_empty()).then(|| format!("Values: {}", values.join(", "))));
        let default = if arg.is_hide_default_value_set() { None } else { arg.get_default_values().first() };
        sentences.extend(default.map(|value| format!("Default: `{}`", value.display())));
    }
    sentences.extend(arg.get_env().map(|name| format!("Environment: `{}`", name.display())));
    (format!("`{}`", name.join(" ")), sentences.join(". ") + ".")
}

/// Escapes what Markdown would read as HTML or emphasis, outside code spans.
fn escape(text: &str) -> String {
    let escape_part = |(index, part): (usize, &str)| {
        if index % 2 == 0 { part.replace('<', "&lt;").replace('*', "\\*") } else { part.into() }
    };
    text.split('`').enumerate().map(escape_part).collect::<Vec<_>>().join("`")
}
