//! An outline must agree with the whole catalogue, or fail to load.

use super::commands::{ACTOR, image_of, new_catalogue, pack, prologue, snapshot};
use crate::catalogue::*;
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::choose;
use crate::catalogue_rebuild::inventory::{Source, assemble_from};
use crate::catalogue_rebuild::testkit::{CLUSTER, DistantStore};
use crate::offline::chunk_index::{ChunkIndex, load_outline};
use crate::offline::outline::complete;
use crate::raft::encoding::Payload;
use crate::raft::testkit::log_id;
use crate::raft::types::{Entry, EntryPayload, seal_entry};
use farshore_core::catalogue::*;
use farshore_core::health::NodeHealth;
use farshore_core::id::*;
use std::sync::atomic::Ordering;

const REPO: RepoId = RepoId([0; 16]);
const SESSION: SessionId = SessionId([0; 16]);
const PACKS: u8 = 40;
const CHUNKS_PER_PACK: u32 = 500;
const PART_BYTES: usize = 100_000;

fn id(number: u32) -> ChunkId {
    ChunkId(hash_parts(&[&number.to_le_bytes()]))
}

fn pack_of(which: u8, chunks: impl Iterator<Item = u32>) -> PackCommit {
    let chunks = chunks.zip(0..).map(|(number, offset)| ChunkSpan { id: id(number), offset, len: 1 });
    PackCommit {
        chunks: chunks.collect(),
        kind: PackKind::Data,
        ..pack(which, &[1, 2, 3, 4, 5, 6].map(Some))
    }
}

fn commit_snapshot(which: u8, session: SessionId, live: &[u64]) -> Command {
    Command::CommitSnapshot { session, snapshot: snapshot(which, 0, live, 0), replaces: None }
}

/// A catalogue and its exports.
struct Exported {
    catalogue: Catalogue,
    store: DistantStore,
    base_bytes: usize,
    health: NodeHealth,
}

impl Exported {
    fn new() -> Self {
        let catalogue = new_catalogue();
        let mut all =
            Exported { catalogue, store: Default::default(), base_bytes: 0, health: NodeHealth::new() };
        prologue().into_iter().for_each(|command| drop(all.apply(command)));
        for which in 0..PACKS {
            let first = u32::from(which) * CHUNKS_PER_PACK;
            let packs = vec![pack_of(which, first..first + CHUNKS_PER_PACK)];
            assert!(matches!(
                all.apply(Command::CommitPacks { session: SESSION, packs }).1,
                Reply::PacksCommitted { .. }
            ));
        }
        all.export_base(false);
        all
    }

    fn export_base(&mut self, is_damaged: bool) {
        let mut parts = vec![PartBuilder::default()];
        for row in image_of(&self.catalogue).0.concat() {
            parts.extend((parts[parts.len() - 1].len() > PART_BYTES).then(PartBuilder::default));
            parts.last_mut().unwrap().push_row(&row);
        }
        let count = parts.len() as u32;
        for (part, number) in parts.into_iter().zip(0..) {
            self.base_bytes += part.len();
            let header = PartHeader { number, last: number + 1 == count, ..self.header(0) };
            let mut bytes = part.close(&header).to_vec();
            if is_damaged && number == count / 2 {
                bytes[PART_BYTES / 2] ^= 1;
            }
            self.store.add(bytes.into());
        }
    }

    fn apply(&self, command: Command) -> (Entry, Reply) {
        let index = self.catalogue.applied() + 1;
        let proposal = Proposal { time_ms: index, actor: ACTOR, command };
        let mut tx = self.catalogue.begin();
        let reply = tx.apply(index, &proposal).unwrap();
        tx.commit().unwrap();
        let payload = EntryPayload::Normal(Payload::seal(&proposal).unwrap());
        (Entry { log_id: log_id(index), payload }, reply)
    }

    fn header(&self, from: u64) -> PartHeader {
        let view = self.catalogue.view().unwrap();
        PartHeader {
            cluster: CLUSTER,
            export: ExportId([view.applied() as u8; 16]),
            base: from == 0,
            last: true,
            number: 0,
            from,
            to: view.applied(),
            time_ms: 0,
            state_hash: view.state_hash(),
            snapshots: view.counts().snapshots,
            packs: view.counts().packs,
            era: 0,
            after: Default::default(),
        }
    }

    /// Applies a command, and exports it as an increment.
    fn export(&mut self, command: Command) -> Reply {
        let from = self.catalogue.applied();
        let (entry, reply) = self.apply(command);
        let mut part = PartBuilder::default();
        part.push(&[&seal_entry(&entry)]);
        self.store.add(part.close(&self.header(from)));
        reply
    }

    fn source(&self) -> Source<'_> {
        Source { cluster: CLUSTER, io: &self.store, health: &self.health, report: &drop, preloaded: None }
    }

    async fn outline(&self) -> Option<(View, ChunkIndex)> {
        let exports = assemble_from(self.source(), &self.store.stripes, 0).await.exports;
        let chain = choose(&exports, &Default::default()).unwrap();
        assert_eq!(chain.last(&exports).to, self.catalogue.applied());
        load_outline(Found { source: self.source(), exports: &exports, stripes: &self.store.stripes }, &chain)
            .await
            .ok()
    }

    /// Moves every other chunk of the first pack into a new one, and drops the rest.
    fn compact_first_pack(&mut self) -> SessionId {
        let view = self.catalogue.view().unwrap();
        let no = view.lookup(REPO, &[id(0)]).unwrap()[0].unwrap().pack;
        self.export(Command::EndSessions { sessions: vec![SESSION] });
        let pack = Box::new(pack_of(PACKS, (0..CHUNKS_PER_PACK).step_by(2)));
        self.export(Command::CompactPacks { repo: REPO, pack, from: vec![no] });
        self.export(Command::CondemnPacks { packs: vec![no] });
        let at = self.catalogue.applied();
        let session = SessionId([5; 16]);
        self.export(Command::OpenSession { session, repo: REPO, seen: at });
        assert!(matches!(self.export(commit_snapshot(1, session, &[0, 2])), Reply::SnapshotCommitted { .. }));
        let drop = Command::DropPacks { packs: vec![CondemnedPack { no, at }], looked: u64::MAX };
        assert_eq!(self.export(drop), Reply::Changed { count: 1 });
        session
    }
}

#[tokio::test(start_paused = true)]
async fn an_outline_follows_a_compaction_and_reads_little_of_its_base() {
    let mut all = Exported::new();
    let session = all.compact_first_pack();
    assert!(matches!(all.export(commit_snapshot(2, session, &[0, 600])), Reply::SnapshotCommitted { .. }));
    let (outline, index) = all.outline().await.unwrap();
    let whole = all.catalogue.view().unwrap();
    let snapshots = |view: &View| view.snapshots(REPO, None, 9, false).unwrap().rows;
    assert_eq!(snapshots(&outline), snapshots(&whole));

    let ids = Vec::from_iter((0..10).map(|step| id(step * 2_002)));
    let place = |chunk: ChunkRecord| (chunk.pack, chunk.offset, chunk.len);
    let found = index.locate(all.source(), &outline, REPO, &ids).await.unwrap();
    assert!(
        found.into_iter().map(place).eq(whole.lookup(REPO, &ids).unwrap().into_iter().flatten().map(place))
    );
    assert!(all.store.bytes_read.load(Ordering::Relaxed) < all.base_bytes / 2);

    assert_eq!(index.locate(all.source(), &outline, REPO, &[id(u32::MAX)]).await, None);
    let read = all.store.bytes_read.load(Ordering::Relaxed);
    let many = Vec::from_iter((1_000..2_000).map(id));
    assert_eq!(index.locate(all.source(), &outline, REPO, &many).await, None);
    assert_eq!(all.store.bytes_read.load(Ordering::Relaxed), read);
}

#[tokio::test(start_paused = true)]
async fn an_outline_never_shows_a_snapshot_that_the_cluster_has_refused() {
    let mut all = Exported::new();
    let session = all.compact_first_pack();
    assert!(matches!(all.export(commit_snapshot(2, session, &[1])), Reply::Refused(Refusal::ChunksGone(_))));
    assert!(all.outline().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn completing_an_outline_from_an_older_export_gives_a_warning() {
    for is_damaged in [false, true] {
        let mut all = Exported::new();
        all.apply(commit_snapshot(1, SESSION, &[0]));
        all.export_base(is_damaged);
        let exports = assemble_from(all.source(), &all.store.stripes, 0).await.exports;
        let found = Found { source: all.source(), exports: &exports, stripes: &all.store.stripes };
        let mut warnings = Vec::new();
        let whole = complete(None, found, |why| warnings.push(why.to_owned())).await.unwrap().unwrap();
        let is_older = whole.applied() < all.catalogue.applied();
        assert_eq!((is_older, warnings.len()), (is_damaged, usize::from(is_damaged)), "{warnings:?}");
    }
}
