//! `farshore diff`: compares two snapshots. Output and JSON fields follow restic.

use crate::args::{DiffArgs, Global};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::stdout;
use crate::output::terminal::display_path;
use farshore_client::diff::{Difference, Side, Tally, Totals};
use farshore_client::list::Filter;
use farshore_core::units::Bytes;
use serde_json::json;

/// Runs `farshore diff`.
pub async fn run(args: DiffArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let (one, one_path) = repository.resolve(args.one.as_bytes(), &Filter::default()).await?;
    let (other, other_path) = repository.resolve(args.other.as_bytes(), &Filter::default()).await?;
    if !global.json && !global.quiet {
        println!("comparing snapshot {} to {}:\n", one.id.short(), other.id.short());
    }
    let mut each = |difference: Difference| {
        let (letter, path) = (difference.change.letter(), display_path(&difference.path));
        let line = match global.json {
            true => json!({"message_type": "change", "path": path, "modifier": letter}).to_string(),
            false => format!("{letter:<5}{path}"),
        };
        stdout::write(line + "\n");
    };
    let sides = (
        Side { snapshot: &one, path: one_path.as_deref() },
        Side { snapshot: &other, path: other_path.as_deref() },
    );
    let totals = repository.diff(sides, args.metadata, &mut each).await?;
    if global.json {
        let tally = |t: &Tally| {
            json!({
                "files": t.files, "dirs": t.dirs, "others": t.others, "data_blobs": null, "tree_blobs": null,
                "bytes": t.bytes,
            })
        };
        let line = json!({
            "message_type": "statistics", "source_snapshot": one.id.to_string(),
            "target_snapshot": other.id.to_string(), "changed_files": totals.changed_files,
            "added": tally(&totals.added), "removed": tally(&totals.removed),
        });
        println!("{line}");
    } else if !global.quiet {
        print!("{}", totals_text(&totals));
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
