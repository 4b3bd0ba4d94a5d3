//! When each store of this machine's cluster last worked. The status and the timer read it, and both do
//! without it if it is missing or damaged.

use crate::files;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const FILE: &str = "presence.json";

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// When it last worked, in Unix milliseconds.
    pub seen_ms: Option<u64>,
    /// It has missed a run, and had no complete maintenance since.
    pub is_behind: bool,
}

/// The stores by address.
pub(crate) fn load(dir: &Path) -> BTreeMap<String, Presence> {
    files::read(&dir.join(FILE)).ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// Records which stores work now. Those for which `has_caught_up` holds are no longer behind.
pub fn record(dir: &Path, works: &BTreeMap<String, bool>, now_ms: u64, has_caught_up: impl Fn(&str) -> bool) {
    let before = load(dir);
    let all = BTreeMap::from_iter(works.iter().map(|(address, works)| {
        let old = before.get(address).copied().unwrap_or_default();
        let is_behind = !works || (old.is_behind && !has_caught_up(address));
        (address, Presence { seen_ms: works.then_some(now_ms).or(old.seen_ms), is_behind })
    }));
    if let Err(error) = files::write(&dir.join(FILE), &serde_json::json!(all).to_string(), false) {
        tracing::warn!(error = %error.message, "cannot record which stores are present");
    }
}
