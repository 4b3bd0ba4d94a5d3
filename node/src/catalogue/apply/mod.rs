//! The state machine's transition function: dispatches each command to its handler.
//!
//! Handlers are deterministic. They use no clock, randomness or I/O beyond the transaction's
//! tables. Their work is bounded by the command's size or a fixed limit, except for the first count
//! of a quota, the revival of condemned packs and the correction of a clock.

mod members;

mod revisions;

mod sessions;

mod compact;

mod packs;

mod snapshots;

mod garbage;

mod departures;
mod exports;

mod retention;

mod policies;

mod live_parts;

mod locations;

mod shards;

mod ordinals;

mod topology;

mod level;

mod audit;

mod time;

mod upkeep;

mod access;

mod jobs;

mod quota;

pub(crate) use shards::placed_shards;

use super::error::CatalogueError;
use super::grants;
use super::read::Read;
use super::tables::*;
use super::tx::Tx;
use farshore_core::catalogue::{Actor, Command, EXPORT_REPO, Proposal, Refusal, Reply, RepoRecord};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::{
    KEY_SLOT_BYTES_MAX, KEY_SLOTS_MAX, NODE_ADDR_BYTES_MAX, NODES_MAX, REPO_CONFIG_BYTES_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, NodeState};

/// Why a handler returned early.
pub(super) enum Stop {
    /// The command is refused and rolled back. Every replica gives the same reply.
    Refused(Refusal),
    /// The replica must stop.
    Failed(CatalogueError),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Stop::Refused(refusal)
    }
}
impl From<CatalogueError> for Stop {
    fn from(error: CatalogueError) -> Self {
        Stop::Failed(error)
    }
}

type Outcome = Result<Reply, Stop>;

impl Tx {
    /// Applies one command. A refusal is an ordinary reply. After an error, drop the transaction
    /// and stop this replica.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Result<Reply, CatalogueError> {
        self.pass(index)?;
        time::advance(self, proposal.time_ms)?;
        let savepoint = self.savepoint();
        let act = audit::act_of(self, &proposal.command)?;
        let reply = match dispatch(self, index, &proposal.actor, &proposal.command) {
            Ok(reply) => reply,
            Err(Stop::Refused(refusal)) => Reply::Refused(refusal),
            Err(Stop::Failed(error)) => return Err(error),
        };
        let changed = self.step_changed_rows();
        if reply.is_refusal() && !mutant(Mutant::HalfRefused) {
            self.roll_back(savepoint);
        }
        if let Some(act) = act
            && Audits::LEVEL <= self.state.level
        {
            // Written after the rollback, so that refused attempts are audited too.
            audit::record_act(self, index, &proposal.actor, act, &reply, changed)?;
        }
        if let Some(event) = proposal.command.event() {
            audit::record_event(self, index, &proposal.actor, event, &reply)?;
        }
        self.finish_step();
        Ok(reply)
    }
}

fn dispatch(tx: &mut Tx, index: u64, actor: &Actor, command: &Command) -> Outcome {
    level::require(tx.state.level, command.level())?;
    if let Some(refusal) = grants::refused(tx, &tx.state, actor, command)? {
        return Err(refusal.into());
    }
    match command {
        Command::FormCluster { cluster } => form_cluster(tx, *cluster),
        Command::PutNode { node } => put_node(tx, node),
        Command::SetNodeState { node, from, to } => set_node_state(tx, *node, *from, *to),
        Command::CreateRepository { repo } => create_repository(tx, repo),
        Command::OpenSession { session, repo, seen } => sessions::open(tx, index, *session, *repo, *seen),
        Command::EndSessions { sessions } => sessions::end(tx, index, sessions),
        Command::CommitPacks { session, packs } => packs::commit(tx, *session, packs),
        Command::CommitSnapshot { session, snapshot, replaces } => {
            snapshots::commit(tx, *session, snapshot, *replaces)
        }
        Command::CommitLivePart { session, repo, part } => snapshots::commit_part(tx, *session, *repo, part),
        Command::PlaceShard { pack, generation, index, node } => {
            shards::place(tx, *pack, *generation, *index, *node)
        }
        Command::ShardBad { pack, index, node } => shards::mark_bad(tx, *pack, *index, *node),
        Command::Recheck { packs } => shards::recheck(tx, packs),
        Command::Swept { copies } => shards::mark_swept(tx, copies),
        Command::CondemnPacks { packs } => garbage::condemn(tx, index, packs),
        Command::RevivePacks { packs } => garbage::revive(tx, packs),
        Command::DropPacks { packs, looked } => garbage::drop_dead(tx, packs, *looked),
        Command::CondemnOrphans { node, copies } => garbage::condemn_orphans(tx, *node, copies),
        Command::CompactPacks { repo, pack, from } => compact::compact(tx, *repo, pack, from),
        Command::ChangeRepository { repo, change } => retention::change(tx, *repo, change),
        Command::AdmitNode { node, incarnation, level } => topology::admit(tx, node, *incarnation, *level),
        Command::StageTopology { request, epoch, changes } => topology::stage(tx, *request, *epoch, changes),
        Command::ChangeTopology { request, epoch, changes } => {
            topology::change(tx, *request, *epoch, changes)
        }
        Command::RecordExport { export } => exports::record(tx, export),
        Command::BeginEra { era, .. } => {
            time::note_recovery(tx, *era)?;
            sessions::begin_era(tx, index)
        }
        Command::RaiseLevel { to } => level::raise(tx, *to),
        Command::Migrate { request, epoch, from, to, cold } => {
            upkeep::migrate(tx, *request, *epoch, from, to, *cold)
        }
        Command::EndMigration { request, epoch, from, keep } => {
            upkeep::end_migration(tx, *request, *epoch, from, *keep)
        }
        Command::RecordVerified { subject, stripes, end } => {
            upkeep::record_verified(tx, *subject, stripes, *end)
        }
        Command::SetUpkeep { upkeep } => upkeep::set(tx, upkeep),
        Command::Grant { client, repo, role } => access::grant(tx, actor, client, *repo, *role),
        Command::Revoke { client, repo } => access::revoke(tx, client, *repo),
        Command::ReportJob { repo, job, report } => jobs::report(tx, *repo, job, report),
        Command::Tick => Ok(Reply::Done),
        Command::CorrectTime { to_ms } => done(time::correct(tx, *to_ms)),
        Command::ConfirmTime { now_ms } => Ok(time::confirm(tx, *now_ms)?),
        Command::RecordGrace { used_ms } => done(tx.put::<Graces>(&IntentKey, used_ms)),
        Command::UseDefaultPolicy { repo, regions } => done(policies::use_default(tx, *repo, regions)),
        Command::ClassifyPolicy { repo, default_for } => {
            done(policies::classify(tx, *repo, default_for.as_ref()))
        }
        Command::AdaptPolicy { repo, policy, scheme, regions } => {
            done(policies::adapt(tx, *repo, *policy, *scheme, regions))
        }
        Command::CommitRevision { session, snapshot, checkpoint, revision } => {
            revisions::commit(tx, *session, snapshot, *checkpoint, *revision)
        }
        Command::DropDuplicates { pack } => done(locations::drop_duplicates(tx, *pack)),
        Command::ChangeMembers { versions, entries } => members::change(tx, *versions, entries),
        Command::ReportFindings { repo, job, codes, cause, details } => {
            let findings = JobFindings { codes: codes.clone(), cause: cause.clone() };
            done(jobs::report_findings(tx, actor, (*repo, job), findings, details))
        }
    }
}

fn done(result: Result<(), impl Into<Stop>>) -> Outcome {
    result.map(|()| Reply::Done).map_err(Into::into)
}

fn form_cluster(tx: &mut Tx, cluster: ClusterId) -> Outcome {
    if tx.state.cluster.is_some() {
        return Err(Refusal::AlreadyFormed.into());
    }
    tx.state.cluster = Some(cluster);
    Ok(Reply::Done)
}

fn put_node(tx: &mut Tx, node: &NodeRecord) -> Outcome {
    if node.addr.is_empty() || node.addr.len() > NODE_ADDR_BYTES_MAX {
        return Err(
            Refusal::Malformed(format!("a node's address has 1 to {NODE_ADDR_BYTES_MAX} bytes")).into()
        );
    }
    let state = match tx.get::<Nodes>(&node.id)? {
        Some(known) => known.state,
        None if tx.state.rows_of(Nodes::TABLE) >= NODES_MAX as u64 => {
            return Err(Refusal::Malformed(format!("a cluster has at most {NODES_MAX} nodes")).into());
        }
        None => NodeState::Up,
    };
    tx.put::<Nodes>(&node.id, &NodeRecord { state, ..node.clone() })?;
    Ok(Reply::Done)
}

/// Changes only the node's row, since a node may hold millions of shards. The repair planner finds
/// a lost node's shards through the holder index, and they count again as soon as the node returns.
fn set_node_state(tx: &mut Tx, id: NodeId, from: NodeState, to: NodeState) -> Outcome {
    let mut node = tx.get::<Nodes>(&id)?.ok_or(Refusal::NoNode(id))?;
    if node.state == to && from.may_become(to) {
        return Ok(Reply::Done);
    }
    if node.state != from || !from.may_become(to) {
        return Err(Refusal::BadTransition(id, node.state).into());
    }
    // A draining node must be empty to retire. A lost node need not be: its shards no longer count.
    let holds = !tx.scan::<Holders>(&Span::within(&id), 1)?.is_empty() && !mutant(Mutant::RetireFull);
    if from == NodeState::Draining && to == NodeState::Retired && holds {
        return Err(Refusal::NotEmpty(id).into());
    }
    node.state = to;
    tx.put::<Nodes>(&id, &node)?;
    Ok(Reply::Done)
}

fn create_repository(tx: &mut Tx, repo: &RepoRecord) -> Outcome {
    let slots_fit = repo.key_slots.iter().all(|slot| slot.len() <= KEY_SLOT_BYTES_MAX);
    if repo.id == EXPORT_REPO {
        return Err(Refusal::Malformed("this id belongs to exports of the catalogue".into()).into());
    }
    if repo.sealed_config.len() > REPO_CONFIG_BYTES_MAX || repo.key_slots.len() > KEY_SLOTS_MAX || !slots_fit
    {
        return Err(Refusal::Malformed("repository configuration or key slots are too large".into()).into());
    }
    let name = NameKey(repo.name.as_str().into());
    let by_id = tx.get::<Repos>(&repo.id)?;
    let by_name = tx.get::<RepoNames>(&name)?;
    match (by_id, by_name) {
        (None, None) => {
            tx.put::<Repos>(&repo.id, repo)?;
            tx.put::<RepoNames>(&name, &repo.id)?;
            policies::mark_chosen(tx, repo.id)?;
            Ok(Reply::Done)
        }
        (Some(known), _) if known == *repo => Ok(Reply::Done),
        _ => Err(Refusal::RepoExists(repo.name.to_string()).into()),
    }
}
