//! Applies operations: checks the level and the caller's right, runs the handler, and audits it.

use super::super::error::CatalogueError;
use super::super::grants;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Stop, audit, jobs, level, locations, members, policies, revisions, time};
use farshore_core::catalogue::{Actor, Operation, OperationReply, Refusal};

impl Tx {
    /// Like [`Tx::apply`], for an operation that the leader stamped with `time_ms`.
    pub fn operate(
        &mut self,
        index: u64,
        time_ms: u64,
        actor: &Actor,
        operation: &Operation,
    ) -> Result<OperationReply, CatalogueError> {
        self.pass(index)?;
        time::advance(self, time_ms)?;
        let savepoint = self.savepoint();
        let reply = match dispatch(self, actor, operation) {
            Ok(reply) => reply,
            Err(Stop::Refused(refusal)) => OperationReply::Refused(refusal),
            Err(Stop::Failed(error)) => return Err(error),
        };
        if reply.is_refusal() {
            self.roll_back(savepoint);
        }
        if let Some(event) = operation.event() {
            audit::record_event(self, index, actor, event, &reply)?;
        }
        self.finish_step();
        Ok(reply)
    }
}

fn dispatch(tx: &mut Tx, actor: &Actor, operation: &Operation) -> Result<OperationReply, Stop> {
    level::require(tx.state.level, operation.level())?;
    authorise(tx, actor, operation)?;
    match operation {
        Operation::Tick => {}
        Operation::CorrectTime { to_ms } => time::correct(tx, *to_ms)?,
        Operation::ConfirmTime { now_ms } => return Ok(time::confirm(tx, *now_ms)?),
        Operation::RecordGrace { used_ms } => tx.put::<Graces>(&IntentKey, used_ms)?,
        Operation::UseDefaultPolicy { repo, regions } => policies::use_default(tx, *repo, regions)?,
        Operation::ClassifyPolicy { repo, default_for } => {
            policies::classify(tx, *repo, default_for.as_ref())?
        }
        Operation::AdaptPolicy { repo, policy, scheme, regions } => {
            policies::adapt(tx, *repo, *policy, *scheme, regions)?;
        }
        Operation::CommitRevision { session, snapshot, checkpoint, revision } => {
            return revisions::commit(tx, *session, snapshot, *checkpoint, *revision);
        }
        Operation::DropDuplicates { pack } => locations::drop_duplicates(tx, *pack)?,
        Operation::ChangeMembers { versions, entries } => return members::change(tx, *versions, entries),
        Operation::ReportFindings { repo, job, codes, cause, details } => {
            let findings = JobFindings { codes: codes.clone(), cause: cause.clone() };
            jobs::report_findings(tx, actor, (*repo, job), findings, details)?;
        }
    }
    Ok(OperationReply::Done)
}

fn authorise(tx: &Tx, actor: &Actor, operation: &Operation) -> Result<(), Stop> {
    let Actor::Client(client) = actor else { return Ok(()) };
    let need = operation.required_right();
    let need = need.ok_or_else(|| Refusal::Malformed("only the leader proposes this operation".into()))?;
    grants::lacks(tx, &tx.state, client, need)?.map_or(Ok(()), |refusal| Err(refusal.into()))
}
