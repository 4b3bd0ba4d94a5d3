//! The result of a drill, as JSON and as text.

use crate::output::text::{count, span};
use farshore_client::RestoreSource;
use farshore_client::drill::Report;
use farshore_client::list::Snapshot;
use farshore_core::topology::Region;
use farshore_core::units::{Bytes, rfc3339};
use serde_json::{Value, json};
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
    pub fn rpo_s(&self) -> u64 {
        self.began_ms.saturating_sub(self.snapshot.info.scan_start_ms) / 1_000
    }

    pub fn has_quorum(&self) -> bool {
        self.voters.0 >= self.voters.1
    }

    /// Restored bytes a second.
    pub fn rate(&self) -> u64 {
        (self.report.restored.bytes as f64 / self.report.took.as_secs_f64().max(1e-3)) as u64
    }

    pub fn json(&self) -> Value {
        let Report { plan, restored, took, whole, verified } = &self.report;
        let region = |from: &RestoreSource| {
            json!({
                "region": from.region.as_str(), "lost": self.lost_regions.contains(&from.region), "bytes": from.bytes,
                "price": from.price_micros.map(|micros| micros as f64 / 1e6),
            })
        };
        json!({
            "message_type": "drill", "passed": self.report.passed(), "time": rfc3339(self.began_ms),
            "snapshot_id": self.snapshot.id.to_string(), "lost": self.lost,
            "sample": self.sample.map_or(1.0, |sample| f64::from(sample) / 1e6),
            "rpo_seconds": self.rpo_s(), "found_seconds": self.found.as_secs_f64(), "rto_seconds": took.as_secs_f64(),
            "rto_whole_seconds": whole.map(|whole| whole.as_secs_f64()), "bytes_per_second": self.rate(),
            "files": restored.files, "bytes": restored.bytes, "bytes_read": plan.bytes(),
            "price": plan.price_micros().map(|micros| micros as f64 / 1e6),
            "regions": plan.sources.iter().map(region).collect::<Vec<_>>(),
            "unreadable_packs": plan.summary.unreadable_packs, "problems": restored.problems,
            "read_back": verified.map(|(verified, took)| json!({
                "files": verified.files, "bytes": verified.bytes, "wrong": verified.wrong, "seconds": took.as_secs_f64(),
            })),
            "catalogue_has_quorum": self.has_quorum(), "noted": self.marked_verified,
            "never_backed_up": self.snapshot.info.stats.unreadable,
        })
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
                    "nothing; try --lose region=NAME".into()
                } else {
                    self.lost.clone()
                },
            ),
            (
                "came back",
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
                    text = "unknown, since nothing came back".into();
                } else if let (Some(whole), Some(_)) = (whole, self.sample) {
                    let _ = write!(text, "; the whole snapshot in about {}", seconds(*whole));
                }
                text
            }),
            (
                "recovery point",
                format!("{} ago: what was written later is not in it", span(self.rpo_s() * 1_000)),
            ),
        ];
        let price = plan.price_micros().map(|micros| format!(", for {:.4}", micros as f64 / 1e6));
        rows.push(("read", format!("{}{}", Bytes(plan.bytes()), price.unwrap_or_default())));
        if let Some((verified, took)) = verified {
            let wrong =
                if verified.wrong == 0 { "all right".into() } else { format!("{} WRONG", verified.wrong) };
            rows.push((
                "read back",
                format!("{} in {}, {wrong}", count(verified.files, "file"), seconds(*took)),
            ));
        }
        let catalogue = match self.has_quorum() {
            true => "goes on without what was lost".into(),
            false => format!(
                "would have {} of {} needed voters: restores would need --stale",
                self.voters.0, self.voters.1
            ),
        };
        rows.push(("catalogue", catalogue));
        if restored.problems > 0 {
            let mut failed = count(restored.problems, "path");
            if plan.summary.unreadable_packs > 0 {
                let _ = write!(
                    failed,
                    "; {} known beforehand to be unreadable",
                    count(plan.summary.unreadable_packs, "pack")
                );
            }
            rows.push(("failed", failed));
        } else if !self.report.tried() {
            rows.push(("failed", "there was no file to restore".into()));
        }
        let lacks = self.snapshot.info.stats.unreadable;
        if lacks > 0 {
            rows.push(("not in it", format!("{} that the backup could not read", count(lacks, "path"))));
        }
        rows
    }

    pub fn text(&self) -> String {
        let mut text = format!("Drill {}\n", if self.report.passed() { "passed" } else { "FAILED" });
        for (name, value) in self.rows() {
            let _ = writeln!(text, "  {name:<15} {value}");
        }
        text += &format!("\n  {:<24} {:>14}\n", "Region", "Read");
        for from in &self.report.plan.sources {
            let read =
                if self.lost_regions.contains(&from.region) { "lost".into() } else { Bytes(from.bytes).to_string() };
            text += &format!("  {:<24} {read:>14}\n", from.region.as_str());
        }
        text
    }
}
