//! Rebuilds the catalogue from its exports when no replica is left. The operator runs `farshore
//! node recover` on every node, so that it serves only its shards. One node then runs [`rebuild`],
//! which is the whole flow.
//!
//! The result is the newest fully readable base export plus the incremental exports after it. Their
//! log entries are replayed, and the state hash is verified after each export.

pub mod takeover;

pub mod missing;

pub mod adopt;

pub(crate) mod newest;

pub(crate) mod branches;

pub mod load;

pub mod inventory;

pub mod listing;

mod local;

pub mod preloaded;

pub mod chain;

pub mod retry;

#[cfg(test)]
pub(crate) mod testkit;

#[cfg(test)]
mod tests;

pub(crate) use local::inspect_local_replica;
pub use local::{LocalReplica, Replica};

use crate::catalogue::history::Claim;
use crate::catalogue::{Catalogue, CatalogueError, NoteKey, View};
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::{Chain, Export, choose};
use crate::catalogue_rebuild::inventory::{FoundStripe, Inventory, Source};
use crate::catalogue_rebuild::preloaded::Preloaded;
use crate::identity::{IdentityError, clear_bootstrap_id};
use crate::raft::damage;
use crate::raft::era::era_of;
use crate::raft::force_new_cluster::{self, ForceError, NewEra};
use crate::raft::snapshot::{open_note, seal_note};
use crate::raft::types::LogId;
use crate::store::{ShardStore, reset_ownership};
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::host::task::Owned;
use farshore_core::id::{ClusterId, ExportId, NodeId};
use farshore_core::limits::{PAGE_ROWS_MAX, RECOVERY_CALL_MS};
use farshore_core::peer::ShardIo;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::channel;
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::sync::watch;

/// Why the catalogue was not rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A node still has a replica that is at least as recent as the exports.
    #[error(
        "node {0} still has a replica of the catalogue ({1}), which is at least as recent as the \
         exports: end `farshore node recover` on every node, then recover from that replica with \
         `farshore node recover-quorum`. To discard it instead, move `catalogue` and `raft` out \
         of its data directory"
    )]
    Alive(String, String),
    /// A node still has a replica, but it is older than the exports.
    #[error(
        "node {0} has an old replica of the catalogue, up to {1}, but the exports reach {2}: stop \
         it, move `catalogue` and `raft` out of its data directory, then start `farshore node \
         recover` again"
    )]
    Stale(String, String, String),
    /// A node has an unusable replica. Only the operator may discard it.
    #[error(
        "node {0} has an unusable replica ({1}): if that cannot be fixed and no other node has an \
         intact replica, stop the node, move `catalogue` and `raft` out of its data directory, \
         then start `farshore node recover` again"
    )]
    Damaged(String, String),
    /// Another node has rebuilt the catalogue or is doing so. A second rebuild would split the
    /// cluster.
    #[error(
        "node {0} has rebuilt the catalogue or is rebuilding it: run the command again while that \
         node is reachable"
    )]
    Elsewhere(String),
    /// A node is running normally, so a catalogue may still exist.
    #[error(
        "node {0} is running: the catalogue can be rebuilt only if no node has a replica. Stop \
         that node and start it with `farshore node recover`. If the other nodes have a leader, \
         run `farshore node rejoin` on this node instead"
    )]
    Running(NodeId),
    /// The request names another cluster.
    #[error("this node belongs to cluster {0}")]
    Foreign(ClusterId),
    /// This node's store is not empty or cannot be opened.
    #[error(
        "this node cannot store the rebuilt catalogue: {0}; stop it, move `catalogue` and `raft` \
         out of its data directory, then start `farshore node recover` again"
    )]
    Occupied(String),
    /// This node is retired. As the only voter it would stop at startup, and the cluster with it.
    #[error(
        "node {0} is retired and cannot lead the cluster: stop it and run the command again, so \
         that another node rebuilds the catalogue"
    )]
    Retired(String),
    /// A rebuild is already running on this node.
    #[error("a rebuild is under way on this node and continues in the background; try again later")]
    Busy,
    /// A more recent catalogue may be recoverable. Nothing irreversible was done.
    #[error(
        "the readable exports end at log entry {0} of era {1}, but more may be recoverable; \
         nothing was changed:\n{2}\nRun `farshore node recover` on the missing nodes and add them \
         to the profile, or repeat with `--accept-less` to continue without them"
    )]
    Less(u64, u32, String),
    /// No usable export was found.
    #[error("no export of the catalogue can be read from the {0} nodes that answer: {1}")]
    NoExport(usize, String),
    /// The catalogue's store failed.
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
    /// The new Raft log could not be written.
    #[error(transparent)]
    Reseat(#[from] ForceError),
    /// The disk failed.
    #[error("write the node's marker files: {0}")]
    Io(#[from] io::Error),
    /// The identity file cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// The state of a node in recovery mode, which serves only its shards.
pub struct RecoveryContext {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's record, from its configuration.
    pub own: NodeRecord,
    /// The host interface: disk, network, clock and entropy.
    pub host: Host,
    /// This node's shard store.
    pub store: Arc<ShardStore>,
    /// The addresses of the nodes in recovery mode.
    pub peers: Arc<Peers>,
    /// Access to the shards on those nodes.
    pub shards: Arc<dyn ShardIo>,
    /// Recent read failures, by node.
    pub reached: NodeHealth,
    /// The state of the local replica when this node started.
    pub remains: LocalReplica,
    /// The local replica's store, if it opens, and the result of a finished rebuild.
    pub replica: Mutex<(Option<Replica>, Option<Rebuilt>)>,
    /// The task of a confirmed rebuild. It outlives the call that started it.
    pub running: std::sync::Mutex<Option<Owned>>,
    /// Set when the operator ends the recovery.
    pub finished: watch::Sender<bool>,
}

/// The result of a rebuild or of its dry run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rebuilt {
    /// False for a dry run.
    pub done: bool,
    /// Last log entry of the base export.
    pub base_to: u64,
    /// Catalogue time at `base_to`, in Unix milliseconds.
    pub base_ms: u64,
    /// Last log entry recovered.
    pub to: u64,
    /// Catalogue time at `to`, in Unix milliseconds.
    pub time_ms: u64,
    /// Number of incremental exports replayed on top of the base.
    pub increments: u32,
    /// Number of backup snapshots in the recovered catalogue.
    pub snapshots: u64,
    /// Number of packs in the recovered catalogue.
    pub packs: u64,
    /// Number of repositories. 0 in a dry run.
    pub repos: u64,
    /// The era in which the log continues.
    pub era: u32,
    /// Nodes that were not reached.
    pub silent: Vec<String>,
    /// Exports and shards that were skipped, each with the reason.
    pub passed_over: Vec<String>,
    /// Number of readable packs that the exports do not list.
    pub unknown_packs: u64,
    /// How many of those packs were added to the catalogue.
    pub adopted_packs: u64,
    /// Number of shards of known packs whose location was updated.
    pub moved_shards: u64,
}

/// The operator's options for a rebuild.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RebuildOptions {
    /// Perform the rebuild. Otherwise it is a dry run.
    pub confirm: bool,
    /// Proceed even if a more recent catalogue may be recoverable.
    pub accept_less: bool,
}

/// Rebuilds the catalogue on this node from the exports that `nodes` hold, or reports what it would
/// recover. If the stores hold several histories, `history` is the operator's choice.
///
/// Nothing takes effect before the last step, so an interrupted rebuild can be repeated. After a
/// finished rebuild, the call returns the same result again.
pub(crate) async fn rebuild_history(
    context: &RecoveryContext,
    nodes: &[(NodeId, String)],
    options: RebuildOptions,
    history: Option<&str>,
    report: impl Fn(String) + Send + Sync,
) -> Result<Rebuilt, RecoverError> {
    let mut replica = context.replica.try_lock().map_err(|_| RecoverError::Busy)?;
    if let Some(done) = &replica.1 {
        return Ok(done.clone());
    }
    nodes.iter().for_each(|(node, addr)| context.peers.set(*node, addr));

    let standing = ask_all(context).await;
    let silent = standing.iter().filter_map(|(node, answer)| Some((*node, answer.as_ref().err()?)));
    let silent: BTreeMap<NodeId, String> =
        silent.map(|(node, why)| (node, format!("{node}: {why}"))).collect();
    let left = || standing.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    refuse_if_elsewhere(context.own.id, left())?;
    refuse_if_running(context, silent.keys().copied()).await?;
    let found = standing.iter().filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let (answering, eras): (Vec<NodeId>, Vec<u32>) = found.map(|(node, found)| (node, found.era)).unzip();

    report(format!("reading the list of backups from {} places", answering.len()));
    let preloaded = replica.0.as_ref().and_then(|replica| replica.preloaded.clone());
    let known = preloaded.as_ref().map(|preloaded| preloaded.known().clone()).unwrap_or_default();
    let source =
        Source { report: &report, preloaded: preloaded.as_ref().map(Preloaded::view), ..context.into() };
    let listing = inventory::Remote { ground: context, exports: true };
    let Inventory { sightings: stripes, mut doubts } =
        inventory::exports_in(&listing, context.cluster, &answering, &known.parts).await;
    // These nodes answered the operator's command just before this call.
    let named = nodes.iter().filter_map(|(node, _)| silent.get(node));
    doubts.extend(named.map(|why| format!("{why}, although it answered a moment ago")));
    let assembled = inventory::assemble_beside(source, &stripes, silent.len(), known.exports).await;
    let exports = assembled.exports;
    let parts = |count: u64, why| (count > 0).then(|| format!("{count} parts of exports {why}"));
    doubts.extend(parts(assembled.unread, "cannot be read now and may be more recent"));
    let gone = parts(assembled.gone, "are lost: too few of their shards are left");

    let mut unusable = BTreeMap::<ExportId, String>::new();
    refuse_if_occupied(left(), choose(&exports, &unusable).map(|chain| chain.last(&exports).end()))?;
    let store = if context.remains.free { replica.0.clone() } else { None };
    let store = store.ok_or_else(|| RecoverError::Occupied(context.remains.words.clone()))?;
    let found = Found { source, exports: &exports, stripes: &stripes };
    let into = Some(&store.catalogue);
    let announce =
        |chain: &Chain| report(format!("loading the catalogue up to log entry {}", chain.last(&exports).to));
    let newest = if options.confirm { found.load_newest(into, &mut unusable, announce).await? } else { None };
    // A dry run loads nothing.
    let Some(mut chain) = choose(&exports, &unusable) else {
        let mut why = doubts;
        why.extend(gone);
        why.extend(exports.iter().map(|export| describe_skipped(export, &unusable)));
        let why = if why.is_empty() { "none was found".into() } else { why.join("; ") };
        return Err(RecoverError::NoExport(answering.len(), why));
    };
    let (less, other) = skipped_exports(&exports, &chain, &unusable);
    let mut forks = Vec::new();
    if let Some(newest) = newest {
        let selected = found.select_history(into, newest, history).await?;
        let (loaded, others) = selected.map_err(|why| RecoverError::NoExport(answering.len(), why))?;
        let advice = "the stores hold several histories; choose one with --history ID".into();
        forks.extend((!others.described.is_empty()).then_some(advice).into_iter().chain(others.described));
        chain = loaded.chain;
    }
    let is_furthest = exports.iter().all(|export| export.end() <= chain.last(&exports).end());
    doubts.extend(less.into_iter().filter(|_| !is_furthest && history.is_none()));
    doubts.extend(forks);
    let passed_over = doubts.iter().cloned().chain(other).chain(gone).collect();
    let mut result =
        Rebuilt { silent: silent.values().cloned().collect(), passed_over, ..summarize(&exports, &chain) };
    if !options.confirm {
        return Ok(result);
    }

    let is_takeover = takeover::is_takeover(&store.catalogue.view()?, &answering)?;
    let missed = takeover::missed_nodes(&store.catalogue.view()?, left(), is_takeover)?;
    let former = takeover::FormerMembers::of(&store.catalogue.view()?)?;
    if is_takeover {
        takeover::replace_members(context, &store.catalogue, left(), nodes)
            .map_err(|why| RecoverError::Io(io::Error::other(why)))?;
    }
    let view = store.catalogue.view()?;
    if is_retired(&view, context.own.id)? {
        return Err(RecoverError::Retired(context.own.name.to_string()));
    }
    let unasked = unasked_nodes(&view, &answering, &silent)?;
    doubts.extend(unasked.iter().cloned());
    if !doubts.is_empty() && !options.accept_less {
        let last = chain.last(&exports);
        return Err(RecoverError::Less(last.to, last.era, doubts.join("\n")));
    }
    for node in view.nodes()?.iter().filter(|node| !is_takeover && !answering.contains(&node.id)) {
        context.peers.set(node.id, &node.addr);
    }
    refuse_others(context, &answering).await?;
    result.silent.extend(unasked);
    result.silent.extend(missed.iter().filter(|_| is_takeover).cloned());
    result.repos = view.counts().repos;
    result.snapshots = finished_snapshots(&view)?;
    drop(view);

    report("scanning for data that the catalogue does not list".into());
    let adopted = adopt::adopt(context, &store.catalogue, &answering).await?;
    (result.unknown_packs, result.adopted_packs) = (adopted.unknown, adopted.adopted);
    result.moved_shards = adopted.moved;
    result.passed_over.extend(adopted.passed_over);
    let lost = if is_takeover { takeover::lost_packs(&store.catalogue.view()?)? } else { 0 };
    if lost > 0 && !options.accept_less {
        let why = format!("{lost} packs have too few shards on the nodes that were taken over");
        return Err(RecoverError::Less(result.to, chain.last(&exports).era, why));
    }
    // Check again, since adoption may have taken a long time.
    refuse_others(context, &answering).await?;

    clear_incarnations(&store.catalogue)?;
    let noted: Option<LogId> = open_note(store.catalogue.note(NoteKey::Applied)?)?;
    let eras = eras.into_iter().chain(exports.iter().map(|export| export.era));
    let eras = eras.chain([context.remains.era, noted.map_or(0, |id| era_of(id.leader_id.term))]);
    let members = members(&store.catalogue.view()?, &context.own)?;
    let clock_ms = context.host.clock.now_ms();
    let new_era = NewEra::after(eras.max().unwrap_or(0), clock_ms, &store.catalogue, context.own.id, members);
    result.era = new_era.era;
    // The newest export is in no catalogue yet. The era's claim lets garbage collection go on.
    let is_complete = missed.is_empty()
        && doubts.is_empty()
        && result.unknown_packs == 0
        && (!is_takeover || former.are_all_found(&store.catalogue.view()?, &stripes)?);
    let loaded = chain.members().flat_map(|at| &exports[at].parts).copied().map(Claim::Stripe);
    let claims = Claim::command(loaded.chain(is_complete.then_some(Claim::Era(new_era.era))));
    adopt::append(&store.catalogue, context.own.id, [claims]).map_err(io::Error::other)?;
    store.catalogue.flush().await?;
    force_new_cluster::begin_era_after_rebuild(
        store.kv,
        context.host.disk.clone(),
        &store.catalogue,
        &new_era,
    )
    .await?;
    result.done = true;
    replica.1 = Some(result.clone());
    tracing::warn!(?result, "catalogue rebuilt from exports");
    Ok(result)
}

/// Counts the snapshots that can be restored. An export's own count includes the checkpoints of
/// backups that were running when it was made.
fn finished_snapshots(view: &View) -> Result<u64, CatalogueError> {
    let mut count = 0;
    let mut last_repo = None;
    while let Some(repo) = view.repos(last_repo, 1)?.rows.pop() {
        let mut after = None;
        loop {
            let page = view.snapshots(repo.id, after, PAGE_ROWS_MAX, false)?.rows;
            let Some(last) = page.last() else { break };
            after = Some(last.id);
            count += page.iter().filter(|snapshot| snapshot.label.is_backup()).count() as u64;
        }
        last_repo = Some(repo.id);
    }
    Ok(count)
}

/// Clears the recorded incarnations, so that every node is admitted again. The `identity` file is
/// stored beside the replica, so a node that lost both has a new incarnation.
///
/// The change takes a log index but is in no log. The next export is therefore a full one.
pub(crate) fn clear_incarnations(catalogue: &Catalogue) -> Result<(), CatalogueError> {
    let Some(last) = open_note::<Option<LogId>>(catalogue.note(NoteKey::Applied)?)? else { return Ok(()) };
    let own = LogId::new(last.leader_id, last.index + 1);
    let mut tx = catalogue.begin();
    tx.pass(own.index)?;
    tx.forget_incarnations()?;
    tx.note(NoteKey::Applied, seal_note(&Some(own)))?;
    tx.commit()
}

/// Resets the high-water mark and the bootstrap id of a node whose replica was discarded. Also
/// resets its storage ownership marker, since its bucket may have changed meanwhile.
pub async fn reset_markers(host: &Host) -> Result<(), RecoverError> {
    reset_ownership(host.disk.as_ref()).await?;
    clear_bootstrap_id(host.disk.as_ref()).await?;
    Ok(damage::reset_mark(host.disk.clone()).await?)
}

/// Fails if another node is rebuilding.
fn refuse_if_elsewhere<'a>(
    own: NodeId,
    mut found: impl Iterator<Item = &'a wire::StandingReply>,
) -> Result<(), RecoverError> {
    let other = found.find(|node| node.rebuilding && node.node != own.0);
    other.map_or(Ok(()), |node| Err(RecoverError::Elsewhere(node.name.clone())))
}

/// Fails if any node still has a replica. The error says whether the best one is unusable, older
/// than the exports, or preferable to them. `exported` is the era and index that the exports reach.
fn refuse_if_occupied<'a>(
    found: impl Iterator<Item = &'a wire::StandingReply>,
    exported: Option<(u32, u64)>,
) -> Result<(), RecoverError> {
    let left = found.filter(|node| node.occupied || node.replica_applied > 0);
    let known = |node: &wire::StandingReply| (node.era, node.replica_applied);
    let Some(node) = left.max_by_key(|node| (node.replica_applied > 0, known(node))) else { return Ok(()) };
    let place = |(era, entry): (u32, u64)| format!("log entry {entry} of era {era}");
    let name = node.name.clone();
    let words = node.replica.clone();
    match exported {
        _ if node.replica_applied == 0 => Err(RecoverError::Damaged(name, words)),
        Some(end) if end > known(node) => Err(RecoverError::Stale(name, place(known(node)), place(end))),
        _ => Err(RecoverError::Alive(name, words)),
    }
}

/// Applies [`refuse_if_running`] to all known nodes that are not in recovery mode.
async fn refuse_others(context: &RecoveryContext, answering: &[NodeId]) -> Result<(), RecoverError> {
    let others = context.peers.known().into_iter().filter(|node| !answering.contains(node));
    refuse_if_running(context, others).await
}

/// Every node that should have a replica, with its address.
pub(crate) fn members(view: &View, own: &NodeRecord) -> Result<BTreeMap<NodeId, String>, CatalogueError> {
    let nodes = view.nodes()?.into_iter().filter(|node| node.state != NodeState::Retired);
    let mut members: BTreeMap<NodeId, String> = nodes.map(|node| (node.id, node.addr)).collect();
    members.insert(own.id, own.addr.clone());
    Ok(members)
}

/// Whether the catalogue says that `node` is retired.
pub(crate) fn is_retired(view: &View, node: NodeId) -> Result<bool, CatalogueError> {
    Ok(view.node(node)?.is_some_and(|node| node.state == NodeState::Retired))
}

/// Asks every known node for its recovery status.
async fn ask_all(context: &RecoveryContext) -> Vec<(NodeId, Result<wire::StandingReply, String>)> {
    let limit = Duration::from_millis(RECOVERY_CALL_MS);
    let asked = context.peers.known().into_iter().map(|node| async move {
        let Some(connection) = context.peers.channel(node) else { return (node, Err("no address".into())) };
        let mut client = channel::recovery(connection);
        let answer = tokio::time::timeout(limit, client.standing(wire::StandingRequest {})).await;
        let answer = match answer {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(ApiError::from_status(status).to_string()),
            Err(_) => Err("no answer in time".into()),
        };
        (node, answer)
    });
    futures_util::future::join_all(asked).await
}

/// Fails if any of `nodes` is running normally. Its catalogue is better than a rebuilt one, and the
/// new era would stop it.
async fn refuse_if_running(
    context: &RecoveryContext,
    nodes: impl Iterator<Item = NodeId>,
) -> Result<(), RecoverError> {
    let limit = Duration::from_millis(RECOVERY_CALL_MS);
    let asked = nodes.filter_map(|node| Some((node, context.peers.channel(node)?)));
    let asked = asked.map(|(node, connection)| async move {
        let mut admin = channel::admin(connection);
        let answer = tokio::time::timeout(limit, admin.status(wire::StatusRequest {})).await;
        matches!(answer, Ok(Ok(_))).then_some(node)
    });
    let running = futures_util::future::join_all(asked).await.into_iter().flatten().next();
    running.map_or(Ok(()), |node| Err(RecoverError::Running(node)))
}

fn summarize(exports: &[Export], chain: &Chain) -> Rebuilt {
    let base = &exports[chain.base];
    let last = chain.last(exports);
    Rebuilt {
        base_to: base.to,
        base_ms: base.time_ms,
        to: last.to,
        time_ms: last.time_ms,
        increments: chain.increments.len() as u32,
        snapshots: last.snapshots,
        packs: last.packs,
        ..Rebuilt::default()
    }
}

/// Describes the exports that reach beyond the chain, and the other exports that failed to load.
pub(crate) fn skipped_exports(
    exports: &[Export],
    chain: &Chain,
    unusable: &BTreeMap<ExportId, String>,
) -> (Vec<String>, Vec<String>) {
    let end = chain.last(exports).end();
    let (further, others): (Vec<&Export>, Vec<&Export>) =
        exports.iter().partition(|export| export.end() > end);
    let others = others.into_iter().filter(|export| unusable.contains_key(&export.id));
    let words = |export: &Export| describe_skipped(export, unusable);
    (further.into_iter().map(words).collect(), others.map(words).collect())
}

fn describe_skipped(export: &Export, unusable: &BTreeMap<ExportId, String>) -> String {
    let why = match (&export.complete, unusable.get(&export.id)) {
        (Err(why), _) | (Ok(()), Some(why)) => why.clone(),
        (Ok(()), None) => format!("no usable export reaches log entry {}", export.from),
    };
    format!("export {} up to log entry {} of era {}: {why}", export.id.short(), export.to, export.era)
}

/// Describes the nodes that are in the recovered catalogue but were not asked.
fn unasked_nodes(
    view: &View,
    answering: &[NodeId],
    silent: &BTreeMap<NodeId, String>,
) -> Result<Vec<String>, CatalogueError> {
    let asked = |id: &NodeId| answering.contains(id) || silent.contains_key(id);
    let nodes = view.nodes()?.into_iter();
    let nodes = nodes.filter(|node| node.state != NodeState::Retired && !asked(&node.id));
    Ok(nodes.map(|node| format!("{}: {} at {} was not asked", node.id, node.name, node.addr)).collect())
}

/// The stripes that were found, by id.
pub type FoundStripes = BTreeMap<farshore_core::id::StripeId, FoundStripe>;
