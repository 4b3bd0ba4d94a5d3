//! Takes the user's answers to the questions about files that have left a job, or a series of manual backups.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease::cluster_name;
use crate::args::Global;
use crate::control;
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::input::profile;
use farshore_client::list::SHORT_ID_DIGITS_MIN;
use farshore_client::{Client, Error};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::retention::lineage::Lineage;
use farshore_core::retention::{Answer, Question};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// What an answer is for.
pub enum Addressee {
    /// The questions of a job that have no answer yet.
    Job(Box<Job>),
    /// One question, by the start of its id.
    Question(String),
}

impl Addressee {
    /// A job's name comes before an id.
    pub fn parse(config: &ConfigFile, name: &str) -> Result<Self, Exit> {
        let is_id = name.len() >= SHORT_ID_DIGITS_MIN && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        match config.job(name) {
            Err(_) if is_id => Ok(Addressee::Question(name.to_ascii_lowercase())),
            job => Ok(Addressee::Job(job?.clone().into())),
        }
    }
}

/// A question that still holds a snapshot.
struct Unsettled {
    question: Question,
    text: String,
    is_accepted: bool,
    is_of_job: bool,
}

/// Ends the warnings about a job's gaps and questions, or only about the `paths`. Returns what to tell the user.
pub async fn accept(
    file: &mut JobsFile,
    to: &Addressee,
    paths: &[PathBuf],
    global: &Global,
) -> Result<String, Exit> {
    let mut told = Vec::new();
    let mut has_questions = true;
    if let Addressee::Job(job) = to {
        let accepted = control::accept(file, job, paths)?.join("\n  ");
        if !accepted.is_empty() {
            has_questions = paths.is_empty() && !file.config.state_of(job).results().questions.is_empty();
            told.push(format!(
                "From its next run on, job {} is good even if these are unreadable, changing or left out:\n  {accepted}",
                job.name
            ));
        }
    } else if !paths.is_empty() {
        return Err(Exit::failure("paths need the name of a job, and not the id of a question"));
    }
    // An answer that is meant for gaps must not silence an alarm.
    let is_meant = |question: Question| told.is_empty() || !question.is_damage();
    let answered = if has_questions {
        answer(&file.config, to, is_meant, Answer::Accepted, global).await?
    } else {
        Vec::new()
    };
    if !answered.is_empty() {
        told.push(format!(
            "These warnings end, and the snapshot before each stays:\n  {}",
            answered.join("\n  ")
        ));
    } else if told.is_empty() {
        return Err(Exit::failure("there is nothing to accept: no gap, and no question without an answer"));
    }
    Ok(told.join("\n"))
}

/// Gives up the files of questions. Returns what to tell the user.
pub async fn give_up(config: &ConfigFile, to: &Addressee, global: &Global) -> Result<String, Exit> {
    let answered = answer(config, to, |_| true, Answer::Dropped, global).await?.join("\n  ");
    if answered.is_empty() {
        return Err(Exit::failure(
            "no question waits for an answer; to give up accepted files, give the id that `farshore find --deleted` shows",
        ));
    }
    Ok(format!("The earlier files now expire as deleted ones do, after 30 days by default:\n  {answered}"))
}

/// Returns the questions that it has answered, in words.
async fn answer(
    config: &ConfigFile,
    to: &Addressee,
    is_meant: impl Fn(Question) -> bool,
    answer: Answer,
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let has_asked = |job: &&Job, id: &str| {
        config.state_of(job).results().questions.iter().any(|one| one.id.starts_with(id))
    };
    let job = match to {
        Addressee::Job(job) => Some(&**job),
        Addressee::Question(id) => config.jobs.iter().find(|job| has_asked(job, id)),
    };
    let global = &job.map_or(global.clone(), |job| config.global(global, job));
    let client = profile::connect(global).await?;
    let repo = client.find_repository(profile::repo_name(global)?).await?.id();
    let mut chosen = unsettled(&client, repo, job.map(|job| (config, job)), global).await?;
    match to {
        Addressee::Job(_) => {
            chosen.retain(|_, one| one.is_of_job && !one.is_accepted && is_meant(one.question))
        }
        Addressee::Question(start) => chosen.retain(|id, _| id.to_string().starts_with(start)),
    }
    let texts = Vec::from_iter(chosen.iter().map(|(id, one)| format!("{}: {}", id.short(), one.text)));
    let needs_choice =
        matches!(to, Addressee::Question(_)) || chosen.values().any(|one| one.question.is_damage());
    if needs_choice && chosen.len() > 1 {
        return Err(Exit::failure(format!("answer each of these by its id: {}", texts.join("; "))));
    }
    for id in chosen.into_keys() {
        client.answer(repo, id, answer).await?;
        job.map_or(Ok(()), |job| config.state_of(job).note_answer(&id.to_string()))?;
    }
    Ok(texts)
}

/// A client that may not list the repository knows only what the last run of its job has said.
async fn unsettled(
    client: &Client,
    repo: RepoId,
    job: Option<(&ConfigFile, &Job)>,
    global: &Global,
) -> Result<BTreeMap<SnapshotId, Unsettled>, Exit> {
    let mut all = BTreeMap::new();
    for asked in job.iter().flat_map(|(config, job)| config.state_of(job).results().questions) {
        let one = Unsettled { question: asked.kind, text: asked.text, is_accepted: false, is_of_job: true };
        all.extend(asked.id.parse().ok().map(|id: SnapshotId| (id, one)));
    }
    let departures = match client.departures(repo).await {
        Err(Error::Refused(_)) => return Ok(all),
        departures => departures?,
    };
    let series = job.map(|(_, job)| Lineage::job_key(cluster_name(job, global).as_str()));
    let mut listed = BTreeMap::new();
    for departure in departures.into_iter().filter(|one| one.since_ms.is_none()) {
        let Some(question) = departure.question else { continue };
        let is_of_job = Some(departure.series) == series;
        let unnamed = Unsettled { question, text: question.describe().into(), is_accepted: false, is_of_job };
        let known = all.remove(&departure.id).unwrap_or(unnamed);
        listed.insert(departure.id, Unsettled { is_accepted: departure.answer.is_some(), ..known });
    }
    Ok(listed)
}
