//! Where the model has its chunks, and which of them it offers.

use super::*;

impl Model {
    /// Ordinals of chunks whose packs are there, and whether the pack is condemned.
    pub(crate) fn present(&self, repo: RepoId) -> BTreeMap<u64, bool> {
        let of_repo = self.locations().filter(|((r, _), _)| *r == repo);
        of_repo
            .map(|(_, chunk)| (chunk.ordinal.0, self.condemned_packs.contains_key(&chunk.pack.0)))
            .collect()
    }

    /// Whether a snapshot, in the trash or not, references a chunk stored in this pack.
    pub(crate) fn is_live(&self, no: PackNo) -> bool {
        let homed = |snapshot: &SnapshotRecord| {
            let live = roaring::RoaringTreemap::deserialize_from(&snapshot.live[..]).unwrap();
            self.locations().any(|((repo, _), chunk)| {
                *repo == snapshot.repo && chunk.pack == no && live.contains(chunk.ordinal.0)
            })
        };
        self.snapshots.values().chain(self.trash.values()).any(homed)
    }

    pub(crate) fn locations(&self) -> impl Iterator<Item = (&(RepoId, ChunkId), &ChunkRecord)> {
        self.chunks.iter().flat_map(|(key, all)| all.iter().map(move |chunk| (key, chunk)))
    }

    /// The expected result of a deduplication lookup.
    pub(crate) fn offered(&self, repo: RepoId, id: ChunkId) -> Option<Ordinal> {
        let is_all_well = self.under_target.is_empty()
            && self.condemned_packs.is_empty()
            && self.nodes.values().all(|node| node.state != NodeState::Lost);
        let has = |node, shard| {
            self.counts(node) || self.condemned.iter().any(|old| old.shard == shard && self.counts(old.node))
        };
        self.chunks
            .get(&(repo, id))?
            .iter()
            .find(|chunk| is_all_well || self.supplies(chunk.pack, has))
            .map(|chunk| chunk.ordinal)
    }

    pub(super) fn supplies(&self, pack: PackNo, has: impl Fn(NodeId, ShardId) -> bool) -> bool {
        let stripe = &self.packs[&pack.0].stripe;
        let held = (0..)
            .zip(&stripe.shards)
            .filter(|&(index, s)| s.node.is_some_and(|n| has(n, ShardId { stripe: stripe.id, index })));
        held.count() >= stripe.scheme.k() && !self.condemned_packs.contains_key(&pack.0)
    }

    pub(super) fn is_gone(&self, pack: PackNo) -> bool {
        let row = &self.packs[&pack.0];
        let held = row.stripe.shards.iter().filter(|s| s.node.is_some_and(|n| self.counts(n))).count();
        let lost = held < row.stripe.scheme.k() && self.under_target.contains(&pack);
        lost || self.condemned_packs.contains_key(&pack.0)
    }
}
