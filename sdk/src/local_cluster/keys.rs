//! The keys of a machine's stores: when they expire, and how to give new ones.

use super::dir_flag;
use crate::files::shell_word;
use crate::health::{Code, Finding, Subject};
use crate::on_demand;
use crate::store::Store;
use crate::text::span;
use crate::up::probe;
use crate::up::state::{Member, State};
use farshore_bucket::sas::sas_expiry_ms;
use farshore_client::Client;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::topology::Region;
use farshore_core::units::DAY_MS;
use std::path::Path;

const WARNING_MS: u64 = 14 * DAY_MS;

/// How to give a new key to a store of the cluster in `dir`. `None` for a directory.
pub(crate) fn advice(dir: &Path, label: &Region, store: &Store) -> Option<String> {
    if store.is_directory() {
        return None;
    }
    let restart = if on_demand::is_enabled(dir) { "" } else { ", stop `up`" };
    let (step, argument) = match (&store.credentials, store.url()) {
        (Some(file), _) => (format!("put the new key into {}", file.display()), String::new()),
        (None, Some(url)) => (
            format!("export the new key as {}* variables", url.provider.variable_prefix()),
            format!(" {}", shell_word(Path::new(&format!("{label}={}", store.address())))),
        ),
        (None, None) if store.sftp().is_some() => ("give ssh the new key".into(), String::new()),
        (None, None) => ("enter the new key with `rclone config`".into(), String::new()),
    };
    Some(format!("{step}{restart}, and run `farshore setup{argument}{}`", dir_flag(dir)))
}

/// A finding for each store whose key states an end that is near.
pub fn expiring_keys(dir: &Path, state: &State) -> Vec<Finding> {
    let finding = |Member { label, store, .. }: &Member| {
        let what = match sas_expiry_ms(&store.environment().ok()?)?.saturating_sub(SystemClock.now_ms()) {
            0 => "has a SAS that has expired".into(),
            left_ms @ 1..WARNING_MS => format!("has a SAS that expires in {}", span(left_ms)),
            _ => return None,
        };
        Some(Subject::Store(label.to_string()).finding(Code::KeyExpiring, &what, advice(dir, label, store)?))
    };
    state.staying().filter_map(finding).collect()
}

/// Tests the stores that are known to refuse writes, since their keys may be new. Describes those that still do.
pub async fn still_refusing(client: &Client, state: &State) -> Vec<String> {
    let Ok((_, details)) = client.detailed_status().await else { return Vec::new() };
    let mut warnings = Vec::new();
    for Member { label, store, nodes, .. } in state.staying() {
        let mut facts = nodes.iter().filter_map(|node| details.facts.get(&node.id.as_ref()?.parse().ok()?));
        if facts.any(|facts| facts.refused_writes.is_some())
            && let Some(why) = probe::refusal(store).await
        {
            warnings.push(format!("store {label} still refuses writes: {why}"));
        }
    }
    warnings
}
