//! Decodes restic's snapshots, index files, blobs and trees, in repository versions 1 and 2. See
//! <https://restic.readthedocs.io/en/stable/100_references.html#design>.
#![expect(missing_docs, reason = "the names say it")]

use aes::cipher::{KeyIvInit, StreamCipher};
use base64::Engine;
use farshore_client::files::{FileKind, FileTime, Meta, Stat};
use farshore_core::id::{hex, sum_parts, unhex};
use jiff::fmt::temporal::{Pieces, PiecesOffset};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// An encrypted blob starts with its IV and ends with its MAC.
const IV_BYTES: usize = 16;
const MAC_BYTES: usize = 16;
/// The largest blob accepted: the tree of a directory with about three million entries.
const BLOB_BYTES_MAX: u32 = 1 << 30;
/// The set-user-id, set-group-id and sticky bits in Go and in Unix.
const MODE_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
/// The time of an entry that has none. Not zero, because a backup reads such a file every time.
const SUBSTITUTE_TIME: FileTime = FileTime { secs: 1, nanos: 0 };

/// The AES-256 key of a repository.
pub type Key = [u8; 32];

/// The SHA-256 that identifies a file or a blob.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Hash(pub [u8; 32]);

impl Hash {
    /// The first eight digits, as restic prints them.
    pub fn short(&self) -> String {
        hex(&self.0[..4])
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl FromStr for Hash {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        unhex(text).map(Hash).ok_or_else(|| format!("{text:?} is not a restic id"))
    }
}

impl TryFrom<String> for Hash {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Bytes in base64.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Base64(Vec<u8>);

impl TryFrom<String> for Base64 {
    type Error = base64::DecodeError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        base64::engine::general_purpose::STANDARD.decode(text).map(Base64)
    }
}

/// A time in RFC 3339.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
struct Time {
    at: FileTime,
    utc_offset_min: i16,
}

impl Time {
    fn unix_ms(self) -> u64 {
        self.at.as_ms().max(0) as u64
    }
}

impl TryFrom<String> for Time {
    type Error = jiff::Error;
    fn try_from(text: String) -> Result<Self, jiff::Error> {
        // Not as a `Timestamp`, whose range ends before the last day that restic records.
        let pieces = Pieces::parse(&text)?;
        let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        let offset = pieces.offset().as_ref().map_or(0, |o: &PiecesOffset| o.to_numeric_offset().seconds());
        let since = local.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0)).as_nanos();
        let secs = since.div_euclid(1_000_000_000) as i64 - i64::from(offset);
        let at = FileTime { secs, nanos: since.rem_euclid(1_000_000_000) as u32 };
        Ok(Time { at, utc_offset_min: (offset / 60) as i16 })
    }
}

/// A time of an entry. `None` if it is absent or invalid.
#[derive(Default, Deserialize)]
#[serde(from = "Value")]
struct EntryTime(Option<FileTime>);

impl From<Value> for EntryTime {
    fn from(value: Value) -> Self {
        EntryTime(Time::deserialize(value).ok().map(|time| time.at))
    }
}

fn from_json<T: DeserializeOwned>(what: &str, json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|e| format!("cannot decode restic's {what}: {e}"))
}

/// Parses the output of `restic cat masterkey`. Errors never quote it.
pub fn parse_key(json: &[u8]) -> Result<Key, String> {
    #[derive(Deserialize)]
    struct MasterKey {
        encrypt: Base64,
    }
    let key = serde_json::from_slice(json).ok().and_then(|key: MasterKey| key.encrypt.0.try_into().ok());
    key.ok_or_else(|| "cannot decode restic's master key".into())
}

/// The description of a snapshot.
pub struct Snapshot {
    pub id: Hash,
    pub tree: Hash,
    pub time_ms: u64,
    pub utc_offset_min: i16,
    /// The start and end of the backup. Both are its time if restic was older than 0.17.
    pub scanned_ms: (u64, u64),
    pub host: String,
    pub user: String,
    pub tags: Vec<String>,
    /// Absolute paths. The tree has them as they were typed, which may be relative.
    pub paths: Vec<Vec<u8>>,
}

#[derive(Deserialize)]
struct RawSnapshot {
    id: Hash,
    tree: Hash,
    time: Time,
    hostname: Option<String>,
    username: Option<String>,
    tags: Option<Vec<String>>,
    paths: Option<Vec<String>>,
    summary: Option<RawSummary>,
}

#[derive(Deserialize)]
struct RawSummary {
    backup_start: Time,
    backup_end: Time,
}

/// Parses the output of `restic snapshots --json`, and sorts it oldest first.
pub fn parse_snapshots(json: &[u8]) -> Result<Vec<Snapshot>, String> {
    Ok(sort_snapshots(from_json::<Option<_>>("snapshots", json)?.unwrap_or_default()))
}

/// Splits the output of `restic snapshots --json` into its elements.
pub(super) fn split_snapshots(json: &[u8]) -> Result<Vec<Value>, String> {
    from_json("snapshots", json).map(Option::unwrap_or_default)
}

/// Like [`parse_snapshots`], but leaves out those that cannot be decoded.
pub(super) fn salvage_snapshots(all: Vec<Value>) -> Vec<Snapshot> {
    sort_snapshots(all.into_iter().filter_map(|raw| RawSnapshot::deserialize(raw).ok()).collect())
}

fn sort_snapshots(mut all: Vec<RawSnapshot>) -> Vec<Snapshot> {
    all.sort_by_key(|raw| (raw.time.at, raw.summary.as_ref().map(|summary| summary.backup_end.at), raw.id));
    all.into_iter().map(snapshot).collect()
}

fn snapshot(raw: RawSnapshot) -> Snapshot {
    let (start, end) = raw.summary.map_or((raw.time, raw.time), |s| (s.backup_start, s.backup_end));
    let paths = raw.paths.filter(|paths| !paths.is_empty()).unwrap_or_else(|| vec!["/".into()]);
    Snapshot {
        id: raw.id,
        tree: raw.tree,
        time_ms: raw.time.unix_ms(),
        utc_offset_min: raw.time.utc_offset_min,
        scanned_ms: (start.unix_ms(), end.unix_ms()),
        host: raw.hostname.unwrap_or_default(),
        user: raw.username.unwrap_or_default(),
        tags: raw.tags.unwrap_or_default(),
        paths: paths.iter().map(|path| unix_path(path)).collect(),
    }
}

/// Normalizes a path. `C:\Users` becomes `/C/Users`, as in restic's tree.
fn unix_path(path: &str) -> Vec<u8> {
    let path = if path.starts_with('/') { path.into() } else { path.replacen(':', "", 1).replace('\\', "/") };
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | "." | "..")).collect();
    format!("/{}", parts.join("/")).into_bytes()
}

/// Where a blob is stored.
#[derive(Clone, Copy)]
pub struct Location {
    pub pack: Hash,
    pub offset: u32,
    pub length: u32,
    /// 0 if the blob is not compressed.
    pub uncompressed_length: u32,
}

impl Location {
    pub fn plain_length(&self) -> u64 {
        match self.uncompressed_length {
            0 => u64::from(self.length).saturating_sub((IV_BYTES + MAC_BYTES) as u64),
            length => length.into(),
        }
    }
}

#[derive(Deserialize)]
struct RawIndex {
    packs: Option<Vec<RawPack>>,
}

#[derive(Deserialize)]
struct RawPack {
    id: Hash,
    blobs: Option<Vec<RawBlob>>,
}

#[derive(Deserialize)]
struct RawBlob {
    id: Hash,
    offset: u32,
    length: u32,
    #[serde(default)]
    uncompressed_length: u32,
}

/// Parses the output of `restic cat index`.
pub fn parse_index(json: &[u8]) -> Result<Vec<(Hash, Location)>, String> {
    let mut found = Vec::new();
    for pack in from_json::<RawIndex>("index", json)?.packs.unwrap_or_default() {
        for RawBlob { id, offset, length, uncompressed_length } in pack.blobs.unwrap_or_default() {
            if length.max(uncompressed_length) > BLOB_BYTES_MAX {
                return Err(format!("restic's blob {} is larger than {BLOB_BYTES_MAX} bytes", id.short()));
            }
            found.push((id, Location { pack: pack.id, offset, length, uncompressed_length }));
        }
    }
    Ok(found)
}

/// Decrypts and decompresses a blob. Its id authenticates it instead of its MAC: the id is the hash
/// of the plaintext, and descends from a snapshot that restic has authenticated.
pub fn open_blob(
    key: &Key,
    id: Hash,
    mut sealed: Vec<u8>,
    uncompressed_length: u32,
) -> Result<Vec<u8>, String> {
    let (iv, rest) = sealed.split_first_chunk_mut::<IV_BYTES>().ok_or("it is too short")?;
    let (body, _) = rest.split_last_chunk_mut::<MAC_BYTES>().ok_or("it is too short")?;
    ctr::Ctr128BE::<aes::Aes256>::new(key.into(), &(*iv).into()).apply_keystream(body);
    let plain = match uncompressed_length {
        0 => body.to_vec(),
        length => zstd::bulk::decompress(body, length as usize).map_err(|e| e.to_string())?,
    };
    if aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &plain).as_ref() != id.0 {
        return Err("its hash does not match".into());
    }
    Ok(plain)
}

/// An entry of a directory.
#[derive(Clone)]
pub struct Node {
    pub name: Vec<u8>,
    /// A file's inode number is a hash of the real one and of its blob ids. So the backup skips a
    /// file only if restic has the same contents for it, whatever its times say.
    pub stat: Stat,
    /// The blobs of a file.
    pub content: Arc<[Hash]>,
    /// The tree of a directory.
    pub subtree: Option<Hash>,
}

/// A directory.
#[derive(Default)]
pub(super) struct Tree {
    /// Sorted by name, each name once.
    pub nodes: Vec<Node>,
    pub rejected: Vec<Rejected>,
    /// The names of the nodes whose mtime is a substitute.
    pub undated: Vec<Vec<u8>>,
}

impl Tree {
    pub fn find(&self, name: &[u8]) -> Option<&Node> {
        self.nodes.binary_search_by(|node| node.name.as_slice().cmp(name)).ok().map(|at| &self.nodes[at])
    }

    /// Sorts the nodes, and rejects all but the first of each name.
    fn sort(&mut self) {
        self.nodes.sort_by(|a, b| a.name.cmp(&b.name));
        for pair in self.nodes.windows(2).filter(|pair| pair[0].name == pair[1].name) {
            let why = "restic has a second entry of this name".into();
            self.rejected.push(Rejected { name: pair[1].name.clone(), why });
        }
        self.nodes.dedup_by(|a, b| a.name == b.name);
    }
}

/// An entry that cannot be imported.
pub(super) struct Rejected {
    pub name: Vec<u8>,
    pub why: String,
}

#[derive(Deserialize)]
struct RawTree {
    nodes: Option<Vec<RawEntry>>,
}

/// An entry that is decoded by itself, so that its faults do not affect the others.
#[derive(Deserialize)]
#[serde(from = "Value")]
struct RawEntry {
    node: Result<Node, Rejected>,
    has_mtime: bool,
}

impl From<Value> for RawEntry {
    fn from(mut value: Value) -> Self {
        // restic reads a null field as an absent one.
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|_, field| !field.is_null());
        }
        let raw = RawNode::deserialize(&value).map_err(|e| format!("cannot decode restic's entry: {e}"));
        let has_mtime = raw.as_ref().is_ok_and(|raw| raw.mtime.0.is_some());
        let reject = |why| {
            // An invalid name must not be reported as the path of another entry.
            let name = value["name"].as_str().and_then(file_name).unwrap_or_else(|| "\u{fffd}".into());
            Rejected { name, why }
        };
        RawEntry { node: raw.and_then(node).map_err(reject), has_mtime }
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawNode {
    name: String,
    r#type: String,
    mode: u32,
    mtime: EntryTime,
    atime: EntryTime,
    ctime: EntryTime,
    uid: u32,
    gid: u32,
    user: String,
    group: String,
    inode: u64,
    device_id: u64,
    size: u64,
    links: u64,
    linktarget: String,
    linktarget_raw: Option<Base64>,
    extended_attributes: Option<Vec<RawXattr>>,
    device: u64,
    content: Option<Vec<Hash>>,
    subtree: Option<Hash>,
}

#[derive(Deserialize)]
struct RawXattr {
    name: String,
    value: Option<Base64>,
}

/// Parses a tree blob. The entries are sorted by name, each name once.
pub fn parse_tree(json: &[u8]) -> Result<Vec<Node>, String> {
    let tree = salvage_tree(json)?;
    match tree.rejected.first() {
        Some(Rejected { name, why }) => Err(format!("{:?}: {why}", String::from_utf8_lossy(name))),
        None => Ok(tree.nodes),
    }
}

/// Like [`parse_tree`], but sets aside the entries that cannot be imported.
pub(super) fn salvage_tree(json: &[u8]) -> Result<Tree, String> {
    let mut tree = Tree::default();
    for RawEntry { node, has_mtime } in from_json::<RawTree>("tree", json)?.nodes.unwrap_or_default() {
        match node {
            Ok(node) => {
                tree.undated.extend((!has_mtime).then(|| node.name.clone()));
                tree.nodes.push(node);
            }
            Err(rejected) => tree.rejected.push(rejected),
        }
    }
    tree.sort();
    Ok(tree)
}

fn node(raw: RawNode) -> Result<Node, String> {
    let name =
        file_name(&raw.name).ok_or_else(|| format!("restic's entry has the invalid name {:?}", raw.name))?;
    let kind = match raw.r#type.as_str() {
        "file" => FileKind::File { size: raw.size },
        "dir" => FileKind::Dir,
        "symlink" => {
            FileKind::Symlink { target: raw.linktarget_raw.map_or(raw.linktarget.into(), |raw| raw.0) }
        }
        "fifo" => FileKind::Fifo,
        "socket" => FileKind::Socket,
        "chardev" => FileKind::CharDev { rdev: raw.device },
        "dev" => FileKind::BlockDev { rdev: raw.device },
        other => return Err(format!("restic's entry has the unsupported type {other:?}")),
    };
    let content = raw.content.unwrap_or_default();
    let chain = |ino: u64, id: &Hash| u64::from_le_bytes(sum_parts(&[&ino.to_le_bytes(), &id.0]));
    let xattr = |RawXattr { name, value }| (name.into_bytes(), value.map_or(Vec::new(), |value| value.0));
    let mut xattrs: Vec<_> = raw.extended_attributes.into_iter().flatten().map(xattr).collect();
    xattrs.sort();
    let special = MODE_BITS.iter().filter(|(go, _)| raw.mode & go != 0).map(|(_, unix)| unix);
    let mtime = raw.mtime.0.or(raw.ctime.0).unwrap_or(SUBSTITUTE_TIME);
    let meta = Meta {
        mode: (raw.mode & 0o777) | special.sum::<u32>(),
        uid: raw.uid,
        gid: raw.gid,
        user: raw.user,
        group: raw.group,
        mtime,
        ctime: raw.ctime.0.unwrap_or(mtime),
        // Without `--with-atime`, restic records the mtime here.
        atime: raw.atime.0.filter(|atime| *atime != mtime),
        ino: content.iter().fold(raw.inode, chain),
        dev: raw.device_id,
        nlink: raw.links.max(1),
        xattrs,
    };
    Ok(Node { name, stat: Stat { kind, meta }, content: content.into(), subtree: raw.subtree })
}

fn file_name(quoted: &str) -> Option<Vec<u8>> {
    unquote(quoted).filter(|name| is_file_name(name))
}

fn is_file_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}

/// Reverses Go's `strconv.Quote`, which restic applies to names.
fn unquote(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    while let Some((plain, escaped)) = text.split_once('\\') {
        name.extend(plain.bytes());
        let (letter, rest) = escaped.split_at_checked(1)?;
        let width = match letter {
            "x" => 2,
            "u" => 4,
            "U" => 8,
            _ => 0,
        };
        let digits;
        (digits, text) = rest.split_at_checked(width)?;
        let number = u32::from_str_radix(digits, 16).ok();
        match letter {
            "x" => name.push(number? as u8),
            "u" | "U" => name.extend(char::from_u32(number?)?.to_string().bytes()),
            _ => name.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]),
        }
    }
    name.extend(text.bytes());
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_with_unsafe_or_ambiguous_entries_is_refused() {
        let parse = |nodes: &str| parse_tree(format!(r#"{{"nodes":[{nodes}]}}"#).as_bytes());
        let file = |name: &str| format!(r#"{{"name":"{name}","type":"file"}}"#);
        assert_eq!(parse(&file(r"\\xff\\u00a0\\n")).unwrap()[0].name, b"\xff\xc2\xa0\n");
        for name in ["", "..", "a/b", r"a\\x2fb", r"\\x00", r"\\", r"\\q", r"\\é", r"\\ud800", r"\\x1"] {
            assert!(parse(&file(name)).is_err(), "{name}");
        }
        assert!(parse(&[file("a"), file("b"), file(r"\\x61")].join(",")).is_err());
        assert!(parse(r#"{"name":"a","type":"irregular"}"#).is_err());
    }

    #[test]
    fn times_and_paths_of_any_system_are_understood() {
        let time = |text: &str| Time::try_from(text.to_owned()).unwrap().at;
        assert_eq!(time("1970-01-01T00:59:59.25+01:00"), FileTime { secs: -1, nanos: 250_000_000 });
        assert_eq!(time("9999-12-31T23:59:59Z").secs, 253_402_300_799);
        assert_eq!(unix_path(r"C:\Users\x"), b"/C/Users/x");
        assert_eq!(unix_path(r"/a:b\c/"), br"/a:b\c");
    }
}
