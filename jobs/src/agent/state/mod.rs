//! The owner of the state directory. Anybody reaches one job's state through [`JobState`]. Only the process that
//! has opened the [`Store`] changes its schedule and its results.

mod store;

mod migration;

mod results;

mod departures;
mod gaps;
mod heartbeat;
mod hold;
mod requests;
mod runs;

pub use departures::{Asked, Largest};
pub(crate) use gaps::Gap;
pub(crate) use heartbeat::Heartbeat;
pub(crate) use hold::{Hold, Survivors};
pub use requests::Request;
pub(crate) use results::{Failure, Results};
pub(crate) use runs::Recorder;
pub use runs::{Kind, Run, RunRecords, RunResult};
pub(crate) use store::Store;
pub use store::{Memory, is_claimed};

use super::config::{ConfigFile, Job};
use super::masking::Secrets;
use crate::exit::Exit;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::files;
use farshore_sdk::files::shell_word;
use farshore_sdk::health::{Code, Finding, Subject};
use farshore_sdk::home::Defaults;
use std::path::{Path, PathBuf};
use store::Record;

/// Its mtime is when `agent run --once` last checked the cluster.
pub(crate) const CHECKED_FILE: &str = "checked";
/// Stands for what the cluster was last told of each job.
pub(crate) const PUBLISHED_FILE: &str = "published.json";
/// Every file that the agent writes into its state directory.
pub(crate) const FILES: [&str; 13] = [
    PUBLISHED_FILE,
    "published.new",
    crate::install::identity::FILE,
    "machine.new",
    "agent.json",
    "agent.new",
    "lock",
    crate::monitor::notify::STATE_FILE,
    heartbeat::FILE,
    "notify.new",
    CHECKED_FILE,
    runs::DIR,
    requests::DIR,
];

/// The state of one job.
#[derive(Clone, Copy)]
pub struct JobState<'a> {
    dir: &'a Path,
    job: &'a Job,
    repository: Option<&'a str>,
    secret_files: [&'a Option<PathBuf>; 2],
}

impl ConfigFile {
    pub fn state_of<'a>(&'a self, job: &'a Job) -> JobState<'a> {
        JobState {
            dir: &self.state,
            job,
            repository: job.repository.as_deref().or(self.repository.as_deref()),
            secret_files: [&self.password_file, &self.key_file],
        }
    }
}

impl<'a> JobState<'a> {
    /// Backups leave these files out, so a restored file of jobs lacks them.
    pub(crate) fn missing_secret(self) -> Option<&'a PathBuf> {
        let files = self.secret_files.into_iter().chain([&self.job.environment_file]);
        files.flatten().find(|path| matches!(path.try_exists(), Ok(false)))
    }

    pub fn run_records(self) -> RunRecords {
        RunRecords::of(self.dir, &self.job.name).masking(Secrets::of(self.job))
    }

    /// Restores the job's repository in place.
    pub(crate) fn restore_command(self) -> String {
        let default = Defaults::load().ok().flatten().map(|defaults| defaults.repository);
        let other = self.repository.filter(|name| Some(*name) != default.as_deref());
        let flag = other.map(|name| format!(" -r {}", shell_word(Path::new(name)))).unwrap_or_default();
        format!("farshore restore --all --target /{flag}")
    }

    /// What was last saved, without waiting for a running agent.
    pub(crate) fn record(self) -> Record {
        let now_ms = SystemClock.now_ms();
        store::peek(self.dir, now_ms).remove(&self.job.name).unwrap_or_else(|| Record::new(now_ms))
    }

    pub(crate) fn results(self) -> Results {
        self.record().results
    }

    /// A request to back up now, whatever the job's schedule and conditions say.
    pub fn run_request(self) -> Request {
        Request::named(self.dir, &format!("run-{}", self.job.name))
    }

    /// A request to end the job's present run.
    pub(crate) fn cancel_request(self) -> Request {
        Request::named(self.dir, &format!("cancel-{}", self.job.name))
    }

    /// The first hold on it.
    pub(crate) fn hold(self) -> Option<Hold> {
        Hold::ALL.into_iter().find(|hold| self.has(*hold))
    }

    pub(crate) fn has(self, hold: Hold) -> bool {
        hold.path(self.dir, self.job.id()).exists()
    }

    pub(crate) fn place(self, hold: Hold) -> Result<(), Exit> {
        self.write_marker(&hold.path(self.dir, self.job.id()), "")
    }

    fn write_marker(self, path: &Path, text: &str) -> Result<(), Exit> {
        files::make_dir(&self.dir.join(hold::DIR))?;
        files::write(path, text, false)
    }

    /// Adds to the hold on its source that most of its files are still there.
    pub(crate) fn note_survivors(self, survivors: &Survivors) -> Result<(), Exit> {
        self.write_marker(
            &Hold::Source.path(self.dir, self.job.id()),
            &serde_json::to_string(survivors).map_err(Exit::failure)?,
        )
    }

    fn survivors(self) -> Option<Survivors> {
        let text = files::read(&self.hold()?.path(self.dir, self.job.id())).ok()?;
        serde_json::from_str(&text).ok()
    }

    fn answered_path(self) -> PathBuf {
        self.dir.join(hold::DIR).join(format!("answered-{}", self.job.id()))
    }

    fn answered(self) -> String {
        files::read(&self.answered_path()).unwrap_or_default()
    }

    /// Ends the warning about a question at once. The job's next run learns the answer from the repository.
    pub(crate) fn note_answer(self, id: &str) -> Result<(), Exit> {
        let known = self.results().questions;
        if known.iter().all(|asked| asked.id != id) {
            return Ok(());
        }
        let answered = self.answered();
        let ids = known.iter().map(|asked| &*asked.id).filter(|own| *own == id || answered.contains(own));
        self.write_marker(&self.answered_path(), &Vec::from_iter(ids).join("\n"))
    }

    /// The questions in the job's `results` that have got no answer here since.
    pub(crate) fn open_questions(self, results: &Results) -> Vec<Asked> {
        let answered = self.answered();
        results.questions.iter().filter(|asked| !answered.contains(&asked.id)).cloned().collect()
    }

    /// The findings for those, unless the job's gaps name the same paths.
    pub(crate) fn question_findings(self, results: &Results, subject: &Subject) -> Vec<Finding> {
        let asked = self.open_questions(results).into_iter().filter(|asked| !asked.unreadable);
        asked.map(|asked| asked.finding(subject)).collect()
    }

    pub(crate) fn lift(self, hold: Hold) -> Result<(), Exit> {
        let path = hold.path(self.dir, self.job.id());
        match fs_err::remove_file(&path) {
            Err(why) if path.exists() => Err(Exit::failure(why)),
            _ => Ok(()),
        }
    }

    /// Whether a restore is what should end its pause.
    pub fn waits_for_files(self) -> bool {
        self.job.has_files() && self.hold() == Some(Hold::Source) && self.survivors().is_none()
    }

    /// What it waits for after a recovery, and the next step.
    pub fn describe_hold(self) -> Option<(&'static str, String)> {
        if let Some(survivors) = self.survivors() {
            return Some(survivors.describe(&self.job.name, &self.restore_command()));
        }
        Some(self.hold()?.describe(&self.job.name, self.job.has_files().then(|| self.restore_command())))
    }

    /// What needs attention, given the job's `results`.
    pub(crate) fn findings(self, results: &Results, subject: &Subject, now_ms: u64) -> Vec<Finding> {
        let mut findings = self.question_findings(results, subject);
        findings.extend(results.findings(self.job, subject, now_ms));
        if let Some((what, next)) = self.describe_hold() {
            findings.retain(|finding| !matches!(finding.code, Code::JobNew | Code::JobPaused));
            findings.push(subject.finding(Code::JobPaused, what, next));
        }
        findings.extend(self.missing_secret().map(|path| {
            let what = format!("cannot run: its passphrase, key or variables were in {}", path.display());
            subject.finding(Code::ConfigInvalid, &what, "farshore schedule recover")
        }));
        findings
    }

    pub fn refuse_if_held(self) -> Result<(), Exit> {
        let refusal = |(what, next)| Err(Exit::failure(format!("job {} {what}; {next}", self.job.name)));
        self.describe_hold().map_or(Ok(()), refusal)
    }
}
