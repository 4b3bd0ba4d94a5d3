//! `farshore tag`: changes the tags of snapshots.

use crate::args::{Global, TagArgs};
use crate::context::filter::select_snapshots;
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::text::count;
use farshore_client::tag::TagChange;
use serde_json::json;

/// Runs `farshore tag`.
pub async fn run(args: TagArgs, global: &Global) -> Result<u8, Exit> {
    let trimmed = |tags: &[String]| tags.iter().map(|tag| tag.trim().to_owned()).collect::<Vec<_>>();
    let change = match args.set.is_empty() {
        false => TagChange::Set(trimmed(&args.set)),
        // The untrimmed names are removed too, so that a tag with a leading space can be removed.
        true => {
            TagChange::Edit { add: trimmed(&args.add), remove: [trimmed(&args.remove), args.remove].concat() }
        }
    };
    let repository = profile::open(global).await?;
    let mut changed = 0;
    for snapshot in select_snapshots(&repository, &args.snapshots, args.filter).await? {
        if !repository.tag(&snapshot, &change).await? {
            continue;
        }
        changed += 1;
        if global.json {
            // The id does not change, unlike in restic.
            let id = snapshot.id.to_string();
            println!("{}", json!({"message_type": "changed", "old_snapshot_id": id, "new_snapshot_id": id}));
        }
    }
    if global.json {
        println!("{}", json!({"message_type": "summary", "changed_snapshots": changed}));
    } else if !global.quiet {
        println!("tags of {} changed", count(changed, "snapshot"));
    }
    Ok(exit::OK)
}
