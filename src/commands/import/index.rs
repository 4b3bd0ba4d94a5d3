//! restic's index: where each blob is, and which packs exist.

use super::format::{self, Hash, Location};
use super::restic::{PROCESSES_MAX, Restic};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

pub struct Index {
    blobs: BTreeMap<Hash, Location>,
    /// The packs that the back end lists, with their blobs. restic's exit code does not tell a
    /// missing pack from an outage.
    packs: BTreeMap<Hash, Vec<Hash>>,
}

impl Index {
    /// Loads the index. It covers the snapshots that were listed before.
    pub async fn load(restic: &Restic) -> Result<Self, String> {
        // In this order, because restic writes a pack before the index file that names it.
        let files = restic.list("index").await?;
        let packs = restic.list("packs").await?;
        let packs = packs.into_iter().map(|id| (id, Vec::new())).collect();
        let mut index = Index { blobs: BTreeMap::new(), packs };
        let load = |id: Hash| async move { restic.output(&["cat", "index", &id.to_string()]).await };
        let mut files = stream::iter(files).map(load).buffered(PROCESSES_MAX);
        while let Some(file) = files.try_next().await? {
            format::parse_index(&file)?.into_iter().for_each(|(id, location)| index.add(id, location));
        }
        Ok(index)
    }

    /// Of several copies of a blob, keeps the first whose pack exists.
    fn add(&mut self, id: Hash, location: Location) {
        if !self.locate(id).is_some_and(|known| self.has_pack(known.pack)) {
            self.blobs.insert(id, location);
            self.packs.entry(location.pack).and_modify(|blobs| blobs.push(id));
        }
    }

    pub fn locate(&self, id: Hash) -> Option<Location> {
        self.blobs.get(&id).copied()
    }

    pub fn has_pack(&self, pack: Hash) -> bool {
        self.packs.contains_key(&pack)
    }

    pub fn blobs_in(&self, pack: Hash) -> impl Iterator<Item = (Hash, Location)> {
        self.packs.get(&pack).into_iter().flatten().map(|id| (*id, self.blobs[id]))
    }
}
