//! The [`Backup`] builder.

use crate::backup::rules::Exclude;
use crate::backup::{Options, Summary};
use crate::bucket::{BucketSource, Environment, ObjectUrl};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::events::{Events, events};
use crate::files::real_source::absolute;
use crate::files::{RealSource, Source};
use crate::local;
use crate::pattern::Case;
use crate::progress::{Progress, Silent};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::real::Processors;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// A backup of local files and directories, started with [`run`](Backup::run).
///
/// It is incremental by default: files that are unchanged since the newest snapshot of the same
/// host and paths are not read. Every snapshot is still complete, so any one can be removed without
/// affecting the others.
///
/// ```no_run
/// # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
/// use farshore_client::Backup;
///
/// let backup = Backup::new(&repository, ["/home/me", "/etc"]).tag("nightly").exclude("*.tmp");
/// let saved = backup.run().await?;
/// if saved.info.stats.unreadable > 0 {
///     eprintln!("{} paths could not be read", saved.info.stats.unreadable);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "nothing is backed up before `run`"]
pub struct Backup {
    repository: Repository,
    paths: Vec<PathBuf>,
    exclude: Vec<String>,
    options: Options,
    source: Option<Arc<dyn Source>>,
    progress: Arc<dyn Progress>,
}

impl Backup {
    /// Prepares a backup of these paths. Relative paths start at the current directory. Instead
    /// of paths, give URLs such as `s3://bucket/prefix` to back up [buckets](crate::bucket).
    pub fn new<P: Into<PathBuf>>(repository: &Repository, paths: impl IntoIterator<Item = P>) -> Self {
        let now_ms = repository.host().clock.now_ms();
        let options = Options {
            host_name: local::host_name(),
            user: local::user_name(),
            utc_offset_min: local::utc_offset_min(now_ms),
            ..Options::default()
        };
        Backup {
            repository: repository.clone(),
            paths: paths.into_iter().map(Into::into).collect(),
            exclude: Vec::new(),
            options,
            source: None,
            progress: Arc::new(Silent),
        }
    }

    /// Sets the kind. A full backup reads every byte; a differential one builds on the newest full
    /// one.
    pub fn kind(mut self, kind: SnapshotKind) -> Self {
        self.options.kind = kind;
        self
    }

    /// Adds a tag to the snapshot.
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.options.tags.push(tag.into());
        self
    }

    /// Excludes matching paths and everything below them: `*.tmp`, `/home/*/cache`, `a/**/b`. A
    /// leading `!` re-includes what an earlier pattern excluded. The source paths themselves are
    /// never excluded.
    pub fn exclude(mut self, pattern: impl Into<String>) -> Self {
        self.exclude.push(pattern.into());
        self
    }

    /// Changes any other option.
    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(&mut self.options);
        self
    }

    /// Reads from `source` instead of the file system.
    pub fn source(mut self, source: Arc<dyn Source>) -> Self {
        self.source = Some(source);
        self
    }

    /// Sends every event to `progress`.
    pub fn progress(mut self, progress: Arc<dyn Progress>) -> Self {
        self.progress = progress;
        self
    }

    /// Returns the backup and a progress stream to read while it runs.
    pub fn watched(self) -> (Self, Events) {
        let (progress, events) = events();
        (self.progress(progress), events)
    }

    /// Creates the snapshot. Unreadable paths do not abort it; the summary counts and lists them.
    ///
    /// Cancel-safe: a dropped backup leaves the repository consistent, with no snapshot, or a
    /// complete one if only cleanup remained. The next run does not upload stored data again. A
    /// checkpoint every three minutes keeps that data for a month; data after the last checkpoint
    /// is kept for at least two minutes.
    pub async fn run(self) -> Result<Summary> {
        let Backup { repository, paths, exclude, mut options, mut source, progress } = self;
        let urls = if source.is_some() { Vec::new() } else { ObjectUrl::parse_all(&paths)? };
        if !urls.is_empty() {
            options.paths.extend(urls.iter().map(|url| url.path().into_bytes()));
            source = Some(Arc::new(BucketSource::connect(&urls, &Environment::of_process()).await?));
        }
        for path in paths.iter().filter(|_| urls.is_empty()) {
            let path = absolute(path.as_os_str()).map_err(|e| Error::local(path.display().to_string(), e))?;
            options.paths.push(path);
        }
        let mut known = BTreeSet::new();
        options.paths.retain(|path| known.insert(path.clone()));
        for pattern in &exclude {
            let exclude = Exclude::parse(&ObjectUrl::stored_pattern(pattern.as_bytes(), b"")?, Case::Kept);
            options.rules.exclude.push(exclude.map_err(|e| Error::Invalid(e.to_string()))?);
        }
        let source = source.unwrap_or_else(|| {
            // Use separate threads, so that a hung file server cannot block the threads that a
            // restore needs.
            Arc::new(RealSource::new(Arc::new(Processors::new())).for_backup(&options.paths, options.image))
        });
        repository.backup(&options, source, progress).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Update;
    use crate::testing::Planter;
    use std::time::Duration;

    /// Reads from a hung file server must not occupy the shared compute pool.
    #[tokio::test]
    async fn files_have_threads_of_their_own() {
        let repository = Planter::new(1 << 20).await.repository().await;
        let compute = repository.host().compute.clone();
        // Block every thread of the compute pool until these are dropped.
        let _gates: Vec<_> = (0..compute.width())
            .map(|_| {
                let (gate, shut) = std::sync::mpsc::channel::<()>();
                compute.submit(Box::new(move || {
                    let _ = shut.recv();
                }));
                gate
            })
            .collect();
        let (backup, mut events) = Backup::new(&repository, ["/etc/passwd"]).watched();
        let found = async {
            while let Some(update) = events.next().await {
                if matches!(update, Update::Counts(counts) if counts.files_found > 0) {
                    return;
                }
            }
        };
        let looked = async {
            tokio::select! {
                _ = backup.run() => panic!("nothing can be sealed"),
                () = found => {}
            }
        };
        tokio::time::timeout(Duration::from_secs(10), looked).await.expect("the file is looked at");
    }
}
