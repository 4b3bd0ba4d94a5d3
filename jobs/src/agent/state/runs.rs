//! The last runs of each job: `runs/JOB/NUMBER.json`, and its log beside it. A run locks its log, so that
//! readers can tell whether it was killed. No failure to write here fails a backup.

use crate::agent::masking::Secrets;
use crate::exit::{self, Exit};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::os::{self, OpenOptionsExt};
use farshore_core::topology::Name;
use farshore_sdk::files;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

pub(super) const DIR: &str = "runs";
pub(crate) const KILLED: &str = "it was killed, or the machine stopped";
const RUNS_KEPT: usize = 200;
/// Further output is left out of a log. The cause of a failure is still added.
const LOG_BYTES_MAX: usize = 256 << 10;

#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, PartialEq, Eq, Default)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    #[default]
    Backup,
    Drill,
}

#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, PartialEq, Eq, Default)]
#[serde(rename_all = "lowercase")]
pub enum RunResult {
    #[default]
    Running,
    Good,
    Incomplete,
    Failed,
}

/// A run of a job.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Default)]
#[serde(default)]
pub struct Run {
    /// Name of the job.
    pub job: String,
    /// Counts the job's runs from 1.
    pub number: u64,
    /// What the run did.
    pub kind: Kind,
    /// When it started, in Unix milliseconds.
    pub started_ms: u64,
    /// Milliseconds that it took, or has taken so far.
    pub duration_ms: u64,
    /// How it ended. An incomplete run saved a snapshot, but has gaps or an open question.
    pub result: RunResult,
    /// 0 unless it failed; null while it runs.
    pub exit_code: Option<u8>,
    /// Why it failed or is incomplete, or a warning; otherwise null.
    pub cause: Option<String>,
    /// The snapshot that it saved, in hexadecimal; null if there is none.
    pub snapshot_id: Option<String>,
    /// Number of files processed.
    pub files: u64,
    /// Bytes processed.
    pub bytes: u64,
    /// How many of those are in the stores, by an estimate while it runs.
    pub bytes_stored: u64,
    /// How fast that has grown in the last seconds; absent unless it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Bytes in the files found so far.
    pub bytes_total: u64,
    /// Bytes added to the repository, after compression and before parity.
    pub bytes_added: u64,
    /// Number of files that have left the job since its last run, and are kept. Renamed ones do not count.
    pub files_left: u64,
}

impl Run {
    pub fn has_failed(&self) -> bool {
        self.exit_code.is_some_and(|code| code != exit::OK)
    }

    /// Its result in a word or two.
    pub fn result(&self) -> &'static str {
        match (self.kind, self.result) {
            (_, RunResult::Running) => "running",
            (_, RunResult::Incomplete) => "incomplete",
            (Kind::Backup, RunResult::Good) => "good",
            (Kind::Backup, RunResult::Failed) => "failed",
            (Kind::Drill, RunResult::Good) => "drill passed",
            (Kind::Drill, RunResult::Failed) => "drill failed",
        }
    }
}

/// The runs of one job.
pub struct RunRecords {
    dir: PathBuf,
    job: Name,
    secrets: Secrets,
}

impl RunRecords {
    pub(super) fn of(state: &Path, job: &Name) -> Self {
        RunRecords { dir: state.join(DIR).join(job.as_str()), job: job.clone(), secrets: Secrets::default() }
    }

    /// Masks these in what it reads, since earlier releases recorded them.
    pub(super) fn masking(self, secrets: Secrets) -> Self {
        RunRecords { secrets, ..self }
    }

    pub(super) fn rename(self, new: &Name) -> Result<(), String> {
        match fs::rename(&self.dir, self.dir.with_file_name(new.as_str())) {
            Err(why) if self.dir.exists() => {
                Err(format!("the job's earlier logs stay in {}: {why}", self.dir.display()))
            }
            _ => Ok(()),
        }
    }

    fn path(&self, number: u64, extension: &str) -> PathBuf {
        self.dir.join(format!("{number}.{extension}"))
    }

    /// Newest first.
    fn numbers(&self) -> Vec<u64> {
        let names = self.dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name());
        let mut numbers: Vec<u64> =
            names.filter_map(|name| name.to_str()?.strip_suffix(".json")?.parse().ok()).collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        numbers
    }

    /// Newest first.
    pub fn runs(&self) -> impl Iterator<Item = Run> {
        self.numbers().into_iter().filter_map(|number| self.read(number))
    }

    /// The newest run of a kind, which may still be in progress.
    pub(crate) fn last(&self, kind: Kind) -> Option<Run> {
        self.runs().find(|run| run.kind == kind)
    }

    fn read(&self, number: u64) -> Option<Run> {
        let is_alive = files::is_locked(&self.path(number, "log"));
        let mut run: Run = serde_json::from_slice(&fs::read(self.path(number, "json")).ok()?).ok()?;
        run.cause = run.cause.map(|cause| self.secrets.mask_cause(&cause));
        if run.exit_code.is_none() && is_alive {
            run.duration_ms = SystemClock.now_ms().saturating_sub(run.started_ms);
        } else if run.exit_code.is_none() {
            (run.exit_code, run.cause) = (Some(exit::INTERRUPTED), Some(KILLED.into()));
        }
        // Releases recorded no result, and gave an incomplete run a cause.
        run.result = match run.result {
            _ if run.has_failed() => RunResult::Failed,
            RunResult::Running if run.exit_code.is_some() && run.cause.is_some() => RunResult::Incomplete,
            RunResult::Running if run.exit_code.is_some() => RunResult::Good,
            result => result,
        };
        Some(run)
    }

    pub fn log(&self, number: u64) -> Result<String, Exit> {
        let bytes = fs::read(self.path(number, "log"));
        let bytes = bytes
            .map_err(|why| Exit::failure(format!("job {} has no log of run {number}: {why}", self.job)))?;
        Ok(self.secrets.mask(&String::from_utf8_lossy(&bytes)))
    }

    /// Records the start of a run. With `echoes`, its output also goes to standard error.
    pub(crate) fn begin(self, kind: Kind, echoes: bool) -> Recorder {
        let numbers = self.numbers();
        for old in numbers.iter().skip(RUNS_KEPT - 1) {
            ["log", "json"].iter().for_each(|extension| drop(fs::remove_file(self.path(*old, extension))));
        }
        let number = numbers.first().map_or(1, |last| last.saturating_add(1));
        let _ = files::make_dir(&self.dir);
        let log =
            File::options().create(true).read(true).append(true).mode(0o600).open(self.path(number, "log"));
        let log = log
            .and_then(|log| os::lock_advisory(&log).map(|()| log))
            .inspect_err(|error| tracing::error!(%error, "cannot record this run"))
            .ok();
        let run = Run {
            job: self.job.to_string(),
            number,
            kind,
            started_ms: SystemClock.now_ms(),
            ..Run::default()
        };
        let recorder = Recorder { records: self, run: RefCell::new(run), log, logged: Cell::new(0), echoes };
        recorder.update(|_| {});
        recorder
    }
}

/// Records a run that is in progress.
pub(crate) struct Recorder {
    records: RunRecords,
    run: RefCell<Run>,
    log: Option<File>,
    logged: Cell<usize>,
    echoes: bool,
}

impl Recorder {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Run)) {
        let mut run = self.run.borrow_mut();
        change(&mut run);
        run.duration_ms = SystemClock.now_ms().saturating_sub(run.started_ms);
        let [new, path] = ["new", "json"].map(|extension| self.records.path(run.number, extension));
        let _ = fs::write(&new, crate::output::json::to_value(&*run).to_string())
            .and_then(|()| os::replace(&new, &path));
    }

    /// Logs a step of the run.
    pub(crate) fn note(&self, text: &str) {
        self.write(&format!("{} {text}", crate::output::zone::time(SystemClock.now_ms())));
    }

    /// Logs a line that a hook or a command has printed.
    pub(crate) fn output(&self, line: &str) {
        if self.echoes {
            eprintln!("{line}");
        }
        self.output_without_echo(line);
    }

    pub(crate) fn output_without_echo(&self, line: &str) {
        match (self.logged.replace(self.logged.get().saturating_add(line.len() + 1)), self.logged.get()) {
            (_, ..=LOG_BYTES_MAX) => self.write(&format!("  {line}")),
            (..=LOG_BYTES_MAX, _) => self.write("  (further output is left out)"),
            _ => {}
        }
    }

    fn write(&self, line: &str) {
        let _ = self.log.as_ref().map(|mut log| writeln!(log, "{line}"));
    }

    pub(crate) fn number(&self) -> u64 {
        self.run.borrow().number
    }

    /// Takes the failure, or why the run is incomplete if it is.
    pub(crate) fn finish(&self, ended: Result<Option<&str>, &Exit>) {
        let (result, code, cause, note) = match ended {
            Ok(None) => (RunResult::Good, exit::OK, None, "done".into()),
            Ok(Some(why)) => (RunResult::Incomplete, exit::OK, Some(why), format!("incomplete: {why}")),
            Err(Exit { code, message, .. }) => (
                RunResult::Failed,
                *code,
                Some(&**message),
                format!("failed with exit code {code}: {message}"),
            ),
        };
        self.note(&note);
        self.update(|run| {
            (run.result, run.exit_code) = (result, Some(code));
            run.cause = join_causes(cause, run.cause.as_deref());
        });
    }

    /// Records a fault that does not decide the result.
    pub(crate) fn add_cause(&self, cause: &str) {
        self.note(cause);
        self.update(|run| run.cause = join_causes(run.cause.as_deref(), Some(cause)));
    }
}

fn join_causes(first: Option<&str>, second: Option<&str>) -> Option<String> {
    first.into_iter().chain(second).map(String::from).reduce(|first, second| format!("{first}; {second}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_are_bounded_and_show_a_killed_run() {
        let state = tempfile::tempdir().unwrap();
        let job = "a".parse().unwrap();
        let records = || RunRecords::of(state.path(), &job);
        (0..RUNS_KEPT).for_each(|_| records().begin(Kind::Backup, false).finish(Ok(None)));
        let last = records().begin(Kind::Backup, false);
        (0..1_000).for_each(|_| last.output(&"x".repeat(1_000)));
        assert_eq!(records().runs().next().unwrap().result(), "running");
        last.log.as_ref().unwrap().unlock().unwrap();
        let runs: Vec<Run> = records().runs().collect();
        assert_eq!((runs.len(), runs[0].result(), runs[1].result()), (RUNS_KEPT, "failed", "good"));
        assert!(records().log(runs[0].number).unwrap().len() < LOG_BYTES_MAX + 1_000);
    }
}
