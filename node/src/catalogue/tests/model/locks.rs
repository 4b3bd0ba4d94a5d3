//! The model's locks.

use super::{Model, no};
use farshore_core::catalogue::*;
use farshore_core::id::{RepoId, SnapshotId};

impl Model {
    /// The refusal, if a lock protects the snapshot.
    pub(super) fn locked(&self, repo: RepoId, id: SnapshotId, bypass: bool) -> Option<Reply> {
        let row = self.snapshots.get(&(repo, id))?;
        let mut locks = Vec::from_iter(self.marks.get(&(repo, id)).and_then(|marks| marks.lock));
        let of_repo = self.settings.get(&repo).and_then(|settings| settings.lock);
        if let Some(lock) = of_repo
            && !row.label.partial
        {
            let until_ms = row.committed_ms.saturating_add(lock.for_ms);
            locks.push(Lock { mode: lock.mode, until_ms });
        }
        locks.retain(|lock| lock.until_ms > self.witnessed_ms());
        locks.retain(|lock| !bypass || lock.mode == LockMode::Compliance);
        // On a tie, the repository's lock is reported.
        let lock = locks.into_iter().max_by_key(|lock| lock.until_ms)?;
        Some(no(Refusal::Locked(id, lock.mode, lock.until_ms)))
    }
}
