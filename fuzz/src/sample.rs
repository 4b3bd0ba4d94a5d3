//! Material for seeds: the fixtures of every format, which are real encodings from all releases,
//! and a sample sequence of catalogue commands.

use farshore_core::catalogue::{
    ChunkSpan, Command, CondemnedPack, Lock, LockMode, PackCommit, PackKind, RepoChange, RepoRecord,
    ShardRecord, SnapshotKind, SnapshotLabel, SnapshotRecord, Upkeep,
};
use farshore_core::erasure::Scheme;
use farshore_core::host::Entropy;
use farshore_core::id::{
    ChunkId, ClusterId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, ShardHash, SnapshotId,
};
use farshore_core::level::FEATURE_LEVEL;
use farshore_core::policy::Policy;
use farshore_core::shard::PackInfo;
use farshore_core::topology::{Change, NodeRecord, NodeState};
use farshore_node::catalogue::LiveSet;

/// The deterministic entropy source with which the client fixtures were encrypted.
pub struct Counting;

impl Entropy for Counting {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.iter_mut().zip(0..).for_each(|(byte, n)| *byte = n);
    }
}

/// Parses a file of `fixtures/` into names and bytes.
pub fn fixtures(text: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let lines = text.lines().filter_map(|line| line.split_once(" = "));
    lines.map(|(name, hex)| {
        let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("fixtures are hexadecimal");
        (name, (0..hex.len()).step_by(2).map(digits).collect())
    })
}

/// The shard metadata of a small pack.
pub fn pack_info() -> PackInfo {
    let scheme = Scheme::new(4, 2, 2).expect("a scheme");
    let cluster = ClusterId([1; 16]);
    let repo = RepoId([2; 16]);
    let pack = PackId([3; 32]);
    PackInfo { cluster, repo, pack, pack_len: 1_000, scheme }
}

/// The repository of [`life`].
const REPO: RepoId = RepoId([1; 16]);
const SESSION: SessionId = SessionId([2; 16]);

/// A node that is up, in one of three regions.
pub fn node(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("n{id}").parse().expect("a name"),
        region: format!("test/r{}", id % 3).parse().expect("a region"),
        zone: None,
        addr: format!("n{id}:7400"),
        capacity: 1 << 40,
        state: NodeState::Up,
    }
}

fn pack(which: u8) -> PackCommit {
    let scheme = Scheme::new(4, 2, 2).expect("a scheme");
    let span = |i: u8| ChunkSpan { id: ChunkId([which + i; 32]), offset: u32::from(i) * 300, len: 300 };
    let shard = |i: u64| ShardRecord { node: Some(NodeId(i + 1)), hash: ShardHash([which; 32]) };
    PackCommit {
        id: PackId([which; 32]),
        kind: PackKind::Data,
        len: 1_000,
        chunks: (0..3).map(span).collect(),
        scheme,
        shard_len: scheme.shard_len(1_000),
        shards: (0..6).map(shard).collect(),
    }
}

fn snapshot(which: u8, live: std::ops::Range<u64>) -> SnapshotRecord {
    SnapshotRecord {
        id: SnapshotId([which; 32]),
        repo: REPO,
        kind: SnapshotKind::Full,
        parent: None,
        group: [0; 16],
        committed_ms: 0,
        label: SnapshotLabel { tags: vec![[3; 8]], utc_offset_min: Some(60), ..SnapshotLabel::default() },
        sealed: vec![which; 10],
        live: live.map(Ordinal).collect::<LiveSet>().encode(),
    }
}

/// A command sequence that covers the life cycle of a small cluster. Applied in order, every
/// command succeeds.
pub fn life() -> Vec<Command> {
    let policy = Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 };
    let repo = RepoRecord {
        id: REPO,
        name: "docs".parse().expect("a name"),
        policy,
        sealed_config: vec![1],
        key_slots: vec![vec![2]],
    };
    let change = |change| Command::ChangeRepository { repo: REPO, change };
    let one = SnapshotId([8; 32]);
    let lock = Lock { mode: LockMode::Governance, until_ms: 5_000 };
    let region = |text: &str| text.parse().expect("a region");
    let admit = |id| Command::AdmitNode { node: node(id), incarnation: 1, level: FEATURE_LEVEL };
    let mut life = vec![Command::FormCluster { cluster: ClusterId([9; 16]) }];
    life.extend((1..=7).map(admit));
    life.extend([
        Command::RaiseLevel { to: FEATURE_LEVEL },
        Command::CreateRepository { repo },
        Command::OpenSession { session: SESSION, repo: REPO, seen: 0 },
        Command::CommitPacks { session: SESSION, packs: vec![pack(20), pack(30), pack(40)] },
        Command::CommitSnapshot { session: SESSION, snapshot: snapshot(8, 0..6), replaces: None },
        Command::CommitSnapshot { session: SESSION, snapshot: snapshot(9, 0..3), replaces: None },
        Command::PlaceShard { pack: PackNo(1), generation: 0, index: 0, node: NodeId(7) },
        Command::ShardBad { pack: PackNo(1), index: 1, node: NodeId(2) },
        Command::Recheck { packs: vec![PackNo(1), PackNo(2)] },
        Command::EndSessions { sessions: vec![SESSION] },
        change(RepoChange::LockSnapshot { snapshot: one, lock, bypass: false }),
        change(RepoChange::Answer { snapshot: one, answer: farshore_core::retention::Answer::Dropped }),
        change(RepoChange::Forget { snapshots: vec![one], bypass: true }),
        change(RepoChange::Purge { snapshots: vec![one], early: true }),
        change(RepoChange::SetPolicy { policy, scheme: Scheme::new(4, 2, 2).expect("a scheme") }),
        Command::CondemnPacks { packs: vec![PackNo(1), PackNo(2)] },
        Command::RevivePacks { packs: vec![PackNo(1)] },
        Command::DropPacks { packs: vec![CondemnedPack { no: PackNo(2), at: 24 }], looked: 30 },
        Command::SetUpkeep { upkeep: Upkeep { node_bytes_s: Some(1), ..Upkeep::default() } },
        Command::StageTopology { request: [1; 16], epoch: 7, changes: vec![Change::Drain(NodeId(1))] },
        Command::ChangeTopology { request: [2; 16], epoch: 8, changes: vec![Change::Drain(NodeId(1))] },
        Command::Migrate {
            request: [3; 16],
            epoch: 9,
            from: region("test/r0"),
            to: region("test/r1"),
            cold: true,
        },
        Command::EndMigration { request: [4; 16], epoch: 10, from: region("test/r0"), keep: true },
        Command::BeginEra { era: 1, node: NodeId(1) },
    ]);
    life
}
