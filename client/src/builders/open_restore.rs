//! A restore whose directory or bucket is open.

use super::warnings::Warnings;
use crate::bucket::BucketTarget;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::files::RealTarget;
use crate::list::Snapshot;
use crate::progress::{Event, Progress};
use crate::restore::{Options, Summary, Verified};
use std::sync::Arc;
use std::time::Duration;

/// The error of a restore that selects nothing.
pub const NO_MATCH: &str = "nothing in the snapshot matches the include patterns: * ? [ and \\ are special characters, and \
    with SNAPSHOT:PATH patterns start at PATH; use SNAPSHOT:PATH alone for a literal path";

/// How long an interrupted restore tries to abort its upload.
const CLEAN_UP_WAIT: Duration = Duration::from_secs(10);

/// A restore that can be run, verified and cleaned up after; see [`Restore::open`](crate::Restore::open).
pub struct OpenRestore {
    pub(super) repository: Repository,
    pub(super) snapshot: Snapshot,
    pub(super) options: Options,
    pub(super) target: Destination,
    pub(super) progress: Arc<dyn Progress>,
    pub(super) warnings: Option<Arc<Warnings>>,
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
        let mut summary = match target {
            Destination::Directory(target) => {
                repository.restore(snapshot, options, target, &**progress).await?
            }
            Destination::Bucket(target) => {
                repository.restore_to_bucket(snapshot, options, target, &**progress).await?
            }
        };
        // One step of a machine's restore need not have what was selected.
        let Some(warnings) = &self.warnings else { return Ok(summary) };
        let Summary { files, dirs, others, kept, removed, problems, .. } = summary;
        // Reporting success here could lead the user to delete the original.
        if files + dirs + others + kept + removed + problems == 0 && !options.select.include.is_empty() {
            return Err(Error::Invalid(format!(
                "{NO_MATCH}. Another snapshot may have them: give --all in place of this one, or see `farshore find`"
            )));
        }
        for path in warnings.absent() {
            summary.problems += 1;
            let why = "it was selected, but the snapshot does not have it; see `farshore find`";
            progress.event(Event::Problem { path: path.trim_start_matches('/').as_bytes(), why });
        }
        Ok(summary)
    }

    /// What the user should know after the run, such as wildcards that matched nothing, and owners that do not
    /// exist here. [`Restore::run`](crate::Restore::run) sends them as notices.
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

    /// Removes what a cancelled run has left in a bucket.
    pub async fn clean_up(&self) {
        if let Destination::Bucket(target) = &self.target {
            // The next restore of that object removes what is left.
            let _ = tokio::time::timeout(CLEAN_UP_WAIT, target.abort_upload()).await;
        }
    }
}
