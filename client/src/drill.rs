//! Restore drills: test that a restore works, and measure how long it takes, while part of the
//! cluster is treated as lost.
//!
//! A drill uses the real restore path. Every chunk is decoded and verified against its keyed hash.

use crate::builders::RestorePlan;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::files::nowhere::Nowhere;
use crate::files::{RealTarget, RelPath, Target, WriteMode};
use crate::list::Snapshot;
use crate::progress::{Progress, Silent};
use crate::restore::{self, Summary, Verified};
use crate::select::Sample;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// What a drill restores, and where.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// Directory or file of the snapshot; `None` for all of it.
    pub root: Option<Vec<u8>>,
    /// Restores only a sample of the files; `None` for all.
    pub sample: Option<Sample>,
    /// Local directory to restore into and verify; `None` to discard the data. It must be empty
    /// unless `name` is set.
    pub dir: Option<PathBuf>,
    /// Restores into a subdirectory with this name, replacing the previous drill of the same name.
    pub name: Option<String>,
}

/// The result of a drill.
#[derive(Clone, Debug)]
pub struct Report {
    /// The planned reads per region.
    pub plan: RestorePlan,
    /// What was restored.
    pub restored: Summary,
    /// Duration of the restore.
    pub took: Duration,
    /// Duration extrapolated by bytes to the whole snapshot; `None` if the sample was too small.
    pub whole: Option<Duration>,
    /// Result and duration of the read-back; `None` if nothing was written.
    pub verified: Option<(Verified, Duration)>,
}

/// Minimum restored bytes for extrapolating the duration.
const EXTRAPOLATE_BYTES_MIN: u64 = 1 << 20;

impl Report {
    /// Returns whether there was anything but directories to restore. A backup of an unmounted
    /// mount point contains only directories.
    pub fn tried(&self) -> bool {
        self.restored.files + self.restored.others + self.restored.problems > 0
    }
    /// Returns whether something was restored and all of it was correct.
    pub fn passed(&self) -> bool {
        let wrong = self.verified.map_or(0, |(verified, _)| verified.wrong);
        self.tried() && self.restored.problems == 0 && self.plan.summary.problems == 0 && wrong == 0
    }
}

/// Runs a drill and reports every path that fails. To simulate a loss, open the repository through
/// [`crate::Client::avoiding_nodes`].
pub async fn run(
    repository: &Repository,
    snapshot: &Snapshot,
    options: &Options,
    progress: &dyn Progress,
) -> Result<Report> {
    let repository = &repository.uncached();
    let target = open_target(repository, options).await?;
    let mut chosen = restore::Options { root: options.root.clone(), ..restore::Options::default() };
    chosen.select.sample = options.sample;
    // Plan silently: the real run reports unreadable paths.
    let mut planned = restore::Options { dry_run: true, ..chosen.clone() };
    let mut plan = repository.restore(snapshot, &planned, &Nowhere, &Silent).await?;
    if plan.files == 0 && plan.problems == 0 && options.sample.is_some() {
        // A sample of few files can be empty, which would prove nothing. Restore everything
        // instead.
        (chosen.select.sample, planned.select.sample) = (None, None);
        plan = repository.restore(snapshot, &planned, &Nowhere, &Silent).await?;
    }
    let plan = RestorePlan::new(repository.client(), plan).await?;

    let into: &dyn Target = match &target {
        Some(target) => target,
        None => &Nowhere,
    };
    let began = Instant::now();
    let restored = repository.restore(snapshot, &chosen, into, progress).await?;
    let took = began.elapsed();
    let verified = match target {
        Some(target) => {
            let began = Instant::now();
            let verified = repository.verify(snapshot, &chosen, &target, progress).await?;
            Some((verified, began.elapsed()))
        }
        None => None,
    };
    let whole = match (chosen.select.sample, &options.root) {
        (None, None) => Some(took),
        _ if restored.bytes < EXTRAPOLATE_BYTES_MIN => None,
        _ => Some(took.mul_f64(snapshot.info.stats.total_bytes as f64 / restored.bytes as f64)),
    };
    Ok(Report { plan, restored, took, whole, verified })
}

/// Opens the target directory, if any. It must be empty: a restore reuses matching local data, so
/// existing files could let a drill pass without reading the backup.
async fn open_target(repository: &Repository, options: &Options) -> Result<Option<RealTarget>> {
    let Some(dir) = &options.dir else { return Ok(None) };
    let host = repository.host();
    let failed = |e| Error::local(format!("cannot use {}", dir.display()), e);
    let target = RealTarget::open(host, dir, WriteMode::default()).await.map_err(failed)?;
    if let Some(name) = &options.name {
        let own = format!("farshore-drill-{name}");
        let path = RelPath::root().join(own.as_bytes()).map_err(|e| Error::Invalid(e.to_string()))?;
        return match target.remove(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
            _ => {
                Ok(Some(RealTarget::open(host, &dir.join(own), WriteMode::default()).await.map_err(failed)?))
            }
        };
    }
    if !target.is_empty().await.map_err(failed)? {
        let why = "is not empty, and existing files would be reused instead of read from the cluster: name another directory, or give --name";
        return Err(Error::Invalid(format!("{} {why}", dir.display())));
    }
    Ok(Some(target))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Node;
    use crate::testing::{Planter, entry};

    async fn planted() -> (Planter, Repository, Snapshot) {
        let mut p = Planter::new(100_000).await;
        let content = p.content(b"what was saved", 5).await;
        let root = p.dir(vec![entry(b"file", Node::File { size: 14, content })]).await;
        p.snapshot(1, "h", root).await;
        let repository = p.repository().await;
        let snapshot = repository.latest().await.unwrap();
        (p, repository, snapshot)
    }

    /// A snapshot of an unmounted mount point must not pass.
    #[tokio::test]
    async fn a_drill_of_nothing_does_not_pass() {
        let mut p = Planter::new(100_000).await;
        let mount = p.dir(vec![]).await;
        let root = p.dir(vec![entry(b"mnt", Node::Dir { root: mount })]).await;
        p.snapshot(1, "h", root).await;
        let repository = p.repository().await;
        let snapshot = repository.latest().await.unwrap();
        let report = run(&repository, &snapshot, &Options::default(), &Silent).await.unwrap();
        assert!(report.restored.dirs > 0 && !report.passed());
    }

    /// Files left by the previous drill must not hide a lost pack.
    #[tokio::test]
    async fn a_drill_does_not_pass_by_what_the_last_one_has_left() {
        let (p, repository, snapshot) = planted().await;
        let dir = tempfile::tempdir().unwrap();
        let plain = Options { dir: Some(dir.path().into()), ..Options::default() };
        let named = Options { name: Some("weekly".into()), ..plain.clone() };
        let drill = async |options: &Options| run(&repository, &snapshot, options, &Silent).await;
        assert!(drill(&named).await.unwrap().passed());
        let again = drill(&named).await.unwrap();
        assert!(again.passed() && again.restored.bytes_planned > 0, "all of it was read again");
        assert!(dir.path().join("farshore-drill-weekly/file").exists());
        let refused = drill(&plain).await.unwrap_err().to_string();
        assert!(refused.contains("is not empty"), "{refused}");

        let gone = p.cluster.lose_a_pack();
        {
            let mut state = p.cluster.state();
            let stripe = state.packs.values().find(|pack| pack.id == gone).unwrap().stripe.id;
            state.shards.retain(|(_, shard), _| shard.stripe != stripe);
        }
        let lost = drill(&named).await.unwrap();
        assert!(!lost.passed() && lost.restored.problems > 0);
    }
}
