//! Queries for garbage collection: a repository's live chunks, its open sessions, and how much of
//! each pack is live. They are exact set operations on ordinals, so they need no encryption keys
//! and walk no trees.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::ordinals::Ordinals;
use super::read::Read;
use super::stored_live;
use super::tables::*;
use super::view::{Page, View};
use farshore_core::catalogue::{CondemnedPack, Migration, PackKind, PackRecord, Recoding, SnapshotRecord};
use farshore_core::id::{ChunkId, PackNo, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::{Policy, can_place};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::btree_map::{BTreeMap, Entry};

/// A repository's live chunks and open sessions at one applied index.
#[derive(Clone, PartialEq, Debug)]
pub struct RepoUse {
    /// The repository's id.
    pub repo: RepoId,
    /// Applied index of the view.
    pub looked: u64,
    /// Union of the live sets of its snapshots, including those in the trash.
    pub live: LiveSet,
    /// Lowest pack number that may belong to an open session.
    pub first_own: Option<PackNo>,
    /// Log index at which the oldest open session was opened.
    pub oldest_session: Option<u64>,
    /// Number of open sessions.
    pub sessions: u64,
    /// The last policy change, if any, and the current policy.
    pub recoding: Option<(Recoding, Policy)>,
    /// All nodes while a drain is in progress, to check whether a pack's scheme still fits.
    /// Otherwise empty.
    pub nodes: Vec<NodeRecord>,
}

/// How much of a pack is live.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PackUse {
    /// The pack's number.
    pub no: PackNo,
    /// The kind of chunks it holds.
    pub kind: PackKind,
    /// Size before erasure coding, in bytes.
    pub len: u64,
    /// Chunks in its table, including those that were moved or deleted.
    pub chunks: u64,
    /// Chunks stored in this pack that a snapshot references.
    pub live: u64,
    /// Log index of its condemnation, if it is condemned.
    pub condemned: Option<u64>,
    /// The pack is degraded.
    pub weak: bool,
    /// The pack needs re-encoding: its scheme does not fit the current policy, or the nodes that
    /// remain after a drain.
    pub other_code: bool,
}

impl PackUse {
    /// Returns the pack's number and condemnation index, if it is condemned.
    pub fn as_condemned(&self) -> Option<CondemnedPack> {
        self.condemned.map(|at| CondemnedPack { no: self.no, at })
    }
}

/// Recognises the packs that only await deletion, so that reports on redundancy can leave them out.
///
/// A recovery brings back those that were deleted after the last export, and may then keep them for weeks.
#[derive(Default)]
pub(crate) struct GarbageFilter {
    repos: BTreeMap<RepoId, RepoUse>,
    /// The index up to which the newest export goes, once it has been read; `u64::MAX` without an export.
    exported: Option<u64>,
}

impl GarbageFilter {
    /// Being condemned is not enough: a snapshot that committed just before may need the pack, and an
    /// older export looks there for the chunks that have moved since.
    pub(crate) fn is_garbage(&mut self, view: &View, pack: &PackRecord) -> Result<bool, CatalogueError> {
        if view.counts().condemned_packs == 0 {
            return Ok(false);
        }
        let Some(condemned) = view.get::<CondemnedPacks>(&(pack.repo, pack.no))? else { return Ok(false) };
        let exported = match self.exported {
            Some(index) => index,
            None => *self.exported.insert(view.exports()?.last().map_or(u64::MAX, |export| export.to)),
        };
        if condemned > exported {
            return Ok(false);
        }
        let of = match self.repos.entry(pack.repo) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(view.repo_use(pack.repo)?),
        };
        Ok(condemned <= of.looked && !of.live.needs_any(&view.ordinals_of(pack)?))
    }
}

/// Treats lost nodes outside the migrating regions as down. Such a node returns, or is replaced,
/// sooner than every pack could be re-encoded for fewer nodes. It stops counting when an operator
/// removes it.
fn treat_lost_as_down(mut nodes: Vec<NodeRecord>, moving: &[Migration]) -> Vec<NodeRecord> {
    for node in nodes.iter_mut().filter(|node| node.state == NodeState::Lost) {
        if moving.iter().all(|migration| migration.from != node.region) {
            node.state = NodeState::Down;
        }
    }
    nodes
}

/// Whether the pack has a shard on a draining node and the remaining nodes cannot hold its scheme.
fn cannot_leave(nodes: &[NodeRecord], pack: &PackRecord) -> bool {
    let leaves = |id| nodes.iter().any(|node| node.id == id && node.state == NodeState::Draining);
    pack.stripe.shards.iter().filter_map(|shard| shard.node).any(leaves)
        && !can_place(pack.stripe.scheme, nodes)
}

impl View {
    /// Computes a repository's usage. The union of its live sets takes at most about one bit of
    /// memory per chunk.
    pub fn repo_use(&self, repo: RepoId) -> Result<RepoUse, CatalogueError> {
        let live = stored_live::of_repository(self, repo)?;
        let mut open = Vec::new();
        let mut after = None;
        loop {
            let page = self.sessions(after, PAGE_ROWS_MAX)?;
            open.extend(page.rows.into_iter().filter(|session| session.repo == repo));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let policy = self.repo(repo)?.map(|repo| repo.policy);
        // A drain may start although some packs are too wide for the remaining nodes. Backups that
        // were already running may commit more such packs.
        let moving = self.migrations()?;
        let nodes = self.nodes()?;
        let empties = !moving.is_empty() || nodes.iter().any(|node| node.state == NodeState::Draining);
        let nodes = if empties { treat_lost_as_down(nodes, &moving) } else { Vec::new() };
        Ok(RepoUse {
            repo,
            nodes,
            recoding: self.get::<Recodings>(&repo)?.zip(policy),
            looked: self.applied(),
            live,
            first_own: open.iter().map(|session| session.first_pack).min(),
            oldest_session: open.iter().map(|session| session.opened).min(),
            sessions: open.len() as u64,
        })
    }

    /// The number of degraded packs. Garbage is left out, which takes a look at every condemned pack.
    pub(crate) fn count_degraded(&self) -> Result<u64, CatalogueError> {
        let mut filter = GarbageFilter::default();
        let mut degraded = self.counts().under_target;
        if degraded == 0 {
            return Ok(0);
        }
        for ((_, no), _) in self.scan_all::<CondemnedPacks>(Span::all())? {
            if self.is_under_target(no)?
                && let Some(pack) = self.pack(no)?
            {
                degraded -= u64::from(filter.is_garbage(self, &pack)?);
            }
        }
        Ok(degraded)
    }

    /// The ordinals that a snapshot needs. The record must have been read with its live set.
    pub(crate) fn live_set(&self, snapshot: &SnapshotRecord) -> Result<LiveSet, CatalogueError> {
        stored_live::of_snapshot(self, snapshot.repo, &snapshot.live)
    }

    /// Checks up to `limit` packs of a repository, starting at `from`. Returns whether any awaits
    /// re-encoding after a policy change, and where the next page starts.
    pub fn has_pending_recode(
        &self,
        repo: RepoId,
        from: PackNo,
        limit: usize,
    ) -> Result<(bool, Option<PackNo>), CatalogueError> {
        let policy = self.repo(repo)?.map(|repo| repo.policy);
        let Some((recoding, policy)) = self.get::<Recodings>(&repo)?.zip(policy) else {
            return Ok((false, None));
        };
        let page = self.packs(repo, from, limit)?;
        let waits = |pack: &PackRecord| recoding.concerns(pack.no, pack.stripe.scheme, &policy);
        Ok((page.rows.iter().any(waits), page.next))
    }

    /// Lists the usage of the repository's packs, starting at `from`.
    pub fn pack_uses(
        &self,
        of: &RepoUse,
        from: PackNo,
        limit: usize,
    ) -> Result<Page<PackUse, PackNo>, CatalogueError> {
        let page = self.packs(of.repo, from, limit.min(PAGE_ROWS_MAX))?;
        let rows = page.rows.iter().map(|pack| self.pack_use(of, pack)).collect::<Result<_, _>>()?;
        Ok(Page { rows, next: page.next })
    }

    pub(crate) fn pack_use(&self, of: &RepoUse, pack: &PackRecord) -> Result<PackUse, CatalogueError> {
        Ok(PackUse {
            no: pack.no,
            kind: pack.kind,
            len: pack.len,
            chunks: u64::from(pack.chunks),
            live: of.live.count(&self.ordinals_of(pack)?),
            condemned: self.get::<CondemnedPacks>(&(pack.repo, pack.no))?,
            weak: self.is_under_target(pack.no)?,
            other_code: cannot_leave(&of.nodes, pack)
                || of.recoding.is_some_and(|(recoding, policy)| {
                    recoding.concerns(pack.no, pack.stripe.scheme, &policy)
                }),
        })
    }

    /// Ordinals of the chunks stored in a pack.
    pub(crate) fn ordinals_of(&self, pack: &PackRecord) -> Result<Ordinals, CatalogueError> {
        let moved = self.get::<PackOrdinals>(&pack.no)?;
        Ok(moved.unwrap_or_else(|| Ordinals::range(pack.first_ordinal, pack.chunks)))
    }

    /// Chunks of a pack in the order of its table.
    pub fn chunks_of(&self, no: PackNo) -> Result<Vec<ChunkId>, CatalogueError> {
        Ok(self.get::<PackChunks>(&no)?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::erasure::Scheme;
    use farshore_core::id::NodeId;

    /// A single lost node must not cause every pack to be re-encoded during a migration.
    #[test]
    fn a_migration_waits_for_a_node_lost_in_another_region() {
        use NodeState::{Draining, Lost, Retired, Up};
        let [from, to] = ["c/c", "d/d"].map(|region| region.parse().unwrap());
        let moving = [Migration { from, to, cold: false, since_ms: 0, nodes: [NodeId(4)].into() }];
        let fits = |(k, m), first| {
            let states = [first, Up, Up, Up, Draining, Lost, Up, Up];
            let nodes = (0u64..).zip(states).map(|(id, state)| NodeRecord {
                id: NodeId(id),
                name: format!("n{id}").parse().unwrap(),
                region: ["a/a", "b/b", "c/c", "d/d"][id as usize / 2].parse().unwrap(),
                zone: None,
                addr: "h:1".into(),
                capacity: 1,
                state,
            });
            can_place(Scheme::new(k, m, 2).unwrap(), &treat_lost_as_down(nodes.collect(), &moving))
        };
        assert!(fits((4, 2), Up) && fits((4, 2), Lost));
        assert!(!fits((4, 2), Retired), "a retired node does not count");
        assert!(!fits((5, 2), Up), "a lost node in the migrating region does not count");
    }
}
