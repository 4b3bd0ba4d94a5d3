//! Listing local directories. Small ones share a job, and the pages of a large one are read in
//! parallel. On a slow file system every job is small, so that many calls wait at once.

use super::attributes::AttributeErrors;
use super::threads::Threads;
use super::{Names, OpenDir, Requested, stat_entry, stat_path};
use crate::files::mounts::is_snapshot_name;
use crate::files::source::join;
use crate::files::syscalls::{self, is_native, retry};
use crate::files::{Listed, Listing, Stat};
use async_trait::async_trait;
use farshore_core::host::{Compute, compute};
use futures_util::future::join_all;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::vec::IntoIter;
use tokio::sync::oneshot;

/// Directory entries to stat per job.
const PAGE_ENTRIES: usize = 256;
/// The same on a slow file system.
const SLOW_PAGE_ENTRIES: usize = 8;
/// Pages of one directory that are read at once there.
const SLOW_PAGES: usize = 32;
/// A larger directory is not listed ahead. All its names stay in memory while it is open, and a
/// million take tens of MiB.
const AHEAD_NAMES_MAX: usize = 2_048;
/// Opening and reading a directory costs about as much as this many entries.
const ENTRIES_PER_DIR: usize = 3;

/// What listing needs of the source.
#[derive(Clone)]
pub(super) struct Lister {
    pub threads: Arc<Threads>,
    pub names: Arc<Names>,
    pub requested: Arc<Requested>,
    pub attribute_errors: Arc<AttributeErrors>,
}

impl Lister {
    /// Lists a directory, unless it has more than `names_max` entries.
    pub async fn list(&self, path: Vec<u8>, names_max: usize) -> io::Result<Option<Box<dyn Listing>>> {
        let this = self.clone();
        compute(&*self.threads, move || this.open(path, names_max)).await
    }

    /// Lists those of the directories that are small and readable.
    pub(crate) async fn list_small(&self, paths: &[Vec<u8>]) -> Vec<Option<Box<dyn Listing>>> {
        let job = |paths: &[Vec<u8>]| {
            let this = self.clone();
            let paths = paths.to_vec();
            let open =
                move || Vec::from_iter(paths.into_iter().map(|path| this.open(path, AHEAD_NAMES_MAX).ok()?));
            compute(&*self.threads, open)
        };
        let per_job = if self.threads.is_slow() { 1 } else { paths.len().max(1) };
        let jobs = Vec::from_iter(paths.chunks(per_job).map(job));
        join_all(jobs).await.into_iter().flatten().collect()
    }

    /// Most directories have one page, which then takes no second trip to another thread.
    fn open(&self, path: Vec<u8>, names_max: usize) -> io::Result<Option<Box<dyn Listing>>> {
        let live = self.requested.resolve(&path)?;
        let dir = OpenDir::new(&self.requested.view().to_read(live.clone())?)?;
        let has_starts = self.requested.view().has_starts_in(&live);
        let page_entries = self.page_entries();
        self.threads.timed(|| match retry(|| syscalls::names_up_to(&dir.fd, names_max)) {
            Ok(Some(mut names)) => {
                names.retain(|name| !is_snapshot_name(name));
                let entries = Entries { dir, path, live, has_starts, lister: self.clone() };
                let mut left = names.into_iter();
                let first = entries.describe(left.by_ref().take(page_entries).collect());
                let count = ENTRIES_PER_DIR + first.len() + left.len() / PAGE_ENTRIES;
                // A directory that is done needs no descriptor.
                let rest = (left.len() > 0).then(|| (Arc::new(entries), left));
                (
                    Ok(Some(
                        Box::new(RealListing { first, rest, ahead: VecDeque::new() }) as Box<dyn Listing>
                    )),
                    count,
                )
            }
            Ok(None) => (Ok(None), names_max),
            Err(error) => (Err(error.into()), ENTRIES_PER_DIR),
        })
    }

    fn page_entries(&self) -> usize {
        if self.threads.is_slow() { SLOW_PAGE_ENTRIES } else { PAGE_ENTRIES }
    }
}

struct RealListing {
    first: Vec<Listed>,
    rest: Option<(Arc<Entries>, IntoIter<Vec<u8>>)>,
    /// The next pages, which are read while the caller works on the current one.
    ahead: VecDeque<oneshot::Receiver<Vec<Listed>>>,
}

impl RealListing {
    fn start_pages(&mut self) {
        let Some((entries, left)) = &mut self.rest else { return };
        let threads = &entries.lister.threads;
        let pages_max = if threads.is_slow() { SLOW_PAGES } else { threads.width().clamp(2, SLOW_PAGES) };
        while self.ahead.len() < pages_max && left.len() > 0 {
            let page = Vec::from_iter(left.by_ref().take(entries.lister.page_entries()));
            let entries = entries.clone();
            let count = page.len();
            let (send, receive) = oneshot::channel();
            let describe = move || entries.lister.threads.timed(|| (entries.describe(page), count));
            // The receiver is gone if the backup was cancelled.
            threads.submit(Box::new(move || drop(send.send(describe()))));
            self.ahead.push_back(receive);
        }
    }
}

#[async_trait]
impl Listing for RealListing {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        self.start_pages();
        if !self.first.is_empty() {
            return Ok(std::mem::take(&mut self.first));
        }
        let Some(page) = self.ahead.pop_front() else { return Ok(Vec::new()) };
        page.await.map_err(|_| io::Error::other("the task listing it was stopped"))
    }
}

/// Stats the entries of one directory.
struct Entries {
    dir: OpenDir,
    /// The path under which the directory was requested.
    path: Vec<u8>,
    /// The same without links.
    live: Vec<u8>,
    /// Whether a mount or a snapshot begins at one of the entries.
    has_starts: bool,
    lister: Lister,
}

impl Entries {
    fn describe(&self, page: Vec<Vec<u8>>) -> Vec<Listed> {
        let mut page: Vec<Listed> =
            page.into_iter().map(|name| Listed { stat: self.stat(&name), name }).collect();
        if page.iter().any(|listed| is_not_found(&listed.stat)) && !is_native(&self.dir.fd) {
            self.confirm_removals(&mut page);
        }
        page
    }

    fn stat(&self, name: &[u8]) -> io::Result<Stat> {
        let view = self.lister.requested.view();
        let live = self.has_starts.then(|| join(&self.live, name));
        if let Some(mount) = live.as_ref().and_then(|live| view.unexamined(live, &self.dir.fd)) {
            return Err(io::Error::other(mount));
        }
        let (stat, lost) = match live.filter(|live| view.is_redirected(live)) {
            Some(live) => stat_path(&view.to_stat(live), &self.lister.names)?,
            None => stat_entry(&self.dir, name, &self.lister.names)?,
        };
        if lost.is_some() {
            self.lister.attribute_errors.set(&join(&self.path, name), lost);
        }
        view.as_live(stat, || join(&self.live, name))
    }

    /// A share with the wrong character set lists names that it cannot look up. Those files were
    /// not removed, so they must be reported.
    fn confirm_removals(&self, page: &mut [Listed]) {
        let Ok(names) = syscalls::names(&self.dir.fd) else { return };
        let missing = page.iter_mut().filter(|listed| is_not_found(&listed.stat));
        for listed in missing.filter(|listed| names.binary_search(&listed.name).is_ok()) {
            let unreachable =
                |error| io::Error::other(format!("it is listed but cannot be looked up: {error}"));
            listed.stat = self.stat(&listed.name).map_err(unreachable);
        }
    }
}

fn is_not_found(stat: &io::Result<Stat>) -> bool {
    stat.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
