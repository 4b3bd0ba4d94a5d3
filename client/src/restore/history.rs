//! Tells whether a snapshot has an entry that exists in the target. Only the contents prove that: a file that
//! was moved or unpacked there has old timestamps.

use super::Context;
use super::reuse::matches_from;
use crate::files::{ExistingEntry, RelPath, Target};
use crate::format::Node;
use crate::list::{Snapshot, absolute};
use crate::paths::is_within;
use crate::snapshot_index::{Saved, SnapshotIndex};
use crate::walk::entry_at;

/// The snapshot that is restored, and those before it. What cannot be read counts as not saved.
pub(crate) struct History<'a> {
    pub context: &'a Context,
    pub target: &'a dyn Target,
    pub snapshot: &'a Snapshot,
    pub index: &'a SnapshotIndex,
    /// The directory of the snapshot that the target stands for.
    pub base: RelPath,
}

impl History<'_> {
    /// Whether the restored snapshot has any entry at this path.
    pub(crate) async fn has_path(&self, path: &RelPath) -> bool {
        self.node(self.snapshot, path).await.is_some()
    }

    /// Whether the restored snapshot has this entry.
    pub(crate) async fn is_current(&self, path: &RelPath, existing: &ExistingEntry) -> bool {
        self.has(self.snapshot, path, existing).await
    }

    /// Whether an earlier snapshot has this entry. Of those that can have seen it, the first and the last are asked.
    pub(crate) async fn is_earlier(&self, path: &RelPath, existing: &ExistingEntry) -> bool {
        let end = self.index.saved.iter().position(|one| one.snapshot.id == self.snapshot.id);
        let saved_at = absolute(&self.base, path);
        let may_have = |Saved { snapshot, .. }: &&Saved| {
            snapshot.info.scan_end_ms as i64 >= existing.mtime.as_ms()
                && snapshot.info.paths.iter().any(|source| is_within(&saved_at, source))
        };
        let mut candidates = self.index.saved[..end.unwrap_or(0)].iter().filter(may_have);
        let asked = [candidates.next_back(), candidates.next()];
        for one in asked.into_iter().flatten() {
            if self.has(&one.snapshot, path, existing).await {
                return true;
            }
        }
        false
    }

    async fn has(&self, snapshot: &Snapshot, path: &RelPath, existing: &ExistingEntry) -> bool {
        match self.node(snapshot, path).await {
            Some(Node::Symlink { target }) => self.target.read_link(path).await.is_ok_and(|to| to == target),
            Some(Node::File { size, content }) if existing.file == Some(size) => {
                let Ok(file) = self.target.open_file(path).await else { return false };
                size == 0 || matches_from(self.context, &file, &content, 0..size).await
            }
            _ => false,
        }
    }

    async fn node(&self, snapshot: &Snapshot, path: &RelPath) -> Option<Node> {
        let entry = entry_at(&*self.context.trees, snapshot.info.root, &absolute(&self.base, path)).await;
        Some(entry.ok()??.node)
    }
}
