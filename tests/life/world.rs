//! The user's files and jobs, and what the user can do with the product.

use std::collections::{BTreeMap, BTreeSet};

/// The mount point of a second disk.
pub const DISK: &str = "/top/a/disk";
/// The only directory that is ever deleted, and the one that jobs may accept as unreadable.
pub const DEEP: &str = "/top/a/sub/deep";
/// The directories that are backed up.
pub const SOURCES: [&str; 5] = ["/top", "/top/a", "/top/a/sub", DISK, "/top/b"];
/// The first changes before every backup.
pub const NAMES: [&str; 3] = ["log", "doc", "x.tmp"];

/// The version of each file.
pub type Files = BTreeMap<String, u64>;

pub struct Dice(blake3::OutputReader);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Dice(blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof())
    }

    pub fn roll(&mut self, sides: usize) -> usize {
        let mut bytes = [0; 2];
        self.0.fill(&mut bytes);
        usize::from(u16::from_le_bytes(bytes)) % sides
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.roll(choices.len())].clone()
    }
}

pub fn all_paths() -> impl Iterator<Item = String> {
    SOURCES.into_iter().chain([DEEP]).flat_map(|dir| NAMES.map(|name| format!("{dir}/{name}")))
}

pub fn is_in(path: &str, dir: &str) -> bool {
    path.starts_with(dir) && matches!(path.as_bytes().get(dir.len()), None | Some(b'/'))
}

#[derive(Clone, Default, Debug)]
pub struct World {
    pub files: Files,
    pub unreadable: Option<&'static str>,
    pub busy: Option<&'static str>,
    pub is_disk_away: bool,
    pub is_store_away: bool,
}

impl World {
    pub fn has(&self, path: &str) -> bool {
        self.files.keys().any(|file| is_in(file, path))
    }

    /// Whether a backup cannot tell what is at this path.
    pub fn hides(&self, path: &str) -> bool {
        self.is_disk_away && is_in(path, DISK)
            || self.unreadable.is_some_and(|shut| is_in(path, shut) && self.has(shut))
    }
}

/// A job, or a manual backup.
#[derive(Clone, Debug, Default)]
pub struct Task {
    /// The first name of the job, and its present one.
    pub job: Option<(String, String)>,
    pub paths: Vec<&'static str>,
    /// A name that is excluded at any depth.
    pub exclude: Option<&'static str>,
    pub accepts: bool,
    pub keep: usize,
}

impl Task {
    pub fn id(&self) -> Option<&str> {
        self.job.as_ref().map(|(id, _)| id.as_str())
    }

    pub fn source_of(&self, path: &str) -> Option<&'static str> {
        self.paths.iter().copied().filter(|source| is_in(path, source)).max()
    }

    pub fn covers(&self, path: &str) -> bool {
        let is_excluded = |source: &str| self.exclude.is_some_and(|name| path[source.len()..].contains(name));
        self.source_of(path).is_some_and(|source| !is_excluded(source))
    }
}

pub struct Restored {
    pub files: Files,
    /// Whether it has claimed to be the last state, whole.
    pub is_whole: bool,
    /// The paths that it has listed as older, torn or missing.
    pub listed: Vec<String>,
}

/// Backups are numbered in their order.
pub trait Product {
    /// None of these may change what comes back.
    fn meet(&mut self, _: Mishap) {}

    /// Whether a file can be made to change exactly while it is read, and a night takes a day.
    const IS_SIMULATED: bool;
    /// Follows the status until it is safe, or tells the user to fix a job's source and run that job.
    fn follow_advice(&mut self) -> Option<Task> {
        None
    }
    fn set_jobs(&mut self, jobs: &[Task]);
    /// A job also applies its retention.
    fn back_up(&mut self, task: &Task, world: &World, day: u64);
    /// A copy of the machine runs a job. Its snapshots get no numbers, and it checks that they stay.
    fn run_clone(&mut self, job: &Task, world: &World);
    fn rename_host(&mut self);
    fn set_store_away(&mut self, is_away: bool);
    fn listed(&mut self) -> BTreeSet<usize>;
    fn restore(&mut self, before: Option<usize>) -> Restored;
    /// Restores with only the store that is away.
    fn restore_from_drawer(&mut self) -> Restored;
    /// Recovers on a new machine with these files. Its jobs must wait for the restore, and no longer.
    fn recover(&mut self, fresh: &World) -> Restored;
}

/// What happens to a machine and its stores, and not to its files.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    NewKey,
    /// Another machine tries a recovery with its own passphrase, and then shares the stores.
    SecondMachine,
    LostStore,
    /// The next loss of the machine takes a store too.
    Fire,
    /// The next machine has another home.
    OtherUser,
}
