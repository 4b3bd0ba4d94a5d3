//! Detects changes below a set of paths. The only user of the `notify` crate.

use super::config::Watch;
use super::turns::STALLED;
use farshore_client::files::own;
use farshore_client::sources::Sources;
use farshore_client::system::unread_mounts;
use notify::{ErrorKind, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Tracks the changes that no backup has covered yet.
pub(crate) struct Changes {
    paths: Vec<PathBuf>,
    /// Changes below these paths are ignored.
    ignored: Vec<PathBuf>,
    sources: Sources,
    quiet: Duration,
    at_most: Duration,
    /// Interval between rescans. Notifications miss anything that is mounted over a path or
    /// replaces a directory.
    rescan_interval: Duration,
    /// `None` if notifications are unavailable. The paths are then polled.
    notifications: Option<Notifications>,
    /// When the watches were last registered. `None` before the first backup, which sees
    /// everything.
    registered_at: Option<Instant>,
    /// Times of the first and the last change that is not backed up.
    pending: Option<(Instant, Instant)>,
    /// When to rescan even without a notification.
    next_scan: Instant,
}

/// A file system watcher with its notification channel.
struct Notifications {
    changes: mpsc::Receiver<()>,
    /// Set when a directory could not be watched. It may be readable by the next backup.
    has_gaps: Arc<AtomicBool>,
    _watcher: RecommendedWatcher,
}

impl Notifications {
    /// Registers watches, which walks every directory.
    fn of(paths: &[PathBuf], ignored: Vec<PathBuf>, unread: &[PathBuf]) -> Option<Self> {
        let (sender, changes) = mpsc::channel(1);
        let sources = paths.to_vec();
        let has_gaps = Arc::new(AtomicBool::new(false));
        let has_failed = has_gaps.clone();
        let notice = move |event: notify::Result<notify::Event>| {
            has_failed.fetch_or(event.is_err(), Ordering::Relaxed);
            let is_ignored = |path: &PathBuf| {
                ignored.iter().any(|dir| path.starts_with(dir)) || is_left_out(path, &sources)
            };
            // Ignore reads, which every backup causes. An error, or an event without a path, means
            // that events were lost.
            let is_nothing = event.is_ok_and(|event| {
                matches!(event.kind, EventKind::Access(_))
                    || (!event.paths.is_empty() && event.paths.iter().all(is_ignored))
            });
            if !is_nothing {
                // A full channel already holds a notification.
                let _ = sender.try_send(());
            }
        };
        // A symlink is backed up as a link, and its target could be the whole file system.
        let config = notify::Config::default().with_follow_symlinks(false);
        let watcher = RecommendedWatcher::new(notice, config).and_then(|mut watcher| {
            paths.iter().try_for_each(|path| watch_around(path, unread, &mut watcher))?;
            Ok(watcher)
        });
        let watcher = watcher.inspect_err(|error| {
            let advice = if is_full(error) { "; raise fs.inotify.max_user_watches" } else { "" };
            tracing::warn!(%error, "cannot watch for changes, polling instead{advice}");
        });
        Some(Notifications { changes, has_gaps, _watcher: watcher.ok()? })
    }
}

/// Whether a path lies in a store or a cluster's state, which every backup writes to.
fn is_left_out(path: &Path, sources: &[PathBuf]) -> bool {
    let nearest = sources.iter().filter(|source| path.starts_with(source)).max();
    nearest.is_some_and(|source| {
        path.ancestors().take_while(|inner| inner != source).any(|inner| own::is_left_out(inner, source))
    })
}

/// Watches a path without touching the `unread` mounts. A directory that is created beside one is watched from
/// the next rescan on.
fn watch_around(path: &Path, unread: &[PathBuf], watcher: &mut RecommendedWatcher) -> notify::Result<()> {
    if !unread.iter().any(|point| point.starts_with(path)) {
        // This skips the subdirectories that cannot be read.
        return watcher.watch(path, RecursiveMode::Recursive);
    }
    watcher.watch(path, RecursiveMode::NonRecursive)?;
    let dirs =
        std::fs::read_dir(path)?.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    for dir in dirs.map(|entry| entry.path()).filter(|dir| !unread.contains(dir)) {
        match watch_around(&dir, unread, watcher) {
            Err(error) if is_full(&error) => return Err(error),
            Err(error) => tracing::info!(%error, dir = %dir.display(), "cannot watch this directory"),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Whether the system's limit on watches is reached.
fn is_full(error: &notify::Error) -> bool {
    matches!(error.kind, ErrorKind::MaxFilesWatch)
}

impl Changes {
    /// Tracks `paths` from the first backup on, ignoring `ignored` and rescanning every
    /// `rescan_interval`. Earlier changes are unknown, so a backup is pending from the start.
    pub(crate) fn new(
        paths: &[PathBuf],
        ignored: Vec<PathBuf>,
        watch: &Watch,
        rescan_interval: Duration,
    ) -> Self {
        let now = Instant::now();
        let Watch { quiet, at_most } = *watch;
        let paths = paths.to_vec();
        let pending = Some((now, now));
        let next_scan = now + rescan_interval;
        Changes {
            paths,
            ignored,
            sources: Sources::default(),
            quiet,
            at_most,
            rescan_interval,
            notifications: None,
            registered_at: None,
            pending,
            next_scan,
        }
    }

    /// Stays out of the mounts that this backup does not read.
    pub(crate) fn within(self, sources: Sources) -> Self {
        Changes { sources, ..self }
    }

    /// Waits for the next change. Cancel-safe.
    pub(crate) async fn next(&mut self) {
        let notifications = match &mut self.notifications {
            Some(notifications) => notifications.changes.recv().await,
            None => None,
        };
        if notifications.is_none() {
            // No notification will come. `due` schedules the next poll.
            std::future::pending::<()>().await;
        }
        let now = Instant::now();
        self.pending = Some((self.pending.map_or(now, |(first, _)| first), now));
    }

    /// When to back up: after a quiet period, after `at_most` of continuous changes, or at the next
    /// rescan.
    pub(crate) fn due(&self) -> Instant {
        let due = self.pending.map(|(first, last)| (last + self.quiet).min(first + self.at_most));
        due.map_or(self.next_scan, |due| due.min(self.next_scan))
    }

    /// Clears the pending changes, because a backup is starting.
    pub(crate) async fn start_backup(&mut self) {
        let has_gaps =
            self.notifications.as_ref().is_some_and(|watched| watched.has_gaps.load(Ordering::Relaxed));
        let is_old =
            self.registered_at.is_none_or(|registered_at| registered_at.elapsed() >= self.rescan_interval);
        if has_gaps || is_old {
            let paths = self.paths.clone();
            let ignored = self.ignored.clone();
            let sources = self.sources.clone();
            let register = move || Notifications::of(&paths, ignored, &unread_mounts(sources));
            // On a hung mount, the backup goes on to hang too, and is then reported and ended.
            let notifications = tokio::time::timeout(STALLED, tokio::task::spawn_blocking(register)).await;
            // If registering fails, the old watcher still covers most paths.
            self.notifications =
                notifications.ok().and_then(Result::ok).flatten().or(self.notifications.take());
            self.registered_at = Some(Instant::now());
        }
        while self
            .notifications
            .as_mut()
            .is_some_and(|notifications| notifications.changes.try_recv().is_ok())
        {}
        self.pending = None;
        let rescan_interval = if self.notifications.is_some() {
            self.rescan_interval
        } else {
            self.rescan_interval.min(self.at_most)
        };
        self.next_scan = Instant::now() + rescan_interval;
    }

    /// Marks changes as pending again, because the backup failed.
    pub(crate) fn mark_pending(&mut self) {
        let now = Instant::now();
        self.pending.get_or_insert((now, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::testing::HANG_LIMIT;
    use futures_util::FutureExt;
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt};

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test(start_paused = true)]
    async fn paths_are_polled_without_notifications() {
        let watch = Watch { quiet: Duration::ZERO, at_most: Duration::from_secs(60) };
        let mut changes = Changes::new(&[PathBuf::from("/nowhere/at/all")], vec![], &watch, HOUR);
        for _ in 0..2 {
            changes.start_backup().await;
            let wait = changes.due().saturating_duration_since(Instant::now());
            assert!(wait > Duration::from_secs(50) && wait <= Duration::from_secs(60));
        }
    }

    #[tokio::test]
    async fn a_change_is_noticed_and_reading_is_none() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        std::fs::write(dir.path().join("sub/file"), "1").unwrap();
        let watch = Watch { quiet: Duration::from_millis(1), at_most: HOUR };
        let mut changes = Changes::new(&[dir.path().to_path_buf()], vec![], &watch, HOUR);
        let soon = |changes: &Changes| changes.due() < Instant::now() + HOUR / 2;
        assert!(soon(&changes), "earlier changes are unknown");
        changes.start_backup().await;
        std::fs::read(dir.path().join("sub/file")).unwrap();
        let read = tokio::time::timeout(Duration::from_millis(200), changes.next()).await;
        assert!(read.is_err() && !soon(&changes));
        std::fs::write(dir.path().join("sub/file"), "2").unwrap();
        changes.next().await;
        assert!(soon(&changes));
    }

    /// A link to `/` must not make the watcher walk `/proc`, and the agent's own files must not
    /// trigger backups.
    #[tokio::test]
    async fn link_targets_and_the_agents_own_files_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let ignored = dir.path().join("own");
        std::fs::create_dir(&ignored).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), dir.path().join("link")).unwrap();
        let watch = Watch { quiet: Duration::ZERO, at_most: HOUR };
        let mut changes = Changes::new(&[dir.path().to_path_buf()], vec![ignored.clone()], &watch, HOUR);
        changes.start_backup().await;
        std::fs::write(elsewhere.path().join("file"), "1").unwrap();
        std::fs::write(ignored.join("file"), "1").unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(200), changes.next()).await.is_err());
        std::fs::rename(ignored.join("file"), dir.path().join("file")).unwrap();
        tokio::time::timeout(HANG_LIMIT, changes.next()).await.unwrap();
    }

    #[tokio::test]
    async fn a_directory_that_may_not_be_read_ends_no_watch() {
        let dir = tempfile::tempdir().unwrap();
        let readable = ["a/b/c", "a/z", "d"].map(|name| dir.path().join(name));
        for path in &readable {
            std::fs::create_dir_all(path).unwrap();
        }
        let closed = dir.path().join("a/lost+found");
        std::fs::DirBuilder::new().mode(0o000).create(&closed).unwrap();
        let watch = Watch { quiet: Duration::ZERO, at_most: HOUR };
        for path in readable {
            let mut changes = Changes::new(&[dir.path().to_path_buf()], vec![], &watch, HOUR);
            changes.start_backup().await;
            assert!(changes.next().now_or_never().is_none(), "an unreadable directory is no change");
            std::fs::write(path.join("file"), "1").unwrap();
            tokio::time::timeout(HANG_LIMIT, changes.next()).await.unwrap();
        }
        let mut changes = Changes::new(&[dir.path().to_path_buf()], vec![], &watch, HOUR);
        changes.start_backup().await;
        std::fs::set_permissions(&closed, PermissionsExt::from_mode(0o700)).unwrap();
        tokio::time::timeout(HANG_LIMIT, changes.next()).await.unwrap();
        changes.start_backup().await;
        std::fs::write(closed.join("file"), "1").unwrap();
        tokio::time::timeout(HANG_LIMIT, changes.next()).await.expect("it is watched once it is readable");
    }

    /// A watch stays with the old directory, so it must be registered again.
    #[tokio::test]
    async fn a_directory_that_takes_the_place_of_another_is_watched_after_a_while() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("watched");
        std::fs::create_dir(&dir).unwrap();
        let watch = Watch { quiet: Duration::ZERO, at_most: HOUR };
        let rescan_interval = Duration::from_millis(20);
        let mut changes = Changes::new(std::slice::from_ref(&dir), vec![], &watch, rescan_interval);
        changes.start_backup().await;
        std::fs::rename(&dir, home.path().join("old")).unwrap();
        std::fs::create_dir(&dir).unwrap();
        changes.start_backup().await;
        assert!(changes.due() <= Instant::now() + rescan_interval, "a rescan is always scheduled");
        tokio::time::sleep(rescan_interval).await;
        changes.start_backup().await;
        std::fs::write(dir.join("file"), "1").unwrap();
        tokio::time::timeout(HANG_LIMIT, changes.next()).await.unwrap();
    }
}
