//! `farshore tag`: changes the tags of snapshots.

use crate::args::{Global, TagArgs};
use crate::exit::{self, Exit};
use crate::input::filter::select_snapshots;
use crate::input::profile;
use crate::output::json::{self, Id};
use crate::output::text::count;
use farshore_client::tag::TagChange;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore tag`.
pub async fn run(args: TagArgs, global: &Global) -> Result<u8, Exit> {
    let trimmed = |tags: &[String]| tags.iter().map(|tag| tag.trim().to_owned()).collect::<Vec<_>>();
    let change = if args.set.is_empty() {
        // The untrimmed names are removed too, so that a tag with a leading space can be removed.
        TagChange::Edit { add: trimmed(&args.add), remove: [trimmed(&args.remove), args.remove].concat() }
    } else {
        TagChange::Set(trimmed(&args.set))
    };
    let repository = profile::open(global).await?;
    let mut changed = 0;
    for snapshot in select_snapshots(&repository, &args.snapshots, args.filter).await? {
        if !repository.tag(&snapshot, &change).await? {
            continue;
        }
        changed += 1;
        if global.json {
            json::print(&Changed {
                old_snapshot_id: Id::new(snapshot.id),
                new_snapshot_id: Id::new(snapshot.id),
            });
        }
    }
    if global.json {
        json::print(&Summary { changed_snapshots: changed });
    } else if !global.quiet {
        println!("tags of {} changed", count(changed, "snapshot"));
    }
    Ok(exit::OK)
}

/// A snapshot whose tags changed.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "changed")]
struct Changed {
    /// The snapshot's id.
    old_snapshot_id: Id,
    /// The same id. Unlike in restic, tags are changed in place.
    new_snapshot_id: Id,
}

/// The last line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// Number of snapshots changed.
    changed_snapshots: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<Changed>(), tagged::<Summary>()];
        assert_lines("tag", "A line for each changed snapshot, then a summary.", &lines);
    }
}
