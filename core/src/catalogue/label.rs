//! What retention reads in the label of a snapshot, and what later backups and answers add to it.

use super::{RepoSettings, SnapshotLabel, SnapshotMarks, SnapshotRecord};
use crate::limits::SNAPSHOT_TAGS_MAX;
use crate::retention::lineage::Lineage;
use crate::retention::{Answer, Candidate, TagHash};

impl SnapshotLabel {
    /// What its tags say of its relations.
    pub fn lineage(&self) -> Lineage {
        Lineage::of(&Vec::from_iter(self.tags.iter().copied().map(TagHash)))
    }

    /// Whether it is neither a checkpoint nor a departure.
    pub fn is_backup(&self) -> bool {
        !self.partial && self.lineage().departed_from.is_none()
    }

    /// Records that a later backup has compared its snapshot. A full label gives its chain up for that.
    pub fn mark_compared(&mut self) {
        self.remove(|tag| tag.is_compared);
        if self.tags.len() >= SNAPSHOT_TAGS_MAX {
            self.remove(|tag| tag.chain.is_some());
        }
        self.add(Lineage { is_compared: true, ..Lineage::default() });
    }

    /// Records the answer to its question, unless it has that one or a final one. Returns whether it did.
    pub fn answer(&mut self, answer: Answer, now_ms: u64) -> bool {
        let own = self.lineage();
        let is_new = own.is_unsettled() && own.answer.is_none_or(|(old, _)| old != answer);
        if is_new {
            self.remove(|tag| tag.answer.is_some());
            self.add(Lineage { answer: Some((answer, now_ms)), ..Lineage::default() });
        }
        is_new
    }

    fn remove(&mut self, is_unwanted: fn(Lineage) -> bool) {
        self.tags.retain(|tag| !is_unwanted(Lineage::of(&[TagHash(*tag)])));
    }

    fn add(&mut self, more: Lineage) {
        let free = SNAPSHOT_TAGS_MAX.saturating_sub(self.tags.len());
        self.tags.extend(more.tags().map(|tag| tag.0).take(free));
        self.tags.sort_unstable();
    }
}

impl Candidate {
    /// A snapshot as its record describes it, without a date that an administrator has given it.
    pub fn of_record(record: &SnapshotRecord, marks: &SnapshotMarks, settings: &RepoSettings) -> Self {
        let label = &record.label;
        // Repository locks exclude checkpoints.
        let of_repository = if label.partial { None } else { settings.lock };
        let locks = [marks.lock, of_repository.map(|lock| lock.of(record.committed_ms))];
        Candidate {
            id: record.id,
            group: record.group,
            committed_ms: record.committed_ms,
            utc_offset_min: label.utc_offset_min,
            label_ms: label.time_ms,
            bytes: label.bytes,
            tags: label.tags.iter().copied().map(TagHash).collect(),
            partial: label.partial,
            verified: marks.verified_ms.is_some(),
            locked_until_ms: locks.into_iter().flatten().map(|lock| lock.until_ms).max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::Question;

    #[test]
    fn the_tags_of_a_departure_are_stable_and_a_final_answer_stays() {
        let departure = Lineage {
            departed_from: Some(3),
            question: Some(Question::Collapsed),
            follows: vec![4],
            keep_deleted_ms: Some(0),
            ..Lineage::default()
        };
        let mut label =
            SnapshotLabel { tags: departure.tags().map(|tag| tag.0).collect(), ..Default::default() };
        assert_eq!(label.lineage(), departure);
        label.mark_compared();
        let answers = [Answer::Accepted, Answer::Accepted, Answer::Dropped, Answer::Returned];
        assert_eq!(answers.map(|answer| label.answer(answer, 5_000)), [true, false, true, false]);
        let tags = [(8, 0), (9, 4), (10, 0), (11, 3), (12, 2), (13, 21)];
        assert_eq!(label.tags, tags.map(|(kind, value)| [0, 0, kind, 0, 0, 0, 0, value]));
        assert!(!label.is_backup() && label.tags.iter().all(|tag| TagHash(*tag).is_reserved()));
    }
}
