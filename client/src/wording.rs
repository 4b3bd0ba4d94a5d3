//! Writes paths and lists into messages.

use farshore_core::os;
use std::path::Path;

/// Items that one message names.
const NAMED_MAX: usize = 10;

/// Quotes a path for a shell.
pub fn shell_quoted(path: &Path) -> String {
    os::quote(&path.to_string_lossy())
}

/// The first few; `None` if there are none.
pub(crate) fn name_some(mut all: impl Iterator<Item = impl ToString>) -> Option<String> {
    let named = Vec::from_iter(all.by_ref().take(NAMED_MAX).map(|item| item.to_string()));
    (!named.is_empty()).then(|| named.join(", ") + all.next().map_or("", |_| ", and more"))
}
