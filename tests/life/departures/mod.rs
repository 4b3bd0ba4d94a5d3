//! Lives of random system calls, mounts, changes of jobs, kills, wrong clocks and lost homes. The real backup reads
//! files in memory. Each version that leaves must be restorable for the promised time, and gone soon after.

mod disks;
mod machine;
mod oracle;
mod ordinary;

use crate::world::Dice;
use disks::{Data, Disks, TOP};
use farshore_client::backup::{Marker, Rules, Summary};
use farshore_client::retention::Answer;
use farshore_core::units::DAY_MS;
use machine::{Machine, Task, exclude};
use oracle::Oracle;
use std::collections::{BTreeMap, BTreeSet};

const NAMES: [&str; 4] = ["a", "b", "doc", "x.tmp"];
const SOURCES: [&str; 4] = [TOP, "/top/a", "/top/a/b", "/top/b"];
const MINUTE_MS: u64 = 60_000;

struct Life {
    dice: Dice,
    machine: Machine,
    oracle: Oracle,
    disks: Disks,
    /// The leader's.
    policy: &'static str,
    now_ms: u64,
    skew_ms: i64,
    /// Each series as it has last run.
    series: BTreeMap<String, Task>,
    /// The series that have used a put-only key, which may leave files in their earlier snapshots.
    put_only: BTreeSet<String>,
}

impl Life {
    async fn new(seed: u64) -> Self {
        let mut life = Life {
            dice: Dice::new(seed),
            machine: Machine::new().await,
            oracle: Oracle::default(),
            disks: Disks::default(),
            policy: "",
            now_ms: 20_000 * DAY_MS,
            skew_ms: 0,
            series: BTreeMap::new(),
            put_only: BTreeSet::new(),
        };
        life.wait(0);
        life
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.disks.now_ms = self.now_ms.saturating_add_signed(self.skew_ms);
        self.machine.set_clocks(self.now_ms, self.disks.now_ms);
    }

    /// Without `succeeds`, a hook fails the run, or it is killed after its last commit.
    async fn back_up(&mut self, task: &Task, commits: Option<u64>, succeeds: bool) -> Option<Summary> {
        self.wait(MINUTE_MS);
        let series = task.job.map_or(format!("{:?}", task.paths), String::from);
        self.series.insert(series.clone(), task.clone());
        self.put_only.extend(task.is_put_only.then(|| series.clone()));
        let summary = self.machine.back_up(task, &self.disks, commits).await;
        if let Some(id) = summary.as_ref().and_then(|summary| summary.snapshot) {
            let until_ms = self.now_ms + task.keep_deleted_days.unwrap_or(30) * DAY_MS;
            if self.put_only.contains(&series) {
                // This run may be the one that secures what has left earlier, and then its time counts.
                self.oracle.limit(&series, until_ms);
            }
            self.oracle.saw(&series, &self.machine.stored().await[&id], until_ms);
            self.machine.collect(self.policy);
            self.machine.end_run(task, id, succeeds).await;
        }
        self.collect().await;
        summary
    }

    async fn collect(&mut self) {
        self.machine.collect(self.policy);
        self.oracle.assert_kept(self.machine.stored().await, self.now_ms);
    }

    fn path(&mut self) -> String {
        (0..=self.dice.roll(3)).fold(TOP.into(), |path: String, _| path + "/" + self.dice.pick(&NAMES))
    }

    fn system_call(&mut self) {
        let [path, other] = [self.path(), self.path()];
        let point = self.dice.pick(&SOURCES[1..]);
        let call = self.dice.roll(24);
        println!("call {call}: {path} {other} {point}");
        let dir = path.rsplit_once('/').unwrap().0;
        match call {
            0..=11 => self.disks.write(&path, Data::Filler(self.dice.pick(&[20, 20, 20, 90, 40_000]))),
            12 | 13 => self.disks.unlink(&path),
            14 | 15 => self.disks.rename(&path, &other),
            16 => {
                let outside = self.dice.pick(&["/outside".into(), other]);
                self.disks.rename(&path, &outside);
                self.disks.write(&path, Data::Link(outside));
            }
            17 => self
                .disks
                .write(&format!("{dir}/.gitignore"), Data::Text(self.dice.pick(&["*", "doc", "b", ""]))),
            18 => self.disks.write(&format!("{dir}/NOBACKUP"), Data::Text("")),
            19 => _ = self.disks.unreadable.insert(path),
            20 => self.disks.unreadable.clear(),
            21 | 22 => _ = self.disks.mounts.insert(point.into(), 1 + self.dice.roll(2) as u64),
            _ => _ = self.disks.mounts.remove(point),
        }
    }

    fn task(&mut self, job: Option<&'static str>) -> Task {
        let paths = BTreeSet::from_iter((0..self.dice.pick(&[1, 1, 2])).map(|_| self.dice.pick(&SOURCES)));
        let [
            has_exclude,
            has_limit,
            has_marker,
            has_ignores,
            one_file_system,
            is_listed,
            is_put_only,
            skips_unchanged,
        ] = [(); 8].map(|()| self.dice.roll(3) == 0);
        let rules = Rules {
            exclude: if has_exclude { exclude(self.dice.pick(&NAMES)) } else { Vec::new() },
            larger_than: has_limit.then_some(50),
            markers: Vec::from_iter(
                has_marker.then(|| Marker { name: "NOBACKUP".into(), header: Vec::new() }),
            ),
            ignore_files: Vec::from_iter(has_ignores.then(|| ".gitignore".into())),
            one_file_system,
        };
        let keep = self.dice.pick(&["last=1", "last=1", "last=2"]);
        let keep_deleted_days = self.dice.pick(&[None, None, Some(3), Some(45)]);
        let paths = paths.into_iter().collect();
        Task { job, paths, rules, is_listed, is_put_only, skips_unchanged, keep, keep_deleted_days }
    }

    async fn event(&mut self, tasks: &mut [Task]) {
        let event = self.dice.roll(16);
        println!("event {event}");
        match event {
            0..=2 => {
                let task = &mut tasks[self.dice.roll(tasks.len())];
                *task = self.task(task.job);
            }
            3 => self.machine.lose_home(),
            4 | 11 => self.machine.copy_or_restore_home(),
            5 => self.skew_ms = self.dice.pick(&[-40, 365]) * DAY_MS as i64,
            6 => self.skew_ms = 0,
            7 => self.policy = self.dice.pick(&["last=1", "last=2"]),
            8 | 9 => {
                let answer = self.dice.pick(&[Answer::Accepted, Answer::Dropped]);
                self.answer_all(answer).await;
            }
            10 if self.put_only.is_empty() && self.machine.erase("doc").await.is_some() => {
                self.oracle.erase("doc");
                let mut paths = self.machine.stored().await.values().flat_map(BTreeMap::keys);
                assert_eq!(paths.find(|path| path.split('/').any(|name| name == "doc")), None);
            }
            _ => {}
        }
    }

    async fn answer_all(&self, answer: Answer) {
        for departure in self.machine.departures().await.into_iter().filter(|one| one.question.is_some()) {
            self.machine.answer(departure.id, answer).await;
        }
    }

    async fn night(&mut self, tasks: &[Task]) {
        let task = self.dice.pick(tasks);
        let commits = self.dice.pick(&[None, None, None, None, None, Some(0), Some(1)]);
        let succeeds = self.dice.roll(6) > 0;
        println!("back up {task:?} commits={commits:?} succeeds={succeeds} skew={}", self.skew_ms);
        let Some(Summary { snapshot: Some(id), departed, .. }) = self.back_up(&task, commits, succeeds).await
        else {
            return;
        };
        println!("  {} has {:?}; {departed:?}", id.short(), self.machine.stored().await.get(&id));
        let series = task.job.map_or(format!("{:?}", task.paths), String::from);
        if !self.put_only.contains(&series) && self.machine.stored().await.contains_key(&id) {
            let versions =
                BTreeSet::from_iter(self.machine.with_deleted(id).await.into_values().map(|(own, _)| own));
            for promise in self.oracle.promises(self.now_ms).filter(|promise| promise.series == series) {
                assert!(versions.contains(&promise.version), "--with-deleted lacks {promise:?}");
            }
        }
    }

    /// All goes well from now on, and the user gives up whatever a question holds.
    async fn retire(&mut self) {
        self.skew_ms = 0;
        self.policy = "last=1";
        self.disks.unreadable.clear();
        SOURCES.iter().for_each(|source| self.disks.write(&format!("{source}/last"), Data::Filler(20)));
        for days in [0, 0, 31, 31] {
            self.wait(days * DAY_MS);
            for task in self.series.clone().into_values() {
                let calm = Task { job: task.job, paths: task.paths, keep: "last=1", ..Task::default() };
                self.back_up(&calm, None, true).await.unwrap();
            }
            self.answer_all(Answer::Dropped).await;
        }
        self.oracle.assert_only_newest(self.machine.stored().await);
    }

    async fn run(&mut self, nights: usize) {
        let mut tasks = [Some("one"), Some("one"), Some("two"), None].map(|job| self.task(job));
        tasks[1] = tasks[0].clone();
        (0..30).for_each(|_| self.system_call());
        for _ in 0..nights {
            let days = self.dice.pick(&[0, 1, 1, 1, 2, 28]);
            self.wait(days * DAY_MS);
            self.collect().await;
            (0..self.dice.roll(6)).for_each(|_| self.system_call());
            self.event(&mut tasks).await;
            self.night(&tasks).await;
        }
        self.retire().await;
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(Box::pin(work))
}

#[test]
fn a_file_that_leaves_is_restorable_for_the_promised_time_and_gone_soon_after() {
    crate::for_each_seed(100, |seed| block_on(async { Life::new(seed).await.run(20).await }));
}
