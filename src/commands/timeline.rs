//! `farshore timeline`: lists the times at which snapshots disappeared from versioned buckets.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::offline;
use crate::output::json::{self, Time};
use crate::output::table::{Table, left};
use crate::output::terminal::warn;
use crate::output::text::count;
use farshore_core::units::rfc3339;
use farshore_node::offline::as_of::{Event, EventKind, timeline};
use farshore_sdk::stores::as_of;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore timeline --json`: a line for each event, the oldest first.
#[derive(Serialize, JsonSchema)]
struct Line {
    /// When it began, by the servers' clocks.
    time: Time,
    /// The value of `--as-of` for the state just before it.
    as_of: Time,
    /// `snapshots_removed`, `shards_overwritten`, `shards_deleted`, `recovered` or `other_cluster`.
    event: &'static str,
    /// The number of snapshots or shards that it concerns.
    count: u64,
    /// A description for people.
    summary: String,
}

/// `farshore timeline`.
pub async fn run(global: &Global) -> Result<u8, Exit> {
    if global.stores.is_empty() || global.as_of.is_some() {
        return Err(Exit::failure(
            "timeline reads all versions in the buckets: name each with --store, and give no --as-of",
        ));
    }
    let (_, stores) = as_of::open_reachable(offline::stores(global)?.list(), None).await?;
    let (events, doubts) = timeline(&stores).await.map_err(|why| Exit::code(exit::UNAVAILABLE, why))?;
    doubts.iter().for_each(|doubt| warn(global, doubt));
    if global.json {
        events.iter().for_each(|event| json::print(&line(event, "shard")));
    } else if events.is_empty() {
        println!("The number of snapshots never fell, and no stored file in use was overwritten or deleted.");
    } else {
        let mut table = Table::new(["JUST AFTER", "EVENT"].map(left));
        for event in &events {
            table.row([rfc3339(event.at_ms.saturating_sub(1)), line(event, "stored file").summary]);
        }
        println!("{table}\nGive one of these times to --as-of for the state before its event.");
    }
    Ok(exit::OK)
}

/// `unit` is the word for a shard.
fn line(event: &Event, unit: &str) -> Line {
    let [snapshots, shards] = ["snapshot", unit].map(|noun| count(event.count, noun));
    let (kind, summary) = match event.kind {
        EventKind::SnapshotsRemoved => {
            ("snapshots_removed", format!("{snapshots} removed, {} left", event.snapshots.unwrap_or(0)))
        }
        EventKind::ShardsOverwritten => ("shards_overwritten", format!("{shards} overwritten")),
        EventKind::ShardsDeleted => ("shards_deleted", format!("{shards} deleted while in use")),
        EventKind::Recovered => ("recovered", format!("a recovery wrote a catalogue with {snapshots}")),
        _ => ("other_cluster", "another cluster wrote its catalogue".into()),
    };
    let time = Time::from_ms(event.at_ms);
    let as_of = Time::from_ms(event.at_ms.saturating_sub(1));
    Line { time, as_of, event: kind, count: event.count, summary }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Line>("timeline");
    }
}
