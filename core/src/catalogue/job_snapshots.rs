//! Tells the snapshots of a job by their labels and by its record.

use super::{JobRecord, SnapshotRecord};
use crate::id::SnapshotId;
use crate::retention::TagHash;
use crate::retention::lineage::Lineage;

/// Whether the job with this name in the cluster has made a snapshot. That of an earlier release must have the
/// paths and a tag of one that the job has `reported`.
pub fn is_of_job(snapshot: &SnapshotRecord, job: &str, reported: Option<&SnapshotRecord>) -> bool {
    let tags = Vec::from_iter(snapshot.label.tags.iter().copied().map(TagHash));
    let is_alike = |reported: &SnapshotRecord| {
        let mut own =
            reported.label.tags.iter().copied().map(TagHash).filter(|tag| !tag.is_reserved()).peekable();
        reported.group == snapshot.group && (own.peek().is_none() || own.any(|tag| tags.contains(&tag)))
    };
    Lineage::of(&tags).job.map_or_else(|| reported.is_some_and(is_alike), |key| key == Lineage::job_key(job))
}

/// Whether a run holds the job's lease.
pub fn is_running(job: &JobRecord, now_ms: u64) -> bool {
    job.run.is_some_and(|run| run.until_ms > now_ms)
}

/// The last good snapshot of a job that fails or runs, which retention must keep. Its successors may look
/// good: a hook can still fail their run, and a put-only key cannot tag them afterwards.
pub fn fallback_of(job: &JobRecord, now_ms: u64) -> Option<SnapshotId> {
    Some(job.saved?.snapshot).filter(|_| job.failed.is_some() || is_running(job, now_ms))
}
