//! What must be restorable, from what consecutive snapshots have alone. It knows no cause.

use super::machine::Contents;
use farshore_core::id::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};

/// A version that has left a series.
#[derive(Debug)]
pub struct Promise {
    pub series: String,
    pub path: String,
    pub version: u64,
    until_ms: u64,
}

#[derive(Default)]
pub struct Oracle {
    /// The newest snapshot of each series.
    newest: BTreeMap<String, Contents>,
    promises: Vec<Promise>,
}

impl Oracle {
    /// Takes a new snapshot. What it lacks is promised until `until_ms`.
    pub fn saw(&mut self, series: &str, files: &Contents, until_ms: u64) {
        let earlier = self.newest.insert(series.into(), files.clone()).unwrap_or_default();
        for (path, (version, _)) in earlier.into_iter().filter(|(path, _)| !files.contains_key(path)) {
            self.promises.push(Promise { series: series.into(), path, version, until_ms });
        }
    }

    pub fn limit(&mut self, series: &str, until_ms: u64) {
        let own = self.promises.iter_mut().filter(|promise| promise.series == series);
        own.for_each(|promise| promise.until_ms = promise.until_ms.min(until_ms));
    }

    /// The user has erased the paths with this name.
    pub fn erase(&mut self, name: &str) {
        let stays = |path: &str| path.split('/').all(|own| own != name);
        self.promises.retain(|promise| stays(&promise.path));
        self.newest.values_mut().for_each(|files| files.retain(|path, _| stays(path)));
    }

    pub fn promises(&self, now_ms: u64) -> impl Iterator<Item = &Promise> {
        self.promises.iter().filter(move |promise| promise.until_ms > now_ms)
    }

    pub fn assert_kept(&self, stored: &BTreeMap<SnapshotId, Contents>, now_ms: u64) {
        for promise in self.promises(now_ms) {
            let has_it =
                |files: &Contents| files.get(&promise.path).is_some_and(|(own, _)| *own == promise.version);
            assert!(stored.values().any(has_it), "{promise:?} is lost at {now_ms}");
        }
    }

    /// For when all promises and all rules have run out.
    pub fn assert_only_newest(&self, stored: &BTreeMap<SnapshotId, Contents>) {
        let newest = BTreeSet::from_iter(self.newest.values().flatten());
        for (id, files) in stored {
            let left = Vec::from_iter(files.iter().filter(|file| !newest.contains(file)));
            assert!(left.is_empty(), "{} still has {left:?}", id.short());
        }
    }
}
