//! `farshore snapshots`: lists snapshots. Flags and JSON fields follow restic.

use crate::args::{Global, SnapshotsArgs};
use crate::context::filter::filter_with_default_host;
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::snapshot::snapshot_json;
use crate::output::terminal::{self, display_path};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::list::{Listing, Snapshot, Unreadable};
use farshore_client::retention::{GroupBy, GroupKey, lock_of};
use farshore_core::id::SnapshotId;
use farshore_core::units::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Runs `farshore snapshots`.
pub async fn run(args: SnapshotsArgs, global: &Global) -> Result<u8, Exit> {
    let by: GroupBy = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    let repository = profile::open(global).await?;
    let mut listing = repository.list(&filter_with_default_host(args.filter, &args.snapshots)?).await?;
    if !args.snapshots.is_empty() {
        let ids = args.snapshots.iter().map(|name| listing.id_of(name));
        let ids: Vec<SnapshotId> = ids.collect::<Result<_, _>>()?;
        listing.snapshots.retain(|s| ids.contains(&s.id));
        listing.unreadable.retain(|s| ids.contains(&s.id));
    }
    // A snapshot with unreadable metadata has no JSON form, so it is reported in a warning.
    if let Some(notice) = listing.notice().filter(|_| global.json) {
        terminal::warn(global, &notice);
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
        let paths: Vec<String> = s.info.paths.iter().filter(|_| !compact).map(|p| display_path(p)).collect();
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
    let paths = key.paths.as_ref().map(|all| all.iter().map(|p| display_path(p)).collect::<Vec<_>>());
    json!({
        "group_key": {"hostname": key.host.as_deref().unwrap_or_default(), "paths": paths, "tags": key.tags},
        "snapshots": rows.iter().map(snapshot_json).collect::<Vec<_>>(),
    })
}
