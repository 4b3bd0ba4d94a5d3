//! `farshore versions`: lists the distinct contents of a path across snapshots.

use crate::args::{Global, VersionsArgs};
use crate::exit::{self, Exit};
use crate::input::filter::filter_with_default_host;
use crate::input::paths::in_snapshot;
use crate::input::profile;
use crate::output::entry::{EntryJson, kind};
use crate::output::json::{self, Id, Time};
use crate::output::table::{Table, left, right};
use crate::output::terminal::display_path;
use crate::output::text::count;
use crate::output::zone;
use farshore_client::format::Node;
use farshore_client::versions::{Version, Versions};
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore versions`.
pub async fn run(args: VersionsArgs, global: &Global) -> Result<u8, Exit> {
    let path = in_snapshot(&args.what)?;
    let repository = profile::open(global).await?;
    let filter = filter_with_default_host(args.filter, &[""; 0])?;
    let Versions { versions, damaged, .. } = repository.versions(&path, &filter).await?;
    if global.json {
        json::print(&versions.iter().map(VersionJson::from).collect::<Vec<_>>());
    } else if !versions.is_empty() {
        print_versions(&versions);
    }
    if let Some((id, error)) = damaged.first() {
        let snapshots = count(damaged.len() as u64, "snapshot");
        let message = format!("could not search {snapshots}, such as {}: {error}", id.short());
        return Err(Exit::code(error.exit_code(), message));
    }
    if versions.is_empty() {
        let path = display_path(&path);
        return Err(Exit::failure(format!("no snapshot contains {path}; farshore find searches by name")));
    }
    Ok(exit::OK)
}

fn print_versions(versions: &[Version]) {
    let mut table = Table::new([
        left("Snapshot"),
        left("Modified"),
        right("Size"),
        left("Host"),
        left("First backed up"),
        right("Snapshots"),
    ]);
    for Version { entry, newest, oldest, snapshots, .. } in versions {
        let size = match entry.node {
            Node::File { size, .. } => Bytes(size).to_string(),
            ref other => kind(other).1.into(),
        };
        table.row([
            newest.id.short(),
            zone::signed_time(entry.meta.mtime.secs),
            size,
            newest.info.host.clone(),
            zone::time(oldest.info.time_ms),
            snapshots.len().to_string(),
        ]);
    }
    let snapshots = versions.iter().map(|version| version.snapshots.len() as u64).sum();
    println!("{table}\n{} in {}", count(versions.len() as u64, "version"), count(snapshots, "snapshot"));
}

/// One content of the path.
#[derive(Serialize, JsonSchema)]
struct VersionJson {
    /// The entry in the newest snapshot that has this content.
    entry: EntryJson,
    /// The snapshots that have this content, newest first.
    snapshots: Vec<Id>,
    /// Host of the newest of those snapshots.
    hostname: String,
    /// Time of the oldest of those snapshots.
    first_time: Time,
    /// Time of the newest of those snapshots.
    last_time: Time,
}

impl From<&Version> for VersionJson {
    fn from(version: &Version) -> Self {
        VersionJson {
            entry: EntryJson::from(&version.entry),
            snapshots: version.snapshots.iter().map(Id::new).collect(),
            hostname: version.newest.info.host.clone(),
            first_time: Time::from_ms(version.oldest.info.time_ms),
            last_time: Time::from_ms(version.newest.info.time_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, untagged};

    #[test]
    fn schema_is_current() {
        let description = "One array of the path's versions, the most recently backed up first.";
        assert_lines("versions", description, &[untagged::<Vec<VersionJson>>()]);
    }
}
