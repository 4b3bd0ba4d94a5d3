//! Format fixtures: each stored object must decode to the expected value and encode to the same
//! bytes. Chunk ids and boundaries are pinned too, because changing them would defeat
//! deduplication.

use super::nodes::{Form, Link, Nodes, decode, encode};
use super::*;
use crate::backup::chunker::Chunker;
use crate::crypto::slot::wrap_1;
use crate::crypto::{
    Epochs, KdfParams, MasterKey, PutKeys, RepoKeys, Secret, SlotNote, describe, open_slots, open_slots_of,
    rewrap, wrap,
};
use crate::files::{FileTime, Meta};
use crate::fixtures::Fixtures;
use farshore_core::catalogue::{PackKind, SnapshotKind};
use farshore_core::host::Entropy;
use farshore_core::host::task::splitmix;
use farshore_core::id::{ChunkId, RepoId, SnapshotId};
use farshore_core::pack::{PackBuilder, read_table, tail_len};

const REPO: RepoId = RepoId([0x11; 16]);
const PARENT: SnapshotId = SnapshotId([0x22; 32]);
const ROOT: ChunkId = ChunkId([0x33; 32]);

/// Deterministic entropy, so that salts are the same on every run.
struct Counting;

impl Entropy for Counting {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.iter_mut().zip(0..).for_each(|(byte, n)| *byte = n);
    }
}

fn master() -> MasterKey {
    MasterKey::new(&Counting)
}
/// Returns a secret that differs from `master`.
fn secret(start: u8) -> MasterKey {
    struct From(u8);
    impl Entropy for From {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.iter_mut().zip(self.0..).for_each(|(byte, n)| *byte = n);
        }
    }
    MasterKey::new(&From(start))
}
fn keys() -> RepoKeys {
    master().keys(REPO)
}

fn unpadded() -> RepoConfig {
    RepoConfig { padded: false, bundle_bytes: 0, has_patches: false, ..RepoConfig::default() }
}

fn meta() -> Meta {
    Meta {
        mode: 0o4755,
        uid: 1_000,
        gid: 100,
        user: "user".into(),
        group: "group".into(),
        mtime: FileTime { secs: -1, nanos: 999_999_999 },
        ctime: FileTime { secs: 1_700_000_000, nanos: 1 },
        atime: Some(FileTime { secs: 2, nanos: 3 }),
        ino: 4,
        dev: 5,
        nlink: 6,
        xattrs: vec![(b"user.x".to_vec(), vec![0, 255])],
    }
}

fn nodes() -> Vec<Entry> {
    let inline = Content::Inline(vec![ContentChunk { id: ROOT, len: 300 }]);
    let nodes = [
        Node::File { size: 300, content: inline },
        Node::File { size: 1 << 40, content: Content::List { root: ROOT } },
        Node::Dir { root: ROOT },
        Node::Symlink { target: b"to/\xff".to_vec() },
        Node::Fifo,
        Node::Socket,
        Node::CharDev { rdev: 259 },
        Node::BlockDev { rdev: 2_049 },
    ];
    let named = nodes.into_iter().zip(0u8..);
    named
        .map(|(node, n)| Entry { name: vec![b'a' + n, 0xff], node, meta: meta(), inconsistent: n == 1 })
        .collect()
}

fn stats() -> SnapshotStats {
    SnapshotStats {
        files_new: 1,
        files_changed: 2,
        files_unmodified: 3,
        dirs_new: 4,
        dirs_changed: 5,
        dirs_unmodified: 6,
        others: 7,
        total_files: 8,
        total_bytes: 9,
        bytes_read: 10,
        data_added: 11,
        tree_added: 12,
        data_blobs: 13,
        tree_blobs: 14,
        bytes_packed: 15,
        bytes_sent: 16,
        unreadable: 17,
        inconsistent: 18,
    }
}

fn info() -> SnapshotInfo {
    SnapshotInfo {
        time_ms: 1_700_000_000_000,
        utc_offset_min: Some(-90),
        host: "here".into(),
        user: "me".into(),
        paths: vec![b"/a\xff".to_vec()],
        tags: vec!["t".into()],
        root: ROOT,
        kind: SnapshotKind::Differential,
        parent: Some(PARENT),
        base: Some(PARENT),
        program: "farshore 0.1.0".into(),
        scan_start_ms: 2,
        scan_end_ms: 3,
        stats: stats(),
        unreadable: vec![UnreadablePath { path: b"/b".to_vec(), why: "no".into() }],
    }
}

/// Deterministic incompressible bytes.
fn noise(len: u64) -> Vec<u8> {
    (0..len).map(|n| splitmix(7, n) as u8).collect()
}

/// Returns two fixtures: the older form with a purely random salt, and the current form.
fn both(fixtures: &mut Fixtures, name: &str, today: &[u8]) -> [Vec<u8>; 2] {
    [fixtures.readable(name, today), fixtures.kept(&format!("{name}, salted with its text"), today)]
}

#[test]
fn objects_of_version_1_are_read_and_written_as_ever() {
    let keys = keys();
    let mut fixtures = Fixtures::of("objects-v1");

    let slot = fixtures.kept(
        "key slot",
        &wrap_1(&master(), &Secret::passphrase("passphrase"), KdfParams::CHEAPEST, &Counting).unwrap(),
    );
    assert!(open_slots(REPO, &[slot], &Secret::passphrase("passphrase")).unwrap().root == master());

    let config = RepoConfig { zstd_level: 7, ..unpadded() };
    for sealed in both(&mut fixtures, "configuration", &config.seal(&keys, &Counting)) {
        assert_eq!(RepoConfig::open(&keys, &sealed).unwrap(), config);
    }
    let padded = RepoConfig { padded: true, ..config };
    for sealed in both(&mut fixtures, "configuration of padded chunks", &padded.seal(&keys, &Counting)) {
        assert_eq!(RepoConfig::open(&keys, &sealed).unwrap(), padded);
    }

    for sealed in both(&mut fixtures, "snapshot", &info().seal(&keys, &PARENT, &Counting).unwrap()) {
        assert_eq!(SnapshotInfo::open(&keys, &PARENT, &sealed).unwrap(), info());
    }

    let mut dir = DirBuilder::new(keys.clone());
    let mut chunks = Vec::new();
    nodes().iter().for_each(|entry| dir.push(entry, &mut chunks).unwrap());
    let root = dir.finish(&mut chunks);
    let leaf = fixtures.kept("leaf of a directory", &chunks[0].plain);
    assert_eq!(decode(&leaf, Form::Dir, Some(0)).unwrap(), (0, Nodes::Leaf(nodes())));
    assert_eq!(
        fixtures.kept("name of that leaf", root.id.as_bytes()),
        keys.chunk_id(PackKind::Tree, &leaf).0
    );

    let link = Link { first: b"a\xff".to_vec(), weight: 300, id: ROOT };
    let above = [&[super::nodes::NODE_VERSION, 1, 1], encode(&link).as_slice()].concat();
    let above = fixtures.kept("link node of a directory", &above);
    assert_eq!(decode::<Entry>(&above, Form::Dir, Some(1)).unwrap(), (1, Nodes::Links(vec![link])));

    fixtures.end();
}

#[test]
fn bundles_are_read_and_written_as_ever() {
    let keys = keys();
    let mut fixtures = Fixtures::of("bundles-v1");
    let config = RepoConfig { bundle_bytes: 65_536, ..unpadded() };
    let sealed = fixtures.kept("configuration with bundles", &config.seal(&keys, &Counting));
    assert_eq!(RepoConfig::open(&keys, &sealed).unwrap(), config);

    let bundle = InBundle { id: ChunkId([0x44; 32]), len: 70_000, offset: 129 };
    let content = Content::Slice(Slice { chunk: ContentChunk { id: ROOT, len: 300 }, bundle });
    let entry = Entry { node: Node::File { size: 300, content }, ..nodes().remove(0) };
    let mut dir = DirBuilder::new(keys.clone());
    let mut chunks = Vec::new();
    dir.push(&entry, &mut chunks).unwrap();
    dir.finish(&mut chunks);
    let leaf = fixtures.kept("leaf of a directory with a slice", &chunks[0].plain);
    assert_eq!(decode(&leaf, Form::Dir, Some(0)).unwrap(), (0, Nodes::Leaf(vec![entry])));
    fixtures.end();
}

#[test]
fn key_slots_of_version_2_are_read_and_written_as_ever() {
    let mut fixtures = Fixtures::of("slots-v2");
    let note = SlotNote { user: "me".into(), host: "here".into(), created_ms: 1_700_000_000_000 };
    let (key_file, _) = Secret::new_key_file(&Counting);
    let (recovery_key, groups) = Secret::new_recovery_key(&Counting);
    fixtures.kept("recovery key on paper", groups.join("-").as_bytes());
    let secrets = [Secret::passphrase("passphrase"), key_file, recovery_key];
    for secret in &secrets {
        // This fixture has a version 1 note, which lacks the vouch value needed for rewrapping.
        let slot = fixtures.readable(secret.kind().as_str(), &[]);
        assert!(open_slots(REPO, std::slice::from_ref(&slot), secret).unwrap().root == master());
        assert_eq!(describe(REPO, &master(), &[slot])[0].note, Some(note.clone()));
        let slot = wrap(REPO, &master(), &master(), secret, KdfParams::CHEAPEST, &note, &Counting).unwrap();
        let slot = fixtures.kept(&format!("{}, note 2", secret.kind().as_str()), &slot);
        assert!(open_slots(REPO, std::slice::from_ref(&slot), secret).unwrap().root == master());
        assert_eq!(describe(REPO, &master(), &[slot])[0].note, Some(note.clone()));
    }
    fixtures.end();
}

#[test]
fn packs_and_seals_of_version_1_are_read_as_ever() {
    let keys = keys();
    let mut fixtures = Fixtures::of("packs-v1");
    let mut pack = PackBuilder::new(PackKind::Data, 1 << 16);
    let plains = [noise(40), vec![7; 3_000]];
    for (plain, mode) in plains.iter().zip([Compression::Off, Compression::Level(3)]) {
        let id = keys.chunk_id(PackKind::Data, plain);
        let sealed = Sealer::new(mode).seal(&keys, PackKind::Data, &id, plain, [9; 16]);
        pack.add(id, &sealed);
    }
    let plain = &plains[0];
    let id = keys.chunk_id(PackKind::Data, &plains[0]);
    let mut padding = Sealer::new(Compression::Off).padding(true);
    let padded = fixtures.kept("padded chunk", &padding.seal(&keys, PackKind::Data, &id, plain, [9; 16]));
    assert_eq!(unseal(&keys, PackKind::Data, &id, &padded).unwrap(), plain);
    // A newer zstd may compress differently, so this fixture only has to stay readable.
    let pack = fixtures.readable("pack", &pack.close().bytes);
    let tail = &pack[pack.len() - tail_len(2) as usize..];
    let table = read_table(tail, pack.len() as u64).unwrap();
    assert_eq!(table.kind, PackKind::Data);
    for (span, plain) in table.chunks.iter().zip(&plains) {
        assert_eq!(span.id, keys.chunk_id(PackKind::Data, plain));
        let sealed = &pack[span.offset as usize..][..span.len as usize];
        assert_eq!(unseal(&keys, PackKind::Data, &span.id, sealed).unwrap(), plain);
    }
    assert_eq!(table.chunks.len(), 2);
    fixtures.end();
}

/// Covers the key ring entry and data sealed after a rotation.
#[test]
fn seals_of_later_epochs_are_read_and_written_as_ever() {
    let root = MasterKey::new(&Counting);
    let mut fixtures = Fixtures::of("epochs-v1");
    let epochs =
        Epochs::first(master()).and_another(secret(5)).and_then(|e| e.and_another(secret(6))).unwrap();
    let ring = fixtures.kept("key ring", &epochs.seal(REPO, &root, &Counting));
    assert!(Epochs::open(REPO, &root, &[ring]) == Ok(epochs.clone()));
    let keys = RepoKeys::of(REPO, &epochs);
    for sealed in both(&mut fixtures, "snapshot", &info().seal(&keys, &PARENT, &Counting).unwrap()) {
        assert_eq!(SnapshotInfo::open(&keys, &PARENT, &sealed).unwrap(), info());
    }
    let plain = noise(40);
    let id = keys.chunk_id(PackKind::Data, &noise(40));
    let today = Sealer::new(Compression::Off).seal(&keys, PackKind::Data, &id, &plain, [9; 16]);
    let sealed = fixtures.kept("chunk", &today);
    assert_eq!(unseal(&keys, PackKind::Data, &id, &sealed).unwrap(), plain);
    let owner = Secret::passphrase("owner");
    let file = Secret::key_file(&[4; 32]).unwrap();
    let note = SlotNote { user: "me".into(), host: "here".into(), created_ms: 1_700_000_000_000 };
    let slots = [&owner, &file].map(|secret| {
        wrap(REPO, &master(), &master(), secret, KdfParams::CHEAPEST, &note, &Counting).unwrap()
    });
    let by = open_slots(REPO, &slots, &file).unwrap();
    let put = PutKeys::of(&keys, unpadded().plain());
    let renewed = rewrap(REPO, &slots, &by, (&secret(7), &put), &note, &Counting).unwrap();
    let kept = fixtures.kept("slot renewed by a holder of the root key", &renewed[0]);
    assert!(open_slots(REPO, &[kept], &owner).unwrap().root == secret(7));
    // The earlier form, which any node could forge, must not open.
    let kept = fixtures.readable("slot wrapped for its public key", &[]);
    assert!(open_slots(REPO, &[kept], &owner).is_err());
    fixtures.end();
}

/// Covers put-only slots and the data sealed with them.
#[test]
fn put_only_forms_are_read_and_written_as_ever() {
    let keys = keys();
    let mut fixtures = Fixtures::of("put-only-v1");
    let note = SlotNote { user: "me".into(), host: "here".into(), created_ms: 1_700_000_000_000 };
    let put = PutKeys::of(&keys, unpadded().plain());
    let file = Secret::key_file(&[4; 32]).unwrap();
    let slot = wrap(REPO, &master(), &put, &file, KdfParams::CHEAPEST, &note, &Counting).unwrap();
    let slot = fixtures.kept("slot", &slot);
    let put = open_slots_of::<PutKeys>(REPO, &[slot], &file).unwrap().root;
    assert_eq!(RepoConfig::read(put.settings()).unwrap(), unpadded());
    let run = put.run(REPO, &Counting).unwrap();
    for sealed in both(&mut fixtures, "snapshot", &info().seal(&run, &PARENT, &Counting).unwrap()) {
        assert_eq!(SnapshotInfo::open(&keys, &PARENT, &sealed).unwrap(), info());
    }
    let plain = noise(40);
    let id = run.chunk_id(PackKind::Data, &noise(40));
    let today = Sealer::new(Compression::Off).seal(&run, PackKind::Data, &id, &plain, [9; 16]);
    let sealed = fixtures.kept("chunk", &today);
    assert_eq!(unseal(&keys, PackKind::Data, &id, &sealed).unwrap(), plain);
    fixtures.end();
}

#[test]
fn names_and_cuts_never_change() {
    let keys = keys();
    let mut fixtures = Fixtures::of("names-v1");
    fixtures.kept("data chunk", keys.chunk_id(PackKind::Data, b"plain").as_bytes());
    fixtures.kept("tree chunk", keys.chunk_id(PackKind::Tree, b"plain").as_bytes());
    fixtures.kept("tag", &keys.tag("tag"));
    fixtures.kept("group", &keys.group("host", &[b"/b".to_vec(), b"/a".to_vec()]));
    fixtures.kept("cut of a tree", &keys.cut_hash(1, b"name").to_be_bytes());

    let mut bytes = noise(1 << 20);
    let mut at = 0;
    let mut cuts = Vec::new();
    bytes.extend_from_slice(&[0; 200_000]);
    let sizes = config::ChunkSizes { min: 16 << 10, mean: 64 << 10, max: 128 << 10 };
    let mut chunker = Chunker::new(keys.gear_table().into(), sizes);
    while let Some(len) = chunker.cut(&bytes[at..]) {
        at += len;
        cuts.extend_from_slice(&(at as u32).to_be_bytes());
    }
    assert!(cuts.len() > 4 * 8, "{} cuts", cuts.len() / 4);
    fixtures.kept("cuts of noise and zeros", &cuts);
    fixtures.end();
}
