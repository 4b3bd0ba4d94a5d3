//! Updates a rebuilt catalogue with the changes since the last export that the shards reveal.
//!
//! Packs uploaded since then are adopted, using their shard headers and the chunk table at the end
//! of each pack. No snapshot refers to them, because snapshots newer than the export are lost. The
//! next backup deduplicates against them and need not upload their chunks again.
//!
//! Shards that a repair or a drain has moved since then get their new location recorded. Otherwise
//! they would be collected as orphans while the catalogue points to their old nodes.

use super::RecoveryContext;
use super::inventory::{FoundStripe, Remote, fetch, join_headers};
use super::listing::{self, ListedStripe, ListedStripes, Listing, Walk};
use super::retry::with_retries;
use crate::catalogue::{Catalogue, CatalogueError, NoteKey};
use crate::raft::encoding::Payload;
use crate::raft::machine::Machine;
use crate::raft::snapshot::open_note;
use crate::raft::types::{Entry, EntryPayload, LogId};
use bytes::Bytes;
use farshore_core::catalogue::{
    Actor, ChunkSpan, Command, Condemned, EXPORT_REPO, PackCommit, PackRecord, Proposal, ShardRecord,
};
use farshore_core::erasure::Codec;
use farshore_core::host::{compute, random};
use farshore_core::id::{NodeId, SessionId, ShardId};
use farshore_core::level::LEVEL_PROVIDERS;
use farshore_core::limits::{EXPORT_STRIPES_MAX, PLACED_AT_ONCE_MAX};
use farshore_core::pack::{PackTable, read_table};
use farshore_core::shard::hash_shard;
use farshore_core::topology::NodeState;
use std::collections::BTreeSet;

/// The result of [`adopt`].
#[derive(Default)]
pub(crate) struct Adopted {
    /// Number of readable packs that the catalogue did not list.
    pub unknown: u64,
    /// How many of those packs were added.
    pub adopted: u64,
    /// Number of shards of known packs whose location was updated.
    pub moved: u64,
    /// What was skipped, with the reason.
    pub passed_over: Vec<String>,
}

/// Adds unknown packs to the catalogue and records the location of moved shards.
pub(crate) async fn adopt(
    context: &RecoveryContext,
    catalogue: &Catalogue,
    nodes: &[NodeId],
) -> Result<Adopted, CatalogueError> {
    let listing = Remote { ground: context, exports: false };
    let mut differences = compare_shards(catalogue, context.own.id, &listing, nodes).await?;
    let headers = listing::headers(&listing, &differences.unknown).await;
    differences.note_skipped(
        differences.unknown.len() - headers.len(),
        "unknown stripes have no readable shard header",
    );
    let mut unknown = join_headers(std::mem::take(&mut differences.unknown), &headers);
    unknown.retain(|_, seen| seen.info.cluster == context.cluster && seen.is_readable());

    let view = catalogue.view()?;
    let nodes = view.nodes()?.into_iter().filter(|node| node.state.counts());
    let nodes: BTreeSet<NodeId> = nodes.map(|node| node.id).collect();
    drop(view);
    let mut adopted = 0;
    let mut refused = None;
    for seen in unknown.values() {
        match commit(context, catalogue, seen, &nodes).await {
            Ok(()) => {
                adopted += u64::from(catalogue.view()?.pack_by_id(seen.info.repo, seen.info.pack)?.is_some())
            }
            Err(why) => refused = refused.or(Some(format!("pack {} was not adopted: {why}", seen.info.pack))),
        }
    }
    differences.passed_over.extend(refused);
    let moved = differences.moved;
    let passed_over = differences.passed_over;
    Ok(Adopted { unknown: unknown.len() as u64, adopted, moved, passed_over })
}

/// The differences between the nodes' shards and the catalogue.
#[derive(Default)]
struct Differences {
    /// Unknown stripes of known repositories.
    unknown: ListedStripes,
    /// Number of shards whose location was updated.
    moved: u64,
    passed_over: Vec<String>,
}

impl Differences {
    fn note_skipped(&mut self, count: usize, what: &str) {
        self.passed_over.extend((count > 0).then(|| format!("{count} {what}")));
    }
}

/// Lists all shards, records the location of moved ones, and collects the unknown stripes.
async fn compare_shards(
    catalogue: &Catalogue,
    own: NodeId,
    listing: &dyn Listing,
    nodes: &[NodeId],
) -> Result<Differences, CatalogueError> {
    let view = catalogue.view()?;
    let counting = view.nodes()?.into_iter().filter(|node| node.state.counts()).map(|node| node.id);
    let counting: BTreeSet<NodeId> = counting.collect();
    let retired = view.nodes()?.into_iter().filter(|node| node.state == NodeState::Retired);
    let retired: BTreeSet<NodeId> = retired.map(|node| node.id).collect();
    let mut walk = Walk::new(listing, nodes);
    let mut differences = Differences::default();
    let mut placing = Vec::new();
    let mut too_many = 0;
    let mut no_repo = 0;
    let mut stranded = 0;
    let mut failed = 0;
    while let Some((stripe, listed)) = walk.next().await {
        if let Some(pack) = view.pack_of_stripe(stripe)? {
            let mut moves = Vec::new();
            for (index, to) in moved(&pack, &listed, &|node| walk.lists(node) || retired.contains(&node)) {
                let copy = |node| Condemned { node, shard: ShardId { stripe, index } };
                let mut fit = None;
                for node in to {
                    if fit.is_none() && counting.contains(&node) && !view.is_condemned(copy(node))? {
                        fit = Some((index, node));
                    }
                }
                moves.extend(fit);
                stranded += usize::from(fit.is_none());
            }
            // Each placement increments the generation.
            let generations = pack.stripe.generation..;
            placing.extend(moves.into_iter().zip(generations).map(|((index, node), generation)| {
                Command::PlaceShard { pack: pack.no, generation, index, node }
            }));
            if placing.len() >= PLACED_AT_ONCE_MAX {
                failed += place(catalogue, own, &mut placing, &mut differences.moved);
            }
        } else if view.repo(listed.repo)?.is_none() {
            no_repo += usize::from(listed.repo != EXPORT_REPO);
        } else if view.pack_by_id(listed.repo, listed.pack)?.is_some() {
            // The catalogue has this pack in another encoding.
        } else if differences.unknown.len() < EXPORT_STRIPES_MAX {
            differences.unknown.insert(stripe, listed);
        } else {
            too_many += 1;
        }
    }
    failed += place(catalogue, own, &mut placing, &mut differences.moved);
    let stopped =
        |(node, why): (NodeId, &str)| format!("{node} stopped answering while it listed its shards: {why}");
    differences.passed_over.extend(walk.failures().map(stopped));
    differences.note_skipped(too_many, "unknown stripes were skipped because there are too many");
    differences.note_skipped(no_repo, "stripes belong to repositories that this catalogue does not know");
    differences.note_skipped(
        stranded,
        "shards exist only on nodes that the catalogue does not count, or as condemned copies",
    );
    differences.note_skipped(failed, "shards that were moved could not be recorded");
    Ok(differences)
}

/// Finds shards that are missing on their recorded node, each with the nodes that list it under the
/// recorded hash.
fn moved(
    pack: &PackRecord,
    listed: &ListedStripe,
    answers: &dyn Fn(NodeId) -> bool,
) -> Vec<(u8, Vec<NodeId>)> {
    let mut moved = Vec::new();
    for (index, claims) in &listed.shards {
        let Some(record) = pack.stripe.shards.get(usize::from(*index)) else { continue };
        let sound = claims.iter().filter(|(hash, _)| *hash == record.hash).map(|(_, node)| *node);
        let sound: Vec<NodeId> = sound.collect();
        // An unreachable node may still have the shard. If the node lists it with any hash, scrub
        // will check it.
        let gone =
            record.node.is_none_or(|node| answers(node) && claims.iter().all(|(_, other)| *other != node));
        if gone && !sound.is_empty() {
            moved.push((*index, sound));
        }
    }
    moved
}

/// Applies the queued placements. Returns how many failed.
fn place(catalogue: &Catalogue, own: NodeId, placing: &mut Vec<Command>, moved: &mut u64) -> usize {
    let placing = std::mem::take(placing);
    let count = placing.len();
    match append(catalogue, own, placing) {
        Ok(()) => *moved += count as u64,
        Err(why) => {
            tracing::warn!(why, "record the location of moved shards");
            return count;
        }
    }
    0
}

/// Commits one pack in a session of its own. The caller checks the catalogue to see whether it was
/// accepted.
async fn commit(
    context: &RecoveryContext,
    catalogue: &Catalogue,
    seen: &FoundStripe,
    nodes: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let bytes = with_retries(|| fetch(context, seen)).await?;
    let seen = seen.clone();
    let nodes = nodes.clone();
    let repo = seen.info.repo;
    let record = catalogue.view().and_then(|view| view.repo(repo)).map_err(|why| why.to_string())?;
    let slots = record.map(|record| record.key_slots).unwrap_or_default();
    let whole = bytes.clone();
    let pack = compute(context.host.compute.as_ref(), move || describe(&seen, bytes, &nodes)).await;
    let mut pack = pack.ok_or("it does not end in a chunk table")?;
    // The export may be older than the feature level that the pack was written at.
    if catalogue.view().map_err(|why| why.to_string())?.level() < LEVEL_PROVIDERS {
        pack.scheme = pack.scheme.without_provider_spread();
    }
    if is_sealed_later(&whole, &pack.chunks, &slots) {
        return Err("it is encrypted with keys that were lost with the catalogue".into());
    }
    let packs = vec![pack];
    let session = SessionId(random(context.host.entropy.as_ref()));
    let commands = [
        Command::OpenSession { session, repo, seen: u64::MAX },
        Command::CommitPacks { session, packs },
        Command::EndSessions { sessions: vec![session] },
    ];
    append(catalogue, context.own.id, commands)
}

/// The first bytes of the key ring among the key slots (docs/reference/format/repository.md).
const RING_HEAD: [u8; 2] = [2, 0];
/// Size of the key ring without its secrets. It has one secret per key epoch.
const RING_BYTES: usize = 35;
const SECRET_BYTES: usize = 32;
const EPOCHS_MAX: usize = 64;

/// Whether a chunk is encrypted under a key epoch that the recovered repository lacks. The next
/// backup would deduplicate against a chunk that cannot be decrypted.
fn is_sealed_later(bytes: &[u8], chunks: &[ChunkSpan], slots: &[Vec<u8>]) -> bool {
    let rings = slots.iter().filter(|slot| slot.starts_with(&RING_HEAD));
    let known = rings.map(|ring| ring.len().saturating_sub(RING_BYTES) / SECRET_BYTES).max().unwrap_or(1);
    let epoch = |chunk: &ChunkSpan| match bytes.get(chunk.offset as usize + 12..)?.first_chunk()? {
        [0xe9, 0x0c | 0x0d, low, high] => Some(usize::from(u16::from_le_bytes([*low, *high]))),
        _ => None,
    };
    chunks.iter().filter_map(epoch).any(|epoch| (known..EPOCHS_MAX).contains(&epoch))
}

/// Applies commands as log entries after the last applied one.
pub(super) fn append(
    catalogue: &Catalogue,
    own: NodeId,
    commands: impl IntoIterator<Item = Command>,
) -> Result<(), String> {
    let noted = catalogue.note(NoteKey::Applied).and_then(open_note::<Option<LogId>>);
    let last = noted.map_err(|why| why.to_string())?.ok_or("the catalogue has applied nothing")?;
    let time_ms = catalogue.view().map_err(|why| why.to_string())?.time_ms();
    let mut entries = Vec::new();
    for (command, index) in commands.into_iter().zip(last.index + 1..) {
        let payload = Payload::seal(&Proposal { time_ms, actor: Actor::Node(own), command })
            .map_err(|why| why.to_string())?;
        let log_id = LogId::new(last.leader_id, index);
        entries.push(Entry { log_id, payload: EntryPayload::Normal(payload) });
    }
    Machine::replay(catalogue, &entries)
}

/// Builds the commit that the pack's client would have sent. The pack is re-encoded to get the
/// hashes of missing shards. A shard on a node outside `nodes` is recorded as missing, so repair
/// rebuilds it.
fn describe(seen: &FoundStripe, bytes: Bytes, nodes: &BTreeSet<NodeId>) -> Option<PackCommit> {
    let PackTable { kind, chunks } = read_table(&bytes, bytes.len() as u64).ok()?;
    let info = seen.info;
    let record = seen.record();
    let shards = Codec::new(info.scheme).encode_pack(bytes.clone());
    let shard = |((payload, index), seen): ((Bytes, u8), &ShardRecord)| {
        let (hash, _) = hash_shard(info.shard(index), &payload);
        // A node that reports a different hash does not hold this shard.
        ShardRecord { node: seen.node.filter(|node| seen.hash == hash && nodes.contains(node)), hash }
    };
    Some(PackCommit {
        id: info.pack,
        kind,
        len: bytes.len() as u64,
        chunks,
        scheme: info.scheme,
        shard_len: record.shard_len,
        shards: shards.into_iter().zip(0u8..).zip(&record.shards).map(shard).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::testkit::Map;
    use super::*;
    use crate::kv::memory::MemoryKv;
    use crate::raft::snapshot::seal_note;
    use crate::raft::testkit::log_id;
    use farshore_core::catalogue::{PackKind, RepoRecord};
    use farshore_core::erasure::Scheme;
    use farshore_core::id::{ChunkId, ClusterId, PackId, RepoId, ShardHash};
    use farshore_core::policy::Policy;
    use farshore_core::shard::PackInfo;
    use farshore_core::topology::NodeRecord;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    const REPO: RepoId = RepoId([4; 16]);

    /// Otherwise the next backup would deduplicate against chunks that cannot be decrypted.
    #[test]
    fn a_pack_encrypted_with_lost_keys_is_not_adopted() {
        let chunk = ChunkSpan { id: ChunkId([1; 32]), offset: 0, len: 16 };
        let later = |mark: [u8; 4], epochs: Option<usize>| {
            let bytes = [&[0; 12][..], &mark].concat();
            let slots: Vec<_> =
                epochs.map(|n| [vec![2, 0], vec![0; 33 + 32 * n]].concat()).into_iter().collect();
            is_sealed_later(&bytes, std::slice::from_ref(&chunk), &slots)
        };
        assert!(later([0xe9, 0x0c, 1, 0], None) && later([0xe9, 0x0c, 2, 0], Some(2)));
        assert!(!later([0xe9, 0x0c, 1, 0], Some(2)) && !later([7; 4], None));
    }

    fn info(repo: RepoId, pack: u8) -> PackInfo {
        let scheme = Scheme::new(2, 1, 1).unwrap();
        PackInfo { cluster: ClusterId([7; 16]), repo, pack: PackId([pack; 32]), pack_len: 1_000, scheme }
    }
    fn hash(index: u8) -> ShardHash {
        ShardHash([index + 1; 32])
    }

    /// Packs 0 to 9, each with its shards on nodes 1, 2 and 3.
    fn catalogue() -> Catalogue {
        let catalogue = Catalogue::open(Arc::new(MemoryKv::new())).unwrap();
        let node = |id: u64| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: "x/y".parse().unwrap(),
            zone: None,
            addr: "a:1".into(),
            capacity: 1 << 30,
            state: NodeState::Up,
        };
        let repo = RepoRecord {
            id: REPO,
            name: "repo".parse().unwrap(),
            policy: Policy { regions: 0, nodes: 1, providers: 0, floor_nodes: 1 },
            sealed_config: vec![1],
            key_slots: vec![],
        };
        let pack = |pack: u8| PackCommit {
            id: PackId([pack; 32]),
            kind: PackKind::Data,
            len: 1_000,
            chunks: vec![ChunkSpan { id: ChunkId([pack; 32]), offset: 0, len: 500 }],
            scheme: info(REPO, pack).scheme,
            shard_len: info(REPO, pack).scheme.shard_len(1_000),
            shards: (0..3u8)
                .map(|at| ShardRecord { node: Some(NodeId(u64::from(at) + 1)), hash: hash(at) })
                .collect(),
        };
        let session = SessionId([5; 16]);
        let mut commands = vec![Command::FormCluster { cluster: ClusterId([7; 16]) }];
        commands.extend((1..=5).map(|id| Command::PutNode { node: node(id) }));
        commands.push(Command::CreateRepository { repo });
        commands.push(Command::OpenSession { session, repo: REPO, seen: u64::MAX });
        commands.extend((0..10).map(|at| Command::CommitPacks { session, packs: vec![pack(at)] }));
        let mut tx = catalogue.begin();
        let mut last = log_id(0);
        for (command, index) in commands.into_iter().zip(1..) {
            last.index = index;
            tx.apply(index, &Proposal { time_ms: 0, actor: Actor::Node(NodeId(1)), command }).unwrap();
        }
        tx.note(NoteKey::Applied, seal_note(&Some(last))).unwrap();
        tx.commit().unwrap();
        assert_eq!(catalogue.view().unwrap().counts().packs, 10);
        catalogue
    }
    fn holders(catalogue: &Catalogue, pack: u8) -> Vec<Option<u64>> {
        let found = catalogue.view().unwrap().pack_by_id(REPO, PackId([pack; 32])).unwrap().unwrap();
        found.stripe.shards.iter().map(|shard| shard.node.map(|node| node.0)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn shards_that_were_moved_after_the_export_get_their_new_location() {
        let catalogue = catalogue();
        let mut map = Map::default();
        for pack in 0..10 {
            map.hold(3, &info(REPO, pack), 2, hash(2));
            // Nodes 1 and 2 were drained onto node 4. Node 5 lists a shard with a wrong hash.
            map.hold(4, &info(REPO, pack), 0, hash(0));
            map.hold(4, &info(REPO, pack), 1, hash(1));
            map.hold(5, &info(REPO, pack), 2, hash(7));
        }
        // Pack 0 has not moved. Node 9 joined after the export.
        (0..2).for_each(|index| map.hold(u64::from(index) + 1, &info(REPO, 0), index, hash(index)));
        map.shards.get_mut(&NodeId(4)).unwrap().remove(&info(REPO, 9).shard(0));
        map.hold(9, &info(REPO, 9), 0, hash(0));
        // One pack was committed after the export. Another belongs to a repository created after
        // it.
        map.hold(1, &info(REPO, 77), 0, hash(0));
        map.hold(1, &info(RepoId([8; 16]), 78), 0, hash(0));
        let differences = compare_shards(&catalogue, NodeId(1), &map, &map.nodes()).await.unwrap();
        assert_eq!(holders(&catalogue, 0), [Some(1), Some(2), Some(3)]);
        (1..9).for_each(|pack| assert_eq!(holders(&catalogue, pack), [Some(4), Some(4), Some(3)], "{pack}"));
        assert_eq!(holders(&catalogue, 9), [Some(1), Some(4), Some(3)], "node 9 is not known yet");
        assert_eq!((differences.moved, differences.unknown.len()), (17, 1));
        assert_eq!(differences.passed_over.len(), 2, "{:?}", differences.passed_over);

        // Headers are read only for unknown packs.
        listing::headers(&map, &differences.unknown).await;
        assert_eq!(map.headers_read.load(Ordering::Relaxed), 1);
        let again = compare_shards(&catalogue, NodeId(1), &map, &map.nodes()).await.unwrap();
        assert_eq!(again.moved, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn shards_on_an_unreachable_node_do_not_count_as_moved() {
        let catalogue = catalogue();
        let mut map = Map::default();
        for pack in 0..10 {
            (0..3).for_each(|index| map.hold(4, &info(REPO, pack), index, hash(index)));
            map.hold(1, &info(REPO, pack), 0, hash(0));
        }
        map.dead.insert(NodeId(1));
        let differences = compare_shards(&catalogue, NodeId(1), &map, &map.nodes()).await.unwrap();
        assert_eq!((differences.moved, holders(&catalogue, 3)), (0, vec![Some(1), Some(2), Some(3)]));
        assert_eq!(differences.passed_over.len(), 1, "{:?}", differences.passed_over);
    }
}
