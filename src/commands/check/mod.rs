//! `farshore check`: verifies snapshots and, on request, their data.

mod compare;
mod summary;

use crate::args::{CheckArgs, Global};
use crate::exit::{self, Exit};
use crate::input::signals::{interruptible, run_with_progress};
use crate::input::{profile, secret};
use crate::others;
use crate::output::json;
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{display_path, print_info, warn};
use crate::output::text::count;
use compare::Comparison;
use farshore_client::check::{self, Subset, Trouble};
use farshore_client::{Client, Repository};
use farshore_core::id::PackNo;
use farshore_core::units::Bytes;
use farshore_sdk::health::groups::some_names;
use std::collections::BTreeMap;
use std::sync::Arc;
use summary::Summary;

/// The repositories that the last line of `--all` names.
const NAMED_MAX: usize = 10;

/// Runs `farshore check`.
pub async fn run(args: CheckArgs, global: &Global) -> Result<u8, Exit> {
    if args.all {
        return Box::pin(check_all(&args, global)).await;
    }
    let repository = profile::open(global).await?;
    let advice = "For all: farshore check --all";
    others::note(repository.client(), repository.name().as_str(), "checks", advice, global).await;
    check(&repository, &args, global).await
}

/// A repository that cannot be opened fails the check, but does not end it.
async fn check_all(args: &CheckArgs, global: &Global) -> Result<u8, Exit> {
    if !global.stores.is_empty() {
        return Err(Exit::failure(
            "--all needs a running cluster; with --store, check each repository with -r",
        ));
    }
    subset(args)?;
    let client = profile::connect(global).await?;
    let names = others::repositories(&client).await?;
    let secrets = secret::candidates(global)?;
    let mut failed = Vec::new();
    for name in &names {
        print_info(global, &format!("repository {name}"));
        let checked = async {
            let sealed = client.find_repository(name).await?;
            let unlock = |secret| client.unlock_with(sealed.clone(), secret);
            check(&profile::unlock_with(secrets.clone(), unlock).await?, args, global).await
        };
        match checked.await {
            Ok(_) => {}
            Err(exit) if exit.code == exit::INTERRUPTED => return Err(exit),
            Err(exit) => {
                warn(global, &format!("repository {name}: {exit}"));
                failed.push((name, exit.code));
            }
        }
    }
    let all = count(names.len() as u64, "repository");
    let Some((_, code)) = failed.iter().min_by_key(|(_, code)| *code != exit::CHECK_FAILED) else {
        print_info(global, &format!("the check found no errors in {all}"));
        return Ok(exit::OK);
    };
    let which = some_names(&Vec::from_iter(failed.iter().map(|(name, _)| name)), NAMED_MAX);
    Err(Exit::code(*code, format!("of {all}, {} had errors or could not be checked: {which}", failed.len())))
}

async fn check(repository: &Repository, args: &CheckArgs, global: &Global) -> Result<u8, Exit> {
    let meter = Arc::new(Meter::new(global, Work::Check));
    let options = check::Options { read: subset(args)? };
    let mut report = run_with_progress(&meter, repository.check(options, &*meter)).await?;
    if !global.stores.is_empty() {
        // Any sufficient subset of the stores may be given. Absent shards count as degraded.
        let only_lacks_shards = |pack: &check::DamagedPack| {
            pack.readable && pack.problems.is_empty() && pack.shards.iter().all(|shard| shard.node.is_empty())
        };
        report.damaged.retain(|pack| !only_lacks_shards(pack));
    } else {
        // The advice is to back up again. A failure to wait must not hide the report.
        let recorded = async { Ok(repository.await_recorded_losses(&report).await.is_ok()) };
        interruptible(recorded).await?;
    }
    if let (Some(file), Some(next)) = (&args.cursor, report.next) {
        std::fs::write(file, format!("{}\n", next.0))
            .map_err(|e| Exit::failure(format!("cannot write the cursor file {}: {e}", file.display())))?;
    }
    let against = match &args.against {
        Some(path) => {
            let host = args.host.clone().filter(|name| !name.is_empty());
            let host = host.unwrap_or_else(farshore_client::local::host_name);
            Some(Comparison::run(repository, host, path, &meter).await?)
        }
        None => None,
    };
    if global.json {
        json::print(&Summary::new(repository.name(), &report, against.as_ref()));
    } else if !global.quiet {
        let is_plain = profile::is_plain(global);
        let damage = if is_plain {
            damaged_stores(&report, repository.client()).await
        } else {
            damaged_packs(&report)
        };
        print!(
            "{}{}",
            against.as_ref().map_or_else(String::new, Comparison::text),
            check_text(&report, &damage, options.read, is_plain)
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
        exit.message += "; bring back any store that `farshore status` shows as down and back up \
                         again, then save what is left with `farshore repair snapshots --forget`";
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

fn damaged_packs(report: &check::Report) -> Vec<String> {
    let mut lines = Vec::new();
    for pack in &report.damaged {
        let state = if pack.readable { "still readable" } else { "NOT READABLE" };
        lines.push(format!("pack {}: {state}", pack.id.short()));
        for shard in &pack.shards {
            let node = if shard.node.is_empty() { "no node" } else { &shard.node };
            lines.push(format!("  shard {} on {node}: {}", shard.index, shard.why));
        }
        lines.extend(pack.problems.iter().map(|why| format!("  {why}")));
    }
    lines
}

/// Counts the bad files of each store. Without the stores' labels, it lists the packs.
async fn damaged_stores(report: &check::Report, client: &Client) -> Vec<String> {
    if report.damaged.is_empty() {
        return Vec::new();
    }
    let Ok(topology) = client.topology().await else { return damaged_packs(report) };
    let mut files = BTreeMap::<(&str, &str), u64>::new();
    for shard in report.damaged.iter().flat_map(|pack| &pack.shards) {
        let trouble = match shard.trouble {
            Trouble::Missing => "missing",
            Trouble::Corrupt => "corrupt",
            Trouble::Unreachable => "unreachable",
        };
        if let Some(node) = topology.nodes.iter().find(|node| node.name.as_str() == shard.node) {
            *files.entry((node.region.as_str(), trouble)).or_default() += 1;
        }
    }
    let lines = files
        .into_iter()
        .map(|((label, trouble), bad)| format!("store {label}: {} {trouble}", count(bad, "file")));
    lines.chain(["with -v, the check lists the damage in detail".to_owned()]).collect()
}

fn check_text(report: &check::Report, damage: &[String], read: Subset, is_plain: bool) -> String {
    let mut out = String::new();
    let mut line = |text: String| {
        out += &text;
        out.push('\n');
    };
    for snapshot in &report.broken {
        line(format!(
            "snapshot {}: {} cannot be restored",
            snapshot.id.short(),
            count(snapshot.count, "path")
        ));
        snapshot.problems.iter().for_each(|(path, why)| line(format!("  {}: {why}", display_path(path))));
    }
    damage.iter().cloned().for_each(&mut line);
    let degraded = match (is_plain, report.under_target) {
        (true, 0) => String::new(),
        (true, _) => "; some data lacks full redundancy in these stores".into(),
        (false, degraded) => format!("; {}, {degraded} degraded", count(report.packs, "pack")),
    };
    line(format!(
        "{}, {} and {} checked{degraded}",
        count(report.snapshots, "snapshot"),
        count(report.dirs, "directory"),
        count(report.files, "file")
    ));
    if read != Subset::Nothing && is_plain {
        line(format!("{} of {} read", Bytes(report.bytes), Bytes(report.pack_bytes)));
    } else if read != Subset::Nothing {
        let read = report.packs_read;
        let all = report.packs;
        let shards = report.shards;
        let chunks = report.chunks;
        let bytes = Bytes(report.bytes);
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
        assert!(check_text(&report, &[], Subset::Part(3, 10), true).contains("\n0 B of "));
        assert!(check_text(&report, &[], Subset::Part(3, 10), false).contains("0 of 5 packs read"));
        assert!(!check_text(&report, &[], Subset::Nothing, false).contains("packs read"));
    }
}
