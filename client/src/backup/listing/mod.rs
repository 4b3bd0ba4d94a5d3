//! Lists the source's directories in parallel, and delivers their pages depth first and in name order.
//! It needs neither keys nor the cluster, so it can start while the passphrase is hashed.
//!
//! Directories are listed in the order in which they will be needed, and only so far ahead that memory
//! stays bounded.

mod directory;

pub(crate) use directory::{Found, Page};

use super::Options;
use crate::budget::Budget;
use crate::files::Source;
use crate::spawn::spawned;
use directory::{Lister, Outcome, Work};
use farshore_core::host::Host;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// Directories per job. A thread handoff costs more than listing a small one.
const BATCH_DIRS: usize = 16;
/// Jobs at once, however few the processors. On a file server they mostly wait.
const JOBS_MIN: usize = 4;
/// Entries listed ahead. Each takes about 400 bytes.
const AHEAD_ENTRIES: usize = 4_096;
/// The same until the scan starts, when no other stage holds memory yet. The directories next to the
/// one that is needed may always go up to this. Otherwise distant ones could use up the limit, and
/// the near ones would be listed one by one.
const AHEAD_ENTRIES_MAX: usize = 32_768;
/// Pages are delivered in groups of about this many entries.
const GROUP_ENTRIES: usize = 512;

/// The position of a page in the walk. That of a subdirectory starts with that of its directory.
type Position = Vec<u64>;
/// What became of each piece of a job.
type Outcomes = Vec<(Position, Outcome)>;

/// The pages of a running walk. Dropping it ends the walk.
pub(crate) struct Pages {
    groups: Receiver<Vec<Page>>,
    group: VecDeque<Page>,
    /// Nothing was looked at before this time, in Unix milliseconds.
    pub began_ms: u64,
    task: Option<BoxFuture<'static, ()>>,
}

impl Pages {
    /// Starts to list what a backup with these options saves.
    pub fn start(host: &Host, source: Arc<dyn Source>, options: &Options) -> Self {
        let began_ms = host.clock.now_ms();
        let (out, groups) = mpsc::channel(1);
        let root = Work::root(super::targets(&*source, options));
        let lister = Lister::new(source, options.rules.clone());
        let walk = Walk::new(lister, root, Budget::of(&*host.compute));
        Pages { groups, group: VecDeque::new(), began_ms, task: Some(spawned(walk.run(out))) }
    }

    /// The first page has only the root directory. A directory's first page follows its entry.
    pub async fn next(&mut self) -> Option<Page> {
        if self.group.is_empty() {
            match self.groups.recv().await {
                Some(group) => self.group = group.into(),
                // That passes a panic on.
                None => self.task.take()?.await,
            }
        }
        self.group.pop_front()
    }
}

struct Walk {
    lister: Arc<Lister>,
    jobs_max: usize,
    /// All known pages that are not delivered yet; `None` until one is listed.
    pages: BTreeMap<Position, Option<Page>>,
    /// The entries in those.
    entries: usize,
    groups_sent: u64,
    waiting: BTreeMap<Position, Work>,
    /// What the source lists only when it is needed.
    deferred: BTreeMap<Position, Work>,
}

impl Walk {
    fn new(lister: Lister, root: Work, budget: Budget) -> Self {
        Walk {
            lister: Arc::new(lister),
            jobs_max: budget.jobs().max(JOBS_MIN),
            pages: BTreeMap::from([(Position::new(), None)]),
            entries: 0,
            groups_sent: 0,
            waiting: BTreeMap::from([(Position::new(), root)]),
            deferred: BTreeMap::new(),
        }
    }

    async fn run(mut self, out: Sender<Vec<Page>>) {
        let mut jobs = FuturesUnordered::new();
        loop {
            while let Some((batch, is_needed)) = self.next_batch(jobs.len()) {
                let lister = self.lister.clone();
                jobs.push(spawned(async move { lister.list(batch, is_needed).await }));
            }
            let is_ready = self.pages.first_key_value().is_some_and(|(_, page)| page.is_some());
            tokio::select! {
                biased;
                Ok(permit) = out.reserve(), if is_ready => permit.send(self.take_group()),
                Some(outcomes) = jobs.next() => self.record(outcomes),
                else => return,
            }
        }
    }

    /// The next job's work, and whether its first piece is the page that is delivered next.
    fn next_batch(&mut self, running: usize) -> Option<(Vec<(Position, Work)>, bool)> {
        let (needed, _) = self.pages.first_key_value()?;
        if let Some(deferred) = self.deferred.remove_entry(needed) {
            return Some((vec![deferred], true));
        }
        let is_needed = self.waiting.first_key_value()?.0 == needed;
        // The first group waits in the channel.
        let ahead = if self.groups_sent > 1 { AHEAD_ENTRIES } else { AHEAD_ENTRIES_MAX };
        let count = match is_needed {
            true if self.entries >= AHEAD_ENTRIES_MAX => 1,
            false if self.entries >= ahead || running >= self.jobs_max => return None,
            _ => BATCH_DIRS,
        };
        Some((std::iter::from_fn(|| self.waiting.pop_first()).take(count).collect(), is_needed))
    }

    fn record(&mut self, outcomes: Outcomes) {
        for (position, outcome) in outcomes {
            match outcome {
                Outcome::Deferred(work) => _ = self.deferred.insert(position, *work),
                Outcome::Listed(page, following) => {
                    self.entries += 1 + page.found.len();
                    self.pages.insert(position, Some(page));
                    self.pages.extend(following.iter().map(|(position, _)| (position.clone(), None)));
                    self.waiting.extend(following);
                }
            }
        }
    }

    fn take_group(&mut self) -> Vec<Page> {
        let mut group = Vec::new();
        let before = self.entries;
        while before - self.entries < GROUP_ENTRIES
            && let Some(page) = self
                .pages
                .first_entry()
                .filter(|first| first.get().is_some())
                .and_then(|first| first.remove())
        {
            self.entries -= 1 + page.found.len();
            group.push(page);
        }
        self.groups_sent += 1;
        group
    }
}
