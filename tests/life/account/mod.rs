//! Lives full of accidents, in which no file may disappear without the user's word. The real backup reads files
//! in memory. `law` judges by what the user did, and knows nothing of how the product decides.

mod files;
mod flags;
mod law;
mod machine;
mod ordinary;
mod task;

use crate::world::{Dice, is_in};
use farshore_client::MachineRestore;
use farshore_client::builders::BackupReport;
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_core::units::DAY_MS;
use files::{DIRS, Disks, File, MOUNT, SIZE_LIMIT};
use law::{Law, Made};
use machine::Machine;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use task::{IGNORE_FILE, Lists, MARKER, Setting, Task};
use tokio::sync::Barrier;

const SOURCES: [&str; 5] = ["/top", "/top/a", "/top/a/sub", MOUNT, "/top/b"];
const NAMES: [&str; 3] = ["log", "doc", "x.tmp"];
const EXCLUDED: [Option<&str>; 6] = [None, None, Some("x.tmp"), Some("sub"), Some("disk"), Some("deep")];
const SWITCHES: [(Setting, &str); 5] = [
    (Setting::ExcludeFile, "backup --exclude-file"),
    (Setting::Ignore, "backup --git-ignore"),
    (Setting::Marker, "backup --exclude-if-present"),
    (Setting::Size, "backup --exclude-larger-than"),
    (Setting::OneFileSystem, "backup --one-file-system"),
];
const MINUTE_MS: u64 = 60_000;

struct Life {
    dice: Dice,
    machine: Machine,
    law: Law,
    disks: Disks,
    lists: Lists,
    jobs: Vec<Task>,
    /// The last snapshot of each job, with what it has reported as left out.
    last: BTreeMap<String, (SnapshotId, Vec<String>)>,
    dropped: BTreeMap<String, SnapshotId>,
    policy: Option<&'static str>,
    now_ms: u64,
    skew_ms: i64,
    serial: u64,
    drawn: BTreeSet<&'static str>,
}

impl Life {
    async fn new(seed: u64) -> Self {
        let mut life = Life {
            dice: Dice::new(seed),
            machine: Machine::new().await,
            law: Law::default(),
            disks: Disks { mounted: 1, ..Disks::default() },
            lists: Lists::default(),
            jobs: Vec::new(),
            last: BTreeMap::new(),
            dropped: BTreeMap::new(),
            policy: None,
            now_ms: 20_000 * DAY_MS,
            skew_ms: 0,
            serial: 0,
            drawn: BTreeSet::new(),
        };
        DIRS.iter().for_each(|dir| NAMES.iter().for_each(|name| life.write(&format!("{dir}/{name}"), None)));
        life
    }

    fn own_ms(&self) -> u64 {
        self.now_ms.saturating_add_signed(self.skew_ms)
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.machine.set_clocks(self.now_ms, self.own_ms());
    }

    fn write(&mut self, path: &str, text: Option<&str>) {
        self.serial += 1;
        let ino = self.disks.get(path).map_or(self.serial, |file| file.ino);
        // A file with equal contents on another disk would be a copy.
        let text = text.map_or(self.serial.to_string(), |text| format!("{text}\n# {}", self.serial));
        let file = File { ino, version: self.serial, changed_ms: self.own_ms(), text };
        self.disks.files.insert((self.disks.volume_of(path), path.into()), file);
    }

    fn delete(&mut self, dir: &str) {
        let volume = self.disks.volume_of(dir);
        self.disks.files.retain(|(own, path), _| *own != volume || !is_in(path, dir));
    }

    fn any_path(&mut self) -> String {
        format!("{}/{}", self.dice.pick(&DIRS), self.dice.pick(&NAMES))
    }

    fn work(&mut self) {
        for _ in 0..3 {
            let path = self.any_path();
            if self.dice.roll(4) == 0 { self.delete(&path) } else { self.write(&path, None) }
        }
        if self.dice.roll(12) == 0 {
            self.delete("/top/a/sub/deep");
        }
    }

    fn task(&mut self) -> Task {
        let count = self.dice.pick(&[1, 1, 2]);
        let paths = BTreeSet::from_iter((0..count).map(|_| self.dice.pick(&SOURCES))).into_iter().collect();
        let switches = Vec::from_iter(SWITCHES.into_iter().filter(|_| self.dice.roll(3) == 0));
        let task = Task {
            job: None,
            paths,
            exclude: self.dice.pick(&EXCLUDED),
            switches: switches.iter().map(|(setting, _)| *setting).collect(),
            is_listed: self.dice.roll(5) == 0,
            is_put_only: false,
            keep: self.dice.pick(&["last=1", "last=2"]),
        };
        self.drawn.extend(switches.iter().map(|(_, flag)| flag));
        self.drawn.extend(task.exclude.map(|_| "backup --exclude"));
        self.drawn.extend(task.is_listed.then_some("backup --files-from"));
        task
    }

    /// Half of the new jobs take the name of a removed one, as a hand-written file can.
    fn add_job(&mut self) {
        let is_free = |name: &String| self.jobs.iter().all(|job| job.job.as_ref() != Some(name));
        let removed = self.last.keys().find(|name| is_free(name)).cloned();
        self.serial += 1;
        let name = match removed {
            Some(name) if self.dice.roll(2) == 0 => name,
            _ => format!("j{}x", self.serial),
        };
        let is_put_only = name.len() > 2 && name.ends_with("0x") || name.ends_with("5x");
        let task = Task { job: Some(name.clone()), is_put_only, ..self.task() };
        SWITCHES
            .iter()
            .map(|(setting, _)| setting)
            .chain(&[Setting::Paths])
            .for_each(|all| self.law.change(&name, *all));
        println!("add {task:?}");
        self.jobs.push(task);
    }

    fn change_job(&mut self, at: usize) {
        let new = self.task();
        let setting = self
            .dice
            .pick(&[&SWITCHES.map(|(setting, _)| setting)[..], &[Setting::Paths, Setting::Exclude]].concat());
        let job = &mut self.jobs[at];
        match setting {
            Setting::Paths => job.paths = new.paths,
            Setting::Exclude => job.exclude = new.exclude,
            _ if job.switches.remove(&setting) => return println!("change {job:?}"),
            _ => _ = job.switches.insert(setting),
        }
        println!("change {job:?}");
        self.law.change(job.job.as_ref().unwrap(), setting);
    }

    /// Something leaves the selection of a job, or comes back, although the user has changed no job.
    fn accident(&mut self) {
        let dir = self.dice.pick(&DIRS);
        let kind = self.dice.roll(9);
        match kind {
            0 | 1 => {
                let text = self.dice.pick(&["*", "doc", "sub"]);
                self.toggle(&format!("{dir}/{IGNORE_FILE}"), text)
            }
            2 => self.toggle(&format!("{dir}/{MARKER}"), "-"),
            3 => self.write(&format!("{dir}/doc"), Some(&"x".repeat(SIZE_LIMIT as usize + 1))),
            4 => self.lists.excluded = self.dice.pick(&EXCLUDED),
            5 => self.lists.is_short ^= true,
            6 => {
                self.disks.unreadable =
                    self.dice.pick(&[None, None, Some("/top/a/sub"), Some("/top/a/sub/deep")])
            }
            _ => {
                self.disks.mounted = self.dice.roll(4) as u64;
                self.disks.is_bound = self.disks.mounted == 3;
                self.disks.boots += self.dice.roll(2) as u64;
            }
        }
        let Disks { mounted, unreadable, boots, .. } = self.disks;
        println!(
            "accident {kind} in {dir}: disk={mounted} boots={boots} shut={unreadable:?} {:?} short={}",
            self.lists.excluded, self.lists.is_short
        );
    }

    fn toggle(&mut self, path: &str, text: &str) {
        println!("toggle {path}: {:?}", self.disks.get(path).is_none().then_some(text));
        if self.disks.get(path).is_some() { self.delete(path) } else { self.write(path, Some(text)) }
    }

    async fn event(&mut self) {
        let at = self.dice.roll(self.jobs.len());
        match self.dice.roll(20) {
            0..=5 => self.accident(),
            6 | 7 => {
                let task = self.task();
                self.back_up(&task, true).await;
            }
            8 if self.jobs.len() < 3 => self.add_job(),
            9 if self.jobs.len() > 1 => println!("remove {:?}", self.jobs.remove(at).job),
            10 | 11 => self.change_job(at),
            12 => self.drop_left_out(at),
            13 => self.dump().await,
            14 => self.import().await,
            15 => self.rewrite().await,
            16 => {
                self.policy = Some(self.dice.pick(&["last=1", "last=2"]));
                self.drawn.insert("forget --set-policy");
                println!("policy {:?}", self.policy);
            }
            17 => self.overlap().await,
            18 => self.skew_ms = self.dice.pick(&[-10, 365]) * DAY_MS as i64,
            _ => self.outlive().await,
        }
    }

    fn drop_left_out(&mut self, at: usize) {
        let name = self.jobs[at].job.clone().unwrap();
        if let Some((id, paths)) = self.last.get(&name) {
            println!("drop {name}: {paths:?}");
            self.law.give_up(|job, path| job == name && paths.iter().any(|dir| is_in(path, dir)));
            self.dropped.insert(name, *id);
        }
    }

    async fn record(&mut self, id: SnapshotId, job: Option<String>, began_ms: u64) -> &mut Made {
        let files = self.machine.contents(id).await;
        println!(
            "  {} has {}",
            id.short(),
            Vec::from_iter(files.iter().map(|(path, (_, version))| format!("{path}:{version}"))).join(" ")
        );
        self.law.made.push(Made { id, job, began_ms, files, is_good: false, stream: None });
        self.law.made.last_mut().unwrap()
    }

    async fn dump(&mut self) {
        self.wait(MINUTE_MS);
        let tag = self.dice.pick(&["shop", "wiki"]);
        let id = self.machine.dump(tag, self.now_ms.to_string()).await;
        let made = self.record(id, None, self.now_ms).await;
        made.files.clear();
        made.stream = Some(tag);
        self.drawn.extend(["backup --stdin", "backup --tag"]);
    }

    /// restic has saved a folder by a relative path, and has recorded the absolute one.
    async fn import(&mut self) {
        self.wait(MINUTE_MS);
        self.serial += 1;
        let dir = format!("/old/d{}", self.serial);
        let root = self.dice.pick(&["", &dir[4..]]);
        let mut tree = Disks { is_import: true, ..Disks::default() };
        let mut files = BTreeMap::new();
        for name in ["photo", "film"] {
            let path = format!("{dir}/{name}");
            self.write(&path, None);
            let file = self.disks.get(&path).unwrap().clone();
            files.insert(path, (file.ino, file.version));
            tree.files.insert((0, format!("{root}/{name}")), file);
        }
        let began_ms = 10_000 * DAY_MS + self.serial * DAY_MS;
        let id = self.machine.import(&dir, tree, began_ms).await;
        self.record(id, None, began_ms).await.files = files;
    }

    async fn rewrite(&mut self) {
        let name = self.dice.pick(&["doc", "deep"]);
        let at = self.dice.roll(self.law.made.len().max(1));
        let Some(old) = self.law.made.get(at).filter(|one| self.machine.has(one.id)).map(|one| one.id) else {
            return;
        };
        let Some(id) = self.machine.rewrite(old, name).await else { return };
        println!("rewrite {} without {name}: {}", old.short(), id.short());
        let files = self.machine.contents(id).await;
        let made = &mut self.law.made[at];
        made.id = id;
        let erased = std::mem::replace(&mut made.files, files.clone())
            .into_keys()
            .filter(|path| !files.contains_key(path));
        self.law.erase(erased.collect());
        self.drawn.extend(["rewrite --exclude", "rewrite --forget"]);
    }

    /// A quick backup begins and ends during a slow one. Either may have read a file last.
    async fn overlap(&mut self) {
        let slow = Task { paths: vec![DIRS[0]], ..Task::default() };
        let quick = Task { paths: vec![self.dice.pick(&SOURCES[1..])], ..Task::default() };
        self.wait(MINUTE_MS);
        let began_ms = self.now_ms;
        let own_ms = self.own_ms();
        let first = self.disks.clone();
        let is_quick_later = self.dice.roll(2) == 0;
        self.now_ms += if is_quick_later { MINUTE_MS / 2 } else { 2 * MINUTE_MS };
        self.write(&format!("{}/log", quick.paths[0]), None);
        self.write(&format!("{}/new", quick.paths[0]), None);
        let [mut slow_disks, quick_disks] =
            if is_quick_later { [first, self.disks.clone()] } else { [self.disks.clone(), first] };
        let pause = slow_disks.pause.insert(Arc::new(Barrier::new(2))).clone();
        let meanwhile = async {
            pause.wait().await;
            self.machine.set_clocks(began_ms + MINUTE_MS, own_ms + MINUTE_MS);
            let saved = self.machine.back_up(&quick, quick_disks, &self.lists, None).await;
            self.machine.set_clocks(began_ms + 3 * MINUTE_MS, own_ms + 3 * MINUTE_MS);
            pause.wait().await;
            saved
        };
        let saved = tokio::join!(self.machine.back_up(&slow, slow_disks, &self.lists, None), meanwhile);
        println!("overlap of {:?}, which reads later: {is_quick_later}", quick.paths);
        for (saved, began_ms) in [(saved.0, began_ms), (saved.1, began_ms + MINUTE_MS)] {
            if let Some(id) = saved.and_then(|saved| saved.summary.snapshot) {
                self.record(id, None, began_ms).await;
            }
        }
        self.now_ms = began_ms + 4 * MINUTE_MS;
    }

    /// Outcome 4: the machine is lost, a disk survives with a day's work, and the user restores onto it.
    async fn outlive(&mut self) {
        let Some((files, _)) = self.law.check_restore(&self.machine, &self.disks, None).await else { return };
        let Some(path) = files.keys().nth(self.dice.roll(files.len().max(1))) else { return };
        let disk = tempfile::tempdir().unwrap();
        let survivor = disk.path().join(&path[1..]);
        std::fs::create_dir_all(survivor.parent().unwrap()).unwrap();
        std::fs::write(&survivor, "a day's work").unwrap();
        MachineRestore::new(&self.machine.repository, disk.path()).run_with_report().await.unwrap();
        let aside = survivor.with_file_name(".farshore-newer").join(survivor.file_name().unwrap());
        assert_eq!(std::fs::read_to_string(aside).unwrap(), "a day's work");
        assert_ne!(std::fs::read_to_string(survivor).unwrap(), "a day's work");
        self.drawn.insert("restore --target");
    }

    /// Without `succeeds`, a hook fails the run or it is killed.
    async fn back_up(&mut self, task: &Task, succeeds: bool) -> Option<BackupReport> {
        self.wait(MINUTE_MS);
        let given_up = task.job.as_ref().and_then(|job| self.dropped.get(job)).copied();
        println!("back up {task:?} succeeds={succeeds} skew={}", self.skew_ms);
        let report = self.machine.back_up(task, self.disks.clone(), &self.lists, given_up).await?;
        let id = report.summary.snapshot.unwrap();
        let gaps = Vec::from_iter(
            report.incomplete.iter().map(|gap| (String::from_utf8(gap.path.clone()).unwrap(), gap)),
        );
        gaps.iter().for_each(|(path, gap)| println!("  gap {path}: {:?}", gap.error));
        let made = self.record(id, task.job.clone(), self.now_ms).await;
        made.is_good = succeeds && gaps.is_empty();
        let files = made.files.clone();
        self.law.check_run(task, &report, &files, &self.disks, &self.lists);
        // The leader looks at once.
        self.policy.inspect(|policy| self.machine.apply_policy(policy));
        if let Some(job) = &task.job {
            assert!(self.machine.snapshot(id).await.info.is_unconfirmed());
            self.machine.end_run(job, id, succeeds);
            assert_eq!(self.machine.snapshot(id).await.info.result() == BackupResult::Failed, !succeeds);
            self.last.insert(
                job.clone(),
                (id, gaps.into_iter().filter(|(_, gap)| gap.is_left_out).map(|(path, _)| path).collect()),
            );
            let is_killed = !succeeds && self.dice.roll(2) == 0;
            if !is_killed && !task.is_put_only {
                self.machine.apply_rules(task.keep, id, !succeeds).await;
                self.drawn.extend(["forget --series-of", "forget --keep-last"]);
                self.drawn.extend((!succeeds).then_some("forget --tag"));
            }
            self.policy.inspect(|policy| self.machine.apply_policy(policy));
        }
        println!(
            "  left: {:?}",
            Vec::from_iter(
                self.law.made.iter().filter(|one| self.machine.has(one.id)).map(|one| one.id.short())
            )
        );
        self.law.check_retention(&self.machine, &self.disks);
        Some(report)
    }

    async fn restore(&mut self) {
        let at = self.dice.roll(2 * self.law.made.len() + 1);
        // A backup's time is known to within the second that its commit takes.
        let before_ms = self.law.made.get(at).map(|one| one.began_ms + MINUTE_MS / 2);
        println!("restore up to {:?}", self.law.made.get(at).map(|one| one.id.short()));
        self.law.check_restore(&self.machine, &self.disks, before_ms).await;
        self.drawn.extend(["restore --all"].into_iter().chain(before_ms.map(|_| "restore --before")));
    }

    async fn run(&mut self, nights: usize) {
        self.add_job();
        for _ in 0..nights {
            let days = self.dice.pick(&[1, 1, 1, 20]);
            self.wait(days * DAY_MS);
            self.work();
            self.event().await;
            let job = self.dice.pick(&self.jobs);
            let succeeds = self.dice.roll(6) > 0;
            self.back_up(&job, succeeds).await;
            self.skew_ms = 0;
            if self.dice.roll(3) == 0 {
                self.restore().await;
            }
        }
        self.law.check_restore(&self.machine, &self.disks, None).await;
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(Box::pin(work))
}

#[test]
fn no_file_disappears_without_the_users_word() {
    let drawn = Mutex::new(BTreeSet::from(ordinary::FLAGS));
    crate::for_each_seed(150, |seed| {
        let mut life = block_on(async {
            let mut life = Life::new(seed).await;
            life.run(14).await;
            life
        });
        drawn.lock().unwrap().append(&mut life.drawn);
    });
    if std::env::var_os("FARSHORE_LIFE_SEEDS").is_none() {
        flags::assert_all_are_covered(&drawn.lock().unwrap());
    }
}
