//! What must come back and what must stay, from the user's files over time alone.

use crate::world::{DEEP, Restored, Task, World, all_paths, is_in};
use std::collections::{BTreeMap, BTreeSet};

pub struct Backup {
    pub number: usize,
    pub task: Task,
    pub world: World,
    /// Whether it needs the store that is at home, because the other is still away.
    pub is_weak: bool,
}

impl Backup {
    /// Whether it could tell what was at a path.
    fn saw(&self, path: &str) -> bool {
        self.task.covers(path) && !self.world.hides(path)
    }

    fn had_trouble(&self) -> bool {
        self.world.is_disk_away || self.world.unreadable.is_some() || self.world.busy.is_some()
    }
}

/// The last backup that saw a path. A directory that was gone when last seen shows that for all in it.
fn witness<'a>(newest_first: &[&'a Backup], path: &str) -> Option<&'a Backup> {
    let last = |path| newest_first.iter().copied().find(|one| one.saw(path));
    last(DEEP).filter(|one| is_in(path, DEEP) && !one.world.has(DEEP)).or(last(path))
}

/// Whether a backup of a path had trouble, and each later one may have excluded what that one asked for.
fn is_in_doubt(newest_first: &[&Backup], path: &str) -> bool {
    let all = Vec::from_iter(newest_first.iter().filter(|one| one.task.covers(path)));
    let repeats = |new: &Task, old: &Task| {
        new.exclude.is_none() || (new.exclude, &new.paths) == (old.exclude, &old.paths)
    };
    (0..all.len())
        .any(|at| all[at].had_trouble() && !all[..at].iter().any(|new| repeats(&new.task, &all[at].task)))
}

#[derive(Default)]
pub struct Oracle {
    /// Those that are not forgotten, oldest first.
    pub backups: Vec<Backup>,
    /// For each job that was removed, the last backup of any job before that.
    pub removed: BTreeMap<String, usize>,
    /// The day of the last recovery, and the first backup after it.
    pub recovery: Option<(u64, usize)>,
}

impl Oracle {
    /// Whether a path is part of the machine. `None` where a manual backup has named what a newer one excludes.
    fn is_wanted(&self, newest_first: &[&Backup], path: &str) -> Option<bool> {
        let last_run = newest_first.iter().find(|one| one.task.job.is_some()).map(|one| one.number);
        let mut seen = BTreeSet::new();
        let exists = |id: &str| self.removed.get(id).is_none_or(|at| last_run < Some(*at));
        if newest_first
            .iter()
            .any(|one| one.task.id().is_some_and(|id| seen.insert(id) && exists(id)) && one.task.covers(path))
        {
            return Some(true);
        }
        let mut around = newest_first.iter().filter(|one| one.task.source_of(path).is_some());
        let Some(newest) = around.next() else { return Some(false) };
        let has_part = |one: &&Backup| {
            one.task.job.is_none()
                && one.task.source_of(path).is_some_and(|source| !newest.task.covers(source))
        };
        match newest.task.covers(path) {
            false if around.any(has_part) => None,
            covers => Some(covers),
        }
    }

    /// Outcomes 1 to 3.
    pub fn check(&self, restored: &Restored, before: Option<usize>, is_from_drawer: bool) {
        let all =
            Vec::from_iter(self.backups.iter().rev().filter(|one| before.is_none_or(|end| one.number < end)));
        let is_readable = |one: &Backup| !(is_from_drawer && one.is_weak);
        let readable = Vec::from_iter(all.iter().copied().filter(|one| is_readable(one)));
        let is_accepted = all.iter().find(|one| one.task.covers(DEEP)).is_some_and(|one| one.task.accepts);
        let is_later =
            |one: &Backup| one.task.job.is_some() && all.iter().all(|then| then.task.id() != one.task.id());
        let mut may_warn = readable.len() < all.len() || self.backups.iter().any(is_later);
        for path in &Vec::from_iter(all_paths()) {
            let got = restored.files.get(path);
            let is_wanted = self.is_wanted(&all, path);
            let witness = witness(&readable, path);
            let newest = all.iter().find(|one| one.task.covers(path));
            may_warn |= is_wanted != Some(false) && is_in_doubt(&all, path);
            if !is_wanted.unwrap_or(got.is_some()) {
                assert_eq!(got, None, "{path} is mixed in");
                // The other model checks that it is listed where it must be.
                may_warn |= readable.iter().any(|one| one.saw(path) && one.world.files.contains_key(path));
                continue;
            }
            assert_eq!(
                got,
                witness.and_then(|one| one.world.files.get(path)),
                "{path} of {:?}",
                witness.map(|one| one.number)
            );
            let newest = newest.unwrap();
            let is_older = got.is_some() && witness.unwrap().number < newest.number;
            let is_torn = got.is_some() && witness.unwrap().world.busy == Some(path);
            let is_missing = witness.is_none() && (!is_readable(newest) || !newest.world.is_disk_away);
            if is_older || is_torn || is_missing {
                assert!(
                    restored.listed.iter().any(|listed| is_in(path, listed)),
                    "{path} is not in {:?}",
                    restored.listed
                );
                assert!(
                    !restored.is_whole || is_accepted && is_in(path, DEEP),
                    "{path} is not the last state"
                );
            }
        }
        assert!(restored.is_whole || may_warn, "a false alarm: {:?}", restored.listed);
    }

    /// Outcomes 2, 4 and 5, after a backup and its retention. A clone's run has no `job`.
    pub fn forget(&mut self, listed: &BTreeSet<usize>, job: Option<&Task>, day: u64) {
        let all = Vec::from_iter(self.backups.iter().rev());
        let recovery = self.recovery.filter(|(since, _)| day < since + 30).map(|(_, first)| first);
        for gone in all.iter().filter(|one| !listed.contains(&one.number)) {
            let number = gone.number;
            assert!(
                gone.task.job.is_some() && gone.task.id() == job.and_then(Task::id),
                "{number} is another's"
            );
            assert!(recovery.is_none_or(|first| number >= first), "{number} is from before the recovery");
            let is_strong = |one: &&Backup| !one.is_weak && one.task.id() == gone.task.id();
            let has_heir = all.iter().take_while(|one| one.number > number).any(is_strong);
            assert!(
                gone.is_weak || has_heir || gone.had_trouble(),
                "{number} is the last on the absent store"
            );
        }
        // A backup with a gap holds its filler in the run that forgets it, too.
        let is_calm = self.recovery.is_none_or(|(since, _)| day > since + 30)
            && !self.backups.iter().any(|one| one.had_trouble() || one.is_weak);
        self.backups.retain(|one| listed.contains(&one.number));
        if let Some(job) = job.filter(|job| job.job.is_some() && is_calm) {
            let is_replaced = |one: &&Backup| {
                one.task.id() == job.id() && one.task.paths.iter().all(|path| job.source_of(path).is_some())
            };
            assert!(
                self.backups.iter().filter(is_replaced).count() <= job.keep,
                "{job:?} has lost track of its snapshots"
            );
        }
    }
}
