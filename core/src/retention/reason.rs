//! Why a snapshot is kept and when it can expire, for `forget`, its JSON and `--explain`.

use super::policy::{Policy, Rule, Span, TagHash, tag_list};
use super::{Answer, BackupResult, Question};
use crate::id::SnapshotId;
use crate::units::rfc3339;

/// One reason to keep a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Reason {
    /// The policy is empty.
    PolicyEmpty,
    /// It has all tags of this list of the policy.
    Tags { list: usize },
    /// It lies within the span before the newest (and is the newest of its period, unless the rule
    /// is [`Rule::Last`]). A snapshot made after `until_ms` ends that.
    Within { rule: Rule, span: Span, until_ms: u64, open: bool },
    /// A counting rule keeps it until `newer` newer snapshots are counted, or indefinitely if
    /// `None`. That cannot happen before `not_before_ms`.
    Counted { rule: Rule, newer: Option<u32>, not_before_ms: u64, open: bool },
    /// It is the newest verified snapshot of its group.
    LastVerified,
    /// A retention lock holds it.
    Locked { until_ms: u64 },
    /// It is the first of a run of suspects, and shows when the problem began.
    FirstSuspect { until_ms: u64 },
    /// It is the last before a jump in size.
    BeforeJump { until_ms: u64 },
    /// It looks encrypted, or is the last before one that does.
    AroundEncryption { until_ms: u64 },
    /// It is the checkpoint from which an interrupted backup resumes.
    Checkpoint,
    /// The repository's automatic policy keeps it, regardless of the evaluated one.
    OwnPolicy { end: End },
    /// No later backup has compared it, so files that have left may be in no other snapshot.
    Uncompared,
    /// This departure has a question, and holds it.
    Question { departure: SnapshotId, question: Question, answer: Option<Answer> },
    /// An earlier release has kept it for a path that newer snapshots lack. A label does not tell the path.
    LastWith(Option<Vec<u8>>),
    /// It is the last of its job, or the last with a better result than the newer ones.
    LastOfJob(BackupResult),
    /// It is from before a recovery.
    Recovery { until_ms: u64 },
    /// Its successors would not survive the loss of this failure domain.
    Stronger(String),
}

/// When a snapshot can expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct End {
    /// Whether it ever expires under this policy.
    pub ends: bool,
    /// Whether expiry needs newer snapshots, and not only time.
    pub by_newer: bool,
    /// The earliest expiry in Unix milliseconds, if known.
    pub not_before_ms: Option<u64>,
}

impl End {
    /// A snapshot stays as long as one of its reasons does.
    pub(super) fn of<'a>(reasons: impl IntoIterator<Item = &'a Reason>) -> End {
        let start = End { ends: true, by_newer: false, not_before_ms: None };
        reasons.into_iter().map(Reason::end).fold(start, |a, b| End {
            ends: a.ends && b.ends,
            by_newer: a.by_newer || b.by_newer,
            not_before_ms: a.not_before_ms.max(b.not_before_ms),
        })
    }
}

impl Reason {
    /// In restic's words, where restic has them. `tag` gives a tag's name.
    pub fn describe(&self, policy: &Policy, tag: &dyn Fn(TagHash) -> String) -> String {
        match self {
            Reason::PolicyEmpty => "policy is empty".into(),
            Reason::Tags { list } => {
                let list = policy.keep_tags.get(*list).map_or(&[][..], Vec::as_slice);
                format!("has tags {}", tag_list(list, tag))
            }
            Reason::Within { rule: Rule::Last, span, .. } => format!("within {span}"),
            Reason::Within { rule, span, .. } => format!("{} within {span}", rule.as_str()),
            Reason::Counted { rule, .. } => format!("{} snapshot", rule.as_str()),
            Reason::LastVerified => "last verified of its group".into(),
            Reason::Locked { until_ms } => format!("locked until {}", rfc3339(*until_ms)),
            Reason::FirstSuspect { .. } => "first with an unusual size or time".into(),
            Reason::BeforeJump { .. } => "last before a sudden change in size".into(),
            Reason::AroundEncryption { .. } => "just before or after files began to look encrypted".into(),
            Reason::Checkpoint => "checkpoint of an unfinished backup".into(),
            Reason::OwnPolicy { .. } => "repository's own policy".into(),
            Reason::Uncompared => "no later backup has checked it for deleted files".into(),
            Reason::Question { question, .. } => format!("a backup has found that {}", question.describe()),
            Reason::LastWith(Some(path)) => format!("last to hold {}", String::from_utf8_lossy(path)),
            Reason::LastWith(None) => "last to hold what a newer one lacks".into(),
            Reason::LastOfJob(BackupResult::Good) => "last good one of its job".into(),
            Reason::LastOfJob(_) => "last of its job".into(),
            Reason::Recovery { .. } => "from before a recovery or a clone".into(),
            Reason::Stronger(domain) => format!("last to survive the loss of {domain}"),
        }
    }

    /// Describes until when this reason applies.
    pub fn until(&self) -> String {
        let same = |rule: Rule, open: bool| {
            let period = rule.period();
            if open { format!("there is a newer one of the same {period}, or ") } else { String::new() }
        };
        match self {
            Reason::PolicyEmpty => "there is a policy".into(),
            Reason::Tags { .. } => "the policy or its tags change".into(),
            Reason::Within { rule, until_ms, open, .. } => {
                format!("{}one is made after {}", same(*rule, *open), rfc3339(*until_ms))
            }
            Reason::Counted { newer: None, open: false, .. } => "the policy changes".into(),
            Reason::Counted { rule, newer: None, .. } => {
                format!("there is a newer one of the same {}", rule.period())
            }
            Reason::Counted { rule: Rule::Last, newer: Some(newer), .. } => {
                format!("there are {newer} newer")
            }
            Reason::Counted { rule, newer: Some(newer), open, .. } => {
                format!("{}there are {newer} newer {} ones", same(*rule, *open), rule.as_str())
            }
            Reason::LastVerified => "a newer one is verified".into(),
            Reason::Checkpoint => "there is a newer one".into(),
            Reason::OwnPolicy { .. } => "that policy lets it go".into(),
            Reason::Uncompared => "one has, or it is forgotten by its id".into(),
            Reason::Question { answer: Some(Answer::Dropped), .. } => {
                "the files that you gave up expire".into()
            }
            Reason::Question { departure, .. } => {
                format!("the files return, or you run `farshore schedule drop {}`", departure.short())
            }
            Reason::LastWith(_) => "a newer one does too, or it is forgotten by its id".into(),
            Reason::LastOfJob(_) => "the job succeeds again, or it is forgotten by its id".into(),
            _ => self.end().not_before_ms.map_or("a newer one does too".into(), rfc3339),
        }
    }

    fn end(&self) -> End {
        let (ends, by_newer, not_before_ms) = match *self {
            Reason::PolicyEmpty | Reason::Tags { .. } => (false, false, None),
            Reason::Within { until_ms, open, .. } => (true, true, (!open).then_some(until_ms)),
            Reason::Counted { newer: None, open, .. } => (open, true, None),
            Reason::Counted { rule: Rule::Last, .. } => (true, true, None),
            Reason::Counted { not_before_ms, open, .. } => (true, true, (!open).then_some(not_before_ms)),
            Reason::Question { answer, .. } => (answer == Some(Answer::Dropped), false, None),
            Reason::Locked { until_ms }
            | Reason::FirstSuspect { until_ms }
            | Reason::BeforeJump { until_ms }
            | Reason::AroundEncryption { until_ms }
            | Reason::Recovery { until_ms } => (true, false, Some(until_ms)),
            Reason::OwnPolicy { end } => return end,
            _ => (true, true, None),
        };
        End { ends, by_newer, not_before_ms }
    }

    /// Whether a rule of the policy gives it, and not a safeguard.
    pub(crate) fn is_rule(&self) -> bool {
        matches!(
            self,
            Reason::PolicyEmpty | Reason::Tags { .. } | Reason::Within { .. } | Reason::Counted { .. }
        )
    }

    /// Whether both come from the same line of the policy.
    pub(super) fn same_rule(&self, other: &Reason) -> bool {
        match (self, other) {
            (Reason::Within { rule: a, .. }, Reason::Within { rule: b, .. })
            | (Reason::Counted { rule: a, .. }, Reason::Counted { rule: b, .. }) => a == b,
            _ => self == other,
        }
    }
}
