//! Checks whether the files of earlier questions have returned, and words the questions that stay open.

use super::compare::{Fate, Files, Found};
use super::{Departures, Predecessors};
use crate::error::{Error, Result};
use crate::format::scope::Asked;
use crate::wording::name_some;
use farshore_core::catalogue::RepoChange;
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Answer, Question};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

/// Further paths of a question are only counted.
const PATHS_MAX: usize = 1_000;
/// Space in the scope of a backup for the paths of each open question.
const LACKING_BYTES_MAX: usize = 1 << 10;
/// A lost mount or source has returned if it lacks at most one part in this many of its bytes.
const RETURNED_BUT_FOR: u64 = 10;

/// A question that the user has not answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenQuestion {
    /// The departure that has its files.
    pub id: SnapshotId,
    /// What it asks.
    pub question: Question,
    /// How many of its files have not returned.
    pub files: u64,
    /// Their outermost paths, the largest first, each with the cause if one is known.
    pub paths: Vec<(Vec<u8>, String)>,
    /// Whether all those paths could not be read, which the backup reports in any case.
    pub is_unreadable: bool,
}

impl fmt::Display for OpenQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.question.describe();
        let Some(paths) = name_some(self.paths.iter().map(|(path, _)| String::from_utf8_lossy(path))) else {
            return f.write_str(what);
        };
        if self.question.is_damage() {
            return write!(f, "{what}: {paths}");
        }
        let verb = if self.paths.len() == 1 { "is" } else { "are" };
        let causes =
            BTreeSet::from_iter(self.paths.iter().map(|(_, why)| &**why).filter(|why| !why.is_empty()));
        let causes =
            if causes.is_empty() { "still missing".into() } else { Vec::from_iter(causes).join("; ") };
        write!(f, "{paths} {verb} no longer saved ({causes})")
    }
}

impl Departures<'_> {
    /// Settles the questions whose files have returned, or that the job's own rules have answered.
    pub async fn check_questions(&mut self, earlier: &Predecessors) -> Result<()> {
        for (asked, was_accepted) in &earlier.questions {
            let found = match self.comparison.with_question(asked).await {
                Err(error) if error.is_of_data() => None,
                found => Some(found?),
            };
            let mut is_accepted = *was_accepted;
            match found.as_ref().and_then(|found| answer(asked, found)) {
                Some(Answer::Accepted) => {
                    is_accepted = is_accepted || self.send(asked, Answer::Accepted).await?
                }
                Some(answer) if self.send(asked, answer).await? => continue,
                _ => {}
            }
            if let Some(list) = &mut self.list
                && let Err(error) = list.keep_tree(asked.root).await
            {
                tracing::warn!(%error, "only an answer can settle a question whose files are not listed");
            }
            let all = [Fate::Left, Fate::Excluded, Fate::Unsaved, Fate::Accepted, Fate::Overwritten];
            self.note_unsettled(asked.clone(), found.unwrap_or_default().take(&all), is_accepted);
        }
        Ok(())
    }

    /// Returns false if the cluster has refused the answer, as it does if this client may not give files up.
    async fn send(&self, asked: &Asked, answer: Answer) -> Result<bool> {
        let ctx = self.run.ctx;
        match ctx
            .catalogue
            .change_repository(ctx.repo.id, RepoChange::Answer { snapshot: asked.id, answer })
            .await
        {
            Ok(_) => Ok(true),
            Err(Error::Refused(_) | Error::Invalid(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn note_unsettled(&mut self, mut asked: Asked, files: Files, is_accepted: bool) {
        let Asked { id, question, .. } = asked;
        let is_gap = |path: &Vec<u8>| self.comparison.gaps.holder(path).is_some();
        let is_unreadable =
            question == Question::Unsaved && !files.tops.is_empty() && files.tops.keys().all(is_gap);
        let is_lacking = !is_accepted && !is_unreadable && !question.is_damage();
        asked.lacking = if is_lacking { files.outermost(LACKING_BYTES_MAX) } else { Vec::new() };
        if !is_accepted {
            let mut tops = Vec::from_iter(files.tops);
            tops.sort_by_key(|(_, (bytes, _))| Reverse(*bytes));
            let paths = tops.into_iter().take(PATHS_MAX).map(|(path, (_, why))| (path, why)).collect();
            let files = files.amount.files;
            self.departed.questions.push(OpenQuestion { id, question, files, paths, is_unreadable });
        }
        self.unsettled.push(asked);
    }
}

/// The answer that follows from what a question's files are now. Some may have been deleted while they were away.
fn answer(asked: &Asked, found: &Found) -> Option<Answer> {
    let [excluded, unsaved, accepted] =
        [Fate::Excluded, Fate::Unsaved, Fate::Accepted].map(|fate| found.amount(fate));
    let mut absent = found.amount(Fate::Left);
    absent += found.amount(Fate::Overwritten);
    let is_mostly_back = match asked.question {
        Question::Unsaved => absent.files <= asked.files / 2,
        _ if asked.bytes == 0 => absent.files == 0,
        _ => absent.bytes <= asked.bytes / RETURNED_BUT_FOR,
    };
    if asked.files == 0 || unsaved.files > 0 || !is_mostly_back {
        None
    } else if accepted.files > 0 {
        Some(Answer::Accepted)
    } else if excluded.files > 0 {
        Some(Answer::Dropped)
    } else {
        Some(Answer::Returned)
    }
}
