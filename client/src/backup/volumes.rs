//! Records which file system holds each path of a backup, in a limited space.

use crate::files::Source;
use crate::paths::{BoundedPaths, PathMap, ancestors, is_within};
use farshore_core::id::sum_parts;
use std::collections::{BTreeMap, BTreeSet};

/// More sources are not recorded one by one.
pub(super) const SOURCES_MAX: usize = 64;
/// Space in a scope for the paths. Beyond it, a directory stands for the file systems in it.
const BYTES_MAX: usize = 16 << 10;

/// The file systems that a backup has read.
#[derive(Default)]
pub(super) struct Volumes {
    /// An id holds for all below its path, up to the next.
    pub ids: BTreeMap<Vec<u8>, u64>,
    /// The ids that stand for several file systems. Such an id changes if any of them does.
    pub merged: BTreeSet<u64>,
}

impl Volumes {
    pub async fn of(source: &dyn Source, targets: &[Vec<u8>], mounted: &BTreeSet<Vec<u8>>) -> Self {
        let sources = PathMap::of(targets);
        let mut tops =
            BTreeSet::from_iter(mounted.iter().filter(|path| sources.overlaps(path)).map(|path| &path[..]));
        // A link above a source may lead to another file system.
        let mut above = BTreeSet::new();
        for target in targets {
            if targets.len() <= SOURCES_MAX || source.is_mount_point(target).await {
                tops.insert(target);
            } else {
                above.extend(ancestors(target).skip(1));
            }
        }
        let mut ids = BTreeMap::new();
        for path in tops.union(&above) {
            let inherited = ancestors(path).find_map(|dir| ids.get(dir).copied());
            let id = source.volume_id(path).await;
            if let Some(id) = id.filter(|id| tops.contains(path) || Some(*id) != inherited) {
                ids.insert(path.to_vec(), id);
            }
        }
        Self::bounded(ids)
    }

    fn bounded(mut ids: BTreeMap<Vec<u8>, u64>) -> Self {
        let mut paths = BoundedPaths::default();
        ids.keys().for_each(|path| paths.add(path.clone(), BYTES_MAX));
        let mut merged = BTreeSet::new();
        for dir in paths.list(true) {
            let outer = ancestors(&dir).find_map(|dir| ids.get(dir).copied());
            let inner = Vec::from_iter(ids.extract_if(.., |path, _| is_within(path, &dir)));
            let id = u64::from_le_bytes(sum_parts(&[&crate::format::nodes::encode(&(outer, inner))]));
            ids.insert(dir, id);
            merged.insert(id);
        }
        Volumes { ids, merged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{Listing, Opened, Stat};
    use crate::format::scope::Evidence;
    use std::io;

    /// The id at each path where it changes.
    struct Table(BTreeMap<Vec<u8>, u64>);

    #[async_trait::async_trait]
    impl Source for Table {
        async fn is_mount_point(&self, path: &[u8]) -> bool {
            self.0.contains_key(path)
        }
        async fn volume_id(&self, path: &[u8]) -> Option<u64> {
            ancestors(path).find_map(|dir| self.0.get(dir).copied())
        }
        async fn stat(&self, _: &[u8]) -> io::Result<Stat> {
            unreachable!()
        }
        async fn list(&self, _: &[u8]) -> io::Result<Box<dyn Listing>> {
            unreachable!()
        }
        async fn open(&self, _: &[u8], _: usize) -> io::Result<Opened> {
            unreachable!()
        }
    }

    /// Each file system in turn is swapped, which must change the id that is recorded for its files.
    async fn assert_swaps_are_noticed(targets: &[Vec<u8>], places: &[Vec<u8>], mounted: BTreeSet<Vec<u8>>) {
        let mut table = Table(places.iter().cloned().chain([b"/".into()]).zip(0..).collect());
        let record = async |table: &Table| Evidence {
            volumes: Volumes::of(table, targets, &mounted).await.ids,
            ..Evidence::default()
        };
        let before = record(&table).await;
        assert!(before == record(&table).await && before.volumes.keys().flatten().count() <= BYTES_MAX);
        for place in places.iter().step_by(places.len().div_ceil(5)) {
            let old = table.0.insert(place.clone(), u64::MAX).unwrap();
            let file = [place, &b"/7"[..]].concat();
            assert_ne!(record(&table).await.volume_at(&file), before.volume_at(&file));
            table.0.insert(place.clone(), old);
        }
    }

    #[tokio::test]
    async fn a_swapped_disk_is_noticed_among_any_number_of_mounts_or_sources() {
        let datasets = Vec::from_iter((0..3_000).map(|n| format!("/tank/users/{n}").into_bytes()));
        assert_swaps_are_noticed(&[b"/".into()], &datasets, datasets.iter().cloned().collect()).await;
        // `/data` is a link, so no mount point has that name.
        let listed = Vec::from_iter((0..100).map(|n| format!("/data/{n}").into_bytes()));
        assert_swaps_are_noticed(&listed, &[b"/data".into()], BTreeSet::new()).await;
        assert_swaps_are_noticed(&listed, &[b"/data/7".into()], BTreeSet::new()).await;
    }
}
