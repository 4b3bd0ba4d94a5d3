//! Fills a repository's catalogue with fake chunks, to measure a client against a large catalogue.
//! The shards are never stored, so use a disposable cluster. After `. DIR/env` and `farshore init`,
//! run:
//!
//! `cargo run --release -p farshore-client --features benchmarks --example crowd -- 10000000`

use farshore_client::{Client, Result};
use farshore_core::catalogue::{ChunkSpan, PackCommit, PackKind, ShardRecord};
use farshore_core::id::{ChunkId, PackId, SessionId, ShardHash, hash_parts};
use farshore_core::policy;
use std::env;

const CHUNKS_PER_PACK: u64 = 20_000;
const PACKS_AT_ONCE: u64 = 5;
const CHUNK_BYTES: u32 = 700;

#[tokio::main]
async fn main() -> Result<()> {
    let of = |name| env::var(name).expect("source the env file of `farshore dev` first");
    let count: u64 = env::args().nth(1).and_then(|text| text.parse().ok()).expect("usage: crowd CHUNKS");
    let client = Client::from_profile(of("FARSHORE_PROFILE")).await?;
    let sealed = client.find_repository(&of("FARSHORE_REPOSITORY")).await?;
    let mut api = None;
    let _ = client.with_catalogue(|known| api.insert(known).clone());
    let api = api.expect("it was just handed over");
    let topology = api.topology().await?;
    let scheme = policy::compile(&sealed.policy(), &topology.nodes).expect("the cluster can give the policy");
    // A commit only checks the placement: one shard per node.
    let shard = |node: usize| ShardRecord { node: Some(topology.nodes[node].id), hash: ShardHash([7; 32]) };
    let session = SessionId([9; 16]);
    api.open_session(session, sealed.id(), u64::MAX >> 1).await?;
    let pack = |number: u64| {
        let first = number * CHUNKS_PER_PACK;
        let span = |nth: u64| ChunkSpan {
            id: ChunkId(hash_parts(&[b"crowd", &(first + nth).to_le_bytes()])),
            offset: nth as u32 * CHUNK_BYTES,
            len: CHUNK_BYTES,
        };
        let len = CHUNKS_PER_PACK * u64::from(CHUNK_BYTES);
        PackCommit {
            id: PackId(hash_parts(&[b"crowd pack", &number.to_le_bytes()])),
            kind: PackKind::Data,
            len,
            chunks: (0..CHUNKS_PER_PACK).map(span).collect(),
            scheme,
            shard_len: scheme.shard_len(len),
            shards: (0..scheme.n()).map(shard).collect(),
        }
    };
    for begin in (0..count.div_ceil(CHUNKS_PER_PACK)).step_by(PACKS_AT_ONCE as usize) {
        api.commit_packs(session, (begin..begin + PACKS_AT_ONCE).map(pack).collect()).await?;
        api.renew_session(session).await?;
        println!("{} chunks", (begin + PACKS_AT_ONCE) * CHUNKS_PER_PACK);
    }
    println!("The chunks stay until this program exits, because an open session protects them.");
    loop {
        api.renew_session(session).await?;
        tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    }
}
