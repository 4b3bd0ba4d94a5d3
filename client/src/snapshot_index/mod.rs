//! The snapshots of a repository by machine and series, which restores, retention and the console share.
//!
//! This file sorts snapshots into machines and series. `layer` says what one snapshot knows of a path, and
//! `stack` which snapshot a path comes from. From these, `state` derives what a restore gives, and `account` what
//! it leaves out. `overlay` adds the files that have left. None of them does I/O, apart from reading trees through
//! a `ChunkSource`.
//!
//! A *series* is the snapshots of one job on one machine, or the manual backups of one set of paths. A
//! job has an `id`, which a new name or new paths do not change.
//!
//! A machine keeps the host name that it had when its first job ran. Its *installation* is a random
//! number in the jobs' state directory. Retention never weighs one installation's snapshots against
//! another's, unless the second has taken over from the first.
//!
//! | Event | Result |
//! |---|---|
//! | The host name changes, and the timer calls before the next boot | The same machine |
//! | `setup --recover` or `schedule recover` | A new installation takes over |
//! | A new host name after a boot, a new `/etc/machine-id`, or a copied state directory | A new installation, and a question |
//! | An installation backs up after it was taken over | It keeps its snapshots |
//! | An exact clone or an old image runs a job | Its count of runs gives it away. All earlier snapshots stay for 30 more days, and the job's retention raises the same question |
//!
//! A *gap* is a path that a snapshot should have looked at, and could not:
//!
//! - It was unreadable, even if that is accepted.
//! - It is a job's path, and was missing or empty. So is the directory before a wildcard in a
//!   `--files-from` list, and any directory in a list of up to 64 literal paths. Any other directory that
//!   empties without having been a mount point has seen a deletion.
//! - It belongs to a recovered job that still waits for its files.
//! - Up to feature level 15: a mount had gone, or the job's rules had begun to leave it out. Later backups save
//!   such files as departures (`backup/departures/`).
//!
//! Up to feature level 12, a snapshot records no installation, mounts or exclusions. It belongs to the
//! first installation that continues its host name and job. Its excludes are taken from its record of
//! jobs. If it lacks a folder that another job covers, that folder counts as excluded. A mount that had
//! gone looks like a deletion, and is noticed only as a collapse. Paths that its job had dropped are only
//! named.

mod account;
mod gaps;
mod holds;
mod jobs;
mod layer;
mod merge;
mod moves;
mod overlay;
mod remarks;
mod stack;
mod state;

pub(crate) use gaps::Gaps;
pub use jobs::HomeMove;
pub use layer::Role;
pub(crate) use layer::excludes_below;
pub(crate) use overlay::Overlay;
pub use remarks::{Remark, RemarkKind};
pub(crate) use state::Merged;
pub use state::{LastState, Part, Wanted};

use crate::api::{CatalogueApi, Dates};
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::format::scope::{Installation, Scope, SourceKind};
use crate::list::{Snapshot, Unreadable, records};
use crate::paths::PathMap;
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_core::retention::lineage::{Lineage, owners};
use jobs::{JobsRecord, RecordedJob};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Paths that the name of a series shows.
const PATHS_SHOWN_MAX: usize = 3;

/// The job that made a snapshot. The agent gives this tag before any other.
pub fn job_of(info: &SnapshotInfo) -> Option<&str> {
    info.tags.iter().find_map(|tag| tag.strip_prefix("job-"))
}

/// The machine in a host name. That of a virtual machine is `MACHINE:SOCKET`.
pub fn machine_of(host: &str) -> &str {
    host.split_once(':').map_or(host, |(machine, _)| machine)
}

/// The job that made a snapshot, or else its first paths.
pub fn source_of(info: &SnapshotInfo) -> String {
    let paths = info.paths.iter().take(PATHS_SHOWN_MAX).map(|path| String::from_utf8_lossy(path));
    job_of(info).map_or_else(|| Vec::from_iter(paths).join(" "), |job| format!("job {job}"))
}

/// A snapshot with its machine and owner.
#[derive(Clone)]
pub struct Saved {
    /// The snapshot.
    pub snapshot: Snapshot,
    /// The date by which it is ordered.
    pub date_ms: u64,
    /// Its machine's present name.
    pub machine: String,
    pub(crate) scope: Scope,
    /// What its scope and its label say of its relations.
    pub(crate) lineage: Lineage,
    /// The installation that owns it today.
    pub(crate) owner: Option<u64>,
    record: Option<Arc<JobsRecord>>,
    began_ms: u64,
    /// Whether its tree is shown with other paths than it is stored with.
    is_moved: bool,
}

/// What the snapshots of one series have in common, apart from their owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source<'a> {
    machine: &'a str,
    socket: &'a str,
    job: Option<&'a str>,
    /// Empty for a job, whose paths may change.
    paths: &'a [Vec<u8>],
}

impl Saved {
    /// Takes a snapshot with its scope.
    pub fn new(snapshot: Snapshot, scope: Scope, dates: &Dates) -> Self {
        let date_ms = dates.of(snapshot.id, snapshot.committed_ms);
        Saved {
            machine: machine_of(&snapshot.info.host).into(),
            began_ms: snapshot.info.time_ms.min(date_ms),
            is_moved: false,
            lineage: scope.lineage(),
            snapshot,
            date_ms,
            scope,
            owner: None,
            record: None,
        }
    }

    /// Adds the record of its machine's jobs, if the attachment is one.
    pub fn attach(&mut self, attachment: &[u8]) {
        self.record = JobsRecord::decode(attachment).map(Arc::new);
    }

    /// The id of its job.
    pub fn job(&self) -> Option<&str> {
        self.scope.origin.job.as_ref().map(|(id, _)| id.as_str()).or(job_of(self.info()))
    }

    /// Whether its job was given exactly these paths, or this command.
    pub fn is_of_job_with(&self, paths: &[String]) -> bool {
        match self.recorded_job() {
            Some(job) => BTreeSet::from_iter(&job.paths) == BTreeSet::from_iter(paths),
            None => self.info().paths.iter().all(|saved| paths.iter().any(|path| path.as_bytes() == saved)),
        }
    }

    /// The installation that made it.
    pub fn installation(&self) -> Option<&Installation> {
        self.scope.origin.installation.as_ref()
    }

    /// When its backup began, in Unix milliseconds. The catalogue's time stands in for a clock that was wrong.
    pub fn began_ms(&self) -> u64 {
        self.began_ms
    }

    fn duration_ms(&self) -> u64 {
        self.info().scan_end_ms.saturating_sub(self.info().scan_start_ms)
    }

    fn ended_ms(&self) -> u64 {
        self.began_ms.saturating_add(self.duration_ms())
    }

    /// Whether its backup has secured the files that left, as none did up to feature level 15.
    fn is_tracked(&self) -> bool {
        self.scope.questions.is_some()
    }

    /// Whether a later backup has checked an `older` snapshot of its series for files that left.
    fn has_audited(&self, older: &Saved) -> bool {
        let since_ms = self.scope.evidence.audited_since_ms;
        let is_in_run = since_ms.is_some()
            && (older.scope.evidence.audited_since_ms == since_ms || Some(older.info().time_ms) == since_ms);
        self.series() == older.series() && (is_in_run || self.is_tracked() && older.lineage.is_compared)
    }

    /// For each gap of an earlier release, the own time of the last snapshot that looked there. `all` are those of
    /// its machine, newest first.
    pub(crate) fn fillers(&self, all: &[&Saved]) -> Vec<(Vec<u8>, u64)> {
        if self.scope.kind != SourceKind::Unknown {
            return self.scope.fillers.clone();
        }
        let filler = |path: &Vec<u8>| {
            let has_looked = |one: &&&Saved| {
                let gaps = PathMap::of(one.info().unreadable.iter().map(|gap| &gap.path));
                one.date_ms < self.date_ms && one.series() == self.series() && gaps.holder(path).is_none()
            };
            Some((path.clone(), all.iter().find(has_looked)?.info().time_ms))
        };
        self.info().unreadable.iter().filter_map(|gap| filler(&gap.path)).collect()
    }

    /// Whether both are of one job on one installation, or are manual backups of the same paths.
    pub(crate) fn is_in_series_of(&self, other: &Saved) -> bool {
        self.series() == other.series()
    }

    fn is_rewrite_of(&self, other: &Saved) -> bool {
        self.info().has_same_origin(other.info())
    }

    /// The tags of a manual backup of a stream, which may be all that tells it from another.
    fn stream_tags(&self) -> Option<BTreeSet<String>> {
        let is_stream = self.scope.kind == SourceKind::Dump && self.job().is_none();
        is_stream.then(|| self.info().group_tags().into_iter().collect())
    }

    /// Stands for its job on its machine, also if an earlier release has made it.
    pub(crate) fn job_key(&self) -> Option<u64> {
        let Source { machine, socket, job, .. } = self.source();
        Some(Lineage::job_key(&format!("{machine}{socket}/{}", job?)))
    }

    fn info(&self) -> &SnapshotInfo {
        &self.snapshot.info
    }

    fn source(&self) -> Source<'_> {
        let SnapshotInfo { host, paths, .. } = self.info();
        let job = self.job();
        let paths = if job.is_some() { &[] } else { &paths[..] };
        Source { machine: &self.machine, socket: &host[machine_of(host).len()..], job, paths }
    }

    fn series(&self) -> (Source<'_>, Option<u64>) {
        (self.source(), self.owner.filter(|_| self.job().is_some()))
    }

    fn recorded_job(&self) -> Option<&RecordedJob> {
        self.record.as_ref()?.job(self.job()?)
    }

    /// For earlier releases, that is what has only files at the top, or what its job says.
    fn is_dump(&self) -> bool {
        let SnapshotInfo { paths, stats, .. } = self.info();
        let dirs = [stats.dirs_new, stats.dirs_changed, stats.dirs_unmodified];
        let is_flat = stats.total_files == paths.len() as u64 && farshore_core::units::total(dirs) <= 1;
        match self.scope.kind {
            SourceKind::Unknown => is_flat || self.recorded_job().is_some_and(RecordedJob::is_dump),
            kind => kind == SourceKind::Dump,
        }
    }
}

/// The snapshots of a repository.
#[derive(Clone, Default)]
pub struct SnapshotIndex {
    /// Oldest first.
    pub saved: Vec<Saved>,
    /// The snapshots of only the files that have left, oldest first.
    pub departures: Vec<Saved>,
    pub(crate) unreadable: Vec<Unreadable>,
}

/// A backup that seems to have ended longer before its commit had a wrong clock.
const COMMIT_DELAY_MS_MAX: u64 = 3_600_000;

/// A snapshot's own time counts unless it contradicts its date, or lies before that of an earlier snapshot. Early
/// imports and copies have no scope, and a date long after their time. So only those of one installation or series
/// are compared.
fn correct_clocks(oldest_first: &mut [Saved]) {
    let mut latest = BTreeMap::new();
    let began = Vec::from_iter(oldest_first.iter().map(|one| {
        let key = one.installation().map(|own| own.id).ok_or(one.source());
        let last_ms: &mut u64 = latest.entry(key).or_default();
        let by_date_ms = one.date_ms.saturating_sub(one.duration_ms());
        let is_dated = one.scope.kind != SourceKind::Unknown;
        let earliest_ms = if is_dated { by_date_ms.saturating_sub(COMMIT_DELAY_MS_MAX) } else { 0 };
        let is_plausible = (earliest_ms.max(*last_ms)..=one.date_ms).contains(&one.info().time_ms);
        let began_ms = if is_plausible { one.info().time_ms } else { by_date_ms };
        *last_ms = began_ms.max(*last_ms);
        began_ms
    }));
    oldest_first.iter_mut().zip(began).for_each(|(one, began_ms)| one.began_ms = began_ms);
}

impl SnapshotIndex {
    /// Finds the machine and the owner of each snapshot.
    pub fn new(mut saved: Vec<Saved>) -> Self {
        saved
            .sort_by_key(|one| (one.date_ms, one.snapshot.committed_ms, one.info().time_ms, one.snapshot.id));
        let owners = owners(saved.iter().map(|one| (one.began_ms, &one.lineage)));
        let names = saved.iter().filter_map(Saved::installation).map(|own| (own.id, own.machine.clone()));
        let names = BTreeMap::from_iter(names);
        for (one, owner) in saved.iter_mut().zip(owners) {
            one.owner = owner;
            owner.and_then(|id| names.get(&id)).into_iter().for_each(|name| one.machine.clone_from(name));
        }
        // The snapshots of earlier releases belong to the first installation that has continued them.
        let first =
            BTreeMap::from_iter(saved.iter().rev().filter_map(|one| Some((one.source(), one.owner?))));
        let owners = Vec::from_iter(saved.iter().map(|one| one.owner.or(first.get(&one.source()).copied())));
        saved.iter_mut().zip(owners).for_each(|(one, owner)| one.owner = owner);
        correct_clocks(&mut saved);
        let (departures, saved) = saved.into_iter().partition(|one| one.info().is_departure());
        SnapshotIndex { saved, departures, unreadable: Vec::new() }
    }

    pub(crate) async fn load(api: &dyn CatalogueApi, keys: &RepoKeys) -> Result<Self> {
        let listed = records(api, keys.repo(), false).await?;
        let dates = api.dates(keys.repo()).await?;
        let mut saved = Vec::new();
        let mut unreadable = Vec::new();
        let mut decoded = BTreeMap::new();
        for (record, marks) in listed.into_iter().filter(|(record, _)| !record.label.partial) {
            let farshore_core::catalogue::SnapshotRecord { id, committed_ms, group, .. } = record;
            match SnapshotInfo::open_record(keys, &record) {
                Ok((info, attachment, scope)) => {
                    let lineage = scope.lineage_with(record.label.lineage());
                    let snapshot = Snapshot { id, committed_ms, group, marks, info };
                    let decode = |bytes: &Option<Vec<u8>>| JobsRecord::decode(bytes.as_ref()?).map(Arc::new);
                    let record = decoded.entry(attachment).or_insert_with_key(decode).clone();
                    saved.push(Saved { record, lineage, ..Saved::new(snapshot, scope, &dates) });
                }
                Err(why) => unreadable.push(Unreadable { id, committed_ms, marks, why: why.to_string() }),
            }
        }
        Ok(SnapshotIndex { unreadable, ..SnapshotIndex::new(saved) })
    }

    /// The snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        self.saved.iter().map(|one| one.snapshot.clone()).collect()
    }

    /// Finds a snapshot.
    pub fn get(&self, id: SnapshotId) -> Option<&Saved> {
        self.saved.iter().find(|one| one.snapshot.id == id)
    }

    /// The snapshots of a machine, newest first.
    pub fn of_machine<'a>(&'a self, machine: &str) -> Vec<&'a Saved> {
        self.saved.iter().rev().filter(|one| one.machine == machine).collect()
    }

    /// For each series, its newest snapshot that has not failed, or else its newest. The newest comes first.
    pub fn heads(&self) -> Vec<&Saved> {
        let mut all = Vec::from_iter(self.saved.iter().rev());
        let mut seen = BTreeSet::new();
        all.sort_by_key(|one| one.info().result() == BackupResult::Failed);
        all.retain(|one| seen.insert(one.series()));
        all
    }

    /// The snapshots that are in one series with `member`. Without an installation, the name of their job in
    /// the cluster must show that. One that has lost its job's tag is left out, and so escapes its retention.
    pub fn series_of<'a>(&'a self, member: &'a Saved) -> impl Iterator<Item = &'a Saved> {
        // The agent's last tag has the job's full name, also where the cluster knows only an alias.
        let last = member.info().tags.iter().rfind(|tag| tag.starts_with("job-"));
        let tag =
            member.scope.origin.job.as_ref().map(|(_, name)| last.cloned().unwrap_or(format!("job-{name}")));
        self.saved.iter().filter(move |one| {
            let is_identified = one.installation().and(member.installation()).is_some();
            one.series() == member.series()
                && one.job().is_some() == job_of(one.info()).is_some()
                && (is_identified || tag.as_ref().is_none_or(|tag| one.info().tags.contains(tag)))
        })
    }

    /// The snapshots that another installation has made under the same names as `member`.
    pub fn namesakes<'a>(&'a self, member: &'a Saved) -> impl Iterator<Item = &'a Saved> {
        self.saved.iter().filter(|one| one.source() == member.source() && one.series() != member.series())
    }

    /// The installations that have the same owner as a snapshot, newest first.
    pub fn installations(&self, of: &Saved) -> Vec<u64> {
        let mut seen = BTreeSet::new();
        let all = self.saved.iter().rev().filter(|one| one.owner == of.owner);
        all.filter_map(|one| Some(one.installation()?.id)).filter(|id| seen.insert(*id)).collect()
    }

    /// Whether an exact clone or an old image of the machine has lately added to the series of `member`.
    pub fn is_forked(&self, member: &Saved) -> bool {
        holds::fork(&self.of_machine(&member.machine), member).is_some()
    }
}
