//! Which chunks some nodes can supply, and from which of their packs.

use super::duplicates::{self, by_pack, position};
use super::error::CatalogueError;
use super::live::LiveSet;
use super::read::{Read, key_order};
use super::tables::{Duplicates, Rows};
use super::view::View;
use farshore_core::catalogue::{ChunkRecord, PackRecord};
use farshore_core::id::{ChunkId, NodeId, Ordinal, PackNo, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;

impl View {
    /// Deduplication lookup: the ordinal of each chunk that need not be uploaded again. Chunks in
    /// condemned or lost packs count as absent. Returns one result per id, in order.
    pub fn offered(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Vec<Option<Ordinal>>, CatalogueError> {
        self.offered_without(repo, ids, &self.node_ids(|node| node.state == NodeState::Lost)?)
    }

    /// Like [`View::offered`]. It counts on all nodes but the `absent` and the retired ones.
    pub(crate) fn offered_without(
        &self,
        repo: RepoId,
        ids: &[ChunkId],
        absent: &BTreeSet<NodeId>,
    ) -> Result<Vec<Option<Ordinal>>, CatalogueError> {
        let nodes = self.node_ids(|node| node.state != NodeState::Retired && !absent.contains(&node.id))?;
        let is_all_well =
            absent.is_empty() && self.counts().condemned_packs + self.counts().under_target == 0;
        let mut is_offered = by_pack(self, |pack| {
            let is_kept = !self.is_condemned_pack(repo, pack.no)? || mutant(Mutant::OfferCondemned);
            Ok(is_kept && self.is_readable(pack, &nodes)?)
        });
        let mut offered = vec![None; ids.len()];
        for index in key_order(ids.iter()) {
            let all = duplicates::locations(self, &self.state, (repo, ids[index]))?;
            if is_all_well || position(&all, &mut is_offered)?.is_some() {
                offered[index] = all.first().map(|chunk| chunk.ordinal);
            }
        }
        Ok(offered)
    }

    /// Like [`View::lookup`]. Of several packs that hold a chunk, it takes the first with the highest `rank`.
    pub fn locate<K: Ord + Copy>(
        &self,
        repo: RepoId,
        ids: &[ChunkId],
        rank: impl Fn(&PackRecord) -> Result<K, CatalogueError>,
    ) -> Result<Vec<Option<ChunkRecord>>, CatalogueError> {
        let mut found = self.lookup(repo, ids)?;
        let mut rank = by_pack(self, rank);
        for (id, best) in ids.iter().zip(&mut found).take_while(|_| self.has_duplicates()) {
            let Some(best) = best else { continue };
            for other in self.get::<Duplicates>(&(repo, *id))?.unwrap_or_default() {
                if rank(&other)? > rank(best)? {
                    *best = other;
                }
            }
        }
        Ok(found)
    }

    /// Whether these nodes have k shards of a pack. Old copies of shards that were rebuilt elsewhere count.
    pub(crate) fn is_readable(
        &self,
        pack: &PackRecord,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<bool, CatalogueError> {
        if !pack.stripe.is_lost(|node| nodes.contains(&node)) {
            return Ok(true);
        }
        let mut old = BTreeSet::new();
        for node in nodes {
            old.extend(self.condemned_of_stripe(*node, pack.stripe.id)?.iter().map(|copy| copy.shard.index));
        }
        let holders =
            pack.stripe.shards.iter().zip(0..).filter_map(|(shard, index)| Some((shard.node?, index)));
        Ok(holders.filter(|(node, index)| nodes.contains(node) || old.contains(index)).count()
            >= pack.stripe.scheme.k())
    }

    /// The chunks of a repository that these nodes can supply.
    pub(crate) fn readable_chunks(
        &self,
        repo: RepoId,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<LiveSet, CatalogueError> {
        let mut readable = LiveSet::default();
        self.for_each_pack(repo, |pack| {
            if self.is_readable(pack, nodes)? {
                readable.put(&self.ordinals_of(pack)?);
            }
            Ok(())
        })?;
        Ok(readable)
    }

    /// Up to `limit` packs with chunks that they need not hold. Ordinals show the candidates, so that only
    /// their chunks are read.
    pub(crate) fn packs_with_surplus(
        &self,
        repo: RepoId,
        limit: usize,
    ) -> Result<Vec<PackNo>, CatalogueError> {
        let mut once = LiveSet::default();
        let mut twice = LiveSet::default();
        let mut found = Vec::new();
        self.for_each_pack(repo, |pack| {
            if duplicates::is_complete(self, pack)? {
                let own = self.ordinals_of(pack)?;
                if once.needs_any(&own) {
                    twice.put(&own);
                }
                once.put(&own);
            }
            Ok(())
        })?;
        self.for_each_pack(repo, |pack| {
            let elsewhere = if duplicates::is_complete(self, pack)? { &twice } else { &once };
            if found.len() < limit
                && elsewhere.needs_any(&self.ordinals_of(pack)?)
                && !duplicates::surplus(self, &self.state, pack)?.is_empty()
            {
                found.push(pack.no);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// The packs to which `DropDuplicates` would leave chunks of this one.
    pub(crate) fn keepers_of_surplus(&self, no: PackNo) -> Result<BTreeSet<PackNo>, CatalogueError> {
        let Some(pack) = self.pack(no)? else { return Ok(BTreeSet::new()) };
        Ok(duplicates::surplus(self, &self.state, &pack)?.into_iter().map(|(_, keeper)| keeper).collect())
    }

    /// Whether any chunk is in more than one pack.
    pub(crate) fn has_duplicates(&self) -> bool {
        self.state.rows_of(Duplicates::TABLE) > 0
    }

    pub(crate) fn node_ids(
        &self,
        is_wanted: impl Fn(&NodeRecord) -> bool,
    ) -> Result<BTreeSet<NodeId>, CatalogueError> {
        Ok(self.nodes()?.into_iter().filter(is_wanted).map(|node| node.id).collect())
    }

    fn for_each_pack(
        &self,
        repo: RepoId,
        mut visit: impl FnMut(&PackRecord) -> Result<(), CatalogueError>,
    ) -> Result<(), CatalogueError> {
        let mut next = Some(PackNo(0));
        while let Some(from) = next {
            let page = self.packs(repo, from, PAGE_ROWS_MAX)?;
            page.rows.iter().try_for_each(&mut visit)?;
            next = page.next;
        }
        Ok(())
    }
}
