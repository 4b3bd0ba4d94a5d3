//! `farshore find`: searches snapshots for paths. Output and JSON fields follow restic.

use crate::args::{FindArgs, Global};
use crate::exit::{self, Exit};
use crate::input::filter::filter_with_default_host;
use crate::input::{patterns, profile};
use crate::output::departure::{DepartureJson, kept_until};
use crate::output::entry::EntryJson;
use crate::output::entry::entry_text;
use crate::output::json::{self, Id};
use crate::output::{stdout, zone};
use farshore_client::Error;
use farshore_client::bucket::ObjectUrl;
use farshore_client::deleted::DeletedFiles;
use farshore_client::find::Wanted;
use farshore_client::list::{ListedEntry, pick};
use farshore_client::pattern::Case;
use farshore_client::pattern::LOCAL_CASE;
use farshore_client::select::Select;
use farshore_client::snapshot_index::source_of;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore find`.
pub async fn run(args: FindArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let time = |flag: &str, text: Option<&str>| {
        text.map(zone::parse_signed_time).transpose().map_err(|e| Exit::failure(format!("{flag}: {e}")))
    };
    let case = if args.ignore_case { Case::Ignored } else { LOCAL_CASE };
    let stored = args.patterns.iter().map(|text| ObjectUrl::stored_pattern(text.as_bytes(), b""));
    let include = patterns::parse_includes(&stored.collect::<Result<Vec<_>, _>>()?, case)?;
    let wanted = Wanted {
        select: Select { include, ..Select::default() },
        since_ms: time("--oldest", args.oldest.as_deref())?,
        until_ms: time("--newest", args.newest.as_deref())?,
    };
    let filter = filter_with_default_host(args.filter.clone(), &args.snapshot)?;
    if args.deleted {
        let mut found = repository.find_deleted(wanted, &filter).await?;
        if args.reverse {
            found.reverse();
        }
        print_deleted(&found, &args, global);
        return Ok(exit::OK);
    }
    let all = repository.snapshots(&filter).await?;
    let mut chosen = Vec::new();
    for name in &args.snapshot {
        chosen.push(pick(&all, name)?.id);
    }
    let mut snapshots = all;
    snapshots.retain(|snapshot| args.snapshot.is_empty() || chosen.contains(&snapshot.id));
    // Newest first by default.
    if !args.reverse {
        snapshots.reverse();
    }
    let mut finder = repository.finder(wanted);
    let mut report = Vec::new();
    let mut damaged = Vec::new();
    let mut why = None;
    for snapshot in &snapshots {
        let mut found = Vec::new();
        let mut first = true;
        let mut each = |entry: ListedEntry| {
            if global.json {
                found.push(EntryJson::from(&entry));
                return;
            }
            if std::mem::take(&mut first) {
                let id = snapshot.id.short();
                let time = zone::time(snapshot.info.time_ms);
                stdout::write(format_args!("In snapshot {id} of {time}:\n"));
            }
            stdout::write(entry_text(&entry, &args.format) + "\n");
        };
        match finder.search(snapshot, &mut each).await {
            Ok(()) => {}
            // The other snapshots may still have matches.
            Err(error @ (Error::Corrupt { .. } | Error::Unreadable { .. })) => {
                damaged.push(snapshot.id.short());
                why = why.or(Some(error));
            }
            Err(error) => return Err(error.into()),
        }
        if !found.is_empty() {
            report.push(SnapshotMatches {
                hits: found.len(),
                snapshot: Id::new(snapshot.id),
                matches: found,
                deleted: None,
            });
        } else if !first {
            println!();
        }
    }
    if global.json {
        json::print(&report);
    }
    match why {
        None => Ok(exit::OK),
        Some(error) => {
            let message = format!("could not search all of snapshot {}: {error}", damaged.join(", "));
            Err(Exit::code(error.exit_code(), message))
        }
    }
}

fn print_deleted(found: &[DeletedFiles], args: &FindArgs, global: &Global) {
    if global.json {
        return json::print(&Vec::from_iter(found.iter().map(SnapshotMatches::from)));
    }
    for DeletedFiles { departure, snapshot, entries } in found {
        let heading = format!("Left {} at {}", source_of(&snapshot.info), zone::time(departure.left_ms));
        stdout::write(format_args!(
            "{heading}; in snapshot {}, kept {}:\n",
            departure.id.short(),
            kept_until(departure)
        ));
        for entry in entries {
            stdout::write(entry_text(entry, &args.format) + "\n");
        }
        stdout::write("\n");
    }
}

/// The matches in one snapshot.
#[derive(Serialize, JsonSchema)]
struct SnapshotMatches {
    /// Number of matches.
    hits: usize,
    /// The snapshot's id.
    snapshot: Id,
    /// The matching entries.
    matches: Vec<EntryJson>,
    /// Only with --deleted: when the files left, and how long they stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(default)]
    deleted: Option<DepartureJson>,
}

impl From<&DeletedFiles> for SnapshotMatches {
    fn from(DeletedFiles { departure, entries, .. }: &DeletedFiles) -> Self {
        SnapshotMatches {
            hits: entries.len(),
            snapshot: Id::new(departure.id),
            matches: entries.iter().map(EntryJson::from).collect(),
            deleted: Some(departure.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, untagged};

    #[test]
    fn schema_is_current() {
        assert_lines(
            "find",
            "One array of the snapshots with matches.",
            &[untagged::<Vec<SnapshotMatches>>()],
        );
    }
}
