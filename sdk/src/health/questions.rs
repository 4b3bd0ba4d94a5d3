//! Words the questions about files that have left a job, and what the kept files cost.

use super::codes::Code;
use super::finding::{Finding, Subject};
use super::fleet::machine_subject;
use super::machine::Machine;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::retention::lineage::Lineage;
use farshore_core::retention::{Departure, Question};
use farshore_core::units::{Bytes, total};

/// The finding for a question without an answer. `id` is the short id of its departure.
pub fn finding(subject: Subject, text: String, question: Question, id: &str) -> Finding {
    let (code, check) = match question {
        Question::Unsaved => (Code::JobIncomplete, "if that is not intended, undo it and back up again"),
        Question::Missing => {
            (Code::JobIncomplete, "if that is not intended, bring it back and back up again")
        }
        Question::Collapsed => (Code::SourceCollapsed, "look for deleted files or a missing disk"),
        Question::Encrypted => {
            (Code::SourceEncrypted, "check it for ransomware; see docs/one-machine/ransomware.md")
        }
    };
    let next = format!(
        "{check}. The snapshot before stays until you give it up with `farshore schedule drop {id}`; \
         `farshore schedule accept {id}` keeps it, and ends this warning"
    );
    Finding { instance: id.into(), ..Finding::new(code, text, next).about(subject) }
}

/// The same from the label of a departure alone, which names no path.
pub(crate) fn of_label(
    departure: &Departure,
    repo: &str,
    jobs: &[KnownJob],
    machine: &Machine,
) -> Option<Finding> {
    let question = departure.open_question()?;
    let is_its = |known: &&KnownJob| {
        known.repo_name == repo && Lineage::job_key(known.job.name.as_str()) == departure.series
    };
    let job =
        jobs.iter().find(is_its).map(|known| Subject::job(machine.job_name(known.job.name.as_str()), repo));
    let who = job.as_ref().map_or(format!("a backup in repository {repo}"), Subject::to_string);
    let text = format!("{who} found that {}", question.describe());
    Some(finding(job.unwrap_or(machine_subject(repo)), text, question, &departure.id.short()))
}

/// Adds to the advice for a full store what the deleted files cost.
pub(crate) fn add_cost(findings: &mut [Finding], departures: &[Departure]) {
    let bytes = total(departures.iter().filter(|one| one.since_ms.is_some()).map(|one| one.bytes));
    if let Some(full) = findings.iter_mut().find(|found| found.code == Code::NodeFull)
        && bytes > 0
    {
        full.next += &format!(
            ". Deleted files of {} are kept; to free what only they use: farshore forget --keep-deleted 0 --purge --prune",
            Bytes(bytes)
        );
    }
}
