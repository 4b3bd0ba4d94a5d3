//! The liveness phase. All faults stop, and within a fixed virtual time:
//!
//! - every node serves, and all replicas agree;
//! - every stripe is fully redundant, and nothing is queued or condemned;
//! - every acknowledged snapshot restores bit for bit, and new backups succeed.

use crate::agent::Agent;
use crate::cluster::{Violation, cannot_catch_up, too_wide};
use crate::coverage::Tallies;
use crate::event;
use crate::invariant::Moment;
use crate::invariant::restorable::is_ok;
use crate::oracle::Oracle;
use crate::plan::Work;
use crate::plan::script::Accident;
use crate::run::voters::are_well_spread;
use crate::run::{Newest, OPERATION, Run, SCRUB_PERIOD, operators};
use farshore_client::api::ClusterStatus;
use farshore_core::catalogue::{Migration, PackRecord};
use farshore_core::id::NodeId;
use farshore_core::limits::{PAGE_ROWS_MAX, RECOVERY_GRACE_MS};
use farshore_core::shard::file_len;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_node::catalogue::CatalogueError;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for all nodes to run again.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for full redundancy. It covers failure detection, the grace period and the rebuild.
const HEAL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Operators clean up once in this many polls.
const CLEANUP_POLLS: u64 = 10;
/// Most scrubs to run while waiting for a clean one.
const SCRUBS_MAX: u32 = 16;

/// Free bytes of the fullest node in service. Only recorded shards count, so garbage excuses
/// nothing.
fn least_free(nodes: &[NodeRecord], packs: &[PackRecord]) -> u64 {
    let used = |id: NodeId| -> u64 {
        let held =
            |pack: &PackRecord| pack.stripe.shards.iter().filter(|s| s.node == Some(id)).count() as u64;
        packs.iter().map(|pack| held(pack) * file_len(pack.stripe.shard_len)).sum()
    };
    let in_service = nodes.iter().filter(|node| node.takes_shards());
    in_service.map(|node| node.capacity.saturating_sub(used(node.id))).min().unwrap_or(0)
}

impl Run<'_> {
    /// Runs the liveness phase, from the end of the faults to the last check.
    pub(crate) async fn check_recovery(&mut self) -> Result<(), Violation> {
        self.drop_queues();
        self.operators.stop();
        self.end_all_faults()?;
        self.wait_for_nodes().await?;
        self.wait_for_clients().await?;
        let inspector = Agent::open_all(&mut self.cluster, self.plan.knobs.policies.len()).await?;
        self.clean_up(&inspector).await?;
        self.wait_healed(&inspector).await?;
        self.check_background_scrub(&inspector).await?;
        self.scrub_until_clean(&inspector).await?;
        self.check_service().await?;
        self.wait_healed(&inspector).await?;
        let cramped = self.newest.iter().flat_map(|Newest { view, packs }| {
            packs.iter().flat_map(|pack| self.cluster.shards_without_room(view, pack))
        });
        inspector.check_but(&Vec::from_iter(cramped)).await?;
        for promise in self.promises.clone() {
            inspector.verify(&promise).await?;
            Tallies::add(&mut self.tallies.checks, "durable");
        }
        self.check_exports(&inspector).await?;
        self.wait_quiescent().await?;
        self.refresh()?;
        self.check_history()?;
        self.check(Moment::End)
    }

    /// Waits until every snapshot is exported. If the status is OK, restores all from the stores.
    async fn check_exports(&mut self, inspector: &Agent) -> Result<(), Violation> {
        if self.script.export_every_ms == 0 {
            return Ok(());
        }
        let deadline = Instant::now() + HEAL_TIMEOUT;
        let due = Instant::now() + Duration::from_millis(self.script.export_every_ms);
        while self.exported_promises().len() < self.promises.len() {
            // An export may have begun between a commit and the step that first saw it.
            if Instant::now() > due && self.status(inspector).await?.is_ok_and(|s| s.unexported_ms == 0) {
                break;
            }
            if Instant::now() > deadline {
                return Err("heals: acknowledged snapshots are not exported".into());
            }
            self.advance(POLL_INTERVAL).await?;
        }
        let client = inspector.client().clone();
        let answer = inspector.begin_call(async move { client.detailed_status().await }).await;
        self.check(Moment::Step)?;
        if answer.is_ok_and(|(status, details)| is_ok(&status, &details)) {
            self.check_stores(true).await?;
            Tallies::add(&mut self.tallies.upkeep, "restores from stores");
        }
        Ok(())
    }

    /// Checks that the clients' calls so far are linearizable.
    pub(super) fn check_history(&mut self) -> Result<(), Violation> {
        // Skip the linearizability check if nodes created packs. They also re-encode when the nodes
        // that remain after a migration lack space for the old scheme.
        let packs = self.newest.iter().flat_map(|newest| &newest.packs).map(|pack| &pack.id);
        let knobs = &self.plan.knobs;
        if !self.is_rewound && !knobs.compact && !knobs.recode && self.cluster.history.has_offered(packs) {
            let report = self.cluster.history.check_with(self.cluster.time_is_right())?;
            event!(self.world, 0, "{report:?} {:?}", self.cluster.history.repeated());
            self.tallies.linear = (report.operations, report.undecided);
        }
        Ok(())
    }

    /// Waits until every machine in service runs its node.
    async fn wait_for_nodes(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Some(at) = self.cluster.one_not_running() {
            if Instant::now() > deadline {
                return Err(format!("live: p{} does not start", self.cluster.machines[at].label));
            }
            self.advance(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Waits until all client operations have succeeded or failed.
    async fn wait_for_clients(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + OPERATION;
        while !self.idle() {
            if Instant::now() > deadline {
                return Err("live: client operations did not finish".into());
            }
            self.advance(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Waits until every node is up, every stripe is fully redundant and nothing is queued.
    async fn wait_healed(&mut self, inspector: &Agent) -> Result<(), Violation> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        for poll in 1u64.. {
            if poll.is_multiple_of(CLEANUP_POLLS) {
                self.clean_up(inspector).await?;
                self.cancel_stuck_migrations(inspector).await?;
            }
            let status = self.status(inspector).await?;
            match status.map(|status| self.pending_work(&status)) {
                Ok(None) => return Ok(()),
                Ok(Some(pending_work)) if Instant::now() > deadline => {
                    return Err(format!("heals: {pending_work}"));
                }
                Err(why) if Instant::now() > deadline => return Err(format!("live: no status: {why}")),
                _ => self.advance(POLL_INTERVAL).await?,
            }
        }
        Ok(())
    }

    /// Acts as an operator: lifts all limits, and removes wiped nodes that a migration is waiting for.
    /// It also removes the nodes that it has switched off, which an older catalogue still lists.
    async fn clean_up(&mut self, inspector: &Agent) -> Result<(), Violation> {
        let deadline = Instant::now() + OPERATION;
        if self.is_rewound {
            self.end_recovery(inspector).await;
        }
        loop {
            let waits: BTreeSet<NodeId> = self.migrations().into_iter().flat_map(|m| m.nodes).collect();
            let wiped = waits.into_iter().filter(|id| self.cluster.machine_of(*id).is_none());
            let switched_off = (0..self.cluster.machines.len()).filter(|at| self.cluster.retired(*at));
            let gone = wiped.chain(switched_off.map(|at| self.cluster.machines[at].id)).collect();
            let client = inspector.client().clone();
            let done =
                inspector.begin_call(async move { Ok(operators::reset_and_remove_lost(client, gone).await) });
            match tokio::time::timeout(OPERATION, done).await {
                Ok(Ok(Ok(()))) => return Ok(()),
                Ok(Ok(Err(why))) if Instant::now() > deadline => {
                    return Err(format!("live: an operator command failed: {why}"));
                }
                Ok(Ok(Err(_))) => self.advance(POLL_INTERVAL).await?,
                Ok(Err(failed)) => return Err(format!("live: an operator command failed: {failed:?}")),
                Err(_) => return Err("live: an operator command hangs".into()),
            }
        }
    }

    /// Lets the day pass for which a recovery pauses deletion, and gives up what it has missed. A
    /// failed call is repeated at the next clean-up.
    async fn end_recovery(&mut self, inspector: &Agent) {
        let leader = self.leader().and_then(|at| self.cluster.node(at));
        if leader.is_some_and(|node| node.consensus().was_recovered_within(RECOVERY_GRACE_MS)) {
            self.world.sleep_through(2 * RECOVERY_GRACE_MS);
        }
        let client = inspector.client().clone();
        let discarded = inspector.begin_call(async move {
            for other in client.histories().await?.others {
                client.discard_history(Some(&other.id), true).await?;
            }
            client.discard_history(None, true).await
        });
        let discarded = discarded.await;
        event!(self.world, 0, "other histories are discarded: {discarded:?}");
    }

    fn migrations(&self) -> Vec<Migration> {
        let newest = self.newest.as_ref();
        newest.and_then(|newest| newest.view.migrations().ok()).unwrap_or_default()
    }

    /// Cancels the migrations that cannot finish because a stripe does not fit on the remaining
    /// nodes.
    async fn cancel_stuck_migrations(&mut self, inspector: &Agent) -> Result<(), Violation> {
        for migration in self.migrations() {
            let Some(Newest { view, packs }) = &self.newest else { return Ok(()) };
            let inside = |pack: &&PackRecord| {
                pack.stripe.shards.iter().any(|s| s.node.is_some_and(|id| migration.nodes.contains(&id)))
            };
            // A draining node also keeps its vote unless three others can vote.
            let stays = |node: &&NodeRecord| node.state.counts() && !migration.nodes.contains(&node.id);
            let has_voters = view.nodes().unwrap_or_default().iter().filter(stays).count() >= 3;
            if has_voters && !packs.iter().filter(inside).any(|pack| too_wide(view, pack)) {
                continue;
            }
            let client = inspector.client().clone();
            let from = migration.from.clone();
            let ended = inspector.begin_call(async move { Ok(operators::cancel(&client, &from).await) });
            if matches!(tokio::time::timeout(OPERATION, ended).await, Ok(Ok(true))) {
                Tallies::add(&mut self.tallies.upkeep, "migrations stuck");
            }
        }
        Ok(())
    }

    /// Counts the repositories with packs to re-encode, where the nodes have the topology and the
    /// space for it.
    fn repos_to_reencode(&self) -> Result<usize, CatalogueError> {
        let Some(Newest { view, packs }) = &self.newest else { return Ok(1) };
        let nodes = view.nodes()?;
        let mut waiting = 0;
        let least_free = least_free(&nodes, packs);
        for repo in view.repos(None, PAGE_ROWS_MAX)?.rows {
            let Ok(scheme) = farshore_core::policy::compile(&repo.policy, &nodes) else { continue };
            // The new copy is stored before the old one is deleted.
            let fits = |pack: &&PackRecord| file_len(scheme.shard_len(pack.len)) <= least_free;
            let mut waits = false;
            for pack in packs.iter().filter(|pack| pack.repo == repo.id).filter(fits) {
                waits |= view.has_pending_recode(repo.id, pack.no, 1)?.0;
            }
            waiting += usize::from(waits);
        }
        Ok(waiting)
    }

    async fn status(&mut self, inspector: &Agent) -> Result<Result<ClusterStatus, String>, Violation> {
        let client = inspector.client().clone();
        let asked = inspector.begin_call(async move { client.status().await });
        match tokio::time::timeout(OPERATION, asked).await {
            Ok(answer) => Ok(answer.map_err(|e| format!("{e:?}"))),
            Err(_) => Err("live: a status request hangs".into()),
        }
    }

    /// Describes the recovery work that remains, or returns `None` if the cluster has healed.
    fn pending_work(&self, status: &ClusterStatus) -> Option<String> {
        let machines = &self.cluster.machines;
        let here: BTreeSet<NodeId> = self.cluster.in_service().map(|at| machines[at].id).collect();
        let (known, gone): (Vec<_>, Vec<_>) = status.nodes.iter().partition(|n| here.contains(&n.node.id));
        let in_place = |s: NodeState| matches!(s, NodeState::Up | NodeState::Draining | NodeState::Retired);
        let away = known.iter().filter(|n| !in_place(n.node.state)).count();
        // Wiped nodes never return. Their shards are rebuilt only once they are declared lost.
        let missed = gone.iter().filter(|n| n.node.state.counts()).count();
        let draining =
            known.iter().filter(|n| n.node.state == NodeState::Draining && self.holds(n.node.id)).count();
        let ClusterStatus { stale, unreadable, repair, .. } = status;
        let under_target = self.under_target();
        let work = repair.queued + repair.running;
        let condemned = here.iter().filter(|id| self.has_condemned(**id)).count();
        let moving = self.migrations().len();
        let recoding = self.repos_to_reencode().unwrap_or(usize::MAX);
        let voters = self.cluster.voters();
        let policies = self.newest.as_ref().and_then(|n| n.view.distinct_policies().ok()).unwrap_or_default();
        let voting = voters.iter().all(|id| here.contains(id)) && are_well_spread(status, &voters, &policies);
        let garbage = self.cluster.garbage().unwrap_or_else(Some);
        let placed = voting && !stale && known.len() == here.len() && away + missed + draining == 0;
        let whole = under_target == 0 && *unreadable == 0 && work == 0 && condemned == 0;
        if placed && whole && garbage.is_none() && moving + recoding == 0 {
            return None;
        }
        Some(format!(
            "stale {stale}, {} voters, {} of {} nodes known, {away} away, {missed} not declared lost, {draining} not drained, \
             {under_target} packs degraded, {unreadable} unreadable, {work} repairs to do, {condemned} nodes \
             have to sweep, {moving} regions moving, {recoding} repositories to re-encode, garbage {garbage:?}, last error {:?}{}",
            voters.len(),
            known.len(),
            here.len(),
            repair.last_error,
            self.describe_degraded_pack()
        ))
    }

    /// Counts the degraded packs that repair could fix. A pack encoded for more nodes than remain
    /// needs re-encoding, which is the operator's decision.
    pub(crate) fn under_target(&self) -> usize {
        let Some(Newest { view, packs }) = &self.newest else { return usize::MAX };
        let is_degraded = |pack: &&PackRecord| {
            view.is_under_target(pack.no).unwrap_or(true) && !self.cluster.lacks_room_for(view, pack)
        };
        packs.iter().filter(is_degraded).count()
    }

    /// Describes the first degraded pack: its holders, their regions and their states.
    fn describe_degraded_pack(&self) -> String {
        let Some(Newest { view, packs }) = &self.newest else { return String::new() };
        let is_degraded = |pack: &&PackRecord| view.is_under_target(pack.no).unwrap_or(false);
        let Some(pack) = packs.iter().find(is_degraded) else { return String::new() };
        let place = |node: NodeId| {
            let at = self.cluster.machine_of(node).map_or(0, |at| self.cluster.machines[at].label);
            let known = view.node(node).ok().flatten();
            known.map_or("none".into(), |n| format!("p{at} {} {}", n.region, n.state.as_str()))
        };
        let holders = pack.stripe.shards.iter().map(|shard| shard.node.map_or("none".into(), place));
        let nodes = view.nodes().unwrap_or_default();
        format!(
            "; pack {} ({}) is stored on [{}], nodes are [{}]",
            pack.id,
            pack.stripe.scheme,
            holders.collect::<Vec<_>>().join(", "),
            nodes.iter().map(|n| place(n.id)).collect::<Vec<_>>().join(", ")
        )
    }

    /// Whether a node still has condemned shards to delete.
    fn has_condemned(&self, id: NodeId) -> bool {
        let has_rows =
            |newest: &Newest| newest.view.condemned(id, None, 1).is_ok_and(|page| !page.rows.is_empty());
        self.newest.as_ref().is_none_or(|newest| has_rows(newest) && !cannot_catch_up(&newest.view, id))
    }

    /// Whether a node still holds a shard of a pack that would fit on the other nodes.
    fn holds(&self, id: NodeId) -> bool {
        let Some(Newest { view, packs }) = &self.newest else { return true };
        let held = |pack: &&PackRecord| pack.stripe.shards.iter().any(|shard| shard.node == Some(id));
        packs.iter().filter(held).any(|pack| !too_wide(view, pack))
    }

    /// Checks that the background scrub finds and repairs corruption without a client's request.
    async fn check_background_scrub(&mut self, inspector: &Agent) -> Result<(), Violation> {
        // A yearly scrub sleeps for up to an hour before it sees that its period has changed.
        if self.tallies.faults.contains_key(Accident::RareScrub.kind()) {
            return Ok(());
        }
        self.advance(SCRUB_PERIOD * 2).await?;
        self.wait_healed(inspector).await?;
        self.check(Moment::Step)?;
        let packs = self.newest.as_ref().map_or(&[][..], |newest| &newest.packs);
        for (at, file) in packs.iter().flat_map(|pack| Oracle::places(&self.cluster, pack)).flatten() {
            if !self.oracle.is_durable(&self.cluster, at, &file) {
                let label = self.cluster.machines[at].label;
                return Err(format!(
                    "verified: p{label} did not detect by background scrub that {file} is corrupt"
                ));
            }
        }
        Ok(())
    }

    /// Scrubs until a scrub is clean. Damage that a scrub finds is reported and repaired.
    async fn scrub_until_clean(&mut self, inspector: &Agent) -> Result<(), Violation> {
        for _ in 0..SCRUBS_MAX {
            let found = inspector.scrub().await?;
            self.wait_for_nodes().await?;
            self.wait_healed(inspector).await?;
            // A store that failed earlier may stop its node only now, on its next use.
            if found.bad + found.missing == 0 && found.failed.is_empty() {
                return Ok(());
            }
            self.advance(POLL_INTERVAL * 5).await?;
        }
        Err(format!("heals: {SCRUBS_MAX} consecutive scrubs failed or found bad or missing shards"))
    }

    /// Has every client back up at full redundancy and list snapshots. Any failure is now a
    /// violation.
    async fn check_service(&mut self) -> Result<(), Violation> {
        self.advance(Duration::from_secs(25)).await?;
        while self.cluster.history.is_anybody_held() {
            self.advance(POLL_INTERVAL).await?;
        }
        self.strict = true;
        for slot in &mut self.slots {
            slot.enqueue(Work::Incremental);
            slot.enqueue(Work::List);
        }
        self.wait_for_clients().await?;
        for (number, slot) in self.slots.iter().enumerate() {
            if slot.agent.is_none() {
                return Err(format!("live: client {number} never came back"));
            }
        }
        Ok(())
    }

    /// Waits until all replicas reach the same index and no garbage remains. Rebalancing may have
    /// condemned more shards during the restores.
    async fn wait_quiescent(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let agreed = self.cluster.check_agreement()? == 1;
            let garbage = self.cluster.garbage()?;
            if agreed && garbage.is_none() {
                break;
            }
            if Instant::now() > deadline {
                let agree = "agree: replicas do not reach the same index in a quiet cluster".to_string();
                return Err(garbage.filter(|_| agreed).map_or(agree, |garbage| format!("heals: {garbage}")));
            }
            self.advance(POLL_INTERVAL / 2).await?;
        }
        event!(self.world, 0, "{} snapshots restored, all is well", self.promises.len());
        Ok(())
    }
}
