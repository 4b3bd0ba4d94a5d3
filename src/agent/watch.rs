//! Detects changes below a set of paths. The only user of the `notify` crate.

use super::config::Watch;
use notify::{ErrorKind, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Tracks the changes that no backup has covered yet.
pub struct Changes {
    paths: Vec<PathBuf>,
    /// Changes below these paths are ignored.
    own: Vec<PathBuf>,
    quiet: Duration,
    at_most: Duration,
    /// Interval between rescans. Notifications miss anything that is mounted over a path or
    /// replaces a directory.
    again: Duration,
    /// `None` if notifications are unavailable. The paths are then polled.
    told: Option<Told>,
    /// When the watches were last registered. `None` before the first backup, which sees
    /// everything.
    asked: Option<Instant>,
    /// Times of the first and the last change that is not backed up.
    open: Option<(Instant, Instant)>,
    /// When to rescan even without a notification.
    look: Instant,
}

/// A file system watcher with its notification channel.
struct Told {
    changes: mpsc::Receiver<()>,
    _watcher: RecommendedWatcher,
}

impl Told {
    /// Registers watches, which walks every directory.
    fn of(paths: &[PathBuf], own: Vec<PathBuf>) -> Option<Self> {
        let (tell, changes) = mpsc::channel(1);
        let notice = move |event: notify::Result<notify::Event>| {
            let is_own = |path: &PathBuf| own.iter().any(|dir| path.starts_with(dir));
            // Ignore reads, which every backup causes. An error, or an event without a path, means
            // that events were lost.
            let is_nothing = event.is_ok_and(|event| {
                matches!(event.kind, EventKind::Access(_))
                    || (!event.paths.is_empty() && event.paths.iter().all(is_own))
            });
            if !is_nothing {
                // A full channel already holds a notification.
                let _ = tell.try_send(());
            }
        };
        // A symlink is backed up as a link, and its target could be the whole file system.
        let config = notify::Config::default().with_follow_symlinks(false);
        let watcher = RecommendedWatcher::new(notice, config).and_then(|mut watcher| {
            let mut watch = |path: &Path| watcher.watch(path, RecursiveMode::Recursive);
            paths.iter().try_for_each(|path| watch_below(path, &mut watch))?;
            Ok(watcher)
        });
        let watcher = watcher.inspect_err(|error| {
            let advice = if is_full(error) { "; raise fs.inotify.max_user_watches" } else { "" };
            tracing::warn!(%error, "the system does not tell what changes, so it is looked for again and again{advice}");
        });
        Some(Told { changes, _watcher: watcher.ok()? })
    }
}

/// Watches a directory recursively. An unreadable or vanished subdirectory aborts the walk of
/// `watch`, so the subdirectories are then watched one by one.
fn watch_below(path: &Path, watch: &mut dyn FnMut(&Path) -> notify::Result<()>) -> notify::Result<()> {
    let Err(error) = watch(path) else { return Ok(()) };
    let inside = match std::fs::read_dir(path) {
        Ok(inside) if !is_full(&error) => inside.flatten(),
        _ => return Err(error),
    };
    for dir in inside.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        match watch_below(&dir.path(), watch) {
            Err(error) if is_full(&error) => return Err(error),
            Err(error) => tracing::info!(%error, dir = %dir.path().display(), "changes in it are not told"),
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
    /// Tracks `paths` from the first backup on, ignoring `own` and rescanning every
    /// `rescan_interval`. Earlier changes are unknown, so a backup is pending from the start.
    pub fn below(paths: &[PathBuf], own: Vec<PathBuf>, watch: &Watch, again: Duration) -> Self {
        let now = Instant::now();
        let Watch { quiet, at_most } = *watch;
        let (paths, open, look) = (paths.to_vec(), Some((now, now)), now + again);
        Changes { paths, own, quiet, at_most, again, told: None, asked: None, open, look }
    }

    /// Waits for the next change. Cancel-safe.
    pub async fn next(&mut self) {
        let told = match &mut self.told {
            Some(told) => told.changes.recv().await,
            None => None,
        };
        if told.is_none() {
            // No notification will come. `due` schedules the next poll.
            std::future::pending::<()>().await;
        }
        let now = Instant::now();
        self.open = Some((self.open.map_or(now, |(first, _)| first), now));
    }

    /// When to back up: after a quiet period, after `at_most` of continuous changes, or at the next
    /// rescan.
    pub fn due(&self) -> Instant {
        let due = self.open.map(|(first, last)| (last + self.quiet).min(first + self.at_most));
        due.map_or(self.look, |due| due.min(self.look))
    }

    /// Clears the pending changes, because a backup is starting.
    pub async fn taken(&mut self) {
        if self.asked.is_none_or(|asked| asked.elapsed() >= self.again) {
            let (paths, own) = (self.paths.clone(), self.own.clone());
            let told = tokio::task::spawn_blocking(move || Told::of(&paths, own)).await;
            // If registering fails, the old watcher still covers most paths.
            self.told = told.ok().flatten().or(self.told.take());
            self.asked = Some(Instant::now());
        }
        while self.told.as_mut().is_some_and(|told| told.changes.try_recv().is_ok()) {}
        self.open = None;
        let again = if self.told.is_some() { self.again } else { self.again.min(self.at_most) };
        self.look = Instant::now() + again;
    }

    /// Marks changes as pending again, because the backup failed.
    pub fn kept(&mut self) {
        let now = Instant::now();
        self.open.get_or_insert((now, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn without_anybody_who_tells_it_is_looked_again_and_again() {
        let watch = Watch { quiet: Duration::ZERO, at_most: Duration::from_secs(60) };
        let mut changes = Changes::below(&[PathBuf::from("/nowhere/at/all")], vec![], &watch, HOUR);
        for _ in 0..2 {
            changes.taken().await;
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
        let mut changes = Changes::below(&[dir.path().to_path_buf()], vec![], &watch, HOUR);
        let soon = |changes: &Changes| changes.due() < Instant::now() + HOUR / 2;
        assert!(soon(&changes), "nobody knows what has changed before");
        changes.taken().await;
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
    async fn what_a_link_leads_to_and_what_a_backup_leaves_is_no_change() {
        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let own = dir.path().join("own");
        std::fs::create_dir(&own).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), dir.path().join("link")).unwrap();
        let watch = Watch { quiet: Duration::ZERO, at_most: HOUR };
        let mut changes = Changes::below(&[dir.path().to_path_buf()], vec![own.clone()], &watch, HOUR);
        changes.taken().await;
        std::fs::write(elsewhere.path().join("file"), "1").unwrap();
        std::fs::write(own.join("file"), "1").unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(200), changes.next()).await.is_err());
        std::fs::rename(own.join("file"), dir.path().join("file")).unwrap();
        tokio::time::timeout(Duration::from_secs(10), changes.next()).await.unwrap();
    }

    #[test]
    fn a_directory_that_may_not_be_read_ends_no_watch() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a/lost+found", "a/b/c", "d"] {
            std::fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        let mut watched = Vec::new();
        let mut watch = |path: &Path| {
            if dir.path().join("a/lost+found").starts_with(path) {
                return Err(notify::Error::io(std::io::ErrorKind::PermissionDenied.into()));
            }
            watched.push(path.strip_prefix(dir.path()).unwrap().to_owned());
            Ok(())
        };
        watch_below(dir.path(), &mut watch).unwrap();
        watched.sort();
        assert_eq!(watched, [Path::new("a/b"), Path::new("d")]);
        let mut full = |_: &Path| Err(notify::Error::new(ErrorKind::MaxFilesWatch));
        assert!(watch_below(dir.path(), &mut full).is_err(), "there is no use in going on");
    }

    /// A watch stays with the old directory, so it must be registered again.
    #[tokio::test]
    async fn a_directory_that_takes_the_place_of_another_is_watched_after_a_while() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("watched");
        std::fs::create_dir(&dir).unwrap();
        let watch = Watch { quiet: Duration::ZERO, at_most: HOUR };
        let again = Duration::from_millis(20);
        let mut changes = Changes::below(std::slice::from_ref(&dir), vec![], &watch, again);
        changes.taken().await;
        std::fs::rename(&dir, home.path().join("old")).unwrap();
        std::fs::create_dir(&dir).unwrap();
        changes.taken().await;
        assert!(changes.due() <= Instant::now() + again, "there is always a next look");
        tokio::time::sleep(again).await;
        changes.taken().await;
        std::fs::write(dir.join("file"), "1").unwrap();
        tokio::time::timeout(Duration::from_secs(10), changes.next()).await.unwrap();
    }
}
