//! A sample status for tests.

use farshore_client::api::{ClusterStatus, LateJob, NodeStatus, RepairStatus};
use farshore_core::catalogue::Migration;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{NodeRecord, NodeState};

/// A cluster with a node in every state that a health code concerns.
pub fn sample() -> ClusterStatus {
    let node = |(id, state): (u64, NodeState)| NodeStatus {
        node: NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: format!("p/r{}", id % 3).parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1 << 40,
            state,
        },
        voter: id <= 3,
        heard: true,
        used: 10,
        free: 1 << 40,
        shards: 2,
        silent_ms: if state == NodeState::Up { 10 } else { 90_000 },
        grace_left_ms: if state == NodeState::Down { 60_000 } else { 0 },
        clock_offset_ms: 0,
        feature_level: 1,
        rtt_us: 200,
        disk_us: 0,
        slow: id == 4,
        flaps: id as u32,
        held_ms: 0,
    };
    let states = [NodeState::Up, NodeState::Down, NodeState::Lost, NodeState::Up, NodeState::Retired];
    ClusterStatus {
        cluster: ClusterId([1; 16]),
        answering: NodeId(1),
        leader: Some(NodeId(1)),
        term: 1,
        applied: 1,
        stale: false,
        feature_level: 1,
        epoch: 1,
        nodes: (1..).zip(states).map(node).collect(),
        repair: RepairStatus::default(),
        packs: 10,
        under_target: 4,
        endangered: 2,
        unreadable: 1,
        survives_region: false,
        fatal_regions: vec!["p/r1".into()],
        promised_fatal: Some(vec!["p/r1".into()]),
        catalogue_ms: 1_000,
        state_hash: vec![],
        unexported_ms: 0,
        export_error: String::new(),
        export_every_ms: 10_000,
        migrations: vec![Migration {
            from: "p/r1".parse().unwrap(),
            to: "p/r2".parse().unwrap(),
            cold: true,
            since_ms: 500,
            nodes: [NodeId(1), NodeId(4)].into(),
        }],
        scrub_paused: false,
        late_jobs: vec![LateJob {
            repo: "main".into(),
            job: "home".into(),
            late_ms: 60_000,
            failed: Some(13),
        }],
        drilled_ms: None,
        jobs: 2,
    }
}
