//! On-demand garbage collection, for `prune` and `forget --prune`.

use crate::args::Global;
use crate::exit::Exit;
use crate::output::text::count;
use farshore_client::Client;
use farshore_client::api::GarbageReport;
use farshore_core::id::RepoId;
use farshore_core::units::Bytes;
use serde_json::{Value, json};

/// Collects the garbage that can be removed now and prints a report. A dry run only reports.
pub async fn collect(client: &Client, repo: RepoId, dry_run: bool, global: &Global) -> Result<(), Exit> {
    let report = client.prune(repo, dry_run).await?;
    if global.json {
        println!("{}", report_json(&report, dry_run));
    } else if !global.quiet {
        print!("{}", report_text(&report, dry_run));
    }
    Ok(())
}

fn report_json(r: &GarbageReport, dry_run: bool) -> Value {
    json!({
        "message_type": "summary", "dry_run": dry_run, "packs": r.packs, "bytes": r.bytes,
        "dead": r.dead, "dead_bytes": r.dead_bytes, "condemned": r.condemned,
        "condemned_bytes": r.condemned_bytes, "waiting": r.waiting, "in_use": r.in_use,
        "in_use_bytes": r.in_use_bytes, "sparse": r.sparse, "sparse_bytes": r.sparse_bytes,
        "recode": r.recode, "recode_bytes": r.recode_bytes,
        "sessions": r.sessions, "trash": r.trash, "dropped": r.dropped, "dropped_bytes": r.dropped_bytes,
        "unswept": r.unswept,
    })
}

fn report_text(r: &GarbageReport, dry_run: bool) -> String {
    let mut out = format!("{}, {}\n", count(r.packs, "pack"), Bytes(r.bytes));
    let mut line = |count: u64, text: String| {
        if count > 0 {
            out += &text;
            out.push('\n');
        }
    };
    line(r.dead, format!("{} that nothing needs, {}", count(r.dead, "pack"), Bytes(r.dead_bytes)));
    let condemned = format!("{} condemned, {}", count(r.condemned, "pack"), Bytes(r.condemned_bytes));
    line(r.condemned, condemned);
    line(r.waiting, format!("  {} of them waiting for {}", r.waiting, count(r.sessions, "open session")));
    line(
        r.in_use,
        format!("{} of sessions that are open, {}", count(r.in_use, "pack"), Bytes(r.in_use_bytes)),
    );
    let sparse = format!("{} partly garbage, about {}", count(r.sparse, "pack"), Bytes(r.sparse_bytes));
    line(r.sparse, sparse);
    line(r.trash, format!("{} snapshots in the trash still need what is theirs", r.trash));
    line(r.unswept, format!("{} copies of shards that their nodes have yet to delete", r.unswept));
    if dry_run {
        line(1, "nothing was removed: --dry-run".into());
    } else {
        line(1, format!("{} removed, {}", count(r.dropped, "pack"), Bytes(r.dropped_bytes)));
    }
    out
}
