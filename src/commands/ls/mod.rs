//! `farshore ls`: lists a snapshot. Flags and JSON fields follow restic.

mod ncdu;

use crate::args::{Global, LsArgs, SortBy};
use crate::exit::{self, Exit};
use crate::input::filter::{filter_with_default_host, name_other_snapshot};
use crate::input::paths::in_snapshot;
use crate::input::profile;
use crate::output::entry::{EntryJson, entry_text, file_name, size};
use crate::output::snapshot::{SnapshotJson, describe_gaps};
use crate::output::terminal::warn;
use crate::output::{json, stdout};
use farshore_client::list::ListedEntry;
use farshore_core::os;
use ncdu::Ncdu;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// Runs `farshore ls`.
pub async fn run(args: LsArgs, global: &Global) -> Result<u8, Exit> {
    if args.ncdu && global.json {
        return Err(Exit::failure("--ncdu and --json cannot be used together"));
    }
    let repository = profile::open(global).await?;
    let filter = filter_with_default_host(args.filter, std::slice::from_ref(&args.snapshot))?;
    let (snapshot, base) = repository.resolve(args.snapshot.as_bytes(), &filter).await?;
    // With `SNAPSHOT:PATH`, the arguments and the printed paths are relative to PATH.
    let base = os::normalize(&base.unwrap_or_default());
    let base = base.strip_suffix(b"/").unwrap_or(&base);
    let mut roots: Vec<Vec<u8>> =
        args.paths.iter().map(|path| in_snapshot(path.as_os_str())).collect::<Result<_, _>>()?;
    let recursive = args.recursive || roots.is_empty();
    if roots.is_empty() {
        roots.push(b"/".to_vec());
    }
    if global.json {
        json::print(&SnapshotLine { snapshot: (&snapshot).into(), struct_type: "snapshot" });
    }
    let mut ncdu = args.ncdu.then(|| Ncdu::begin(&(&snapshot).into()));
    let mut print = |entry: &ListedEntry| match &mut ncdu {
        Some(ncdu) => ncdu.entry(entry),
        None if global.json => {
            let line = json::to_value(&EntryLine { entry: entry.into(), struct_type: "node" });
            stdout::write(format_args!("{line}\n"));
        }
        None => _ = stdout::write(entry_text(entry, &args.format) + "\n"),
    };
    let is_sorted = args.sort != SortBy::Name || args.reverse;
    let mut buffered = Vec::new();
    let gaps = BTreeSet::from_iter(
        roots.iter().flat_map(|root| describe_gaps(&snapshot.info, &[base, &root[..]].concat())),
    );
    let show_gaps = || gaps.iter().for_each(|gap| warn(global, &format!("a gap in this snapshot: {gap}")));
    for root in roots {
        let mut each = |mut entry: ListedEntry| {
            let below = entry.path.strip_prefix(base).filter(|below| !below.is_empty()).map(<[u8]>::to_vec);
            entry.path = below.unwrap_or(entry.path);
            if is_sorted { buffered.push(entry) } else { print(&entry) }
        };
        if let Err(error) = repository.ls(&snapshot, &[base, &root[..]].concat(), recursive, &mut each).await
        {
            show_gaps();
            return Err(name_other_snapshot(&repository, &filter, error).await);
        }
    }
    sort(&mut buffered, args.sort, args.reverse);
    buffered.iter().for_each(print);
    ncdu.into_iter().for_each(Ncdu::end);
    show_gaps();
    Ok(exit::OK)
}

fn sort(entries: &mut [ListedEntry], by: SortBy, reverse: bool) {
    let atime = |entry: &ListedEntry| entry.meta.atime.unwrap_or(entry.meta.mtime);
    entries.sort_by(|a, b| match by {
        // The entries are already in this order.
        SortBy::Name => std::cmp::Ordering::Equal,
        SortBy::Size => (size(&a.node), &a.path).cmp(&(size(&b.node), &b.path)),
        SortBy::Mtime => (a.meta.mtime, &a.path).cmp(&(b.meta.mtime, &b.path)),
        SortBy::Atime => (atime(a), &a.path).cmp(&(atime(b), &b.path)),
        SortBy::Ctime => (a.meta.ctime, &a.path).cmp(&(b.meta.ctime, &b.path)),
        SortBy::Extension => (extension(&a.path), &a.path).cmp(&(extension(&b.path), &b.path)),
    });
    if reverse {
        entries.reverse();
    }
}

fn extension(path: &[u8]) -> &[u8] {
    let name = file_name(path);
    name.iter().rposition(|byte| *byte == b'.').map_or(&[], |dot| &name[dot..])
}

/// The snapshot that is listed.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "snapshot")]
struct SnapshotLine {
    #[serde(flatten)]
    snapshot: SnapshotJson,
    /// The same as message_type, for scripts written for older versions of restic.
    #[schemars(extend("const" = "snapshot"))]
    struct_type: &'static str,
}

/// An entry of the snapshot.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "node")]
struct EntryLine {
    #[serde(flatten)]
    entry: EntryJson,
    /// The same as message_type, for scripts written for older versions of restic.
    #[schemars(extend("const" = "node"))]
    struct_type: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<SnapshotLine>(), tagged::<EntryLine>()];
        assert_lines("ls", "A line for the snapshot, then one for each entry.", &lines);
    }
}
