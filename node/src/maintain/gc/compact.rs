//! Compaction: copies the live chunks of sparse packs into new packs. Chunks stay encrypted and
//! keep their ordinals, so no keys are needed. The old packs then become ordinary garbage, whose
//! collection waits for readers and sessions.
//!
//! The leader plans each new pack here, and charges it to the budgets of repair. `dispatch` then has the
//! node for which it costs least `copy` the chunks. Compaction is never urgent, so it waits for unreachable
//! nodes if a new pack would be placed worse without them.

use super::copy::{Order, Source, bytes_of};
pub(crate) use super::dispatch::STORE_TIMEOUT_PASSES;
use super::dispatch::{Emptied, Job, POLL, Running, lacks_unreachable_nodes};
use crate::catalogue::{LiveSet, PackUse, RepoUse, View};
use crate::maintain::budgets::{BudgetExceeded, Budgets, Traffic};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::repair::status::Repairs;
use crate::plan::concurrency::compactions_at_once;
use crate::plan::recoding::{Recoder, cheapest};
use crate::store::compactions::{Purpose, Task};
use crate::worker::WorkFailed;
use farshore_core::catalogue::{ChunkRecord, ChunkSpan, Command, PackKind, PackRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::health::ReadPenalty;
use farshore_core::host::random;
use farshore_core::id::{ChunkId, NodeId, PackNo, RepoId};
use farshore_core::limits::{
    COMMIT_CHUNKS, COMPACTIONS_IN_FLIGHT_MAX, COMPACTIONS_PER_ROUND, GARBAGE_PACKS_MAX, PACK_BYTES_DEFAULT,
    PACK_BYTES_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::pack::TRAILER_BYTES;
use farshore_core::placement::{Candidate, candidates};
use farshore_core::policy::{self, Policy};
use farshore_core::scatter::layout::{Handicap, Layout};
use farshore_core::scatter::narrower_scheme;
use farshore_core::shard::file_len;
use farshore_core::topology::{NodeRecord, Region};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Free bytes of each node that has reported them.
pub(super) type FreeSpace = BTreeMap<NodeId, u64>;

/// Compacts packs on behalf of one round of garbage collection.
pub(crate) struct Compactor<'a> {
    pub ctx: &'a Arc<NodeContext>,
    pub health: &'a FailureDetector,
    pub requests: &'a GcRequests,
    /// Compaction shares the budgets and the traffic counters of repair.
    pub repairs: &'a Repairs,
    /// Whether the packs are only narrow or small. Nobody waits for those.
    pub is_widening: bool,
    /// Whether an operator has asked for this round, which therefore does not back off.
    pub is_requested: bool,
}

/// What a new pack is planned from. Compaction may run for hours, so each gets a new one.
struct Situation {
    view: View,
    policy: Policy,
    nodes: Vec<NodeRecord>,
    upkeep: Upkeep,
    free: FreeSpace,
    /// The policy's scheme on these nodes.
    scheme: Scheme,
}

impl Compactor<'_> {
    /// Compacts some of these packs: a few before `until`, and more before `extended_until` while
    /// no request is queued. Returns how many were compacted; for the background pass, those left `running`
    /// count as one. The next round finds the others again.
    pub(crate) async fn run(
        &self,
        running: &mut Running,
        of: &RepoUse,
        sparse: &[PackUse],
        extended_until: Instant,
        until: Instant,
    ) -> Result<u64, WorkFailed> {
        let task = (of.repo, if self.is_widening { Purpose::Widening } else { Purpose::Compaction });
        let attempts = &self.ctx.store.compactions;
        attempts.unfinished().remove(&task);
        let waiting = Vec::from_iter(sparse.iter().filter(|pack| !running.is_copying(pack.no)).cloned());
        let mut groups = groups(&waiting);
        // Start at a random group, so that groups that always fail do not starve the others.
        let first = u32::from_le_bytes(random(self.ctx.host.entropy.as_ref())) as usize % groups.len().max(1);
        groups.rotate_left(first);
        let mut tally = Tally { task, emptied: 0, started: 0, skipped: 0, failed: 0 };
        let mut at_once = 1;
        let mut is_out_of_time = false;
        for group in groups {
            at_once = self.at_once(&self.ctx.view()?)?;
            while running.len() >= at_once {
                tally.note(running.next().await);
            }
            // The attempts that are running have been charged, but have not failed.
            let may_pause = tally.failed > 0 || (!running.has(task) && !self.is_requested);
            let is_over = self.ctx.leading().is_none()
                || (may_pause && attempts.is_paused(task, self.ctx.host.clock.now_ms())?)
                || (self.is_widening && tally.skipped >= COMPACTIONS_PER_ROUND)
                || tally.failed >= COMPACTIONS_PER_ROUND;
            // A round's quota grows with the concurrency.
            let done = tally.started.saturating_sub(tally.failed) / at_once;
            is_out_of_time =
                !is_over && !may_continue(done, self.requests.has_waiting(), extended_until, until);
            if is_over || is_out_of_time {
                break;
            }
            let Some(now) = self.situation(of.repo)? else { break };
            let sources = sources(&now, of, &group)?;
            if sources.is_empty() {
                tally.skipped += 1;
                continue;
            }
            let Some(job) = self.admit(running, task, now, sources).await? else { break };
            if mutant(Mutant::RecodeDropsFirst) && of.recoding.is_some() {
                self.ctx.propose_leading(Command::CondemnPacks { packs: group.clone() }).await?;
                drop_at_once(self.ctx, of.repo, &group).await?;
            }
            while running.load(job.worker).0 >= COMPACTIONS_IN_FLIGHT_MAX {
                tally.note(running.next().await);
            }
            tally.started += 1;
            running.start(job);
        }
        // The background pass goes on to the next repository, which may have only a pack or two as well.
        // A request that has packs left is repeated, and waiting for the slowest node would idle the others.
        while ((self.is_requested && !is_out_of_time) || at_once == 1) && running.has(task) {
            tally.note(running.next().await);
        }
        Ok(tally.emptied + u64::from(!self.is_requested && running.has(task)))
    }

    /// The nodes that may copy chunks. Those on the leader's own machine would share its line and its memory.
    fn workers<'n>(&self, nodes: &'n [NodeRecord]) -> Vec<&'n NodeRecord> {
        let own = &self.ctx.own;
        let host = |node: &NodeRecord| node.addr.rsplit_once(':').map(|(host, _)| host.to_owned());
        let may_help = |node: &NodeRecord| {
            let is_beside = self.ctx.timing.wait_for_export && host(node) == host(own);
            node.takes_shards() && self.ctx.peer_health.readable(node.id) && !is_beside
        };
        let is_alone = !nodes.iter().any(|node| node.id != own.id && may_help(node));
        let is_leader = |node: &NodeRecord| node.id == own.id && (is_alone || node.takes_shards());
        nodes.iter().filter(|node| is_leader(node) || may_help(node)).collect()
    }

    fn at_once(&self, view: &View) -> Result<usize, WorkFailed> {
        let workers = self.workers(&view.nodes()?).len();
        Ok(compactions_at_once(workers, self.repairs.get().running > 0))
    }

    /// `None` if the repository is gone, or if compaction must wait for nodes.
    fn situation(&self, repo: RepoId) -> Result<Option<Situation>, WorkFailed> {
        let view = self.ctx.view()?;
        let Some(policy) = view.repo(repo)?.map(|repo| repo.policy) else { return Ok(None) };
        let nodes = view.nodes()?;
        let is_unreachable = |id| self.ctx.peer_health.read_penalty(id) == ReadPenalty::Unreachable;
        if lacks_unreachable_nodes(&policy, &nodes, is_unreachable) {
            tracing::debug!(%repo, "compaction postponed until unreachable nodes return");
            return Ok(None);
        }
        let Ok(scheme) = policy::compile(&policy, &nodes) else {
            tracing::debug!(%repo, "compaction postponed until the nodes allow the policy");
            return Ok(None);
        };
        let free = self.health.free_space(self.ctx, Instant::now())?;
        Ok(Some(Situation { upkeep: view.upkeep()?, view, policy, nodes, free, scheme }))
    }

    /// Chooses the worker, and charges the budgets. If a daily limit is too low, it tries fewer sources.
    async fn admit(
        &self,
        running: &Running,
        task: Task,
        now: Situation,
        sources: Vec<Source>,
    ) -> Result<Option<Job>, WorkFailed> {
        let mut order = self.order(&now, sources);
        let attempts = &self.ctx.store.compactions;
        let (worker, expected) = loop {
            let Some((worker, expected)) = self.choose_worker(running, &now, &order) else { return Ok(None) };
            match self.charge(&now.upkeep, &expected).await {
                Ok(()) => break (worker, expected),
                Err(exceeded) if exceeded.is_short() || order.sources.len() == 1 => {
                    attempts.held().insert(task, describe_wait(&exceeded, &now.upkeep, &expected));
                    return Ok(None);
                }
                Err(_) => order.sources.truncate(order.sources.len() / 2),
            }
        };
        attempts.held().remove(&task);
        attempts.charge(task, pack_len(&order.sources), self.ctx.host.clock.now_ms())?;
        Ok(Some(Job {
            ctx: self.ctx.clone(),
            health: self.health.clone(),
            repairs: self.repairs.clone(),
            task,
            policy: now.policy,
            nodes: now.nodes,
            order,
            worker,
            expected,
        }))
    }

    /// Lays out the new pack as a backup would.
    fn order(&self, now: &Situation, sources: Vec<Source>) -> Order {
        let Situation { policy, nodes, free, .. } = now;
        let len = pack_len(&sources);
        let salt = u32::from_le_bytes(random(self.ctx.host.entropy.as_ref()));
        let draw = if sources[0].0.kind == PackKind::Tree { 0 } else { salt };
        let sized = |node: &NodeRecord| {
            let used = self.health.of(node.id, node.state, Instant::now()).load.map(|load| load.used);
            let size = used.zip(free.get(&node.id)).map(|(used, free)| used + free).filter(|size| *size > 0);
            NodeRecord { capacity: size.unwrap_or(node.capacity), ..node.clone() }
        };
        let full = free.iter().filter(|(_, free)| **free < len).map(|(node, _)| (*node, Handicap::Full));
        let sized = Vec::from_iter(nodes.iter().map(sized));
        let layout = Layout::choose(policy, now.scheme, &sized, &full.collect(), draw).unwrap_or_else(|| {
            Layout::new(scheme_for(policy, nodes, free, now.scheme, len), candidates(nodes))
        });
        let weighted = |chosen: &Candidate| {
            Some(NodeRecord {
                capacity: chosen.capacity,
                ..nodes.iter().find(|node| node.id == chosen.id)?.clone()
            })
        };
        let candidates = layout.candidates.iter().filter_map(weighted).collect();
        Order { sources, salt, scheme: layout.scheme, per_node: policy.per_node(layout.scheme), candidates }
    }

    /// The node for which the order costs least, and its traffic. The leader has other work, so it comes last.
    fn choose_worker(&self, running: &Running, now: &Situation, order: &Order) -> Option<(NodeId, Traffic)> {
        let Situation { nodes, upkeep, .. } = now;
        let leader = self.ctx.own.id;
        let packs =
            Vec::from_iter(order.sources.iter().map(|(pack, chunks)| (pack, bytes_of(chunks) as u64)));
        let targets = Vec::from_iter(order.candidates.iter().map(Candidate::from));
        let links_from =
            |home: &Region| Recoder { home, nodes, upkeep }.links(&packs, order.scheme, &targets);
        let load = |node| {
            let (jobs, turn) = running.load(node);
            (jobs, node == leader, turn)
        };
        let (worker, links) = cheapest(&self.workers(nodes), upkeep, links_from, load)?;
        // Each target writes one shard, so the leader's rate budget stands for theirs.
        Some((
            worker.id,
            Traffic { to: leader, bytes: order.scheme.shard_len(pack_len(&order.sources)), links },
        ))
    }

    /// It waits a while for a rate, but not for the next day.
    async fn charge(&self, limits: &Upkeep, traffic: &Traffic) -> Result<(), BudgetExceeded> {
        if mutant(Mutant::CompactUnpaid) {
            self.ctx.budgets.lock().charge(traffic);
            return Ok(());
        }
        let until = Instant::now() + self.ctx.timing.collect_every;
        while let Err(exceeded) = self.ctx.budgets.admit(limits, traffic) {
            if !exceeded.is_short() || Instant::now() >= until || self.requests.has_waiting() {
                return Err(exceeded);
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// Says so if waiting for the next day would not help.
fn describe_wait(exceeded: &BudgetExceeded, limits: &Upkeep, traffic: &Traffic) -> String {
    let mut new_day = Budgets::new(Instant::now());
    new_day.limit(limits.clone(), Instant::now());
    match new_day.check_day(traffic) {
        Ok(()) => exceeded.to_string(),
        Err(never) => format!("{never}, and one pack needs more than a whole day's"),
    }
}

/// The live chunks of as many of these packs as fit into one new pack. Chunks that have become live since
/// the scan stay in their old pack.
fn sources(now: &Situation, of: &RepoUse, group: &[PackNo]) -> Result<Vec<Source>, WorkFailed> {
    let Situation { view, policy, nodes, free, scheme, .. } = now;
    let counts = |id| nodes.iter().any(|node| node.id == id && node.state.counts());
    let mut sources = Vec::new();
    let mut copied = LiveSet::default();
    let mut len = 0;
    for no in group {
        let Some(pack) = view.pack(*no)?.filter(|pack| !pack.stripe.is_lost(counts)) else { continue };
        let needed = live_chunks(view, of, &pack)?;
        let span = |(id, chunk): &(ChunkId, ChunkRecord)| ChunkSpan {
            id: *id,
            offset: chunk.offset,
            len: chunk.len,
        };
        let chunks = Vec::from_iter(needed.iter().map(span));
        let longer = len + bytes_of(&chunks);
        // A pack of maximum size may not fit once it has a different chunk table.
        let fits = longer + TRAILER_BYTES <= if len == 0 { PACK_BYTES_MAX } else { PACK_BYTES_DEFAULT };
        if chunks.is_empty() || !fits || needed.iter().any(|(_, chunk)| copied.contains(chunk.ordinal)) {
            continue;
        }
        // The shards of a failed attempt would take the remaining space until they are swept.
        if !has_space(policy, nodes, free, *scheme, (longer + TRAILER_BYTES) as u64) {
            tracing::debug!(pack = no.0, "too little free space to copy the pack");
            continue;
        }
        len = longer;
        copied.put(&view.ordinals_of(&pack)?);
        sources.push((view.with_suspects(pack)?, chunks));
    }
    Ok(sources)
}

fn pack_len(sources: &[Source]) -> u64 {
    sources.iter().map(|(_, chunks)| bytes_of(chunks) as u64).sum()
}

/// The results of a round's compactions so far.
struct Tally {
    task: Task,
    /// Old packs whose live chunks were copied.
    emptied: u64,
    started: usize,
    /// Groups of which no pack can be copied now.
    skipped: usize,
    failed: usize,
}

impl Tally {
    fn note(&mut self, ended: Option<(Task, Emptied)>) {
        match ended.filter(|(task, _)| *task == self.task).map(|(_, emptied)| emptied) {
            None => {}
            Some(Ok(0)) => self.skipped += 1,
            Some(Ok(packs)) => self.emptied += packs,
            // Repair comes first. The next round plans these packs again.
            Some(Err(_)) => self.failed += 1,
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
        let of_kind = sparse.iter().filter(|p| tree == (p.kind == PackKind::Tree));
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
    use farshore_core::topology::NodeState;
    use std::time::Duration;

    /// An operator must not wait for extra compactions that start after the request.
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
