//! Restores hand-built snapshots into a real directory.
#![expect(clippy::disallowed_methods, reason = "tests look at what was restored")]

mod existing;
mod inspect;

use crate::check::{self, Subset};
use crate::client::Repository;
use crate::error::Error;
use crate::files::{RealTarget, WriteMode};
use crate::format::{Content, ContentChunk, Entry, Node};
use crate::list::Filter;
use crate::pattern::{Case, Pattern};
use crate::progress::Silent;
use crate::restore::{Options, Select, Summary, WindowLimits};
use crate::testing::{Planter, entry, host};
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use std::collections::BTreeMap;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

/// Incompressible bytes that depend on the seed.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    (0..len as u64).map(|n| farshore_core::host::task::splitmix(seed, n * 0x9e37_79b9) as u8).collect()
}

/// Kind letter, mode, seconds and nanoseconds of mtime, contents or link.
type Seen = (char, u32, i64, i64, Vec<u8>);

/// The entries below a directory, by path.
fn read_tree(root: &Path) -> BTreeMap<Vec<u8>, Seen> {
    let mut all = BTreeMap::new();
    let mut todo = vec![root.to_path_buf()];
    while let Some(dir) = todo.pop() {
        for item in std::fs::read_dir(&dir).unwrap() {
            let path = item.unwrap().path();
            let stat = std::fs::symlink_metadata(&path).unwrap();
            let (letter, bytes) = if stat.is_dir() {
                todo.push(path.clone());
                ('d', vec![])
            } else if stat.is_symlink() {
                ('l', std::fs::read_link(&path).unwrap().into_os_string().into_vec())
            } else if stat.file_type().is_fifo() {
                ('p', vec![])
            } else {
                ('f', std::fs::read(&path).unwrap())
            };
            let name = path.strip_prefix(root).unwrap().as_os_str().as_bytes().to_vec();
            all.insert(name, (letter, stat.mode() & 0o7777, stat.mtime(), stat.mtime_nsec(), bytes));
        }
    }
    all
}

/// Builds a snapshot with a variety of entries. Also returns the contents of its files by path.
async fn plant(pack_bytes: usize) -> (Planter, BTreeMap<Vec<u8>, Vec<u8>>) {
    let mut p = Planter::new(pack_bytes).await;
    let mut files = BTreeMap::new();
    let mut deep = Vec::new();
    for n in 0..300u64 {
        let name = format!("f{n:03}");
        let bytes = noise(n, (n as usize * 37) % 5_000);
        let content = p.content(&bytes, 4_096).await;
        deep.push(entry(name.as_bytes(), Node::File { size: bytes.len() as u64, content }));
        files.insert(format!("home/x/deep/{name}").into_bytes(), bytes);
    }
    let deep = p.dir(deep).await;
    let big = noise(999, 3_000_000);
    let content = p.content(&big, 20_000).await;
    assert!(matches!(content, Content::List { .. }), "long enough for a list of its own");
    let mut linked = entry(b"big", Node::File { size: big.len() as u64, content: content.clone() });
    linked.meta.nlink = 2;
    (linked.meta.dev, linked.meta.ino) = (1, 77);
    linked.meta.mode = 0o640;
    let second = Entry { name: b"zz-link".to_vec(), ..linked.clone() };
    let odd = p.content(b"odd", 100).await;
    let x = vec![
        entry(b"deep", Node::Dir { root: deep }),
        linked,
        second,
        entry(b"\xff\xfe odd\n", Node::File { size: 3, content: odd }),
        entry(b"empty", Node::File { size: 0, content: Content::Inline(vec![]) }),
        entry(b"link", Node::Symlink { target: b"../nowhere/\xff".to_vec() }),
        entry(b"pipe", Node::Fifo),
    ];
    files.insert(b"home/x/big".to_vec(), big.clone());
    files.insert(b"home/x/zz-link".to_vec(), big);
    files.insert(b"home/x/\xff\xfe odd\n".to_vec(), b"odd".to_vec());
    files.insert(b"home/x/empty".to_vec(), vec![]);
    let x = p.dir(x).await;
    let bare = p.dir(vec![]).await;
    let mut closed = entry(b"closed", Node::Dir { root: bare });
    closed.meta.mode = 0o500;
    let home = p.dir(vec![entry(b"x", Node::Dir { root: x }), closed]).await;
    let root = p.dir(vec![entry(b"home", Node::Dir { root: home })]).await;
    p.snapshot(0xab, "h", root).await;
    (p, files)
}

fn tiny() -> WindowLimits {
    WindowLimits { uses: 13, bytes: 70_000, small_bytes: 9_000, small_file: 3_000 }
}

pub async fn restore(repo: &Repository, spec: &[u8], options: Options, to: &Path) -> Summary {
    let (snapshot, root) = repo.resolve(spec, &Filter::default()).await.unwrap();
    let options = Options { root, ..options };
    let target = RealTarget::open(&host(), to, WriteMode::default()).await.unwrap();
    repo.restore(&snapshot, &options, &target, &Silent).await.unwrap()
}

fn assert_files(to: &Path, files: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let got = read_tree(to);
    let got_files: BTreeMap<_, _> =
        got.iter().filter(|(_, v)| v.0 == 'f').map(|(k, v)| (k.clone(), v.4.clone())).collect();
    assert!(got_files.keys().eq(files.keys()), "{:?}", got_files.keys().collect::<Vec<_>>());
    assert!(got_files == *files, "contents differ");
    for (path, (_, _, secs, nanos, _)) in &got {
        assert_eq!((*secs, *nanos), (1_700_000_000, 123_456_789), "{}", String::from_utf8_lossy(path));
    }
}

#[tokio::test]
async fn everything_comes_back_in_windows_of_any_size() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let mut trees = Vec::new();
    for limits in [WindowLimits::default(), tiny()] {
        let dir = tempfile::tempdir().unwrap();
        let summary = restore(&repo, b"latest", Options { limits, ..Options::default() }, dir.path()).await;
        assert_eq!((summary.problems, summary.attributes_lost), (0, 0));
        assert_eq!((summary.files, summary.dirs, summary.others), (files.len() as u64, 4, 2));
        assert_eq!(summary.bytes, files.values().map(|b| b.len() as u64).sum::<u64>());
        assert_eq!(summary.windows > 1, limits == tiny());
        assert_files(dir.path(), &files);
        let all = read_tree(dir.path());
        assert_eq!(all[&b"home/closed"[..]].1, 0o500);
        assert_eq!(all[&b"home/x/big"[..]].1, 0o640);
        assert_eq!(all[&b"home/x/link"[..]].4, b"../nowhere/\xff");
        assert_eq!(all[&b"home/x/pipe"[..]].0, 'p');
        let inode = |name: &str| std::fs::metadata(dir.path().join(name)).unwrap().ino();
        assert_eq!(inode("home/x/big"), inode("home/x/zz-link"));
        trees.push(all);
    }
    assert!(trees[0] == trees[1]);
}

#[tokio::test]
async fn any_m_nodes_may_be_down_or_corrupt() {
    let (p, files) = plant(200_000).await;
    let nodes = p.cluster.node_ids();
    for (a, b) in [(0, 1), (0, 3), (2, 5)] {
        p.cluster.set_down([nodes[a], nodes[b]]);
        let repo = p.repository().await;
        let dir = tempfile::tempdir().unwrap();
        let summary = restore(&repo, b"latest", Options::default(), dir.path()).await;
        assert_eq!(summary.problems, 0);
        assert_files(dir.path(), &files);
    }
    p.cluster.set_down([nodes[4]]);
    p.cluster.rot(nodes[1]);
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(restore(&repo, b"latest", Options::default(), dir.path()).await.problems, 0);
    assert_files(dir.path(), &files);
    let met = repo.read_stats();
    assert!(met.silent.contains(&nodes[4]) && met.bad.iter().all(|(_, node)| *node == nodes[1]));
    assert!(!met.bad.is_empty());
    p.cluster.set_down([nodes[4], nodes[3]]);
    let repo = p.repository().await;
    let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    let target = RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
    let summary = repo.restore(&snapshot, &Options::default(), &target, &Silent).await.unwrap();
    assert!(summary.problems > 0, "three of six are too many");
}

/// Chunks that lie entirely in surviving data shards must be restored even if their pack cannot be
/// decoded.
#[tokio::test]
async fn of_a_pack_that_is_lost_what_is_there_comes_back() {
    let (p, _) = plant(200_000).await;
    for pack in p.cluster.state().packs.values_mut().filter(|pack| pack.kind == PackKind::Data) {
        [0, 4, 5].into_iter().for_each(|index: usize| pack.stripe.shards[index].node = None);
    }
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let restored = restore(&repo, b"latest", Options::default(), dir.path()).await;
    assert!(restored.problems > 0 && restored.files > 150, "{restored:?}");
}

#[tokio::test]
async fn a_subtree_a_single_file_and_a_selection() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let below = |prefix: &[u8]| -> BTreeMap<_, _> {
        let inside = files.iter().filter(|(k, _)| k.starts_with(prefix));
        inside.map(|(k, v)| (k[prefix.len()..].to_vec(), v.clone())).collect()
    };
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"abab:/home/x/deep", Options::default(), dir.path()).await;
    assert_files(dir.path(), &below(b"home/x/deep/"));

    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest:/home/x/deep/f007", Options::default(), dir.path()).await;
    assert_files(dir.path(), &below(b"home/x/deep/").into_iter().filter(|(k, _)| k == b"f007").collect());

    let dir = tempfile::tempdir().unwrap();
    let pattern = |text: &[u8]| Pattern::parse(text, Case::Kept).unwrap();
    let include = vec![pattern(b"/home/x/deep")];
    let exclude = vec![pattern(b"f00?")];
    let select = Select { include, exclude, sample: None };
    restore(&repo, b"latest", Options { select, ..Options::default() }, dir.path()).await;
    let wanted = |k: &[u8]| k.starts_with(b"home/x/deep/") && !k.starts_with(b"home/x/deep/f00");
    assert_files(
        dir.path(),
        &files.iter().filter(|(k, _)| wanted(k)).map(|(k, v)| (k.clone(), v.clone())).collect(),
    );
    assert!(!dir.path().join("home/closed").exists());

    let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    let target = RealTarget::open(&host(), dir.path(), WriteMode::default()).await.unwrap();
    let options = Options { root: Some(b"/home/nobody".to_vec()), ..Options::default() };
    let missing = repo.restore(&snapshot, &options, &target, &Silent).await;
    assert!(matches!(missing, Err(Error::PathMissing { .. })));
}

#[tokio::test]
async fn a_dry_run_counts_the_same_and_writes_nothing() {
    let (p, _) = plant(200_000).await;
    let repo = p.repository().await;
    let dir = tempfile::tempdir().unwrap();
    let limits = tiny();
    // The target is empty, so there is nothing to delete.
    let options = Options { dry_run: true, delete: true, limits, ..Options::default() };
    let mut dry = restore(&repo, b"latest", options.clone(), dir.path()).await;
    assert!(read_tree(dir.path()).is_empty());
    let from_nodes: u64 = std::mem::take(&mut dry.by_node).values().sum();
    assert_eq!(from_nodes, dry.bytes_planned, "with every node there nothing is read twice");
    assert_eq!(dry, restore(&repo, b"latest", Options { limits, ..Options::default() }, dir.path()).await);

    // A dry run predicts failures. It counts each unreadable pack once across windows, and each
    // file with a missing chunk.
    {
        let mut state = p.cluster.state();
        state.chunks.remove(&(p.keys.repo(), p.keys.chunk_id(PackKind::Data, b"odd")));
        let data = state.packs.values_mut().filter(|pack| pack.kind == PackKind::Data);
        data.flat_map(|pack| &mut pack.stripe.shards).for_each(|shard| shard.node = None);
    }
    let lost = restore(&repo, b"latest", options, tempfile::tempdir().unwrap().path()).await;
    assert_eq!((lost.unreadable_packs, lost.problems), (lost.packs, 1));
    assert_eq!(lost.files, dry.files - 1);
}

#[tokio::test]
async fn hostile_trees_cost_only_themselves() {
    let mut p = Planter::new(200_000).await;
    let good = p.content(b"good", 100).await;
    let file =
        |name: &[u8], content: &Content, size| entry(name, Node::File { size, content: content.clone() });
    // A chunk shorter than the entry says, one that does not exist, and a length the chunks do not
    // add up to.
    let id = p.chunk(PackKind::Data, b"four").await;
    let cut = Content::Inline(vec![ContentChunk { id, len: 9 }]);
    let gone = Content::Inline(vec![ContentChunk { id: ChunkId([3; 32]), len: 4 }]);
    let tree = p.chunk(PackKind::Tree, b"tree").await;
    let kind = Content::Inline(vec![ContentChunk { id: tree, len: 4 }]);
    p.chunk_as(PackKind::Data, ChunkId([4; 32]), b"swap").await;
    let mismatched = Content::Inline(vec![ContentChunk { id: ChunkId([4; 32]), len: 4 }]);
    // A directory with an entry name that escapes the target.
    let mut bad_node = vec![1u8, 1, 0];
    bad_node.extend(crate::format::nodes::encode(&file(b"../../evil", &good, 4)));
    let evil = p.chunk(PackKind::Tree, &bad_node).await;
    let root = p
        .dir(vec![
            entry(b"a-evil", Node::Dir { root: evil }),
            file(b"cut", &cut, 9),
            file(b"gone", &gone, 4),
            file(b"kind", &kind, 4),
            file(b"swap", &mismatched, 4),
            file(b"short", &good, 5),
            file(b"long", &good, 3),
            file(b"well", &good, 4),
            entry(b"lost", Node::Dir { root: ChunkId([5; 32]) }),
        ])
        .await;
    p.snapshot(1, "h", root).await;
    let repo = p.repository().await;
    let outer = tempfile::tempdir().unwrap();
    let dir = outer.path().join("a/b");
    for limits in [WindowLimits::default(), WindowLimits { small_file: 0, ..tiny() }] {
        let summary = restore(&repo, b"latest", Options { limits, ..Options::default() }, &dir).await;
        assert_eq!(summary.problems, 8);
        let names: Vec<_> = read_tree(&dir).into_keys().collect();
        assert_eq!(names, [b"a-evil".to_vec(), b"lost".to_vec(), b"well".to_vec()]);
        assert!(!outer.path().join("evil").exists());
    }
    let report = repo.check(check::Options::default(), &Silent).await.unwrap();
    assert_eq!(report.verdict().unwrap_err().exit_code(), 15);
    assert_eq!(report.broken.len(), 1);
}

#[tokio::test]
async fn set_id_bits_and_modes_survive() {
    let mut p = Planter::new(200_000).await;
    let content = p.content(b"x", 10).await;
    let mut tool = entry(b"tool", Node::File { size: 1, content });
    tool.meta.mode = 0o4751;
    tool.meta.xattrs = vec![(b"user.farshore".to_vec(), b"v\0w".to_vec())];
    let root = p.dir(vec![tool]).await;
    p.snapshot(1, "h", root).await;
    let dir = tempfile::tempdir().unwrap();
    let summary = restore(&p.repository().await, b"latest", Options::default(), dir.path()).await;
    let path = dir.path().join("tool");
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o4751);
    let mut value = [0u8; 16];
    match rustix::fs::getxattr(&path, "user.farshore", &mut value) {
        Ok(len) => assert_eq!(&value[..len], b"v\0w"),
        Err(_) => assert_eq!(summary.attributes_lost, 1, "unsupported xattrs are reported"),
    }
}

/// `chown` treats the id -1 as "unchanged", so the file stays owned by the restoring user.
#[tokio::test]
async fn set_id_bits_are_not_given_to_another_owner() {
    let mut p = Planter::new(200_000).await;
    let content = p.content(b"x", 10).await;
    let mut tool = entry(b"tool", Node::File { size: 1, content });
    (tool.meta.uid, tool.meta.gid, tool.meta.mode) = (u32::MAX, u32::MAX, 0o6755);
    let root = p.dir(vec![tool]).await;
    p.snapshot(1, "h", root).await;
    let dir = tempfile::tempdir().unwrap();
    let summary = restore(&p.repository().await, b"latest", Options::default(), dir.path()).await;
    let mode = std::fs::metadata(dir.path().join("tool")).unwrap().permissions().mode();
    assert_eq!(mode & 0o7777, 0o755);
    assert_eq!(summary.problems, 0);
    assert!(summary.attributes_lost > 0, "the loss is reported");
}

fn named(name: &[u8], ino: u64, content: &Content) -> Entry {
    let mut file = entry(name, Node::File { size: 4, content: content.clone() });
    (file.meta.dev, file.meta.ino, file.meta.nlink) = (1, ino, 2);
    file
}

/// An inode number may be reused for another file while a backup runs.
#[tokio::test]
async fn names_of_one_inode_with_other_contents_are_other_files() {
    let mut p = Planter::new(200_000).await;
    let old = p.content(b"old!", 100).await;
    let new = p.content(b"new!", 100).await;
    let root = p.dir(vec![named(b"a", 7, &old), named(b"b", 7, &new), named(b"c", 7, &new)]).await;
    p.snapshot(1, "h", root).await;
    let dir = tempfile::tempdir().unwrap();
    let summary = restore(&p.repository().await, b"latest", Options::default(), dir.path()).await;
    assert_eq!((summary.files, summary.problems), (3, 0));
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    assert_eq!((read("a"), read("b"), read("c")), (b"old!".to_vec(), b"new!".to_vec(), b"new!".to_vec()));
    let inode = |name: &str| std::fs::metadata(dir.path().join(name)).unwrap().ino();
    assert!(inode("b") == inode("c") && inode("a") != inode("b"));
}

#[tokio::test]
async fn no_name_is_linked_to_what_a_failed_file_left_in_its_place() {
    let mut p = Planter::new(200_000).await;
    let gone = Content::Inline(vec![ContentChunk { id: ChunkId([3; 32]), len: 4 }]);
    let broken = Content::List { root: ChunkId([4; 32]) };
    let entries =
        vec![named(b"a", 7, &gone), named(b"b", 7, &gone), named(b"c", 8, &broken), named(b"d", 8, &broken)];
    let root = p.dir(entries).await;
    p.snapshot(1, "h", root).await;
    for small_file in [1_000, 0] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), b"before").unwrap();
        std::fs::write(dir.path().join("c"), b"before").unwrap();
        let limits = WindowLimits { small_file, ..WindowLimits::default() };
        let options = Options { limits, ..Options::default() };
        let summary = restore(&p.repository().await, b"latest", options, dir.path()).await;
        assert_eq!((summary.files, summary.problems), (0, 4));
        assert!(!dir.path().join("b").exists() && !dir.path().join("d").exists());
    }
}

/// Backs up a real directory, restores it and compares every entry.
#[tokio::test]
async fn a_backup_of_a_real_tree_restores_the_same() {
    use crate::backup;
    use crate::files::{RealSource, real_source::absolute};
    use farshore_core::catalogue::SnapshotKind;

    let dir = tempfile::tempdir().unwrap();
    let out = tempfile::tempdir().unwrap();
    let at = |name: &[u8]| dir.path().join(std::ffi::OsStr::from_bytes(name));
    std::fs::create_dir_all(at(b"a/b/empty")).unwrap();
    let write = |name: &[u8], bytes: &[u8], mode: u32| {
        std::fs::write(at(name), bytes).unwrap();
        std::fs::set_permissions(at(name), std::fs::Permissions::from_mode(mode)).unwrap();
    };
    for n in 0..200u64 {
        write(format!("a/f{n}").as_bytes(), &noise(n, n as usize * 61), 0o600 + n as u32 % 0o100);
    }
    write(b"a/empty", b"", 0o444);
    write(b"a/b/\xff\xfe\x01", b"odd", 0o640);
    write(b"big", &noise(7, 9 << 20), 0o644);
    write(b"zeros", &vec![0; 5 << 20], 0o644);
    std::fs::hard_link(at(b"a/f9"), at(b"a/b/second")).unwrap();
    std::os::unix::fs::symlink("../a/\u{fc}", at(b"a/b/link")).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        at(b"a/pipe"),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::from_raw_mode(0o622),
        0,
    )
    .unwrap();
    let has_xattrs =
        rustix::fs::setxattr(at(b"a/f3"), "user.farshore", &[b'v'; 600], rustix::fs::XattrFlags::empty())
            .is_ok();
    let stamp = rustix::fs::Timespec { tv_sec: -86_400, tv_nsec: 987_654_321 };
    let times = rustix::fs::Timestamps { last_access: stamp, last_modification: stamp };
    for name in [&b"a/f1"[..], b"a/b/link", b"a/b/empty", b"a"] {
        rustix::fs::utimensat(rustix::fs::CWD, at(name), &times, rustix::fs::AtFlags::SYMLINK_NOFOLLOW)
            .unwrap();
    }

    let p = Planter::new(1_000).await;
    let repo = p.repository().await;
    let options = backup::Options {
        paths: vec![absolute(dir.path().as_os_str()).unwrap()],
        kind: SnapshotKind::Full,
        host_name: "h".into(),
        user: "u".into(),
        ..backup::Options::default()
    };
    let source = Arc::new(RealSource::new(host().compute));
    let saved = repo.backup(&options, source, Arc::new(Silent)).await.unwrap();

    let nodes = p.cluster.region(1);
    p.cluster.set_down(nodes);
    let whole = restore(&repo, b"latest", Options::default(), out.path()).await;
    assert_eq!((whole.problems, whole.attributes_lost), (0, 0));
    let inside = out.path().join(dir.path().strip_prefix("/").unwrap());
    assert!(read_tree(dir.path()) == read_tree(&inside), "absolute paths below the target");
    let inode = |name: &str| std::fs::metadata(inside.join(name)).unwrap().ino();
    assert_eq!(inode("a/f9"), inode("a/b/second"));
    if has_xattrs {
        let mut value = [0u8; 1000];
        assert_eq!(rustix::fs::getxattr(inside.join("a/f3"), "user.farshore", &mut value), Ok(600));
    }

    let flat = tempfile::tempdir().unwrap();
    let spec = [saved.snapshot.unwrap().short().as_bytes(), b":", dir.path().as_os_str().as_bytes()].concat();
    let (snapshot, root) = repo.resolve(&spec, &Filter::default()).await.unwrap();
    let target = RealTarget::open(&host(), flat.path(), WriteMode { sparse: true, ..WriteMode::default() })
        .await
        .unwrap();
    let options = Options { root, ..Options::default() };
    repo.restore(&snapshot, &options, &target, &Silent).await.unwrap();
    assert!(read_tree(dir.path()) == read_tree(flat.path()), "the path as the root, zeros as holes");
    assert!(std::fs::metadata(flat.path().join("zeros")).unwrap().blocks() < 100);
    p.cluster.set_down([]);
    repo.check(check::Options { read: Subset::All }, &Silent).await.unwrap().verdict().unwrap();
}
