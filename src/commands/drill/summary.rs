//! The JSON result of a drill.

use crate::monitor::drill::Drill;
use crate::output::json::{Id, Time};
use crate::output::text::price;
use farshore_client::builders::RestoreSource;
use farshore_client::drill::Report;
use schemars::JsonSchema;
use serde::Serialize;

/// The result of the drill.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "drill")]
pub struct Summary {
    /// Whether there was a file to restore, and every restored path was correct.
    passed: bool,
    /// When the drill started.
    time: Time,
    /// The snapshot that was restored.
    snapshot_id: Id,
    /// Description of the simulated loss; empty if there was none.
    lost: String,
    /// Share of the files that was restored, up to 1.
    sample: f64,
    /// Age of the snapshot in seconds.
    rpo_seconds: u64,
    /// Seconds to open the repository and plan the restore.
    found_seconds: f64,
    /// Seconds that the restore took.
    rto_seconds: f64,
    /// Extrapolated seconds for the whole snapshot; null if the sample is too small.
    rto_whole_seconds: Option<f64>,
    /// Bytes of files restored a second.
    bytes_per_second: u64,
    /// Number of files restored.
    files: u64,
    /// Bytes in the restored files.
    bytes: u64,
    /// Bytes read from the nodes.
    bytes_read: u64,
    /// Cost of the reads, in the currency of the link prices; null if unknown.
    price: Option<f64>,
    /// The reads from each region of the cluster.
    regions: Vec<RegionReads>,
    /// Number of packs with too few shards left.
    unreadable_packs: u64,
    /// Number of paths that could not be restored.
    problems: u64,
    /// The result of reading the written files back; null without --target.
    read_back: Option<ReadBack>,
    /// Whether the voters that were left form a quorum.
    catalogue_has_quorum: bool,
    /// Whether the snapshot was marked as verified.
    noted: bool,
    /// Number of paths that the snapshot lacks, because the backup could not read them.
    never_backed_up: u64,
}

/// The reads from one region.
#[derive(Serialize, JsonSchema)]
struct RegionReads {
    /// The region, as PROVIDER/REGION.
    region: String,
    /// Whether the region had no node left.
    lost: bool,
    /// Bytes read from the region.
    bytes: u64,
    /// Cost of the reads, in the currency of the link prices; null if unknown.
    price: Option<f64>,
}

/// The result of reading the written files back.
#[derive(Serialize, JsonSchema)]
struct ReadBack {
    /// Number of files read back.
    files: u64,
    /// Bytes in those files.
    bytes: u64,
    /// Number of files that differ from the snapshot.
    wrong: u64,
    /// Seconds that it took.
    seconds: f64,
}

impl From<&Drill> for Summary {
    fn from(drill: &Drill) -> Self {
        let Report { plan, restored, took, whole, verified } = &drill.report;
        let reads = |from: &RestoreSource| RegionReads {
            region: from.region.to_string(),
            lost: drill.lost_regions.contains(&from.region),
            bytes: from.bytes,
            price: from.price_micros.map(price),
        };
        Summary {
            passed: drill.report.passed(),
            time: Time::from_ms(drill.began_ms),
            snapshot_id: Id::new(drill.snapshot.id),
            lost: drill.lost.clone(),
            sample: drill.sample.map_or(1.0, |sample| f64::from(sample) / 1e6),
            rpo_seconds: drill.rpo_s(),
            found_seconds: drill.found.as_secs_f64(),
            rto_seconds: took.as_secs_f64(),
            rto_whole_seconds: whole.map(|whole| whole.as_secs_f64()),
            bytes_per_second: drill.rate(),
            files: restored.files,
            bytes: restored.bytes,
            bytes_read: plan.bytes(),
            price: plan.price_micros().map(price),
            regions: plan.sources.iter().map(reads).collect(),
            unreadable_packs: plan.summary.unreadable_packs,
            problems: restored.problems,
            read_back: verified.map(|(verified, took)| ReadBack {
                files: verified.files,
                bytes: verified.bytes,
                wrong: verified.wrong,
                seconds: took.as_secs_f64(),
            }),
            catalogue_has_quorum: drill.has_quorum(),
            noted: drill.marked_verified,
            never_backed_up: drill.snapshot.info.stats.unreadable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};
    use crate::output::progress::lines::RestoreStatus;

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<RestoreStatus>(), tagged::<Summary>()];
        assert_lines("drill", "The progress lines of a restore, then the result.", &lines);
    }
}
