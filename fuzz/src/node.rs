//! Fuzz targets for a node's inputs: peer messages, catalogue rows, logs, Raft snapshots, exports,
//! state files and configuration.
//!
//! The catalogue must also survive every command that decodes. All replicas apply a command, so a
//! fatal one would stop them all.

use super::sample::{fixtures, life};
use super::{Recode, Target, exact, joined, one_of, pieces, seeds_for, settles};
use farshore_core::catalogue::{Actor, Command, Proposal, Reply, live_parts};
use farshore_core::id::{ClusterId, ExportId, NodeId, hash_parts};
use farshore_node::catalogue::part::{PART_HEADER_BYTES, PartHeader};
use farshore_node::catalogue::{
    Catalogue, CatalogueError, ImageReader, ImageRow, ImageWriter, LiveSet, Part, PartBuilder, StateHash,
};
use farshore_node::config::Config;
use farshore_node::disk::provider::BucketUrl;
use farshore_node::identity::Claim;
use farshore_node::kv::journal::whole_batches;
use farshore_node::kv::memory::MemoryKv;
use farshore_node::kv::record::{open_record, seal_record};
use farshore_node::offline::manifest::Manifest;
use farshore_node::raft::encoding::{
    MESSAGE_VERSION, Payload, open_asked, open_message, open_reply, seal_asked, seal_message, seal_reply,
};
use farshore_node::raft::mark;
use farshore_node::raft::messages::{Appended, open_vote_request, seal_vote_request};
use farshore_node::raft::types::{Entry, LogId, SnapshotMeta, StoredMembership, Types, Vote};
use farshore_node::rpc::raft::is_append;
use farshore_node::store::Entry as IndexEntry;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "node-messages", run: messages, seeds: message_seeds, memory: 0 },
    Target { name: "append", run: append, seeds: append_seeds, memory: 0 },
    Target { name: "files", run: files, seeds: file_seeds, memory: 0 },
    Target { name: "journal", run: journal, seeds: journal_seeds, memory: 0 },
    Target { name: "live-set", run: live_set, seeds: live_set_seeds, memory: 0 },
    Target { name: "rows", run: rows, seeds: row_seeds, memory: 0 },
    Target { name: "export", run: export, seeds: export_seeds, memory: 0 },
    Target { name: "commands", run: commands, seeds: command_seeds, memory: 0 },
    Target { name: "config", run: config, seeds: config_seeds, memory: 0 },
];

/// Decodes and re-encodes a versioned message.
fn message<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(seal_message(MESSAGE_VERSION, &open_message::<T>(MESSAGE_VERSION, bytes).ok()?).to_vec())
}

fn proposal(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(Payload::seal(&Payload(bytes.to_vec().into()).open().ok()?).ok()?.0.to_vec())
}

fn asked(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(seal_asked(&open_asked(bytes).ok()?).to_vec())
}

/// The reply to a command of the second version.
fn second_reply(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(seal_reply(&[2], &open_reply(&[2], bytes).ok()?).to_vec())
}

const MESSAGES: &[Recode] = &[
    message::<Command>,
    proposal,
    asked,
    message::<Reply>,
    message::<Entry>,
    message::<Option<LogId>>,
    message::<StoredMembership>,
    message::<(Vote, SnapshotMeta)>,
    vote_request,
    message::<VoteResponse<Types>>,
    message::<Appended>,
    message::<Vote>,
    second_reply,
    message::<TransferLeaderRequest<Types>>,
    message::<TransferLeaderResponse<Types>>,
];

fn vote_request(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(seal_vote_request(&open_vote_request(bytes).ok()?).into())
}

fn messages(bytes: &[u8]) {
    one_of(MESSAGES, settles, bytes);
}

fn message_seeds() -> Vec<Vec<u8>> {
    let texts = [
        include_str!("../fixtures/node/commands-v1.txt"),
        include_str!("../fixtures/node/replies-v1.txt"),
        include_str!("../fixtures/node/operations-v2.txt"),
        include_str!("../fixtures/node/frames-v1.txt"),
    ];
    let mut samples: Vec<_> = texts.into_iter().flat_map(fixtures).map(|(_, bytes)| bytes).collect();
    // Votes and responses that are all zeros.
    samples.extend((1..6).map(|zeros| [vec![MESSAGE_VERSION], vec![0; zeros]].concat()));
    seeds_for(MESSAGES, &samples)
}

fn append(bytes: &[u8]) {
    is_append(bytes);
}

/// One append request for each log entry in the fixtures.
fn append_seeds() -> Vec<Vec<u8>> {
    let frames = fixtures(include_str!("../fixtures/node/frames-v1.txt"));
    let entries = frames.filter(|(name, _)| name.starts_with("log entry"));
    // Version, vote, previous log id, one entry, no commit index.
    let append = |(_, entry): (&str, Vec<u8>)| {
        [&[MESSAGE_VERSION, 9, 9, 1, 1, 1, 1, 0xab, 0x02, 1], &entry[1..], &[0]].concat()
    };
    entries.map(append).collect()
}

const FILES: &[Recode] = &[
    |bytes| Some(Claim::decode(bytes).ok()?.encode()),
    |body| {
        let sum = &hash_parts(&[b"farshore node identity", body])[..16];
        let again = Claim::decode(&[body, sum].concat()).ok()?.encode();
        Some(again[..again.len() - sum.len()].to_vec())
    },
    |body| {
        let (sequence, promise) = mark::decode(1, &seal_record(255, &[1], 1, body))?;
        let (_, again) = open_record(255, &[1], &mark::encode(1, sequence, promise)[..58]).ok()?;
        Some(again)
    },
    |bytes| {
        let (version, payload) = open_record(1, b"key", bytes).ok()?;
        Some(seal_record(1, b"key", version, &payload))
    },
    |bytes| postcard::to_vec(&postcard::from_bytes::<IndexEntry>(bytes).ok()?).ok(),
    |bytes| postcard::to_vec(&postcard::from_bytes::<Manifest>(bytes).ok()?).ok(),
];

/// Decodes the state files of a data directory and the records of its stores.
fn files(bytes: &[u8]) {
    one_of(FILES, settles, bytes);
}

fn file_seeds() -> Vec<Vec<u8>> {
    let identities = fixtures(include_str!("../fixtures/node/identity.txt"));
    let mut samples: Vec<_> = identities.map(|(_, bytes)| bytes).collect();
    samples.extend(samples.clone().iter().map(|whole| whole[..whole.len() - 16].to_vec()));
    let marks = fixtures(include_str!("../fixtures/node/mark-v1.txt"));
    samples.extend(marks.map(|(_, slot)| slot[1..50].to_vec()));
    samples.push(seal_record(1, b"key", 1, b"payload"));
    samples.push([[7; 32].as_slice(), &[1, 1], &[8; 16], &[9; 32], &[0, 0, 0]].concat());
    // A manifest of one export that is all zeros.
    samples.push([[1].as_slice(), &[0; 64]].concat());
    seeds_for(FILES, &samples)
}

/// The valid prefix of a journal stays valid when the tail is cut off, and its batches cannot
/// follow themselves.
fn journal(bytes: &[u8]) {
    let scan = |bytes: &[u8], before| whole_batches(bytes, bytes.len() as u64, before);
    let Ok((good, last)) = scan(bytes, None) else { return };
    let whole = &bytes[..good as usize];
    assert_eq!(scan(whole, None).expect("it was read before"), (good, last));
    assert_eq!(scan(whole, last).expect("it was read before").0, 0, "a journal cannot follow itself");
}

/// Empty batches, and one that clears a table and writes to it.
fn journal_seeds() -> Vec<Vec<u8>> {
    let batch = |sequence: u64, entries: &[&[u8]]| {
        let sum = xxhash_rust::xxh3::xxh3_64(&entries.concat()).to_le_bytes();
        let count = (entries.len() as u32).to_le_bytes();
        [&[1], &count[..], &sequence.to_le_bytes(), &entries.concat(), &[3], &sum, b"FJL\x03"].concat()
    };
    let empty = [batch(1, &[]), batch(2, &[]), vec![0; 20]].concat();
    let item = [&[2, 0, 0][..], &[0; 8], &[1, 0, 1, 0, 0, 0, 1, 0, 0, 0], b"kv"].concat();
    vec![empty, batch(3, &[&[4, 0, 0, 0, 0, 0, 0, 0, 0], &item])]
}

fn live_set(bytes: &[u8]) {
    if let Some(parts) = live_parts::decode_manifest(bytes) {
        assert_eq!(live_parts::encode_manifest(parts), bytes);
        assert!(LiveSet::decode(bytes).is_err(), "a manifest is never a bitmap");
    }
    let Ok(set) = LiveSet::decode(bytes) else { return };
    assert_eq!(set.encode(), bytes);
    assert!(set.from_on(farshore_core::id::Ordinal(0), 10).len() as u64 <= set.len());
}

fn live_set_seeds() -> Vec<Vec<u8>> {
    let set = |ordinals: &mut dyn Iterator<Item = u64>| {
        ordinals.map(farshore_core::id::Ordinal).collect::<LiveSet>().encode()
    };
    vec![
        set(&mut std::iter::empty()),
        set(&mut [1, 2, 3, 70_000, 1 << 40].into_iter()),
        set(&mut (0..30_000)),
        live_parts::encode_manifest([b"a", b"b"].map(|part| live_parts::part_id(part))),
        set(&mut (0..20_000).map(|n| n * 3)),
    ]
}

fn new_catalogue() -> Catalogue {
    Catalogue::open(Arc::new(MemoryKv::new())).expect("memory does not fail")
}

/// Loads the rows of a Raft snapshot. Each piece is table, key length, key and value.
fn rows(bytes: &[u8]) {
    let catalogue = new_catalogue();
    let mut reader = ImageReader::begin(&catalogue).expect("nothing else is staged");
    for row in pieces(bytes) {
        let Some(([table, len], rest)) = row.split_first_chunk() else { continue };
        let (key, value) = rest.split_at(rest.len().min((*len).into()));
        let row = ImageRow { table: *table, key: key.to_vec(), value: value.to_vec() };
        if reader.add_page(&[row]).is_err() {
            return;
        }
    }
}

fn row_seeds() -> Vec<Vec<u8>> {
    let rows: Vec<_> = fixtures(include_str!("../fixtures/node/rows-v1.txt")).collect();
    let row = |pair: &[(&str, Vec<u8>)]| {
        let [(name, key), (_, value)] = pair else { return None };
        let table: u8 = name.split(' ').next()?.parse().ok()?;
        Some([&[table, key.len() as u8], key.as_slice(), value].concat())
    };
    let rows: Vec<Vec<u8>> = rows.chunks(2).filter_map(row).collect();
    rows.iter().map(|row| joined([row])).chain([joined(&rows[1..])]).collect()
}

/// Decodes an export part, both as it is and with a valid length and checksum.
fn export(bytes: &[u8]) {
    let recode = |bytes: &[u8]| {
        let part = Part::decode(bytes.to_vec().into()).ok()?;
        let mut again = PartBuilder::default();
        part.records().for_each(|record| again.push(&[&record.expect("a whole part has whole records")]));
        let _ = part.rows();
        Some(again.close(&part.header).to_vec())
    };
    exact(recode, bytes);
    // The key of what would be the first row of a range.
    let _ = farshore_node::catalogue::outline::find_chunk(bytes, bytes.get(7..55).unwrap_or_default());
    if bytes.len() >= PART_HEADER_BYTES {
        let mut part = bytes.to_vec();
        part[104..112].copy_from_slice(&((bytes.len() - PART_HEADER_BYTES) as u64).to_le_bytes());
        let sum = hash_parts(&[b"farshore catalogue export part", &part]);
        part.extend_from_slice(&sum[..16]);
        exact(recode, &part);
    }
}

fn export_seeds() -> Vec<Vec<u8>> {
    let header = PartHeader {
        cluster: ClusterId([1; 16]),
        export: ExportId([2; 16]),
        base: true,
        last: false,
        number: 1,
        from: 0,
        to: 7,
        time_ms: 8,
        state_hash: StateHash([9; 16]),
        snapshots: 1,
        packs: 2,
        era: 0,
        after: [0; 12],
    };
    let mut part = PartBuilder::default();
    part.push_row(&ImageRow { table: 5, key: b"key".to_vec(), value: b"value".to_vec() });
    part.push(&[b"entry"]);
    let part = part.close(&header).to_vec();
    vec![part[..part.len() - 16].to_vec(), part]
}

/// Applies a sequence of commands. Each is applied or refused, and none may stop the replica.
fn commands(bytes: &[u8]) {
    let catalogue = new_catalogue();
    let mut tx = catalogue.begin();
    for (index, piece) in (1..).zip(pieces(bytes)) {
        if let (Some(2), Ok(proposal)) = (piece.first(), Payload(piece.to_vec().into()).open()) {
            tx.apply(index, &proposal).expect("no command stops a replica");
            continue;
        }
        let Ok((command, rest)) = postcard::take_from_bytes::<Command>(piece) else { continue };
        // The remaining bytes are the leader's clock.
        let time_ms = rest.first_chunk().map_or(index * 1_000, |ms| u64::from_le_bytes(*ms));
        match tx.apply(index, &Proposal { time_ms, actor: Actor::Node(NodeId(1)), command }) {
            Ok(_) => {}
            // The cluster's feature level exceeds this release's, so the node must stop.
            Err(CatalogueError::Level { .. }) => return,
            Err(stopped) => panic!("every replica would stop: {stopped}"),
        }
    }
    tx.commit().expect("there is no other writer");
    let image = ImageWriter::begin(&catalogue).expect("a catalogue in memory can be read");
    let hash = image.state_hash();
    assert_eq!(image.rehash().expect("every row can be read"), hash, "the state hash is that of the rows");
}

fn command_seeds() -> Vec<Vec<u8>> {
    let encode = |command: &Command| postcard::to_vec(command).expect("commands can be encoded");
    let life: Vec<Vec<u8>> = life().iter().map(encode).collect();
    let kept =
        fixtures(include_str!("../fixtures/node/commands-v1.txt")).map(|(_, bytes)| bytes[1..].to_vec());
    let operations = fixtures(include_str!("../fixtures/node/operations-v2.txt"));
    let kept = kept.chain(operations.filter(|(name, _)| name.starts_with("entry")).map(|(_, bytes)| bytes));
    // Insert each fixture command in the middle of the sample sequence.
    let kept = kept.map(|command| joined(life[..16].iter().chain([&command]).chain(&life[16..])));
    [joined(&life), joined(&life[..15])].into_iter().chain(kept).collect()
}

fn config(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = Config::parse(text);
    let _ = text.parse::<BucketUrl>();
}

fn config_seeds() -> Vec<Vec<u8>> {
    let config = r#"cluster = "07070707070707070707070707070707"
name = "a1"
region = "aws/eu-west-1"
listen = "a1.example:7400"
data_dir = "/var/lib/farshore"
capacity = "1.5T"
feature_level_max = 15
[store]
url = "s3://backups/farshore/a1"
endpoint = "https://minio.example:9000"
[credentials]
ca = "ca.pem"
cert = "cert.pem"
key = "key.pem"
[[peers]]
id = "00000000000000ff"
addr = "b1.example:7400"
[timing]
grace = "15m"
compact_below = 60
[raft]
election_min = "1s"
election_max = "2s"
[cache]
catalogue = "64M"
"#;
    vec![config.into(), b"gs://bucket/a/b".to_vec()]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every sample command succeeds. Mutations find more bugs when the seeds reach deep states.
    #[test]
    fn every_sample_command_succeeds() {
        let catalogue = new_catalogue();
        let mut tx = catalogue.begin();
        for (index, command) in (1..).zip(life()) {
            let shown = format!("{command:?}");
            let proposal = Proposal { time_ms: index * 1_000, actor: Actor::Node(NodeId(1)), command };
            let reply = tx.apply(index, &proposal).unwrap();
            assert!(!matches!(reply, Reply::Refused(_) | Reply::Changed { count: 0 }), "{shown}: {reply:?}");
        }
        assert!(Config::parse(std::str::from_utf8(&config_seeds()[0]).unwrap()).is_ok());
        assert!(append_seeds().iter().all(|append| is_append(append)));
    }
}
