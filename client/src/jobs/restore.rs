//! A restore, said in a few words, and what it would read from where.

use crate::client::{Client, Repository};
use crate::error::{Error, Result};
use crate::events::{Events, events};
use crate::files::{How, RealTarget};
use crate::list::{Filter, Snapshot};
use crate::pattern::{Case, Pattern};
use crate::progress::{Progress, Silent};
use crate::restore::{Options, Overwrite, Summary};
use farshore_core::catalogue::Upkeep;
use farshore_core::host::{Host, real};
use farshore_core::topology::Region;
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A restore into a directory of this machine, made by [`run`](Restore::run), or only planned by [`plan`](Restore::plan).
///
/// The snapshot's absolute paths are made below the directory. Every byte is checked against the name it was stored under.
/// What stands there already becomes what the snapshot says, and what of it is right is not fetched.
///
/// ```no_run
/// # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
/// use farshore_client::Restore;
///
/// let latest = repository.latest().await?;
/// let restored = Restore::new(&repository, &latest, "/tmp/back").path("/home/me").include("*.jpg").run().await?;
/// assert_eq!(restored.problems, 0);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "nothing is restored before `run`"]
pub struct Restore {
    repository: Repository,
    snapshot: Snapshot,
    dir: PathBuf,
    path: Option<PathBuf>,
    include: Vec<String>,
    exclude: Vec<String>,
    options: Options,
    how: How,
    progress: Arc<dyn Progress>,
}

impl Restore {
    /// Of a whole snapshot into this directory, which is made if it is not there.
    pub fn new(repository: &Repository, snapshot: &Snapshot, dir: impl Into<PathBuf>) -> Self {
        Restore {
            repository: repository.clone(),
            snapshot: snapshot.clone(),
            dir: dir.into(),
            path: None,
            include: Vec::new(),
            exclude: Vec::new(),
            options: Options::default(),
            how: How::default(),
            progress: Arc::new(Silent),
        }
    }

    /// Only what lies at this path of the snapshot. A directory's contents go straight into the target, without the path above.
    pub fn path(mut self, path: impl AsRef<Path>) -> Self {
        self.path = Some(path.as_ref().into());
        self
    }

    /// Only what this pattern, or another one given so, matches, with everything below.
    pub fn include(mut self, pattern: impl Into<String>) -> Self {
        self.include.push(pattern.into());
        self
    }

    /// Nothing that this pattern matches.
    pub fn exclude(mut self, pattern: impl Into<String>) -> Self {
        self.exclude.push(pattern.into());
        self
    }

    /// What becomes of what stands in the directory already.
    pub fn overwrite(mut self, overwrite: Overwrite) -> Self {
        self.options.overwrite = overwrite;
        self
    }

    /// Goes on where a restore that was made so, too, has stopped: whole files are taken for right by length and time unless the machine was
    /// started since, and those that it had only begun are kept.
    pub fn resume(mut self) -> Self {
        self.how.keep_begun = true;
        self.overwrite(Overwrite::Resume)
    }

    /// Changes anything else that a restore can be told.
    pub fn options(mut self, change: impl FnOnce(&mut Options, &mut How)) -> Self {
        change(&mut self.options, &mut self.how);
        self
    }

    /// Calls this for everything that happens.
    pub fn progress(mut self, progress: Arc<dyn Progress>) -> Self {
        self.progress = progress;
        self
    }

    /// The same restore, and a stream of its progress, to be read while it runs.
    pub fn watched(self) -> (Self, Events) {
        let (progress, events) = events();
        (self.progress(progress), events)
    }

    /// What it would do and read, and from where. Reads the snapshot's tree and no file; writes nothing but the empty directory.
    pub async fn plan(&self) -> Result<RestorePlan> {
        let planned = Restore { progress: Arc::new(Silent), how: How::default(), ..self.clone() };
        let summary = planned.options(|options, _| options.dry_run = true).run().await?;
        RestorePlan::new(self.repository.client(), summary).await
    }

    /// Restores. A path that cannot be restored does not end it: it is counted in the summary, and told to whoever watches.
    ///
    /// Cancel-safe: dropped before it is done, it leaves whole files and no others, and the repository is not touched at all. The
    /// next run finds out what is right already and fetches the rest.
    pub async fn run(self) -> Result<Summary> {
        let Restore { repository, snapshot, dir, path, include, exclude, mut options, how, progress } = self;
        options.root = path.map(|path| path.into_os_string().into_vec()).or(options.root);
        options.select.include.extend(patterns(&include)?);
        options.select.exclude.extend(patterns(&exclude)?);
        // Threads of its own, as for the files of a backup.
        let host = Host { compute: Arc::new(real::Processors::new()), ..repository.host().clone() };
        let target = RealTarget::open(&host, &dir, how).await;
        let target = target.map_err(|e| Error::local(format!("cannot use {}", dir.display()), e))?;
        repository.restore(&snapshot, &options, &target, &*progress).await
    }
}

fn patterns(texts: &[String]) -> Result<Vec<Pattern>> {
    let parse = |text: &String| Pattern::parse_negatable(text.as_bytes(), Case::Kept);
    texts.iter().map(parse).collect::<Result<_, _>>().map_err(|e| Error::Invalid(e.to_string()))
}

impl Repository {
    /// The newest snapshot. `resolve` finds others, and the newest of some.
    pub async fn latest(&self) -> Result<Snapshot> {
        Ok(self.resolve(b"latest", &Filter::default()).await?.0)
    }
}

/// What a restore would do, as things stand.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RestorePlan {
    /// Files and bytes that would be written, packs that would be read, and how many of these cannot be.
    pub summary: Summary,
    /// Every region of the cluster, and what would be read from it.
    pub sources: Vec<RestoreSource>,
}

/// What a restore would read from one region.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RestoreSource {
    /// Which.
    pub region: Region,
    /// Bytes as they are stored, compressed and encrypted.
    pub bytes: u64,
    /// What they cost, in millionths of the unit of the cluster's prices; `None` if nobody said where this machine is
    /// ([`Client::near`]) or nobody knows the prices.
    pub price_micros: Option<u64>,
}

impl RestorePlan {
    /// From what a dry run has counted.
    pub async fn new(client: &Client, summary: Summary) -> Result<Self> {
        let nodes = client.topology().await?.nodes;
        let upkeep: Option<Upkeep> = match (client.home(), client.operator()) {
            (Some(_), Ok(operator)) => operator.upkeep().await.ok(),
            _ => None,
        };
        let mut bytes = BTreeMap::<&Region, u64>::new();
        for node in &nodes {
            *bytes.entry(&node.region).or_default() += summary.by_node.get(&node.id).copied().unwrap_or(0);
        }
        let price =
            |region: &Region, bytes| Some(upkeep.as_ref()?.price_micros(region, client.home()?, bytes));
        let sources = bytes.into_iter().map(|(region, bytes)| RestoreSource {
            price_micros: price(region, bytes),
            region: region.clone(),
            bytes,
        });
        Ok(RestorePlan { sources: sources.collect(), summary })
    }

    /// Bytes that would be read.
    pub fn bytes(&self) -> u64 {
        self.sources.iter().map(|from| from.bytes).sum()
    }

    /// What all of them cost, if that is known.
    pub fn price_micros(&self) -> Option<u64> {
        self.sources.iter().map(|from| from.price_micros).sum()
    }
}
