//! `farshore maintain`: does all due maintenance on this machine's cluster.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::garbage::describe_held_compaction;
use crate::input::profile;
use crate::install::local::{RETRY_FILE, sheet};
use crate::output::json;
use crate::output::progress::Line;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_core::units::Bytes;
use farshore_sdk::control::Maintenance;
use farshore_sdk::health::Code;
use farshore_sdk::health::plain::in_plain_words;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::stores::StoreStatus;
use farshore_sdk::{local_cluster, on_demand};

/// Less than this is usually an export of the catalogue.
const GROWTH_BYTES_MIN: u64 = 64 << 10;

/// Runs `farshore maintain`.
pub async fn run(global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let elsewhere = || {
        Exit::failure(
            "this cluster is not one of `setup` or `up` on this machine; its nodes maintain themselves",
        )
    };
    let dir = local_cluster::up(global.profile()).ok_or_else(elsewhere)?;
    let before = local_cluster::report(&client, global.profile()).await.ok();
    let line = Line::new(global);
    // Maintenance must run on a full disk too.
    let _ = std::fs::write(dir.join(RETRY_FILE), "");
    let done = on_demand::maintain(&dir, |so_far| line.show(describe(so_far, global))).await?;
    drop(line);
    if global.json {
        json::print(&done);
    }
    print_info(global, &describe(&done, global));
    let report = local_cluster::report(&client, global.profile()).await?;
    let report = if global.verbose == 0 { in_plain_words(report) } else { report };
    for store in report.stores() {
        store.old_versions().inspect(|text| print_info(global, &format!("In {}, {text}.", store.info.label)));
    }
    report.problems().iter().for_each(|problem| warn(global, &problem.text));
    if !done.errors.is_empty() {
        return Err(Exit::failure(format!("maintenance is incomplete: {}", done.errors.join("; "))));
    }
    let is_over_quota =
        report.members().any(|node| report.facts(node).is_some_and(|facts| facts.is_over_quota));
    if is_over_quota || report.has(Code::StoreRefusing) || !(report.settled() || report.only_awaits_stores())
    {
        return Err(Exit::code(
            exit::UNDER_TARGET,
            "maintenance can do no more for now; `farshore status` has the next step",
        ));
    }
    if report.settled() {
        sheet::update(global).await;
    }
    let held = describe_held_compaction(&report);
    for store in report.stores() {
        let received = before.as_ref().and_then(|before| growth(before, &store));
        if store.is_away() {
            print_info(global, &format!("Store {} is away, and was left out.", store.info.label));
        } else if let Some(bytes @ GROWTH_BYTES_MIN..) = received {
            print_info(global, &format!("Store {} has received {}.", store.info.label, Bytes(bytes)));
        } else if store.info.away.is_some() && report.settled() && held.is_none() {
            print_info(global, &format!("Store {} is up to date.", store.info.label));
        }
    }
    match held {
        Some(text) => warn(global, &text),
        None => print_info(global, "No more maintenance is due."),
    }
    Ok(exit::OK)
}

/// Re-encoding for a store that has returned rebuilds no shard, so only its size shows that work.
fn growth(before: &Report, store: &StoreStatus) -> Option<u64> {
    let earlier = before.stores().into_iter().find(|earlier| earlier.info.address == store.info.address)?;
    store.used()?.checked_sub(earlier.used()?)
}

fn describe(done: &Maintenance, global: &Global) -> String {
    let Maintenance { shards_bad, shards_rebuilt, packs_degraded, .. } = done;
    let scrubbed = count(done.shards_scrubbed, if global.verbose == 0 { "store file" } else { "shard" });
    let freed = Bytes(done.bytes_freed);
    let left = match (*packs_degraded, global.verbose) {
        (0, _) => String::new(),
        (_, 0) => "; some data is left to repair".into(),
        (packs, _) => format!("; {} left to repair", count(packs, "pack")),
    };
    format!("Verified {scrubbed}, found {shards_bad} bad, rebuilt {shards_rebuilt}, freed {freed}{left}.")
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Maintenance>("maintain");
    }
}
