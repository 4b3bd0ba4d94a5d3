//! What the manual of the last release shows, apart from what the release notes have replaced.

use std::collections::BTreeSet;

const RELEASE_NOTES: &str = include_str!("../../docs/release-notes.md");

/// The lines of a recorded list that today's build must still offer.
pub fn promised(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter(|line| !is_replaced(line))
}

/// Whether the first column of the release notes' table has the line's command, flag or JSON schema.
fn is_replaced(line: &str) -> bool {
    let words = Vec::from_iter(line.split([' ', '=', '.', '{', '[']));
    let cells = RELEASE_NOTES.lines().filter_map(|row| row.strip_prefix("| ")?.split('|').next());
    let mut replaced = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    replaced.any(|old| old.split(' ').all(|word| words.contains(&word)) || old.replace(' ', "-") == words[0])
}

/// Panics if a recorded list has a promised line that `today` lacks.
pub fn assert_still_offered(list: &str, today: &BTreeSet<String>) {
    let gone = Vec::from_iter(promised(list).filter(|line| !today.contains(*line)));
    assert!(gone.is_empty(), "the release has these, and today's build does not: {gone:#?}");
}
