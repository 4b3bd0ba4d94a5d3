//! Detects snapshots that suggest a problem at the source: a missing mount, deleted or encrypted
//! files, or a clock set to push good snapshots out.
//!
//! Suspicion **only ever keeps more**. Other snapshots are evaluated as if the suspects did not
//! exist, and a suspect is kept at least as long as a trusted snapshot would be. A false positive
//! costs space and a line in a report, never a snapshot.
//!
//! Suspicion also expires, or a tree that was shrunk on purpose would keep its old snapshots forever.
//! A size that has lasted for [`SUSPECT_BASELINE_MS`] becomes the new baseline.

use super::{BackupResult, Candidate, TagHash};
use crate::limits::{
    SUSPECT_AHEAD_MS, SUSPECT_BASELINE_MS, SUSPECT_BASELINE_SNAPSHOTS, SUSPECT_BEHIND_MS, SUSPECT_BYTES_MIN,
    SUSPECT_GROWN, SUSPECT_SHRUNK,
};
use crate::units::Bytes;
use std::collections::VecDeque;
use std::fmt;

/// The tag that a backup gives its snapshot if much of the source looks newly encrypted.
pub const ENCRYPTED_TAG: &str = "farshore:looks-encrypted";
/// Stands for [`ENCRYPTED_TAG`] in every repository, so that nodes know it without a key.
pub const ENCRYPTED_TAG_HASH: TagHash = TagHash(*b"\0\0\0crypt");

/// Why a snapshot is suspect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Suspicion {
    /// Its client's clock was ahead of catalogue time.
    Ahead { by_ms: u64 },
    /// Its client's clock was further behind than a long run explains.
    Behind { by_ms: u64 },
    /// It is far smaller than those before it.
    Shrunk { from: u64, to: u64 },
    /// It is far larger than those before it.
    Grown { from: u64, to: u64 },
}

impl fmt::Display for Suspicion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = |ms: u64| ms / 3_600_000;
        match *self {
            Suspicion::Ahead { by_ms } => write!(f, "its client's clock was {} hours ahead", hours(by_ms)),
            Suspicion::Behind { by_ms } => write!(f, "its client's clock was {} hours behind", hours(by_ms)),
            Suspicion::Shrunk { from, to } => write!(f, "shrunk from {} to {}", Bytes(from), Bytes(to)),
            Suspicion::Grown { from, to } => write!(f, "grown from {} to {}", Bytes(from), Bytes(to)),
        }
    }
}

/// Classifies the complete snapshots of one group. Input and output are newest first.
pub(super) fn judge(newest_first: &[&Candidate]) -> Vec<Option<Suspicion>> {
    // Sizes of the last trusted ones, and when the newest of them was made.
    let mut baseline = VecDeque::with_capacity(SUSPECT_BASELINE_SNAPSHOTS);
    let mut baseline_ms = 0;
    let mut judged = Vec::with_capacity(newest_first.len());
    for candidate in newest_first.iter().rev() {
        let age = candidate.committed_ms - baseline_ms;
        if age >= SUSPECT_BASELINE_MS {
            baseline.clear();
        }
        let suspicion = clock(candidate).or_else(|| size(median(&baseline), candidate.bytes));
        if suspicion.is_none() && candidate.result() != BackupResult::Failed {
            if baseline.len() == SUSPECT_BASELINE_SNAPSHOTS {
                baseline.pop_front();
            }
            baseline.push_back(candidate.bytes);
            baseline_ms = candidate.committed_ms;
        }
        judged.push(suspicion);
    }
    judged.reverse();
    judged
}

impl Candidate {
    pub(super) fn looks_encrypted(&self) -> bool {
        self.tags.contains(&ENCRYPTED_TAG_HASH)
    }
}

/// Which snapshots are trusted, given the result of [`judge`]. Encrypted files do not change again,
/// so the snapshots that follow a tagged one are suspect too.
pub(super) fn trusted(newest_first: &[&Candidate], suspicions: &[Option<Suspicion>]) -> Vec<bool> {
    let mut trusted = vec![false; suspicions.len()];
    let mut until_ms = 0;
    for (at, candidate) in newest_first.iter().enumerate().rev() {
        if candidate.looks_encrypted() {
            until_ms = candidate.committed_ms.saturating_add(SUSPECT_BASELINE_MS);
        }
        trusted[at] = suspicions[at].is_none() && candidate.committed_ms >= until_ms;
    }
    trusted
}

/// The positions of the snapshots that must stay because the size jumped after them, each with the time from
/// which that counts.
pub(super) fn before_jumps(
    newest_first: &[&Candidate],
    suspicions: &[Option<Suspicion>],
) -> Vec<(usize, u64)> {
    let sound = (0..newest_first.len()).filter(|at| newest_first[*at].result() != BackupResult::Failed);
    let normal = sound.clone().find(|at| suspicions[*at].is_none());
    let jump = |from: usize, to: usize| size(Some(newest_first[from].bytes), newest_first[to].bytes);
    let held = |(new, old): (usize, usize)| match (suspicions[old], jump(old, new), suspicions[new]) {
        // The first suspect stays for a while. As the oldest snapshot, it would become the baseline.
        (None, Some(_), Some(_)) => jump(new, normal?).map(|_| (old, newest_first[new].committed_ms)),
        // A source that has grown can collapse to its old size, which is trusted.
        (Some(Suspicion::Grown { .. }), Some(Suspicion::Shrunk { .. }), _) => {
            Some((old, newest_first[old].committed_ms))
        }
        _ => None,
    };
    sound.clone().zip(sound.skip(1)).filter_map(held).collect()
}

fn clock(candidate: &Candidate) -> Option<Suspicion> {
    let label = candidate.label_ms;
    let committed = candidate.committed_ms;
    let ahead = label.saturating_sub(committed);
    let behind = committed.saturating_sub(label);
    if ahead > SUSPECT_AHEAD_MS {
        return Some(Suspicion::Ahead { by_ms: ahead });
    }
    (behind > SUSPECT_BEHIND_MS).then_some(Suspicion::Behind { by_ms: behind })
}

fn size(usual: Option<u64>, bytes: u64) -> Option<Suspicion> {
    // An empty baseline makes nothing suspect, so the real tree is trusted after an empty mount.
    let usual = usual.filter(|usual| *usual > 0)?;
    // Small trees change by large factors every day, but an empty one suggests a missing mount.
    if bytes > 0 && usual.abs_diff(bytes) < SUSPECT_BYTES_MIN {
        return None;
    }
    if bytes < usual / SUSPECT_SHRUNK || bytes == 0 {
        return Some(Suspicion::Shrunk { from: usual, to: bytes });
    }
    (bytes > usual.saturating_mul(SUSPECT_GROWN)).then_some(Suspicion::Grown { from: usual, to: bytes })
}

/// The lower median.
fn median(sizes: &VecDeque<u64>) -> Option<u64> {
    let mut sorted: Vec<u64> = sizes.iter().copied().collect();
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}
