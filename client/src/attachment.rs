//! Reads and replaces what [`Backup::attach`](crate::Backup::attach) has kept with snapshots.

use crate::client::Repository;
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::list::records;
use farshore_core::catalogue::{RepoChange, SnapshotRecord};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The attachment of a snapshot.
pub struct Attachment {
    /// What was attached.
    pub bytes: Vec<u8>,
    /// The description of its snapshot.
    pub info: SnapshotInfo,
    record: SnapshotRecord,
}

impl Attachment {
    /// The id of its snapshot.
    pub fn snapshot(&self) -> farshore_core::id::SnapshotId {
        self.record.id
    }
}

impl Repository {
    /// The attachments of the snapshots, newest first. Of equal ones, only the newest is returned.
    pub async fn attachments(&self) -> Result<Vec<Attachment>> {
        let keys = self.newest_keys().await?;
        let mut listed = records(self.catalogue(), self.id(), false).await?;
        // A copy or a rewrite is committed long after its original was made.
        let dates = self.dates().await?;
        listed.sort_by_key(|(record, _)| {
            Reverse((dates.of(record.id, record.committed_ms), record.committed_ms))
        });
        let mut seen = BTreeSet::new();
        let opened = listed.into_iter().filter_map(|(record, _)| {
            let (info, bytes) = SnapshotInfo::open_with_attachment(&keys, &record.id, &record.sealed).ok()?;
            Some(Attachment { bytes: bytes?, info, record })
        });
        Ok(opened.filter(|found| seen.insert(*blake3::hash(&found.bytes).as_bytes())).collect())
    }

    /// Gives a snapshot another attachment. Fails if its description has changed since `old` was read.
    pub async fn replace_attachment(&self, old: &Attachment, bytes: &[u8]) -> Result<()> {
        let keys = self.newest_keys().await?;
        let record = &old.record;
        let entropy = self.host().entropy.as_ref();
        let change = RepoChange::Describe {
            snapshot: record.id,
            expected: record.sealed_hash(),
            sealed: SnapshotInfo::reseal_with(&record.sealed, bytes, &keys, &record.id, entropy)?,
            tags: record.label.tags.clone(),
        };
        self.catalogue().change_repository(self.id(), change).await.map(drop)
    }
}
