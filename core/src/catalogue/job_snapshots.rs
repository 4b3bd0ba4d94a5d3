//! Tells the snapshots of a job, and the results of their runs, by their labels and by its record.
//!
//! From level 14 the label is the one record of a run's result. A job's snapshot is committed as unconfirmed,
//! and only the job's report of a success confirms it. That needs no key. A run that fails, or is killed, leaves
//! it unconfirmed, which reads as failed once the run has ended.

use super::{JobRecord, SnapshotRecord};
use crate::id::SnapshotId;
use crate::retention::lineage::Lineage;
use crate::retention::{BackupResult, Candidate, Group, TagHash, UNCONFIRMED};

/// Whether a snapshot waits for the success of its run.
pub fn is_unconfirmed(snapshot: &SnapshotRecord) -> bool {
    snapshot.label.tags.contains(&UNCONFIRMED.0)
}

/// Records that the run of a snapshot has succeeded, if the job with this name has made it. Returns whether
/// that has changed the label.
pub fn confirm(snapshot: &mut SnapshotRecord, job: &str) -> bool {
    let is_due = is_unconfirmed(snapshot) && is_of_job(snapshot, job, None);
    snapshot.label.tags.retain(|tag| !is_due || *tag != UNCONFIRMED.0);
    is_due
}

/// Shows an unconfirmed snapshot as failed, unless its run is still open.
pub fn settle(snapshot: &mut SnapshotRecord, jobs: &[JobRecord], now_ms: u64) {
    let is_running = |job: &JobRecord| {
        let ended_ms = job.saved.map(|saved| saved.at_ms).max(job.failed.map(|failed| failed.at_ms));
        job.run.is_some_and(|run| run.until_ms > now_ms)
            && ended_ms < Some(snapshot.committed_ms)
            && is_of_job(snapshot, job.name.as_str(), None)
    };
    if is_unconfirmed(snapshot) && !jobs.iter().any(is_running) {
        let failed = BackupResult::Failed.tag().and_then(TagHash::reserved).map(|tag| tag.0);
        let tags = &mut snapshot.label.tags;
        tags.retain(|tag| *tag != UNCONFIRMED.0 && Some(*tag) != failed);
        tags.extend(failed);
    }
}

/// Whether the job with this name in the cluster has made a snapshot. That of an earlier release must have the
/// paths and a tag of one that the job has `reported`.
pub fn is_of_job(snapshot: &SnapshotRecord, job: &str, reported: Option<&SnapshotRecord>) -> bool {
    let label =
        |row: &SnapshotRecord| (row.group, Vec::from_iter(row.label.tags.iter().copied().map(TagHash)));
    let (group, tags) = label(snapshot);
    is_made_by(job, group, &tags, reported.map(label).as_ref())
}

fn is_made_by(job: &str, group: Group, tags: &[TagHash], reported: Option<&(Group, Vec<TagHash>)>) -> bool {
    let is_alike = |(its_group, its_tags): &(Group, Vec<TagHash>)| {
        let mut own = its_tags.iter().filter(|tag| !tag.is_reserved()).peekable();
        *its_group == group && (own.peek().is_none() || own.any(|tag| tags.contains(tag)))
    };
    Lineage::of(tags).job.map_or_else(|| reported.is_some_and(is_alike), |key| key == Lineage::job_key(job))
}

/// The time of a job's last success, or else of its first report, if a run has begun since: one that is
/// running, has failed or was killed.
pub fn unconfirmed_since(job: &JobRecord) -> Option<u64> {
    (job.run.is_some() || job.failed.is_some()).then(|| job.saved.map_or(job.since_ms, |saved| saved.at_ms))
}

/// The last good snapshot of a job whose latest run has not succeeded. Retention must keep it.
pub(crate) fn fallback_of(job: &JobRecord) -> Option<SnapshotId> {
    unconfirmed_since(job).and(job.saved).map(|saved| saved.snapshot)
}

/// Marks the snapshots that jobs have made since their last success, as the agents of earlier releases do not.
pub(crate) fn mark_unconfirmed(candidates: &mut [Candidate], jobs: &[JobRecord]) {
    for job in jobs {
        let Some(since_ms) = unconfirmed_since(job) else { continue };
        let good = fallback_of(job);
        let reported = candidates.iter().find(|c| Some(c.id) == good).map(|c| (c.group, c.tags.clone()));
        for c in candidates.iter_mut().filter(|c| c.committed_ms >= since_ms && Some(c.id) != good) {
            if is_made_by(job.name.as_str(), c.group, &c.tags, reported.as_ref()) {
                c.tags.push(UNCONFIRMED);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::{JobFailed, JobRun, JobSaved};
    use crate::retention::evaluate_with_original_times;
    use crate::units::DAY_MS;

    /// Takes the tags of a snapshot a day, and returns the days whose snapshots `last=2` keeps.
    fn kept(job: &JobRecord, days: &[&[TagHash]]) -> Vec<u8> {
        let candidate = |(day, tags): (u8, &&[TagHash])| Candidate {
            id: SnapshotId([day; 32]),
            group: [0; 16],
            committed_ms: u64::from(day) * DAY_MS,
            utc_offset_min: None,
            label_ms: u64::from(day) * DAY_MS,
            bytes: 1,
            tags: tags.to_vec(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        };
        let mut all = Vec::from_iter((0..).zip(days).map(candidate));
        mark_unconfirmed(&mut all, std::slice::from_ref(job));
        let verdicts = evaluate_with_original_times(&"last=2".parse().unwrap(), 99 * DAY_MS, &all);
        verdicts.iter().rev().filter(|verdict| verdict.kept()).map(|verdict| verdict.id.0[0]).collect()
    }

    fn tags_of(job: &str) -> Vec<TagHash> {
        Lineage { job: Some(Lineage::job_key(job)), ..Lineage::default() }.tags().collect()
    }

    /// A job that last succeeded on day 2.
    fn idle() -> JobRecord {
        let saved = Some(JobSaved { at_ms: 2 * DAY_MS, snapshot: SnapshotId([2; 32]) });
        JobRecord { saved, ..JobRecord::new("home".parse().unwrap(), 0) }
    }

    #[test]
    fn snapshots_since_the_last_success_displace_no_good_one() {
        let running = JobRecord { run: Some(JobRun { id: [0; 16], until_ms: 0 }), ..idle() };
        let failing = JobRecord { failed: Some(JobFailed { at_ms: 6 * DAY_MS, code: 1 }), ..idle() };
        let of_earlier_release = vec![TagHash([9; 8])];
        for own in [tags_of("home"), of_earlier_release] {
            assert_eq!(kept(&idle(), &[&own[..]; 7]), [5, 6]);
            assert_eq!(kept(&running, &[&own[..]; 7]), [1, 2, 5, 6]);
            assert_eq!(kept(&failing, &[&own[..]; 7]), [1, 2, 5, 6]);
        }
        assert_eq!(kept(&failing, &[&tags_of("other")[..]; 7]), [5, 6]);
        assert_eq!(
            kept(&JobRecord { saved: None, ..running }, &[&[], &[], &[], &tags_of("home")]),
            [1, 2, 3]
        );
    }

    #[test]
    fn a_good_snapshot_whose_report_was_lost_outlasts_failed_ones() {
        let failing = JobRecord { failed: Some(JobFailed { at_ms: 6 * DAY_MS, code: 1 }), ..idle() };
        let good = tags_of("home");
        let mut failed = good.clone();
        failed.extend(BackupResult::Failed.tag().and_then(TagHash::reserved));
        assert_eq!(kept(&failing, &[&good, &good, &good, &good, &failed, &failed, &failed]), [1, 2, 3, 5, 6]);
    }
}
