//! Runs the leader's compactions: sends each order to its node, claims, verifies and commits the new pack, and
//! settles its traffic. They run beside each other and beside the scans of further repositories.

use super::copy::{self, Order, REPORT_EVERY};
use crate::maintain::budgets::Traffic;
use crate::maintain::claim::{self, Claims};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::read_back::read_back_all;
use crate::maintain::repair::status::Repairs;
use crate::plan::recoding::Links;
use crate::store::compactions::{Purpose, Task};
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, PackCommit, Reply, StripeRecord};
use farshore_core::host::task::Owned;
use farshore_core::id::{NodeId, PackNo, RepoId, StripeId};
use farshore_core::limits::SHARD_STALL_MS;
use farshore_core::peer::ShardError;
use farshore_core::placement::{Level, assign, candidates, level_of};
use farshore_core::policy::{self, Policy};
use farshore_core::scatter::floor_holds;
use farshore_core::topology::NodeRecord;
use farshore_proto::channel;
use farshore_proto::status::ApiError;
use farshore_proto::wire::CopyState;
use futures_util::future::select_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long the claim of a new pack lasts unless it is renewed, in garbage collection intervals.
pub(crate) const STORE_TIMEOUT_PASSES: u32 = 5;

/// How often a wait checks a rate budget, or the heartbeats.
pub(super) const POLL: Duration = Duration::from_millis(200);

/// The number of old packs whose live chunks were copied. 0 if stores have refused the new one.
pub(super) type Emptied = Result<u64, WorkFailed>;

/// The compactions under way. Dropping it cancels them.
#[derive(Default)]
pub(crate) struct Running {
    jobs: Vec<Started>,
    /// When each node last got one, as a count of all.
    turns: BTreeMap<NodeId, u64>,
    started: u64,
}

struct Started {
    task: Task,
    worker: NodeId,
    from: Vec<PackNo>,
    result: oneshot::Receiver<Emptied>,
    _owned: Owned,
}

impl Running {
    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn has(&self, task: Task) -> bool {
        self.jobs.iter().any(|job| job.task == task)
    }

    pub(super) fn has_any_of(&self, repo: RepoId) -> bool {
        self.jobs.iter().any(|job| job.task.0 == repo)
    }

    pub(super) fn is_copying(&self, pack: PackNo) -> bool {
        self.jobs.iter().any(|job| job.from.contains(&pack))
    }

    /// How many this node runs, and when it last got one.
    pub(super) fn load(&self, node: NodeId) -> (usize, u64) {
        let running = self.jobs.iter().filter(|job| job.worker == node).count();
        (running, self.turns.get(&node).copied().unwrap_or(0))
    }

    pub(super) fn start(&mut self, job: Job) {
        let (send, result) = oneshot::channel();
        let Job { task, worker, .. } = job;
        self.started += 1;
        self.turns.insert(worker, self.started);
        let from = job.order.sources.iter().map(|(pack, _)| pack.no).collect();
        let owned = Owned::spawn(async move { _ = send.send(job.run().await) });
        self.jobs.push(Started { task, worker, from, result, _owned: owned });
    }

    /// Waits for one to end. `None` if none runs.
    pub(super) async fn next(&mut self) -> Option<(Task, Emptied)> {
        self.jobs.first()?;
        let (emptied, at, _) = select_all(self.jobs.iter_mut().map(|job| &mut job.result)).await;
        let task = self.jobs.remove(at).task;
        Some((task, emptied.unwrap_or_else(|_| Err(WorkFailed("panicked; see the node's log".into())))))
    }

    /// Waits for all.
    pub(crate) async fn finish(&mut self) {
        while self.next().await.is_some() {}
    }
}

/// One compaction, which the budgets have admitted.
pub(super) struct Job {
    pub ctx: Arc<NodeContext>,
    pub health: FailureDetector,
    pub repairs: Repairs,
    pub task: Task,
    pub policy: Policy,
    pub nodes: Vec<NodeRecord>,
    pub order: Order,
    pub worker: NodeId,
    /// What the budgets were charged.
    pub expected: Traffic,
}

impl Job {
    async fn run(self) -> Emptied {
        let state = watch::Sender::new(CopyState::default());
        let emptied = self.compact(&state).await;
        self.settle(&state.borrow());
        let attempts = &self.ctx.store.compactions;
        match &emptied {
            Ok(0) => {}
            Ok(_) => attempts.note_success(self.task)?,
            Err(error) => {
                tracing::warn!(worker = %self.worker, %error, "packs not compacted");
                attempts.note_failure(self.task, &error.0, self.ctx.host.clock.now_ms())?;
            }
        }
        emptied
    }

    async fn compact(&self, state: &watch::Sender<CopyState>) -> Emptied {
        let ctx = &self.ctx;
        self.check_stores_can_be_read().await?;
        let mut copied = Box::pin(self.copy(state));
        let mut states = state.subscribe();
        let encoded = async {
            states.wait_for(|state| !state.stripe.is_empty()).await.map(|state| state.stripe.clone())
        };
        let stripe = tokio::select! {
            biased;
            Ok(stripe) = encoded => StripeId::from_slice(&stripe).map_err(ApiError::from)?,
            copied = &mut copied => return copied.and(Err(failure(&state.borrow()))),
        };
        let stored = async {
            copied.await?;
            self.accept(stripe, state).await
        };
        let term = ctx.timing.collect_every * STORE_TIMEOUT_PASSES;
        let Some(pack) = Claims::hold_one(ctx, stripe, term, stored).await?? else { return Ok(0) };
        let from = Vec::from_iter(self.order.sources.iter().map(|(pack, _)| pack.no));
        let emptied = from.len() as u64;
        let (repo, _) = self.task;
        match ctx.propose_leading(Command::CompactPacks { repo, pack: Box::new(pack), from }).await? {
            Reply::PacksCommitted { .. } => Ok(emptied),
            reply => Err(WorkFailed(format!("unexpected reply from the catalogue: {reply:?}"))),
        }
    }

    /// A store that takes writes but refuses reads would fail the read-back, after all the traffic.
    async fn check_stores_can_be_read(&self) -> Result<(), WorkFailed> {
        let own = self.ctx.store.refused();
        let peers = self.ctx.facts_of_peers().await?.into_iter();
        let refusals = peers.map(|facts| (facts.refused_reads, facts.refused_writes));
        for refused in refusals.chain([(own.reads, own.writes)]) {
            if let (Some(why), None) = refused {
                return Err(WorkFailed(format!("a store refuses reads: {why}")));
            }
        }
        Ok(())
    }

    /// Returns the new pack if it is strong enough and reads back, and otherwise abandons it. `None` if stores have
    /// refused it. The leader has it read, because the worker may run a release that does not.
    async fn accept(
        &self,
        id: StripeId,
        state: &watch::Sender<CopyState>,
    ) -> Result<Option<PackCommit>, WorkFailed> {
        let last = state.borrow().clone();
        let pack = PackCommit::try_from(last.pack.clone().ok_or_else(|| failure(&last))?)?;
        if let Some(why) = self.find_weakness(&pack, &last) {
            claim::abandon(&self.ctx, id, &pack.shards).await?;
            if self.is_due_to_refusal(&last).await {
                return Ok(None);
            }
            let cause = last.error.map(|error| format!(": {error}")).unwrap_or_default();
            return Err(WorkFailed(format!("{why}{cause}")));
        }
        let PackCommit { scheme, shard_len, .. } = pack;
        let stripe = StripeRecord { id, scheme, shard_len, generation: 0, shards: pack.shards.clone() };
        let (repo, _) = self.task;
        if let Err(why) = read_back_all(&self.ctx, repo, &stripe).await {
            claim::abandon(&self.ctx, id, &pack.shards).await?;
            return Err(why);
        }
        Ok(Some(pack))
    }

    /// Has the worker run the order, and keeps its `state` current.
    async fn copy(&self, state: &watch::Sender<CopyState>) -> Result<(), WorkFailed> {
        let report = |new| _ = state.send_replace(new);
        if self.worker == self.ctx.own.id {
            return copy::run(&self.ctx, &self.order, report).await.map(report);
        }
        Ok(self.call(report).await.map_err(|why| ShardError::Unreachable(self.worker, why)).inspect_err(
            // The next order then goes to another node.
            |error| self.ctx.peer_health.record_failure(self.worker, error),
        )?)
    }

    async fn call(&self, report: impl Fn(CopyState)) -> Result<(), String> {
        let limit = REPORT_EVERY + Duration::from_millis(SHARD_STALL_MS);
        let silent = |_| "it has stopped reporting its compaction".to_owned();
        let failed = |status| ApiError::from_status(status).to_string();
        let mut client = channel::compaction(self.ctx.peers.channel(self.worker).ok_or("it has no address")?);
        let begun = timeout(limit, client.copy_chunks(self.order.to_wire())).await.map_err(silent)?;
        let mut states = begun.map_err(failed)?.into_inner();
        while let Some(state) = timeout(limit, states.message()).await.map_err(silent)?.map_err(failed)? {
            report(state);
        }
        Ok(())
    }

    /// Charges the traffic that the worker has counted. One that was cut off may have sent all that was expected.
    fn settle(&self, state: &CopyState) {
        let is_over = state.pack.is_some() || state.error.is_some();
        let mut links = if is_over { Links::new() } else { self.expected.links.clone() };
        for counted in &state.links {
            if let (Ok(from), Ok(to)) = (counted.from.parse(), counted.to.parse()) {
                let bytes = links.entry((from, to)).or_default();
                *bytes = counted.bytes.max(*bytes);
            }
        }
        self.repairs.record_compaction(&self.expected, Traffic { links, ..self.expected });
    }

    /// Why a new pack must not replace the old ones, if it must not.
    fn find_weakness(&self, pack: &PackCommit, state: &CopyState) -> Option<&'static str> {
        let region = |id| self.nodes.iter().find(|node| node.id == id).map(|node| &node.region);
        let holders = Option::<Vec<NodeId>>::from_iter(pack.shards.iter().map(|shard| shard.node));
        let level = holders.map_or(Level::Doubled, |holders| level_of(pack.scheme, holders, region));
        let is_unreachable = |id: NodeId| state.unreachable.contains(&id.0);
        let (_, purpose) = self.task;
        // A full node is no reason to wait: compaction frees space on it.
        let is_selective = self.order.candidates.len() < candidates(&self.nodes).len();
        let needs_space = state.has_full_nodes && purpose != Purpose::Widening && !is_selective;
        if !floor_holds(&pack.shards, pack.scheme, self.policy.floor_nodes) {
            Some("too few nodes took shards of the new pack")
        } else if level > Level::Full && lacks_unreachable_nodes(&self.policy, &self.nodes, is_unreachable) {
            Some("nodes became unreachable")
        } else if level > Level::Shared && !needs_space {
            Some("the new pack would survive fewer losses than the old ones")
        } else {
            None
        }
    }

    /// Whether the next heartbeats show that the nodes which failed take no writes. Their stores report that and
    /// retest it, so it is no failure of compaction, whose pause would outlast the refusal.
    async fn is_due_to_refusal(&self, state: &CopyState) -> bool {
        if state.refusing.is_empty() {
            return false;
        }
        let is_heard = || state.refusing.iter().all(|node| self.health.is_unwritable(NodeId(*node)));
        let until = Instant::now() + 2 * self.ctx.timing.heartbeat;
        while !is_heard() && Instant::now() < until {
            sleep(POLL).await;
        }
        is_heard()
    }
}

fn failure(state: &CopyState) -> WorkFailed {
    WorkFailed(state.error.clone().unwrap_or_else(|| "the node has ended its compaction too early".into()))
}

/// Whether a new pack would be placed below full spread because nodes are temporarily unreachable.
/// The scheme counts those nodes too, so they are the only possible cause. A well-placed pack must
/// not be replaced by such a pack, which a permanent loss would hit harder.
pub(super) fn lacks_unreachable_nodes(
    policy: &Policy,
    nodes: &[NodeRecord],
    is_unreachable: impl Fn(NodeId) -> bool,
) -> bool {
    let Ok(scheme) = policy::compile(policy, nodes) else { return false };
    let mut answering = candidates(nodes);
    answering.retain(|node| !is_unreachable(node.id));
    assign(StripeId([0; 16]), scheme, 1, &answering, &[], &|_, _| false).level > Level::Full
}
