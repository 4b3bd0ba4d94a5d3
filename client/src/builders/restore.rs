//! The [`Restore`] builder, and the plan of what it would read from each region.

use super::open_restore::{Destination, OpenRestore};
use super::warnings::Warnings;
use super::{live_settings, live_system};
use crate::bucket::{BucketTarget, Environment, ObjectUrl};
use crate::client::{Client, Repository};
use crate::error::{Error, Result};
use crate::events::{Events, events};
use crate::files::accounts::{AccountKind, AccountNames};
use crate::files::shared::Shared;
use crate::files::source::join;
use crate::files::{Meta, RealTarget, RelPath, TargetOptions, WriteMode, trusted_dir};
use crate::image::BlockTarget;
use crate::list::{Filter, Snapshot};
use crate::paths::is_within;
use crate::pattern::LOCAL_CASE;
use crate::pattern::{Pattern, names};
use crate::progress::{Event, Progress, Silent};
use crate::restore::{Options, Overwrite, Select, Summary};
use farshore_core::catalogue::Upkeep;
use farshore_core::host::{compute, real};
use farshore_core::os;
use farshore_core::topology::Region;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A restore into a local directory, started with [`run`](Restore::run) or previewed with
/// [`plan`](Restore::plan).
///
/// The snapshot's absolute paths are recreated below the directory. Every chunk is verified against
/// its id. Existing files are updated to match the snapshot, and their matching parts are not
/// downloaded. What is replaced or deleted although it is newer than the snapshot, or in none, is kept in
/// `.farshore-newer` beside it; see [`Summary::set_aside`]. So are the later journals of a restored database.
/// No existing entry becomes less private, and root restores owners by their names.
///
/// The stores and the state of any Farshore cluster in the directory are neither deleted nor
/// overwritten. Nor are this user's defaults and jobs, unless the path or an include pattern names their file.
///
/// ```no_run
/// # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
/// use farshore_client::Restore;
///
/// let latest = repository.latest().await?;
/// let restore = Restore::new(&repository, &latest, "/tmp/back").path("/home/me");
/// let restored = restore.include("*.jpg").run().await?;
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
    how: WriteMode,
    target_options: TargetOptions,
    shares_threads: bool,
    /// Those of the machine, if this is one step of its restore.
    pub(super) warnings: Option<Arc<Warnings>>,
    progress: Arc<dyn Progress>,
}

impl Restore {
    /// Prepares a restore of a whole snapshot into `dir`, which is created if necessary.
    pub fn new(repository: &Repository, snapshot: &Snapshot, dir: impl Into<PathBuf>) -> Self {
        Restore {
            repository: repository.clone(),
            snapshot: snapshot.clone(),
            dir: dir.into(),
            path: None,
            include: Vec::new(),
            exclude: Vec::new(),
            options: Options::default(),
            how: WriteMode::default(),
            target_options: TargetOptions::default(),
            shares_threads: false,
            warnings: None,
            progress: Arc::new(Silent),
        }
    }

    /// Restores only this path of the snapshot. A directory's contents go directly into the target,
    /// without the parent directories.
    pub fn path(mut self, path: impl AsRef<Path>) -> Self {
        self.path = Some(path.as_ref().into());
        self
    }

    /// Restores only paths that match an include pattern, and everything below them. The restore fails if
    /// none matches. An absent path that is named without wildcards counts as a problem.
    pub fn include(mut self, pattern: impl Into<String>) -> Self {
        self.include.push(pattern.into());
        self
    }

    /// Skips paths that match this pattern.
    pub fn exclude(mut self, pattern: impl Into<String>) -> Self {
        self.exclude.push(pattern.into());
        self
    }

    /// Sets how existing files are treated.
    pub fn overwrite(mut self, overwrite: Overwrite) -> Self {
        self.options.overwrite = overwrite;
        self
    }

    /// Resumes an interrupted restore that also used this option. Partial files are kept. Complete
    /// files are trusted by size and mtime, unless the machine has rebooted since.
    pub fn resume(mut self) -> Self {
        self.how.keep_begun = true;
        self.overwrite(Overwrite::Resume)
    }

    /// Changes any other option.
    pub fn options(mut self, change: impl FnOnce(&mut Options, &mut WriteMode)) -> Self {
        change(&mut self.options, &mut self.how);
        self
    }

    /// Sets the options that only a directory takes.
    pub fn target_options(mut self, options: TargetOptions) -> Self {
        self.target_options = options;
        self
    }

    /// Writes files on the client's threads; see [`Backup::share_threads`](crate::Backup::share_threads).
    pub fn share_threads(mut self) -> Self {
        self.shares_threads = true;
        self
    }

    /// Sends every event to `progress`.
    pub fn progress(mut self, progress: Arc<dyn Progress>) -> Self {
        self.progress = progress;
        self
    }

    /// Returns the restore and a progress stream to read while it runs.
    pub fn watched(self) -> (Self, Events) {
        let (progress, events) = events();
        (self.progress(progress), events)
    }

    /// Plans the restore. Reads the snapshot's tree but no file data, and creates only the empty
    /// target directory.
    pub async fn plan(&self) -> Result<RestorePlan> {
        let planned = Restore { progress: Arc::new(Silent), how: WriteMode::default(), ..self.clone() };
        let summary = planned.options(|options, _| options.dry_run = true).run().await?;
        RestorePlan::new(self.repository.client(), summary).await
    }

    /// Runs the restore. A path that fails does not abort it; it is reported as progress and
    /// counted in the summary.
    ///
    /// Cancel-safe: a dropped restore leaves only complete files and never changes the repository.
    /// The next run downloads only what is missing.
    pub async fn run(self) -> Result<Summary> {
        let open = Box::pin(self.open()).await?;
        let summary = Box::pin(open.run()).await?;
        open.warnings().iter().for_each(|text| open.progress.event(Event::Notice { text }));
        Ok(summary)
    }

    /// Like [`Restore::run`], but after restoring all that it can, fails with [`Error::CheckFailed`] if a path
    /// has failed, and with [`Error::Incomplete`] if the snapshot has gaps in what was selected.
    pub async fn run_strict(self) -> Result<Summary> {
        let watcher = Arc::new(FirstProblem { progress: self.progress.clone(), text: OnceLock::new() });
        let summary = self.progress(watcher.clone()).run().await?;
        let first = watcher.text.get().map_or("a path", String::as_str);
        match summary.problems {
            0 if summary.gaps > 0 => {
                Err(Error::Incomplete("the snapshot has gaps in what was restored".into()))
            }
            0 => Ok(summary),
            1 => Err(Error::CheckFailed(format!("cannot restore {first}"))),
            all => Err(Error::CheckFailed(format!("{all} paths could not be restored, first {first}"))),
        }
    }

    /// Checks and opens the target, for a restore that is also to be verified. Refuses a device, and a
    /// directory that another user has put into a shared one such as `/tmp`.
    pub async fn open(self) -> Result<OpenRestore> {
        let mut options = self.options.clone();
        options.root = self.path.as_ref().map(|path| os::stored_path(path).into()).or(options.root);
        options.root = options.root.map(|root| ObjectUrl::stored_path(&root).unwrap_or(root));
        let root = options.root.as_deref().unwrap_or_default();
        options.select.include.extend(patterns(&self.include, root)?);
        options.select.exclude.extend(patterns(&self.exclude, root)?);
        let root = &os::normalize(root);
        self.add_whole_paths(root, &mut options).await;
        self.add_target_paths(&mut options);
        let warnings = match &self.warnings {
            Some(of_machine) => of_machine.clone(),
            None => Arc::new(Box::pin(self.own_warnings(root, &options)).await),
        };
        let target = match ObjectUrl::is_url(&self.dir) {
            true => Destination::Bucket(self.open_bucket().await?.into()),
            false => Destination::Directory(self.open_dir(root, &warnings).await?),
        };
        self.keep_settings(&mut options).await;
        self.keep_runtime(root, &mut options).await;
        let progress = warnings.watch(self.progress);
        let warnings = self.warnings.is_none().then_some(warnings);
        Ok(OpenRestore {
            repository: self.repository,
            snapshot: self.snapshot,
            options,
            target,
            progress,
            warnings,
        })
    }

    async fn own_warnings(&self, root: &[u8], Options { select, .. }: &Options) -> Warnings {
        let shared = Shared { bytes_left: self.snapshot.info.stats.total_bytes.into(), ..Shared::default() };
        let mut warnings = Warnings::new(&self.dir, &select.include, shared);
        warnings.is_by_name = self.how.owners_by_name;
        warnings.brings_accounts =
            brings_accounts(&self.repository, &self.snapshot, root, select, &self.dir).await;
        if os::resolve(&self.dir).is_ok_and(|dir| dir == os::from_bytes(root)) {
            warnings.replaced =
                live_system::machine_paths(&self.repository, &self.snapshot, root, select, false).await;
        }
        warnings
    }

    /// Patterns start at `root`, but people also give the exclude patterns of their backup, with whole paths.
    /// Those count too, unless the snapshot has a match for the other reading and nothing is to be deleted.
    async fn add_whole_paths(&self, root: &[u8], Options { select, delete, .. }: &mut Options) {
        let Some(first) = names(root).next() else { return };
        if select.exclude.iter().all(|pattern| pattern.below_dir(root).is_none()) {
            return;
        }
        let nested = self.repository.entry(&self.snapshot, &join(root, first)).await;
        if !matches!(nested, Err(Error::PathMissing { .. })) {
            let root = String::from_utf8_lossy(root);
            let verdict = if *delete { "both as a whole path and as one" } else { "as a path" };
            let text = &format!("an exclude pattern that starts with {root} is read {verdict} below {root}");
            self.progress.event(Event::Notice { text });
            if !*delete {
                return;
            }
        }
        read_from(root, &mut select.exclude);
    }

    /// An exclude pattern that leads through the target must keep its files from deletion.
    fn add_target_paths(&self, Options { select, delete, .. }: &mut Options) {
        if !*delete {
            return;
        }
        for dir in [self.dir.clone()].into_iter().chain(std::path::absolute(&self.dir)) {
            read_from(&os::normalize(&os::stored_path(&dir)), &mut select.exclude);
        }
    }

    /// Writes nothing into a kernel file system, unless the backup or an include pattern has named it.
    async fn keep_runtime(&self, root: &[u8], Options { select, .. }: &mut Options) {
        let dir = self.dir.clone();
        for point in
            compute(&*self.repository.host().compute, move || live_system::runtime_mounts(&dir)).await
        {
            let saved = join(root, &point);
            if self.snapshot.info.paths.iter().any(|path| is_within(path, &saved))
                || select.include.iter().any(|asked| asked.mentions(&point))
            {
                continue;
            }
            let entry = self.repository.entry(&self.snapshot, &saved).await;
            if matches!(entry, Err(Error::PathMissing { .. })) {
                continue;
            }
            select.exclude.push(Pattern::exactly(&join(b"/", &point)));
            if select.include.is_empty()
                && entry.ok().flatten().is_none_or(|entry| entry.meta != Meta::placeholder())
            {
                let path = String::from_utf8_lossy(&saved);
                let text = &format!(
                    "{path} belongs to the running system, and is not restored; include what you need of it by its path"
                );
                self.progress.event(Event::Notice { text });
            }
        }
    }

    async fn keep_settings(&self, Options { root, select, .. }: &mut Options) {
        let root = root.as_deref().unwrap_or(b"/");
        let dir = self.dir.clone();
        let more = self.target_options.settings.clone();
        for path in compute(&*self.repository.host().compute, move || live_settings::below(&dir, more)).await
        {
            if select.include.iter().chain([&Pattern::exactly(root)]).any(|asked| asked.ends_like(&path)) {
                continue;
            }
            select.exclude.push(Pattern::exactly(&join(b"/", &path)));
            if select.include.is_empty()
                && self.repository.entry(&self.snapshot, &join(root, &path)).await.is_ok()
            {
                let name = String::from_utf8_lossy(&path);
                let text = &format!(
                    "Farshore runs with {name}, so that is kept; include it by its name to replace it"
                );
                self.progress.event(Event::Notice { text });
            }
        }
    }

    async fn open_bucket(&self) -> Result<BucketTarget> {
        if self.target_options.in_place || self.target_options.xattr_filter.is_some() {
            return Err(Error::Invalid(
                "--in-place, --include-xattr and --exclude-xattr do not apply to a bucket".into(),
            ));
        }
        BucketTarget::connect(&ObjectUrl::parse(&self.dir)?, &Environment::of_process()).await
    }

    async fn acl_names(&self) -> Result<AccountNames> {
        match self.repository.appended_fields(&self.snapshot).await {
            Ok((_, scope)) => return Ok(scope.system.acl_names),
            Err(Error::SnapshotMissing(_)) => {}
            Err(error) if self.how.owners_by_name => return Err(error),
            Err(error) => {
                let text = &format!("the users and groups in ACLs keep their numbers: {error}");
                self.progress.event(Event::Notice { text });
            }
        }
        Ok(AccountNames::default())
    }

    async fn open_dir(&self, root: &[u8], warnings: &Warnings) -> Result<RealTarget> {
        let mut host = self.repository.host().clone();
        let dir = self.dir.clone();
        if !self.shares_threads {
            host.compute = Arc::new(real::Processors::new());
        }
        let keeps_files = matches!(self.options.overwrite, Overwrite::Never | Overwrite::IfNewer);
        let brings_accounts = warnings.brings_accounts;
        let mut how = self.how;
        let entry = self.repository.entry(&self.snapshot, root).await?;
        let create = move || {
            let is_new = dir.metadata().is_err();
            let keeps_accounts = keeps_files && dir.join(passwd_in(&dir)).metadata().is_ok();
            how.owners_by_number |= brings_accounts && !keeps_accounts;
            // Restoring a subtree gives the target to the subtree's owner. Restoring it there again is allowed.
            let owner = entry.and_then(|entry| {
                how.accounts(&dir).translate((AccountKind::User, entry.meta.uid), &entry.meta.user)
            });
            create_target(&dir, owner, brings_accounts).map(|()| (how, is_new))
        };
        let (how, is_new) = compute(&*host.compute, create).await?;
        let options = TargetOptions {
            acl_names: Box::pin(self.acl_names()).await?,
            spec: Some(format!("{}:{}", self.snapshot.id.short(), String::from_utf8_lossy(root)).into()),
            is_new,
            shared: warnings.shared.clone(),
            ..self.target_options.clone()
        };
        let target = RealTarget::open_with(&host, &self.dir, how, options).await;
        target.map_err(|e| Error::local(format!("cannot use {}", self.dir.display()), e))
    }
}

/// A new directory that gets other accounts is private, because its numbers mean other users on this machine.
pub(super) fn create_target(dir: &Path, owner: Option<u32>, brings_accounts: bool) -> Result<()> {
    if BlockTarget::is_disk(dir) {
        return Err(Error::Invalid(format!("{} names a device, which takes only an image", dir.display())));
    }
    if brings_accounts && os::is_root() && dir.metadata().is_err() {
        os::create_private_dir(dir).map_err(|e| Error::local(format!("cannot use {}", dir.display()), e))?;
    }
    trusted_dir::create(dir, owner)
}

/// Whether a restore of `root` gives `dir` the list of users of a system.
pub(super) async fn brings_accounts(
    repository: &Repository,
    snapshot: &Snapshot,
    root: &[u8],
    select: &Select,
    dir: &Path,
) -> bool {
    let passwd = passwd_in(dir).as_bytes();
    RelPath::from_path(passwd).is_ok_and(|path| select.admits(&path))
        && repository.entry(snapshot, &join(root, passwd)).await.is_ok()
}

fn passwd_in(dir: &Path) -> &'static str {
    if dir.ends_with("etc") { "passwd" } else { "etc/passwd" }
}

struct FirstProblem {
    progress: Arc<dyn Progress>,
    text: OnceLock<String>,
}

impl Progress for FirstProblem {
    fn event(&self, event: Event<'_>) {
        if let Event::Problem { path, why } = event {
            self.text.get_or_init(|| format!("{}: {why}", String::from_utf8_lossy(path)));
        }
        self.progress.event(event);
    }
}

/// Adds each pattern that spells out `dir` once more, from that directory on.
fn read_from(dir: &[u8], patterns: &mut Vec<Pattern>) {
    let readings = |pattern: &Pattern| [Some(pattern.clone()), pattern.below_dir(dir)];
    *patterns = patterns.iter().flat_map(readings).flatten().collect();
}

fn patterns(texts: &[String], root: &[u8]) -> Result<Vec<Pattern>> {
    let parse = |text: &String| {
        let pattern =
            Pattern::parse_negatable(&ObjectUrl::stored_pattern(text.as_bytes(), root)?, LOCAL_CASE);
        pattern.map_err(|e| Error::Invalid(e.to_string()))
    };
    texts.iter().map(parse).collect()
}

impl Repository {
    /// Returns the newest snapshot whose run has not failed. Use [`Repository::resolve`] for ids and filters.
    pub async fn latest(&self) -> Result<Snapshot> {
        Ok(self.resolve(b"latest", &Filter::default()).await?.0)
    }
}

/// What a restore would do now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestorePlan {
    /// The dry run's counts: files and bytes to write, packs to read, and unreadable packs.
    pub summary: Summary,
    /// Every region of the cluster, and what would be read from it.
    pub sources: Vec<RestoreSource>,
}

/// What a restore would read from one region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreSource {
    /// The source region.
    pub region: Region,
    /// Bytes as they are stored, compressed and encrypted.
    pub bytes: u64,
    /// Transfer cost in millionths of the currency unit; `None` if this machine's region
    /// ([`Client::near`]) or the prices are unknown.
    pub price_micros: Option<u64>,
}

impl RestorePlan {
    /// Builds a plan from the summary of a dry run.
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

    /// Returns the total transfer cost, if known.
    pub fn price_micros(&self) -> Option<u64> {
        self.sources.iter().map(|from| from.price_micros).sum()
    }
}
