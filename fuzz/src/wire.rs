//! Fuzz targets for `farshore-proto`. Every message must convert to a valid core value or be
//! rejected. Also covers errors, certificates, profiles, join messages and headers.

use super::sample::{fixtures, life};
use super::{Recode, Target, one_of, pieces, seeds_for, settles};
use bytes::Bytes;
use farshore_core::catalogue::{
    ChunkSpan, Command, Migration, PackCommit, PackRecord, RepoRecord, RepoSettings, ShardRecord,
    SnapshotLabel, SnapshotRecord, Upkeep, command::PackCommitted,
};
use farshore_core::erasure::Scheme;
use farshore_core::gather::{BuildOrder, Built, RegionSum};
use farshore_core::id::{ClusterId, ShardId};
use farshore_core::limits::SHARD_BLOCK_BYTES;
use farshore_core::peer::{ShardRef, Term};
use farshore_core::policy::Policy;
use farshore_core::shard::{ShardRange, ShardSums, SumBuilder};
use farshore_core::topology::{Change, NodeRecord};
use farshore_node::raft::peer_identity::IdentityHeader;
use farshore_proto::convert::{raft, shard};
use farshore_proto::join::{self, JoinCode};
use farshore_proto::profile::Profile;
use farshore_proto::shard_client::Ranges;
use farshore_proto::status::{ApiError, ERROR_TRAILER};
use farshore_proto::{tls, wire};
use prost::Message;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::sync::LazyLock;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "messages", run: messages, seeds: message_seeds, memory: 0 },
    Target { name: "status", run: status, seeds: status_seeds, memory: 0 },
    Target { name: "ranges", run: ranges, seeds: ranges_seeds, memory: 4 * PAYLOAD_BYTES },
    Target { name: "certificate", run: certificate, seeds: certificate_seeds, memory: 0 },
    Target { name: "profile", run: profile, seeds: profile_seeds, memory: 0 },
    Target { name: "join", run: joining, seeds: joining_seeds, memory: 0 },
    Target { name: "headers", run: headers, seeds: header_seeds, memory: 0 },
];

/// Converts a wire message to its core type and back.
fn through<W: Message + Default + From<C>, C: TryFrom<W>>(bytes: &[u8]) -> Option<Vec<u8>> {
    let core = C::try_from(W::decode(bytes).ok()?).ok()?;
    Some(W::from(core).encode_to_vec())
}

const MESSAGES: &[Recode] = &[
    through::<wire::Repository, RepoRecord>,
    through::<wire::ChunkSpan, ChunkSpan>,
    through::<wire::ShardHolder, ShardRecord>,
    through::<wire::PackCommit, PackCommit>,
    through::<wire::PackCommitted, PackCommitted>,
    through::<wire::Pack, PackRecord>,
    through::<wire::Snapshot, SnapshotRecord>,
    through::<wire::SnapshotLabel, SnapshotLabel>,
    through::<wire::RepositorySettings, RepoSettings>,
    through::<wire::Migration, Migration>,
    through::<wire::Upkeep, Upkeep>,
    through::<wire::Scheme, Scheme>,
    through::<wire::ShardId, ShardId>,
    through::<wire::ShardRef, ShardRef>,
    through::<wire::Node, NodeRecord>,
    through::<wire::TopologyChange, Change>,
    through::<wire::Policy, Policy>,
    through::<wire::Range, ShardRange>,
    through::<wire::Term, Term>,
    through::<wire::RegionSum, RegionSum>,
    through::<wire::BuildRequest, BuildOrder>,
    through::<wire::Built, Built>,
    through::<wire::HeartbeatRequest, raft::Heartbeat>,
    |bytes| {
        let request = wire::ChangeRepositoryRequest::decode(bytes).ok()?;
        let change = farshore_core::catalogue::RepoChange::try_from(request.change?).ok()?;
        let request = wire::ChangeRepositoryRequest { repo: request.repo, change: Some(change.into()) };
        Some(request.encode_to_vec())
    },
    |bytes| {
        let (shard, ranges) = shard::from_get_request(wire::GetRequest::decode(bytes).ok()?).ok()?;
        assert!(ranges.iter().all(|range| range.fits(shard.payload_len)));
        Some(shard::get_request(shard, &ranges).encode_to_vec())
    },
];

fn messages(bytes: &[u8]) {
    one_of(MESSAGES, settles, bytes);
}

/// The wire encodings of the values in the sample commands and in the fixtures.
fn message_seeds() -> Vec<Vec<u8>> {
    let fixtures = fixtures(include_str!("../fixtures/node/commands-v1.txt"));
    let kept = fixtures.filter_map(|(_, bytes)| postcard::from_bytes::<Command>(bytes.get(1..)?).ok());
    let mut samples = vec![Vec::new()];
    for command in life().into_iter().chain(kept) {
        match command {
            Command::PutNode { node } | Command::AdmitNode { node, .. } => {
                let mut beat = wire::HeartbeatRequest { used: 1, feature_level: 2, ..Default::default() };
                beat.node = Some(node.clone().into());
                samples.extend([beat.encode_to_vec(), wire::Node::from(node).encode_to_vec()]);
            }
            Command::CreateRepository { repo } => samples.push(wire::Repository::from(repo).encode_to_vec()),
            Command::CommitPacks { packs, .. } => {
                samples.extend(packs.into_iter().map(|pack| wire::PackCommit::from(pack).encode_to_vec()));
            }
            Command::CommitSnapshot { snapshot, .. } => {
                samples.push(wire::Snapshot::from(snapshot).encode_to_vec());
            }
            Command::ChangeRepository { repo, change } => {
                let repo = Bytes::copy_from_slice(repo.as_bytes());
                let request = wire::ChangeRepositoryRequest { repo, change: Some(change.into()) };
                samples.push(request.encode_to_vec());
            }
            Command::SetUpkeep { upkeep } => samples.push(wire::Upkeep::from(upkeep).encode_to_vec()),
            _ => {}
        }
    }
    let rows = super::sample::fixtures(include_str!("../fixtures/node/rows-v1.txt"));
    let packs = rows.filter(|(name, _)| *name == "6 pack value");
    let packs = packs.filter_map(|(_, row)| postcard::from_bytes::<PackRecord>(row.get(1..)?).ok());
    for pack in packs {
        let shard = ShardRef {
            repo: pack.repo,
            id: ShardId { stripe: pack.stripe.id, index: 0 },
            hash: pack.stripe.shards[0].hash,
            payload_len: pack.stripe.shard_len,
        };
        let range = ShardRange { offset: 1, len: 100 };
        let term = Term { node: farshore_core::id::NodeId(5), shard, factor: 3 };
        let region = "aws/eu-west-1".parse().expect("a region");
        let sum = RegionSum { region, terms: vec![term], relay: None };
        let order = BuildOrder { pack: pack.clone(), index: 1, sums: vec![sum] };
        samples.extend([
            wire::Pack::from(pack).encode_to_vec(),
            shard::get_request(shard, &[range]).encode_to_vec(),
            wire::BuildRequest::from(order).encode_to_vec(),
        ]);
    }
    seeds_for(MESSAGES, &samples)
}

/// Decodes a failed call's status code and error trailer.
fn status(bytes: &[u8]) {
    let Some((code, trailer)) = bytes.split_first() else { return };
    let mut metadata = MetadataMap::new();
    metadata.insert_bin(ERROR_TRAILER, MetadataValue::from_bytes(trailer));
    let text = String::from_utf8_lossy(trailer);
    let error = ApiError::from_status(Status::with_metadata(Code::from(i32::from(*code)), text, metadata));
    let again = ApiError::from_status(Status::from(error.clone()));
    assert_eq!(again.as_str(), error.as_str());
}

fn status_seeds() -> Vec<Vec<u8>> {
    let words = ["not-found", "chunks-gone", "stale", "left-behind", "corrupt", "of a later release"];
    let detail = |word: &str| {
        let detail = wire::ErrorDetail { code: word.into(), ordinals: vec![1, 1 << 40], number: 7 };
        [&[5], detail.encode_to_vec().as_slice()].concat()
    };
    words.into_iter().map(detail).collect()
}

const PAYLOAD_BYTES: usize = 2 * SHARD_BLOCK_BYTES + 100;
static PAYLOAD: LazyLock<(Bytes, ShardSums)> = LazyLock::new(|| {
    let payload: Bytes = (0..PAYLOAD_BYTES).map(|at| (at * 31 + at / 251) as u8).collect::<Vec<_>>().into();
    let mut sums = SumBuilder::new();
    sums.update(&payload);
    (payload, sums.finish())
});

/// Requests ranges of a three-block shard and feeds in arbitrary frames. Any data returned must be
/// correct.
fn ranges(bytes: &[u8]) {
    let (payload, sums) = &*PAYLOAD;
    let all = pieces(bytes);
    let Some((asked, frames)) = all.split_first() else { return };
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte));
    let range = |six: &[u8; 6]| ShardRange { offset: number(&six[..3]), len: number(&six[3..]) };
    let asked: Vec<ShardRange> = asked.as_chunks::<6>().0.iter().take(16).map(range).collect();
    let Some(mut open) = Ranges::new(sums.clone(), &asked) else { return };
    for frame in frames {
        let Some(([said, from, blocks, flip], said_high)) = frame.split_first_chunk::<4>() else { continue };
        let at = |block: usize| (block * SHARD_BLOCK_BYTES).min(payload.len());
        let to = at(usize::from(*from) + usize::from(*blocks));
        let from = at(usize::from(*from));
        let mut sent = payload.slice(from..to).to_vec();
        if let Some(last) = sent.last_mut() {
            *last ^= flip;
        }
        let _ = open.take(number(said_high) << 8 | u64::from(*said), sent.into());
    }
    for (range, got) in asked.iter().zip(open.finish().unwrap_or_default()) {
        assert_eq!(got, payload[range.offset as usize..][..range.len as usize]);
    }
}

fn ranges_seeds() -> Vec<Vec<u8>> {
    let near = [5, 0, 0, 10, 0, 0];
    let far = [0, 0, 1, 0, 0, 1];
    let asked = [near, far].concat();
    vec![
        super::joined([asked.as_slice(), &[0, 0, 3, 0]]),
        super::joined([asked.as_slice(), &[0, 0, 1, 0], &[1, 1, 1, 0], &[2, 2, 1, 0]]),
        super::joined([near.as_slice(), &[0, 0, 1, 1], &[0, 1, 1, 0]]),
    ]
}

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Parses a verified peer certificate as DER or PEM, or only its identity URI.
fn certificate(bytes: &[u8]) {
    let _ = tls::identify(&CertificateDer::from(bytes), CLUSTER);
    let Ok(uri) = std::str::from_utf8(bytes) else { return };
    let _ = farshore_proto::pki::public_key_of(uri);
    if let Ok(who) = tls::parse_identity(uri, CLUSTER) {
        assert!(
            uri.eq_ignore_ascii_case(&tls::identity_uri(CLUSTER, &who)),
            "an identity has exactly one URI"
        );
    }
}

fn certificate_seeds() -> Vec<Vec<u8>> {
    let validity = farshore_proto::pki::Validity::ten_years(1_796_083_200_000);
    let authority = farshore_proto::pki::Authority::create(CLUSTER, validity).expect("an authority");
    let client = authority.issue_client(&"laptop".parse().expect("a name"), validity).expect("a certificate");
    let node = format!("farshore://{CLUSTER}/node/00000000000000ff");
    let client_name = format!("farshore://{CLUSTER}/client/laptop");
    let der = CertificateDer::from_pem_slice(client.cert_pem.as_bytes()).expect("a certificate");
    vec![der.to_vec(), client.cert_pem.into(), node.into(), client_name.into()]
}

fn profile(bytes: &[u8]) {
    let recode = |bytes: &[u8]| {
        let profile = Profile::parse(std::str::from_utf8(bytes).ok()?).ok()?;
        Some(profile.to_toml().into_bytes())
    };
    settles(recode, bytes);
}

fn profile_seeds() -> Vec<Vec<u8>> {
    let pem = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    let profile = Profile {
        cluster: CLUSTER,
        endpoints: vec!["n1.example:7400".into(), "[2001:db8::1]:7400".into()],
        ca_cert: pem("CERTIFICATE"),
        cert: pem("CERTIFICATE"),
        key: pem("PRIVATE KEY"),
    };
    vec![profile.to_toml().into()]
}

const JOINING: &[Recode] = &[
    |bytes| Some(std::str::from_utf8(bytes).ok()?.parse::<JoinCode>().ok()?.to_string().into()),
    |bytes| join::written(&join::read::<join::Request>(bytes).ok()?).ok(),
    |bytes| join::written(&join::read::<join::Answer>(bytes).ok()?).ok(),
];

/// Decodes a join code, request or response.
fn joining(bytes: &[u8]) {
    one_of(JOINING, settles, bytes);
}

fn joining_seeds() -> Vec<Vec<u8>> {
    let digits = "0f".repeat(32);
    let samples = [
        format!("a1.example:7400/{digits}"),
        format!("secret = \"{digits}\"\npublic_key = \"{digits}\"\n"),
        format!("cluster = \"{CLUSTER}\"\ncert_pem = \"\"\"\nAAAA\n\"\"\"\nextra = \"x = 1\"\n"),
    ];
    seeds_for(JOINING, &samples.map(String::into_bytes))
}

const HEADERS: &[Recode] =
    &[|bytes| Some(IdentityHeader::parse(std::str::from_utf8(bytes).ok()?)?.header().to_str().ok()?.into())];

/// Decodes the peer identity header.
fn headers(bytes: &[u8]) {
    one_of(HEADERS, settles, bytes);
}

fn header_seeds() -> Vec<Vec<u8>> {
    let samples = ["0123456789abcdef-00000000000000ff-0000000000000000"];
    seeds_for(HEADERS, &samples.map(|header| header.as_bytes().to_vec()))
}
