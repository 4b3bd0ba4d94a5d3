//! The snapshots of a repository by machine and series, which restores, retention and the console share.
//!
//! This file sorts snapshots into machines and series. `layer` says what one snapshot knows of a path, and
//! `stack` which snapshot a path comes from. From these, `holds` derives what retention must keep, `state` what a
//! restore gives, and `account` what it leaves out. None of them does I/O, apart from reading trees through a `ChunkSource`.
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
//! - A file system was mounted there before, and is not now. If at least half its files and bytes are
//!   still there, its data counts as moved.
//! - It is a job's path, and was missing or empty. So is the directory before a wildcard in a
//!   `--files-from` list, and any directory in a list of up to 64 literal paths. Any other directory that
//!   empties without having been a mount point has seen a deletion.
//! - It belongs to a recovered job that still waits for its files.
//! - The job had it, and now leaves it out without the user's word (`backup/audit.rs`).
//!
//! A snapshot has *collapsed* if it is empty, has lost over half its size and at least 1 MiB, or has lost
//! over nine tenths and at least 16 KiB. What it no longer looks at does not count, nor does a failed run
//! before it. It gets the tag `farshore:collapsed`.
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
mod remarks;
mod stack;
mod state;

pub(crate) use gaps::Gaps;
pub use jobs::HomeMove;
pub use layer::Role;
pub(crate) use layer::excludes_below;
pub use remarks::{Remark, RemarkKind};
pub use state::{LastState, Part, Wanted};

use crate::api::{CatalogueApi, Dates};
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::format::scope::{Installation, Mount, Scope, SourceKind};
use crate::list::{Snapshot, Unreadable, records};
use crate::paths::is_within;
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

    /// Whether its job has accounted for an `older` snapshot, run by run.
    fn has_audited(&self, older: &Saved) -> bool {
        self.scope.evidence.audited_since_ms.is_some_and(|since_ms| {
            self.series() == older.series()
                && (older.scope.evidence.audited_since_ms == Some(since_ms)
                    || older.info().time_ms == since_ms)
        })
    }

    /// The same for the paths that have left its list.
    fn has_listed_after(&self, older: &Saved) -> bool {
        self.scope.origin.is_listed && self.has_audited(older)
    }

    fn is_rewrite_of(&self, other: &Saved) -> bool {
        self.info().has_same_origin(other.info())
    }

    /// The one that a recovery has put in its place counts as the same. So does any, for a snapshot that records
    /// no file systems: one of an earlier release, an import, or one of a `Source` that has none.
    fn is_on_same_volume(&self, other: &Saved, path: &[u8]) -> bool {
        let ids = self.scope.evidence.volume_at(path).zip(other.scope.evidence.volume_at(path));
        ids.is_none_or(|(own, its)| own == its)
            || self.scope.origin.recovered_ms != other.scope.origin.recovered_ms
    }

    fn has_same_volumes_below(&self, other: &Saved, dir: &[u8]) -> bool {
        let tops = [self, other].into_iter().flat_map(|one| one.scope.evidence.volumes.keys());
        tops.filter(|top| is_within(top, dir)).all(|top| self.is_on_same_volume(other, top))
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
        let lineages = Vec::from_iter(saved.iter().map(|one| one.scope.lineage()));
        let owners = owners(saved.iter().map(Saved::began_ms).zip(&lineages));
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
        SnapshotIndex { saved, unreadable: Vec::new() }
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
                    let snapshot = Snapshot { id, committed_ms, group, marks, info };
                    let decode = |bytes: &Option<Vec<u8>>| JobsRecord::decode(bytes.as_ref()?).map(Arc::new);
                    let record = decoded.entry(attachment).or_insert_with_key(decode).clone();
                    saved.push(Saved { record, ..Saved::new(snapshot, scope, &dates) });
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

    /// The last that was recorded of each mount point of a machine.
    pub fn mounts(&self, machine: &str) -> Vec<Mount> {
        let all = self.of_machine(machine).into_iter().rev().flat_map(|one| &one.scope.mounts);
        BTreeMap::from_iter(all.map(|mount| (&mount.path, mount))).into_values().cloned().collect()
    }
}
