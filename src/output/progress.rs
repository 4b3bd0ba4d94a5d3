//! Progress of long work: a bar on a terminal, status lines in JSON, nothing in a pipe.

use crate::args::Global;
use crate::output::status_line::Stand;
use crate::output::terminal::{display_path, sanitize, warn, warning};
use crate::output::text::count;
use farshore_client::progress::{Change, Event, Progress};
use farshore_core::units::{Bytes, clock};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::io::IsTerminal;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Status lines are at least this far apart.
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// What a terminal shows changes no more often.
const DRAWN_EVERY: Duration = Duration::from_millis(100);

/// What a meter counts; decides which fields of restic its lines have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// Files are read.
    Backup,
    /// Files are written.
    Restore,
    /// Everything is looked for.
    Check,
    /// Snapshots go from one repository to another.
    Copy,
}

impl Work {
    fn verb(self) -> &'static str {
        match self {
            Work::Backup => "backup",
            Work::Restore => "restore",
            Work::Check => "check",
            Work::Copy => "copy",
        }
    }
    /// What an error line says that it came from; restic's word, where restic has one.
    fn during(self) -> &'static str {
        if self == Work::Backup { "archival" } else { self.verb() }
    }
}

/// Paths that a report names.
const NAMED_MAX: usize = 100;

/// What has been counted.
#[derive(Default)]
struct Counts {
    found_files: u64,
    found_bytes: u64,
    files: u64,
    bytes: u64,
    kept_files: u64,
    kept_bytes: u64,
    removed: u64,
    problems: u64,
    /// The first of them: paths, and what was wrong with each.
    named: Vec<(String, String)>,
    /// Files being read, and since when.
    reading: BTreeMap<Vec<u8>, Instant>,
}

/// Shows the progress of a backup, restore or check.
pub struct Meter {
    work: Work,
    bar: ProgressBar,
    json: bool,
    quiet: bool,
    /// A line for each file.
    each: bool,
    /// Status by lines, as in a log: where none can be drawn anew, and somebody has said how often.
    lines: bool,
    counts: Mutex<Counts>,
    last: Mutex<Option<Instant>>,
    /// What is shown changes no more often.
    pause: Duration,
    start: Instant,
}

impl Meter {
    /// A meter for this work.
    pub fn new(global: &Global, work: Work) -> Self {
        let show = std::io::stderr().is_terminal() && !global.json && !global.quiet;
        let target = if show { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(Some(0), target);
        let style = ProgressStyle::with_template("[{clock}] {prefix}\n{wide_msg}");
        let style = style.expect("the template is a constant that parses");
        bar.set_style(style.with_key("clock", |state: &ProgressState, out: &mut dyn fmt::Write| {
            // What cannot be written is not shown.
            let _ = out.write_str(&clock(state.elapsed().as_secs()));
        }));
        bar.set_prefix(work.verb());
        if show {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        let often = global.progress_fps.filter(|fps| *fps > 0.0);
        Meter {
            work,
            bar,
            json: global.json,
            quiet: global.quiet,
            each: global.verbose >= 2,
            lines: often.is_some() && !show && !global.json,
            counts: Mutex::default(),
            last: Mutex::default(),
            pause: match often {
                Some(fps) => Duration::from_secs_f64(1.0 / fps.clamp(1e-6, 60.0)),
                None if global.json => STATUS_EVERY,
                None => DRAWN_EVERY,
            },
            start: Instant::now(),
        }
    }

    /// Paths with what was wrong with them, the first [`NAMED_MAX`].
    pub fn named(&self) -> Vec<(String, String)> {
        self.counts().named.clone()
    }

    /// Since the work began.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Takes the bar away.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }

    /// So much is to come, as far as that is known.
    pub fn expect(&self, files: u64, bytes: u64) {
        let mut counts = self.counts();
        (counts.found_files, counts.found_bytes) = (files, bytes);
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no holder of this lock panics")
    }

    fn stand(&self) -> Stand {
        let c = self.counts();
        Stand {
            seconds: self.elapsed().as_secs(),
            files: (c.files + c.kept_files, c.found_files),
            bytes: (c.bytes + c.kept_bytes, c.found_bytes),
            problems: c.problems,
        }
    }

    /// Says once how far the work is, whatever else is shown.
    pub fn tell(&self) {
        match self.json {
            true => say(self.status_json(&self.counts())),
            false => {
                let stand = self.stand();
                self.bar.suspend(|| eprintln!("[{}] {stand}", clock(stand.seconds)));
            }
        }
    }

    fn status(&self) {
        // As in restic, who says how often is told in spite of --quiet, and a check writes no status lines in JSON.
        if (self.quiet && !self.lines) || (self.json && self.work == Work::Check) {
            return;
        }
        let mut last = self.last.lock().expect("no holder of this lock panics");
        if last.is_some_and(|last| last.elapsed() < self.pause) {
            return;
        }
        *last = Some(Instant::now());
        match self.json || self.lines {
            true => self.tell(),
            false => self.bar.set_prefix(self.stand().to_string()),
        }
    }

    fn status_json(&self, c: &Counts) -> Value {
        let seconds = self.elapsed().as_secs();
        let done = if c.found_bytes == 0 { 0.0 } else { (c.bytes as f64 / c.found_bytes as f64).min(1.0) };
        if self.work == Work::Restore {
            return json!({
                "message_type": "status", "seconds_elapsed": seconds, "percent_done": done,
                "total_files": c.found_files, "files_restored": c.files, "files_skipped": c.kept_files,
                "files_deleted": c.removed, "total_bytes": c.found_bytes, "bytes_restored": c.bytes,
                "bytes_skipped": c.kept_bytes,
            });
        }
        let left = if done > 0.0 { seconds as f64 * (1.0 - done) / done } else { 0.0 };
        json!({
            "message_type": "status", "seconds_elapsed": seconds, "seconds_remaining": left as u64, "percent_done": done,
            "total_files": c.found_files, "files_done": c.files, "total_bytes": c.found_bytes, "bytes_done": c.bytes,
            "error_count": c.problems, "current_files": c.reading.keys().map(|path| display_path(path)).collect::<Vec<_>>(),
        })
    }

    fn problem(&self, path: &[u8], why: &str) {
        let mut counts = self.counts();
        let item = if path.is_empty() { "/".into() } else { display_path(path) };
        counts.problems += 1;
        counts.reading.remove(path);
        if counts.named.len() < NAMED_MAX {
            counts.named.push((item.clone(), why.into()));
        }
        drop(counts);
        match (self.json, self.work) {
            (false, _) => self.bar.suspend(|| eprintln!("farshore: {item}: {why}")),
            (true, Work::Check) => {
                eprintln!("{}", json!({"message_type": "error", "message": why, "item": item}))
            }
            (true, work) => {
                let during = work.during();
                let line = json!({"message_type": "error", "error": {"message": why}, "during": during, "item": item});
                eprintln!("{line}");
            }
        }
    }

    /// A line about one file of a backup.
    fn backed_up(&self, path: &[u8], bytes: u64, change: Change) {
        let mut counts = self.counts();
        counts.files += 1;
        let since = counts.reading.remove(path);
        drop(counts);
        let action = match change {
            Change::New => "new",
            Change::Changed => "modified",
            Change::Unmodified => "unchanged",
        };
        let seconds = since.map_or(0.0, |since| since.elapsed().as_secs_f64());
        self.told(action, path, |item| verbose_json(action, &item, seconds, (0, bytes)));
    }

    /// A line about the scan of a backup, which ends before the last files are read.
    fn scanned(&self) {
        let counts = self.counts();
        let found = (counts.found_files, counts.found_bytes);
        drop(counts);
        let seconds = self.elapsed().as_secs_f64();
        match (self.each, self.json) {
            (false, _) => {}
            (true, true) => say(verbose_json("scan_finished", "", seconds, found)),
            (true, false) => {
                let (files, bytes) = (count(found.0, "file"), Bytes(found.1));
                self.bar.suspend(|| say(format!("scan finished in {seconds:.3}s: {files}, {bytes}")));
            }
        }
    }

    /// A line about one entry of a restore.
    fn restored(&self, action: &str, path: &[u8], bytes: u64) {
        self.bar.set_message(sanitize(display_path(path)));
        self.told(
            action,
            path,
            |item| json!({"message_type": "verbose_status", "action": action, "item": item, "size": bytes}),
        );
    }

    fn told(&self, action: &str, path: &[u8], line: impl FnOnce(String) -> Value) {
        match (self.each, self.json) {
            (false, _) => {}
            (true, true) => say(line(display_path(path))),
            (true, false) => self.bar.suspend(|| say(format!("{action:<9} {}", display_path(path)))),
        }
    }
}

/// What restic's backup says of a file, or of how many files and bytes it has found. What a file takes in the repository nobody
/// knows: packs hold chunks of many files.
fn verbose_json(action: &str, item: &str, seconds: f64, (files, bytes): (u64, u64)) -> Value {
    json!({
        "message_type": "verbose_status", "action": action, "item": item, "duration": seconds, "data_size": bytes,
        "data_size_in_repo": null, "metadata_size": null, "metadata_size_in_repo": null, "total_files": files,
    })
}

fn say(line: impl fmt::Display) {
    println!("{line}");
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
                self.bar.set_message(sanitize(display_path(path)));
                self.counts().reading.insert(path.to_vec(), Instant::now());
            }
            Event::Bytes { bytes } => {
                self.counts().bytes += bytes;
            }
            Event::FileDone { path, bytes, change } => self.backed_up(path, bytes, change),
            Event::Restored { path, bytes } => {
                self.counts().files += 1;
                self.restored("restored", path, bytes);
            }
            Event::Kept { path, bytes } => {
                let mut counts = self.counts();
                counts.kept_files += 1;
                counts.kept_bytes += bytes;
                drop(counts);
                self.restored("unchanged", path, bytes);
            }
            Event::Removed { path } => {
                self.counts().removed += 1;
                self.restored("deleted", path, 0);
            }
            Event::Problem { path, why } => self.problem(path, why),
            Event::Gone { path } => _ = self.counts().reading.remove(path),
            Event::ScanDone => self.scanned(),
            Event::Notice { text } => match (self.quiet, self.json) {
                (true, _) => {}
                (false, true) => warning(text),
                (false, false) => self.bar.suspend(|| eprintln!("{text}")),
            },
            _ => {}
        }
        self.status();
    }
}

/// Says what is worth knowing, and nothing else: standard output belongs to what was asked for.
pub struct Notices(pub Global);

impl Progress for Notices {
    fn event(&self, event: Event<'_>) {
        if let Event::Notice { text } = event
            && !self.0.quiet
        {
            warn(&self.0, text);
        }
    }
}

/// A line on a terminal that says how far a look is.
pub struct Counter(ProgressBar);

impl Counter {
    /// A counter of these things.
    pub fn new(global: &Global, what: &'static str) -> Self {
        let show = std::io::stderr().is_terminal() && !global.json && !global.quiet;
        let target = if show { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(Some(0), target);
        let style = ProgressStyle::with_template("{pos} of {len} {msg}");
        bar.set_style(style.expect("the template is a constant that parses"));
        bar.set_message(what);
        Counter(bar)
    }

    /// So many of so many.
    pub fn show(&self, done: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(done);
    }

    /// Takes the line away.
    pub fn finish(&self) {
        self.0.finish_and_clear();
    }
}
