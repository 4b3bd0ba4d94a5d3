//! Fills stores with synthetic packs, whose shards are holes, and with real exports that list them.

use super::{chunk_sorted_below, pack, session_id, stamped};
use farshore_core::catalogue::{Command, EXPORT_REPO, Reply};
use farshore_core::erasure::{CODEC_RS, Scheme};
use farshore_core::id::{ExportId, PackId, ShardId, StripeId};
use farshore_core::limits::COMMIT_PACKS_MAX;
use farshore_core::shard::{file_len, hash_shard};
use farshore_core::stripe::{Coding, shards_of};
use farshore_node::catalogue::{Catalogue, ImageWriter, PartBuilder, PartHeader};
use farshore_node::store::file_name;
use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

/// What a full pack holds with the default sizes.
const CHUNKS_PER_PACK: u64 = 28;
/// One pack in so many is not full, like the last ones of each backup.
const PARTIAL_EVERY: u64 = 10;

/// A catalogue with six nodes and a repository, and the directories of those nodes.
pub struct Stores {
    pub catalogue: Catalogue,
    pub nodes: Vec<PathBuf>,
}

impl Stores {
    pub fn apply(&self, command: Command) {
        let index = self.catalogue.applied() + 1;
        let mut tx = self.catalogue.begin();
        let mut proposal = stamped(index, command);
        proposal.time_ms = proposal.time_ms.max(self.catalogue.time_ms());
        let reply = tx.apply(index, &proposal).expect("apply");
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        tx.commit().expect("commit");
    }

    /// Adds the packs with these numbers.
    pub fn add_packs(&self, numbers: Range<u64>) {
        let view = self.catalogue.view().expect("view");
        let repo = view.repos(None, 1).expect("repositories").rows[0].id;
        let nodes = view.nodes().expect("nodes");
        let session = session_id(numbers.start);
        let seen = view.applied();
        drop(view);
        self.apply(Command::OpenSession { session, repo, seen });
        let stored = |number: &u64| {
            let chunks = number * CHUNKS_PER_PACK..(number + 1) * CHUNKS_PER_PACK;
            let mut pack =
                pack(*number, chunks.map(|chunk| chunk_sorted_below(numbers.end * CHUNKS_PER_PACK, chunk)));
            let divisor = if number.is_multiple_of(PARTIAL_EVERY) { 2 + number % 997 } else { 1 };
            let stripe = StripeId::of(repo, pack.id, 4, 2, CODEC_RS);
            for ((shard, node), index) in pack.shards.iter_mut().zip(&nodes).zip(0..) {
                shard.node = Some(node.id);
                self.create(ShardId { stripe, index })
                    .set_len(file_len(pack.shard_len / divisor))
                    .expect("resize");
            }
            pack
        };
        for batch in Vec::from_iter(numbers.clone()).chunks(COMMIT_PACKS_MAX) {
            self.apply(Command::CommitPacks { session, packs: batch.iter().map(stored).collect() });
        }
    }

    /// Writes a full export whose parts end when `is_full` says so.
    pub fn export(&self, is_full: fn(&PartBuilder, u32) -> bool) {
        let mut image = ImageWriter::begin(&self.catalogue).expect("freeze");
        let view = image.view().expect("view");
        let mut header = PartHeader {
            cluster: view.cluster().expect("a cluster"),
            export: ExportId(session_id(view.applied()).0),
            base: true,
            last: false,
            number: 0,
            from: 0,
            to: view.applied(),
            time_ms: view.time_ms(),
            state_hash: view.state_hash(),
            snapshots: view.counts().snapshots,
            packs: view.counts().packs,
            era: 0,
            after: Default::default(),
        };
        let mut part = PartBuilder::default();
        for row in std::iter::from_fn(|| image.next_page().expect("read")).flatten() {
            if is_full(&part, header.number) {
                self.write(std::mem::take(&mut part), header);
                header.number += 1;
            }
            part.push_row(&row);
        }
        self.write(part, PartHeader { last: true, ..header });
    }

    fn write(&self, part: PartBuilder, header: PartHeader) {
        let bytes = part.close(&header);
        let scheme = Scheme::new(2, 4, 2).expect("2+4 is a code");
        let coding = Coding { cluster: header.cluster, repo: EXPORT_REPO, session: None, scheme };
        for shard in shards_of(coding, PackId::of(&bytes), bytes).expect("encode") {
            let sums = hash_shard(shard.header.id, &shard.payload).1.encode();
            let file = [&shard.header.encode()[..], &shard.payload, &sums].concat();
            self.create(shard.header.id).write_all(&file).expect("write");
        }
    }

    /// Creates a shard's file. As in a real cluster, each stripe begins at another node.
    fn create(&self, id: ShardId) -> File {
        let path = self.nodes[(usize::from(id.index) + usize::from(id.stripe.0[1])) % self.nodes.len()]
            .join(file_name(id));
        fs::create_dir_all(path.parent().expect("a shard is in a directory")).expect("make a directory");
        File::create(path).expect("create")
    }
}
