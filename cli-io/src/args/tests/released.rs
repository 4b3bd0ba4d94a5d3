//! Checks that every released command and flag is still accepted.

#[path = "../../../../tests/compat/commands.rs"]
mod commands;

#[test]
fn released_commands_and_flags_are_still_there() {
    commands::assert_still_offered(
        include_str!("../../../../tests/compat/40afb746/farshore.txt"),
        crate::args::command(),
    );
}

#[test]
fn the_commands_of_the_released_manual_are_still_accepted() {
    let lines = commands::released::promised(include_str!("../../../../tests/compat/40afb746/manual.txt"));
    let mut parser = crate::args::command();
    let mut refused = Vec::new();
    for line in lines {
        match parser.try_get_matches_from_mut(super::documented::words(&line.replace("''", "' '"))) {
            Err(error) if error.use_stderr() => refused.push(format!("{line}: {}", error.kind())),
            _ => {}
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}
