//! Changes a snapshot's tags. Its id, time and lock stay the same.

use crate::backup::label_tags;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::format::SnapshotInfo;
use crate::list::{Snapshot, records};
use crate::snapshot_index::Saved;
use farshore_core::catalogue::RepoChange;
use farshore_core::limits::SNAPSHOT_TAGS_MAX;
use farshore_core::retention::{Answer, Question};
use std::collections::BTreeSet;

/// A change to a snapshot's tags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TagChange {
    /// Replaces all tags.
    Set(Vec<String>),
    /// Adds and removes tags.
    Edit {
        /// Tags to add, unless present.
        add: Vec<String>,
        /// Tags to remove, if present.
        remove: Vec<String>,
    },
}

impl TagChange {
    /// Returns the tags after the change, in order of first appearance.
    fn of(&self, tags: &[String]) -> Vec<String> {
        let (kept, added): (Vec<&String>, &[String]) = match self {
            TagChange::Set(tags) => (Vec::new(), tags),
            TagChange::Edit { add, remove } => {
                (tags.iter().filter(|tag| !remove.contains(tag)).collect(), add)
            }
        };
        let mut seen = BTreeSet::new();
        let all = kept.into_iter().chain(added).filter(|tag| !tag.is_empty());
        all.filter(|tag| seen.insert(tag.as_str())).cloned().collect()
    }
}

impl Repository {
    /// Changes a snapshot's tags and returns whether they differ now. Fails if another client
    /// changed them after `snapshot` was read.
    pub async fn tag(&self, snapshot: &Snapshot, change: &TagChange) -> Result<bool> {
        let tags = change.of(&snapshot.info.tags);
        if tags == snapshot.info.tags {
            return Ok(false);
        }
        if tags.len() > SNAPSHOT_TAGS_MAX {
            return Err(Error::Invalid(format!("a snapshot has at most {SNAPSHOT_TAGS_MAX} tags")));
        }
        let keys = self.newest_keys().await?;
        let listed = records(self.catalogue(), self.id(), false).await?;
        let record = listed.into_iter().map(|(record, _)| record).find(|record| record.id == snapshot.id);
        let record = record.ok_or_else(|| Error::SnapshotMissing(snapshot.id.to_string()))?;
        let (mut info, _, scope) = SnapshotInfo::open_record(&keys, &record)?;
        // A change based on stale tags would undo the newer one.
        if info.tags != snapshot.info.tags {
            let short = snapshot.id.short();
            return Err(Error::Invalid(format!(
                "snapshot {short} has been changed since it was read; try again"
            )));
        }
        info.tags = tags;
        let change = RepoChange::Describe {
            snapshot: record.id,
            expected: record.sealed_hash(),
            sealed: info.seal_over(&record.sealed, &keys, &record.id, self.host().entropy.as_ref())?,
            tags: label_tags(&keys, &info, &scope, record.label.lineage()),
        };
        self.catalogue().change_repository(self.id(), change).await?;
        for (question, was, is) in [
            (Question::Collapsed, snapshot.info.has_collapsed(), info.has_collapsed()),
            (Question::Encrypted, snapshot.info.looks_encrypted(), info.looks_encrypted()),
        ] {
            if was && !is {
                self.drop_question_of(&info, question).await?;
            }
        }
        Ok(true)
    }

    /// Removing the tag of a question from the snapshot that has raised it says that the change was the user's.
    async fn drop_question_of(&self, raiser: &SnapshotInfo, question: Question) -> Result<()> {
        for Saved { snapshot, lineage, .. } in self.snapshot_index().await?.departures {
            if lineage.question == Some(question) && snapshot.info.scan_start_ms == raiser.scan_start_ms {
                self.client().answer(self.id(), snapshot.id, Answer::Dropped).await?;
            }
        }
        Ok(())
    }

    /// Labels the unnamed streams of earlier releases as such, so that the leader's retention tells them apart.
    pub(crate) async fn label_streams(&self) -> Result<()> {
        let keys = self.newest_keys().await?;
        for (record, _) in records(self.catalogue(), self.id(), false).await? {
            let Ok((info, _, scope)) = SnapshotInfo::open_record(&keys, &record) else { continue };
            // The label of a running job's snapshot is about to change.
            if !record.label.is_backup() || info.is_unconfirmed() || scope.command.is_some() {
                continue;
            }
            let tags = label_tags(&keys, &info, &scope, record.label.lineage());
            if scope.stream(&info.paths).is_none() || tags == record.label.tags {
                continue;
            }
            let expected = record.sealed_hash();
            let change = RepoChange::Describe { snapshot: record.id, expected, sealed: record.sealed, tags };
            match self.catalogue().change_repository(self.id(), change).await {
                // A locked snapshot cannot be changed.
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_set_added_and_taken_away() {
        let tags = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let now = tags("a,b");
        assert_eq!(TagChange::Set(tags("c,c,d")).of(&now), tags("c,d"));
        assert_eq!(TagChange::Set(vec![String::new()]).of(&now), Vec::<String>::new());
        let edit = TagChange::Edit { add: tags("c,a"), remove: tags("b,x") };
        assert_eq!(edit.of(&now), tags("a,c"));
    }
}
