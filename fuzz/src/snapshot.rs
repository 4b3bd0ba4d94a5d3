//! Runs every snapshot reader on a malformed snapshot. An attacker with a put-only (append-only)
//! key can store one with valid encryption and arbitrary contents.
//!
//! An input consists of [`pieces`]: the snapshot's metadata, then tree nodes. A fuzzer cannot guess
//! chunk ids, so nodes refer to each other by [`placeholder_id`].

use super::runtime::{Machine, block_on, file, save_after, tree};
use super::sample::Counting;
use super::{Target, joined, pieces};
use farshore_client::backup::Parent;
use farshore_client::crypto::KdfParams;
use farshore_client::dump::Archive;
use farshore_client::files::nowhere::Nowhere;
use farshore_client::files::{FileKind, Meta};
use farshore_client::format::nodes::{Link, encode};
use farshore_client::format::{Content, ContentChunk, Entry, InBundle, Node, Slice, SnapshotInfo};
use farshore_client::progress::Silent;
use farshore_client::retention::Keep;
use farshore_client::stats::Mode;
use farshore_client::testing::Planter;
use farshore_client::{Client, Repository, Result, Snapshot, diff, find, restore, vfs as view};
use farshore_core::catalogue::{PackKind, SnapshotKind};
use farshore_core::id::ChunkId;
use farshore_sim::tree::SimTarget;
use std::sync::Arc;

/// The targets of this module. A backup keeps its open packs in memory.
pub const TARGETS: &[Target] = &[Target { name: "snapshot", run, seeds, memory: 256 << 20 }];

/// Limits references between nodes. With shared subtrees, a few nodes form a huge but valid tree.
const PLACEHOLDERS_MAX: usize = 16;

/// The placeholder for the only data chunk if `n` is 0, else for the `n`th node. The last node is
/// the root.
fn placeholder_id(n: u8) -> ChunkId {
    let mut id = [0xee; 32];
    id[31] = n;
    ChunkId(id)
}

fn run(bytes: &[u8]) {
    let all = pieces(bytes);
    let [info, nodes @ ..] = all.as_slice() else { return };
    let Ok(info) = postcard::from_bytes::<SnapshotInfo>(info) else { return };
    block_on(async {
        let mut planter = Planter::new(1 << 16).await;
        let empty = planter.dir(Vec::new()).await;
        let root = plant(&mut planter, nodes).await;
        let id = planter.snapshot(1, "", root).await;
        let Ok(sealed) = SnapshotInfo { root, ..info }.seal(&planter.keys, &id, &Counting) else { return };
        planter.cluster.state().snapshots.values_mut().for_each(|record| record.sealed.clone_from(&sealed));
        let client = Client::from_parts(Machine::alone().host, planter.cluster.clone(), planter.cluster);
        let repository = client.open_repository("r", "secret").await.expect("it was made just now");
        let Ok(snapshot) = repository.latest().await else { return };
        read_tree(&repository, &snapshot, empty).await;
        dump(&repository, &snapshot).await;
        let _ = browse(&repository.view(view::Options::default())).await;
        compare(&repository, &snapshot).await;
        check_consistency(&repository, &snapshot).await;
        let next = save_after(&repository, tree(0), Parent::Snapshot(snapshot.id)).await;
        next.expect("a malformed parent must not fail a backup");
    });
}

/// Stores the nodes with their placeholders resolved. Returns the id of the last one.
async fn plant(planter: &mut Planter, nodes: &[&[u8]]) -> ChunkId {
    let mut ids = vec![planter.chunk(PackKind::Data, b"contents").await];
    let mut left = PLACEHOLDERS_MAX;
    for node in nodes.iter().take(PLACEHOLDERS_MAX) {
        let mut node = node.to_vec();
        for at in 0..node.len().saturating_sub(31) {
            let n = node[at + 31];
            let place = &mut node[at..at + 32];
            if let Some(id) = ids.get(usize::from(n))
                && left > 0
                && *place == placeholder_id(n).0
            {
                place.copy_from_slice(&id.0);
                left -= 1;
            }
        }
        ids.push(planter.chunk(PackKind::Tree, &node).await);
    }
    ids[ids.len() - 1]
}

/// Runs the operations that read only the tree.
async fn read_tree(repository: &Repository, snapshot: &Snapshot, empty: ChunkId) {
    let _ = repository.ls(snapshot, b"/d", true, &mut drop).await;
    let wanted = find::Wanted { select: Default::default(), since_ms: Some(0), until_ms: None };
    let _ = repository.finder(wanted).search(snapshot, &mut drop).await;
    let before = Snapshot { info: SnapshotInfo { root: empty, ..snapshot.info.clone() }, ..snapshot.clone() };
    let side = |snapshot| diff::Side { snapshot, path: None };
    let _ = repository.diff((side(&before), side(snapshot)), true, &mut drop).await;
    let all = std::slice::from_ref(snapshot);
    for mode in [Mode::RestoreSize, Mode::FilesByContents, Mode::BlobsPerFile] {
        let _ = repository.stats(all, mode).await;
    }
    let _ = repository.stored_for(all).await;
    let policy = "hourly=1 weekly=1 yearly=1 within=1y1m within-daily=1d".parse().expect("a policy");
    let _ = repository.plan_forget(&Keep { policy, ..Keep::default() }, &Default::default()).await;
}

async fn dump(repository: &Repository, snapshot: &Snapshot) {
    for archive in [Archive::Tar, Archive::Zip] {
        let Ok(dump) = repository.dump(snapshot, None, b"/").await else { continue };
        let _ = dump.run(archive, &mut tokio::io::sink(), &Silent).await;
    }
}

/// Runs the operations that compare the snapshot with existing files.
async fn compare(repository: &Repository, snapshot: &Snapshot) {
    let existing = SimTarget::with(tree(0));
    let options = restore::Options::default();
    let dry = restore::Options { dry_run: true, delete: true, ..options.clone() };
    let _ = repository.restore(snapshot, &dry, &existing, &Silent).await;
    let _ = repository.verify(snapshot, &options, &existing, &Silent).await;
    let _ = repository.compare(snapshot, &options, &existing, &Silent).await;
}

/// Asserts that restore, check and copy agree on what is broken.
async fn check_consistency(repository: &Repository, snapshot: &Snapshot) {
    let checked = repository.check(Default::default(), &Silent).await.expect("damage is in the report");
    let is_whole = restores(repository, snapshot, b"/").await;
    assert!(!is_whole || checked.broken.is_empty(), "check reports damage that restore missed");
    let other =
        repository.client().create_repository("other", repository.policy(), "secret", KdfParams::CHEAPEST);
    let other = other.await.expect("the name is free");
    let copied = Box::pin(other.copy(repository, snapshot, Arc::new(Silent))).await;
    let is_all = snapshot.info.paths == [b"/d"] && snapshot.info.unreadable.is_empty();
    if is_all && copied.is_ok_and(|copy| copy.info.stats.unreadable == 0) {
        let mut entries = Vec::new();
        repository.ls(snapshot, b"/", true, &mut |entry| entries.push(entry)).await.expect("it was copied");
        // As in any backup, later hard links are not read: they share the first link's contents.
        for file in
            entries.iter().filter(|entry| matches!(entry.node, Node::File { .. }) && entry.meta.nlink < 2)
        {
            assert!(
                restores(repository, snapshot, &file.path).await,
                "a broken file was copied as a whole one"
            );
        }
    }
}

async fn restores(repository: &Repository, snapshot: &Snapshot, path: &[u8]) -> bool {
    let options = restore::Options { root: Some(path.into()), ..Default::default() };
    repository.restore(snapshot, &options, &Nowhere, &Silent).await.is_ok_and(|done| done.problems == 0)
}

/// Visits the whole tree through the interface that `mount` uses.
async fn browse(view: &view::View) -> Result<()> {
    let mut dirs = vec![view::ROOT];
    while let Some(dir) = dirs.pop() {
        let mut listing = view.open_dir(dir).await?;
        while let Some(view::Listed { name, attr }) = view.peek(&mut listing).await? {
            view.take(&mut listing, true);
            view.lookup(dir, &name).await?;
            match attr.kind {
                FileKind::Dir => dirs.push(attr.ino),
                FileKind::File { size } => {
                    for offset in [0, size / 2, size.saturating_sub(1)] {
                        let Ok(parts) = view.read(attr.ino, offset, 10, true).await else { continue };
                        assert_eq!(
                            parts.concat().len() as u64,
                            10.min(size - offset),
                            "only a read at the end of the file is short"
                        );
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// One snapshot with every kind of entry and node.
fn seeds() -> Vec<Vec<u8>> {
    let plain = file(b"").stat.meta;
    let list = (b"system.posix_acl_access".into(), vec![2, 0, 0, 0, 2, 0, 6, 0, 1, 0, 0, 0]);
    let linked = Meta { nlink: 2, ino: 1, atime: Some(plain.mtime), xattrs: vec![list], ..plain.clone() };
    let entry = |name: &str, node, meta: &Meta| {
        encode(&Entry { name: name.into(), node, meta: meta.clone(), inconsistent: false })
    };
    let link =
        |first: &str, weight, to| encode(&Link { first: first.into(), weight, id: placeholder_id(to) });
    let node = |form: u8, level: u8, items: &[Vec<u8>]| [&[1, form, level], &items.concat()[..]].concat();
    let chunk = ContentChunk { id: placeholder_id(0), len: 8 };
    let long = Node::File { size: 16, content: Content::List { root: placeholder_id(2) } };
    let bundle = InBundle { id: chunk.id, len: chunk.len, offset: 2 };
    let slice = Slice { chunk: ContentChunk { id: ChunkId([1; 32]), len: 5 }, bundle };
    let files = [
        entry("a", Node::File { size: 8, content: Content::Inline(vec![chunk]) }, &plain),
        entry("b", long.clone(), &linked),
        entry("c", long, &linked),
        entry("e", Node::File { size: 5, content: Content::Slice(slice) }, &plain),
    ];
    let others = [
        entry("l", Node::Symlink { target: b"a".into() }, &plain),
        entry("n", Node::CharDev { rdev: 1 }, &plain),
    ];
    let nodes = [
        node(2, 0, &[encode(&chunk)]),
        node(2, 1, &[link("", 8, 1), link("", 8, 1)]),
        node(1, 0, &files),
        node(1, 0, &others),
        node(1, 1, &[link("a", 4, 3), link("l", 2, 4)]),
        node(1, 0, &[entry("d", Node::Dir { root: placeholder_id(5) }, &plain)]),
    ];
    let info = encode(&SnapshotInfo {
        time_ms: 9_000,
        utc_offset_min: Some(60),
        host: "h".into(),
        user: "u".into(),
        paths: vec![b"/d".into()],
        tags: vec!["t".into()],
        root: placeholder_id(6),
        kind: SnapshotKind::Full,
        parent: None,
        base: None,
        program: String::new(),
        scan_start_ms: 9_000,
        scan_end_ms: 9_001,
        stats: Default::default(),
        unreadable: Vec::new(),
    });
    vec![joined([&info].into_iter().chain(&nodes))]
}
