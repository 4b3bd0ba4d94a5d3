//! The summary of a restore, as JSON and as text. JSON fields follow restic, with additions.

use crate::output::json::Id;
use crate::output::table::{Table, left, right};
use crate::output::terminal::display_path;
use crate::output::text::{count, price};
use farshore_client::builders::{RestorePlan, RestoreSource};
use farshore_client::restore::{self, Verified};
use farshore_core::id::SnapshotId;
use farshore_core::units::{Bytes, clock};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// The result of a restore.
pub struct Outcome<'a> {
    pub summary: &'a restore::Summary,
    /// The result of `--verify`.
    pub verified: Option<Verified>,
    pub snapshot: SnapshotId,
    /// The reads that a dry run would make; `None` for a real restore.
    pub plan: Option<RestorePlan>,
    pub elapsed: Duration,
    /// Whether `--overwrite` keeps existing entries whatever their contents.
    pub keeps_blindly: bool,
}

/// The last line of a restore.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
pub struct Summary {
    /// Seconds that the restore took.
    seconds_elapsed: u64,
    /// Number of entries restored or left as they are.
    total_files: u64,
    /// Number of entries restored.
    files_restored: u64,
    /// Number of entries left as they are.
    files_skipped: u64,
    /// Number of entries removed by --delete.
    files_deleted: u64,
    /// The entries that were replaced or removed, but kept.
    set_aside: Vec<SetAside>,
    /// Bytes in the files restored or left as they are.
    total_bytes: u64,
    /// Bytes in the restored files.
    bytes_restored: u64,
    /// Bytes in the files left as they are.
    bytes_skipped: u64,
    /// Bytes read from packs, compressed and encrypted.
    bytes_fetched: u64,
    /// Number of packs read.
    packs: u64,
    /// Number of paths that could not be restored.
    problems: u64,
    /// Number of attributes that could not be set.
    attributes_lost: u64,
    /// Whether this was a dry run, which writes nothing.
    dry_run: bool,
    /// The snapshot that was restored.
    snapshot_id: Id,
    /// The result of --verify; null without it.
    verified: Option<Verification>,
    /// The reads that --dry-run would make; null without it.
    plan: Option<ReadPlan>,
}

/// An entry that is newer than the snapshot, or in none.
#[derive(Serialize, JsonSchema)]
struct SetAside {
    /// Its former path below the target.
    path: String,
    /// Its present path below the target.
    kept_as: String,
}

/// The result of `--verify`.
#[derive(Serialize, JsonSchema)]
struct Verification {
    /// Number of files read back.
    files: u64,
    /// Bytes in those files.
    bytes: u64,
    /// Number of paths that differ from the snapshot.
    wrong: u64,
}

/// The reads that a restore would make.
#[derive(Serialize, JsonSchema)]
struct ReadPlan {
    /// The reads from each region.
    regions: Vec<RegionReads>,
    /// Total bytes to read.
    bytes: u64,
    /// Total cost, in the currency of the link prices; null if a region's is unknown.
    price: Option<f64>,
    /// Number of packs that cannot be read right now.
    unreadable_packs: u64,
}

/// The reads from one region.
#[derive(Serialize, JsonSchema)]
struct RegionReads {
    /// The region, as PROVIDER/REGION.
    region: String,
    /// Bytes to read from the region.
    bytes: u64,
    /// Cost of the reads, in the currency of the link prices; null without --near or prices.
    price: Option<f64>,
}

impl Outcome<'_> {
    /// The summary as JSON.
    pub fn json(&self) -> Summary {
        let s = self.summary;
        let restored = s.files + s.dirs + s.others;
        let reads = |from: &RestoreSource| RegionReads {
            region: from.region.to_string(),
            bytes: from.bytes,
            price: from.price_micros.map(price),
        };
        Summary {
            seconds_elapsed: self.elapsed.as_secs(),
            total_files: restored + s.kept,
            files_restored: restored,
            files_skipped: s.kept,
            files_deleted: s.removed,
            set_aside: Vec::from_iter(s.set_aside.iter().map(|(path, kept_as)| SetAside {
                path: display_path(path.as_bytes()),
                kept_as: display_path(kept_as.as_bytes()),
            })),
            total_bytes: s.bytes + s.bytes_kept,
            bytes_restored: s.bytes,
            bytes_skipped: s.bytes_kept,
            bytes_fetched: s.bytes_planned,
            packs: s.packs,
            problems: s.problems,
            attributes_lost: s.attributes_lost,
            dry_run: self.plan.is_some(),
            snapshot_id: Id::new(self.snapshot),
            verified: self.verified.map(|v| Verification { files: v.files, bytes: v.bytes, wrong: v.wrong }),
            plan: self.plan.as_ref().map(|plan| ReadPlan {
                regions: plan.sources.iter().map(reads).collect(),
                bytes: plan.bytes(),
                price: plan.price_micros().map(price),
                unreadable_packs: s.unreadable_packs,
            }),
        }
    }

    /// The summary as text.
    pub fn text(&self, is_plain: bool) -> String {
        let Outcome { summary: s, verified, plan, .. } = self;
        let (verb, read) =
            if plan.is_some() { ("would be restored", "would read") } else { ("restored", "read") };
        let bytes = Bytes(s.bytes);
        let sealed = Bytes(s.bytes_planned);
        let packs = if is_plain { String::new() } else { format!(" in {}", count(s.packs, "pack")) };
        let mut text = format!(
            "{}, {}, {} ({bytes}) {verb} from snapshot {} in {}; {read} {sealed}{packs}\n",
            count(s.files, "file"),
            count(s.dirs, "directory"),
            count(s.others, "other"),
            self.snapshot.short(),
            clock(self.elapsed.as_secs())
        );
        if s.kept > 0 {
            let state =
                if self.keeps_blindly { "kept, and may differ from the snapshot" } else { "unchanged" };
            text += &format!("{state}: {} ({})\n", count(s.kept, "entry"), Bytes(s.bytes_kept));
        }
        if s.removed > 0 {
            let verb = if plan.is_some() { "would be removed" } else { "removed" };
            text += &format!("{} not in the snapshot {verb}\n", count(s.removed, "entry"));
        }
        if let Some(v) = verified {
            text +=
                &format!("{} ({}) read back, {} differ\n", count(v.files, "file"), Bytes(v.bytes), v.wrong);
        }
        if let Some(plan) = plan {
            let mut table = Table::new([
                left(if is_plain { "Store" } else { "Region" }),
                right("Would send"),
                right("Price"),
            ]);
            for from in &plan.sources {
                let price =
                    from.price_micros.map_or_else(|| "-".into(), |micros| format!("{:.4}", price(micros)));
                table.row([from.region.to_string(), Bytes(from.bytes).to_string(), price]);
            }
            text += &format!("\n{table}\n");
            if !is_plain && plan.sources.iter().all(|from| from.price_micros.is_none()) {
                text += "For prices, give --near and set link prices with farshore cluster budget\n";
            }
            if s.unreadable_packs > 0 && !is_plain {
                text += &format!("{} CANNOT be read right now\n", count(s.unreadable_packs, "pack"));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};
    use crate::output::progress::lines::{RestoreItem, RestoreStatus};

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<RestoreStatus>(), tagged::<RestoreItem<'_>>(), tagged::<Summary>()];
        assert_lines("restore", "Progress lines, then a summary.", &lines);
    }
}
