//! `farshore prune --erase`: erases what no snapshot contains, or says what still holds it.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::input::signals::run_with_progress;
use crate::output::json::{self, Id, Time};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{print_info, sanitize_for_stdout};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::erase::{Erasure, Options};
use farshore_sdk::local_cluster;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Until when each holder lasts, by its store and its description.
type Holders = BTreeMap<(Option<String>, String), Option<u64>>;

pub(super) async fn run(options: Options, global: &Global) -> Result<u8, Exit> {
    let dry_run = options.dry_run;
    let repository = profile::open(global).await?;
    let meter = Arc::new(Meter::new(global, Work::Rewrite));
    let done = run_with_progress(&meter, repository.erase(options, meter.clone())).await?;
    let holders = by_store(&done, global);
    if global.json {
        json::print(&Summary::new(&done, holders, dry_run));
    } else {
        print_text(&done, holders, dry_run, global);
    }
    if dry_run || done.holders.is_empty() {
        return Ok(exit::OK);
    }
    Err(Exit::failure(
        "removed data may remain (listed above); run `farshore prune --erase` again once that has ended",
    ))
}

/// Names a store once, however many nodes it has.
fn by_store(done: &Erasure, global: &Global) -> Holders {
    let mut holders = Holders::new();
    for holder in &done.holders {
        let store =
            holder.node.as_ref().map(|node| local_cluster::name_store(global.profile(), node.as_str()));
        let until_ms = holders.entry((store, holder.what.clone())).or_default();
        *until_ms = holder.until_ms.max(*until_ms);
    }
    holders
}

fn print_text(done: &Erasure, holders: Holders, dry_run: bool, global: &Global) {
    let would = if dry_run { "would be " } else { "" };
    let ids = Vec::from_iter(done.purged.iter().map(|id| id.short())).join(" ");
    let counts = [
        (done.purged.len() as u64, "snapshot", format!("purged from the trash: {ids}")),
        (done.checkpoints, "checkpoint", "removed".into()),
        (
            done.rebundled,
            "snapshot",
            "moved to new chunks, without the parts of removed files or versions".into(),
        ),
        (done.packs_deleted, "data block", "deleted".into()),
    ];
    for (number, noun, what) in counts.into_iter().filter(|(number, ..)| *number > 0) {
        print_info(global, &format!("{} {would}{what}", count(number, noun)));
    }
    for ((store, what), until_ms) in holders {
        let store = store.map(|store| format!(" in {store}")).unwrap_or_default();
        let until = until_ms.map(|ms| format!(", until {}", zone::time(ms))).unwrap_or_default();
        println!("{}", sanitize_for_stdout(format!("still held{store}: {what}{until}")));
    }
    if dry_run {
        print_info(global, "nothing was removed: --dry-run");
    } else if done.holders.is_empty() {
        print_info(global, "the stores hold only what the snapshots contain");
    }
    if let Some(until) = done.locked_until_ms.map(zone::time) {
        print_info(global, &format!("locked snapshots keep all their files, the last until {until}"));
    }
}

/// The only line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// Whether this was a dry run, which removes nothing.
    dry_run: bool,
    /// Whether the stores were found to hold only what the snapshots contain.
    complete: bool,
    /// The snapshots purged from the trash.
    purged: Vec<Id>,
    /// Number of checkpoints removed.
    checkpoints: u64,
    /// Number of snapshots whose files moved to new chunks, without the parts of removed files or versions.
    rebundled: u64,
    /// Number of packs deleted.
    dropped: u64,
    /// What may still hold removed data.
    holders: Vec<Holder>,
    /// When the last lock of a snapshot ends; null if none is locked.
    locked_until: Option<Time>,
}

/// Something that may still hold removed data.
#[derive(Serialize, JsonSchema)]
struct Holder {
    /// What it is, in words.
    what: String,
    /// The store or node that has it; null if it is in all of them.
    store: Option<String>,
    /// When it can go; null if that depends on no time.
    until: Option<Time>,
}

impl Summary {
    fn new(done: &Erasure, holders: Holders, dry_run: bool) -> Self {
        Summary {
            dry_run,
            complete: !dry_run && holders.is_empty(),
            purged: done.purged.iter().map(Id::new).collect(),
            checkpoints: done.checkpoints,
            rebundled: done.rebundled,
            dropped: done.packs_deleted,
            holders: holders
                .into_iter()
                .map(|((store, what), ms)| Holder { what, store, until: ms.map(Time::from_ms) })
                .collect(),
            locked_until: done.locked_until_ms.map(Time::from_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("prune-erase", "One line.", &[tagged::<Summary>()]);
    }
}
