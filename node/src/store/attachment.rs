//! A store that is away when its node starts. The node still votes, but no call reaches the store's
//! files before they have passed the checks of a start.

use super::expected::Expected;
use super::index::{Index, Note};
use super::ownership::{self, HERE_FILE, check_not_vanished};
use super::summary::{Stamp, Summary};
use super::{ReconcileReport, SHARDS_DIR, ShardStore, StoreError, reconcile};
use crate::disk::bucket::ForeignOwner;
use crate::disk::lazy::LazyDisk;
use farshore_core::host::{Disk, Host};
use farshore_core::id::{ClusterId, ShardId};
use farshore_core::limits::STORE_START_MS;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Scanning a larger index would make a stop take too long.
const SUMMARY_SHARDS_MAX: u64 = 1_000_000;

/// How far a node is with its store. An attached store stays so, even if it fails later.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Attachment {
    /// The store has not answered yet.
    Silent,
    /// It is unmounted, unreachable or refuses requests, as the text describes.
    Absent(String),
    /// It is there, and the index is being matched to its files.
    Listing,
    Attached,
}

impl Attachment {
    /// The state after a failed attempt. A foreign store and a failed index stop the node instead.
    pub(crate) fn after(error: StoreError) -> Result<Self, StoreError> {
        match error {
            StoreError::Vanished => Ok(Attachment::Absent(error.to_string())),
            StoreError::Io(why) if !why.get_ref().is_some_and(|why| why.is::<ForeignOwner>()) => {
                Ok(Attachment::Absent(why.to_string()))
            }
            error => Err(error),
        }
    }

    fn check(&self) -> io::Result<()> {
        Err(io::Error::other(match self {
            Attachment::Silent => "it does not answer",
            Attachment::Absent(why) => why,
            Attachment::Listing => "its shards are still being listed",
            Attachment::Attached => return Ok(()),
        }))
    }
}

/// What a node has found when it attached its store.
#[derive(Default)]
pub(crate) struct Audit {
    pub report: ReconcileReport,
    /// `None` if the store was listed.
    resumed: Option<Summary>,
}

impl Audit {
    async fn resume(host: &Host, summary: Summary) -> Result<Self, StoreError> {
        Ok(Audit { report: reconcile::resume(host, &summary).await?, resumed: Some(summary) })
    }

    async fn list(
        host: &Host,
        cluster: ClusterId,
        index: &Index,
        expected: &Expected,
    ) -> Result<Self, StoreError> {
        Ok(Audit { report: reconcile::reconcile(host, cluster, index, expected).await?, resumed: None })
    }
}

/// Checks that the store is this node's. Returns the summary of the index if that is known to be complete.
async fn claim(host: &Host, index: &Index) -> Result<Option<Summary>, StoreError> {
    let disk = host.disk.as_ref();
    if let Some(marker) = index.note(Note::ClosedAt)?
        && ownership::is_unchanged(disk, marker).await?
    {
        match Summary::take(index).await? {
            Some((saved, summary)) if saved == stamp(disk, marker).await? => return Ok(Some(summary)),
            // Listing a directory is free, so any doubt is enough.
            _ if disk.can_be_unmounted(HERE_FILE) => {}
            _ => return Ok(Some(Summary::scan(index, || host.clock.now_ms()).await?)),
        }
    }
    if !check_not_vanished(host, index).await? {
        ownership::claim(host).await?;
    }
    Summary::take(index).await?;
    Ok(None)
}

async fn stamp(disk: &dyn Disk, marker: u64) -> io::Result<Stamp> {
    Ok(Stamp { marker, directories: disk.change_stamp(SHARDS_DIR).await? })
}

/// Claims the store, and matches the index to its files unless it is complete.
pub(super) async fn claim_and_reconcile(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
    expected: &Expected,
    on_found: impl FnOnce(),
) -> Result<Audit, StoreError> {
    if let Some(summary) = claim(host, index).await? {
        return Audit::resume(host, summary).await;
    }
    on_found();
    Audit::list(host, cluster, index, expected).await
}

/// Like [`claim_and_reconcile`], but a store that is away is no error. A remote store is listed later, since
/// that may take minutes.
pub(super) async fn attach_if_present(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
) -> Result<(Attachment, Audit), StoreError> {
    let attach = async {
        let Ok(answer) = tokio::time::timeout(Duration::from_millis(STORE_START_MS), host.disk.room()).await
        else {
            return Ok((Attachment::Silent, Audit::default()));
        };
        answer?;
        Ok(match (claim(host, index).await?, host.disk.can_be_unmounted(HERE_FILE)) {
            (Some(summary), _) => (Attachment::Attached, Audit::resume(host, summary).await?),
            (_, true) => {
                (Attachment::Attached, Audit::list(host, cluster, index, &Expected::default()).await?)
            }
            _ => (Attachment::Listing, Audit::default()),
        })
    };
    attach.await.or_else(|error| Ok((Attachment::after(error)?, Audit::default())))
}

/// A disk that fails until the store is attached.
pub(super) fn gate(disk: Arc<dyn Disk>, attachment: watch::Receiver<Attachment>) -> Arc<dyn Disk> {
    if *attachment.borrow() == Attachment::Attached {
        return disk;
    }
    Arc::new(LazyDisk::new(disk.can_be_unmounted(HERE_FILE), move || {
        Box::pin(std::future::ready(attachment.borrow().check().map(|()| disk.clone())))
    }))
}

impl ShardStore {
    pub(crate) fn is_attached(&self) -> bool {
        *self.attachment.borrow() == Attachment::Attached
    }

    /// Scans the index.
    pub(crate) async fn summarize(&self) -> Result<Summary, StoreError> {
        Ok(Summary::scan(&self.index, || self.host.clock.now_ms()).await?)
    }

    /// Sets the findings of a store that has just been attached, and returns the shards of its exports.
    pub(crate) async fn begin_run(&self, audit: Audit) -> Result<Vec<ShardId>, StoreError> {
        self.findings.is_unlisted.store(audit.resumed.is_some(), Ordering::Relaxed);
        let summary = match audit.resumed {
            Some(summary) => summary,
            None => self.summarize().await?,
        };
        self.findings.set_read_ms(summary.read_ms);
        Ok(summary.exports)
    }

    /// Lets the next start serve the store from the index. Makes no request to a remote store.
    pub(crate) async fn close(&self) -> Result<(), StoreError> {
        let disk = self.host.disk.as_ref();
        if self.is_attached()
            && self.history.check_deletable().is_ok()
            && self.lease.reset()
            && let Some(marker) = ownership::fingerprint(disk).await?
        {
            self.index.set_note(Note::ClosedAt, marker)?;
            self.index.flush().await?;
            // A disk may have left, or hang.
            let stamp = tokio::time::timeout(Duration::from_millis(STORE_START_MS), stamp(disk, marker));
            let is_quick = self.stats().shards <= SUMMARY_SHARDS_MAX;
            if is_quick
                && self.findings.unreported().is_empty()
                && let Ok(Ok(stamp)) = stamp.await
            {
                self.summarize().await?.save(&self.index, stamp)?;
                self.index.flush().await?;
            }
        }
        Ok(())
    }

    /// Does what the start has left out. `host` is the node's own, whose disk has no gate.
    pub(crate) async fn reconcile_late(&self, host: &Host) -> Result<Audit, StoreError> {
        let on_found = || _ = self.attachment.send_replace(Attachment::Listing);
        // A slow store is waited for once it has answered.
        if self.is_in_bucket() && *self.attachment.borrow() == Attachment::Silent {
            host.disk.room().await.map(|_| on_found())?;
        }
        let audit =
            claim_and_reconcile(host, self.cluster, &self.index, &Expected::default(), on_found).await?;
        self.account.reset(audit.report.shards, audit.report.used);
        Ok(audit)
    }
}
