//! Checks that every released subcommand and flag still exists.

#[path = "../../../../tests/compat/commands.rs"]
mod commands;

#[test]
fn released_commands_and_flags_are_still_there() {
    commands::assert_still_offered(
        include_str!("../../../../tests/compat/40afb746/farshore-sim.txt"),
        <super::Cli as clap::CommandFactory>::command(),
    );
}
