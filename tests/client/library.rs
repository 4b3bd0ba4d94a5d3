//! The client library as other programs use it: its examples against a real cluster, and
//! cancellation.

#[allow(dead_code, reason = "a program's main")]
#[path = "../../client/examples/backup.rs"]
mod backup;
#[allow(dead_code, reason = "a program's main")]
#[path = "../../client/examples/restore.rs"]
mod restore;
#[allow(dead_code, reason = "a program's main")]
#[path = "../../client/examples/watch_progress.rs"]
mod watch_progress;

use crate::harness::{Dev, farshore, send_signal, temp_dir, tree_differences};
use farshore_client::progress::{Event, Progress};
use farshore_client::{Backup, Client, Error, Repository, Restore};
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Creates distinct files of 1 MiB each.
fn make_tree(root: &Path, megabytes: u64) {
    let mut state = 0x5eed_u64;
    let mut word = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 32) as u32
    };
    for number in 0..megabytes {
        let dir = root.join(format!("{}", number % 7));
        fs::create_dir_all(&dir).unwrap();
        let bytes: Vec<u8> = (0..1 << 18).flat_map(|_| word().to_le_bytes()).collect();
        fs::write(dir.join(format!("{number}")), bytes).unwrap();
    }
}

/// Signals the first stored pack or restored file, and counts the stored bytes.
#[derive(Default)]
struct First {
    stored: AtomicU64,
    seen: Notify,
}

impl Progress for First {
    fn event(&self, event: Event<'_>) {
        match event {
            Event::Stored { bytes, .. } => {
                self.stored.fetch_add(bytes, Ordering::Relaxed);
                self.seen.notify_one();
            }
            Event::Restored { bytes: 1.., .. } => self.seen.notify_one(),
            _ => {}
        }
    }
}

/// Polls the work until the first progress, then cancels it by dropping it.
async fn dropped_after<T>(first: &First, work: impl Future<Output = T>) {
    tokio::select! {
        biased;
        () = first.seen.notified() => {}
        _ = work => panic!("it was done before it could be dropped"),
    }
}

async fn snapshots(repository: &Repository) -> usize {
    repository.snapshots(&Default::default()).await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn examples_work_and_cancelled_work_resumes() {
    let work = temp_dir();
    let source = work.path().join("source");
    let back = work.path().join("back");
    make_tree(&source, 160);
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let profile = work.path().join("dev/profile.toml");

    // Errors are typed and name their cause.
    let client = Client::from_profile(&profile).await.unwrap();
    let wrong = client.open_repository("dev", "guessed").await.err().unwrap();
    assert!(matches!(wrong, Error::WrongPassword(_)), "{wrong}");
    let missing = Client::from_profile(work.path().join("no")).await.err().unwrap();
    assert!(missing.to_string().starts_with("cannot read profile"), "{missing}");
    let repository = client.open_repository("dev", "dev").await.unwrap();
    assert!(matches!(repository.latest().await, Err(Error::SnapshotMissing(_))));

    // A backup cancelled after its first pack leaves no snapshot, and the next one does not resend
    // that pack.
    let first = Arc::new(First::default());
    let begun = Backup::new(&repository, [&source]).progress(first.clone());
    dropped_after(&first, begun.run()).await;
    let stored = first.stored.load(Ordering::Relaxed);
    assert_eq!(snapshots(&repository).await, 0);
    let mut seen = Default::default();
    let mut calls = 0;
    let show = |counts: &farshore_client::events::Counts| {
        calls += 1;
        seen = counts.clone();
    };
    let paths = vec![source.clone()];
    let never = std::future::pending();
    let saved = watch_progress::back_up_until(&repository, paths, never, show).await.unwrap();
    assert_eq!(saved, Some(repository.latest().await.unwrap().id));
    assert!(seen.scan_done && seen.files_done == 160 && seen.bytes_done == seen.bytes_found, "{seen:?}");
    assert!(calls > 1, "progress is reported along the way");
    let whole = 160 << 20;
    assert!(stored > 0 && seen.bytes_stored + stored < whole + (whole >> 6), "{stored} then {seen:?}");

    // A backup cancelled before it starts has no effect.
    let now = watch_progress::back_up_until(&repository, vec![source.clone()], async {}, |_| {}).await;
    assert_eq!((now.unwrap(), snapshots(&repository).await), (None, 1));

    // The simple example, with no changed files.
    let id = backup::back_up(&profile, "dev", "dev", vec![source.clone()]).await.unwrap();
    let latest = repository.latest().await.unwrap();
    assert_eq!((latest.id.short(), latest.info.stats.bytes_read), (id, 0));
    assert_eq!(latest.info.tags, ["example"]);
    let by_command = dev.ok(&["backup", source.to_str().unwrap(), "--json"]);
    let by_command = crate::harness::json_line(&by_command, "summary");
    assert_eq!(by_command["parent"], latest.id.to_string(), "the command and the library see one host");

    // A cancelled restore leaves only complete files, and the next one reads the rest.
    let first = Arc::new(First::default());
    let begun = Restore::new(&repository, &latest, &back).resume().progress(first.clone());
    let all = begun.plan().await.unwrap().bytes();
    dropped_after(&first, begun.run()).await;
    let rest = restore::restore_latest(&repository, &back).await.unwrap();
    assert!(0 < rest && rest < all, "{rest} of {all}");
    assert_eq!(tree_differences(&source, &back.join(source.strip_prefix("/").unwrap())), "");
    dev.ok(&["check", "--read-data"]);
    sigusr1_prints_progress(&dev);
    dev.stop();
}

/// SIGUSR1 prints a progress line and does not end the backup.
fn sigusr1_prints_progress(dev: &Dev) {
    let mut backup = farshore();
    backup.envs(dev.env()).args(["backup", "--stdin"]);
    let mut backup = backup.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The backup runs until this is closed.
    let mut input = backup.stdin.take().unwrap();
    std::io::Write::write_all(&mut input, b"a dump").unwrap();
    let pid = backup.id();
    let done = AtomicBool::new(false);
    let status = format!("/proc/{pid}/status");
    let caught = || {
        let status = fs::read_to_string(&status).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        u64::from_str_radix(mask.trim(), 16).unwrap() & 1 << 9 != 0
    };
    while !caught() {
        std::thread::sleep(Duration::from_millis(10));
    }
    let mut line = String::new();
    let mut errors = BufReader::new(backup.stderr.take().unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                send_signal(pid, Signal::USR1).unwrap();
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        errors.read_line(&mut line).unwrap();
        done.store(true, Ordering::Relaxed);
    });
    assert!(line.starts_with("[0:") && line.trim_end().ends_with("0 errors"), "{line:?}");
    drop(input);
    assert!(backup.wait().unwrap().success());
}
