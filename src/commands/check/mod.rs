//! `farshore check`: verifies snapshots and, on request, their data.

pub mod against;

use crate::args::{CheckArgs, Global};
use crate::context::profile;
use crate::context::signals::run_with_progress;
use crate::exit::{self, Exit};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::display_path;
use crate::output::text::count;
use against::Comparison;
use farshore_client::check::{self, Subset};
use farshore_core::id::PackNo;
use farshore_core::units::Bytes;
use serde_json::{Value, json};
use std::sync::Arc;

/// Runs `farshore check`.
pub async fn run(args: CheckArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let meter = Arc::new(Meter::new(global, Work::Check));
    let options = check::Options { read: subset(&args)? };
    let report = run_with_progress(&meter, repository.check(options, &*meter)).await?;
    if let (Some(file), Some(next)) = (&args.cursor, report.next) {
        std::fs::write(file, format!("{}\n", next.0))
            .map_err(|e| Exit::failure(format!("cannot note in {} where to go on: {e}", file.display())))?;
    }
    let against = match &args.against {
        Some(path) => {
            let host = args.host.filter(|name| !name.is_empty());
            let host = host.unwrap_or_else(farshore_client::local::host_name);
            Some(Comparison::run(&repository, host, path, &meter).await?)
        }
        None => None,
    };
    if global.json {
        println!("{}", check_json(&report, against.as_ref()));
    } else if !global.quiet {
        print!(
            "{}{}",
            against.as_ref().map_or_else(String::new, Comparison::text),
            check_text(&report, options.read)
        );
    }
    report.verdict()?;
    match against.map_or(0, |against| against.wrong()) {
        0 => Ok(exit::OK),
        wrong => Err(Exit::code(
            exit::CHECK_FAILED,
            format!(
                "{wrong} paths are not what was backed up, and nobody changed them by the usual ways; each is named above"
            ),
        )),
    }
}

/// Chooses the packs whose data is read.
fn subset(args: &CheckArgs) -> Result<Subset, Exit> {
    let Some(text) = &args.read_data_subset else {
        return Ok(if args.read_data { Subset::All } else { Subset::Nothing });
    };
    let subset = text.parse().map_err(|e| Exit::failure(format!("--read-data-subset: {e}")))?;
    let Some(file) = &args.cursor else { return Ok(subset) };
    let Subset::Sample(share) = subset else {
        return Err(Exit::failure(
            "--cursor goes with a share or a size: parts are read in turn by their numbers",
        ));
    };
    let start = match farshore_client::local::read_text(file) {
        Ok(text) => text.trim().parse().map_err(|_| {
            Exit::failure(format!("{} does not say where to go on; remove it to begin anew", file.display()))
        })?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => 0,
        Err(e) => return Err(Exit::failure(format!("cannot read {}: {e}", file.display()))),
    };
    Ok(Subset::From(PackNo(start), share))
}

fn check_json(report: &check::Report, against: Option<&Comparison>) -> Value {
    let damaged: Vec<Value> = report
        .damaged
        .iter()
        .map(|pack| {
            let shards: Vec<Value> = pack
                .shards
                .iter()
                .map(|s| json!({"index": s.index, "node": s.node, "trouble": format!("{:?}", s.trouble).to_lowercase(), "error": s.why}))
                .collect();
            json!({
                "pack": pack.id.to_string(), "readable": pack.readable,
                "shards": shards, "problems": pack.problems,
            })
        })
        .collect();
    let broken: Vec<Value> = report
        .broken
        .iter()
        .map(|snapshot| {
            let paths: Vec<Value> = snapshot
                .problems
                .iter()
                .map(|(path, why)| json!({"path": display_path(path), "error": why}))
                .collect();
            json!({"snapshot": snapshot.id.to_string(), "problems": snapshot.count, "paths": paths})
        })
        .collect();
    let unreadable = report.damaged.iter().filter(|pack| !pack.readable).map(|pack| pack.id.to_string());
    json!({
        "message_type": "summary",
        "num_errors": (report.broken.len() + report.damaged.len()) as u64 + against.map_or(0, Comparison::wrong),
        "broken_packs": unreadable.collect::<Vec<_>>(), "suggest_repair_index": false, "suggest_prune": false,
        "snapshots": report.snapshots, "packs": report.packs, "packs_under_target": report.under_target,
        "packs_unreadable": report.unreadable, "packs_read": report.packs_read, "shards_checked": report.shards, "chunks_opened": report.chunks,
        "bytes_read": report.bytes, "damaged_packs": damaged, "broken_snapshots": broken,
        "against": against.map(Comparison::json),
    })
}

fn check_text(report: &check::Report, read: Subset) -> String {
    let mut out = String::new();
    let mut line = |text: String| {
        out += &text;
        out.push('\n');
    };
    for snapshot in &report.broken {
        line(format!("snapshot {}: {} paths cannot be restored", snapshot.id.short(), snapshot.count));
        snapshot.problems.iter().for_each(|(path, why)| line(format!("  {}: {why}", display_path(path))));
    }
    for pack in &report.damaged {
        let state = if pack.readable { "still readable" } else { "NOT READABLE" };
        line(format!("pack {}: {state}", pack.id.short()));
        for s in &pack.shards {
            line(format!(
                "  shard {} on {}: {}",
                s.index,
                if s.node.is_empty() { "nobody" } else { &s.node },
                s.why
            ));
        }
        pack.problems.iter().for_each(|why| line(format!("  {why}")));
    }
    line(format!(
        "{}, {} and {} walked; {}, {} below full strength",
        count(report.snapshots, "snapshot"),
        count(report.dirs, "directory"),
        count(report.files, "file"),
        count(report.packs, "pack"),
        report.under_target
    ));
    if read != Subset::Nothing {
        let (read, all) = (report.packs_read, report.packs);
        let (shards, chunks, bytes) = (report.shards, report.chunks, Bytes(report.bytes));
        line(format!("{read} of {all} packs read: {shards} shards, {chunks} chunks, {bytes}"));
    }
    line(if report.verdict().is_ok() { "no errors were found".into() } else { "ERRORS were found".into() });
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a subset contains no pack, "no errors were found" alone would suggest that data was
    /// verified.
    #[test]
    fn how_much_was_read_is_said_whenever_that_was_asked_for() {
        let report = check::Report { packs: 5, ..check::Report::default() };
        assert!(check_text(&report, Subset::Part(3, 10)).contains("0 of 5 packs read"));
        assert!(!check_text(&report, Subset::Nothing).contains("packs read"));
    }
}
