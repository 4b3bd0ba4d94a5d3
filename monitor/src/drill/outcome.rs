//! The result of a drill, and its text form.

use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::{count, span};
use farshore_client::builders::RestoreSource;
use farshore_client::drill::Report;
use farshore_client::list::Snapshot;
use farshore_core::topology::Region;
use farshore_core::units::Bytes;
use std::fmt::Write as _;
use std::time::Duration;

/// The result of a drill.
pub struct Drill {
    pub began_ms: u64,
    pub cluster: String,
    pub repository: String,
    pub snapshot: Snapshot,
    /// Description of the simulated loss; empty if there was none.
    pub lost: String,
    /// Regions with no node left.
    pub lost_regions: Vec<Region>,
    /// The number of voters left, and the size of a quorum.
    pub voters: (usize, usize),
    /// Sample size in millionths of the files; `None` for a full restore.
    pub sample: Option<u32>,
    /// Time to open the repository and plan the restore.
    pub found: Duration,
    pub report: Report,
    /// Whether the snapshot was marked as verified.
    pub marked_verified: bool,
    /// The first paths that could not be restored, with the reasons.
    pub missing: Vec<(String, String)>,
}

impl Drill {
    /// The age of the snapshot in seconds: the recovery point.
    pub fn rpo_s(&self) -> u64 {
        self.began_ms.saturating_sub(self.snapshot.info.scan_start_ms) / 1_000
    }

    /// Whether the voters that are left form a quorum.
    pub fn has_quorum(&self) -> bool {
        self.voters.0 >= self.voters.1
    }

    /// Restored bytes a second.
    pub fn rate(&self) -> u64 {
        (self.report.restored.bytes as f64 / self.report.took.as_secs_f64().max(1e-3)) as u64
    }

    /// The rows of the report: a label and a value each.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let Report { plan, restored, took, whole, verified } = &self.report;
        let seconds = |took: Duration| match took.as_secs() {
            0..10 => format!("{:.1} s", took.as_secs_f64()),
            _ => span(took.as_millis() as u64),
        };
        let of = match self.sample {
            Some(sample) => format!(", {} % of the files", f64::from(sample) / 10_000.0),
            None => String::new(),
        };
        let mut rows = vec![
            (
                "lost",
                if self.lost.is_empty() {
                    "nothing; try --lose provider=NAME".into()
                } else {
                    self.lost.clone()
                },
            ),
            (
                "restored",
                format!(
                    "{} ({}) of snapshot {}{of}",
                    count(restored.files, "file"),
                    Bytes(restored.bytes),
                    self.snapshot.id.short()
                ),
            ),
            ("recovery time", {
                let nothing = restored.files == 0 && !self.report.passed();
                let mut text = format!("{}, {}/s", seconds(*took), Bytes(self.rate()));
                if nothing {
                    text = "unknown, because nothing was restored".into();
                } else if let (Some(whole), Some(_)) = (whole, self.sample) {
                    let _ = write!(text, "; the whole snapshot in about {}", seconds(*whole));
                }
                text
            }),
            (
                "recovery point",
                format!("{} ago: later changes are not in the snapshot", span(self.rpo_s() * 1_000)),
            ),
        ];
        let price = plan.price_micros().map(|micros| format!(", costing {:.4}", micros as f64 / 1e6));
        rows.push(("read", format!("{}{}", Bytes(plan.bytes()), price.unwrap_or_default())));
        if let Some((verified, took)) = verified {
            let wrong =
                if verified.wrong == 0 { "all match".into() } else { format!("{} DIFFER", verified.wrong) };
            rows.push((
                "read back",
                format!("{} in {}, {wrong}", count(verified.files, "file"), seconds(*took)),
            ));
        }
        let catalogue = if self.has_quorum() {
            "stays available".into()
        } else {
            "would stop, so restores would need --stale or --store".into()
        };
        rows.push(("catalogue", catalogue));
        if restored.problems > 0 {
            let mut failed = count(restored.problems, "path");
            if plan.summary.unreadable_packs > 0 {
                failed += "; too little of their data is left";
            }
            rows.push(("failed", failed));
        } else if !self.report.tried() {
            rows.push(("failed", "there was no file to restore".into()));
        }
        let lacks = self.snapshot.info.stats.unreadable;
        if lacks > 0 {
            rows.push(("not backed up", format!("{} that the backup could not read", count(lacks, "path"))));
        }
        rows
    }

    /// The report as text.
    pub fn text(&self) -> String {
        let mut results = Table::new([left(""), wrapped("")]);
        for (name, value) in self.rows() {
            results.row([format!("  {name}"), value]);
        }
        let mut regions = Table::new([left("  Place"), right("Read")]);
        let is_notable = |from: &&RestoreSource| from.bytes > 0 || self.lost_regions.contains(&from.region);
        for from in self.report.plan.sources.iter().filter(is_notable) {
            let read = if self.lost_regions.contains(&from.region) {
                "lost".into()
            } else {
                Bytes(from.bytes).to_string()
            };
            regions.row([format!("  {}", from.region), read]);
        }
        format!("Drill {}\n{results}\n\n{regions}\n", if self.report.passed() { "passed" } else { "FAILED" })
    }
}
