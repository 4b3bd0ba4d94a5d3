//! The outcomes, judged by what the user really did. A file that the user has neither deleted nor given up
//! must never disappear in silence.

use super::files::Disks;
use super::machine::{Contents, Machine};
use super::task::{Lists, Setting, Task};
use crate::world::is_in;
use farshore_client::builders::BackupReport;
use farshore_client::restore::Remark;
use farshore_core::id::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};

/// A snapshot, which may be forgotten by now.
pub struct Made {
    pub id: SnapshotId,
    pub job: Option<String>,
    /// By the true time.
    pub began_ms: u64,
    pub files: Contents,
    pub is_good: bool,
    /// The tag of a dump.
    pub stream: Option<&'static str>,
}

/// A file that a job has saved.
struct Had {
    version: u64,
    /// The settings that the user has changed since.
    changed: BTreeSet<Setting>,
}

#[derive(Default)]
pub struct Law {
    pub made: Vec<Made>,
    /// By job, path and inode. A file of the same name on another disk is another file.
    had: BTreeMap<(String, String, u64), Had>,
    /// The paths that the user has given up for some job, or erased.
    given_up: BTreeSet<String>,
}

fn covers(dirs: impl IntoIterator<Item = impl AsRef<[u8]>>, path: &str) -> bool {
    dirs.into_iter().any(|dir| is_in(path, std::str::from_utf8(dir.as_ref()).unwrap().trim_end_matches('/')))
}

impl Law {
    pub fn change(&mut self, job: &str, setting: Setting) {
        self.had
            .iter_mut()
            .filter(|((own, ..), _)| own == job)
            .for_each(|(_, had)| _ = had.changed.insert(setting));
    }

    /// Takes a job and a path.
    pub fn give_up(&mut self, is_given_up: impl Fn(&str, &str) -> bool) {
        let gone = self.had.extract_if(.., |(job, path, _), _| is_given_up(job, path));
        self.given_up.extend(gone.map(|((_, path, _), _)| path));
    }

    pub fn erase(&mut self, paths: BTreeSet<String>) {
        self.give_up(|_, path| paths.contains(path));
        self.given_up.extend(paths);
    }

    /// Outcome 2: the run reports what the job had and now leaves out.
    pub fn check_run(
        &mut self,
        task: &Task,
        report: &BackupReport,
        files: &Contents,
        disks: &Disks,
        lists: &Lists,
    ) {
        let Some(job) = &task.job else { return };
        self.had.retain(|(.., ino), _| disks.is_alive(*ino));
        let is_decided = |((own, path, _), had): (&(String, String, u64), &Had)| {
            let obstacles = task.obstacles(path, disks, lists);
            let is_decided = obstacles.contains(&Setting::Exclude) || !obstacles.is_disjoint(&had.changed);
            (own == job && is_decided).then(|| path.clone())
        };
        let decided = BTreeSet::from_iter(self.had.iter().filter_map(is_decided));
        self.give_up(|own, path| own == job && decided.contains(path));
        let is_saved = |path: &String, ino: &u64| files.get(path).is_some_and(|got| got.0 == *ino);
        for (_, path, _) in self.had.keys().filter(|(own, path, ino)| own == job && !is_saved(path, ino)) {
            assert!(
                covers(report.incomplete.iter().map(|gap| &gap.path), path),
                "{path} has left job {job} in silence"
            );
        }
        for (path, (ino, version)) in files.clone() {
            self.had.insert((job.clone(), path, ino), Had { version, changed: BTreeSet::new() });
        }
    }

    /// Outcome 2: its last snapshot stays. So does each job's last good one.
    pub fn check_retention(&self, machine: &Machine, disks: &Disks) {
        let left = Vec::from_iter(self.made.iter().filter(|one| machine.has(one.id)));
        for ((job, path, ino), had) in self.had.iter().filter(|((.., ino), _)| disks.is_alive(*ino)) {
            let is_kept = left
                .iter()
                .any(|one| one.files.get(path).is_some_and(|got| got.0 == *ino && got.1 >= had.version));
            assert!(is_kept, "no snapshot has {path} as job {job} has saved it");
        }
        let last_good =
            self.made.iter().filter(|one| one.is_good).filter_map(|one| Some((one.job.as_ref()?, one.id)));
        for (job, id) in BTreeMap::from_iter(last_good) {
            assert!(machine.has(id), "job {job} has lost its last good snapshot");
        }
    }

    /// Outcomes 1 and 3, now or at a past time. Returns the files, and whether nothing was listed.
    pub async fn check_restore(
        &self,
        machine: &Machine,
        disks: &Disks,
        before_ms: Option<u64>,
    ) -> Option<(Contents, bool)> {
        let then =
            || self.made.iter().filter(move |one| before_ms.is_none_or(|end_ms| one.began_ms < end_ms));
        let left = Vec::from_iter(then().filter(|one| machine.has(one.id)));
        left.first()?;
        let (files, parts, faults) = machine.plan_restore(before_ms).await;
        let said = Vec::from_iter(faults.iter().map(Remark::to_string));
        assert!(
            parts.iter().all(|id| left.iter().any(|one| one.id == *id)),
            "a later snapshot has entered the past"
        );
        for one in &left {
            for (path, (ino, version)) in &one.files {
                let is_restored = files.get(path).is_some_and(|got| got.0 == *ino && got.1 >= *version);
                let is_accounted = is_restored || !disks.is_alive(*ino) || self.given_up.contains(path);
                assert!(
                    is_accounted || covers(faults.iter().map(|remark| &remark.path), path),
                    "{path} of {} is neither restored nor listed: {said:#?}",
                    one.id.short()
                );
            }
        }
        for (tag, id) in BTreeMap::from_iter(left.iter().filter_map(|one| Some((one.stream?, one.id)))) {
            assert!(
                parts.contains(&id) || faults.iter().any(|remark| remark.snapshot == id),
                "dump {tag} is missing"
            );
        }
        for job in then().filter_map(|one| one.job.as_ref()) {
            let is_named = said.iter().any(|text| text.contains(&format!("job {job}")));
            assert!(
                is_named || left.iter().any(|one| one.job.as_ref() == Some(job)),
                "job {job} is missing: {said:#?}"
            );
        }
        Some((files, faults.is_empty()))
    }
}
