//! Decides which snapshots the rules of a retention policy keep, and why. Pure. The planner
//! (`retention_planner.rs`) starts from these verdicts, and holds further snapshots that a restore needs.
//!
//! restic's rules (`rules.rs`) are applied to catalogue time, which clients cannot forge. This
//! module's additions only ever keep more:
//! - Incomplete and failed backups displace no better one (`result.rs`).
//! - Suspect snapshots use up no counts (`suspect.rs`).
//! - The last verified snapshot of a group is kept.
//! - Locked snapshots are kept.
//! - The checkpoint of an interrupted backup is kept.
//!
//! Durations count back from the newest snapshot. Months overflow as in restic: one month before March 31
//! is March 3. Farshore uses that snapshot's UTC offset throughout, so it can differ from restic by an
//! hour across a daylight-saving change.
//!
//! - **Snapshots with the same date count as one**, so a rewrite displaces neither its original nor older
//!   snapshots.
//! - **Imports keep their original times.** What is imported or copied without the `admin` role is dated on the
//!   day of the import. So if a snapshot's original `Time` is over a day before its date, the rules run a
//!   second time for its group, on the original times.
//! - **Suspect snapshots** use up no count, so weeks of backups of an empty mount displace nothing. A
//!   snapshot is suspect if its client's clock was over a day ahead or a month behind, or if its size is
//!   under half or over four times the median of the last five trusted ones. Changes below 1 MiB are not
//!   suspect, unless the snapshot is empty. `forget` names every suspect, and keeps those that the rules
//!   would keep anyway. It also keeps the first of consecutive suspects for 30 days, to show when the
//!   trouble began. A new size that lasts 30 days counts as normal.

mod calendar;
pub mod departures;
pub mod lineage;
mod original_times;
mod policy;
mod reason;
pub mod result;
mod rules;
mod suspect;
#[cfg(test)]
mod tests;

pub use departures::{Answer, Departure, Question};
pub(crate) use original_times::evaluate_with_original_times;
pub use policy::{BadPolicy, Count, Policy, Rule, Span, TagHash};
pub use reason::{End, Reason};
pub use result::BackupResult;
pub(crate) use result::UNCONFIRMED;
pub use suspect::{ENCRYPTED_TAG, ENCRYPTED_TAG_HASH, Suspicion};

use crate::id::SnapshotId;
use crate::limits::SUSPECT_BASELINE_MS;
use lineage::is_lineage;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The id of a snapshot group. Each group is evaluated separately.
pub type Group = [u8; 16];

/// What evaluation needs to know of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// The snapshot's group.
    pub group: Group,
    /// Its date: the catalogue time of its commit, unless an administrator gave it another.
    pub committed_ms: u64,
    /// Its client's offset from UTC: hours, days and years are those of the place where it was
    /// made.
    pub utc_offset_min: Option<i16>,
    /// The client's clock at the start of the run. It can only keep more.
    pub label_ms: u64,
    /// Length of all files in it.
    pub bytes: u64,
    /// Its tags, hashed in the same way as those of the policy.
    pub tags: Vec<TagHash>,
    /// It is a checkpoint of a run that did not end.
    pub partial: bool,
    /// Whether the snapshot passed verification.
    pub verified: bool,
    /// It may not be removed before this time.
    pub locked_until_ms: Option<u64>,
}

impl Candidate {
    /// The snapshot of this day, which is also its id.
    #[cfg(test)]
    pub(crate) fn nightly(day: u8, tags: impl IntoIterator<Item = TagHash>) -> Self {
        Candidate {
            id: SnapshotId([day; 32]),
            group: [0; 16],
            committed_ms: u64::from(day) * crate::units::DAY_MS,
            utc_offset_min: None,
            label_ms: u64::from(day) * crate::units::DAY_MS,
            bytes: 9,
            tags: tags.into_iter().collect(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        }
    }
}

/// The decision for one snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// Its group.
    pub group: Group,
    /// The date of its candidate.
    pub committed_ms: u64,
    /// The reasons to keep it. Without any, it is removed.
    pub reasons: Vec<Reason>,
    /// Why the snapshot is suspect. Report this whether or not it is kept.
    pub suspicion: Option<Suspicion>,
    /// It is a checkpoint of a run that did not end.
    pub partial: bool,
}

impl Verdict {
    /// Whether the snapshot is kept.
    pub fn kept(&self) -> bool {
        !self.reasons.is_empty()
    }
    /// When the snapshot can expire.
    pub fn end(&self) -> End {
        End::of(&self.reasons)
    }
}

/// Evaluates snapshots group by group, newest first. Ties are ordered by id, so that every
/// evaluator agrees.
pub fn evaluate(policy: &Policy, now_ms: u64, candidates: &[Candidate]) -> Vec<Verdict> {
    let mut groups = BTreeMap::<Group, Vec<&Candidate>>::new();
    for candidate in candidates {
        groups.entry(candidate.group).or_default().push(candidate);
    }
    groups.into_values().flat_map(|group| evaluate_group(policy, now_ms, group)).collect()
}

fn evaluate_group(policy: &Policy, now_ms: u64, mut group: Vec<&Candidate>) -> Vec<Verdict> {
    group.sort_by_key(|c| (Reverse(c.committed_ms), c.id));
    // Checkpoints are not complete backups, so the rules ignore them.
    let (partials, complete): (Vec<&Candidate>, Vec<&Candidate>) = group.iter().partition(|c| c.partial);
    let suspicions = suspect::judge(&complete);
    let trusted = suspect::trusted(&complete, &suspicions);
    let mut reasons = by_rules(policy, now_ms, &complete, &trusted);
    keep_verified(&complete, &trusted, &mut reasons);
    keep_around_encryption(now_ms, &complete, &mut reasons);
    keep_first_suspects(now_ms, &complete, &suspicions, &mut reasons);
    keep_before_jumps(now_ms, &complete, &suspicions, &mut reasons);
    let judged = complete.into_iter().zip(suspicions).zip(reasons).map(|((c, s), r)| (c, s, r));
    let newest = group.first().map(|c| c.id);
    // Keep a checkpoint only if it is the newest snapshot. Anything newer supersedes it.
    let resumable =
        |c: &Candidate| (Some(c.id) == newest).then_some(Reason::Checkpoint).into_iter().collect();
    let mut judged: Vec<_> = judged.chain(partials.into_iter().map(|c| (c, None, resumable(c)))).collect();
    judged.sort_by_key(|(c, ..)| (Reverse(c.committed_ms), c.id));
    let verdict = |(c, suspicion, mut reasons): (&Candidate, _, Vec<Reason>)| {
        let lock = c.locked_until_ms.filter(|until_ms| *until_ms > now_ms);
        reasons.extend(lock.map(|until_ms| Reason::Locked { until_ms }));
        if policy.is_empty() {
            reasons.push(Reason::PolicyEmpty);
        }
        let Candidate { id, group, committed_ms, partial, .. } = *c;
        Verdict { id, group, committed_ms, reasons, suspicion, partial }
    };
    judged.into_iter().map(verdict).collect()
}

/// Applies the policy's rules to several views of a group, and keeps what any of them keeps. The first
/// has only good, confirmed, trusted snapshots, so others neither use up counts nor move the start of spans.
/// The last has all, so a bad result or a suspicion never removes a snapshot.
fn by_rules(policy: &Policy, now_ms: u64, complete: &[&Candidate], trusted: &[bool]) -> Vec<Vec<Reason>> {
    let mut all = vec![Vec::<Reason>::new(); complete.len()];
    let mut seen = BTreeSet::new();
    let views = BackupResult::ALL.into_iter().flat_map(|worst| [(worst, true), (worst, false)]);
    let views =
        views.flat_map(|view| [Candidate::worst_result, Candidate::result].map(|result| (view, result)));
    for ((worst, needs_trust), result) in views {
        let is_in = |at: &usize| result(complete[*at]) <= worst && (trusted[*at] || !needs_trust);
        let view: Vec<usize> = (0..complete.len()).filter(is_in).collect();
        if !seen.insert(view.clone()) {
            continue;
        }
        let list: Vec<&Candidate> = view.iter().map(|at| complete[*at]).collect();
        for (at, mut reasons) in view.into_iter().zip(rules::apply(policy, now_ms, &list)) {
            reasons.retain(|reason| !all[at].iter().any(|earlier| earlier.same_rule(reason)));
            all[at].extend(reasons);
        }
    }
    all
}

/// Keeps the last verified snapshot. An empty tree verifies too, so the last verified trusted one
/// is also kept.
fn keep_verified(complete: &[&Candidate], trusted: &[bool], reasons: &mut [Vec<Reason>]) {
    let last = complete.iter().position(|c| c.verified);
    let trusted = complete.iter().zip(trusted).position(|(c, trusted)| c.verified && *trusted);
    for at in BTreeSet::from_iter([last, trusted].into_iter().flatten()) {
        reasons[at].push(Reason::LastVerified);
    }
}

/// Keeps a snapshot that looks encrypted, since only it has the tag, and the one before it, even if an
/// earlier false alarm has made that one suspect.
fn keep_around_encryption(now_ms: u64, complete: &[&Candidate], reasons: &mut [Vec<Reason>]) {
    for (at, reasons) in reasons.iter_mut().enumerate() {
        let tagged = complete[at.saturating_sub(1)..=at].iter().find(|c| c.looks_encrypted());
        let until_ms = tagged.map_or(0, |tagged| tagged.committed_ms.saturating_add(SUSPECT_BASELINE_MS));
        reasons.extend((until_ms > now_ms).then_some(Reason::AroundEncryption { until_ms }));
    }
}

/// Keeps the first of each run of suspects for a while, because it shows when the problem began.
fn keep_first_suspects(
    now_ms: u64,
    complete: &[&Candidate],
    suspicions: &[Option<Suspicion>],
    reasons: &mut [Vec<Reason>],
) {
    for at in 0..complete.len() {
        let until_ms = complete[at].committed_ms.saturating_add(SUSPECT_BASELINE_MS);
        let first = suspicions.get(at + 1).is_none_or(Option::is_none);
        if suspicions[at].is_some() && first && until_ms > now_ms {
            reasons[at].push(Reason::FirstSuspect { until_ms });
        }
    }
}

/// Keeps the last snapshot before each jump in size for a while.
fn keep_before_jumps(
    now_ms: u64,
    complete: &[&Candidate],
    suspicions: &[Option<Suspicion>],
    reasons: &mut [Vec<Reason>],
) {
    for (at, since_ms) in suspect::before_jumps(complete, suspicions) {
        let until_ms = since_ms.saturating_add(SUSPECT_BASELINE_MS);
        reasons[at].extend((until_ms > now_ms).then_some(Reason::BeforeJump { until_ms }));
    }
}
