//! The statistics and problems of one backup. The stages record them here, and they are forwarded
//! as progress events.

use super::Options;
use super::encryption::Observer;
use super::incomplete::{Found, IncompletePaths};
use crate::backup::rules::Rule;
use crate::files::accounts::{AccountId, in_acls};
use crate::files::source::join;
use crate::files::{Meta, Stat};
use crate::format::{SnapshotInfo, SnapshotStats, UnreadablePath};
use crate::paths::{BoundedPaths, is_within};
use crate::progress::{Change, Event, Progress};
use farshore_core::id::sum_parts;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// Space in a scope for the paths that were left out.
pub(crate) const LEFT_OUT_BYTES_MAX: usize = 64 << 10;

/// Shared by the stages. No lock is held across an await or while an event is delivered.
pub(crate) struct Report {
    progress: Arc<dyn Progress>,
    /// The requested paths.
    requested: BTreeSet<Vec<u8>>,
    inner: Mutex<Inner>,
    pub(super) encryption: Observer,
    incomplete: Option<Arc<IncompletePaths>>,
}

#[derive(Default)]
struct Inner {
    stats: SnapshotStats,
    unreadable: Vec<UnreadablePath>,
    /// Paths that were listed as unreadable before the backup began.
    known: BTreeSet<Vec<u8>>,
    /// Bytes of the snapshot description already in use.
    used_bytes: usize,
    degraded_packs: u64,
    shrunk: BTreeSet<Vec<u8>>,
    /// The files and the bytes that were saved at or below some paths.
    watched: Vec<(Vec<u8>, [u64; 2])>,
    left_out: BoundedPaths,
    /// The rule for each of those paths, by its checksum.
    rules: BTreeMap<[u8; 8], Rule>,
    acl_accounts: BTreeSet<AccountId>,
}

/// Paths that could not be read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Gaps {
    /// The total number of such paths.
    pub count: u64,
    /// The subset that the snapshot lists by name.
    pub listed: Vec<UnreadablePath>,
}

impl Report {
    /// Creates a report that starts with the gaps in `options`.
    pub fn new(progress: Arc<dyn Progress>, options: &Options) -> Self {
        let mut inner = Inner::default();
        inner.stats.unreadable = options.gaps.count;
        for UnreadablePath { path, why } in &options.gaps.listed {
            SnapshotInfo::note_unreadable(&mut inner.unreadable, &mut inner.used_bytes, path, why);
            inner.known.insert(path.clone());
        }
        // The requested paths share the description's size limit, and take priority.
        inner.used_bytes += options.paths.iter().map(|path| path.len() + 8).sum::<usize>();
        Report {
            progress,
            requested: options.paths.iter().cloned().collect(),
            inner: Mutex::new(inner),
            encryption: Observer::default(),
            incomplete: None,
        }
    }
    /// Sets the scanned paths, which the snapshot may record only as a summary. A copy never
    /// encounters the gaps of its original, so each of its errors counts as a new loss.
    pub(super) fn for_targets(self, targets: &[Vec<u8>], is_copy: bool) -> Self {
        if is_copy {
            self.lock().known.clear();
        }
        Report { requested: targets.iter().cloned().collect(), ..self }
    }
    /// Lists the unreadable and changing paths there, in place of those of an earlier attempt.
    pub(super) fn collect_into(&mut self, paths: &Arc<IncompletePaths>) {
        *paths.found() = Found::default();
        self.incomplete = Some(paths.clone());
    }
    /// Whether there are unreadable or changing paths, and the user has accepted them all.
    pub(super) fn accepts_all(&self, stats: &SnapshotStats) -> bool {
        let accepted = self.incomplete.as_ref().map_or(0, |paths| paths.found().accepted);
        accepted > 0 && accepted == stats.unreadable.saturating_add(stats.inconsistent)
    }
    pub(super) fn watch<'a>(&self, paths: impl Iterator<Item = &'a Vec<u8>>) {
        self.lock().watched = paths.map(|path| (path.clone(), [0; 2])).collect();
    }
    /// The files and the bytes that were saved at or below a watched path.
    pub(super) fn amount(&self, path: &[u8]) -> [u64; 2] {
        self.lock().watched.iter().find(|(watched, _)| watched == path).map_or([0; 2], |(_, amount)| *amount)
    }
    /// Records a path that a rule other than a pattern leaves out.
    pub(super) fn left_out(&self, path: Vec<u8>, rule: Rule) {
        let mut inner = self.lock();
        inner.rules.insert(sum_parts(&[&path]), rule);
        inner.left_out.add(path, LEFT_OUT_BYTES_MAX);
    }
    /// The rule that has left out exactly this path, or its contents.
    pub(super) fn rule_at(&self, path: &[u8]) -> Option<Rule> {
        self.lock().rules.get(&sum_parts(&[path])).cloned()
    }
    /// The paths that were left out, and the directories that have more of them than fit.
    pub(super) fn list_left_out(&self) -> [Vec<Vec<u8>>; 2] {
        [false, true].map(|merged| self.lock().left_out.list(merged))
    }
    /// Records a path that no file system snapshot has covered. False if no file was saved from it.
    pub(super) fn note_live(&self, path: &[u8]) -> bool {
        let has_files = self.lock().watched.iter().all(|(watched, [files, _])| watched != path || *files > 0);
        if let Some(paths) = self.incomplete.as_ref()
            && has_files
        {
            paths.note(path, Some("not from a file system snapshot, only live"));
        }
        has_files
    }
    pub(super) fn note_acls(&self, meta: &Meta) {
        in_acls(meta).for_each(|account| _ = self.lock().acl_accounts.insert(account));
    }
    /// The users and groups that the saved ACLs refer to.
    pub(super) fn take_acl_accounts(&self) -> BTreeSet<AccountId> {
        std::mem::take(&mut self.lock().acl_accounts)
    }
    /// Records a file that changed while it was read.
    pub(super) fn inconsistent(&self, path: &[u8]) {
        self.count(|stats| stats.inconsistent += 1);
        self.incomplete.iter().for_each(|paths| paths.note(path, None));
    }
    /// Whether a path was requested, or is an ancestor of a requested one.
    fn is_needed(&self, path: &[u8]) -> bool {
        let dir = join(path, b"");
        self.requested.contains(path)
            || self.requested.range(dir.clone()..).next().is_some_and(|next| next.starts_with(&dir))
    }
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("lock poisoned")
    }
    /// Updates the statistics.
    pub fn count(&self, change: impl FnOnce(&mut SnapshotStats)) {
        change(&mut self.lock().stats);
    }
    /// Forwards a progress event.
    pub(crate) fn event(&self, event: Event<'_>) {
        self.progress.event(event);
    }
    /// Records an unreadable path. The backup continues without it.
    pub fn unreadable(&self, path: &[u8], why: &io::Error) {
        // An entry that vanished after it was listed was simply deleted. That is an error only for
        // a requested path.
        if why.kind() == io::ErrorKind::NotFound && !self.is_needed(path) {
            let above = (0..path.len()).filter(|end| path[*end] == b'/').map(|end| &path[..end.max(1)]);
            let of = above.filter_map(|dir| self.requested.get(dir));
            self.lock().shrunk.extend(of.cloned());
            return self.progress.event(Event::Gone { path });
        }
        let why = &why.to_string();
        let mut inner = self.lock();
        let Inner { stats, unreadable, used_bytes, known, .. } = &mut *inner;
        if known.contains(path) {
            return;
        }
        stats.unreadable = stats.unreadable.saturating_add(1);
        SnapshotInfo::note_unreadable(unreadable, used_bytes, path, why);
        drop(inner);
        self.incomplete.iter().for_each(|paths| paths.note(path, Some(why)));
        self.progress.event(Event::Problem { path, why });
    }
    /// Takes the requested paths below which an entry vanished during the backup.
    pub(crate) fn take_shrunk_paths(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.lock().shrunk)
    }
    /// Records a file that was added to the tree.
    pub(crate) fn file_done(&self, path: &[u8], bytes: u64, change: Change) {
        self.count(|stats| {
            stats.total_files += 1;
            stats.total_bytes += bytes;
            match change {
                Change::New => stats.files_new += 1,
                Change::Changed => stats.files_changed += 1,
                Change::Unmodified => stats.files_unmodified += 1,
            }
        });
        for (_, amount) in self.lock().watched.iter_mut().filter(|(dir, _)| is_within(path, dir)) {
            *amount = [amount[0] + 1, amount[1] + bytes];
        }
        self.encryption.file_done(path, bytes, change);
        self.progress.event(Event::FileDone { path, bytes, change });
    }
    /// Records an entry that the scan found.
    pub(crate) fn found(&self, stat: &Stat) {
        match stat.fingerprint() {
            Some(file) => self.progress.event(Event::Found { bytes: file.size }),
            None => self.count(|stats| stats.others += 1),
        }
    }
    /// Records a pack that is durable and committed.
    pub fn stored(&self, bytes: u64, sent: u64, degraded: bool) {
        let mut inner = self.lock();
        inner.stats.bytes_packed += bytes;
        inner.stats.bytes_sent += sent;
        inner.degraded_packs += u64::from(degraded);
        drop(inner);
        self.progress.event(Event::Stored { bytes, sent, degraded });
    }
    /// Bytes of the packs that are durable and committed.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.lock().stats.bytes_packed
    }
    /// Returns the final statistics, the unreadable paths and the number of degraded packs.
    pub(crate) fn close(&self) -> (SnapshotStats, Vec<UnreadablePath>, u64) {
        let mut inner = self.lock();
        (inner.stats, std::mem::take(&mut inner.unreadable), inner.degraded_packs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files that are deleted during a backup, as in a mail spool, must not make it count as
    /// incomplete.
    #[test]
    fn a_vanished_path_is_an_error_only_if_it_was_requested() {
        let options = Options { paths: vec![b"/srv/a".to_vec()], ..Options::default() };
        let report = Report::new(Arc::new(crate::progress::Silent), &options);
        for path in [&b"/srv/a/tmp"[..], b"/sr", b"/srv/a", b"/srv"] {
            report.unreadable(path, &io::ErrorKind::NotFound.into());
        }
        report.unreadable(b"/srv/a/shut", &io::ErrorKind::PermissionDenied.into());
        assert_eq!(report.close().0.unreadable, 3);
    }
}
