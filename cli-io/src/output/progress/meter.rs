//! Turns the library's progress events into status lines, per-file lines and error lines.

use super::bar::{is_live, new_bar};
use super::lines::{BackupItem, BackupStatus, RestoreItem, RestoreStatus};
use super::status::{Status, Upload, share};
use crate::args::Global;
use crate::output::json;
use crate::output::stderr::{ErrorDetail, StderrLine};
use crate::output::terminal::{PROGRESS_PREFIX, display_path, is_for_console, sanitize};
use crate::output::text::count;
use farshore_client::format::SnapshotStats;
use farshore_client::progress::{Change, Event, Progress};
use farshore_core::units::{Bytes, clock, total};
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Default interval between JSON status lines.
const JSON_INTERVAL: Duration = Duration::from_secs(1);

/// Default interval between updates on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);

/// How many failed paths are kept for a report.
const FAILED_PATHS_MAX: usize = 100;

/// The operation that a meter reports on. It decides which of restic's fields the lines have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    Backup,
    Restore,
    Check,
    Copy,
    Rewrite,
}

impl Work {
    fn name(self) -> &'static str {
        match self {
            Work::Backup => "backup",
            Work::Restore => "restore",
            Work::Check => "check",
            Work::Copy => "copy",
            Work::Rewrite => "rewrite",
        }
    }

    /// The `during` field of an error line. restic calls a backup "archival".
    fn during(self) -> &'static str {
        if self == Work::Backup { "archival" } else { self.name() }
    }
}

#[derive(Default)]
struct Counts {
    found_files: u64,
    found_bytes: u64,
    files: u64,
    bytes: u64,
    kept_files: u64,
    kept_bytes: u64,
    /// The part of `bytes` that a backup reused from the parent without reading it.
    reused_bytes: u64,
    stored_bytes: u64,
    sent_bytes: u64,
    /// The same two, with the packs that are under way.
    uploading: (u64, u64),
    removed: u64,
    errors: u64,
    /// The first failed paths, each with its error.
    failed_paths: Vec<(String, String)>,
    /// The message of the last error.
    last_error: String,
    /// The files being read, and when each was started.
    reading: BTreeMap<Vec<u8>, Instant>,
}

/// Shows the progress of a backup, a restore, a check or a copy.
pub struct Meter {
    work: Work,
    bar: ProgressBar,
    json: bool,
    quiet: bool,
    /// Whether to print a line for each file.
    lists_files: bool,
    /// Whether to log the status as text lines: `--progress-fps` is set and progress is not live.
    logs_status: bool,
    counts: Mutex<Counts>,
    /// The bytes that a command has printed. The library reports only whole chunks, which may take hours.
    streamed: Arc<AtomicU64>,
    last_update: Mutex<Option<Instant>>,
    /// The minimum time between status updates.
    interval: Duration,
    start: Instant,
}

impl Meter {
    /// Hides the progress bar while `print` runs.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// Creates a meter and starts its clock.
    pub fn new(global: &Global, work: Work) -> Self {
        let style = ProgressStyle::with_template("[{clock}] {prefix}\n{wide_msg}");
        let style = style.expect("the template is a constant that parses");
        let style = style.with_key("clock", |state: &ProgressState, out: &mut dyn fmt::Write| {
            let _ = out.write_str(&clock(state.elapsed().as_secs()));
        });
        let bar = new_bar(global, style, Some(Duration::from_millis(200)));
        bar.set_prefix(work.name());
        let fps = global.progress_fps.filter(|fps| *fps > 0.0);
        Meter {
            work,
            bar,
            json: global.json,
            quiet: global.quiet,
            lists_files: global.verbose >= 2,
            logs_status: fps.is_some() && !is_live(global) && !global.json,
            counts: Mutex::default(),
            streamed: Arc::default(),
            last_update: Mutex::default(),
            interval: match fps {
                Some(fps) => Duration::from_secs_f64(1.0 / fps.clamp(1e-6, 60.0)),
                None if global.json => JSON_INTERVAL,
                None => TERMINAL_INTERVAL,
            },
            start: Instant::now(),
        }
    }

    /// Also shows the bytes that are read from a command.
    pub fn with_stream(self, streamed: Arc<AtomicU64>) -> Self {
        Meter { streamed, ..self }
    }

    /// The first [`FAILED_PATHS_MAX`] failed paths, each with its error.
    pub fn failed_paths(&self) -> Vec<(String, String)> {
        self.counts().failed_paths.clone()
    }

    /// The time since the meter was created.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Clears the bar.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }

    /// Sets the totals of work that has no scan to find them.
    pub fn set_totals(&self, files: u64, bytes: u64) {
        let mut counts = self.counts();
        (counts.found_files, counts.found_bytes) = (files, bytes);
    }

    /// Sets the totals for restoring a whole snapshot.
    pub fn set_snapshot_totals(&self, stats: &SnapshotStats) {
        let entries =
            [stats.total_files, stats.dirs_new, stats.dirs_changed, stats.dirs_unmodified, stats.others];
        self.set_totals(total(entries), stats.total_bytes);
    }

    /// Keeps the status current while an upload stands still, or a command prints slowly.
    pub(crate) fn tick(&self) {
        if self.status().pending_bytes() > 0 || self.streamed.load(Ordering::Relaxed) > 0 {
            self.update();
        }
    }

    /// Prints one status line, regardless of the interval and of `--quiet`.
    pub(crate) fn print_status(&self) {
        if is_for_console() {
            eprintln!("{PROGRESS_PREFIX}{}", self.status());
        } else if !self.json {
            let status = self.status();
            self.bar.suspend(|| eprintln!("[{}] {status}", clock(status.seconds)));
        } else if self.work == Work::Restore {
            json::print(&self.restore_status());
        } else {
            json::print(&self.backup_status());
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("lock poisoned")
    }

    fn status(&self) -> Status {
        let counts = self.counts();
        Status {
            seconds: self.elapsed().as_secs(),
            files_done: counts.files + counts.kept_files,
            files_total: counts.found_files,
            bytes_done: counts.bytes.max(self.streamed.load(Ordering::Relaxed)) + counts.kept_bytes,
            bytes_total: counts.found_bytes,
            errors: counts.errors,
            upload: matches!(self.work, Work::Backup | Work::Copy).then(|| Upload {
                read: counts.bytes.saturating_sub(counts.reused_bytes),
                stored: counts.stored_bytes.max(counts.uploading.0),
                sent: counts.sent_bytes.max(counts.uploading.1),
            }),
        }
    }

    /// Shows the status if the interval has passed.
    fn update(&self) {
        // As in restic, `--progress-fps` overrides `--quiet`, and a check prints no JSON status.
        if (self.quiet && !self.logs_status)
            || (self.json && matches!(self.work, Work::Check | Work::Rewrite))
        {
            return;
        }
        let mut last_update = self.last_update.lock().expect("lock poisoned");
        if last_update.is_some_and(|last| last.elapsed() < self.interval) {
            return;
        }
        *last_update = Some(Instant::now());
        if self.json || self.logs_status {
            self.print_status();
        } else {
            self.bar.set_prefix(self.status().to_string());
        }
    }

    fn backup_status(&self) -> BackupStatus {
        let status = self.status();
        BackupStatus {
            seconds_elapsed: status.seconds,
            seconds_remaining: status.seconds_left(),
            percent_done: share(status.bytes_done, status.bytes_total),
            percent_stored: status.share_finished(),
            total_files: status.files_total,
            files_done: status.files_done,
            total_bytes: status.bytes_total,
            bytes_done: status.bytes_done,
            bytes_sent: status.upload.map_or(0, |upload| upload.sent),
            error_count: status.errors,
            current_files: self.counts().reading.keys().map(|path| display_path(path)).collect(),
        }
    }

    fn restore_status(&self) -> RestoreStatus {
        let counts = self.counts();
        RestoreStatus {
            seconds_elapsed: self.elapsed().as_secs(),
            percent_done: share(counts.bytes, counts.found_bytes),
            total_files: counts.found_files,
            files_restored: counts.files,
            files_skipped: counts.kept_files,
            files_deleted: counts.removed,
            total_bytes: counts.found_bytes,
            bytes_restored: counts.bytes,
            bytes_skipped: counts.kept_bytes,
        }
    }

    fn on_error(&self, path: &[u8], message: &str) {
        let mut counts = self.counts();
        let item = &if path.is_empty() { "/".into() } else { display_path(path) };
        counts.errors += 1;
        counts.reading.remove(path);
        if counts.failed_paths.len() < FAILED_PATHS_MAX {
            counts.failed_paths.push((item.clone(), message.into()));
        }
        // One unreadable pack fails all of its files in a row.
        let is_repeated = std::mem::replace(&mut counts.last_error, message.into()) == message;
        drop(counts);
        match (self.json, self.work) {
            (false, Work::Restore) if is_repeated => {
                self.bar.suspend(|| eprintln!("farshore: {item}: same error"))
            }
            (false, _) => self.bar.suspend(|| eprintln!("farshore: {item}: {message}")),
            (true, Work::Check) => StderrLine::CheckError { message, item }.print(),
            (true, work) => {
                StderrLine::PathError { error: ErrorDetail { message }, during: work.during(), item }.print()
            }
        }
    }

    fn on_file_backed_up(&self, path: &[u8], bytes: u64, change: Change) {
        let mut counts = self.counts();
        counts.files += 1;
        let started = counts.reading.remove(path);
        if started.is_none() {
            counts.reused_bytes += bytes;
        }
        drop(counts);
        let action = match change {
            Change::New => "new",
            Change::Changed => "modified",
            Change::Unmodified => "unchanged",
        };
        let seconds = started.map_or(0.0, |started| started.elapsed().as_secs_f64());
        self.list_file(action, path, |item| BackupItem::new(action, item, seconds, 0, bytes));
    }

    /// Reports the end of a backup's scan, which comes before the last files are read.
    fn on_scan_done(&self) {
        let Status { files_total: files, bytes_total: bytes, .. } = self.status();
        let seconds = self.elapsed().as_secs_f64();
        if self.lists_files && self.json {
            json::print(&BackupItem::new("scan_finished", String::new(), seconds, files, bytes));
        } else if self.lists_files {
            let files = count(files, "file");
            let bytes = Bytes(bytes);
            self.bar.suspend(|| println!("scan finished in {seconds:.3}s: {files}, {bytes}"));
        }
    }

    fn on_entry_restored(&self, action: &str, path: &[u8], size: u64) {
        self.show_path(path);
        self.list_file(action, path, |item| RestoreItem { action, item, size });
    }

    fn show_path(&self, path: &[u8]) {
        if !self.bar.is_hidden() {
            self.bar.set_message(sanitize(display_path(path)));
        }
    }

    fn list_file<T: Serialize>(&self, action: &str, path: &[u8], line: impl FnOnce(String) -> T) {
        if self.lists_files && self.json {
            json::print(&line(display_path(path)));
        } else if self.lists_files {
            self.bar.suspend(|| println!("{action:<9} {}", display_path(path)));
        }
    }
}

impl Progress for Meter {
    fn event(&self, event: Event<'_>) {
        match event {
            Event::Found { bytes } => {
                let mut counts = self.counts();
                counts.found_files += 1;
                counts.found_bytes = counts.found_bytes.saturating_add(bytes);
            }
            Event::Reading { path } => {
                self.show_path(path);
                self.counts().reading.insert(path.to_vec(), Instant::now());
            }
            Event::Bytes { bytes } => {
                self.counts().bytes += bytes;
            }
            Event::FileDone { path, bytes, change } => self.on_file_backed_up(path, bytes, change),
            Event::Restored { path, bytes } => {
                self.counts().files += 1;
                self.on_entry_restored("restored", path, bytes);
            }
            Event::Kept { path, bytes } => {
                let mut counts = self.counts();
                counts.kept_files += 1;
                counts.kept_bytes += bytes;
                drop(counts);
                self.on_entry_restored("unchanged", path, bytes);
            }
            Event::Removed { path } => {
                self.counts().removed += 1;
                self.on_entry_restored("deleted", path, 0);
            }
            Event::Stored { bytes, sent, .. } => {
                let mut counts = self.counts();
                counts.stored_bytes += bytes;
                counts.sent_bytes += sent;
            }
            Event::Uploading { bytes, sent } => {
                let mut counts = self.counts();
                counts.uploading = (counts.uploading.0 + bytes, counts.uploading.1 + sent);
            }
            Event::Problem { path, why } => self.on_error(path, why),
            Event::Gone { path } => _ = self.counts().reading.remove(path),
            Event::ScanDone => self.on_scan_done(),
            // A restore's notices name what it lacks and what it has set aside.
            Event::Notice { text } => match (self.quiet && self.work != Work::Restore, self.json) {
                (true, _) => {}
                (false, true) => StderrLine::Warning { message: text, remark: None }.print(),
                (false, false) => self.bar.suspend(|| eprintln!("{text}")),
            },
            _ => {}
        }
        self.update();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;

    #[test]
    fn a_read_file_is_pending_until_stored_and_a_reused_file_is_not() {
        let meter = Meter::new(&Cli::parse_from(["farshore", "--quiet", "version"]).global, Work::Backup);
        let progress = |events: &[Event<'_>]| {
            events.iter().for_each(|event| meter.event(*event));
            let status = meter.backup_status();
            (status.percent_done, status.percent_stored, status.bytes_sent)
        };
        let bytes = 500;
        let path = b"/new".as_slice();
        progress(&[Event::Found { bytes }, Event::Found { bytes }]);
        let reused = Event::FileDone { path: b"/old", bytes, change: Change::Unmodified };
        assert_eq!(progress(&[Event::Bytes { bytes }, reused]), (0.5, 0.5, 0));
        let read = Event::FileDone { path, bytes, change: Change::New };
        assert_eq!(progress(&[Event::Reading { path }, Event::Bytes { bytes }, read]), (1.0, 0.5, 0));
        assert_eq!(progress(&[Event::Uploading { bytes: 250, sent: 375 }]), (1.0, 0.75, 375));
        assert_eq!(progress(&[Event::Stored { bytes, sent: 750, degraded: false }]), (1.0, 1.0, 750));
    }
}
