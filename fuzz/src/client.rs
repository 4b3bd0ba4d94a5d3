//! Fuzz targets for a client's inputs: repository objects from nodes, key slots, arguments and
//! user-written files. Inputs are encrypted here with known keys, so that mutations reach the
//! decoders behind the authentication.

use super::runtime::file;
use super::sample::{Counting, fixtures};
use super::{Recode, Target, joined, one_of, pieces, seeds_for, settles};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_client::api::{ChunkPlace, Located};
use farshore_client::backup::rules::{Exclude, Rules};
use farshore_client::backup::tree_cache::read_tail;
use farshore_client::check::Subset;
use farshore_client::crypto::{
    Epochs, MasterKey, PutKeys, RepoKeys, Secret, SlotNote, checksum, describe, open_blob, open_slots,
    open_slots_of, reopen, rewrap, seal_blob, seal_chunk, slot_id,
};
use farshore_client::fetch::FetchPlan;
use farshore_client::fetch::rate_limit::Limits;
use farshore_client::files::accounts::renumber_acl;
use farshore_client::files::mounts::MountTable;
use farshore_client::files::{FileKind, ReadAt};
use farshore_client::format::nodes::{Form, Link, Nodes, decode, encode};
use farshore_client::format::scope::Scope;
use farshore_client::format::{
    ChunkSource, Content, ContentChunk, ContentIter, DirIter, Entry, Opener, RepoConfig, SnapshotInfo,
};
use farshore_client::list::Spec;
use farshore_client::pattern::{Case, Pattern};
use farshore_client::retention::GroupBy;
use farshore_client::vfs::TimeTemplate;
use farshore_core::catalogue::{PackKind, PackRecord};
use farshore_core::id::{ChunkId, Ordinal, PackNo, RepoId, SnapshotId};
use farshore_core::limits::CHUNK_BYTES_MAX;
use farshore_proto::wire;
use farshore_sim::tree::SimSource;
use futures_util::FutureExt;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "tree-node", run: tree_node, seeds: tree_node_seeds, memory: 0 },
    Target { name: "tree", run: tree, seeds: tree_seeds, memory: 0 },
    Target { name: "patch", run: patch, seeds: patch_seeds, memory: 0 },
    Target {
        name: "sealed-chunk",
        run: sealed_chunk,
        seeds: sealed_chunk_seeds,
        memory: 2 * CHUNK_BYTES_MAX,
    },
    Target { name: "description", run: description, seeds: description_seeds, memory: 0 },
    Target { name: "system", run: system, seeds: system_seeds, memory: 0 },
    Target { name: "own-list", run: own_list, seeds: own_list_seeds, memory: 0 },
    Target { name: "slots", run: slots, seeds: slot_seeds, memory: 0 },
    Target { name: "fetch-plan", run: fetch_plan, seeds: fetch_plan_seeds, memory: 0 },
    Target { name: "pattern", run: pattern, seeds: pattern_seeds, memory: 0 },
    // The patterns compile to one regular expression, which the regex crate limits to 10 MiB.
    Target { name: "git-index", run: git_index, seeds: git_index_seeds, memory: 32 << 20 },
    Target { name: "ignore-file", run: ignore_file, seeds: ignore_file_seeds, memory: 32 << 20 },
    Target { name: "typed", run: typed, seeds: typed_seeds, memory: 0 },
];

/// The keys that the fixtures were sealed with.
static KEYS: LazyLock<RepoKeys> = LazyLock::new(|| root().keys(FIXED));
const FIXED: RepoId = RepoId([0x11; 16]);
const SNAPSHOT: SnapshotId = SnapshotId([0x22; 32]);

fn root() -> MasterKey {
    MasterKey::new(&Counting)
}

fn objects() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    let bundles = fixtures(include_str!("../fixtures/client/bundles-v1.txt"));
    fixtures(include_str!("../fixtures/client/objects-v1.txt")).chain(bundles)
}

fn node<T: Serialize + DeserializeOwned>(form: Form, bytes: &[u8]) -> Option<Vec<u8>> {
    let (level, nodes) = decode::<T>(bytes, form, None).ok()?;
    let mut again = vec![bytes[0], bytes[1], level];
    match nodes {
        Nodes::Leaf(items) => items.iter().for_each(|item| again.extend(encode(item))),
        Nodes::Links(links) => links.iter().for_each(|link| again.extend(encode(link))),
    }
    Some(again)
}

fn tree_node(bytes: &[u8]) {
    settles(|bytes| node::<Entry>(Form::Dir, bytes), bytes);
    settles(|bytes| node::<ContentChunk>(Form::Content, bytes), bytes);
}

fn tree_node_seeds() -> Vec<Vec<u8>> {
    let link = Link { first: Vec::new(), weight: 5, id: ChunkId([7; 32]) };
    let links = [&[1, 2, 1], encode(&link).as_slice()].concat();
    // The last is patched.
    let chunks =
        [100, 0xc000_0009, 0x8000_0064, 7].map(|len| ContentChunk { id: ChunkId([len as u8; 32]), len });
    let chunks = [&[1, 2, 0], chunks.map(|chunk| encode(&chunk)).concat().as_slice()].concat();
    objects()
        .filter(|(name, _)| name.contains("of a directory"))
        .map(|(_, node)| node)
        .chain([links, chunks])
        .collect()
}

/// Applies a patch to a base, for a chunk of 8 bytes.
fn patch(bytes: &[u8]) {
    farshore_client::format::patch::try_patch(&KEYS, bytes, b"abcdefgh", 8);
}

fn patch_seeds() -> Vec<Vec<u8>> {
    let seed = b"XY\x04\x02\x01\x00\x02\x04\x03\x02\x01\x02\x04\x08\x00\x00\x0b\x0f\0\0\0";
    assert!(farshore_client::format::patch::try_patch(&KEYS, seed, b"abcdefgh", 8));
    vec![seed.into()]
}

/// A chunk source that finds tree nodes by the first byte of their id, and counts reads.
struct PrefixSource(Vec<Bytes>, AtomicUsize);

/// The number of nodes that [`tree`] may read: 600 items, at most 25 levels deep.
const READS_MAX: usize = 16_000;

#[async_trait]
impl ChunkSource for PrefixSource {
    async fn chunk(&self, id: &ChunkId) -> farshore_client::Result<Bytes> {
        assert!(self.1.fetch_add(1, Ordering::Relaxed) < READS_MAX, "too many tree nodes were read");
        let found = self.0.get(usize::from(id.0[0]) % self.0.len().max(1)).cloned();
        found.ok_or_else(|| farshore_client::Error::Invalid("no nodes at all".into()))
    }
}

/// Reads a directory and a file from malformed trees, as a holder of the keys could write them.
fn tree(bytes: &[u8]) {
    let source =
        Arc::new(PrefixSource(pieces(bytes).into_iter().map(Bytes::copy_from_slice).collect(), 0.into()));
    let root = ChunkId([0; 32]);
    let mut last = Vec::new();
    let mut entries = DirIter::new(source.clone(), root);
    // Nodes may be shared many times, so the iteration can be practically endless.
    for _ in 0..100 {
        let Some(Ok(Some(entry))) = entries.next().now_or_never() else { break };
        assert!(entry.name > last && !entry.name.contains(&b'/'), "names are sorted and valid");
        last = entry.name;
    }
    let content = Content::List { root };
    for offset in [0, 1, 150, u64::from(u32::MAX), u64::MAX] {
        let at = ContentIter::at(source.clone(), &content, offset).now_or_never();
        let Some(Ok(mut chunks)) = at else { continue };
        let mut end = chunks.offset();
        assert!(end <= offset);
        for _ in 0..100 {
            let Some(Ok(Some(placed))) = chunks.next().now_or_never() else { break };
            assert_eq!(placed.offset, end, "chunks follow each other");
            end = chunks.offset();
        }
    }
}

fn tree_seeds() -> Vec<Vec<u8>> {
    let nodes = tree_node_seeds();
    let Ok((_, Nodes::Leaf(entries))) = decode::<Entry>(&nodes[0], Form::Dir, None) else {
        return Vec::new();
    };
    let link = |form: u8, level: u8, weights: &[u64]| {
        let links = weights.iter().zip(1u8..).map(|(weight, to)| {
            encode(&Link { first: entries[0].name.clone(), weight: *weight, id: ChunkId([to; 32]) })
        });
        [&[1, form, level], links.collect::<Vec<_>>().concat().as_slice()].concat()
    };
    let [.., chunks] = nodes.as_slice() else { return Vec::new() };
    vec![
        joined(&nodes),
        // Half a million paths to one empty leaf.
        joined((0..=12).map(|at| {
            let next = encode(&Link { first: Vec::new(), weight: 0, id: ChunkId([at + 1; 32]) });
            [vec![1, 1, 12 - at], next.repeat(if at < 12 { 3 } else { 0 })].concat()
        })),
        joined([&link(2, 1, &[107, 107]), chunks, chunks]),
        joined([&link(1, 1, &[8]), &nodes[0]]),
    ]
}

/// Opens a chunk with an arbitrary flag and body but valid encryption.
fn sealed_chunk(bytes: &[u8]) {
    let id = KEYS.chunk_id(PackKind::Data, bytes.get(1..).unwrap_or_default());
    let mut sealed = [&[0; 16], bytes].concat();
    seal_chunk(&KEYS, &id, PackKind::Data, [3; 16], &mut sealed);
    let mut opener = Opener::new();
    let opened = opener.open(&KEYS, PackKind::Data, &id, &sealed);
    assert_eq!(opened.is_ok(), opener.check(&KEYS, PackKind::Data, &id, &sealed).is_ok());
    let _ = opener.open(&KEYS, PackKind::Data, &id, bytes);
}

fn sealed_chunk_seeds() -> Vec<Vec<u8>> {
    // A zstd frame of 3,000 bytes with the value 7.
    let frame =
        [0x28, 0xb5, 0x2f, 0xfd, 0x60, 0xb8, 0x0a, 0x4d, 0, 0, 0x10, 7, 7, 1, 0, 0xb3, 0x0b, 0x10, 0x07];
    vec![
        b"\0plain".to_vec(),
        [&[1, 0xb8, 0x0b, 0, 0], frame.as_slice()].concat(),
        b"\x80\x05\0\0\0plain\0\0".to_vec(),
    ]
}

const DESCRIPTIONS: &[Recode] = &[
    |plain| {
        let purpose = [b"snapshot".as_slice(), SNAPSHOT.as_bytes()].concat();
        let info =
            SnapshotInfo::open(&KEYS, &SNAPSHOT, &seal_blob(&KEYS, &Counting, &purpose, plain)).ok()?;
        open_blob(&KEYS, &purpose, &info.seal(&KEYS, &SNAPSHOT, &Counting).ok()?).ok()
    },
    |plain| {
        let config = RepoConfig::open(&KEYS, &seal_blob(&KEYS, &Counting, b"config", plain)).ok()?;
        open_blob(&KEYS, b"config", &config.seal(&KEYS, &Counting)).ok()
    },
    |plain| Some(Scope::decode(plain)?.encode()),
];

/// Decodes snapshot metadata and repository settings.
fn description(bytes: &[u8]) {
    one_of(DESCRIPTIONS, settles, bytes);
    let purpose = [b"snapshot".as_slice(), SNAPSHOT.as_bytes()].concat();
    let sealed = seal_blob(&KEYS, &Counting, &purpose, bytes.get(1..).unwrap_or_default());
    drop(SnapshotInfo::open_with_attachment(&KEYS, &SNAPSHOT, &sealed));
}

fn description_seeds() -> Vec<Vec<u8>> {
    let purpose = [b"snapshot".as_slice(), SNAPSHOT.as_bytes()].concat();
    let plain = |(_, sealed): (&str, Vec<u8>)| {
        open_blob(&KEYS, &purpose, &sealed).or_else(|_| open_blob(&KEYS, b"config", &sealed)).ok()
    };
    seeds_for(
        DESCRIPTIONS,
        &objects().filter_map(plain).chain([Scope::default().encode()]).collect::<Vec<_>>(),
    )
}

/// Decodes a mount table and an ACL.
fn system(bytes: &[u8]) {
    drop(MountTable::parse(bytes));
    renumber_acl(bytes, |(_, number)| number.checked_sub(1));
}

fn system_seeds() -> Vec<Vec<u8>> {
    let table = b"2 1 8:1 / / rw shared:1 - ext4 /dev/a rw\n3 2 0:5 /@a /a\\040b rw - btrfs /dev/c rw\n";
    vec![table.into(), b"\x02\0\0\0\x02\0\x06\0\x07\0\0\0\x08\0\x04\0\x09\0\0\0".into()]
}

/// A file in memory.
struct MemoryFile(Vec<u8>);

impl ReadAt for MemoryFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        Ok(self.0.iter().skip(offset as usize).take(len).copied().collect())
    }
}

/// Whether these bytes, followed by a valid checksum, are a put-only client's tree cache.
fn is_list(bytes: &[u8]) -> bool {
    let number = |from_end: usize| {
        let number = bytes.len().checked_sub(from_end).and_then(|at| bytes[at..].first_chunk());
        number.map_or(0, |number| u32::from_le_bytes(*number) as usize)
    };
    // The table, an id, the description and the lengths of both.
    let tail = number(8) * 44 + 32 + number(4) + 8;
    let sum = checksum(&[&bytes[bytes.len().saturating_sub(tail)..]]);
    let len = bytes.len() + sum.len();
    let list = MemoryFile([bytes, &sum].concat());
    read_tail(&list, len as u64).expect("memory can be read").is_some()
}

fn own_list(bytes: &[u8]) {
    is_list(bytes);
}

fn own_list_seeds() -> Vec<Vec<u8>> {
    let list = |rows: u8| {
        let row = |n: u8| [&[n; 32][..], &(8 + u64::from(n)).to_le_bytes(), &1u32.to_le_bytes()].concat();
        let table: Vec<u8> = (0..rows).flat_map(row).collect();
        let numbers = [u32::from(rows), 6].map(u32::to_le_bytes).concat();
        [&b"FarList\x01abc"[..], &table, &[4; 32], b"sealed", &numbers].concat()
    };
    vec![list(0), list(3)]
}

/// Opens a repository's key slots. Passphrase slots are skipped, since their key derivation is slow
/// by design.
fn slots(bytes: &[u8]) {
    let slots: Vec<Vec<u8>> = pieces(bytes).into_iter().map(<[u8]>::to_vec).collect();
    let note = SlotNote { user: "me".into(), host: "here".into(), created_ms: 0 };
    slots.iter().for_each(|slot| assert_eq!(slot_id(slot), slot_id(slot)));
    assert!(describe(FIXED, &root(), &slots).len() <= slots.len());
    let _ = Epochs::open(FIXED, &root(), &slots);
    let file: Vec<u8> = (0..32).collect();
    let secret = Secret::key_file(&file).expect("32 bytes are a key file");
    let put = PutKeys::of(&KEYS, Vec::new());
    if let Ok(adding) = open_slots_of::<PutKeys>(FIXED, &slots, &secret) {
        let _ = adding.root.run(FIXED, &Counting);
    }
    if let Ok(unlocked) = open_slots(FIXED, &slots, &secret) {
        assert!(reopen(FIXED, &slots, &unlocked).is_ok());
        if let Ok(renewed) = rewrap(FIXED, &slots, &unlocked, (&root(), &put), &note, &Counting) {
            assert!(open_slots(FIXED, &renewed, &secret).is_ok());
        }
    }
    let _ = std::str::from_utf8(bytes).map(Secret::recovery_key);
}

fn slot_seeds() -> Vec<Vec<u8>> {
    let texts = [
        include_str!("../fixtures/client/slots-v2.txt"),
        include_str!("../fixtures/client/epochs-v1.txt"),
        include_str!("../fixtures/client/put-only-v1.txt"),
    ];
    let kept = texts.into_iter().flat_map(fixtures);
    let is_slot = |name: &str| !["snapshot", "chunk"].iter().any(|other| name.starts_with(other));
    let kept: Vec<_> = kept.filter(|(name, _)| is_slot(name)).collect();
    let all = joined(kept.iter().map(|(_, slot)| slot));
    kept.iter().map(|(_, slot)| joined([slot])).chain([all, kept[0].1.clone()]).collect()
}

/// Plans a fetch from a node's chunk locations.
fn fetch_plan(bytes: &[u8]) {
    let Ok(reply) = wire::LocateChunksReply::decode(bytes) else { return };
    let packs = reply.packs.into_iter().filter_map(|pack| PackRecord::try_from(pack).ok());
    let packs: std::collections::BTreeMap<PackNo, PackRecord> = packs.map(|pack| (pack.no, pack)).collect();
    let place = |place: wire::ChunkPlace| {
        let ordinal = Ordinal(place.ordinal);
        let pack = PackNo(place.pack);
        place.found.then_some(ChunkPlace { ordinal, pack, offset: place.offset, len: place.len })
    };
    let places: Vec<_> = reply.places.into_iter().map(place).collect();
    let ids: Vec<ChunkId> = (0..places.len() as u32)
        .map(|n| ChunkId([n.to_le_bytes(); 8].concat().try_into().expect("32 bytes")))
        .collect();
    let plan = FetchPlan::new(&ids, Located { places, packs });
    let mut planned = plan.missing.len();
    for fetch in &plan.fetches {
        planned += fetch.chunks().count();
        for range in &fetch.ranges {
            assert!(
                range.offset + range.len <= plan.packs[&fetch.pack].len,
                "every range is inside its pack"
            );
        }
    }
    assert_eq!(planned, ids.len(), "each chunk is planned once or reported missing");
}

fn fetch_plan_seeds() -> Vec<Vec<u8>> {
    let rows = fixtures(include_str!("../fixtures/node/rows-v1.txt"));
    let packs = rows.filter(|(name, _)| *name == "6 pack value");
    let packs: Vec<PackRecord> =
        packs.filter_map(|(_, row)| postcard::from_bytes(row.get(1..)?).ok()).collect();
    let place = |offset, len| wire::ChunkPlace { found: true, ordinal: 1, pack: packs[0].no.0, offset, len };
    let reply = wire::LocateChunksReply {
        places: vec![place(0, 300), place(300, 700), wire::ChunkPlace::default(), place(999, 2)],
        packs: packs.iter().cloned().map(wire::Pack::from).collect(),
    };
    vec![reply.encode_to_vec()]
}

/// Matches a pattern against the components of a path.
fn pattern(bytes: &[u8]) {
    let all = pieces(bytes);
    let Some((text, path)) = all.split_first() else { return };
    let _ = Exclude::parse(text, Case::Kept);
    for case in [Case::Kept, Case::Ignored] {
        let Ok(pattern) = Pattern::parse(text, case) else { continue };
        if pattern.matches(path) {
            assert!(pattern.covers(path) && pattern.leads_to(path));
            assert!(
                (0..path.len()).all(|above| pattern.leads_to(&path[..above])),
                "the walk reaches every match"
            );
        }
    }
}

fn pattern_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[&str]; 6] = [
        &["/srv/**/*.log", "srv", "a", "b", "x.log"],
        &["[a-c]?*x\\*", "abx*"],
        &["!a/**/b/**/c", "a", "x", "b", "c"],
        &["**/a/**/a/**/b", "a", "a", "a", "a", "a", "c"],
        &["*a*a*a*b", "aaaaaaaaaaaaaaaaaaaaac"],
        &["/", "a"],
    ];
    seeds.into_iter().map(joined).collect()
}

/// Parses a `.gitignore`-style file, which any user can put in a tree that root backs up.
fn ignore_file(bytes: &[u8]) {
    let list = file(bytes);
    let source = SimSource::new([(b"d/list".into(), list.clone())].into());
    let rules = Rules { ignore_files: vec![b"list".into()], ..Rules::default() };
    let inherited = rules.inherit(&source, b"/d", &Default::default()).now_or_never();
    let Ok(inherited) = inherited.expect("an in-memory source never blocks") else { return };
    for path in [&b"/d/a/b.log"[..], b"/d/\xff"] {
        rules.leave_out(path, &list.stat, &inherited);
    }
}

fn ignore_file_seeds() -> Vec<Vec<u8>> {
    vec![
        b"*.log\n!/a/**/b.*\n# c\n".into(),
        b"[!a-c]?/\n{a,b}\\ \n".into(),
        [[b'{'; 300], [b'}'; 300]].concat(),
    ]
}

/// Reads the index of a git repository, which any user can put there too.
fn git_index(bytes: &[u8]) {
    let mut dir = file(b"");
    dir.stat.kind = FileKind::Dir;
    let tree = [("d/.git", dir), ("d/.git/HEAD", file(b"ref")), ("d/.git/index", file(bytes))];
    let source = SimSource::new(tree.map(|(path, entry)| (Vec::from(path), entry)).into());
    let rules = Rules { ignore_files: vec![b".gitignore".into()], ..Rules::default() };
    let inherited = rules.inherit(&source, b"/d", &Default::default()).now_or_never();
    drop(inherited.expect("an in-memory source never blocks"));
}

fn git_index_seeds() -> Vec<Vec<u8>> {
    let index = |version, name: &[u8]| {
        [&b"DIRC\0\0\0"[..], &[version], b"\0\0\0\x01", &[0; 61], b"\x01", name, b"TREE", &[0; 24]].concat()
    };
    vec![index(2, b"a\0"), index(4, b"\0a\0")]
}

/// Parses values from arguments and files.
fn typed(bytes: &[u8]) {
    let _ = Spec::parse(bytes);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = (text.parse::<Subset>(), text.parse::<GroupBy>(), text.parse::<Limits>());
    let _ = Secret::recovery_key(text);
    if let Ok(template) = text.parse::<TimeTemplate>() {
        for (ms, offset) in [(0, Some(-1_439)), (u64::MAX, Some(i16::MAX)), (1_700_000_000_000, None)] {
            assert!(template.name(ms, offset).is_some_and(|name| !name.contains('/')));
        }
    }
}

fn typed_seeds() -> Vec<Vec<u8>> {
    let slots = fixtures(include_str!("../fixtures/client/slots-v2.txt"));
    let recovery = slots.filter(|(name, _)| *name == "recovery key on paper").map(|(_, key)| key);
    let words = [
        "latest:/a/b",
        "1/10",
        "2.5%",
        "50G",
        "08:00=2M,18:00=off",
        "host,paths",
        "%Y-%m-%dT%H:%M:%S%:z",
        "2006-01-02_15-04-05",
    ];
    recovery.chain(words.map(|word| word.as_bytes().to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_of_lists_are_lists() {
        assert!(own_list_seeds().iter().all(|list| is_list(list)) && !is_list(b""));
    }
}
