//! Why a snapshot cannot be imported, and whether the import can go on.

use crate::output::terminal::display_path;

pub enum Failure {
    /// restic answered, but the data is missing or corrupt. Other snapshots may be intact.
    Damaged(String),
    /// restic or the local disk failed. The import stops, because each further snapshot would wait
    /// for restic's retries.
    Unavailable(String),
}

impl Failure {
    /// Adds the path that was being read.
    pub fn at(mut self, path: &[u8]) -> Self {
        let (Failure::Damaged(why) | Failure::Unavailable(why)) = &mut self;
        *why = format!("{}: {why}", display_path(path));
        self
    }
}
