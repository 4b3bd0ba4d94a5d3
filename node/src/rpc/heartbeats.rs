//! The leader's side of the membership calls: heartbeats, and requests to give up a vote.

use super::internal;
use crate::maintain::context::NodeContext;
use crate::maintain::membership::call_back::uncallable;
use crate::maintain::membership::failure_detector::{FailureDetector, Load};
use crate::maintain::membership::slow_nodes::Latency;
use crate::raft::membership::MembershipError;
use crate::rpc::raft::HeartbeatSink;
use async_trait::async_trait;
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use farshore_proto::convert::raft::Heartbeat;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{GiveUpVoteReply, HeartbeatReply, HeartbeatRequest};
use std::sync::Arc;
use tokio::time::Instant;

/// Receives heartbeats while this node leads.
pub(super) struct Heartbeats {
    pub ctx: Arc<NodeContext>,
    pub health: FailureDetector,
}

#[async_trait]
impl HeartbeatSink for Heartbeats {
    /// Records a heartbeat. It does not count if the sender has another incarnation, is retired,
    /// lacks the cluster's feature level or is unreachable from here. The reply tells the sender
    /// why.
    async fn beat(&self, from: NodeId, beat: HeartbeatRequest) -> Result<HeartbeatReply, ApiError> {
        let ctx = &self.ctx;
        let store_error = beat.store_error.clone();
        let beat = Heartbeat::try_from(beat)?;
        if !ctx.consensus.is_leader() {
            return Ok(HeartbeatReply { leader: Some(self.leader()?), ..HeartbeatReply::default() });
        }
        // A node that accepts no connections can neither replicate nor serve shards. Accept its
        // heartbeat only if it reports a new address, which the catalogue cannot learn otherwise.
        let is_unreachable =
            ctx.consensus.note_incoming_call(from) && ctx.peers.addr(from).as_ref() == Some(&beat.node.addr);
        let known = ctx.view().and_then(|view| view.node(from)).map_err(internal)?;
        // The initial voters have already answered the node that founded the cluster.
        let failure = if known.is_some() || ctx.consensus.status().voters.contains(&from) {
            let failure = is_unreachable.then(|| uncallable(&beat.node.addr, "its connections fail"));
            self.health.call_backs.note_member(&beat.node, failure.clone());
            failure
        } else {
            self.health.call_backs.check(ctx, &beat.node).await.err()
        };
        if let Some(why) = failure {
            let name = &beat.node.name;
            return Err(ApiError::Unreachable(format!("node {name} is not counted, because {why}")));
        }
        let incarnation = ctx.consensus.peer_identity().known(from).unwrap_or(0);
        let view = ctx.view().map_err(internal)?;
        let feature_level = view.level();
        let retired = known.is_some_and(|node| node.state == NodeState::Retired);
        let able = beat.level >= feature_level;
        // A node votes without its store, so catalogue time needs its clock in any case.
        if able && !retired {
            ctx.consensus.note_clock(from, beat.clock_ms);
        }
        if !store_error.is_empty() {
            self.health.record_store_error(from, &store_error, Instant::now());
        } else if able && !retired && (incarnation == 0 || incarnation == beat.incarnation) {
            let Heartbeat { used, free, shards, bad_found, rtt_us, disk_us, .. } = beat;
            let pace = Latency::from_micros(rtt_us, disk_us);
            let load = Load { used, free, shards, bad_found, pace };
            self.health.record_heartbeat(beat.node, beat.incarnation, beat.level, load, Instant::now());
        }
        let slow = self.ctx.peer_health.slow().into_iter().map(|node| node.0).collect();
        let suspect_after_ms = ctx.timing.suspect_after.as_millis() as u64;
        Ok(HeartbeatReply { incarnation, retired, leader: None, feature_level, slow, suspect_after_ms })
    }

    async fn give_up_vote(&self, from: NodeId) -> Result<GiveUpVoteReply, ApiError> {
        if !self.ctx.consensus.is_leader() {
            return Ok(GiveUpVoteReply { leader: Some(self.leader()?) });
        }
        tracing::warn!(%from, "the replica of this node is damaged; it gives up its vote and resyncs");
        self.ctx.consensus.expel(from).await.map_err(|e| match e {
            MembershipError::Later(why) => ApiError::NoQuorum(why),
            MembershipError::Refused(why) => ApiError::Invalid(why),
            MembershipError::Stopped(why) => ApiError::Internal(why),
        })?;
        Ok(GiveUpVoteReply { leader: None })
    }
}

impl Heartbeats {
    /// The leader's record, for a redirect. The caller's configuration may not list the current
    /// voters.
    fn leader(&self) -> Result<farshore_proto::wire::Node, ApiError> {
        let ctx = &self.ctx;
        let view = ctx.view().map_err(internal)?;
        let leader = ctx.consensus.leader().map(|leader| view.node(leader)).transpose();
        let leader = leader.map_err(internal)?.flatten().filter(|leader| leader.id != ctx.own.id);
        let leader = leader.ok_or_else(|| ApiError::NoQuorum("this node does not lead".into()))?;
        Ok(leader.into())
    }
}
