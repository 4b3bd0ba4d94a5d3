//! Records the calls between clients and the catalogue. It also injects network faults: it
//! duplicates, replays and stalls calls.
//!
//! The history is bounded. When it is full, recording stops, and calls in flight stay unanswered.

use super::call::{Answer, Call, Op, Origin};
use super::catalogue::UNDATED;
use super::search::Timed;
use super::{LinearReport, check};
use crate::entropy::Rng;
use crate::event;
use crate::net::Label;
use crate::plan::ClientCall;
use crate::world::{Violation, World};
use async_trait::async_trait;
use farshore_client::Result;
use farshore_client::api::*;
use farshore_core::catalogue::command::{PackCommitted, Revision};
use farshore_core::catalogue::{PackCommit, RepoChange, RepoRecord, RepoSettings, SnapshotRecord};
use farshore_core::host::task;
use farshore_core::id::{ChunkId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, SnapshotId};
use farshore_core::limits::SESSION_LEASE_MS;
use farshore_core::topology::{Name, NodeRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The maximum number of operations in a history.
const OPERATIONS_MAX: usize = 20_000;
/// The maximum number of chunk ids in a history.
const IDS_MAX: usize = 1_000_000;
/// A replay is delayed by 2^n ms, with n below this bound: about a minute at most.
const REPLAY_POWERS: u64 = 17;

/// The catalogue calls of all clients in a simulation. Clones share the state.
#[derive(Clone)]
pub struct History(Arc<Inner>);

struct Inner {
    world: World,
    log: Mutex<Log>,
}

struct Log {
    rng: Rng,
    lease: Duration,
    /// One write in this many is duplicated or replayed; 0 means never.
    repeat_one_in: u64,
    events: u64,
    ops: Vec<Timed<Op>>,
    weight: usize,
    skipped: u64,
    repeated: Repeated,
    holds: BTreeMap<Label, Hold>,
}

/// A stall of one client's calls.
struct Hold {
    from: ClientCall,
    duration: Duration,
    /// The end of the stall in virtual microseconds, once it has started.
    until_us: Option<u64>,
}

/// A use of a session, for checks that ignore responses.
#[derive(Clone, Debug)]
pub enum SessionCall {
    /// A client opened a session under an id that it generated.
    Open(SessionId, Label),
    /// A snapshot commit was sent in the session.
    Offer(SessionId, Arc<SnapshotRecord>),
}

/// Counts of the writes that the network repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Repeated {
    /// Copies sent concurrently with the original.
    pub duplicates: u64,
    /// Copies sent later.
    pub replays: u64,
}

impl History {
    /// Creates an empty history that repeats no calls.
    pub fn new(world: World) -> Self {
        let log = Log {
            rng: Rng::new(world.seed(), 0x4c49),
            lease: Duration::from_millis(SESSION_LEASE_MS),
            repeat_one_in: 0,
            events: 0,
            ops: Vec::new(),
            weight: 0,
            skipped: 0,
            repeated: Repeated::default(),
            holds: BTreeMap::new(),
        };
        History(Arc::new(Inner { world, log: Mutex::new(log) }))
    }

    /// Duplicates or replays one write in `one_in` from now on; 0 turns that off. Replays already
    /// scheduled are still sent.
    pub fn set_repeat(&self, one_in: u64) {
        self.log().repeat_one_in = one_in;
    }

    /// Sets the session lease, if the nodes do not use the default.
    pub fn set_lease(&self, lease: Duration) {
        self.log().lease = lease;
    }

    /// The numbers of duplicates and replays so far.
    pub fn repeated(&self) -> Repeated {
        self.log().repeated
    }

    /// Stalls a client for `duration`, starting at its next call of the kind `from`. If `from` is a
    /// renewal, only renewals stall.
    pub fn hold(&self, client: Label, from: ClientCall, duration: Duration) {
        self.log().holds.insert(client, Hold { from, duration, until_us: None });
    }

    /// Whether a client was stalled at or after `since_us`.
    pub fn was_held(&self, client: Label, since_us: u64) -> bool {
        let until_us = self.log().holds.get(&client).and_then(|hold| hold.until_us);
        until_us.is_some_and(|until| until >= since_us)
    }

    /// Whether any client is stalled now.
    pub fn is_anybody_held(&self) -> bool {
        let now_us = self.0.world.now_us();
        self.log().holds.values().any(|hold| hold.until_us.is_some_and(|until| until > now_us))
    }

    /// Cancels the stalls that have not started.
    pub fn hold_no_more(&self) {
        self.log().holds.retain(|_, hold| hold.until_us.is_some());
    }

    /// The end of the stall that applies to a call starting now, if any.
    fn held_until(&self, client: Label, call: &Call) -> Option<u64> {
        let now_us = self.0.world.now_us();
        let kind = call.kind()?;
        let mut log = self.log();
        let hold = log.holds.get_mut(&client)?;
        if hold.until_us.is_none() && hold.from == kind {
            hold.until_us = Some(now_us + hold.duration.as_micros() as u64);
        }
        let concerned = hold.from != ClientCall::RenewSession || kind == ClientCall::RenewSession;
        hold.until_us.filter(|until| concerned && *until > now_us)
    }

    /// Wraps `api` so that this client's calls are recorded.
    pub fn wrap(&self, api: Arc<dyn CatalogueApi>, client: Label) -> Arc<dyn CatalogueApi> {
        Arc::new(Recorder { api, history: self.clone(), client })
    }

    /// Checks that the history so far is linearizable. A violation shows a minimised
    /// counterexample.
    pub fn check(&self) -> Result<LinearReport, Violation> {
        self.check_with(true)
    }

    /// Ignores commit times unless `dated`. The correction of a wrong clock changes them.
    pub(crate) fn check_with(&self, dated: bool) -> Result<LinearReport, Violation> {
        let (mut ops, lease, skipped) = {
            let log = self.log();
            (log.ops.clone(), log.lease, log.skipped)
        };
        if !dated {
            for timed in ops.iter_mut() {
                match &mut timed.op.answer {
                    Some(Answer::SnapshotCommitted(at)) => *at = UNDATED,
                    Some(Answer::Snapshots(page)) => {
                        page.snapshots.iter_mut().for_each(|row| row.committed_ms = UNDATED)
                    }
                    _ => {}
                }
            }
        }
        check(ops, lease).map(|report| LinearReport { skipped, ..report })
    }

    /// Whether clients committed all of these packs. Packs that nodes have re-encoded result from
    /// no client call, so the specification cannot explain them.
    pub fn has_offered<'a>(&self, mut packs: impl Iterator<Item = &'a PackId>) -> bool {
        let log = self.log();
        let offered = log.ops.iter().filter_map(|Timed { op, .. }| match &op.call {
            Call::CommitPacks { packs, .. } => Some(packs.iter().map(|pack| pack.id)),
            _ => None,
        });
        let offered: BTreeSet<PackId> = offered.flatten().collect();
        packs.all(|pack| offered.contains(pack))
    }

    /// Returns the session calls from position `from` on, and the position to continue from.
    pub fn session_calls(&self, from: usize) -> (Vec<SessionCall>, usize) {
        let log = self.log();
        let ops = log.ops.get(from..).unwrap_or_default();
        let reported = ops.iter().filter_map(|Timed { op, .. }| match (&op.call, op.origin) {
            (Call::OpenSession { session, .. }, Origin::Client) => {
                Some(SessionCall::Open(*session, op.client))
            }
            (Call::CommitSnapshot { session, snapshot, .. }, _) => {
                Some(SessionCall::Offer(*session, snapshot.clone()))
            }
            _ => None,
        });
        (reported.collect(), log.ops.len())
    }

    fn begin(&self, client: Label, call: Call, origin: Origin) -> Pending {
        let now_us = self.0.world.now_us();
        let mut log = self.log();
        log.weight += call.weight();
        let full = log.skipped > 0 || log.ops.len() >= OPERATIONS_MAX || log.weight > IDS_MAX;
        let at = (!full).then_some(log.ops.len());
        if full {
            log.skipped += 1;
        } else {
            let began = log.next_rank();
            let op = Op { client, at_us: (now_us, None), call, answer: None, origin, met_reset: false };
            log.ops.push(Timed { began, ended: None, op });
        }
        Pending { history: self.clone(), at, resets: self.0.world.resets() }
    }

    /// Decides at random whether to duplicate or replay a write, and after what delay.
    fn draw_repeat(&self) -> Option<(Origin, Duration)> {
        let mut log = self.log();
        let one_in = log.repeat_one_in;
        if !log.rng.one_in(one_in) {
            return None;
        }
        if log.rng.one_in(2) {
            log.repeated.duplicates += 1;
            return Some((Origin::Duplicate, Duration::ZERO));
        }
        log.repeated.replays += 1;
        let power = log.rng.below(REPLAY_POWERS);
        Some((Origin::Replay, Duration::from_millis(1 << power)))
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.0.log.lock().expect("lock poisoned")
    }
}

impl Log {
    fn next_rank(&mut self) -> u64 {
        self.events += 1;
        self.events
    }
}

/// A call in flight. It stays unanswered if its client dies or gives up.
struct Pending {
    history: History,
    at: Option<usize>,
    /// The network's resets before the call.
    resets: u64,
}

impl Pending {
    fn end(self, answer: Option<Answer>) {
        let (Some(at), Some(answer)) = (self.at, answer) else { return };
        let now_us = self.history.0.world.now_us();
        let mut log = self.history.log();
        // Once the history is full, a response may reflect calls that were not recorded.
        if log.skipped > 0 {
            return;
        }
        let rank = log.next_rank();
        if let Some(timed) = log.ops.get_mut(at) {
            timed.ended = Some(rank);
            timed.op.at_us.1 = Some(now_us);
            timed.op.answer = Some(answer);
            timed.op.met_reset = self.history.0.world.resets() > self.resets;
        }
    }
}

struct Recorder {
    api: Arc<dyn CatalogueApi>,
    history: History,
    client: Label,
}

impl Recorder {
    async fn begin(&self, call: Call) -> Pending {
        let held_until = self.history.held_until(self.client, &call);
        if call.changes()
            && !call.sets_policy()
            && let Some((origin, after)) = self.history.draw_repeat()
        {
            self.repeat(call.clone(), origin, after);
        }
        let said = held_until.map(|_| call.to_string());
        let pending = self.history.begin(self.client, call, Origin::Client);
        if let (Some(until), Some(call)) = (held_until, said) {
            let world = &self.history.0.world;
            event!(world, self.client, "held until {until}: {call}");
            tokio::time::sleep_until(world.instant(until)).await;
        }
        pending
    }

    /// Sends a copy of a write in the background. Its response goes only into the history.
    fn repeat(&self, call: Call, origin: Origin, after: Duration) {
        let api = self.api.clone();
        let history = self.history.clone();
        let client = self.client;
        event!(history.0.world, client, "{origin:?} after {} ms of {call}", after.as_millis());
        task::spawn(async move {
            tokio::time::sleep(after).await;
            let pending = history.begin(client, call.clone(), origin);
            pending.end(call.send(api.as_ref()).await);
        });
    }
}

#[async_trait]
impl CatalogueApi for Recorder {
    async fn topology(&self) -> Result<Topology> {
        self.api.topology().await
    }

    async fn create_repository(&self, repo: RepoRecord) -> Result<RepoRecord> {
        let pending = self.begin(Call::CreateRepository { repo: Arc::new(repo.clone()) }).await;
        let result = self.api.create_repository(repo).await;
        pending.end(Answer::of_awaited(&result, |repo| Answer::Repository(Arc::new(repo.clone()))));
        result
    }

    async fn get_repository(&self, name: &Name) -> Result<RepoRecord> {
        let pending = self.begin(Call::GetRepository { name: name.clone() }).await;
        let result = self.api.get_repository(name).await;
        pending.end(Answer::of(&result, |repo| Answer::Repository(Arc::new(repo.clone()))));
        result
    }

    async fn open_session(&self, session: SessionId, repo: RepoId, seen: u64) -> Result<OpenedSession> {
        let pending = self.begin(Call::OpenSession { session, repo, seen }).await;
        let result = self.api.open_session(session, repo, seen).await;
        pending.end(Answer::of(&result, |open| Answer::Opened(open.opened)));
        result
    }

    async fn renew_session(&self, session: SessionId) -> Result<()> {
        let pending = self.begin(Call::RenewSession { session }).await;
        let result = self.api.renew_session(session).await;
        pending.end(Answer::of(&result, |()| Answer::Done));
        result
    }

    async fn close_session(&self, session: SessionId) -> Result<()> {
        let pending = self.begin(Call::CloseSession { session }).await;
        let result = self.api.close_session(session).await;
        pending.end(Answer::of(&result, |()| Answer::Done));
        result
    }

    async fn lookup(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Result<Vec<Option<Ordinal>>> {
        let pending = self.begin(Call::Lookup { session, repo, ids: ids.into() }).await;
        let result = self.api.lookup(session, repo, ids).await;
        pending.end(Answer::of(&result, |found| Answer::Ordinals(found.clone())));
        result
    }

    async fn commit_packs(&self, session: SessionId, packs: Vec<PackCommit>) -> Result<Vec<PackCommitted>> {
        let pending = self.begin(Call::CommitPacks { session, packs: packs.clone().into() }).await;
        let result = self.api.commit_packs(session, packs).await;
        pending.end(Answer::of(&result, |done| Answer::PacksCommitted(done.clone())));
        result
    }

    async fn commit_snapshot(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
    ) -> Result<SnapshotCommitted> {
        let offered = Arc::new(snapshot.clone());
        let pending = self.begin(Call::CommitSnapshot { session, snapshot: offered, replaces }).await;
        let result = self.api.commit_snapshot(session, snapshot, replaces).await;
        pending.end(Answer::of_awaited(&result, |done| Answer::SnapshotCommitted(done.committed_ms)));
        result
    }

    async fn list_snapshots(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        trash: bool,
    ) -> Result<SnapshotPage> {
        let pending = self.begin(Call::ListSnapshots { repo, after, trash }).await;
        let result = self.api.list_snapshots(repo, after, trash).await;
        pending.end(Answer::of(&result, |page| Answer::Snapshots(page.clone())));
        result
    }

    async fn change_repository(&self, repo: RepoId, change: RepoChange) -> Result<u32> {
        let pending = self.begin(Call::Change { repo, change: Arc::new(change.clone()) }).await;
        let result = self.api.change_repository(repo, change).await;
        pending.end(Answer::of_change(&result));
        result
    }

    async fn settings(&self, repo: RepoId) -> Result<(RepoSettings, u64)> {
        self.api.settings(repo).await
    }

    async fn collect_garbage(&self, repo: RepoId, dry_run: bool) -> Result<GarbageReport> {
        self.api.collect_garbage(repo, dry_run).await
    }

    async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Located> {
        let pending = self.begin(Call::Locate { repo, ids: ids.into() }).await;
        let result = self.api.locate(repo, ids).await;
        pending.end(Answer::of(&result, |found| Answer::Located(found.clone())));
        result
    }

    async fn list_packs(&self, repo: RepoId, from: PackNo) -> Result<PackPage> {
        let pending = self.begin(Call::ListPacks { repo, from }).await;
        let result = self.api.list_packs(repo, from).await;
        pending.end(Answer::of(&result, |page| Answer::Packs(page.clone())));
        result
    }

    /// Not recorded: only the stories revise snapshots, and their histories are not checked.
    async fn commit_revision(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
        revision: Revision,
    ) -> Result<SnapshotCommitted> {
        self.api.commit_revision(session, snapshot, replaces, revision).await
    }

    async fn dates(&self, repo: RepoId) -> Result<Dates> {
        self.api.dates(repo).await
    }

    async fn check_removal(
        &self,
        repo: RepoId,
        snapshots: &[SnapshotId],
    ) -> Result<BTreeMap<SnapshotId, String>> {
        self.api.check_removal(repo, snapshots).await
    }

    async fn probe_snapshot(&self, repo: RepoId, snapshot: SnapshotId) -> Result<Option<SnapshotProbe>> {
        self.api.probe_snapshot(repo, snapshot).await
    }

    async fn list_stores(&self, repo: RepoId) -> Result<Vec<(NodeRecord, StoreListing)>> {
        self.api.list_stores(repo).await
    }

    async fn clock(&self) -> Result<Option<farshore_proto::wire::ClockReply>> {
        self.api.clock().await
    }

    async fn status(&self) -> Result<ClusterStatus> {
        self.api.status().await
    }

    async fn unwritable_nodes(&self) -> Result<Vec<NodeId>> {
        self.api.unwritable_nodes().await
    }
    async fn space_of_nodes(&self) -> Result<farshore_proto::wire::UnwritableNodes> {
        self.api.space_of_nodes().await
    }

    async fn detailed_status(&self) -> Result<(ClusterStatus, StatusDetails)> {
        self.api.detailed_status().await
    }

    fn elsewhere(&self) -> Option<Arc<dyn CatalogueApi>> {
        Some(self.history.wrap(self.api.elsewhere()?, self.client))
    }
}
