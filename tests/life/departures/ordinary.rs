//! Bounds the noise and the cost. The home is a thousandth of a real one. `--nocapture` prints the space.

use super::disks::Data::{Filler, Text};
use super::machine::{Contents, Task};
use super::{Life, block_on};
use farshore_client::backup::Rules;
use farshore_client::retention::Answer;
use farshore_core::units::DAY_MS;
use std::collections::{BTreeMap, VecDeque};

const KB: u64 = 1_000;
const KEEP: &str = "daily=7 weekly=4 monthly=12";

impl Life {
    fn fill(&mut self, dir: &str, files: u64, size: u64) {
        (0..files).for_each(|file| self.disks.write(&format!("{dir}/{file}"), Filler(size)));
    }

    fn move_in(&mut self) {
        (0..10).for_each(|folder| self.fill(&format!("/top/home/docs/{folder}-0"), 10, 20 * KB));
        self.fill("/top/home/photos", 100, 100 * KB);
        self.fill("/top/home/venv/pkg-0", 20, 10 * KB);
        self.disks.write("/top/home/code/.gitignore", Text("target"));
    }

    /// A mailbox is overwritten, and a browser replaces some files.
    fn work_an_hour(&mut self, hour: u64) {
        self.disks.write("/top/home/mail", Filler(200 * KB));
        self.disks.unlink("/top/home/browser");
        self.fill(&format!("/top/home/browser/{hour}"), 3, KB);
    }

    fn work_a_day(&mut self, day: u64) {
        let folder = self.dice.roll(10) as u64;
        let name = |week: u64| format!("/top/home/docs/{folder}-{}", (week + 9 - folder) / 10);
        self.disks.write(&format!("{}/{}", name(day / 7), self.dice.roll(10)), Filler(20 * KB));
        if day % 7 == 6 {
            let renamed = |week: u64| format!("/top/home/docs/{}-{}", day / 7 % 10, week / 10);
            self.disks.rename(&renamed(day / 7), &renamed(day / 7 + 10));
        }
        // One build is ignored, and one is not.
        for dir in
            ["/top/home/code/target", "/top/home/code/dist"].into_iter().filter(|_| day.is_multiple_of(3))
        {
            self.disks.unlink(dir);
            self.fill(&format!("{dir}/{day}"), 10, 10 * KB);
        }
        if day % 30 == 29 {
            self.disks.rename(
                &format!("/top/home/venv/pkg-{}", day / 30),
                &format!("/top/home/venv/pkg-{}", day / 30 + 1),
            );
            self.fill(&format!("/top/home/venv/pkg-{}", day / 30 + 1), 10, 10 * KB);
        }
        // Three times a year, a download is larger than all the rest.
        let size: u64 = if day % 120 == 50 { 15_000 } else { self.dice.pick(&[5, 5, 50, 500]) };
        self.fill(&format!("/top/home/downloads/{day}"), size.div_ceil(250), size.min(250) * KB);
        self.disks.unlink(&format!("/top/home/downloads/{}", day.wrapping_sub(5)));
        self.disks.write(&format!("/top/dumps/db-{day}.sql"), Filler(100 * KB));
        self.disks.unlink(&format!("/top/dumps/db-{}.sql", day.wrapping_sub(3)));
        self.disks.unlink("/top/tmpfs");
        self.disks.mounts.insert("/top/tmpfs".into(), day + 1);
        self.disks.write("/top/tmpfs/db.sql", Filler(100 * KB));
    }
}

fn bytes<'a>(all: impl Iterator<Item = &'a Contents>) -> u64 {
    BTreeMap::from_iter(all.flat_map(Contents::values).copied()).values().sum()
}

/// Lives these days. The home is backed up `runs` times on each, and the dumps once.
async fn live(days: u64, runs: u64) {
    let mut life = Life::new(0).await;
    let rules = Rules { ignore_files: vec![".gitignore".into()], ..Rules::default() };
    let job = |name, path| Task {
        job: Some(name),
        paths: vec![path],
        rules: rules.clone(),
        keep: KEEP,
        ..Task::default()
    };
    let jobs = [job("home", "/top/home"), job("dumps", "/top/dumps"), job("tmpfs", "/top/tmpfs")];
    let mut asked = Vec::new();
    // The other design: the snapshots of the last 30 days from which something has left.
    let mut whole = VecDeque::new();
    let mut last = BTreeMap::new();
    let mut sums = [0; 3];
    life.move_in();
    for run in 0..days * runs {
        let day = run / runs;
        let is_first = run.is_multiple_of(runs);
        life.wait(DAY_MS / runs);
        life.work_an_hour(run);
        if is_first {
            life.work_a_day(day);
        }
        for job in &jobs[..if is_first { jobs.len() } else { 1 }] {
            let summary = life.back_up(job, None, true).await.unwrap();
            let files = life.machine.stored().await[&summary.snapshot.unwrap()].clone();
            let before = last.insert(job.job, files);
            whole.extend(before.filter(|_| summary.departed.amount.files > 0).map(|files| (day, files)));
            for question in summary.departed.questions {
                asked.push(day);
                life.machine.answer(question.id, Answer::Dropped).await;
            }
        }
        whole.retain(|(left, _)| left + 30 > day);
        if is_first && day >= 30 {
            let departures = Vec::from_iter(life.machine.departures().await.into_iter().map(|one| one.id));
            let stored = life.machine.stored().await;
            let backups = || stored.iter().filter(|(id, _)| !departures.contains(id)).map(|(_, files)| files);
            sums[0] += bytes(backups());
            sums[1] += bytes(stored.values());
            sums[2] += bytes(backups().chain(whole.iter().map(|(_, files)| files)));
        }
    }
    let [plain, departures, snapshots] = sums.map(|sum| sum as f64 / (days - 30) as f64 / 1e6);
    println!(
        "questions on days {asked:?}; mean MB: {plain:.1} by the rules, {departures:.1} with departures, {snapshots:.1} with whole snapshots"
    );
    assert!(asked.array_windows().all(|[first, next]| next - first >= 91), "{asked:?}");
    assert!(departures < 1.5 * plain);
}

#[test]
#[ignore = "slow"]
fn an_ordinary_year_asks_at_most_once_a_quarter_and_one_answer_ends_that() {
    block_on(live(365, 1));
}

#[test]
#[ignore = "takes minutes"]
fn ci_long_an_hourly_job_pays_only_for_what_has_left() {
    block_on(live(45, 24));
}
