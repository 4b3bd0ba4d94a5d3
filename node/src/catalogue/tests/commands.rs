//! Model-based tests: random valid and hostile commands must give the same replies and state as the
//! model, for any batching and across image transfers.

use super::compare::compare;
use super::model::{Model, kind};
use crate::catalogue::*;
use crate::kv::memory::MemoryKv;
use farshore_core::catalogue::*;
use farshore_core::erasure::Scheme;
use farshore_core::id::*;
use farshore_core::level::FEATURE_LEVEL;
use farshore_core::policy::Policy;
use farshore_core::topology::{Change, Name, NodeRecord, NodeState, Region};
use farshore_core::units::DAY_MS;
use proptest::prelude::*;

pub(super) const NODES: u64 = 7;
/// The actor for tests in which it does not matter.
pub(super) const ACTOR: Actor = Actor::Node(NodeId(1));

pub(super) fn new_catalogue() -> Catalogue {
    Catalogue::open(Arc::new(MemoryKv::new())).unwrap()
}

/// Alternates between a node and several clients.
fn asker(nth: u64) -> Actor {
    if nth.is_multiple_of(3) { ACTOR } else { Actor::Client(format!("c{}", nth % 5).parse().unwrap()) }
}

pub(super) fn node(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("n{id}").parse().unwrap(),
        region: format!("test/r{}", id % 3).parse().unwrap(),
        zone: None,
        addr: format!("host{id}:7000"),
        capacity: 1 << 40,
        state: NodeState::Lost, // ignored: a new node is up
    }
}

pub(super) fn repo(id: u8, name: u8, floor_nodes: u8) -> RepoRecord {
    RepoRecord {
        id: RepoId([id; 16]),
        name: format!("repo{name}").parse().unwrap(),
        policy: Policy { regions: 1, nodes: 0, providers: 0, floor_nodes },
        sealed_config: vec![1, 2, 3],
        key_slots: vec![vec![4]],
    }
}

/// Pack number `which` always has the same contents; packs share some chunks.
pub(super) fn pack(which: u8, holders: &[Option<u64>]) -> PackCommit {
    let scheme = Scheme::new(4, 2, 2).unwrap();
    let len = 1_000 + u64::from(which) * 100;
    let chunks =
        (0..3).map(|i| ChunkSpan { id: ChunkId([which + i * 2; 32]), offset: u32::from(i) * 300, len: 300 });
    let shards = (0..6u8).map(|i| ShardRecord {
        node: holders.get(usize::from(i)).copied().flatten().map(NodeId),
        hash: ShardHash([which + 1; 32]),
    });
    PackCommit {
        id: PackId([which; 32]),
        kind: if which.is_multiple_of(2) { PackKind::Data } else { PackKind::Tree },
        len,
        chunks: chunks.collect(),
        scheme,
        shard_len: scheme.shard_len(len),
        shards: shards.collect(),
    }
}

fn damage(mut pack: PackCommit, how: u8) -> PackCommit {
    match how {
        1 => pack.len = 0,
        2 => pack.len = 899,
        3 => pack.shard_len += 1,
        4 => drop(pack.shards.pop()),
        5 => pack.shards[1].hash = ShardHash([0; 32]),
        6 => pack.chunks[1].id = pack.chunks[0].id,
        7 => pack.chunks.swap(0, 1),
        8 => pack.chunks[2].len = 0,
        9 => pack.chunks[0].len = 301,
        10 => pack.chunks.clear(),
        11 => pack.chunks.truncate(2),
        12 => pack.kind = PackKind::Tree,
        13 => pack.chunks[2].id = ChunkId([99; 32]),
        _ => {}
    }
    pack
}

pub(super) fn snapshot(which: u8, repo: u8, live: &[u64], how: u8) -> SnapshotRecord {
    let mut live = live.iter().copied().map(Ordinal).collect::<LiveSet>().encode();
    match how {
        1 => live.push(0),
        2 => drop(live.pop()),
        3 => live = vec![0xff; 40],
        _ => {}
    }
    SnapshotRecord {
        id: SnapshotId([which; 32]),
        repo: RepoId([repo; 16]),
        kind: SnapshotKind::Full,
        parent: None,
        group: [0; 16],
        committed_ms: 0,
        label: SnapshotLabel { partial: which == 3, ..SnapshotLabel::default() },
        sealed: vec![which; 10],
        live,
    }
}

/// A command template, resolved against the model's current state.
#[derive(Clone, Debug)]
enum Template {
    Fixed(Command),
    /// Generation is the current one, plus this.
    Place {
        pack: u64,
        off: u64,
        index: u8,
        node: u64,
    },
    /// Places a shard on the node that has a condemned copy of it.
    Return {
        copy: usize,
    },
    /// From the state the node is in.
    State {
        node: u64,
        to: NodeState,
    },
    /// The recorded holder, if there is one.
    Bad {
        pack: u64,
        index: u8,
    },
    /// The first copies that are condemned.
    Swept {
        copies: usize,
    },
    /// Under an open session, if there is one.
    Under {
        nth: usize,
        command: Command,
    },
    /// A snapshot of chunks that are there, and maybe one that is not.
    Snap {
        nth: usize,
        which: u8,
        chunks: Vec<usize>,
        replaces: Option<u8>,
    },
    /// Of a snapshot that is there, in the trash or not.
    Change {
        nth: usize,
        change: RepoChange,
    },
    Condemn {
        packs: Vec<usize>,
    },
    Revive {
        packs: Vec<usize>,
    },
    /// The condemnation index is exact, or off by one.
    Drop {
        packs: Vec<usize>,
        off: u64,
        looked: Option<u64>,
    },
    /// A shard that may or may not be recorded.
    Orphan {
        pack: usize,
        index: u8,
        node: u64,
        session: Option<usize>,
        seen: u64,
    },
    /// Chunks of some packs, into a new one.
    Compact {
        packs: Vec<usize>,
        which: u8,
        skip: usize,
    },
    /// A migration command at the current epoch plus an offset.
    Migration {
        request: u8,
        off: u64,
        from: Region,
        to: Region,
        how: u8,
    },
    /// Each stripe is a position among the moved packs, a generation offset and a mask of good
    /// shards.
    Verified {
        subject: usize,
        stripes: Vec<(usize, u64, u8)>,
        end: bool,
    },
    /// At the current epoch, plus this.
    Topology {
        request: u8,
        off: u64,
        changes: Vec<Change>,
        stage: bool,
    },
}

fn state() -> impl Strategy<Value = NodeState> {
    (0..6usize).prop_map(|i| NodeState::ALL[i])
}

fn template() -> impl Strategy<Value = Template> {
    let off = prop_oneof![6 => Just(0u64), 1 => Just(1u64)];
    let place = (0..7u64, off, 0..7u8, 1..=NODES + 1);
    prop_oneof![
        4 => command().prop_map(Template::Fixed),
        2 => place.prop_map(|(pack, off, index, node)| Template::Place { pack, off, index, node }),
        1 => (0..5usize).prop_map(|copy| Template::Return { copy }),
        1 => (1..NODES, state()).prop_map(|(node, to)| Template::State { node, to }),
        1 => (0..7u64, 0..6u8).prop_map(|(pack, index)| Template::Bad { pack, index }),
        1 => (0..5usize).prop_map(|copies| Template::Swept { copies }),
        6 => (0..4usize, command()).prop_map(|(nth, command)| Template::Under { nth, command }),
        3 => (0..4usize, 0..5u8, prop::collection::vec(0..40usize, 0..5), prop::option::weighted(0.2, 0..5u8))
            .prop_map(|(nth, which, chunks, replaces)| Template::Snap { nth, which, chunks, replaces }),
        3 => (0..6usize, change()).prop_map(|(nth, change)| Template::Change { nth, change }),
        3 => packs().prop_map(|packs| Template::Condemn { packs }),
        1 => packs().prop_map(|packs| Template::Revive { packs }),
        3 => (packs(), prop_oneof![6 => Just(0u64), 1 => Just(1u64)], prop::option::weighted(0.2, 0..40u64))
            .prop_map(|(packs, off, looked)| Template::Drop { packs, off, looked }),
        1 => (0..7usize, 0..6u8, 1..=NODES, prop::option::of(0..3usize), 0..60u64).prop_map(
            |(pack, index, node, session, seen)| Template::Orphan { pack, index, node, session, seen }
        ),
        1 => (packs(), 0..4u8, 0..3usize).prop_map(|(packs, which, skip)| Template::Compact { packs, which, skip }),
        2 => topology(),
        1 => migration(),
        2 => (0..4usize, prop::collection::vec((0..6usize, 0..2u64, any::<u8>()), 0..4), any::<bool>())
            .prop_map(|(subject, stripes, end)| Template::Verified { subject, stripes, end }),
    ]
}

fn packs() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(0..7usize, 1..4)
}

fn change() -> impl Strategy<Value = RepoChange> {
    let ids = || prop::collection::vec((0..5u8).prop_map(|s| SnapshotId([s; 32])), 0..3);
    let mode =
        || any::<bool>().prop_map(|hard| if hard { LockMode::Compliance } else { LockMode::Governance });
    let lock = (mode(), 0..120u64).prop_map(|(mode, until_ms)| Lock { mode, until_ms });
    let repo_lock = (mode(), 0..60u64).prop_map(|(mode, for_ms)| RepoLock { mode, for_ms });
    let soft = |lock: RepoLock| RepoLock { mode: LockMode::Governance, ..lock };
    prop_oneof![
        6 => (ids(), any::<bool>()).prop_map(|(snapshots, bypass)| RepoChange::Forget { snapshots, bypass }),
        2 => ids().prop_map(|snapshots| RepoChange::Undelete { snapshots }),
        5 => (ids(), any::<bool>()).prop_map(|(snapshots, early)| RepoChange::Purge { snapshots, early }),
        4 => ((0..5u8), lock, any::<bool>()).prop_map(|(s, lock, bypass)| {
            RepoChange::LockSnapshot { snapshot: SnapshotId([s; 32]), lock, bypass }
        }),
        4 => (prop::option::of(repo_lock.prop_map(soft)), any::<bool>())
            .prop_map(|(lock, bypass)| RepoChange::Lock { lock, bypass }),
        1 => prop::option::of(0..20u64).prop_map(|trash_ms| RepoChange::SetTrash { trash_ms }),
        1 => (prop::option::of(0..4_000u64), prop::option::of(0..2_000u64), prop::option::of(0..3u32)).prop_map(
            |(bytes, daily_bytes, sessions)| RepoChange::SetQuota { quota: Quota { bytes, daily_bytes, sessions } }
        ),
        1 => prop::option::of("[a-z]{3}").prop_map(|policy| RepoChange::SetRetention { policy }),
        1 => (0..2u8, 0..3u8, 1..4u8, 1..3u8, 0..2u8).prop_map(|(regions, nodes, m, spread, floor_nodes)| {
            let policy = Policy { regions, nodes, providers: 0, floor_nodes };
            RepoChange::SetPolicy { policy, scheme: Scheme::new(1, m, spread).unwrap() }
        }),
        1 => (0..5u8).prop_map(|s| RepoChange::MarkVerified { snapshot: SnapshotId([s; 32]) }),
        3 => (slots(), slots()).prop_map(|(before, slots)| {
            RepoChange::SetKeySlots { expected: slots_hash(&before), slots }
        }),
        4 => ((0..5u8), described(), described(), 0..3usize).prop_map(|(s, before, sealed, tags)| {
            let snapshot = SnapshotId([s; 32]);
            let expected = sealed_hash(&before);
            RepoChange::Describe { snapshot, expected, sealed, tags: vec![[7; 8]; tags * 33] }
        }),
    ]
}

/// Descriptions that often match the stored one: the initial values, two others, and the invalid
/// empty one.
fn described() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![4 => (0..5u8).prop_map(|n| vec![n; 10]), 4 => (0..2u8).prop_map(|n| vec![n; 3]), 1 => Just(vec![])]
}

/// Few enough variants that compare-and-set often succeeds. The first is the initial value. Some
/// exceed the limits.
fn slots() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop_oneof![
        3 => Just(vec![vec![4]]),
        4 => (0..2u8).prop_map(|n| vec![vec![4], vec![n; 3]]),
        1 => prop_oneof![Just(vec![]), Just(vec![vec![]]), Just(vec![vec![1]; 33]), Just(vec![vec![1; 4_097]])],
    ]
}

fn topology() -> impl Strategy<Value = Template> {
    let change = (0..3usize, 1..=NODES)
        .prop_map(|(kind, node)| [Change::Drain, Change::Keep, Change::Remove][kind](NodeId(node)));
    // The previous epoch stands for a retry or a stale client.
    let off = prop_oneof![6 => Just(0u64), 2 => Just(u64::MAX), 1 => Just(1u64)];
    let changes = prop::collection::vec(change, 0..3);
    (0..3u8, off, changes, prop::bool::weighted(0.3))
        .prop_map(|(request, off, changes, stage)| Template::Topology { request, off, changes, stage })
}

fn migration() -> impl Strategy<Value = Template> {
    let region = || (0..4u8).prop_map(|r| format!("test/r{r}").parse::<Region>().unwrap());
    let off = prop_oneof![6 => Just(0u64), 2 => Just(u64::MAX), 1 => Just(1u64)];
    (0..3u8, off, region(), region(), 0..7u8).prop_map(|(request, off, from, to, how)| Template::Migration {
        request,
        off,
        from,
        to,
        how,
    })
}

fn command() -> impl Strategy<Value = Command> {
    let holder = || prop_oneof![8 => (1..NODES).prop_map(Some), 1 => Just(None), 1 => Just(Some(NODES + 1))];
    let spread = Just((1..=6).map(Some).collect::<Vec<Option<u64>>>());
    let holders = prop_oneof![3 => spread, 2 => prop::collection::vec(holder(), 6)];
    let any_pack = (0..6u8, holders, prop_oneof![4 => Just(0u8), 1 => 0..14u8]);
    let packs = prop::collection::vec(any_pack.prop_map(|(w, h, how)| damage(pack(w, &h), how)), 0..3);
    // Many ids, since an ended one cannot be reused. A few recur often.
    let session = || {
        prop_oneof![1 => 0..8u16, 4 => 0..4_000u16].prop_map(|s| {
            let [low, high] = s.to_le_bytes();
            let mut id = [low; 16];
            id[15] = high.max(if s < 256 { low } else { 0 });
            SessionId(id)
        })
    };
    let repo_id = || (0..3u8).prop_map(|r| RepoId([r; 16]));
    let live = prop::collection::vec(prop_oneof![9 => 0..8u64, 1 => 0..100u64], 0..6);
    let snap = (0..4u8, 0..2u8, live, prop_oneof![6 => Just(0u8), 1 => 0..4u8]);
    let shard = (0..6u8).prop_map(|i| ShardId { stripe: StripeId([i; 16]), index: i });
    prop_oneof![
        1 => any::<bool>().prop_map(|scrub_paused| {
            Command::SetUpkeep { upkeep: Upkeep { scrub_paused, ..Upkeep::default() } }
        }),
        1 => grant(),
        3 => job(),
        1 => any::<[u8; 16]>().prop_map(|c| Command::FormCluster { cluster: ClusterId(c) }),
        2 => (1..NODES, any::<bool>()).prop_map(|(n, good)| {
            let addr = if good { "elsewhere:1".into() } else { String::new() };
            Command::PutNode { node: NodeRecord { addr, ..node(n) } }
        }),
        4 => (1..=NODES, state(), state()).prop_map(|(n, from, to)| {
            Command::SetNodeState { node: NodeId(n), from, to }
        }),
        1 => (0..3u8, 0..3u8, 0..3u8).prop_map(|(id, n, f)| Command::CreateRepository { repo: repo(id, n, f) }),
        4 => (session(), repo_id()).prop_map(|(session, repo)| Command::OpenSession { session, repo, seen: 0 }),
        1 => prop::collection::vec(session(), 0..3).prop_map(|sessions| Command::EndSessions { sessions }),
        8 => (session(), packs).prop_map(|(session, packs)| Command::CommitPacks { session, packs }),
        4 => (session(), snap).prop_map(|(session, (which, repo, live, how))| {
            Command::CommitSnapshot { session, snapshot: snapshot(which, repo, &live, how), replaces: None }
        }),
        1 => (0..8u64, 0..8u8, 0..9u64).prop_map(|(p, index, n)| {
            Command::ShardBad { pack: PackNo(p), index, node: NodeId(n) }
        }),
        1 => prop::collection::vec(0..8u64, 0..5).prop_map(|p| {
            Command::Recheck { packs: p.into_iter().map(PackNo).collect() }
        }),
        5 => (repo_id(), change()).prop_map(|(repo, change)| Command::ChangeRepository { repo, change }),
        1 => shard.prop_map(|shard| Command::Swept { copies: vec![Condemned { node: NodeId(1), shard }] }),
        2 => (1..=NODES, 0..2u64, any::<bool>(), 0..3u64, 1..=FEATURE_LEVEL).prop_map(
            |(n, incarnation, good, capacity, level)| {
                let addr = if good { format!("there:{n}") } else { String::new() };
                let node = NodeRecord { addr, capacity, ..node(n.min(NODES - 1)) };
                Command::AdmitNode { node, incarnation, level }
            }
        ),
        1 => (0..=FEATURE_LEVEL).prop_map(|to| Command::RaiseLevel { to }),
        2 => export().prop_map(|export| Command::RecordExport { export }),
        1 => (1..NODES).prop_map(|n| Command::BeginEra { era: n as u32, node: NodeId(n) }),
    ]
}

fn job() -> impl Strategy<Value = Command> {
    let run = || (0..3u8).prop_map(|r| [r; 16]);
    let report = prop_oneof![
        6 => (run(), 0..200u64, prop::option::of(0..9u64))
            .prop_map(|(run, for_ms, promised_ms)| JobReport::Begin { run, for_ms, promised_ms }),
        2 => (run(), 0..4u8).prop_map(|(run, s)| JobReport::Saved { run, snapshot: SnapshotId([s; 32]) }),
        1 => (run(), 1..9u8).prop_map(|(run, code)| JobReport::Failed { run, code }),
        1 => (any::<bool>(), 0..9u64).prop_map(|(passed, took_ms)| JobReport::Drilled { passed, took_ms }),
        1 => any::<Option<u64>>().prop_map(|promised_ms| JobReport::Planned { promised_ms }),
        1 => Just(JobReport::Gone),
    ];
    // Few jobs, so that agents often collide. They are named after a client.
    (0..2u8, 0..1u8, report).prop_map(|(repo, job, report)| Command::ReportJob {
        repo: RepoId([repo; 16]),
        job: format!("c{job}").parse().unwrap(),
        report,
    })
}

/// Mostly administrators, since a client without rights exercises no other command.
fn grant() -> impl Strategy<Value = Command> {
    let client = || (0..5u64).prop_map(|c| format!("c{c}").parse::<Name>().unwrap());
    let repo = || prop::option::of((0..3u8).prop_map(|r| RepoId([r; 16])));
    let role = prop_oneof![2 => Just(Role::Admin), 1 => (0..6usize).prop_map(|r| Role::ALL[r])];
    prop_oneof![
        6 => client().prop_map(|client| Command::Grant { client, repo: None, role: Role::Admin }),
        2 => (client(), repo(), role).prop_map(|(client, repo, role)| Command::Grant { client, repo, role }),
        1 => (client(), repo()).prop_map(|(client, repo)| Command::Revoke { client, repo }),
    ]
}

fn export() -> impl Strategy<Value = ExportRecord> {
    let part =
        (0..9u8, prop::collection::vec(prop::option::of(1..=NODES), 2..4)).prop_map(|(which, nodes)| {
            let shard =
                |node: &Option<u64>| ShardRecord { node: node.map(NodeId), hash: ShardHash([which; 32]) };
            let shards = nodes.iter().map(shard).collect();
            ExportPart { pack: PackId([which; 32]), len: 100, scheme: Scheme::new(1, 1, 1).unwrap(), shards }
        });
    (0..4u8, any::<bool>(), 0..9u64, prop::collection::vec(part, 0..3)).prop_map(|(id, base, to, parts)| {
        let from = if base { 0 } else { u64::from(id) };
        ExportRecord { id: ExportId([id; 16]), base, from, to, time_ms: 0, made_ms: 0, bytes: 100, parts }
    })
}

fn resolve(template: Template, model: &Model) -> Command {
    let pack_at = |nth: u64| model.packs.values().nth(nth as usize);
    let some = |nth: &[usize]| {
        nth.iter().filter_map(|nth| model.packs.values().nth(*nth)).map(|pack| pack.no).collect::<Vec<_>>()
    };
    let nth_session = |nth: usize| model.sessions.values().nth(nth % model.sessions.len().max(1));
    match template {
        Template::Fixed(command) => command,
        Template::Under { nth, command } => {
            let Some(open) = nth_session(nth) else { return command };
            match command {
                Command::CommitPacks { packs, .. } => Command::CommitPacks { session: open.id, packs },
                Command::CommitSnapshot { mut snapshot, replaces, .. } => {
                    snapshot.repo = open.repo;
                    Command::CommitSnapshot { session: open.id, snapshot, replaces }
                }
                other => other,
            }
        }
        Template::Snap { nth, which, chunks, replaces } => {
            let Some(open) = nth_session(nth) else { return Command::EndSessions { sessions: vec![] } };
            let present = model.present(open.repo);
            let live = chunks
                .iter()
                .map(|nth| present.keys().nth(*nth % (present.len() + 1)).copied().unwrap_or(*nth as u64));
            let mut snapshot = snapshot(which, 0, &live.collect::<Vec<_>>(), 0);
            snapshot.repo = open.repo;
            let replaces = replaces.map(|s| SnapshotId([s; 32]));
            Command::CommitSnapshot { session: open.id, snapshot, replaces }
        }
        Template::Change { nth, mut change } => {
            let mut there = model.snapshots.keys().chain(model.trash.keys());
            let Some((repo, id)) = there.nth(nth).copied() else {
                return Command::ChangeRepository { repo: RepoId([0; 16]), change };
            };
            match &mut change {
                RepoChange::Forget { snapshots, .. }
                | RepoChange::Undelete { snapshots }
                | RepoChange::Purge { snapshots, .. } => snapshots.push(id),
                RepoChange::LockSnapshot { snapshot, .. }
                | RepoChange::MarkVerified { snapshot }
                | RepoChange::Describe { snapshot, .. } => *snapshot = id,
                _ => {}
            }
            Command::ChangeRepository { repo, change }
        }
        Template::Condemn { packs } => Command::CondemnPacks { packs: some(&packs) },
        Template::Revive { packs } => Command::RevivePacks { packs: some(&packs) },
        Template::Drop { packs, off, looked } => {
            let at = |no: &PackNo| model.condemned_packs.get(&no.0).copied().unwrap_or(3) + off;
            // The planner never proposes a pack that its second scan finds live. Its own tests
            // cover that.
            let mut dead = some(&packs);
            dead.retain(|no| !model.is_live(*no));
            let packs: Vec<_> = dead.iter().map(|no| CondemnedPack { no: *no, at: at(no) }).collect();
            Command::DropPacks { packs, looked: looked.unwrap_or(u64::MAX) }
        }
        Template::Orphan { pack, index, node, session, seen } => {
            let stripe = pack_at(pack as u64).map_or(StripeId([pack as u8; 16]), |pack| pack.stripe.id);
            // Some are of exports, kept or not.
            let part = model.exports.iter().flat_map(|export| &export.parts).nth(index.into());
            let stripe = part.filter(|_| pack > 4).map_or(stripe, ExportPart::stripe);
            let session = session.map(|nth| nth_session(nth).map_or(SessionId([77; 16]), |open| open.id));
            let orphan = Orphan { shard: ShardId { stripe, index }, session, seen };
            Command::CondemnOrphans { node: NodeId(node), copies: vec![orphan] }
        }
        Template::Compact { packs, which, skip } => {
            let from = some(&packs);
            let Some(first) = from.first().and_then(|no| model.packs.get(&no.0)) else {
                return Command::CondemnPacks { packs: vec![] };
            };
            let homed = model.locations().filter(|((repo, _), chunk)| {
                *repo == first.repo
                    && from.contains(&chunk.pack)
                    && model.packs[&chunk.pack.0].kind == first.kind
            });
            let mut new = pack(40 + which, &[1, 2, 3, 4, 5, 6].map(Some));
            new.kind = first.kind;
            let ids = homed.skip(skip).map(|((_, id), _)| *id).take(3).enumerate();
            new.chunks = ids.map(|(i, id)| ChunkSpan { id, offset: i as u32 * 300, len: 300 }).collect();
            Command::CompactPacks { repo: first.repo, pack: Box::new(new), from }
        }
        Template::Place { pack, off, index, node } => {
            let generation = pack_at(pack).map_or(0, |pack| pack.stripe.generation) + off;
            let pack = pack_at(pack).map_or(PackNo(pack), |pack| pack.no);
            Command::PlaceShard { pack, generation, index, node: NodeId(node) }
        }
        Template::Return { copy } => {
            let Some(copy) = model.condemned.iter().nth(copy).copied() else {
                return Command::Swept { copies: vec![] };
            };
            let pack = model.packs.values().find(|pack| pack.stripe.id == copy.shard.stripe);
            // A condemned part of an export belongs to no pack.
            let Some((pack, generation)) = pack.map(|pack| (pack.no, pack.stripe.generation)) else {
                return Command::Swept { copies: vec![copy] };
            };
            Command::PlaceShard { pack, generation, index: copy.shard.index, node: copy.node }
        }
        Template::State { node, to } => {
            let from = model.nodes[&NodeId(node)].state;
            Command::SetNodeState { node: NodeId(node), from, to }
        }
        Template::Bad { pack, index } => {
            let holder = pack_at(pack).and_then(|pack| pack.stripe.shards.get(usize::from(index))?.node);
            let pack = pack_at(pack).map_or(PackNo(pack), |pack| pack.no);
            Command::ShardBad { pack, index, node: holder.unwrap_or_default() }
        }
        Template::Swept { copies } => {
            Command::Swept { copies: model.condemned.iter().take(copies).copied().collect() }
        }
        Template::Migration { request, off, from, to, how } => {
            let request = [request; 16];
            let epoch = model.intent.epoch.saturating_add_signed(off as i64);
            let nth = model.migrations.keys().next().cloned();
            match how {
                0..=1 => Command::Migrate { request, epoch, from, to, cold: how == 1 },
                // Usually end the migration, since a cold one blocks all writes.
                _ => Command::EndMigration { request, epoch, from: nth.unwrap_or(from), keep: how > 2 },
            }
        }
        Template::Verified { subject, stripes, end } => verified(model, subject, &stripes, end),
        Template::Topology { request, off, changes, stage } => {
            let request = [request; 16];
            let epoch = model.intent.epoch.saturating_add_signed(off as i64);
            if stage {
                Command::StageTopology { request, epoch, changes }
            } else {
                Command::ChangeTopology { request, epoch, changes }
            }
        }
    }
}

/// Reports stripes that await verification, or unrelated ones.
fn verified(model: &Model, subject: usize, stripes: &[(usize, u64, u8)], end: bool) -> Command {
    let mut subjects: Vec<_> = model.moved.iter().map(|(subject, _)| *subject).collect();
    subjects.extend(model.verifications.values().map(|(row, _)| row.subject));
    let subject = subjects.get(subject).copied().unwrap_or(Subject::Node(NodeId(subject as u64)));
    let packs: Vec<_> = model.moved.iter().filter(|(of, _)| *of == subject).map(|(_, pack)| *pack).collect();
    let read = |&(nth, off, good): &(usize, u64, u8)| {
        let pack = packs.get(nth).copied().unwrap_or(PackNo(nth as u64));
        let generation = model.packs.get(&pack.0).map_or(0, |pack| pack.stripe.generation) + off;
        // Now and then a shard that the pack does not have.
        let good = if good > 250 { u32::from(good) } else { u32::from(good & 0b11_1111) };
        StripeRead { pack, generation, good }
    };
    Command::RecordVerified { subject, stripes: stripes.iter().map(read).collect(), end }
}

/// A bootstrapped cluster of six nodes in three regions, with two repositories and a session for
/// each.
pub(super) fn prologue() -> Vec<Command> {
    let mut commands = vec![Command::FormCluster { cluster: ClusterId([9; 16]) }];
    commands.extend((1..NODES).map(|id| Command::PutNode { node: node(id) }));
    for r in 0..2 {
        commands.push(Command::CreateRepository { repo: repo(r, r, 1) });
        let session = SessionId([r; 16]);
        let repo = RepoId([r; 16]);
        commands.push(Command::OpenSession { session, repo, seen: 0 });
    }
    commands
}

/// Upgrades all six nodes and raises the feature level.
pub(super) fn rise() -> Vec<Command> {
    let admit = |id| Command::AdmitNode { node: node(id), incarnation: 1, level: FEATURE_LEVEL };
    (1..NODES).map(admit).chain([Command::RaiseLevel { to: FEATURE_LEVEL }]).collect()
}

pub(super) fn image_of(catalogue: &Catalogue) -> (Vec<ImagePage>, u64, StateHash) {
    let mut writer = ImageWriter::begin(catalogue).unwrap();
    let mut pages = Vec::new();
    while let Some(page) = writer.next_page().unwrap() {
        pages.push(page);
    }
    (pages, writer.rows(), writer.state_hash())
}

/// Recomputes the state hash and row counts from the rows, and compares them.
pub(super) fn recount(catalogue: &Catalogue) {
    let (pages, _, claimed) = image_of(catalogue);
    let mut hash = StateHash::default();
    let mut rows = std::collections::BTreeMap::<u8, u64>::new();
    for row in pages.iter().flatten() {
        if is_hashed(row.table, &row.key) {
            hash = hash.plus(StateHash::of_row(row.table, &row.key, row.value[0], &row.value[1..]));
        }
        *rows.entry(row.table).or_default() += u64::from(row.table != 1);
    }
    assert_eq!(hash, claimed);
    assert_eq!(ImageWriter::begin(catalogue).unwrap().rehash().unwrap(), claimed);
    assert_eq!(hash, catalogue.view().unwrap().state_hash());
    let live = catalogue.inner.live();
    for table in &TABLES[1..] {
        assert_eq!(live.state.rows_of(*table), rows.get(table).copied().unwrap_or(0), "table {table}");
    }
}

pub(super) fn install(from: &Catalogue, into: &Catalogue) {
    let (pages, rows, hash) = image_of(from);
    let mut reader = ImageReader::begin(into).unwrap();
    pages.iter().for_each(|page| reader.add_page(page).unwrap());
    reader.finish(rows, hash).unwrap();
}

/// Returns the resolved commands with the model's replies, and the final model.
fn run_model(templates: Vec<(u64, Template)>, updated: bool) -> (Vec<(Proposal, Reply)>, Model) {
    let mut model = Model::default();
    let mut log = Vec::new();
    let rise = rise().into_iter().filter(|_| updated);
    let prologue = prologue().into_iter().chain(rise).map(|command| (5, Template::Fixed(command)));
    for (time_ms, template) in prologue.chain(templates) {
        let proposal = Proposal { time_ms, actor: asker(time_ms), command: resolve(template, &model) };
        let reply = model.apply(log.len() as u64 + 1, &proposal);
        log.push((proposal, reply));
    }
    (log, model)
}

fn run(catalogue: &Catalogue, log: &[(Proposal, Reply)], batch: usize) {
    let entries = log.iter().zip(1u64..).collect::<Vec<_>>();
    for batch in entries.chunks(batch) {
        let mut tx = catalogue.begin();
        for ((proposal, reply), index) in batch {
            let got = tx.apply(*index, proposal).unwrap();
            assert_eq!(kind(&got), kind(reply), "entry {index}: {:?}", proposal.command);
        }
        tx.note(NoteKey::Applied, vec![batch.len() as u8]).unwrap();
        tx.commit().unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn the_catalogue_is_the_model(
        templates in prop::collection::vec((0..50u64, template()), 0..60),
        batch in 2..20usize,
        updated: bool,
    ) {
        let (log, model) = run_model(templates, updated);
        let one = new_catalogue();
        run(&one, &log, 1);
        compare(&one.view().unwrap(), &model);
        recount(&one);
        let many = new_catalogue();
        run(&many, &log, batch);
        prop_assert_eq!(many.view().unwrap().state_hash(), one.view().unwrap().state_hash());
        prop_assert_eq!(many.applied(), log.len() as u64);
        let copy = new_catalogue();
        run(&copy, &log[..log.len() / 3], 4);
        install(&one, &copy);
        compare(&copy.view().unwrap(), &model);
        recount(&copy);
    }
}

/// Random commands in long histories, against the model: every reply equal, and the whole state
/// every so often. `FARSHORE_COMMANDS` sets their number; `.ci/long slow` runs a million.
#[test]
fn random_commands_agree_with_the_model() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
    const EACH: usize = 4_000;
    let wanted = std::env::var("FARSHORE_COMMANDS").ok().and_then(|n| n.parse().ok()).unwrap_or(100_000);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let runs = usize::div_ceil(wanted, EACH);
    std::thread::scope(|scope| {
        for thread in 0..threads {
            scope.spawn(move || {
                for run in (thread..runs).step_by(threads) {
                    let mut seed = [0; 32];
                    seed[..8].copy_from_slice(&(run as u64).to_le_bytes());
                    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
                    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
                    let mut model = Model::default();
                    let catalogue = new_catalogue();
                    let mut tx = catalogue.begin();
                    let template = (0..50u64, template());
                    for index in 1..=EACH as u64 {
                        // Most histories use an upgraded cluster; some never upgrade.
                        let mut known = prologue();
                        known.extend(rise().into_iter().filter(|_| run % 3 > 0));
                        let known = known.into_iter().nth(index as usize - 1);
                        let (time_ms, template) = match known {
                            Some(command) => (5, Template::Fixed(command)),
                            None => template.new_tree(&mut runner).unwrap().current(),
                        };
                        let command = resolve(template, &model);
                        // Every second history spans days, so that daily quotas reset and the trash
                        // expires.
                        let days = if run.is_multiple_of(2) { index / 1_000 * 3 } else { 0 };
                        let time_ms = time_ms + index / 40 + days * DAY_MS;
                        let proposal = Proposal { time_ms, actor: asker(index), command };
                        let reply = model.apply(index, &proposal);
                        let got = tx.apply(index, &proposal).unwrap();
                        assert_eq!(
                            kind(&got),
                            kind(&reply),
                            "run {run}, entry {index}: {:?}",
                            proposal.command
                        );
                        if index % 50 == 0 {
                            tx.commit().unwrap();
                            tx = catalogue.begin();
                        }
                        if index % 1_000 == 0 {
                            compare(&catalogue.view().unwrap(), &model);
                        }
                    }
                    drop(tx);
                    recount(&catalogue);
                }
            });
        }
    });
}

#[test]
fn the_random_commands_reach_every_kind_of_reply() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let mut missing = std::collections::BTreeSet::from([
        "AlreadyFormed",
        "NoNode",
        "BadTransition",
        "NotEmpty",
        "RepoExists",
        "NoRepo",
        "NoSession",
        "ChunksGone",
        "Malformed",
        "BelowFloor",
        "Stale",
        "NoPack",
        "StillCondemned",
        "SnapshotExists",
        "Locked",
        "LockShortened",
        "NoSnapshot",
        "Changed",
        "Emptied",
        "StaleTopology",
        "LevelBehind",
        "LevelHeld",
        "NotGranted",
        "LastAdmin",
        "JobRuns",
        "OverQuota",
        "Done",
        "SessionOpen",
        "PacksCommitted",
        "SnapshotCommitted",
    ]);
    // Some replies are rare.
    for round in 0..5_000 {
        if missing.is_empty() {
            return;
        }
        let templates =
            prop::collection::vec((0..50u64, template()), 60).new_tree(&mut runner).unwrap().current();
        for (_, reply) in run_model(templates, round % 2 == 0).0 {
            let word = format!("{:?}", kind(&reply));
            let word = word.trim_start_matches("Refused(");
            missing.remove(word.split(['(', ' ', ')']).next().unwrap_or(""));
        }
    }
    panic!("never seen: {missing:?}");
}
