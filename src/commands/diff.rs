//! `farshore diff`: compares two snapshots. Output and JSON fields follow restic.

use crate::args::{DiffArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::json::{self, Id};
use crate::output::snapshot::describe_gaps;
use crate::output::stdout;
use crate::output::terminal::{display_path, warn};
use farshore_client::diff::{Difference, Side, Tally, Totals};
use farshore_client::list::Filter;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore diff`.
pub async fn run(args: DiffArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let (one, one_path) = repository.resolve(args.one.as_bytes(), &Filter::default()).await?;
    let (other, other_path) = repository.resolve(args.other.as_bytes(), &Filter::default()).await?;
    if !global.json && !global.quiet {
        println!("Changes from {} to {}:\n", one.id.short(), other.id.short());
    }
    let mut each = |difference: Difference| {
        let letter = difference.change.letter();
        let path = display_path(&difference.path);
        let line = if global.json {
            json::to_value(&ChangedPath { path, modifier: letter }).to_string()
        } else {
            format!("{letter:<5}{path}")
        };
        stdout::write(line + "\n");
    };
    let sides = (
        Side { snapshot: &one, path: one_path.as_deref() },
        Side { snapshot: &other, path: other_path.as_deref() },
    );
    let totals = repository.diff(sides, args.metadata, &mut each).await?;
    if global.json {
        json::print(&Statistics {
            source_snapshot: Id::new(one.id),
            target_snapshot: Id::new(other.id),
            changed_files: totals.changed_files,
            added: (&totals.added).into(),
            removed: (&totals.removed).into(),
        });
    } else if !global.quiet {
        print!("{}", totals_text(&totals));
    }
    for (snapshot, path) in [(&one, one_path), (&other, other_path)] {
        for gap in describe_gaps(&snapshot.info, path.as_deref().unwrap_or(b"/")) {
            warn(global, &format!("a gap in snapshot {}, which is no deletion: {gap}", snapshot.id.short()));
        }
    }
    Ok(exit::OK)
}

fn totals_text(totals: &Totals) -> String {
    let Totals { changed_files, added, removed } = totals;
    format!(
        "\nFiles:  {:>10} new, {:>10} removed, {:>10} changed\nDirs:   {:>10} new, {:>10} removed\n\
         Others: {:>10} new, {:>10} removed\n  Added:   {}\n  Removed: {}\n",
        added.files,
        removed.files,
        changed_files,
        added.dirs,
        removed.dirs,
        added.others,
        removed.others,
        Bytes(added.bytes),
        Bytes(removed.bytes)
    )
}

/// A path that differs.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "change")]
struct ChangedPath {
    /// Absolute path, with a trailing slash for a directory.
    path: String,
    /// `+` added, `-` removed, `M` contents changed, `?` contents changed but metadata did not, `U`
    /// metadata changed, `T` type changed.
    #[schemars(extend("enum" = ["+", "-", "M", "?", "U", "T"]))]
    modifier: &'static str,
}

/// The last line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "statistics")]
struct Statistics {
    /// The first snapshot.
    source_snapshot: Id,
    /// The second snapshot.
    target_snapshot: Id,
    /// Number of files whose contents differ.
    changed_files: u64,
    /// The entries that are only in the second snapshot.
    added: EntryCounts,
    /// The entries that are only in the first snapshot.
    removed: EntryCounts,
}

/// The entries that only one snapshot has.
#[derive(Serialize, JsonSchema)]
struct EntryCounts {
    /// Number of files.
    files: u64,
    /// Number of directories.
    dirs: u64,
    /// Number of links, devices, pipes and sockets.
    others: u64,
    /// Always null.
    data_blobs: (),
    /// Always null.
    tree_blobs: (),
    /// Bytes in the files. restic counts the bytes of chunks instead.
    bytes: u64,
}

impl From<&Tally> for EntryCounts {
    fn from(tally: &Tally) -> Self {
        EntryCounts {
            files: tally.files,
            dirs: tally.dirs,
            others: tally.others,
            data_blobs: (),
            tree_blobs: (),
            bytes: tally.bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<ChangedPath>(), tagged::<Statistics>()];
        assert_lines("diff", "A line for each difference, then the totals.", &lines);
    }
}
