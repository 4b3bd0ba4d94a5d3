//! Checks that every released command and flag is still accepted.

#[path = "../../../../tests/compat/commands.rs"]
mod commands;

#[test]
fn released_commands_and_flags_are_still_there() {
    commands::assert_still_offered(crate::args::command());
}
