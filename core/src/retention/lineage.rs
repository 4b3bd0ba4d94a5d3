//! How snapshots relate to each other: which installation and job made one, and which older ones it
//! needs. This is what nodes too know of a machine's snapshots, from the tags of a label.

use super::{Answer, BackupResult, Candidate, Group, Question, TagHash, UNCONFIRMED};
use crate::id::sum_parts;
use crate::limits::{COLLAPSE_BYTES_MIN, COLLAPSE_FACTOR, SUSPECT_BYTES_MIN, SUSPECT_SHRUNK};
use std::collections::{BTreeMap, BTreeSet};

/// A tag has two zero bytes, a byte for its kind, and a value of 40 bits.
const VALUE_BITS: u32 = 40;
const INSTALLATION: u64 = 1;
const SINCE: u64 = 2;
const RECOVERED: u64 = 3;
const JOB: u64 = 4;
const CONTINUES: u64 = 5;
const NEEDS: u64 = 6;
const CHAIN: u64 = 7;
const COMPARED: u64 = 8;
const FOLLOWS: u64 = 9;
const KEEP_DELETED: u64 = 10;
const DEPARTED_FROM: u64 = 11;
const QUESTION: u64 = 12;
/// The value is a time in seconds, above two bits for the answer.
const ANSWER: u64 = 13;
/// Marks a `SINCE` value that is a [`Stream`]. Earlier releases would take a new kind for a user's tag.
const IS_STREAM: u64 = 1 << (VALUE_BITS - 1);
const IS_UNNAMED: u64 = IS_STREAM >> 1;

/// What tells a stream from others of its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stream {
    /// A keyed hash of its command, or 0 if an earlier release saved it.
    pub command: u64,
    /// Whether it has the default name, which says nothing about its contents.
    pub is_unnamed: bool,
}

impl Stream {
    /// The part of a hash that a tag holds. It is never 0.
    pub fn truncate(hash: u128) -> u64 {
        (hash as u64 % IS_UNNAMED).max(1)
    }

    fn encode(self) -> u64 {
        IS_STREAM | if self.is_unnamed { IS_UNNAMED } else { 0 } | self.command
    }

    fn decode(value: u64) -> Option<Stream> {
        let stream = Stream { command: value % IS_UNNAMED, is_unnamed: value & IS_UNNAMED != 0 };
        (value >= IS_STREAM).then_some(stream)
    }
}

/// The relations of one snapshot. Those of earlier releases have none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    /// The random id of the installation that made it.
    pub installation: Option<u64>,
    /// The installations whose snapshots that one has taken over.
    pub continues: Vec<u64>,
    /// When it took them over, in Unix milliseconds.
    pub since_ms: u64,
    /// When its machine was last recovered, or 0.
    pub recovered_ms: u64,
    /// The [key](Self::job_key) of its job.
    pub job: Option<u64>,
    /// The last snapshot of a chain stays until a later backup has compared it. Each backup starts a chain, by
    /// the time at which its scan began. Up to feature level 15, a job's snapshots shared one.
    pub chain: Option<u64>,
    /// Whether a later backup has compared it, and has secured the files that left.
    pub is_compared: bool,
    /// The [keys](Self::key_of) of the snapshots that its backup has compared. Its commit marks them.
    pub follows: Vec<u64>,
    /// The snapshots that it holds, by their chains or their own times. Unlike ids, those survive a rewrite.
    pub needs: Vec<u64>,
    /// How long the files that leave its series stay, unless that is the default.
    pub keep_deleted_ms: Option<u64>,
    /// For a departure, the [series](super::departures::series_key) that its files have left.
    pub departed_from: Option<u64>,
    /// The question of a departure.
    pub question: Option<Question>,
    /// The answer to that, with its catalogue time.
    pub answer: Option<(Answer, u64)>,
    /// `None` unless it is known to be a stream.
    pub stream: Option<Stream>,
}

impl Lineage {
    /// The part of a number that a tag holds.
    pub fn truncate(value: u64) -> u64 {
        value % (1 << VALUE_BITS)
    }

    /// The first bytes of an id or a group, which a tag holds.
    pub fn key_of(id: &[u8]) -> u64 {
        id.iter().take(VALUE_BITS as usize / 8).fold(0, |key, byte| key << 8 | u64::from(*byte))
    }

    /// Whether it has a question that no final answer has ended.
    pub fn is_unsettled(&self) -> bool {
        self.question.is_some() && !self.answer.is_some_and(|(answer, _)| answer.is_final())
    }

    /// Stands for the name by which the cluster knows a job.
    pub fn job_key(name: &str) -> u64 {
        Self::truncate(u64::from_be_bytes(sum_parts(&[name.as_bytes()])))
    }

    /// Encodes it, the most important tags first. Times are rounded up to seconds.
    pub fn tags(&self) -> impl Iterator<Item = TagHash> {
        let seconds = |ms: u64| (ms > 0).then(|| ms.div_ceil(1_000));
        let answer = |(answer, ms): (Answer, u64)| ms.div_ceil(1_000) << 2 | answer as u64;
        let single = [
            (DEPARTED_FROM, self.departed_from),
            (QUESTION, self.question.map(|question| question as u64)),
            (ANSWER, self.answer.map(answer)),
            (INSTALLATION, self.installation),
            (SINCE, seconds(self.since_ms)),
            (RECOVERED, seconds(self.recovered_ms)),
            (JOB, self.job),
            (CHAIN, self.chain),
            (SINCE, self.stream.map(Stream::encode)),
            (COMPARED, self.is_compared.then_some(0)),
            (KEEP_DELETED, self.keep_deleted_ms.map(|ms| ms.div_ceil(1_000).min((1 << VALUE_BITS) - 1))),
        ];
        let single = single.into_iter().filter_map(|(kind, value)| Some((kind, value?)));
        single
            .chain(self.needs.iter().map(|ms| (NEEDS, *ms)))
            .chain(self.follows.iter().map(|key| (FOLLOWS, *key)))
            .chain(self.continues.iter().map(|id| (CONTINUES, *id)))
            .map(|(kind, value)| TagHash((kind << VALUE_BITS | Self::truncate(value)).to_be_bytes()))
    }

    /// Decodes it from the tags of a label.
    pub fn of(tags: &[TagHash]) -> Self {
        let values = |kind| tags.iter().map(split).filter(move |tag| tag.0 == kind).map(|tag| tag.1);
        let answer = |value: u64| Some((*Answer::ALL.get(value as usize % 4)?, (value >> 2) * 1_000));
        // A question of a later release must not expire as if it were none.
        let question = |value: u64| Question::ALL.get(value as usize).copied().unwrap_or(Question::Unsaved);
        Lineage {
            installation: values(INSTALLATION).next(),
            continues: values(CONTINUES).collect(),
            since_ms: values(SINCE).find(|value| *value < IS_STREAM).unwrap_or(0) * 1_000,
            recovered_ms: values(RECOVERED).next().unwrap_or(0) * 1_000,
            job: values(JOB).next(),
            chain: values(CHAIN).next(),
            is_compared: values(COMPARED).next().is_some(),
            follows: values(FOLLOWS).collect(),
            needs: values(NEEDS).collect(),
            keep_deleted_ms: values(KEEP_DELETED).next().map(|seconds| seconds * 1_000),
            departed_from: values(DEPARTED_FROM).next(),
            question: values(QUESTION).next().map(question),
            answer: values(ANSWER).find_map(answer),
            stream: values(SINCE).find_map(Stream::decode),
        }
    }
}

fn split(tag: &TagHash) -> (u64, u64) {
    let number = u64::from_be_bytes(tag.0);
    (number >> VALUE_BITS, Lineage::truncate(number))
}

pub(super) fn is_lineage(tag: &TagHash) -> bool {
    (INSTALLATION..=ANSWER).contains(&split(tag).0)
}

/// For each snapshot, given with its own time, the installation that owns it today. One that went on backing
/// up after it was taken over is a clone's original, and keeps its snapshots.
pub fn owners<'a>(all: impl IntoIterator<Item = (u64, &'a Lineage)>) -> Vec<Option<u64>> {
    let all = &Vec::from_iter(all);
    let mut last_ms = BTreeMap::new();
    for (time_ms, lineage) in all {
        let last = last_ms.entry(lineage.installation).or_insert(0);
        *last = u64::max(*last, *time_ms);
    }
    let mut heirs = BTreeMap::new();
    for (_, heir) in all {
        let has_ended = |id: &&u64| last_ms.get(&Some(**id)).is_none_or(|last| *last <= heir.since_ms);
        for id in heir.continues.iter().filter(has_ended) {
            let claim = (heir.since_ms, heir.installation);
            let latest = heirs.entry(*id).or_insert(claim);
            *latest = claim.max(*latest);
        }
    }
    let owner = |first| std::iter::successors(first, |id| heirs.get(id)?.1).take(heirs.len() + 1).last();
    all.iter().map(|(_, lineage)| owner(lineage.installation)).collect()
}

/// Splits the groups that several installations share. The first keeps the snapshots without an owner.
pub(crate) fn split_by_owner(candidates: &mut [Candidate], owners: &[Option<u64>]) {
    let mut first = BTreeMap::<Group, (u64, u64)>::new();
    for (candidate, owner) in candidates.iter().zip(owners) {
        let Some(claim) = owner.map(|owner| (candidate.committed_ms, owner)) else { continue };
        let earliest = first.entry(candidate.group).or_insert(claim);
        *earliest = claim.min(*earliest);
    }
    for (candidate, owner) in candidates.iter_mut().zip(owners) {
        let offset = owner.map_or(0, |owner| owner ^ first[&candidate.group].1);
        candidate.group = (u128::from_be_bytes(candidate.group) ^ u128::from(offset)).to_be_bytes();
    }
}

/// Splits the groups that several streams share: by job, or else by command. Under the default name, tags
/// count too. A snapshot whose command is unknown belongs to the first command with its name and tags, unless
/// it has neither.
pub(crate) fn split_by_stream(candidates: &mut [Candidate], lineages: &[Lineage]) {
    let streams = || candidates.iter().zip(lineages).filter_map(|(one, own)| Some((one, own, own.stream?)));
    let groups = BTreeSet::from_iter(streams().map(|(one, ..)| one.group));
    let unnamed = BTreeSet::from_iter(streams().filter(|all| all.2.is_unnamed).map(|(one, ..)| one.group));
    let tags_of = |one: &Candidate| {
        let counts = |tag: &&TagHash| unnamed.contains(&one.group) && !tag.is_reserved();
        BTreeSet::from_iter(one.tags.iter().filter(counts).map(|tag| tag.0))
    };
    let mut first = BTreeMap::new();
    for (one, _, stream) in streams().filter(|(_, own, stream)| own.job.is_none() && stream.command != 0) {
        let tags = tags_of(one);
        if !stream.is_unnamed || !tags.is_empty() {
            let claim = (one.committed_ms, stream.command);
            let earliest = first.entry((one.group, tags)).or_insert(claim);
            *earliest = claim.min(*earliest);
        }
    }
    for (one, own) in candidates.iter_mut().zip(lineages).filter(|(one, _)| groups.contains(&one.group)) {
        let key = (one.group, tags_of(one));
        let command = own.stream.map(|stream| stream.command).filter(|command| *command != 0);
        let command = command.or(first.get(&key).map(|claim| claim.1)).unwrap_or(0);
        let tags = Vec::from_iter(key.1).concat();
        let offset =
            own.job.unwrap_or_else(|| u64::from_be_bytes(sum_parts(&[&command.to_be_bytes(), &tags])));
        one.group = (u128::from_be_bytes(one.group) ^ u128::from(offset)).to_be_bytes();
    }
}

impl Candidate {
    /// The time by its machine's clock, unless that was ahead.
    pub(crate) fn own_time_ms(&self) -> u64 {
        self.label_ms.min(self.committed_ms)
    }
}

/// Whether a source has lost so much that its user must be told.
pub fn has_collapsed(before: u64, now: u64) -> bool {
    let lost = before.saturating_sub(now);
    now == 0 && lost > 0
        || now < before / SUSPECT_SHRUNK && lost >= SUSPECT_BYTES_MIN
        || now < before / COLLAPSE_FACTOR && lost >= COLLAPSE_BYTES_MIN
}

/// The snapshots of a repository as their labels relate them.
pub struct Succession {
    /// In the given order. Each group has one owner.
    pub candidates: Vec<Candidate>,
    lineages: Vec<Lineage>,
    owners: Vec<Option<u64>>,
}

impl Succession {
    /// Relates all snapshots of a repository.
    pub fn new(mut candidates: Vec<Candidate>) -> Self {
        let lineages = Vec::from_iter(candidates.iter().map(|c| Lineage::of(&c.tags)));
        let owners = owners(candidates.iter().map(Candidate::own_time_ms).zip(&lineages));
        split_by_stream(&mut candidates, &lineages);
        split_by_owner(&mut candidates, &owners);
        Succession { candidates, lineages, owners }
    }

    /// Those of the `newer` snapshots that take the place of `old`, all by position. The closest relatives
    /// count: its rewrites, else later backups of its paths, else those of its job with other paths. A worse
    /// backup counts only if there is no other.
    pub fn successors(&self, old: usize, newer: &[usize]) -> Vec<usize> {
        let distances =
            Vec::from_iter(newer.iter().filter_map(|new| Some((self.distance(old, *new)?, *new))));
        let least = distances.iter().map(|(distance, _)| *distance).min();
        distances.into_iter().filter(|(distance, _)| Some(*distance) == least).map(|(_, new)| new).collect()
    }

    fn distance(&self, old: usize, new: usize) -> Option<[bool; 4]> {
        let [was, now] = [old, new].map(|at| &self.candidates[at]);
        let is_same_group = was.group == now.group;
        if is_same_group && was.committed_ms == now.committed_ms {
            return Some([false; 4]);
        }
        let is_same_job = match self.lineages[old].job {
            Some(job) => self.lineages[new].job == Some(job) && self.owners[old] == self.owners[new],
            // In earlier releases only a tag names the job.
            None => is_same_group || was.tags.iter().any(|tag| !tag.is_reserved() && now.tags.contains(tag)),
        };
        let is_worse = now.result() > was.result()
            || self.lineages[new].needs.contains(&Lineage::truncate(was.label_ms))
            || now.looks_encrypted() && !was.looks_encrypted()
            || has_collapsed(was.bytes, now.bytes);
        (is_same_group || is_same_job).then_some([true, is_worse, !is_same_job, !is_same_group])
    }
}

/// Whether the tags of a label are those of a run that has failed, or has not succeeded yet.
pub fn has_failed(tags: &[[u8; 8]]) -> bool {
    let failed = BackupResult::Failed.tag().and_then(TagHash::reserved);
    failed.into_iter().chain([UNCONFIRMED]).any(|tag| tags.contains(&tag.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nightly(all: &[(u8, Lineage)]) -> Vec<Candidate> {
        let candidate = |(day, (group, lineage)): (u8, &(u8, Lineage))| Candidate {
            group: [*group; 16],
            ..Candidate::nightly(day, lineage.tags())
        };
        (0..).zip(all).map(candidate).collect()
    }

    fn by(id: u64) -> Lineage {
        Lineage { installation: Some(id), job: Some(7), ..Lineage::default() }
    }

    #[test]
    fn the_tags_are_stable_and_are_no_user_tags() {
        let all =
            Lineage { continues: vec![2], since_ms: 3_000, recovered_ms: 4_000, needs: vec![5], ..by(1) };
        let tags = [(1, 1), (2, 3), (3, 4), (4, 7), (6, 5), (5, 2)];
        let tags = tags.map(|(kind, value)| TagHash([0, 0, kind, 0, 0, 0, 0, value]));
        assert!(all.tags().eq(tags) && tags.iter().all(TagHash::is_reserved));
        assert_eq!(Lineage::of(&tags), all);
    }

    #[test]
    fn an_installation_that_goes_on_keeps_its_snapshots() {
        let heir = Lineage { continues: vec![1], since_ms: 5, ..by(2) };
        assert_eq!(owners([(4, &by(1)), (6, &heir)]), [Some(2); 2]);
        assert_eq!(owners([(4, &by(1)), (6, &heir), (7, &by(1))]), [1, 2, 1].map(Some));
        let split = Succession::new(nightly(&[(0, Lineage::default()), (0, by(1)), (0, by(2))])).candidates;
        assert!(split[0].group == split[1].group && split[1].group != split[2].group);
    }

    #[test]
    fn a_job_with_other_paths_is_a_closer_successor_than_a_failed_run() {
        let mut all = nightly(&[(0, by(1)), (0, by(1)), (1, by(1)), (1, by(2))]);
        all[1].tags.extend(TagHash::reserved("farshore:failed"));
        let all = Succession::new(all);
        assert_eq!((all.successors(0, &[1, 2, 3]), all.successors(0, &[1, 3])), (vec![2], vec![1]));
    }
}
