//! Verifies moved data. The leader has every shard re-read in each stripe that a drain, a migration
//! or a policy change has touched. Results are recorded per stripe, so a new leader resumes the
//! work. The verification record closes when nothing is left to move or read.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::read_back::verify_stripe;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, PackRecord, StripeRead, Subject};
use farshore_core::id::PackNo;
use farshore_core::limits::{PAGE_ROWS_MAX, REBUILDS_IN_FLIGHT_MAX, VERIFIED_STRIPES_MAX};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::NodeState;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Stripes read per step, with the same concurrency as rebuilds.
const STRIPES_AT_ONCE: usize = 16;
/// Attempts before a stripe is recorded with bad shards. Repair can fix it between attempts.
const ATTEMPTS: u8 = 5;

/// The leader's worker that verifies moved stripes.
pub(crate) struct MoveVerifier {
    ctx: Arc<NodeContext>,
    /// For each stripe with bad shards: the attempts so far and the time of the next.
    short: BTreeMap<(Subject, PackNo), (u8, Instant)>,
}

impl MoveVerifier {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        MoveVerifier { ctx, short: BTreeMap::new() }
    }

    /// Verifies a batch of a subject's stripes. Returns whether any were due.
    async fn verify_batch(&mut self, view: &View, subject: Subject) -> Result<bool, WorkFailed> {
        let now = Instant::now();
        let waiting = view.moved(subject, None, VERIFIED_STRIPES_MAX)?;
        let backs_off =
            |pack: &PackNo| self.short.get(&(subject, *pack)).is_some_and(|(_, until)| *until > now);
        let due: Vec<_> = waiting.into_iter().filter(|pack| !backs_off(pack)).take(STRIPES_AT_ONCE).collect();
        if due.is_empty() {
            return Ok(false);
        }
        let mut stripes = Vec::new();
        let mut found = Vec::new();
        for few in due.chunks(REBUILDS_IN_FLIGHT_MAX) {
            found.extend(join_all(few.iter().map(|no| self.verify_pack(view, *no))).await);
        }
        for (no, found) in due.into_iter().zip(found) {
            let Some((pack, good)) = found? else {
                stripes.push(StripeRead { pack: no, generation: 0, good: 0 });
                continue;
            };
            let all = all_of(&pack);
            let (checks, until) = self.short.entry((subject, no)).or_insert((0, now));
            (*checks, *until) = (*checks + 1, Instant::now() + self.ctx.timing.maintain_every * 2);
            if good == all || *checks >= ATTEMPTS {
                stripes.push(StripeRead { pack: no, generation: pack.stripe.generation, good });
                self.short.remove(&(subject, no));
            }
        }
        if !stripes.is_empty() {
            self.ctx.propose_leading(Command::RecordVerified { subject, stripes, end: false }).await?;
        }
        Ok(true)
    }

    /// Returns the pack and the bitmask of its good shards, or `None` if it was deleted.
    async fn verify_pack(
        &self,
        view: &View,
        no: PackNo,
    ) -> Result<Option<(PackRecord, u32)>, CatalogueError> {
        let Some(pack) = view.pack(no)? else { return Ok(None) };
        let good = if mutant(Mutant::RecordUnread) {
            all_of(&pack)
        } else {
            verify_shards(&self.ctx, &pack).await?
        };
        Ok(Some((pack, good)))
    }

    /// Closes one record whose subject has nothing left to move or read.
    async fn close(&self, view: &View) -> Result<bool, WorkFailed> {
        for (_, row) in view.verifications()?.into_iter().filter(|(_, row)| row.ended_ms.is_none()) {
            let subject = row.subject;
            let idle = match subject {
                Subject::Node(node) => {
                    let draining = view.node(node)?.is_some_and(|node| node.state == NodeState::Draining);
                    !draining || view.packs_held_by(node, PackNo(0), 1)?.rows.is_empty()
                }
                Subject::Repository(repo) => {
                    let mut waits = false;
                    let mut from = Some(PackNo(0));
                    while let Some(start) = from
                        && !waits
                    {
                        (waits, from) = view.has_pending_recode(repo, start, PAGE_ROWS_MAX)?;
                        tokio::task::yield_now().await;
                    }
                    !waits
                }
            };
            if idle && view.moved(subject, None, 1)?.is_empty() {
                let command = Command::RecordVerified { subject, stripes: Vec::new(), end: true };
                self.ctx.propose_leading(command).await?;
                tracing::info!(?subject, stripes = row.stripes, short = row.short, "verification recorded");
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The bitmask of all shards of a pack.
fn all_of(pack: &PackRecord) -> u32 {
    u32::MAX >> (32 - pack.stripe.shards.len() as u32)
}

/// Asks each reachable holder to verify its shard, and returns the bitmask of good shards. A holder
/// marks a bad shard as a suspect itself.
pub(crate) async fn verify_shards(ctx: &NodeContext, pack: &PackRecord) -> Result<u32, CatalogueError> {
    let results = verify_stripe(ctx, pack.repo, &pack.stripe).await?;
    Ok(results
        .iter()
        .filter(|(_, result)| result.is_ok())
        .fold(0u32, |good, (index, _)| good | 1u32 << *index))
}

/// The worker's name.
pub(crate) const NAME: &str = "verify moved";

#[async_trait]
impl Worker for MoveVerifier {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let view = self.ctx.view()?;
        if self.ctx.leading().is_none() {
            self.short.clear();
            return Ok(Pace::Idle);
        }
        let mut busy = false;
        for subject in view.moved_subjects()? {
            busy |= self.verify_batch(&view, subject).await?;
        }
        if !busy {
            busy = self.close(&self.ctx.view()?).await?;
        }
        Ok(if busy { Pace::Busy } else { Pace::Idle })
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.maintain_every).await;
    }
}
