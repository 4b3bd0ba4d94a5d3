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

/// Checks that the store is this node's, and matches the index to its files.
pub(super) async fn claim_and_reconcile(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
    on_found: impl FnOnce(),
) -> Result<ReconcileReport, StoreError> {
    if !check_not_vanished(host, index).await? {
        ownership::claim(host).await?;
    }
    on_found();
    reconcile::reconcile(host, cluster, index).await
}

/// Like [`claim_and_reconcile`], but a store that is away is no error.
pub(super) async fn attach_if_present(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
) -> Result<(Attachment, ReconcileReport), StoreError> {
    let attached = match tokio::time::timeout(Duration::from_millis(STORE_START_MS), host.disk.room()).await {
        Ok(Ok(_)) => claim_and_reconcile(host, cluster, index, || {}).await,
        Ok(Err(why)) => Err(why.into()),
        Err(_) => return Ok((Attachment::Silent, ReconcileReport::default())),
    };
    match attached {
        Ok(report) => Ok((Attachment::Attached, report)),
        Err(error) => Ok((Attachment::after(error)?, ReconcileReport::default())),
    }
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

    /// Does what the start has left out. `host` is the node's own, whose disk has no gate.
    pub(crate) async fn reconcile_late(&self, host: &Host) -> Result<ReconcileReport, StoreError> {
        let on_found = || _ = self.attachment.send_replace(Attachment::Listing);
        let report = claim_and_reconcile(host, self.cluster, &self.index, on_found).await?;
        self.account.reset(report.shards, report.used);
        Ok(report)
    }
}
