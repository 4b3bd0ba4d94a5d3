//! Tests that a commit is atomic. A client commits a valid pack together with a pack on a node that
//! does not exist. The catalogue must refuse the commit and record neither.

use farshore_client::{Client, Error, Repository};
use farshore_core::catalogue::{ChunkSpan, PackCommit, PackKind, ShardRecord};
use farshore_core::erasure::Scheme;
use farshore_core::host::{Entropy, random};
use farshore_core::id::{ChunkId, NodeId, PackId, SessionId, ShardHash};
use farshore_core::policy;
use farshore_core::topology::NodeRecord;

/// Length of each fabricated pack.
const PACK_BYTES: u32 = 4_096;

/// Attempts the commit. Returns true if the catalogue accepted any part of it.
pub async fn try_invalid_commit(client: Client, repository: Repository) -> Result<bool, Error> {
    let mut api = None;
    let _ = client.with_catalogue(|inner| api.insert(inner).clone());
    let Some(api) = api else { return Ok(false) };
    let entropy = repository.host().entropy.as_ref();
    let topology = api.topology().await?;
    let nodes = topology.nodes;
    let scheme = policy::compile(&repository.policy(), &nodes).map_err(|e| Error::Policy(e.to_string()))?;
    let session = SessionId(random(entropy));
    api.open_session(session, repository.id(), topology.applied).await?;
    let valid =
        pack(entropy, scheme, |index| nodes.get(index % nodes.len()).map(|node: &NodeRecord| node.id));
    let unknown_node = NodeId(u64::from_le_bytes(random(entropy)));
    let invalid = pack(entropy, scheme, |_| Some(unknown_node));
    let ids: Vec<ChunkId> = [&valid, &invalid].iter().flat_map(|p| p.chunks.iter().map(|c| c.id)).collect();
    let taken = api.commit_packs(session, vec![valid, invalid]).await.is_ok();
    let found = api.lookup(session, repository.id(), &ids).await?;
    api.close_session(session).await?;
    Ok(taken || found.iter().any(Option::is_some))
}

fn pack(entropy: &dyn Entropy, scheme: Scheme, holder: impl Fn(usize) -> Option<NodeId>) -> PackCommit {
    let shard = |index| ShardRecord { node: holder(index), hash: ShardHash(random(entropy)) };
    PackCommit {
        id: PackId(random(entropy)),
        kind: PackKind::Data,
        len: PACK_BYTES.into(),
        chunks: vec![ChunkSpan { id: ChunkId(random(entropy)), offset: 0, len: PACK_BYTES }],
        scheme,
        shard_len: scheme.shard_len(PACK_BYTES.into()),
        shards: (0..scheme.n()).map(shard).collect(),
    }
}
