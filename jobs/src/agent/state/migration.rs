//! Raises the `agent.json` of any release to today's form, as it is read.

use super::results::{Failure, Results};
use super::runs::{Kind, Run, RunRecords};
use crate::exit::{self, Exit};
use farshore_core::retention::BackupResult;
use farshore_core::topology::Name;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// `dir` is the state directory.
pub(super) fn raise(bytes: &[u8], dir: &Path, now_ms: u64) -> serde_json::Result<Value> {
    let mut jobs: BTreeMap<Name, Map<String, Value>> = serde_json::from_slice(bytes)?;
    for (name, record) in &mut jobs {
        if record.get("results").is_none_or(Value::is_null) {
            record.insert("results".into(), json!(results_of(&RunRecords::of(dir, name), now_ms)));
        }
    }
    Ok(json!(jobs))
}

/// The first releases kept no results, but their runs tell them.
fn results_of(records: &RunRecords, now_ms: u64) -> Results {
    let failure = |kind| {
        let Run { number, exit_code, cause, .. } = records.last(kind).filter(Run::has_failed)?;
        Some(Failure::new(number, &Exit::code(exit_code?, cause?), false))
    };
    let saved = records.runs().find(|run| run.kind == Kind::Backup && run.exit_code == Some(exit::OK));
    // With this code, the source was missing or empty. An unchanged one has the snapshot of an earlier run.
    let good = BTreeSet::from_iter(records.runs().filter(|run| !run.has_failed()).map(|run| run.snapshot_id));
    let bad = records
        .runs()
        .filter(|run| run.exit_code == Some(exit::SOURCE_UNREADABLE) && !good.contains(&run.snapshot_id));
    Results {
        saved_ms: saved.map(|run| run.started_ms.saturating_add(run.duration_ms)),
        failure: failure(Kind::Backup),
        drill_failure: failure(Kind::Drill),
        untagged: bad
            .filter_map(|run| Some((run.snapshot_id?, BackupResult::Failed.tag()?.into())))
            .collect(),
        ..Results::new(now_ms)
    }
}
