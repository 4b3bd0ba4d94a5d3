//! Restores into targets that already contain files, and into empty ones.
#![expect(clippy::disallowed_methods, reason = "tests look at what was restored")]

use super::{assert_files, plant, tiny};
use crate::client::Repository;
use crate::files::target::MetaOutcome;
use crate::files::{
    ExistingEntry, FileKind, Meta, ReadAt, RealTarget, RelPath, Target, TargetFile, WriteMode,
};
use crate::format::{Node, UnreadablePath};
use crate::list::Filter;
use crate::pattern::{Case, Pattern};
use crate::progress::{Event, Progress, Silent};
use crate::restore::{Options, Overwrite, Select, Summary, WindowLimits};
use crate::testing::{Planter, entry, host};
use async_trait::async_trait;
use farshore_core::limits::PAGE_ROWS_MAX;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Sets nothing aside, so that the target can be compared with the snapshot.
async fn restore(repo: &Repository, spec: &[u8], options: Options, to: &Path) -> Summary {
    super::restore(repo, spec, Options { discard_unsaved: true, ..options }, to).await
}

#[tokio::test]
async fn a_file_of_several_windows_is_set_aside_whole_and_stays_private() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let run = async || {
        super::restore(&repo, b"latest", Options { limits: tiny(), ..Options::default() }, dir.path()).await
    };
    run().await;
    let big = dir.path().join("home/x/big");
    let mut newer = files[&b"home/x/big"[..]].clone();
    *newer.last_mut().unwrap() ^= 1;
    std::fs::write(&big, &newer).unwrap();
    std::fs::set_permissions(&big, std::fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(run().await.set_aside.len(), 2, "it has two names");
    assert!(std::fs::read(dir.path().join("home/x/.farshore-newer/big")).unwrap() == newer);
    assert!(std::fs::read(&big).unwrap() == files[&b"home/x/big"[..]]);
    assert_eq!(big.metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(run().await.set_aside.len(), 0);
}

#[tokio::test]
async fn the_stream_of_an_earlier_release_comes_back_private() {
    let mut p = Planter::new(200_000).await;
    let content = p.content(b"roles", 100).await;
    let file = entry(b"file", Node::File { size: 5, content });
    let meta = Meta { mode: 0o644, ..Meta::of_stream(1_234) };
    let stream = crate::format::Entry { name: b"stdin".into(), meta, ..file.clone() };
    let root = p.dir(vec![file, stream]).await;
    p.snapshot(1, "h", root).await;
    let dir = tempfile::tempdir().unwrap();
    restore(&p.repository().await, b"latest", Options::default(), dir.path()).await;
    assert_eq!(
        ["file", "stdin"].map(|name| dir.path().join(name).metadata().unwrap().mode() & 0o777),
        [0o644, 0o600]
    );
}

#[tokio::test]
async fn existing_files_are_replaced_and_links_in_the_target_are_not_followed() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    std::fs::write(elsewhere.path().join("victim"), b"old").unwrap();
    std::fs::create_dir_all(dir.path().join("home/x")).unwrap();
    std::fs::write(dir.path().join("home/x/empty"), b"not empty").unwrap();
    std::os::unix::fs::symlink(elsewhere.path().join("victim"), dir.path().join("home/x/big")).unwrap();
    std::os::unix::fs::symlink(elsewhere.path(), dir.path().join("home/x/deep")).unwrap();
    let summary = restore(&repo, b"latest", Options::default(), dir.path()).await;
    assert_eq!(summary.problems, 1, "the directory, with all in it");
    assert_eq!(std::fs::read(elsewhere.path().join("victim")).unwrap(), b"old");
    assert_eq!(std::fs::read_dir(elsewhere.path()).unwrap().count(), 1);
    assert!(std::fs::read(dir.path().join("home/x/big")).unwrap() == files[&b"home/x/big"[..]]);
    assert!(std::fs::symlink_metadata(dir.path().join("home/x/big")).unwrap().is_file());
    assert!(std::fs::read(dir.path().join("home/x/empty")).unwrap().is_empty());
    // Once the link is gone, a second restore succeeds.
    std::fs::remove_file(dir.path().join("home/x/deep")).unwrap();
    assert_eq!(restore(&repo, b"latest", Options::default(), dir.path()).await.problems, 0);
    assert_files(dir.path(), &files);
}

#[tokio::test]
async fn what_is_there_already_is_left_alone() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    for limits in [WindowLimits::default(), tiny()] {
        restore(&repo, b"latest", Options::default(), dir.path()).await;
        std::fs::write(dir.path().join("home/x/deep/f010"), b"changed").unwrap();
        std::fs::remove_file(dir.path().join("home/x/deep/f011")).unwrap();
        let again = Options { overwrite: Overwrite::IfChanged, limits, ..Options::default() };
        let summary = restore(&repo, b"latest", again, dir.path()).await;
        // The big file's second hard link is recreated.
        assert_eq!((summary.files, summary.kept, summary.problems), (3, files.len() as u64 - 3, 0));
        assert!(summary.bytes_planned < 10_000);
        assert_files(dir.path(), &files);
    }
}

/// After a power loss, a file may have the right size and mtime without its contents. `--resume`
/// must not trust it.
#[tokio::test]
async fn resume_verifies_files_written_before_the_last_boot() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let lost = dir.path().join("home/x/deep/f010");
    let mtime = rustix::fs::stat(&lost).unwrap();
    std::fs::write(&lost, vec![0; mtime.st_size as usize]).unwrap();
    let stamp = rustix::fs::Timespec { tv_sec: mtime.st_mtime, tv_nsec: mtime.st_mtime_nsec as i64 };
    let times = rustix::fs::Timestamps { last_access: stamp, last_modification: stamp };
    rustix::fs::utimensat(rustix::fs::CWD, &lost, &times, rustix::fs::AtFlags::empty()).unwrap();
    let resume = async |target: RealTarget| {
        let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
        let options = Options { overwrite: Overwrite::Resume, discard_unsaved: true, ..Options::default() };
        repo.restore(&snapshot, &options, &target, &Silent).await.unwrap()
    };
    let open = async || RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
    resume(open().await).await;
    assert!(std::fs::read(&lost).unwrap().iter().all(|b| *b == 0), "length and time prove it right");
    let summary = resume(open().await.after_reboot()).await;
    assert!(summary.bytes_planned < 10_000, "what is right is not fetched: {summary:?}");
    assert_files(dir.path(), &files);
}

/// A matching file that spans several windows must still get its attributes.
#[tokio::test]
async fn a_file_of_several_windows_that_is_right_gets_its_attributes() {
    let (p, _) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let big = dir.path().join("home/x/big");
    let before = std::fs::metadata(&big).unwrap().ino();
    for overwrite in [Overwrite::IfChanged, Overwrite::Always] {
        // With two hard links, the file would be rewritten.
        std::fs::remove_file(dir.path().join("home/x/zz-link")).unwrap();
        std::fs::set_permissions(&big, std::fs::Permissions::from_mode(0o777)).unwrap();
        let options = Options { overwrite, limits: tiny(), ..Options::default() };
        restore(&repo, b"latest", options, dir.path()).await;
        let now = std::fs::metadata(&big).unwrap();
        assert_eq!((now.mode() & 0o7777, now.ino()), (0o640, before), "{overwrite:?}");
    }
}

/// A newer file must not be replaced by a link to an older one just because the snapshot has them
/// hard-linked.
#[tokio::test]
async fn newer_hard_links_are_kept_and_kept_files_are_not_linked_to() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let first = dir.path().join("home/x/big");
    let second = dir.path().join("home/x/zz-link");
    let newer = |path: &Path| {
        std::fs::remove_file(path).unwrap();
        std::fs::write(path, b"newer").unwrap();
        touch(path, 1_800_000_000);
    };
    let run = async || {
        let options = Options { overwrite: Overwrite::IfNewer, ..Options::default() };
        restore(&repo, b"latest", options, dir.path()).await
    };
    newer(&second);
    assert_eq!(run().await.problems, 0);
    assert_eq!(std::fs::read(&second).unwrap(), b"newer");
    newer(&first);
    std::fs::remove_file(&second).unwrap();
    assert_eq!(run().await.problems, 0);
    assert!(std::fs::read(&second).unwrap() == files[&b"home/x/big"[..]]);
    assert_eq!(std::fs::read(&first).unwrap(), b"newer");
    // A kept file that matches the snapshot can still be linked to.
    std::fs::remove_file(&first).unwrap();
    run().await;
    std::fs::remove_file(&second).unwrap();
    assert_eq!(run().await.problems, 0);
    assert_files(dir.path(), &files);
}

#[tokio::test]
async fn a_blocked_name_costs_no_other_and_a_dry_run_foresees_it() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    for limits in [WindowLimits::default(), tiny()] {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join("home/x").join(name);
        std::fs::create_dir_all(at("big")).unwrap();
        std::fs::write(at("deep"), b"").unwrap();
        for dry_run in [true, false] {
            let done =
                restore(&repo, b"latest", Options { dry_run, limits, ..Options::default() }, dir.path())
                    .await;
            assert_eq!((done.files, done.dirs, done.problems), (3, 3, 2), "{dry_run}");
        }
        assert!(std::fs::read(at("zz-link")).unwrap() == files[&b"home/x/big"[..]]);
        assert_eq!(at("").metadata().unwrap().mtime(), entry(b"x", Node::Fifo).meta.mtime.secs);
    }
}

fn touch(path: &Path, secs: i64) {
    let stamp = rustix::fs::Timespec { tv_sec: secs, tv_nsec: 0 };
    let times = rustix::fs::Timestamps { last_access: stamp, last_modification: stamp };
    rustix::fs::utimensat(rustix::fs::CWD, path, &times, rustix::fs::AtFlags::empty()).unwrap();
}

#[tokio::test]
async fn existing_files_follow_the_overwrite_mode() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let at = |name: &str| dir.path().join("home/x/deep").join(name);
    let modify = || {
        std::fs::write(at("f010"), b"newer").unwrap();
        std::fs::write(at("f011"), b"older").unwrap();
        touch(&at("f010"), 1_800_000_000);
        touch(&at("f011"), 1_600_000_000);
    };
    for (overwrite, stays) in [(Overwrite::Never, vec!["f010", "f011"]), (Overwrite::IfNewer, vec!["f010"])] {
        modify();
        let options = Options { overwrite, ..Options::default() };
        let summary = restore(&repo, b"latest", options, dir.path()).await;
        assert_eq!(summary.problems, 0);
        for name in ["f010", "f011"] {
            let found = std::fs::read(at(name)).unwrap();
            let wanted = &files[format!("home/x/deep/{name}").as_bytes()];
            assert_eq!(found != *wanted, stays.contains(&name), "{overwrite:?} {name}");
        }
    }
    // Regardless of timestamps, exactly the chunks that differ are fetched.
    modify();
    let big = files.iter().max_by_key(|(_, bytes)| bytes.len()).unwrap().0;
    let big = dir.path().join(std::ffi::OsStr::from_bytes(big));
    let mut bytes = std::fs::read(&big).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&big, bytes).unwrap();
    touch(&big, 1_700_000_000);
    for limits in [WindowLimits::default(), tiny()] {
        let options = Options { limits, ..Options::default() };
        let summary = restore(&repo, b"latest", options, dir.path()).await;
        assert_eq!(summary.problems, 0);
        assert!(summary.bytes_planned < 120_000, "{}", summary.bytes_planned);
        assert_files(dir.path(), &files);
    }
}

#[tokio::test]
async fn deleting_spares_what_the_snapshot_does_not_know_about_and_what_was_not_asked_for() {
    let (p, files) = plant(20_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let extra = |name: &str| {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, b"extra").unwrap();
        path
    };
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let outside = extra("home/y/kept");
    let inside = extra("home/x/deep/extra");
    let below = extra("home/x/more/and/more");
    let hidden = extra("home/x/more/and/deep/extra");
    let link = dir.path().join("home/x/link to outside");
    std::os::unix::fs::symlink(dir.path().join("home/y"), &link).unwrap();
    // The snapshot covers only /home/x, so the rest of /home must not be deleted.
    let (mut snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    snapshot.info.paths = vec![b"/home/x".to_vec()];
    let run = async |options: Options| {
        let target = RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
        repo.restore(&snapshot, &options, &target, &Silent).await.unwrap()
    };
    let delete = Options { delete: true, discard_unsaved: true, ..Options::default() };
    let dry = run(Options { dry_run: true, ..delete.clone() }).await;
    assert_eq!((dry.removed, dry.problems), (3, 0));
    assert!(inside.exists() && below.exists());
    let pattern = Pattern::parse(b"extra", Case::Kept).unwrap();
    let spared = Select { exclude: vec![pattern], ..Select::default() };
    assert_eq!(run(Options { select: spared, ..delete.clone() }).await.removed, 2);
    assert!(inside.exists() && !below.exists() && link.symlink_metadata().is_err() && outside.exists());
    assert!(hidden.exists(), "also where the snapshot has no such directory");
    // The target may hold the only copy of a path that the backup could not read.
    let unread = extra("home/x/deep/closed/only here");
    let gap = UnreadablePath { path: b"/home/x/deep/closed".to_vec(), why: "no".into() };
    let spared = |count| {
        let mut snapshot = snapshot.clone();
        (snapshot.info.unreadable, snapshot.info.stats.unreadable) = (vec![gap.clone()], count);
        snapshot
    };
    for (count, removed) in [(2, 0), (1, 2)] {
        let target = RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
        let done = repo.restore(&spared(count), &delete, &target, &Silent).await.unwrap();
        assert_eq!(
            (done.removed, done.problems),
            (removed, 0),
            "{count} paths could not be read, one is listed"
        );
    }
    assert!(!inside.exists() && unread.exists());
    assert_eq!(run(delete).await.removed, 1);
    assert!(!unread.exists() && outside.exists());
    std::fs::remove_dir_all(dir.path().join("home/y")).unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    assert_files(dir.path(), &files);
}

#[tokio::test]
async fn an_interrupted_restore_goes_on_within_a_large_file() {
    let (p, files) = plant(400_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    let how = WriteMode { keep_begun: true, ..WriteMode::default() };
    let target = RealTarget::open(&host(), dir.path(), how).await.unwrap();
    let options = Options { limits: tiny(), ..Options::default() };
    let whole: u64 = files.values().map(|bytes| bytes.len() as u64).sum();
    let mut fetched = 0;
    // Each attempt is cancelled later than the one before, and the last one completes.
    for events in [40, 80, 120, 100_000] {
        let stop = Arc::new(tokio::sync::Notify::new());
        let progress = StopAfter { left: AtomicU64::new(events), stop: stop.clone() };
        let before = repo.read_stats().bytes;
        tokio::select! {
            done = repo.restore(&snapshot, &options, &target, &progress) => assert_eq!(done.unwrap().problems, 0),
            () = stop.notified() => {}
        }
        fetched += repo.read_stats().bytes - before;
    }
    assert_files(dir.path(), &files);
    assert_eq!(dir.path().join("home/x").metadata().unwrap().mode() & 0o7777, 0o755);
    assert!(fetched < whole * 2, "{fetched} fetched of {whole}");
    let verified = repo.verify(&snapshot, &options, &target, &Silent).await.unwrap();
    assert_eq!((verified.files, verified.wrong), (files.len() as u64 - 1, 0), "one has two names");
    let corrupt = dir.path().join("home/x/deep/f010");
    let mut bytes = std::fs::read(&corrupt).unwrap();
    bytes[0] ^= 1;
    std::fs::write(&corrupt, bytes).unwrap();
    std::fs::remove_file(dir.path().join("home/x/deep/f011")).unwrap();
    assert_eq!(repo.verify(&snapshot, &options, &target, &Silent).await.unwrap().wrong, 2);
}

/// Notifies `stop` after a given number of events.
struct StopAfter {
    left: AtomicU64,
    stop: Arc<tokio::sync::Notify>,
}

impl Progress for StopAfter {
    fn event(&self, _: Event<'_>) {
        if self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.stop.notify_one();
        }
    }
}

/// Files that a deduplication tool has hard-linked since the backup must each get their own
/// attributes back.
#[tokio::test]
async fn equal_files_that_were_linked_since_become_several_again() {
    let mut p = Planter::new(200_000).await;
    let content = p.content(b"same", 100).await;
    let file = |name: &[u8], mode: u32| {
        let mut file = entry(name, Node::File { size: 4, content: content.clone() });
        file.meta.mode = mode;
        file
    };
    let root = p.dir(vec![file(b"a", 0o600), file(b"b", 0o644)]).await;
    p.snapshot(1, "h", root).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let a = dir.path().join("a");
    let b = dir.path().join("b");
    for overwrite in [Overwrite::Always, Overwrite::IfChanged, Overwrite::Resume] {
        restore(&repo, b"latest", Options::default(), dir.path()).await;
        std::fs::remove_file(&b).unwrap();
        std::fs::hard_link(&a, &b).unwrap();
        let options = Options { overwrite, ..Options::default() };
        let summary = restore(&repo, b"latest", options, dir.path()).await;
        assert_eq!((summary.problems, summary.bytes_planned), (0, 0), "their bytes are there");
        let modes = [&a, &b].map(|path| std::fs::metadata(path).unwrap().mode() & 0o7777);
        assert_eq!(modes, [0o600, 0o644], "{overwrite:?}");
    }
}

/// With `--delete`, a directory in place of a file, or vice versa, must not block the restore.
#[tokio::test]
async fn what_has_changed_its_kind_gives_way_with_delete() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    let at = |name: &str| dir.path().join("home/x").join(name);
    for name in ["empty", "link", "zz-link"] {
        std::fs::remove_file(at(name)).unwrap();
        std::fs::create_dir_all(at(name).join("more")).unwrap();
        std::fs::write(at(name).join("more/own"), b"").unwrap();
    }
    std::fs::remove_dir_all(at("deep")).unwrap();
    std::fs::write(at("deep"), b"").unwrap();

    let delete = Options { delete: true, ..Options::default() };
    let dry = restore(&repo, b"latest", Options { dry_run: true, ..delete.clone() }, dir.path()).await;
    assert_eq!((dry.removed, dry.problems), (4, 0));
    let exclude = vec![Pattern::parse(b"own", Case::Kept).unwrap()];
    let spared = Options { select: Select { exclude, ..Select::default() }, ..delete.clone() };
    let summary = restore(&repo, b"latest", spared, dir.path()).await;
    assert_eq!((summary.removed, summary.problems), (1, 3), "three hold what is excluded");
    let summary = restore(&repo, b"latest", delete, dir.path()).await;
    assert_eq!((summary.removed, summary.problems), (3, 0));
    assert_files(dir.path(), &files);
}

/// The target must get the directory's owner and mode. Otherwise private files are exposed, and
/// databases refuse to start.
#[tokio::test]
async fn an_empty_target_becomes_the_directory_that_is_restored() {
    let mut p = Planter::new(200_000).await;
    let bare = p.dir(vec![]).await;
    let mut data = entry(b"data", Node::Dir { root: bare });
    data.meta.mode = 0o710;
    let root = p.dir(vec![data]).await;
    p.snapshot(1, "h", root).await;
    let repo = p.repository().await;
    for (spec, stands, becomes) in [
        (&b"latest:/data"[..], None, (0o710, true)),
        (&b"latest:/data"[..], Some("own"), (0o750, false)),
        (&b"latest"[..], None, (0o750, false)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o750)).unwrap();
        if let Some(name) = stands {
            std::fs::write(dir.path().join(name), b"").unwrap();
        }
        restore(&repo, spec, Options::default(), dir.path()).await;
        let own = std::fs::metadata(dir.path()).unwrap();
        assert_eq!((own.mode() & 0o7777, own.mtime() == 1_700_000_000), becomes, "{stands:?}");
    }
}

/// A target that lowercases all names, as a case-insensitive file system may.
struct Folding(RealTarget);

fn low(path: &RelPath) -> RelPath {
    RelPath::from_path(&path.as_bytes().to_ascii_lowercase()).unwrap()
}

#[async_trait]
impl Target for Folding {
    async fn make_dir(&self, path: &RelPath) -> io::Result<()> {
        self.0.make_dir(&low(path)).await
    }
    async fn begin_file(&self, path: &RelPath, size: u64) -> io::Result<Box<dyn TargetFile>> {
        self.0.begin_file(&low(path), size).await
    }
    async fn begun_file(&self, path: &RelPath, size: u64) -> io::Result<Option<Box<dyn TargetFile>>> {
        self.0.begun_file(&low(path), size).await
    }
    async fn look(&self, paths: &[RelPath]) -> Vec<io::Result<Option<ExistingEntry>>> {
        assert!(paths.len() <= PAGE_ROWS_MAX, "a large directory is checked in pages");
        self.0.look(&paths.iter().map(low).collect::<Vec<_>>()).await
    }
    async fn open_file(&self, path: &RelPath) -> io::Result<Arc<dyn ReadAt>> {
        self.0.open_file(&low(path)).await
    }
    async fn set_file_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        self.0.set_file_meta(&low(path), meta).await
    }
    async fn names(&self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        self.0.names(&low(dir)).await
    }
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<bool> {
        self.0.is_elsewhere(&low(dir)).await
    }
    async fn remove(&self, path: &RelPath) -> io::Result<()> {
        self.0.remove(&low(path)).await
    }
    async fn symlink(&self, path: &RelPath, to: &[u8], meta: &Meta) -> io::Result<MetaOutcome> {
        self.0.symlink(&low(path), to, meta).await
    }
    async fn hard_link(&self, first: &RelPath, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        self.0.hard_link(&low(first), &low(path), meta).await
    }
    async fn special(&self, path: &RelPath, kind: &FileKind, meta: &Meta) -> io::Result<MetaOutcome> {
        self.0.special(&low(path), kind, meta).await
    }
    async fn set_dir_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        self.0.set_dir_meta(&low(path), meta).await
    }
}

/// `--delete` must not remove a restored entry that the file system lists under another name.
#[tokio::test]
async fn an_entry_listed_under_another_name_is_not_deleted() {
    let mut p = Planter::new(200_000).await;
    let content = p.content(b"same", 100).await;
    let photos = p.dir(vec![entry(b"a", Node::File { size: 4, content })]).await;
    let left_out = (0..PAGE_ROWS_MAX).map(|n| entry(format!("No-{n:04}").as_bytes(), Node::Fifo));
    let root = p.dir(left_out.chain([entry(b"Photos", Node::Dir { root: photos })]).collect()).await;
    p.snapshot(1, "h", root).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    let exclude = vec![Pattern::parse(b"No-*", Case::Kept).unwrap()];
    let select = Select { exclude, ..Select::default() };
    let options = Options { delete: true, select, ..Options::default() };
    let target = Folding(RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap());
    for problems in [0, 1] {
        let summary = repo.restore(&snapshot, &options, &target, &Silent).await.unwrap();
        assert_eq!((summary.removed, summary.problems), (0, problems));
        assert_eq!(std::fs::read(dir.path().join("photos/a")).unwrap(), b"same");
        std::fs::write(dir.path().join("more"), b"").unwrap();
    }
}
