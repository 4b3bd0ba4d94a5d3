//! A store that is away when its node starts. The node still votes, but no call reaches the store's
//! files before they have passed the checks of a start.

use super::index::Index;
use super::ownership::{self, HERE_FILE, check_not_vanished};
use super::{ReconcileReport, ShardStore, StoreError, reconcile};
use crate::disk::bucket::ForeignOwner;
use crate::disk::lazy::LazyDisk;
use farshore_core::host::{Disk, Host};
use farshore_core::id::ClusterId;
use farshore_core::limits::STORE_START_MS;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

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
    pub fn after(error: StoreError) -> Result<Self, StoreError> {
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

/// Checks that the store is this node's. Returns whether the index is known to be complete. A directory is
/// always listed, since that is free.
async fn claim(host: &Host, index: &Index) -> Result<bool, StoreError> {
    if !host.disk.can_be_unmounted(HERE_FILE) && ownership::is_unchanged(host.disk.as_ref(), index).await? {
        return Ok(true);
    }
    if !check_not_vanished(host, index).await? {
        ownership::claim(host).await?;
    }
    Ok(false)
}

/// Claims the store, and matches the index to its files unless it is complete.
pub(super) async fn claim_and_reconcile(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
    on_found: impl FnOnce(),
) -> Result<ReconcileReport, StoreError> {
    if claim(host, index).await? {
        return reconcile::resume(host, index).await;
    }
    on_found();
    reconcile::reconcile(host, cluster, index).await
}

/// Like [`claim_and_reconcile`], but a store that is away is no error. A remote store is listed later, since
/// that may take minutes.
pub(super) async fn attach_if_present(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
) -> Result<(Attachment, ReconcileReport), StoreError> {
    let attach = async {
        let Ok(answer) = tokio::time::timeout(Duration::from_millis(STORE_START_MS), host.disk.room()).await
        else {
            return Ok((Attachment::Silent, ReconcileReport::default()));
        };
        answer?;
        Ok(match (claim(host, index).await?, host.disk.can_be_unmounted(HERE_FILE)) {
            (true, _) => (Attachment::Attached, reconcile::resume(host, index).await?),
            (_, true) => (Attachment::Attached, reconcile::reconcile(host, cluster, index).await?),
            _ => (Attachment::Listing, ReconcileReport::default()),
        })
    };
    attach.await.or_else(|error| Ok((Attachment::after(error)?, ReconcileReport::default())))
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

    /// Lets the next start serve a remote store from the index. Makes no request to it.
    pub(crate) async fn close(&self) -> Result<(), StoreError> {
        if self.is_in_bucket()
            && self.is_attached()
            && self.history.check_deletable().is_ok()
            && self.lease.reset()
        {
            ownership::note_closed(self.host.disk.as_ref(), &self.index).await?;
        }
        Ok(())
    }

    /// Does what the start has left out. `host` is the node's own, whose disk has no gate.
    pub(crate) async fn reconcile_late(&self, host: &Host) -> Result<ReconcileReport, StoreError> {
        let on_found = || _ = self.attachment.send_replace(Attachment::Listing);
        // A slow store is waited for once it has answered.
        if self.is_in_bucket() && *self.attachment.borrow() == Attachment::Silent {
            host.disk.room().await.map(|_| on_found())?;
        }
        let report = claim_and_reconcile(host, self.cluster, &self.index, on_found).await?;
        self.account.reset(report.shards, report.used);
        Ok(report)
    }
}
