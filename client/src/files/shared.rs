//! What the targets of all steps of one restore share.

use crate::files::RelPath;
use crate::files::accounts::{AccountId, AccountKind};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Ends the name of a saved version that is put beside the machine's own.
pub(crate) const SAVED_SUFFIX: &str = ".farshore-saved";
/// Holes in a smaller file are not worth a look at the free space.
const SPARSE_BYTES_MIN: u64 = 64 << 10;
/// One part in this many is added for the file system's own needs.
const OVERHEAD_SHARE: u64 = 16;

#[derive(Default)]
pub(crate) struct Shared {
    /// These stay as they are, and their saved versions get [`SAVED_SUFFIX`].
    pub kept: Vec<RelPath>,
    /// An upper bound of what is still to be written, with its holes.
    pub bytes_left: AtomicU64,
    /// Whether zeros became holes although nobody had asked for that.
    pub has_forced_holes: AtomicBool,
    /// The users and groups that do not exist here, and whose numbers belong to others.
    pub unknown: Mutex<BTreeSet<(AccountKind, String)>>,
    /// The numbers in ACLs for which the snapshot has no name.
    pub nameless: Mutex<BTreeSet<AccountId>>,
}

impl Shared {
    /// The last name of a path in the target. The saved version from an earlier recovery moves aside too.
    pub(super) fn name_of(&self, path: &RelPath, name: &[u8]) -> Vec<u8> {
        let suffix = SAVED_SUFFIX.as_bytes();
        let mut rests = self.kept.iter().filter_map(|kept| path.as_bytes().strip_prefix(kept.as_bytes()));
        match rests.any(|rest| rest.chunks(suffix.len()).all(|part| part == suffix)) {
            true => [name, suffix].concat(),
            false => name.into(),
        }
    }

    /// Counts a new file. Returns whether it and those after it may not fit with their zeros written out.
    pub(super) fn lacks_space(&self, size: u64, free_bytes: impl FnOnce() -> Option<u64>) -> bool {
        let left =
            self.bytes_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(size));
        let needed = left.unwrap_or(size);
        size >= SPARSE_BYTES_MIN
            && free_bytes().is_some_and(|free| free < needed.saturating_add(needed / OVERHEAD_SHARE))
    }
}
