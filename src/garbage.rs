//! On-demand garbage collection, for `prune` and `forget --prune`.

use crate::args::Global;
use crate::exit::Exit;
use crate::input::profile;
use crate::output::json;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_client::Client;
use farshore_client::api::GarbageReport;
use farshore_core::id::RepoId;
use farshore_core::units::Bytes;
use farshore_core::waits::Wait;
use farshore_sdk::health::refusals::describe_old_versions;
use farshore_sdk::health::report::{Report, load_report};
use schemars::JsonSchema;
use serde::Serialize;

/// Collects the garbage that can be removed now and prints a report. A dry run only reports.
pub async fn collect(client: &Client, repo: RepoId, dry_run: bool, global: &Global) -> Result<(), Exit> {
    // Each of its calls is short, but a rate limit can make them many.
    let wait = Wait::for_named("the collection of garbage");
    let report = client.prune(repo, dry_run).await?;
    // A compacted pack is removed whole, but its live data was written again.
    let has_changed = report.dropped + report.compacted > 0;
    let after = if has_changed && !global.json { client.prune(repo, true).await.ok() } else { None };
    drop(wait);
    if global.json {
        json::print(&Output::new(&report, dry_run));
    } else if !global.quiet {
        print!("{}", report_text(&report, after.as_ref(), dry_run, profile::is_plain(global)));
    }
    let is_stuck = report.dropped == 0 && report.dead + report.condemned > report.waiting;
    // A client that may only prune cannot ask.
    if is_stuck && client.histories().await.is_ok_and(|found| found.holds_packs()) {
        warn(global, "no data is deleted while another history may need it; see `farshore cluster history`");
    }
    let all = if !dry_run || report.unswept > 0 { load_report(client).await.ok() } else { None };
    let facts = Vec::from_iter(all.iter().flat_map(|all| all.members().filter_map(|node| all.facts(node))));
    if report.unswept > 0 && facts.iter().any(|facts| facts.is_recently_recovered) {
        warn(global, "the stores free no space for a day after a recovery, so that it can be repeated");
    }
    all.as_ref().and_then(describe_held_compaction).inspect(|text| warn(global, text));
    describe_old_versions(facts).inspect(|text| print_info(global, text));
    Ok(())
}

/// Says so if compaction waits for a budget or for space.
pub(crate) fn describe_held_compaction(report: &Report) -> Option<String> {
    let why = report.members().find_map(|node| report.facts(node)?.held_compaction.as_ref())?;
    Some(format!("compaction waits, because {why}; `farshore cluster status` has the next step"))
}

/// The output of `farshore prune --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Summary {
        /// Whether this was a dry run, which removes nothing.
        dry_run: bool,
        /// Number of packs in the repository.
        packs: u64,
        /// Bytes of all packs.
        bytes: u64,
        /// Number of unreferenced packs.
        dead: u64,
        /// Bytes of the unreferenced packs.
        dead_bytes: u64,
        /// Number of packs marked for deletion.
        condemned: u64,
        /// Bytes of the packs marked for deletion.
        condemned_bytes: u64,
        /// How many of the marked packs wait for open sessions to end.
        waiting: u64,
        /// Number of packs of open sessions.
        in_use: u64,
        /// Bytes of the packs of open sessions.
        in_use_bytes: u64,
        /// Number of partly unreferenced packs: all in a dry run, otherwise those worth compacting.
        sparse: u64,
        /// Estimated bytes of garbage in the partly unreferenced packs.
        sparse_bytes: u64,
        /// Number of packs that need re-encoding.
        recode: u64,
        /// Bytes of the packs that need re-encoding.
        recode_bytes: u64,
        /// Number of open sessions.
        sessions: u64,
        /// Number of snapshots in the trash.
        trash: u64,
        /// Number of packs removed.
        dropped: u64,
        /// Bytes of the removed packs, including the live data that compaction has copied out of them.
        dropped_bytes: u64,
        /// Number of shards that their nodes have yet to delete.
        unswept: u64,
    },
}

impl Output {
    fn new(r: &GarbageReport, dry_run: bool) -> Self {
        Output::Summary {
            dry_run,
            packs: r.packs,
            bytes: r.bytes,
            dead: r.dead,
            dead_bytes: r.dead_bytes,
            condemned: r.condemned,
            condemned_bytes: r.condemned_bytes,
            waiting: r.waiting,
            in_use: r.in_use,
            in_use_bytes: r.in_use_bytes,
            sparse: r.sparse,
            sparse_bytes: r.sparse_bytes,
            recode: r.recode,
            recode_bytes: r.recode_bytes,
            sessions: r.sessions,
            trash: r.trash,
            dropped: r.dropped,
            dropped_bytes: r.dropped_bytes,
            unswept: r.unswept,
        }
    }
}

fn report_text(r: &GarbageReport, after: Option<&GarbageReport>, dry_run: bool, is_plain: bool) -> String {
    let amount = |packs: u64, bytes: u64, state: &str| match is_plain {
        true => format!("{} {state}", Bytes(bytes)),
        false => format!("{} {state}, {}", count(packs, "pack"), Bytes(bytes)),
    };
    let mut out = amount(r.packs, r.bytes, "stored") + "\n";
    let mut line = |count: u64, text: String| {
        if count > 0 {
            out += &text;
            out.push('\n');
        }
    };
    line(r.dead, amount(r.dead, r.dead_bytes, "unreferenced"));
    line(r.condemned, amount(r.condemned, r.condemned_bytes, "marked for deletion"));
    let waiting = if is_plain { "some of it".into() } else { format!("{} of them", r.waiting) };
    line(r.waiting, format!("  {waiting} waiting for {}", count(r.sessions, "unfinished backup")));
    line(r.in_use, amount(r.in_use, r.in_use_bytes, "in use by unfinished backups"));
    let sparse = match is_plain {
        true => format!("about {} unreferenced among data in use", Bytes(r.sparse_bytes)),
        false => format!("{} partly unreferenced, about {}", count(r.sparse, "pack"), Bytes(r.sparse_bytes)),
    };
    line(r.sparse, sparse);
    line(r.trash, format!("{} in the trash, whose data is kept", count(r.trash, "snapshot")));
    line(r.unswept, format!("{} awaiting deletion in the stores", count(r.unswept, "file")));
    if dry_run {
        line(1, "nothing was removed: --dry-run".into());
    } else if let Some(after) = after {
        let freed = r.dropped_bytes.min(r.bytes.saturating_sub(after.bytes));
        line(1, amount(r.dropped, freed, "removed"));
        line(1, amount(after.packs, after.bytes, "stored now"));
    } else {
        line(1, amount(r.dropped, r.dropped_bytes, "removed"));
        line(r.compacted, "  less was freed, because the data still in use was copied first".into());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_compaction_has_copied_does_not_count_as_removed() {
        let before = GarbageReport { bytes: 800, dropped: 2, dropped_bytes: 800, ..GarbageReport::default() };
        let after = GarbageReport { bytes: 300, ..GarbageReport::default() };
        assert_eq!(
            report_text(&before, Some(&after), false, true),
            "800 B stored\n500 B removed\n300 B stored now\n"
        );
        let unmeasured = GarbageReport { compacted: 2, ..before };
        assert!(report_text(&unmeasured, None, false, true).contains("less was freed"));
    }

    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<Output>("prune");
    }
}
