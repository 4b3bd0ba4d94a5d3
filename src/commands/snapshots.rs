//! `farshore snapshots`: lists snapshots. Flags and JSON fields follow restic.

use crate::args::{Global, SnapshotsArgs};
use crate::exit::{self, Exit};
use crate::input::filter::filter_with_default_host;
use crate::input::profile;
use crate::output::snapshot::SnapshotJson;
use crate::output::table::{Table, left, right};
use crate::output::terminal::{self, display_paths};
use crate::output::text::count;
use crate::output::{json, zone};
use farshore_client::list::{Listing, Snapshot, Unreadable};
use farshore_client::retention::{GroupBy, GroupKey, lock_of};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// Runs `farshore snapshots`.
pub async fn run(args: SnapshotsArgs, global: &Global) -> Result<u8, Exit> {
    let by: GroupBy = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    let repository = profile::open_for_listing(global).await?;
    let filter = filter_with_default_host(args.filter, &args.snapshots)?;
    let (mut listing, (settings, now_ms)) =
        tokio::try_join!(repository.list(&filter), repository.expiry_settings())?;
    if !args.snapshots.is_empty() {
        let ids = args.snapshots.iter().map(|name| listing.id_of(name));
        let ids: Vec<SnapshotId> = ids.collect::<Result<_, _>>()?;
        listing.snapshots.retain(|s| ids.contains(&s.id));
        listing.unreadable.retain(|s| ids.contains(&s.id));
    }
    // A snapshot with unreadable metadata has no JSON form, so it is reported in a warning.
    if let Some(notice) = listing.notice()
        && global.json
    {
        terminal::warn(global, &notice);
    }
    let Listing { snapshots: mut rows, unreadable, .. } = listing;
    if let Some(most) = args.latest.or(args.last.then_some(1)).filter(|most| *most > 0) {
        let mut counts = BTreeMap::<_, usize>::new();
        rows.reverse();
        rows.retain(|s| {
            let count = counts.entry(s.group).or_default();
            *count += 1;
            *count <= most
        });
        rows.reverse();
    }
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
        let single = rows.iter().map(|snapshot| Item::Snapshot(Box::new(snapshot.into())));
        let grouped = groups.iter().map(|(key, rows)| Item::Group(Group::new(key, rows)));
        json::print(&single.chain(grouped).collect::<Vec<_>>());
        return Ok(exit::OK);
    }
    for (key, rows) in &groups {
        println!("Group of {key}:\n");
        print_snapshots(rows, &[], args.compact);
        println!();
    }
    if groups.is_empty() || !unreadable.is_empty() {
        print_snapshots(&rows, &unreadable, args.compact);
    }
    Ok(exit::OK)
}

fn print_snapshots(rows: &[Snapshot], unreadable: &[Unreadable], compact: bool) {
    let paths_heading = if compact { "" } else { "Paths" };
    let has_bad = rows.iter().any(|row| row.info.result() != BackupResult::Good);
    let mut table = Table::new([
        left("ID"),
        left("Time"),
        left("Host"),
        left(if has_bad { "Kind  Result" } else { "Kind" }),
        left("Tags"),
        right("Size"),
        left(paths_heading),
    ]);
    for Snapshot { id, info, .. } in rows {
        let paths = if compact { String::new() } else { display_paths(&info.paths).join(" ") };
        table.row([
            id.short(),
            zone::time(info.time_ms),
            info.host.clone(),
            if has_bad {
                format!("{}  {}", short_kind(info.kind), crate::output::snapshot::result_of(info))
            } else {
                short_kind(info.kind).into()
            },
            Vec::from_iter(
                info.tags.iter().map(String::as_str).filter(|tag| Some(*tag) != info.result().tag()),
            )
            .join(","),
            Bytes(info.stats.total_bytes).to_string(),
            paths,
        ]);
    }
    println!("{table}");
    for s in unreadable {
        println!("{}  NOT READABLE (committed {}): {}", s.id.short(), zone::time(s.committed_ms), s.why);
    }
    let locked = rows.iter().filter(|s| s.marks.lock.is_some()).count();
    let all = count((rows.len() + unreadable.len()) as u64, "snapshot");
    let some = [(locked, "locked"), (unreadable.len(), "not readable")].into_iter().filter(|(n, _)| *n > 0);
    println!("{all}{}", some.map(|(n, what)| format!(", {n} {what}")).collect::<String>());
}

fn short_kind(kind: SnapshotKind) -> &'static str {
    match kind {
        SnapshotKind::Full => "full",
        SnapshotKind::Incremental => "incr",
        SnapshotKind::Differential => "diff",
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Item {
    Snapshot(Box<SnapshotJson>),
    Group(Group),
}

/// A group of snapshots, with --group-by.
#[derive(Serialize, JsonSchema)]
struct Group {
    /// The values that the snapshots share.
    group_key: GroupKeyJson,
    /// The snapshots, oldest first.
    snapshots: Vec<SnapshotJson>,
}

/// The values that a group of snapshots shares.
#[derive(Serialize, JsonSchema)]
struct GroupKeyJson {
    /// The host; empty if not grouped by host.
    hostname: String,
    /// The paths; null if not grouped by paths.
    paths: Option<Vec<String>>,
    /// The tags; null if not grouped by tags.
    tags: Option<Vec<String>>,
}

impl Group {
    fn new(key: &GroupKey, rows: &[Snapshot]) -> Self {
        let group_key = GroupKeyJson {
            hostname: key.host.clone().unwrap_or_default(),
            paths: key.paths.as_deref().map(display_paths),
            tags: key.tags.clone(),
        };
        Group { group_key, snapshots: rows.iter().map(SnapshotJson::from).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, untagged};

    #[test]
    fn schema_is_current() {
        let description = "One array of snapshots. Unreadable ones are named in a warning on standard error.";
        assert_lines("snapshots", description, &[untagged::<Vec<Item>>()]);
    }
}
