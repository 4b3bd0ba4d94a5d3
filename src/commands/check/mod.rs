//! `farshore check`: verifies snapshots and, on request, their data.

mod compare;
mod summary;

use crate::args::{CheckArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::input::signals::run_with_progress;
use crate::output::json;
use crate::output::progress::{Meter, Work};
use crate::output::terminal::display_path;
use crate::output::text::count;
use compare::Comparison;
use farshore_client::check::{self, Subset};
use farshore_core::id::PackNo;
use farshore_core::units::Bytes;
use std::sync::Arc;
use summary::Summary;

/// Runs `farshore check`.
pub async fn run(args: CheckArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let meter = Arc::new(Meter::new(global, Work::Check));
    let options = check::Options { read: subset(&args)? };
    let mut report = run_with_progress(&meter, repository.check(options, &*meter)).await?;
    if !global.stores.is_empty() {
        // Any sufficient subset of the stores may be given. Absent shards count as degraded.
        let only_lacks_shards = |pack: &check::DamagedPack| {
            pack.readable && pack.problems.is_empty() && pack.shards.iter().all(|shard| shard.node.is_empty())
        };
        report.damaged.retain(|pack| !only_lacks_shards(pack));
    }
    if let (Some(file), Some(next)) = (&args.cursor, report.next) {
        std::fs::write(file, format!("{}\n", next.0))
            .map_err(|e| Exit::failure(format!("cannot write the cursor file {}: {e}", file.display())))?;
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
        json::print(&Summary::new(&report, against.as_ref()));
    } else if !global.quiet {
        print!(
            "{}{}",
            against.as_ref().map_or_else(String::new, Comparison::text),
            check_text(&report, options.read)
        );
    }
    report.verdict().map_err(|error| with_next_step(error.into(), &report, global))?;
    match against.map_or(0, |against| against.wrong()) {
        0 => Ok(exit::OK),
        wrong => Err(Exit::code(
            exit::CHECK_FAILED,
            format!(
                "{wrong} paths differ from the backup although their metadata is unchanged; they are listed above"
            ),
        )),
    }
}

fn with_next_step(mut exit: Exit, report: &check::Report, global: &Global) -> Exit {
    if global.stores.is_empty() && (report.unreadable > 0 || !report.broken.is_empty()) {
        exit.message += "; bring back any missing store and back up again, then save what is left with \
                         `farshore repair snapshots --forget`";
    }
    exit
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
            "--cursor can only be used with a share or a size, not with a numbered part",
        ));
    };
    let start = match farshore_client::local::read_text(file) {
        Ok(text) => text.trim().parse().map_err(|_| {
            Exit::failure(format!("{} is not a valid cursor file; remove it to start over", file.display()))
        })?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => 0,
        Err(e) => return Err(Exit::failure(format!("cannot read {}: {e}", file.display()))),
    };
    Ok(Subset::From(PackNo(start), share))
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
                if s.node.is_empty() { "no node" } else { &s.node },
                s.why
            ));
        }
        pack.problems.iter().for_each(|why| line(format!("  {why}")));
    }
    line(format!(
        "{}, {} and {} checked; {}, {} degraded",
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
    line(if report.verdict().is_ok() {
        "the check found no errors".into()
    } else {
        "the check found ERRORS".into()
    });
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a subset contains no pack, "the check found no errors" alone would suggest that data was
    /// verified.
    #[test]
    fn an_empty_subset_is_reported() {
        let report = check::Report { packs: 5, ..check::Report::default() };
        assert!(check_text(&report, Subset::Part(3, 10)).contains("0 of 5 packs read"));
        assert!(!check_text(&report, Subset::Nothing).contains("packs read"));
    }
}
