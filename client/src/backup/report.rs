//! Counts and problems of one run, shared by its stages, and passed on as events.

use super::Options;
use crate::files::Stat;
use crate::files::source::join;
use crate::format::{SnapshotInfo, SnapshotStats, UnreadablePath};
use crate::progress::{Change, Event, Progress};
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// Shared by the stages; no lock is held across an await, nor while an event is passed on.
pub struct Report {
    progress: Arc<dyn Progress>,
    /// Paths that were asked for.
    asked: BTreeSet<Vec<u8>>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    stats: SnapshotStats,
    unreadable: Vec<UnreadablePath>,
    /// Listed before the run began.
    known: BTreeSet<Vec<u8>>,
    /// Bytes of the description that are taken.
    room: usize,
    degraded_packs: u64,
    thinned: BTreeSet<Vec<u8>>,
}

/// Paths that could not be read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Gaps {
    /// How many.
    pub count: u64,
    /// Those that are listed.
    pub listed: Vec<UnreadablePath>,
}

impl Report {
    /// Nothing has happened yet, but some paths may be known to be missing.
    pub fn new(progress: Arc<dyn Progress>, options: &Options) -> Self {
        let mut inner = Inner::default();
        inner.stats.unreadable = options.gaps.count;
        for UnreadablePath { path, why } in &options.gaps.listed {
            SnapshotInfo::note_unreadable(&mut inner.unreadable, &mut inner.room, path, why);
            inner.known.insert(path.clone());
        }
        // They stand in the same description, and what was asked for comes first.
        inner.room += options.paths.iter().map(|path| path.len() + 8).sum::<usize>();
        Report { progress, asked: options.paths.iter().cloned().collect(), inner: Mutex::new(inner) }
    }
    /// Sets the paths that are scanned, which a summary may stand for. A copy never meets the gaps
    /// of its original, so each error of a copy is a further loss.
    pub(super) fn for_targets(self, targets: &[Vec<u8>], is_copy: bool) -> Self {
        if is_copy {
            self.lock().known.clear();
        }
        Report { asked: targets.iter().cloned().collect(), ..self }
    }
    /// Whether a path was asked for, or leads to one that was.
    fn is_needed(&self, path: &[u8]) -> bool {
        let dir = join(path, b"");
        self.asked.contains(path)
            || self.asked.range(dir.clone()..).next().is_some_and(|next| next.starts_with(&dir))
    }
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no holder of this lock panics")
    }
    /// Changes the counts.
    pub fn count(&self, change: impl FnOnce(&mut SnapshotStats)) {
        change(&mut self.lock().stats);
    }
    /// Passes an event on.
    pub fn event(&self, event: Event<'_>) {
        self.progress.event(event);
    }
    /// A path cannot be read; the run goes on without it.
    pub fn unreadable(&self, path: &[u8], why: &io::Error) {
        // What was found in a directory and is gone since was removed. Only what was asked for is missed.
        if why.kind() == io::ErrorKind::NotFound && !self.is_needed(path) {
            let above = (0..path.len()).filter(|end| path[*end] == b'/').map(|end| &path[..end.max(1)]);
            let of = above.filter_map(|dir| self.asked.get(dir));
            self.lock().thinned.extend(of.cloned());
            return self.progress.event(Event::Gone { path });
        }
        let why = why.to_string();
        let mut inner = self.lock();
        let Inner { stats, unreadable, room, known, .. } = &mut *inner;
        if known.contains(path) {
            return;
        }
        stats.unreadable = stats.unreadable.saturating_add(1);
        SnapshotInfo::note_unreadable(unreadable, room, path, &why);
        drop(inner);
        self.progress.event(Event::Problem { path, why: &why });
    }
    /// What was asked for and has lost something since it was found.
    pub fn thinned(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.lock().thinned)
    }
    /// A file is in the tree.
    pub fn file_done(&self, path: &[u8], bytes: u64, change: Change) {
        self.count(|stats| {
            stats.total_files += 1;
            stats.total_bytes += bytes;
            match change {
                Change::New => stats.files_new += 1,
                Change::Changed => stats.files_changed += 1,
                Change::Unmodified => stats.files_unmodified += 1,
            }
        });
        self.progress.event(Event::FileDone { path, bytes, change });
    }
    /// The scan met something.
    pub fn found(&self, stat: &Stat) {
        match stat.fingerprint() {
            Some(file) => self.progress.event(Event::Found { bytes: file.size }),
            None => self.count(|stats| stats.others += 1),
        }
    }
    /// A pack is durable and committed.
    pub fn stored(&self, bytes: u64, sent: u64, degraded: bool) {
        let mut inner = self.lock();
        inner.stats.bytes_packed += bytes;
        inner.stats.bytes_sent += sent;
        inner.degraded_packs += u64::from(degraded);
        drop(inner);
        self.progress.event(Event::Stored { bytes, sent, degraded });
    }
    /// Bytes of the packs that are durable and committed.
    pub fn stored_bytes(&self) -> u64 {
        self.lock().stats.bytes_packed
    }
    /// Everything at the end: counts, problems, degraded packs.
    pub fn close(&self) -> (SnapshotStats, Vec<UnreadablePath>, u64) {
        let mut inner = self.lock();
        (inner.stats, std::mem::take(&mut inner.unreadable), inner.degraded_packs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: mail that was read meanwhile had nearly every run end as one that could not read all.
    #[test]
    fn what_is_gone_since_it_was_found_is_missed_by_nobody() {
        let options = Options { paths: vec![b"/srv/a".to_vec()], ..Options::default() };
        let report = Report::new(Arc::new(crate::progress::Silent), &options);
        for path in [&b"/srv/a/tmp"[..], b"/sr", b"/srv/a", b"/srv"] {
            report.unreadable(path, &io::ErrorKind::NotFound.into());
        }
        report.unreadable(b"/srv/a/shut", &io::ErrorKind::PermissionDenied.into());
        assert_eq!(report.close().0.unreadable, 3);
    }
}
