//! The agent's persistent state: one small file that is replaced atomically.

use super::migration;
use super::results::Results;
use super::runs::RunRecords;
use crate::agent::config::Job;
use crate::agent::schedule::Schedule;
use crate::exit::Exit;
use farshore_client::time_zone::time_zone;
use farshore_core::os::{self, OpenOptionsExt};
use farshore_core::topology::Name;
use farshore_sdk::files::{self, make_dir};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The scheduling state of one job. Times are Unix milliseconds by this machine's clock.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Every scheduled backup up to this time has been handled.
    pub served_ms: u64,
    /// Every scheduled drill up to this time has been handled.
    #[serde(default)]
    pub drilled_ms: u64,
    /// Consecutive drills that could not run.
    #[serde(default)]
    pub drill_failures: u32,
    /// When to retry the drill.
    #[serde(default)]
    pub drill_retry_ms: Option<u64>,
    /// Start of the last good full backup.
    #[serde(default)]
    pub full_ms: u64,
    /// Consecutive failed backups.
    #[serde(default)]
    pub failures: u32,
    /// When to retry the backup.
    #[serde(default)]
    pub retry_ms: Option<u64>,
    /// Whether a run has started and not finished.
    #[serde(default)]
    pub running: bool,
}

/// The stored record of a job.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq)]
pub(crate) struct Record {
    #[serde(flatten)]
    pub memory: Memory,
    /// The schedule whose times were served; empty for none. `None` until the agent has seen it.
    #[serde(default)]
    schedule: Option<String>,
    /// The sources that had data at the last good backup.
    #[serde(default)]
    with_data: BTreeSet<String>,
    /// What a due run is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    pub results: Results,
}

impl Record {
    pub(crate) fn new(now_ms: u64) -> Self {
        let memory = Memory { served_ms: now_ms, drilled_ms: now_ms, ..Memory::default() };
        Record { memory, results: Results::new(now_ms), ..Record::default() }
    }

    /// Up to when the job's present schedule is served. The times that a new one had before `changed_ms` were
    /// not missed, unless the old one has missed a run too.
    pub(crate) fn served_ms(&self, job: &Job, changed_ms: u64) -> u64 {
        let served_ms = self.memory.served_ms;
        let old = self.schedule.as_deref().filter(|old| *old != job.schedule.as_deref().unwrap_or_default());
        let Some(old) = old else { return served_ms };
        let next = old.parse::<Schedule>().ok().and_then(|old| old.after(served_ms, &time_zone()));
        if next.is_some_and(|at| at <= changed_ms) { served_ms } else { served_ms.max(changed_ms) }
    }
}

/// Whether an agent has the state directory.
pub fn is_claimed(dir: &Path) -> bool {
    files::is_locked(&dir.join("lock"))
}

/// Reads the records without the lock.
pub(super) fn peek(dir: &Path, now_ms: u64) -> BTreeMap<Name, Record> {
    decode(&std::fs::read(dir.join("agent.json")).unwrap_or_default(), dir, now_ms)
}

/// A corrupt file costs at most one run at the wrong time.
fn decode(bytes: &[u8], dir: &Path, now_ms: u64) -> BTreeMap<Name, Record> {
    migration::raise(bytes, dir, now_ms).and_then(serde_json::from_value).unwrap_or_default()
}

/// The state of all jobs, backed by a file.
pub(crate) struct Store {
    file: PathBuf,
    jobs: Mutex<BTreeMap<Name, Record>>,
    /// Keeps a second agent out of the directory.
    lock: File,
}

impl Drop for Store {
    /// Closing is not enough: a child process shares the lock between its fork and its exec.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

impl Store {
    /// Locks the directory and loads the state. A new job first runs at its next scheduled time.
    /// `None` if another agent has the directory.
    pub(crate) fn open(
        dir: &Path,
        names: impl Iterator<Item = Name>,
        now_ms: u64,
    ) -> Result<Option<Self>, Exit> {
        let failed = |what: &str, e: &dyn std::fmt::Display| {
            Exit::failure(format!("cannot {what} {}: {e}", dir.display()))
        };
        make_dir(dir)?;
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true).mode(0o600);
        let lock = options.open(dir.join("lock")).map_err(|e| failed("write into", &e))?;
        // Any user who can open the file can hold the lock, and earlier releases made it
        // world-readable.
        let _ = os::set_mode(&lock, 0o600);
        match lock.try_lock() {
            Err(std::fs::TryLockError::WouldBlock) => return Ok(None),
            locked => locked.map_err(|e| failed("lock", &e))?,
        }
        let file = dir.join("agent.json");
        let known: BTreeMap<Name, Record> = match std::fs::read(&file) {
            Ok(bytes) => decode(&bytes, dir, now_ms),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(e) => return Err(failed("read", &e)),
        };
        // A restored file describes the run that backed it up. Running that run's `finally`
        // hook could delete restored data.
        let is_running = known.values().any(|record| record.memory.running);
        let known = if is_restored(&file, is_running) { BTreeMap::new() } else { known };
        let store = Store { file, jobs: Mutex::new(known), lock };
        store.set_jobs(names, now_ms);
        Ok(Some(store))
    }

    /// Drops the state of other jobs, and starts the clocks of new ones.
    pub(crate) fn set_jobs(&self, names: impl Iterator<Item = Name>, now_ms: u64) {
        let mut known = self.jobs.lock().expect("lock poisoned");
        let record = |name: Name| {
            let record = known.get(&name).cloned().unwrap_or_else(|| Record::new(now_ms));
            (name, record)
        };
        let jobs: BTreeMap<_, _> = names.map(record).collect();
        // Save now. Otherwise a job on a machine that is off at every scheduled time would stay new
        // forever.
        if jobs != *known {
            save(&self.file, &jobs);
            *known = jobs;
        }
    }

    /// Takes up a job's schedule, which was last changed at `changed_ms`.
    pub(crate) fn follow_schedule(&self, job: &Job, changed_ms: u64) {
        let mut record = self.record(&job.name);
        record.memory.served_ms = record.served_ms(job, changed_ms);
        record.schedule = Some(job.schedule.clone().unwrap_or_default());
        self.replace(&job.name, record);
    }

    /// Fails if the logs stay behind.
    pub(crate) fn rename(&self, old: &Name, new: &Name) -> Result<(), String> {
        let mut jobs = self.jobs.lock().expect("lock poisoned");
        if let Some(record) = jobs.remove(old) {
            jobs.insert(new.clone(), record);
            save(&self.file, &jobs);
        }
        RunRecords::of(&self.file.with_file_name(""), old).rename(new)
    }

    pub(crate) fn results(&self, job: &Name) -> Results {
        self.record(job).results
    }

    pub(crate) fn update_results(&self, job: &Name, change: impl FnOnce(&mut Results)) {
        let mut results = self.results(job);
        change(&mut results);
        self.replace(job, Record { results, ..self.record(job) });
    }

    /// Returns the state of a job.
    pub(crate) fn get(&self, job: &Name) -> Memory {
        self.record(job).memory
    }

    /// Updates and saves the state of a job.
    pub(crate) fn put(&self, job: &Name, memory: Memory) {
        self.replace(job, Record { memory, ..self.record(job) });
    }

    /// The sources of a job that had data at its last good backup.
    pub(crate) fn sources_with_data(&self, job: &Name) -> BTreeSet<String> {
        self.record(job).with_data
    }

    /// Records the sources that had data.
    pub(crate) fn set_sources_with_data(&self, job: &Name, with_data: BTreeSet<String>) {
        self.replace(job, Record { with_data, ..self.record(job) });
    }

    pub(crate) fn set_waits_for(&self, job: &Name, waits_for: Option<String>) {
        self.replace(job, Record { waits_for, ..self.record(job) });
    }

    fn record(&self, job: &Name) -> Record {
        self.jobs.lock().expect("lock poisoned").get(job).cloned().unwrap_or_default()
    }

    fn replace(&self, job: &Name, record: Record) {
        let mut jobs = self.jobs.lock().expect("lock poisoned");
        // A job may have been removed during its run.
        if let Some(old) = jobs.get_mut(job).filter(|old| **old != record) {
            *old = record;
            save(&self.file, &jobs);
        }
    }
}

/// Whether the file was created well after its modification time, as a restored file is. The ctime
/// would not do: `chown` changes it too.
/// Other programs may move the time of arrival, so that counts only if a hook is at stake.
fn is_restored(file: &Path, is_running: bool) -> bool {
    let made = |meta: &std::fs::Metadata| if is_running { os::arrival_time(file) } else { meta.created() };
    let times = std::fs::metadata(file).and_then(|meta| Ok((made(&meta)?, meta.modified()?)));
    times.is_ok_and(|(made, changed)| made.duration_since(changed).is_ok_and(|late| late.as_secs() > 60))
}

/// Saves the state. On failure it logs the error, and the agent continues from memory.
fn save(file: &Path, jobs: &BTreeMap<Name, Record>) {
    let text = serde_json::to_string_pretty(jobs).expect("names are strings");
    if let Err(error) = files::write(file, &text, false) {
        tracing::error!(error = %error.message, "cannot save the agent's state");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn state_survives_a_restart_and_is_locked_against_a_second_agent() {
        let dir = tempfile::tempdir().unwrap();
        let a: Name = "a".parse().unwrap();
        let b: Name = "b".parse().unwrap();
        let open = |names: &[&Name], now| {
            Store::open(dir.path(), names.iter().map(|name| (*name).clone()), now).unwrap()
        };
        let store = open(&[&a], 5).unwrap();
        assert_eq!(store.get(&a).served_ms, 5);
        store.put(&a, Memory { served_ms: 7, failures: 2, ..Memory::default() });
        assert!(open(&[&a], 8).is_none(), "the directory is locked");
        let _inherited_by_a_child = store.lock.try_clone().unwrap();
        drop(store);
        let store = open(&[&a, &b], 9).unwrap();
        assert_eq!((store.get(&a).served_ms, store.get(&a).failures, store.get(&b).served_ms), (7, 2, 9));
        // A restore leaves an old modification time on a new file.
        drop(store);
        let file = File::options().write(true).open(dir.path().join("agent.json")).unwrap();
        file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        for now in [10, 11] {
            let begun = Memory { served_ms: 10, drilled_ms: 10, ..Memory::default() };
            assert_eq!(open(&[&a], now).unwrap().get(&a), begun, "restored state is reset only once");
        }
    }

    #[test]
    fn a_new_schedule_has_missed_nothing_unless_the_old_one_has() {
        const HOUR: u64 = 3_600_000;
        let midnight = farshore_core::units::parse_date("2026-06-01").unwrap();
        let job = |at: &str| {
            let text = format!("state = '/s'\n[[job]]\nname = 'a'\npaths = ['/x']\nschedule = '{at} UTC'");
            crate::agent::config::ConfigFile::parse(&text).unwrap().jobs.remove(0)
        };
        for (new, changed, served) in [("02:30", 9, 9), ("02:30", 33, 0), ("00:00", 9, 0)] {
            let dir = tempfile::tempdir().unwrap();
            let name = job(new).name;
            let store = Store::open(dir.path(), std::iter::once(name.clone()), midnight).unwrap().unwrap();
            store.follow_schedule(&job("00:00"), midnight);
            store.follow_schedule(&job(new), midnight + changed * HOUR);
            assert_eq!(store.get(&name).served_ms, midnight + served * HOUR, "{new} after {changed} hours");
        }
    }

    /// Another user must not be able to block the agent by holding its lock.
    #[test]
    fn nobody_else_can_hold_its_lock() {
        let outer = tempfile::tempdir().unwrap();
        let dir = outer.path().join("state");
        let lock = dir.join("lock");
        let open = || drop(Store::open(&dir, std::iter::empty(), 0).unwrap());
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        open();
        assert_eq!((mode(&dir), mode(&lock)), (0o700, 0o600));
        // The mode that earlier releases left.
        std::fs::set_permissions(&lock, Permissions::from_mode(0o644)).unwrap();
        open();
        assert_eq!(mode(&lock), 0o600);
    }

    /// A laptop that is off at every scheduled time must still catch up.
    #[test]
    fn a_job_that_has_never_run_is_known_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let a = "a".parse::<Name>().unwrap();
        for now in [5, 9] {
            let store = Store::open(dir.path(), std::iter::once(a.clone()), now).unwrap().unwrap();
            assert_eq!(store.get(&a).served_ms, 5);
        }
    }
}
