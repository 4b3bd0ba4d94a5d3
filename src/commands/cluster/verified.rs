//! `farshore cluster verified`: the records of verifying shards after they were moved.

use crate::args::{Global, VerifiedArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::output::{progress, text};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::units::rfc3339;
use farshore_proto::wire::{ListVerificationsReply, Verification, VerificationCheck};
use serde_json::{Value, json};

/// Lists the records, or rechecks one.
pub async fn run(args: &VerifiedArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let operator = client.operator()?;
    let Some(number) = args.number else {
        let all = operator.verifications().await?;
        if global.json {
            println!("{}", all_json(&all));
        } else {
            print!("{}", all_text(&all));
        }
        return Ok(exit::OK);
    };
    let meter = progress::Counter::new(global, "stripes looked at");
    let found =
        operator.check_verification(number, args.read, |looked, total| meter.show(looked, total)).await?;
    meter.finish();
    if global.json {
        println!("{}", check_json(&found));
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
        0 => format!("repository {name}, coded anew"),
        _ => format!("node {name}, emptied"),
    }
}

fn record_json(record: &Verification) -> Value {
    json!({
        "number": record.number, "about": if record.node == 0 { "repository" } else { "node" }, "name": record.name,
        "begun_ms": record.begun_ms, "ended_ms": Some(record.ended_ms).filter(|ms| *ms > 0), "stripes": record.stripes,
        "good": record.good, "short": record.short, "least_spare": record.weakest,
    })
}

fn all_json(all: &ListVerificationsReply) -> Value {
    let waiting = all.waiting.iter().map(|w| json!({"name": w.name, "stripes": w.stripes}));
    json!({
        "message_type": "verified", "records": all.records.iter().map(record_json).collect::<Vec<_>>(),
        "waiting": waiting.collect::<Vec<_>>(),
    })
}

fn all_text(all: &ListVerificationsReply) -> String {
    let mut out = String::new();
    for record in &all.records {
        let when = match record.ended_ms {
            0 => "not ended".into(),
            ended => rfc3339(ended),
        };
        let spare = record.weakest.map_or("-".into(), |spare| spare.to_string());
        out += &format!(
            "{:>4}  {when:<20}  {}: {}, {} good, {} short, least spare {spare}\n",
            record.number,
            subject(record),
            text::count(record.stripes, "stripe"),
            record.good,
            record.short,
        );
    }
    for waiting in &all.waiting {
        out += &format!(
            "      waiting to be read: {} of {}\n",
            text::count(waiting.stripes, "stripe"),
            waiting.name
        );
    }
    if out.is_empty() {
        out += "nothing was drained, migrated or coded anew yet\n";
    }
    out
}

fn check_json(found: &VerificationCheck) -> Value {
    let mut line = record_json(&found.record.clone().unwrap_or_default());
    line["message_type"] = json!("verification_check");
    line["now"] = json!({
        "read": found.read, "unchanged": found.unchanged, "changed": found.changed, "gone": found.gone,
        "good": found.good, "short": found.short, "least_spare": found.weakest,
    });
    line
}

fn check_text(found: &VerificationCheck) -> String {
    let record = found.record.clone().unwrap_or_default();
    let spare = |spare: Option<i32>| spare.map_or("-".into(), |spare| spare.to_string());
    let how = if found.read {
        "every shard was read once more"
    } else {
        "as the catalogue has it; --read has every shard read"
    };
    format!(
        "record {}: {}\n  then {}: {}, {} shards good, {} short, least spare {}\n  now: {} unchanged, {} changed, {} gone; {} \
         shards good, {} short, least spare {}\n  {how}\n",
        record.number,
        subject(&record),
        rfc3339(record.begun_ms),
        text::count(record.stripes, "stripe"),
        record.good,
        record.short,
        spare(record.weakest),
        found.unchanged,
        found.changed,
        found.gone,
        found.good,
        found.short,
        spare(found.weakest),
    )
}
