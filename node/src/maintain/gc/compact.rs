//! Compaction: copies the live chunks of sparse packs into new packs. Chunks stay encrypted and
//! keep their ordinals, so no keys are needed. The old packs then become ordinary garbage, whose
//! collection waits for readers and sessions.
//!
//! The leader writes up to four new packs at a time, depending on the cluster's size: compaction is
//! never urgent, and repair needs the bandwidth more. It waits for unreachable nodes if a new pack
//! would be placed worse without them.

use crate::catalogue::{LiveSet, PackUse, RepoUse, View};
use crate::maintain::claim::{self, Claims};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::repair::budget::Traffic;
use crate::maintain::repair::status::Repairs;
use crate::plan::concurrency::compactions_at_once;
use crate::plan::recoding::Recoder;
use crate::store::compactions::Task;
use crate::worker::WorkFailed;
use bytes::Bytes;
use farshore_core::catalogue::{ChunkRecord, Command, PackRecord, Reply, RepoRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::gather::{PackRange, Prefer, gather_ranges};
use farshore_core::health::{NodeHealth, ReadPenalty};
use farshore_core::host::{compute, random};
use farshore_core::id::{ChunkId, NodeId, PackNo, RepoId, StripeId, sum_parts};
use farshore_core::limits::{
    COMMIT_CHUNKS, COMPACTIONS_PER_ROUND, GARBAGE_PACKS_MAX, PACK_BYTES_DEFAULT, PACK_BYTES_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::pack::{PackBuilder, ROW_BYTES, TRAILER_BYTES};
use farshore_core::peer::ShardError;
use farshore_core::placement::{Candidate, Level, assign, candidates};
use farshore_core::policy::{self, Policy};
use farshore_core::scatter::{Scattered, floor_holds, narrower_scheme, scatter};
use farshore_core::shard::file_len;
use farshore_core::stripe::{Coding, Miscoded, Stripe, encode};
use farshore_core::topology::NodeRecord;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Free bytes of each node that has reported them.
pub(super) type FreeSpace = BTreeMap<NodeId, u64>;

/// How long the claim of a new pack lasts unless it is renewed, in garbage collection intervals.
pub const STORE_TIMEOUT_PASSES: u32 = 5;

/// How often a wait checks a rate budget, or the heartbeats.
const POLL: Duration = Duration::from_millis(200);

/// Compacts packs on behalf of one round of garbage collection.
pub(crate) struct Compactor<'a> {
    pub ctx: &'a NodeContext,
    pub health: &'a FailureDetector,
    pub peer_health: &'a NodeHealth,
    pub requests: &'a GcRequests,
    /// Re-encoding shares the budgets and the traffic counters of repair.
    pub repairs: &'a Repairs,
    /// Whether the packs are only narrow. Nobody waits for those.
    pub is_widening: bool,
    /// Whether an operator has asked for this round, which therefore does not back off.
    pub is_requested: bool,
}

impl Compactor<'_> {
    /// Compacts some of these packs: a few before `until`, and more before `extended_until` while
    /// no request is queued. Returns how many were compacted. The next round finds the others
    /// again.
    pub async fn run(
        &self,
        of: &RepoUse,
        sparse: &[PackUse],
        extended_until: Instant,
        until: Instant,
    ) -> Result<u64, WorkFailed> {
        let task = (of.repo, self.is_widening);
        let attempts = &self.ctx.store.compactions;
        attempts.unfinished().remove(&task);
        let recoded = sparse.iter().filter(|pack| self.is_widening || pack.other_code).map(|pack| pack.no);
        let mut groups = groups(sparse);
        let recoded = &BTreeSet::from_iter(recoded);
        // Start at a random group, so that groups that always fail do not starve the others.
        let first = u32::from_le_bytes(random(self.ctx.host.entropy.as_ref())) as usize % groups.len().max(1);
        groups.rotate_left(first);
        let mut tally = Tally::default();
        let mut running = FuturesUnordered::new();
        let mut at_once = 1;
        for group in groups {
            while running.len() >= at_once
                && let Some(copied) = running.next().await
            {
                tally.note(copied);
            }
            let has_waiting = self.requests.has_waiting();
            // The attempts that are running have been charged, but have not failed.
            let may_pause = tally.failed > 0 || (running.is_empty() && !self.is_requested);
            let is_over = self.ctx.leading().is_none()
                || (may_pause && attempts.is_paused(task, self.ctx.host.clock.now_ms())?)
                || (self.is_widening && tally.skipped >= COMPACTIONS_PER_ROUND)
                || tally.failed >= COMPACTIONS_PER_ROUND;
            // A round's quota grows with the concurrency.
            let done = (tally.written + running.len()) / at_once;
            if is_over || !may_continue(done, has_waiting, extended_until, until) {
                break;
            }
            // Compaction may run for hours, so reload the nodes and the policy. Chunks that have
            // become live since the scan stay in their old pack.
            let view = self.ctx.view()?;
            let Some(repo) = view.repo(of.repo)? else { break };
            let nodes = view.nodes()?;
            if lacks_unreachable_nodes(&repo.policy, &nodes, |id| {
                self.peer_health.read_penalty(id) == ReadPenalty::Unreachable
            }) {
                tracing::debug!(repo = %repo.id, "compaction postponed until unreachable nodes return");
                break;
            }
            at_once = compactions_at_once(nodes.iter().filter(|node| node.takes_shards()).count());
            running.push(async move {
                let copied = self.copy_group(&view, of, &repo, &group, recoded).await;
                self.record_attempt(task, &copied)?;
                copied.inspect_err(|error| tracing::warn!(packs = ?group, %error, "packs not compacted"))
            });
        }
        while let Some(copied) = running.next().await {
            tally.note(copied);
        }
        Ok(tally.emptied)
    }

    fn record_attempt(&self, task: Task, copied: &Result<u64, WorkFailed>) -> Result<(), WorkFailed> {
        let attempts = &self.ctx.store.compactions;
        match copied {
            Ok(0) => {}
            Ok(_) => attempts.note_success(task)?,
            Err(why) => attempts.note_failure(task, &why.0, self.ctx.host.clock.now_ms())?,
        }
        Ok(())
    }

    /// Copies the live chunks of as many of these packs as fit into one new pack, and commits it.
    /// Returns the number of packs copied. The `recoded` ones keep to the budgets.
    async fn copy_group(
        &self,
        view: &View,
        of: &RepoUse,
        repo: &RepoRecord,
        group: &[PackNo],
        recoded: &BTreeSet<PackNo>,
    ) -> Result<u64, WorkFailed> {
        let nodes = view.nodes()?;
        let upkeep = view.upkeep()?;
        let counts = |id| nodes.iter().any(|node| node.id == id && node.state.counts());
        let scheme = policy::compile_at(view.level(), &repo.policy, &nodes)?;
        let free = self.health.free_space(self.ctx, Instant::now())?;
        let mut new: Option<PackBuilder> = None;
        let mut from = Vec::new();
        let mut sums = Vec::new();
        let mut copied = LiveSet::default();
        for no in group {
            let Some(pack) = view.pack(*no)?.filter(|pack| !pack.stripe.is_lost(counts)) else { continue };
            let pack = view.with_suspects(pack)?;
            let builder = new.get_or_insert_with(|| PackBuilder::new(pack.kind, PACK_BYTES_DEFAULT));
            let needed = live_chunks(view, of, &pack)?;
            let bytes: usize = needed.iter().map(|(_, chunk)| chunk.len as usize + ROW_BYTES).sum();
            let fits = builder.len() + bytes + TRAILER_BYTES <= PACK_BYTES_DEFAULT;
            // A pack of maximum size may not fit once it has a different chunk table.
            let is_possible = builder.len() + bytes <= PACK_BYTES_MAX;
            let has_duplicate = needed.iter().any(|(_, chunk)| copied.contains(chunk.ordinal));
            if needed.is_empty() || has_duplicate || !(fits || builder.is_empty() && is_possible) {
                continue;
            }
            // The shards of a failed attempt would take the remaining space until they are swept.
            let len = (builder.len() + bytes + TRAILER_BYTES) as u64;
            if !has_space(&repo.policy, &nodes, &free, scheme, len) {
                tracing::debug!(pack = no.0, "too little free space to copy the pack");
                continue;
            }
            let recoder = Recoder { leader: &self.ctx.own.region, nodes: &nodes, upkeep: &upkeep };
            if recoded.contains(no) {
                // Each target writes one shard, so this node's rate budget stands for theirs.
                let to = self.ctx.own.id;
                let links = recoder.links(&pack, bytes as u64, scheme);
                if !self.admit(&upkeep, Traffic { to, bytes: scheme.shard_len(bytes as u64), links }).await {
                    break;
                }
            }
            self.ctx.store.compactions.charge(
                (repo.id, self.is_widening),
                bytes as u64,
                self.ctx.host.clock.now_ms(),
            )?;
            let cost = |id| recoder.read_cost(id);
            for ((id, _), sealed) in needed.iter().zip(self.read(&pack, &needed, &cost).await?) {
                sums.push(checksum((*id, &sealed)));
                builder.add(*id, &sealed);
            }
            copied.put(&view.ordinals_of(&pack)?);
            from.push(*no);
        }
        let Some(mut new) = new.filter(|new| !new.is_empty()) else { return Ok(0) };
        if mutant(Mutant::RecodeDropsFirst) && of.recoding.is_some() {
            self.ctx.propose_leading(Command::CondemnPacks { packs: from.clone() }).await?;
            drop_at_once(self.ctx, repo.id, &from).await?;
        }
        // Randomise the pack id. It must differ from that of an old pack that is copied whole, and
        // from that of an earlier attempt whose shards may be about to be deleted.
        new.set_salt(u32::from_le_bytes(random(self.ctx.host.entropy.as_ref())));
        let scheme = scheme_for(&repo.policy, &nodes, &free, scheme, new.len() as u64);
        let coding = Coding { cluster: self.ctx.cluster, repo: repo.id, session: None, scheme };
        let stripe =
            compute(self.ctx.host.compute.as_ref(), move || encode_unchanged(coding, new, &sums)).await?;
        let id = stripe.puts[0].header.id.stripe;
        let candidates = candidates(&nodes);
        let per_node = repo.policy.per_node(scheme);
        let upload = scatter(self.ctx.shards.as_ref(), self.peer_health, per_node, &candidates, &stripe.puts);
        let claims = Claims::default();
        claims.add(self.ctx, id).await?;
        let scattered =
            claims.hold(self.ctx, self.ctx.timing.collect_every * STORE_TIMEOUT_PASSES, upload).await?;
        if let Some(why) = self.find_weakness(&repo.policy, &nodes, scheme, &scattered) {
            claim::abandon(self.ctx, id, &scattered.shards).await?;
            if self.is_due_to_refusal(&scattered).await {
                return Ok(0);
            }
            let cause = scattered.failed.last().map(|(_, error)| format!(": {error}")).unwrap_or_default();
            return Err(WorkFailed(format!("{why}{cause}")));
        }
        let emptied = from.len() as u64;
        let pack = Box::new(stripe.to_commit(scattered.shards));
        let compacts = Command::CompactPacks { repo: repo.id, pack, from };
        match self.ctx.propose_leading(compacts).await? {
            Reply::PacksCommitted { .. } => Ok(emptied),
            reply => Err(WorkFailed(format!("unexpected reply from the catalogue: {reply:?}"))),
        }
    }

    /// Whether the next heartbeats show that the nodes which failed take no writes. Their stores report that and
    /// retest it, so it is no failure of compaction, whose pause would outlast the refusal.
    async fn is_due_to_refusal(&self, scattered: &Scattered) -> bool {
        let failed = || scattered.failed.iter();
        if failed().next().is_none() || failed().any(|(_, why)| !matches!(why, ShardError::Refused(..))) {
            return false;
        }
        let is_heard = || failed().all(|(node, _)| self.health.is_unwritable(*node));
        let until = Instant::now() + 2 * self.ctx.timing.heartbeat;
        while !is_heard() && Instant::now() < until {
            tokio::time::sleep(POLL).await;
        }
        is_heard()
    }

    /// Why a new pack must not replace the old ones, if it must not.
    fn find_weakness(
        &self,
        policy: &Policy,
        nodes: &[NodeRecord],
        scheme: Scheme,
        scattered: &Scattered,
    ) -> Option<&'static str> {
        // A full node is no reason to wait: compaction frees space on it.
        let became_unreachable = |id| {
            let holds = scattered.shards.iter().any(|shard| shard.node == Some(id));
            let mut failed = scattered.failed.iter();
            !holds
                && (self.peer_health.read_penalty(id) == ReadPenalty::Unreachable
                    || failed.any(|(node, why)| *node == id && matches!(why, ShardError::Unreachable(..))))
        };
        if !floor_holds(&scattered.shards, scheme, policy.floor_nodes) {
            Some("too few nodes took shards of the new pack")
        } else if scattered.level > Level::Full && lacks_unreachable_nodes(policy, nodes, became_unreachable)
        {
            Some("nodes became unreachable")
        } else if scattered.level > Level::Shared && (scattered.full.is_empty() || self.is_widening) {
            Some("the new pack would survive fewer losses than the old ones")
        } else {
            None
        }
    }

    /// Charges the budgets and counts the traffic. It waits a while for a rate, but not for the next day.
    async fn admit(&self, limits: &Upkeep, traffic: Traffic) -> bool {
        let until = Instant::now() + self.ctx.timing.collect_every;
        while let Err(exceeded) = self.repairs.budgets().admit(limits, &traffic) {
            if !exceeded.is_short() || Instant::now() >= until || self.requests.has_waiting() {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        self.repairs.record_recoding(traffic);
        true
    }

    /// Reads the encrypted chunks, verified against the hashes of their shards.
    async fn read(
        &self,
        pack: &PackRecord,
        needed: &[(ChunkId, ChunkRecord)],
        prefer: Prefer<'_>,
    ) -> Result<Vec<Bytes>, WorkFailed> {
        let range = |chunk: &ChunkRecord| PackRange { offset: chunk.offset.into(), len: chunk.len.into() };
        let ranges: Vec<_> = needed.iter().map(|(_, chunk)| range(chunk)).collect();
        let gathered = gather_ranges(
            self.ctx.shards.as_ref(),
            &pack.stripe,
            pack.repo,
            pack.len,
            &ranges,
            prefer,
            self.peer_health,
        )
        .await?;
        Ok(gathered.bytes)
    }
}

fn checksum((id, sealed): (ChunkId, &[u8])) -> [u8; 8] {
    sum_parts(&[id.as_bytes(), sealed])
}

/// Encodes a pack whose chunks had these checksums when they were read. A bit that has flipped since
/// would get valid hashes and parity, and the good pack would be deleted.
fn encode_unchanged(coding: Coding, pack: PackBuilder, sums: &[[u8; 8]]) -> Result<Stripe, Miscoded> {
    let stripe = encode(coding, pack)?;
    let is_unchanged = stripe.pack.sealed_chunks().map(checksum).eq(sums.iter().copied());
    if is_unchanged { Ok(stripe) } else { Err(Miscoded(stripe.pack.id)) }
}

/// The results of a round's compactions so far.
#[derive(Default)]
struct Tally {
    /// Old packs whose live chunks were copied.
    emptied: u64,
    /// New packs.
    written: usize,
    skipped: usize,
    failed: usize,
}

impl Tally {
    fn note(&mut self, copied: Result<u64, WorkFailed>) {
        match copied {
            // No pack of the group can be copied now.
            Ok(0) => self.skipped += 1,
            Ok(packs) => (self.emptied, self.written) = (self.emptied + packs, self.written + 1),
            // Repair comes first. The next round plans these packs again.
            Err(_) => self.failed += 1,
        }
    }
}

/// Whether to start another new pack after `done` of them.
fn may_continue(done: usize, has_waiting: bool, extended_until: Instant, until: Instant) -> bool {
    let now = Instant::now();
    (done < COMPACTIONS_PER_ROUND && now < until) || (!has_waiting && now < extended_until)
}

/// Groups packs of the same kind whose live chunks are estimated to fill one new pack, or one short
/// commit. A pack with more live chunks than that is a group of its own.
fn groups(sparse: &[PackUse]) -> Vec<Vec<PackNo>> {
    let mut groups = Vec::new();
    for tree in [false, true] {
        let mut group = Vec::new();
        let mut bytes = 0;
        let mut chunks = 0;
        let of_kind = sparse.iter().filter(|p| tree == (p.kind == farshore_core::catalogue::PackKind::Tree));
        for pack in of_kind {
            let needed = pack.len * pack.live / pack.chunks.max(1);
            let full = bytes + needed > PACK_BYTES_DEFAULT as u64
                || chunks + pack.live > COMMIT_CHUNKS as u64
                || group.len() >= GARBAGE_PACKS_MAX;
            if full && !group.is_empty() {
                groups.push(std::mem::take(&mut group));
                (bytes, chunks) = (0, 0);
            }
            group.push(pack.no);
            (bytes, chunks) = (bytes + needed, chunks + pack.live);
        }
        if !group.is_empty() {
            groups.push(group);
        }
    }
    groups
}

/// Whether a new pack would be placed below full spread because nodes are temporarily unreachable.
/// The scheme counts those nodes too, so they are the only possible cause. A well-placed pack must
/// not be replaced by such a pack, which a permanent loss would hit harder.
fn lacks_unreachable_nodes(
    policy: &Policy,
    nodes: &[NodeRecord],
    is_unreachable: impl Fn(NodeId) -> bool,
) -> bool {
    let Ok(scheme) = policy::compile(policy, nodes) else { return false };
    let mut answering = candidates(nodes);
    answering.retain(|node| !is_unreachable(node.id));
    assign(StripeId([0; 16]), scheme, 1, &answering, &[], &|_, _| false).level > Level::Full
}

/// The scheme for a new pack of `len` bytes: narrower than `scheme` if nodes are too full for it.
fn scheme_for(policy: &Policy, nodes: &[NodeRecord], free: &FreeSpace, scheme: Scheme, len: u64) -> Scheme {
    let full = free.iter().filter(|(_, free)| **free < len).map(|(node, _)| *node).collect();
    narrower_scheme(policy, nodes, &full, scheme).unwrap_or(scheme)
}

/// Whether the nodes have the space to store a new pack of `len` bytes above the write floor.
fn has_space(policy: &Policy, nodes: &[NodeRecord], free: &FreeSpace, scheme: Scheme, len: u64) -> bool {
    let scheme = scheme_for(policy, nodes, free, scheme, len);
    let shard_bytes = file_len(scheme.shard_len(len));
    let shards_that_fit = |node: &Candidate| {
        free.get(&node.id).map_or(u64::MAX, |free| free / shard_bytes).min(scheme.n() as u64) as usize
    };
    let mut slots: Vec<usize> = candidates(nodes).iter().map(shards_that_fit).collect();
    slots.sort_unstable();
    // The best case: shards are spread evenly, as far as each node has space.
    let mut left = scheme.n();
    let count = slots.len();
    for (dealt, slot) in slots.iter_mut().enumerate() {
        *slot = (*slot).min(left / (count - dealt));
        left -= *slot;
    }
    slots.iter().rev().skip(policy.floor_nodes.into()).sum::<usize>() >= scheme.k()
}

/// Returns the chunks of a pack that a snapshot references, ordered by offset.
fn live_chunks(
    view: &View,
    of: &RepoUse,
    pack: &PackRecord,
) -> Result<Vec<(ChunkId, ChunkRecord)>, WorkFailed> {
    let ids = view.chunks_of(pack.no)?;
    let places = view.locate(pack.repo, &ids, |holder| Ok(holder.no == pack.no))?;
    let mut needed: Vec<_> = ids
        .into_iter()
        .zip(places)
        .filter_map(|(id, place)| Some((id, place?)))
        .filter(|(_, chunk)| chunk.pack == pack.no && of.live.contains(chunk.ordinal))
        .collect();
    needed.sort_by_key(|(_, chunk)| chunk.offset);
    Ok(needed)
}

/// Drops packs without a second scan. A deliberate defect, used only by mutants.
pub(super) async fn drop_at_once(
    ctx: &NodeContext,
    repo: RepoId,
    packs: &[PackNo],
) -> Result<(), WorkFailed> {
    let view = ctx.view()?;
    let of = view.repo_use(repo)?;
    let mut condemned = Vec::new();
    for no in packs {
        let page = view.pack_uses(&of, *no, 1)?;
        condemned
            .extend(page.rows.iter().filter(|pack| pack.no == *no).filter_map(|pack| pack.as_condemned()));
    }
    ctx.propose_leading(Command::DropPacks { packs: condemned, looked: u64::MAX }).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::PackKind;
    use farshore_core::topology::NodeState;
    use std::time::Duration;

    /// An operator must not wait for extra compactions that start after the request.
    #[test]
    fn a_chunk_that_changed_in_the_open_pack_is_not_stored() {
        let cluster = farshore_core::id::ClusterId([1; 16]);
        let scheme = Scheme::new(4, 2, 2).unwrap();
        let coding = Coding { cluster, repo: RepoId([2; 16]), session: None, scheme };
        let id = ChunkId([3; 32]);
        let is_stored = [b"read", b"reae"].map(|held| {
            let mut pack = PackBuilder::new(farshore_core::catalogue::PackKind::Data, 1_000);
            pack.add(id, held);
            encode_unchanged(coding, pack, &[checksum((id, b"read"))]).is_ok()
        });
        assert_eq!(is_stored, [true, false]);
    }

    #[test]
    fn compaction_is_extended_only_while_no_request_is_queued() {
        let past = Instant::now();
        let later = past + Duration::from_secs(3_600);
        let few = COMPACTIONS_PER_ROUND - 1;
        assert!(may_continue(few + 9, false, later, past));
        assert!(!may_continue(0, true, later, past));
        for has_waiting in [false, true] {
            assert!(may_continue(few, has_waiting, past, later));
            assert!(!may_continue(few + 1, has_waiting, past, later));
        }
    }

    /// While a region is unreachable, packs that span three regions must not be rewritten into two.
    /// Losing one of those two would then lose data.
    #[test]
    fn unreachable_nodes_postpone_compaction_that_would_weaken_placement() {
        use NodeState::{Down, Lost, Suspect, Up};
        let misses = |goal: &str, regions: &[(&str, usize, NodeState)], silent: u64| {
            let places = regions.iter().flat_map(|(name, count, state)| vec![(*name, *state); *count]);
            let nodes = places.zip(1..).map(|((region, state), id)| NodeRecord {
                id: NodeId(id),
                name: format!("n{id}").parse().unwrap(),
                region: region.parse().unwrap(),
                zone: None,
                addr: String::new(),
                capacity: 1 << 40,
                state,
            });
            let nodes: Vec<_> = nodes.collect();
            lacks_unreachable_nodes(&goal.parse().unwrap(), &nodes, |id| id == NodeId(silent))
        };
        let a = ("p/a", 2, Up);
        let b = ("p/b", 2, Up);
        for state in [Down, Suspect] {
            assert!(misses("1 region", &[a, b, ("p/c", 2, state)], 0), "{state:?}");
        }
        assert!(misses("1 region", &[a, b, ("p/c", 2, Up)], 6), "not yet recorded as unreachable");
        assert!(!misses("1 region", &[a, b, ("p/c", 2, Up)], 0));
        assert!(!misses("1 region", &[a, b, ("p/c", 2, Lost)], 0), "lost nodes are not waited for");
        let wide = [("p/a", 9, Up), ("p/b", 9, Up), ("p/c", 8, Up), ("p/c", 1, Down)];
        assert!(!misses("1 region", &wide, 0), "the others are enough");
        for count in 2..5 {
            assert!(!misses("1 node", &[("p/a", count, Up)], 0), "{count} nodes are all there are");
        }
    }

    #[test]
    fn a_pack_is_copied_only_if_the_nodes_have_space_for_it() {
        let node = |id| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: "p/a".parse().unwrap(),
            zone: None,
            addr: String::new(),
            capacity: 1 << 40,
            state: NodeState::Up,
        };
        let nodes: Vec<_> = (1..=2).map(node).collect();
        let policy: Policy = "1 node".parse().unwrap();
        let scheme = policy::compile(&policy, &nodes).unwrap();
        let free = FreeSpace::from([(NodeId(1), 1 << 30), (NodeId(2), 100_000)]);
        assert!(has_space(&policy, &nodes, &free, scheme, 50_000));
        assert!(!has_space(&policy, &nodes, &free, scheme, 500_000));
        assert!(has_space(&policy, &nodes, &FreeSpace::new(), scheme, 500_000), "no node has reported yet");
    }

    #[test]
    fn packs_of_a_kind_are_put_together_until_a_new_one_is_full() {
        let third = PACK_BYTES_DEFAULT as u64 / 3;
        let pack = |no, kind, live| PackUse {
            no: PackNo(no),
            kind,
            len: third * 10,
            chunks: 10,
            live,
            condemned: None,
            weak: false,
            other_code: false,
        };
        let data = PackKind::Data;
        let tree = PackKind::Tree;
        let sparse =
            [pack(1, data, 1), pack(2, tree, 1), pack(3, data, 2), pack(4, data, 1), pack(5, data, 9)];
        let expected = [vec![1, 3], vec![4], vec![5], vec![2]];
        assert_eq!(groups(&sparse), expected.map(|group| group.into_iter().map(PackNo).collect::<Vec<_>>()));
        assert!(groups(&[]).is_empty());
    }

    #[test]
    fn a_group_is_one_short_command() {
        let sizes = |live: &[u64]| -> Vec<usize> {
            let pack = |(live, no): (&u64, u64)| PackUse {
                no: PackNo(no),
                kind: PackKind::Data,
                len: 1_000,
                chunks: 30_000,
                live: *live,
                condemned: None,
                weak: false,
                other_code: false,
            };
            groups(&live.iter().zip(0..).map(pack).collect::<Vec<_>>()).iter().map(Vec::len).collect()
        };
        let half = COMMIT_CHUNKS as u64 / 2;
        assert_eq!(sizes(&[half, half, 1, 4 * half, 1]), [2, 1, 1, 1]);
        assert_eq!(sizes(&[1; GARBAGE_PACKS_MAX + 1]), [GARBAGE_PACKS_MAX, 1]);
    }
}
