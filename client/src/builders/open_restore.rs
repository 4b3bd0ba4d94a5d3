//! A restore whose directory or bucket is open.

use super::warnings::Warnings;
use crate::bucket::BucketTarget;
use crate::client::Repository;
use crate::error::Result;
use crate::files::{RealTarget, RelPath};
use crate::list::Snapshot;
use crate::progress::Progress;
use crate::restore::{Newer, Options, Summary, Verified, run_keeping};
use std::sync::Arc;
use std::time::Duration;

/// How long an interrupted restore tries to abort its upload.
const CLEAN_UP_WAIT: Duration = Duration::from_secs(10);

/// A restore that can be run, verified and cleaned up after; see [`Restore::open`](crate::Restore::open).
#[non_exhaustive]
pub struct OpenRestore {
    pub(super) repository: Repository,
    pub(super) snapshot: Snapshot,
    pub(super) options: Options,
    pub(super) target: Destination,
    pub(super) progress: Arc<dyn Progress>,
    pub(super) warnings: Option<Arc<Warnings>>,
    pub(super) newer: Option<Newer>,
}

pub(super) enum Destination {
    Directory(RealTarget),
    Bucket(Box<BucketTarget>),
}

impl OpenRestore {
    /// Restores as [`Restore::run`](crate::Restore::run) does.
    pub async fn run(&self) -> Result<Summary> {
        let mut summary = self.write().await?;
        // The plan of a machine's restore has its own remarks.
        if self.warnings.is_some() {
            let Options { root, select, .. } = &self.options;
            let gaps =
                self.repository.gaps(&self.snapshot, root.as_deref().unwrap_or_default(), select).await?;
            summary.gaps = gaps.report(&*self.progress);
        }
        Ok(summary)
    }

    async fn write(&self) -> Result<Summary> {
        let OpenRestore { repository, snapshot, options, target, progress, .. } = self;
        match target {
            Destination::Directory(target) => {
                run_keeping(
                    &repository.restore_context(),
                    snapshot,
                    options,
                    target,
                    &**progress,
                    self.newer.clone(),
                )
                .await
            }
            Destination::Bucket(target) => {
                repository.restore_to_bucket(snapshot, options, target, &**progress).await
            }
        }
    }

    /// What the user should know after the run, such as include patterns that matched nothing, and owners'
    /// numbers that have other names here. [`Restore::run`](crate::Restore::run) sends them as notices.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.iter().flat_map(|warnings| warnings.texts()).collect()
    }

    /// Reads the restored files back, and compares them with the snapshot.
    pub async fn verify(&self) -> Result<Verified> {
        let OpenRestore { repository, snapshot, options, target, progress, .. } = self;
        match target {
            Destination::Directory(target) => repository.verify(snapshot, options, target, &**progress).await,
            Destination::Bucket(target) => {
                repository.verify_bucket(snapshot, options, target, &**progress).await
            }
        }
    }

    /// Counts the entries in restored directories that the snapshot lacks, and names the first few. A directory
    /// counts once, and a bucket is not examined.
    pub async fn foreign(&self) -> Result<(u64, Vec<RelPath>)> {
        let Destination::Directory(target) = &self.target else { return Ok(Default::default()) };
        crate::restore::foreign::find(
            &self.repository.restore_context(),
            &self.snapshot,
            &self.options,
            target,
        )
        .await
    }

    /// Removes what a cancelled run has left in a bucket.
    pub async fn clean_up(&self) {
        if let Destination::Bucket(target) = &self.target {
            // The next restore of that object removes what is left.
            let _ = tokio::time::timeout(CLEAN_UP_WAIT, target.abort_upload()).await;
        }
    }
}
