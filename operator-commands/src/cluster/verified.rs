//! `farshore cluster verified`: the records of verifying shards after they were moved.

use crate::args::{Global, VerifiedArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::output::json;
use crate::output::table::{Table, left, right, wrapped};
use crate::output::{progress, text};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::units::rfc3339;
use farshore_proto::wire::{ListVerificationsReply, Verification, VerificationCheck};
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster verified --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    /// All records.
    Verified {
        /// The records, the oldest first.
        records: Vec<Record>,
        /// Verifications that have stripes left to read.
        waiting: Vec<Pending>,
    },
    /// One record, rechecked.
    VerificationCheck {
        #[serde(flatten)]
        record: Record,
        /// The current state of the record's stripes.
        now: Recheck,
    },
}

#[derive(Serialize, JsonSchema)]
struct Record {
    /// Number of the record.
    number: u64,
    /// Whether the record is about a re-encoded repository or a drained node.
    #[schemars(extend("enum" = ["repository", "node"]))]
    about: &'static str,
    /// Name of the repository or node.
    name: String,
    /// Catalogue time at which verification started, in Unix milliseconds.
    begun_ms: u64,
    /// Catalogue time at which it ended, in Unix milliseconds; null if it has not.
    ended_ms: Option<u64>,
    /// Number of stripes read.
    stripes: u64,
    /// Number of good shards.
    good: u64,
    /// Number of shards that were missing, corrupt or unreadable.
    short: u64,
    /// The smallest redundancy margin of any stripe, in shards; null if there are no stripes.
    least_spare: Option<i32>,
}

#[derive(Serialize, JsonSchema)]
struct Pending {
    /// Name of the repository or node.
    name: String,
    /// Number of stripes left to read.
    stripes: u64,
}

#[derive(Serialize, JsonSchema)]
struct Recheck {
    /// Whether every shard was read again. If not, the numbers come from the catalogue.
    read: bool,
    /// Number of stripes that have not moved since.
    unchanged: u64,
    /// Number of stripes that have moved since.
    changed: u64,
    /// Number of stripes that have been deleted since.
    gone: u64,
    /// Number of good shards.
    good: u64,
    /// Number of shards that are missing, corrupt or unreadable.
    short: u64,
    /// The smallest redundancy margin of any stripe, in shards; null if there are no stripes.
    least_spare: Option<i32>,
}

/// Lists the records, or rechecks one.
pub(crate) async fn run(args: &VerifiedArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let operator = client.operator()?;
    let Some(number) = args.number else {
        let all = operator.verifications().await?;
        if global.json {
            json::print(&all_json(&all));
        } else {
            print!("{}", all_text(&all));
        }
        return Ok(exit::OK);
    };
    let meter = progress::Counter::new(global, "stripes checked");
    let found =
        operator.check_verification(number, args.read, |checked, total| meter.show(checked, total)).await?;
    meter.finish();
    if global.json {
        json::print(&check_json(&found));
    } else {
        print!("{}", check_text(&found));
    }
    Ok(if found.weakest.is_some_and(|spare| spare < 0) { exit::CHECK_FAILED } else { exit::OK })
}

fn subject(record: &Verification) -> String {
    let id = match record.node {
        0 => RepoId::from_slice(&record.repo).map(|id| id.to_string()).unwrap_or_default(),
        node => NodeId(node).to_string(),
    };
    let name = if record.name.is_empty() { &id } else { &record.name };
    match record.node {
        0 => format!("repository {name}, re-encoded"),
        _ => format!("node {name}, drained"),
    }
}

fn record_json(record: &Verification) -> Record {
    Record {
        number: record.number,
        about: if record.node == 0 { "repository" } else { "node" },
        name: record.name.clone(),
        begun_ms: record.begun_ms,
        ended_ms: Some(record.ended_ms).filter(|ms| *ms > 0),
        stripes: record.stripes,
        good: record.good,
        short: record.short,
        least_spare: record.weakest,
    }
}

fn all_json(all: &ListVerificationsReply) -> Output {
    Output::Verified {
        records: all.records.iter().map(record_json).collect(),
        waiting: all.waiting.iter().map(|w| Pending { name: w.name.clone(), stripes: w.stripes }).collect(),
    }
}

fn check_json(found: &VerificationCheck) -> Output {
    let VerificationCheck { read, unchanged, changed, gone, good, short, weakest, .. } = *found;
    Output::VerificationCheck {
        record: record_json(&found.record.clone().unwrap_or_default()),
        now: Recheck { read, unchanged, changed, gone, good, short, least_spare: weakest },
    }
}

fn margin(spare: Option<i32>) -> String {
    spare.map_or("-".into(), |spare| spare.to_string())
}

fn all_text(all: &ListVerificationsReply) -> String {
    if all.records.is_empty() && all.waiting.is_empty() {
        return "nothing has been drained, migrated or re-encoded yet\n".into();
    }
    let numbers = ["STRIPES", "GOOD", "BAD", "SPARE"].map(right);
    let mut table = Table::new([right("NO"), left("ENDED"), wrapped("SUBJECT")].into_iter().chain(numbers));
    for record in &all.records {
        let ended = if record.ended_ms == 0 { "running".into() } else { rfc3339(record.ended_ms) };
        let [number, stripes, good, bad] =
            [record.number, record.stripes, record.good, record.short].map(|n| n.to_string());
        table.row([number, ended, subject(record), stripes, good, bad, margin(record.weakest)]);
    }
    let pending = all
        .waiting
        .iter()
        .map(|w| format!("not read yet: {} of {}\n", text::count(w.stripes, "stripe"), w.name));
    format!("{table}\n{}", pending.collect::<String>())
}

fn check_text(found: &VerificationCheck) -> String {
    let record = found.record.clone().unwrap_or_default();
    let shards =
        |good, bad, spare| format!("{good} good and {bad} bad shards, fewest spare {}", margin(spare));
    let mut table = Table::new([left(""), wrapped("")]);
    table
        .row(["  then", &format!("{}, {}", rfc3339(record.begun_ms), text::count(record.stripes, "stripe"))]);
    table.row(["", &shards(record.good, record.short, record.weakest)]);
    table.row([
        "  now",
        &format!("{} stripes unchanged, {} moved, {} deleted", found.unchanged, found.changed, found.gone),
    ]);
    table.row(["", &shards(found.good, found.short, found.weakest)]);
    table.row([
        "",
        if found.read {
            "every shard was read again"
        } else {
            "from the catalogue; --read reads every shard"
        },
    ]);
    format!("record {}: {}\n{table}\n", record.number, subject(&record))
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-verified");
    }
}
