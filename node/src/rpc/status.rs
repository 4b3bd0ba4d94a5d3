//! Builds the cluster status from the catalogue and from the state of the workers. Only the leader
//! has heartbeats and repair status, so other nodes mark their reply as stale.

use super::link_bytes;
use super::{internal, jobs, what_if};
use crate::catalogue::Safety;
use crate::maintain::context::NodeContext;
use crate::maintain::export::schedule::Exports;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::redundancy::RedundancyCache;
use crate::maintain::repair::status::{Repairs, TaskSummary};
use bytes::Bytes;
use farshore_core::id::NodeId;
use farshore_core::level::LEVEL_FIRST;
use farshore_core::topology::NodeRecord;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{NodeStatus, RepairStatus, StatusReply, UrgentRepair};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The sources of the status.
pub(crate) struct StatusSources {
    pub ctx: Arc<NodeContext>,
    pub health: FailureDetector,
    pub redundancy: RedundancyCache,
    pub repairs: Repairs,
    pub exports: Exports,
}

impl StatusSources {
    /// The cluster status as this node sees it.
    pub(crate) async fn cluster_status(&self) -> Result<StatusReply, ApiError> {
        let ctx = &self.ctx;
        let confirmed = what_if::confirm(ctx).await;
        let view = ctx.view().map_err(internal)?;
        let standing = ctx.consensus.status();
        // Claim no failure tolerance before the first scan has finished.
        let (safety, is_current) = self.redundancy.current(ctx, &self.health).await.map_err(internal)?;
        let counts = view.counts();
        let listed = Safety { packs: counts.packs, under_target: counts.under_target, ..Safety::default() };
        let safety = safety.unwrap_or(listed);
        let exports = self.exports.status();
        let (bases_since, bases_fail) = exports.bases_fail.unzip();
        let unexported = exports.behind_since.into_iter().chain(bases_since).min();
        let time = ctx.consensus.time_ms();
        let levels = view.node_levels().map_err(internal)?;
        let node_status = |node: NodeRecord| {
            let feature_level = levels.get(&node.id).copied().unwrap_or(LEVEL_FIRST);
            NodeStatus { feature_level, ..self.node_status(node, &standing.voters, time) }
        };
        let known = jobs::list(ctx, &view, None, &Default::default())?;
        Ok(StatusReply {
            cluster: Bytes::copy_from_slice(ctx.cluster.as_bytes()),
            answering: ctx.own.id.0,
            leader: standing.leadership.leader.map_or(0, |node| node.0),
            term: standing.leadership.term,
            applied: view.applied(),
            stale: !confirmed,
            nodes: view.nodes().map_err(internal)?.into_iter().map(node_status).collect(),
            repair: Some(self.repair_status()),
            packs: safety.packs,
            under_target: safety.under_target,
            endangered: safety.endangered,
            unreadable: safety.unreadable,
            survives_region: is_current && safety.survives_region(),
            fatal_regions: safety.fatal_regions.iter().map(ToString::to_string).collect(),
            catalogue_ms: view.time_ms(),
            state_hash: Bytes::copy_from_slice(&view.state_hash().0),
            formation: ctx.consensus.peer_identity().bootstrap_id(),
            topology_epoch: view.intent().map_err(internal)?.epoch,
            unexported_ms: unexported.map_or(0, |since| since.elapsed().as_millis() as u64),
            export_error: exports.failed.or(bases_fail).unwrap_or_default(),
            export_every_ms: ctx.timing.export_every.as_millis() as u64,
            feature_level: view.level(),
            migrations: view.migrations().map_err(internal)?.into_iter().map(Into::into).collect(),
            scrub_paused: view.upkeep().map_err(internal)?.scrub_paused,
            late_jobs: jobs::late(&known),
            failed_jobs: jobs::failed(&known),
            drilled_ms: jobs::drilled_ms(&known),
            jobs: known.len() as u32,
            promised_fatal: safety.promised.into_iter().collect(),
            promises_known: is_current,
            fatal_providers: safety.fatal_providers.into_iter().collect(),
            providers_known: is_current,
            policies: view.distinct_policies().map_err(internal)?.into_iter().map(Into::into).collect(),
        })
    }

    /// The status of one node, without its feature level. `time` is the cluster time.
    pub(crate) fn node_status(
        &self,
        node: NodeRecord,
        voters: &BTreeSet<NodeId>,
        time: Option<u64>,
    ) -> NodeStatus {
        let health = self.health.of(node.id, node.state, Instant::now());
        let load = health.load.unwrap_or_default();
        let (rtt_us, disk_us) = load.pace.to_micros();
        let clock_offset_ms = time.and_then(|time| self.ctx.consensus.clock_offset_ms(node.id, time));
        NodeStatus {
            voter: voters.contains(&node.id),
            heard: health.load.is_some(),
            used: load.used,
            free: load.free,
            shards: load.shards,
            silent_ms: self.follower_silence(node.id, voters).unwrap_or(health.silent).as_millis() as u64,
            grace_left_ms: health.grace_left.as_millis() as u64,
            clock_offset_ms: clock_offset_ms.unwrap_or(0),
            rtt_us,
            disk_us,
            slow: self.ctx.peer_health.slow().contains(&node.id),
            flaps: health.flaps,
            held_ms: health.held.as_millis() as u64,
            store_error: self.health.store_error(node.id, Instant::now()).unwrap_or_default(),
            node: Some(node.into()),
            ..NodeStatus::default()
        }
    }

    /// The time since a node was last heard from, as a follower can tell it; `None` on the leader.
    /// Without a leader, voters hear each other's Raft messages. An unknown time is reported as
    /// zero.
    fn follower_silence(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> Option<Duration> {
        let ctx = &self.ctx;
        if ctx.leading().is_some_and(|term| self.health.tracks_term(term)) {
            return None;
        }
        let judges = ctx.consensus.living_leader().is_none() && voters.contains(&ctx.own.id);
        if judges && voters.contains(&node) {
            ctx.consensus.time_since_contact(node)
        } else {
            Some(Duration::ZERO)
        }
    }

    fn repair_status(&self) -> RepairStatus {
        let state = self.repairs.get();
        let now = Instant::now();
        let recent = state.speed.recent(now);
        RepairStatus {
            queued: state.queued,
            running: state.running,
            rebuilt: state.rebuilt,
            failed: state.failed,
            last_error: state.last_error,
            bad_found: self.health.bad_found(),
            links: state.links.into_iter().map(link_bytes).collect(),
            singly_bytes: state.singly,
            liars: state.liars.into_iter().map(|node| node.0).collect(),
            held: state.held,
            spent_micros: state.spent_micros,
            kept: state.kept,
            queued_bytes: state.bytes,
            queue_full: state.queue_full,
            recent_shards: recent.shards,
            recent_bytes: recent.bytes,
            recent_ms: recent.within.as_millis() as u64,
            failed_ago_ms: state.failed_at.map_or(0, |at| at.elapsed().as_millis() as u64),
            busy_bytes: state.speed.bytes,
            busy_ms: state.speed.busy(now).as_millis() as u64,
            urgent: state.urgent.into_iter().map(urgent).collect(),
        }
    }
}

fn urgent(task: TaskSummary) -> UrgentRepair {
    UrgentRepair {
        stripe: Bytes::copy_from_slice(task.stripe.as_bytes()),
        pack: task.pack.0,
        index: task.index.into(),
        to: task.to.0,
        spare: task.priority.spare.into(),
        spare_after_region: task.priority.spare_after_region.into(),
        running: task.running,
    }
}
