//! What one does with a repository: snapshots, ls, check. Flags and JSON fields follow restic
//! wherever restic has the thing.

use crate::against::Against;
use crate::args::{CheckArgs, Filter as FilterArgs, Global, SnapshotsArgs};
use crate::exit::{self, Exit};
use crate::paths::absolute;
use crate::print::{self, Meter, Work, count, shown};
use crate::profile;
use crate::stand::watched;
use crate::zone;
use farshore_client::check::{self, Subset};
use farshore_client::format::SnapshotStats;
use farshore_client::list::{Filter, LATEST, Listing, Snapshot, Spec, Unreadable};
use farshore_client::retention::{GroupBy, GroupKey, lock_of};
use farshore_core::id::{PackNo, SnapshotId};
use farshore_core::units::{Bytes, rfc3339};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

/// Runs until done or until Ctrl-C, which drops the work: nothing half-done is ever visible.
pub async fn interruptible<T>(
    work: impl Future<Output = farshore_client::error::Result<T>>,
) -> Result<T, Exit> {
    tokio::select! {
        biased;
        _ = crate::signals::stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted; what was stored will not be sent again")),
        result = work => Ok(result?),
    }
}

/// Which snapshots the flags mean.
pub fn filter(args: FilterArgs) -> Result<Filter, Exit> {
    Ok(Filter {
        hosts: args.host.into_iter().filter(|host| !host.is_empty()).collect(),
        tags: args.tag.iter().map(|all| all.split(',').map(|tag| tag.trim().to_owned()).collect()).collect(),
        paths: args.path.iter().map(|path| absolute(path.as_os_str())).collect::<Result<_, _>>()?,
    })
}

/// The same where restic has the command: without a host that of `FARSHORE_HOST` is meant, unless snapshots are named by ids.
pub fn own_filter(mut args: FilterArgs, named: &[impl AsRef<OsStr>]) -> Result<Filter, Exit> {
    let by_id = named.iter().any(|name| Spec::parse(name.as_ref().as_bytes()).snapshot != LATEST);
    if args.host.is_empty() && !by_id {
        args.host.extend(std::env::var("FARSHORE_HOST").ok());
    }
    filter(args)
}

/// `farshore snapshots`.
pub async fn snapshots(args: SnapshotsArgs, global: &Global) -> Result<u8, Exit> {
    let by: GroupBy = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    let repository = profile::open(global).await?;
    let mut listing = repository.list(&own_filter(args.filter, &args.snapshots)?).await?;
    if !args.snapshots.is_empty() {
        let ids = args.snapshots.iter().map(|name| listing.id_of(name));
        let ids: Vec<SnapshotId> = ids.collect::<Result<_, _>>()?;
        listing.snapshots.retain(|s| ids.contains(&s.id));
        listing.unreadable.retain(|s| ids.contains(&s.id));
    }
    // All that JSON says of a snapshot comes from its description.
    if let Some(notice) = listing.notice().filter(|_| global.json) {
        print::warn(global, &notice);
    }
    let Listing { snapshots: mut rows, unreadable } = listing;
    if let Some(most) = args.latest.or(args.last.then_some(1)).filter(|most| *most > 0) {
        let mut seen = BTreeMap::<_, usize>::new();
        rows.reverse();
        rows.retain(|s| {
            let seen = seen.entry(s.group).or_default();
            *seen += 1;
            *seen <= most
        });
        rows.reverse();
    }
    let (settings, now_ms) = repository.settings().await?;
    for s in &mut rows {
        s.marks.lock = lock_of(s, &settings, now_ms);
    }
    let mut groups = BTreeMap::<GroupKey, Vec<Snapshot>>::new();
    if by.host || by.paths || by.tags {
        for s in std::mem::take(&mut rows) {
            groups.entry(GroupKey::of(&s, by)).or_default().push(s);
        }
    }
    if global.json {
        let single = rows.iter().map(snapshot_json);
        let all = single.chain(groups.iter().map(|(key, rows)| group_json(key, rows)));
        println!("{}", Value::from(all.collect::<Vec<_>>()));
        return Ok(exit::OK);
    }
    for (key, rows) in &groups {
        println!("snapshots for ({key}):\n");
        print_snapshots(rows, &[], args.compact);
        println!();
    }
    if groups.is_empty() || !unreadable.is_empty() {
        print_snapshots(&rows, &unreadable, args.compact);
    }
    Ok(exit::OK)
}

fn print_snapshots(rows: &[Snapshot], unreadable: &[Unreadable], compact: bool) {
    println!(
        "{:<10} {:<20} {:<16} {:<12} {:<12} {:>12}  Paths",
        "ID", "Time", "Host", "Kind", "Tags", "Size"
    );
    for s in rows {
        let paths: Vec<String> = s.info.paths.iter().filter(|_| !compact).map(|p| shown(p)).collect();
        println!(
            "{:<10} {:<20} {:<16} {:<12} {:<12} {:>12}  {}",
            s.id.short(),
            zone::time(s.info.time_ms),
            s.info.host,
            s.info.kind.word(),
            s.info.tags.join(","),
            Bytes(s.info.stats.total_bytes).to_string(),
            paths.join(" ")
        );
    }
    for s in unreadable {
        println!(
            "{:<10} {:<20} NOT READABLE (committed {}): {}",
            s.id.short(),
            "-",
            zone::time(s.committed_ms),
            s.why
        );
    }
    let locked = rows.iter().filter(|s| s.marks.lock.is_some()).count();
    let all = count((rows.len() + unreadable.len()) as u64, "snapshot");
    let some = [(locked, "locked"), (unreadable.len(), "not readable")].into_iter().filter(|(n, _)| *n > 0);
    println!("{all}{}", some.map(|(n, what)| format!(", {n} {what}")).collect::<String>());
}

/// Snapshots that belong together, with restic's field names.
fn group_json(key: &GroupKey, rows: &[Snapshot]) -> Value {
    let paths = key.paths.as_ref().map(|all| all.iter().map(|p| shown(p)).collect::<Vec<_>>());
    json!({
        "group_key": {"hostname": key.host.as_deref().unwrap_or_default(), "paths": paths, "tags": key.tags},
        "snapshots": rows.iter().map(snapshot_json).collect::<Vec<_>>(),
    })
}

/// A snapshot with restic's field names, and ours after them.
pub fn snapshot_json(s: &Snapshot) -> Value {
    let mut summary = stats_json(&s.info.stats);
    summary["backup_start"] = rfc3339(s.info.scan_start_ms).into();
    summary["backup_end"] = rfc3339(s.info.scan_end_ms).into();
    json!({
        "time": rfc3339(s.info.time_ms), "parent": s.info.parent.map(|p| p.to_string()),
        "base": s.info.base.map(|b| b.to_string()),
        "tree": s.info.root.to_string(), "paths": s.info.paths.iter().map(|p| shown(p)).collect::<Vec<_>>(),
        "hostname": s.info.host, "username": s.info.user, "tags": s.info.tags, "program_version": s.info.program,
        "kind": s.info.kind.word(), "committed": rfc3339(s.committed_ms),
        "verified": s.marks.verified_ms.map(rfc3339),
        "lock": s.marks.lock.map(|lock| json!({"mode": lock.mode.word(), "until": rfc3339(lock.until_ms)})),
        "summary": summary,
        "unreadable": s.info.unreadable.iter().map(|u| json!({"path": shown(&u.path), "error": u.why})).collect::<Vec<_>>(),
        "id": s.id.to_string(), "short_id": s.id.short(),
    })
}

/// What a backup has counted, with restic's field names, and ours after them.
pub fn stats_json(s: &SnapshotStats) -> Value {
    json!({
        "files_new": s.files_new, "files_changed": s.files_changed, "files_unmodified": s.files_unmodified,
        "dirs_new": s.dirs_new, "dirs_changed": s.dirs_changed, "dirs_unmodified": s.dirs_unmodified,
        "data_blobs": s.data_blobs, "tree_blobs": s.tree_blobs,
        "data_added": s.data_added + s.tree_added, "data_added_packed": s.bytes_packed,
        "total_files_processed": s.total_files, "total_bytes_processed": s.total_bytes,
        "bytes_read": s.bytes_read, "bytes_sent": s.bytes_sent,
        "files_unreadable": s.unreadable, "files_inconsistent": s.inconsistent,
    })
}

/// `farshore check`.
pub async fn check(args: CheckArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let meter = Arc::new(Meter::new(global, Work::Check));
    let options = check::Options { read: subset(&args)? };
    let report = watched(&meter, repository.check(options, &*meter)).await?;
    if let (Some(file), Some(next)) = (&args.cursor, report.next) {
        std::fs::write(file, format!("{}\n", next.0))
            .map_err(|e| Exit::failure(format!("cannot note in {} where to go on: {e}", file.display())))?;
    }
    let against = match &args.against {
        Some(path) => {
            let host = args.host.filter(|name| !name.is_empty());
            let host = host.unwrap_or_else(farshore_client::local::host_name);
            Some(Against::run(&repository, host, path, &meter).await?)
        }
        None => None,
    };
    if global.json {
        println!("{}", check_json(&report, against.as_ref()));
    } else if !global.quiet {
        print!(
            "{}{}",
            against.as_ref().map_or_else(String::new, Against::text),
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

/// Of which packs everything is to be read.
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

fn check_json(report: &check::Report, against: Option<&Against>) -> Value {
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
                .map(|(path, why)| json!({"path": shown(path), "error": why}))
                .collect();
            json!({"snapshot": snapshot.id.to_string(), "problems": snapshot.count, "paths": paths})
        })
        .collect();
    let unreadable = report.damaged.iter().filter(|pack| !pack.readable).map(|pack| pack.id.to_string());
    json!({
        "message_type": "summary",
        "num_errors": (report.broken.len() + report.damaged.len()) as u64 + against.map_or(0, Against::wrong),
        "broken_packs": unreadable.collect::<Vec<_>>(), "suggest_repair_index": false, "suggest_prune": false,
        "snapshots": report.snapshots, "packs": report.packs, "packs_under_target": report.under_target,
        "packs_unreadable": report.unreadable, "packs_read": report.packs_read, "shards_checked": report.shards, "chunks_opened": report.chunks,
        "bytes_read": report.bytes, "damaged_packs": damaged, "broken_snapshots": broken,
        "against": against.map(Against::json),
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
        snapshot.problems.iter().for_each(|(path, why)| line(format!("  {}: {why}", shown(path))));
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

    /// Regression: if nothing of a part was there to be read, "no errors were found" stood alone and seemed to speak of its data.
    #[test]
    fn how_much_was_read_is_said_whenever_that_was_asked_for() {
        let report = check::Report { packs: 5, ..check::Report::default() };
        assert!(check_text(&report, Subset::Part(3, 10)).contains("0 of 5 packs read"));
        assert!(!check_text(&report, Subset::Nothing).contains("packs read"));
    }
}
