//! Draws the events of one life, and has the oracle check each.

use crate::oracle::{Backup, Oracle};
use crate::world::{DEEP, Dice, Mishap, Product, SOURCES, Task, World, all_paths, is_in};

pub struct Life<P> {
    product: P,
    oracle: Oracle,
    dice: Dice,
    world: World,
    jobs: Vec<Task>,
    day: u64,
    backups: usize,
    /// Numbers the versions of files and the names of jobs.
    serial: u64,
    pub log: Vec<String>,
}

impl<P: Product> Life<P> {
    pub fn new(seed: u64, product: P) -> Self {
        let dice = Dice::new(seed);
        let world = World { files: all_paths().zip(1..).collect(), ..World::default() };
        Life {
            product,
            oracle: Oracle::default(),
            dice,
            world,
            jobs: Vec::new(),
            day: 0,
            backups: 0,
            serial: 100,
            log: Vec::new(),
        }
    }

    fn next(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn task(&mut self) -> Task {
        let mut paths = Vec::from_iter((0..self.dice.pick(&[1, 1, 2])).map(|_| self.dice.pick(&SOURCES)));
        paths.sort();
        paths.dedup();
        let exclude = self.dice.pick(&[None, None, Some("x.tmp"), Some("sub"), Some("disk"), Some("deep")]);
        Task { job: None, paths, exclude, accepts: self.dice.roll(4) == 0, keep: 1 + self.dice.roll(2) }
    }

    pub fn run(&mut self, steps: usize) {
        if self.dice.roll(2) == 0 {
            self.back_up_by_hand();
        }
        self.add_job();
        for _ in 0..steps {
            self.mishap(&[Mishap::NewKey, Mishap::SecondMachine, Mishap::LostStore], 12);
            self.event();
            self.day += if P::IS_SIMULATED { self.dice.pick(&[1, 1, 1, 20]) } else { 0 };
            let job = self.dice.pick(&self.jobs.clone());
            self.back_up(&job);
            if self.dice.roll(4) == 0 {
                self.restore();
            }
        }
        self.oracle.check(&self.product.restore(None), None, false);
    }

    fn event(&mut self) {
        let at = self.dice.roll(self.jobs.len());
        match self.dice.roll(16) {
            0 | 1 => self.back_up_by_hand(),
            2 | 3 if self.jobs.len() < 3 => self.add_job(),
            4 if self.jobs.len() > 1 => {
                let job = self.jobs.remove(at);
                self.log.push(format!("remove {:?}", job.id()));
                self.oracle.removed.insert(job.id().unwrap().into(), self.backups - 1);
            }
            5 | 6 => self.jobs[at] = Task { job: self.jobs[at].job.clone(), ..self.task() },
            7 => self.jobs[at].job.as_mut().unwrap().1 = format!("job{}", self.next()),
            8 => self.product.rename_host(),
            9 | 10 => {
                self.world.unreadable =
                    self.dice.pick(&[None, None, Some(DEEP), Some("/top/a/sub"), Some("/top/a/doc")])
            }
            11 => self.world.is_disk_away ^= true,
            12 if P::IS_SIMULATED => self.world.busy = self.world.busy.xor(Some("/top/b/log")),
            13 => {
                self.world.is_store_away ^= true;
                self.product.set_store_away(self.world.is_store_away);
                self.oracle.backups.iter_mut().for_each(|one| one.is_weak = false);
            }
            14 if !self.world.is_store_away => self.lose_machine(),
            15 => {
                self.log.push("a clone runs".into());
                self.product.run_clone(&self.jobs[at], &self.world);
                self.oracle.forget(&self.product.listed(), None, self.day);
            }
            _ => {}
        }
        self.product.set_jobs(&self.jobs);
    }

    /// Each has a chance of one in `sides`. The planner knows of none.
    fn mishap(&mut self, choices: &[Mishap], sides: usize) {
        if !P::IS_SIMULATED
            && !self.world.is_store_away
            && let Some(mishap) = choices.get(self.dice.roll(sides))
        {
            self.log.push(format!("{mishap:?}"));
            self.product.meet(*mishap);
            if matches!(mishap, Mishap::LostStore) {
                self.follow_advice();
            }
        }
    }

    fn follow_advice(&mut self) {
        let mut tried = std::collections::BTreeSet::new();
        while let Some(job) = self.product.follow_advice() {
            assert!(tried.insert(job.job.clone()), "the advice for {job:?} loops");
            self.world.unreadable = None;
            self.world.is_disk_away = false;
            self.back_up(&job);
        }
    }

    fn work(&mut self) {
        for path in all_paths() {
            match self.dice.roll(8) {
                _ if path.ends_with("log") && !is_in(&path, DEEP) => {}
                0 | 1 => {}
                2 => {
                    self.world.files.remove(&path);
                    continue;
                }
                _ => continue,
            }
            let version = self.next();
            self.world.files.insert(path, version);
        }
        if self.dice.roll(8) == 0 {
            self.world.files.retain(|path, _| !is_in(path, DEEP));
        }
    }

    fn back_up(&mut self, task: &Task) {
        self.work();
        let World { unreadable, busy, is_disk_away, is_store_away, .. } = self.world;
        let deep = self.world.has(DEEP);
        self.log.push(format!("{}: {task:?} shut={unreadable:?} busy={busy:?} no-disk={is_disk_away} no-store={is_store_away} deep={deep}", self.backups));
        self.product.back_up(task, &self.world, self.day);
        self.oracle.backups.push(Backup {
            number: self.backups,
            task: task.clone(),
            world: self.world.clone(),
            is_weak: is_store_away,
        });
        self.backups += 1;
        let listed = self.product.listed();
        *self.log.last_mut().unwrap() += &format!(" => {listed:?}");
        self.oracle.forget(&listed, Some(task), self.day);
    }

    fn back_up_by_hand(&mut self) {
        let task = self.task();
        self.back_up(&task);
    }

    fn add_job(&mut self) {
        let name = format!("job{}", self.next());
        let job = Task { job: Some((name.clone(), name)), ..self.task() };
        self.jobs.push(job.clone());
        self.product.set_jobs(&self.jobs);
        self.back_up(&job);
    }

    fn restore(&mut self) {
        let at = self.dice.roll(2 * self.oracle.backups.len());
        let before = self.oracle.backups.get(at + 1).map(|one| one.number);
        let is_from_drawer = before.is_none() && self.world.is_store_away;
        self.log.push(format!("restore before={before:?} drawer={is_from_drawer}"));
        let restored =
            if is_from_drawer { self.product.restore_from_drawer() } else { self.product.restore(before) };
        self.oracle.check(&restored, before, is_from_drawer);
    }

    fn lose_machine(&mut self) {
        self.mishap(&[Mishap::Fire], 2);
        self.mishap(&[Mishap::OtherUser], 2);
        let is_fresh = self.dice.roll(2) == 0;
        self.log.push(format!("the machine is lost; fresh={is_fresh}"));
        let files = all_paths().filter(|_| is_fresh).map(|path| (path, 0)).collect();
        let mut restored = self.product.recover(&World { files, ..World::default() });
        restored.files.retain(|_, version| *version != 0);
        self.oracle.check(&restored, None, false);
        self.oracle.recovery = Some((self.day, self.backups));
        self.world = World { files: restored.files, ..World::default() };
        self.follow_advice();
        self.jobs.clone().iter().for_each(|job| self.back_up(job));
    }
}
