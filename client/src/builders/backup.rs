//! The [`Backup`] builder.

use super::rename::Rename;
use super::source_kinds::paths_without_data;
use crate::backup::JobRun;
use crate::backup::incomplete::{IncompletePath, IncompletePaths};
use crate::backup::listing::Pages;
use crate::backup::rules::Exclude;
use crate::backup::{Extras, Options, Started, Summary, without_cache};
use crate::bucket::{BucketSource, Environment, ObjectUrl};
use crate::cache::Cache;
use crate::client::{Access, Client, Repository, SealedRepository};
use crate::crypto::Secret;
use crate::error::{Error, Result};
use crate::events::{Events, events};
use crate::files::real_source::absolute;
use crate::files::stream_source::{Stream, Verdict};
use crate::files::{FileKind, RealSource, Source, StreamSource};
use crate::format::scope::Origin;
use crate::local;
use crate::pattern::LOCAL_CASE;
use crate::pattern::{Pattern, PatternList};
use crate::progress::{Progress, Silent};
use crate::sources::Sources;
use crate::system::System;
use crate::vm::{DiskBackup, DiskReport, DiskSource};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::real::Processors;
use farshore_core::host::{Compute, compute};
use farshore_core::retention::BackupResult;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio::io::AsyncRead;

/// A backup of local files and directories, started with [`run`](Backup::run).
///
/// It is incremental by default: files that are unchanged since the newest snapshot of the same
/// host and paths are not read. Every snapshot is still complete, so any one can be removed without
/// affecting the others.
///
/// The stores and the state of any Farshore cluster below the paths are left out, and so are kernel file
/// systems such as `/proc`. A path that gives no data, such as a link to a place that is not saved, is a gap.
/// If all paths are such, the backup fails.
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
    client: Client,
    key: Key,
    paths: Vec<PathBuf>,
    /// The number of paths that do not come from a list. They are the first.
    typed: usize,
    command: Vec<u8>,
    exclude: Vec<String>,
    accepted: Vec<Pattern>,
    options: Options,
    source: Option<Arc<dyn Source>>,
    stream: Option<SharedStream>,
    disks: Option<DiskSource>,
    recorded_as: Option<PathBuf>,
    uses_snapshots: bool,
    saves_atime: bool,
    shares_threads: bool,
    force: bool,
    expected_absent: Vec<String>,
    attachment: Option<Vec<u8>>,
    origin: Origin,
    job_run: JobRun,
    progress: Arc<dyn Progress>,
}

/// How a backup gets access to its repository.
#[derive(Clone)]
enum Key {
    Open(Access),
    /// The first secret that is not wrong opens it.
    Sealed(SealedRepository, Vec<Secret>),
}

/// A reader and its confirmation. Clones of a backup share them, and only one can run.
type SharedStream = Arc<Mutex<Option<(Stream, Verdict)>>>;

/// A backup's summary, and what it has found out about its sources.
#[derive(Clone, Debug)]
pub struct BackupReport {
    /// The snapshot.
    pub summary: Summary,
    /// The requested paths that yielded nothing, because they are missing or unreadable.
    pub missing_sources: u64,
    /// What objects have and a snapshot cannot keep, such as `tags`, with the number of those objects.
    pub unsaved: BTreeMap<String, u64>,
    /// How each disk was read.
    pub disks: Vec<DiskReport>,
    /// Why the guest's file systems were not frozen or thawed.
    pub freeze_error: Option<String>,
    /// What [`Backup::fs_snapshot`] had to read live.
    pub fs_snapshot_error: Option<String>,
    /// The first thousand of the paths that make the snapshot incomplete.
    pub incomplete: Vec<IncompletePath>,
    /// The [group](crate::Snapshot::group) of the snapshot; `None` with a put-only key.
    pub group: Option<[u8; 16]>,
    /// Whether the snapshot is unconfirmed until its job reports a success.
    pub is_unconfirmed: bool,
}

impl Backup {
    /// Prepares a backup of these paths. Relative paths start at the current directory. Instead
    /// of paths, give URLs such as `s3://bucket/prefix` to back up [buckets](crate::bucket).
    pub fn new<P: Into<PathBuf>>(repository: &Repository, paths: impl IntoIterator<Item = P>) -> Self {
        Self::with_access(&Access::Whole(repository.clone()), paths)
    }

    /// Like [`Backup::new`], with any kind of key. A put-only key remembers its last run in the
    /// [client's cache](crate::Client::with_cache).
    pub fn with_access<P: Into<PathBuf>>(access: &Access, paths: impl IntoIterator<Item = P>) -> Self {
        Self::with_key(access.client(), Key::Open(access.clone()), paths)
    }

    /// Like [`Backup::with_access`], but scans the paths while it tries the secrets in turn.
    pub fn unlocking<P: Into<PathBuf>>(
        client: &Client,
        repository: SealedRepository,
        secrets: Vec<Secret>,
        paths: impl IntoIterator<Item = P>,
    ) -> Self {
        Self::with_key(client, Key::Sealed(repository, secrets), paths)
    }

    fn with_key<P: Into<PathBuf>>(client: &Client, key: Key, paths: impl IntoIterator<Item = P>) -> Self {
        let now_ms = client.host().clock.now_ms();
        let options = Options {
            host_name: local::host_name(),
            user: local::user_name(),
            utc_offset_min: local::utc_offset_min(now_ms),
            ..Options::default()
        };
        Backup {
            client: client.clone(),
            key,
            paths: paths.into_iter().map(Into::into).collect(),
            typed: usize::MAX,
            command: Vec::new(),
            exclude: Vec::new(),
            accepted: Vec::new(),
            options,
            source: None,
            stream: None,
            disks: None,
            recorded_as: None,
            uses_snapshots: false,
            saves_atime: false,
            shares_threads: false,
            force: false,
            expected_absent: Vec::new(),
            attachment: None,
            origin: Origin::default(),
            job_run: JobRun::default(),
            progress: Arc::new(Silent),
        }
    }

    /// Prepares a backup of a stream, which becomes the file `path` of the snapshot. Give it a `&Repository`.
    ///
    /// If the reader fails, no snapshot is saved. A pipe also ends when its writer dies, so a stream from a
    /// child process needs [`confirm_with`](Self::confirm_with).
    pub fn of_stream(
        access: impl Into<Access>,
        path: impl AsRef<Path>,
        reader: impl AsyncRead + Send + 'static,
    ) -> Self {
        let stream: (Stream, Verdict) = (Box::pin(reader), Box::pin(async { Ok(()) }));
        Backup {
            stream: Some(Arc::new(Mutex::new(Some(stream)))),
            ..Self::with_access(&access.into(), [Path::new("/").join(path)])
        }
    }

    /// Awaits `confirmation` at the end of a stream, and saves no snapshot if that fails. It has no effect
    /// on other backups.
    pub fn confirm_with(self, confirmation: impl Future<Output = io::Result<()>> + Send + 'static) -> Self {
        if let Some(stream) = &self.stream
            && let Some((_, verdict)) = &mut *stream.lock().expect("lock poisoned")
        {
            *verdict = Box::pin(confirmation);
        }
        self
    }

    /// Names the command that writes a stream. Retention keeps the streams of different commands apart, even
    /// if they have one path. Only a keyed hash of the command is stored.
    pub fn command<W: AsRef<OsStr>>(mut self, words: impl IntoIterator<Item = W>) -> Self {
        let words = words.into_iter().map(|word| word.as_ref().as_encoded_bytes().to_vec());
        self.command = Vec::from_iter(words).join(&0);
        self
    }

    /// Says that the paths after the first `typed` come from a list, in which a link is a file like any other.
    pub fn listed_after(mut self, typed: usize) -> Self {
        self.typed = typed;
        self
    }

    /// Prepares a backup of a machine's disks or of an NBD export; see [`DiskSource::back_up`].
    pub fn of_disks(access: &Access, disks: DiskSource) -> Self {
        let backup =
            Self::with_access::<PathBuf>(access, []).options(|options| options.host_name = disks.host_name());
        Backup { disks: Some(disks), ..backup }
    }

    /// Uploads again whatever cannot be read now, even if more stores are away than the policy names.
    pub fn force(mut self, is_forced: bool) -> Self {
        self.force = is_forced;
        self
    }

    /// Names nodes that may be away. A snapshot that cannot be restored without them counts as degraded, and
    /// is no error.
    pub fn expect_absent(mut self, nodes: impl IntoIterator<Item = String>) -> Self {
        self.expected_absent.extend(nodes);
        self
    }

    /// Keeps up to 256 KiB in the snapshot's encrypted description. The command puts its jobs there.
    pub fn attach(mut self, bytes: Option<Vec<u8>>) -> Self {
        self.attachment = bytes;
        self
    }

    /// Names the machine and the job. A machine's jobs record its lasting name as their host.
    pub fn origin(mut self, origin: Origin) -> Self {
        if let Some(own) = origin.installation.as_ref()
            && origin.job.is_some()
        {
            self.options.host_name = self.options.host_name.replacen(&local::host_name(), &own.machine, 1);
        }
        self.origin = origin;
        self
    }

    /// Adds what a job's agent knows of this run.
    pub fn job_run(mut self, job_run: JobRun) -> Self {
        self.job_run = job_run;
        self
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

    /// Names paths that may be unreadable, or change while they are read. They are saved as far as possible,
    /// and the snapshot's [result](crate::format::SnapshotInfo::result) is good all the same.
    pub fn accept(mut self, patterns: impl IntoIterator<Item = Pattern>) -> Self {
        self.accepted.extend(patterns);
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

    /// Records the only path under this absolute one, as for a file system's snapshot.
    pub fn recorded_as(mut self, path: impl Into<PathBuf>) -> Self {
        self.recorded_as = Some(path.into());
        self
    }

    /// Sets whether the files are read from Btrfs or LVM snapshots, which the backup takes and removes. That
    /// needs root. Paths are recorded as the live ones.
    ///
    /// The backup fails if it can take none, or if one fails. Other file systems below the paths are read
    /// live, which makes it incomplete unless they are [accepted](Self::accept). Dropping a running backup
    /// blocks until its snapshots are removed.
    pub fn fs_snapshot(mut self, is_used: bool) -> Self {
        self.uses_snapshots = is_used;
        self
    }

    /// Sets whether access times are saved.
    pub fn atime(mut self, is_saved: bool) -> Self {
        self.saves_atime = is_saved;
        self
    }

    /// Reads files on the client's threads instead of its own. A hung file server then blocks the
    /// client's other work, so this suits a process that has none.
    pub fn share_threads(mut self) -> Self {
        self.shares_threads = true;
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
    ///
    /// A hung system call, for example to an unreachable file server, keeps its thread until it
    /// returns. Dropping a runtime waits for such threads; `Runtime::shutdown_timeout` does not.
    pub async fn run(self) -> Result<Summary> {
        Ok(Box::pin(self.run_with_report()).await?.summary)
    }

    /// Like [`Backup::run`], but fails with [`Error::CheckFailed`] if a path was missing, unreadable or changing.
    /// The snapshot of the other paths is saved all the same.
    pub async fn run_strict(self) -> Result<Summary> {
        let BackupReport { summary, missing_sources, freeze_error, fs_snapshot_error, .. } =
            Box::pin(self.run_with_report()).await?;
        let info = &summary.info;
        if missing_sources == 0 && freeze_error.is_none() && info.result() == BackupResult::Good {
            return Ok(summary);
        }
        let gap =
            info.unreadable.first().map(|gap| format!("{}: {}", String::from_utf8_lossy(&gap.path), gap.why));
        let cause = gap
            .or(summary.departed.questions.first().map(ToString::to_string))
            .or(freeze_error)
            .or(fs_snapshot_error)
            .map(|cause| format!("; {cause}"))
            .unwrap_or_default();
        Err(Error::CheckFailed(format!(
            "the backup is incomplete, with {} unreadable and {} changing paths{cause}",
            info.stats.unreadable, info.stats.inconsistent
        )))
    }

    /// Like [`Backup::run`], and also returns what was found out about the sources.
    pub async fn run_with_report(self) -> Result<BackupReport> {
        let cache = self.client.cache().map(Cache::dir);
        let progress = self.progress.clone();
        let incomplete = Arc::new(IncompletePaths::accepting(&self.accepted));
        let extras = Extras {
            force: self.force,
            expected_absent: &self.expected_absent,
            incomplete: Some(&incomplete),
            attachment: self.attachment.as_deref(),
            origin: Some(&self.origin),
            job_run: Some(&self.job_run),
            accepted: &self.accepted,
            command: &self.command,
            ..Extras::default()
        };
        let report = |access: &Access, summary: Summary| {
            let mut listed = std::mem::take(&mut incomplete.found().listed);
            let unsaved = summary
                .departed
                .questions
                .iter()
                .filter(|one| !one.question.is_damage() && !one.is_unreadable);
            listed.extend(unsaved.flat_map(|one| one.paths.clone()).map(|(path, why)| IncompletePath {
                path,
                error: Some(why),
                is_left_out: true,
            }));
            BackupReport {
                group: access
                    .whole()
                    .ok()
                    .map(|whole| whole.keys_of().group(&summary.info.host, &summary.info.paths)),
                is_unconfirmed: summary.snapshot.is_some() && self.job_run.will_report,
                summary,
                missing_sources: 0,
                unsaved: BTreeMap::new(),
                disks: Vec::new(),
                freeze_error: None,
                fs_snapshot_error: None,
                incomplete: listed,
            }
        };
        let is_local = self.disks.is_none() && self.source.is_none() && self.stream.is_none();
        if self.uses_snapshots
            && (!is_local || self.options.image || self.paths.iter().any(ObjectUrl::is_url))
        {
            return Err(Error::Invalid(
                "file system snapshots apply only to local files and directories".into(),
            ));
        }
        if let Some(disks) = &self.disks {
            let access = self.unlock().await?;
            let DiskBackup { summary, disks, freeze_error } =
                disks.back_up_with(extras, &access, &self.options, cache, progress).await?;
            return Ok(BackupReport { disks, freeze_error, ..report(&access, summary) });
        }
        let urls = if self.source.is_some() || self.stream.is_some() {
            Vec::new()
        } else {
            ObjectUrl::parse_all(&self.paths)?
        };
        let mut options = self.resolve(&urls)?;
        let buckets = Arc::new(BucketSource::connect(&urls, &Environment::of_process()).await?);
        let rename = self.recorded_as.as_ref().map(|path| Rename::new(&options.paths, path)).transpose()?;
        let mut system = System::default();
        let mut without_data = Vec::new();
        let mut source = match self.open_stream(&options)?.or(self.source.clone()) {
            Some(source) => source,
            None if urls.is_empty() => {
                let threads = self.file_threads();
                let asked = options.clone();
                let typed = self.typed;
                without_data = compute(&*threads, move || paths_without_data(&asked, typed)).await?;
                let files = Arc::new(self.file_system(threads, &options));
                let sources = self.sources(&options, rename.as_ref());
                system =
                    Box::pin(System::prepare(self.client.host(), files.clone(), sources, progress.clone()))
                        .await?;
                files
            }
            None => buckets.clone(),
        };
        let extras = Extras { system: is_local.then_some(&system), without_data: &without_data, ..extras };
        if let Some(rename) = rename {
            (source, options.paths) = (rename.apply(source), vec![rename.recorded]);
        }
        let listed = without_cache(&options, self.client.cache().filter(|_| !source.is_snapshot()));
        let pages = Some(Pages::start(self.client.host(), source.clone(), &listed));
        let name = match &self.key {
            Key::Open(Access::Whole(whole)) => whole.name(),
            Key::Open(Access::PutOnly(put)) => put.name(),
            Key::Sealed(sealed, _) => sealed.name(),
        };
        let (access, (record, topology)) = tokio::try_join!(self.unlock(), self.client.prepare_backup(name))?;
        let started = Started { pages, topology: Some(topology) };
        let summary = match &access {
            Access::Whole(whole) => {
                Box::pin(whole.backup_with(extras, (record, started), &options, source.clone(), progress))
                    .await
            }
            Access::PutOnly(put) => {
                Box::pin(put.backup_with(extras, started, &options, source.clone(), cache, progress)).await
            }
        };
        let missing_sources = match &summary {
            Ok(summary) => count_missing(&options, summary, &*source).await,
            Err(_) => 0,
        };
        let fs_snapshot_error = system.describe_live();
        system.release(self.client.host()).await;
        Ok(BackupReport {
            missing_sources,
            fs_snapshot_error,
            unsaved: buckets.unsaved(),
            ..report(&access, summary?)
        })
    }

    fn sources(&self, options: &Options, rename: Option<&Rename>) -> Sources {
        Sources {
            paths: options.paths.clone(),
            recorded_as: rename.map(|rename| rename.recorded.clone()),
            excludes: options.rules.excludes(),
            accepted: PatternList::new(&self.accepted),
            one_file_system: options.rules.one_file_system,
            uses_snapshots: self.uses_snapshots,
        }
    }

    async fn unlock(&self) -> Result<Access> {
        let (repository, secrets) = match &self.key {
            Key::Open(access) => return Ok(access.clone()),
            Key::Sealed(repository, secrets) => (repository, secrets),
        };
        for secret in secrets {
            match self.client.unlock_as_allowed(repository.clone(), secret.clone()).await {
                Err(Error::WrongPassword(_)) => {}
                opened => return opened,
            }
        }
        Err(Error::WrongPassword(repository.name().to_string()))
    }

    /// The options with the distinct absolute paths, and with the parsed patterns.
    fn resolve(&self, urls: &[ObjectUrl]) -> Result<Options> {
        let mut options = self.options.clone();
        let mut known = BTreeSet::new();
        options.paths.extend(BTreeSet::from_iter(urls.iter().map(|url| url.path().into_bytes())));
        if urls.is_empty() {
            for path in self.paths.iter() {
                if path.as_os_str().is_empty() {
                    return Err(Error::Invalid("a path is empty; the current directory is \".\"".into()));
                }
                let path =
                    absolute(path.as_os_str()).map_err(|e| Error::local(path.display().to_string(), e))?;
                options.paths.push(path);
            }
        }
        options.paths.retain(|path| known.insert(path.clone()));
        for pattern in &self.exclude {
            let exclude = Exclude::parse(&ObjectUrl::stored_pattern(pattern.as_bytes(), b"")?, LOCAL_CASE);
            options.rules.exclude.push(exclude.map_err(|e| Error::Invalid(e.to_string()))?);
        }
        Ok(options)
    }

    fn open_stream(&self, options: &Options) -> Result<Option<Arc<dyn Source>>> {
        let Some(stream) = &self.stream else { return Ok(None) };
        let path = options.paths.last();
        let path = path.ok_or_else(|| Error::Invalid("the path of a stream must name a file".into()))?;
        let taken = stream.lock().expect("lock poisoned").take();
        let (stream, verdict) =
            taken.ok_or_else(|| Error::Invalid("a stream can be backed up only once".into()))?;
        let now_ms = self.client.host().clock.now_ms();
        Ok(Some(Arc::new(StreamSource::new(path.clone(), now_ms, stream, verdict))))
    }

    fn file_threads(&self) -> Arc<dyn Compute> {
        if self.shares_threads { self.client.host().compute.clone() } else { Arc::new(Processors::new()) }
    }

    fn file_system(&self, threads: Arc<dyn Compute>, options: &Options) -> RealSource {
        let source = RealSource::new(threads);
        if self.saves_atime { source.with_atime() } else { source }.for_backup(&options.paths, options.image)
    }
}

async fn count_missing(options: &Options, summary: &Summary, source: &dyn Source) -> u64 {
    let has_gaps = summary.info.stats.unreadable > 0;
    if !has_gaps || source.is_stream() {
        return has_gaps.into();
    }
    let mut missing = options.gaps.count;
    for path in &options.paths {
        missing += u64::from(match source.stat(path).await {
            Ok(found) => found.kind == FileKind::Dir && source.list(path).await.is_err(),
            Err(_) => true,
        });
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Update;
    use crate::testing::Planter;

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
        tokio::time::timeout(farshore_core::testing::HANG_LIMIT, looked)
            .await
            .expect("the file is looked at");
    }
}
