//! Tests of shard transfers over real TLS and HTTP/2, with correct and faulty nodes.

use super::{GrpcShards, Progress};
use crate::peers::Peers;
use crate::status::ApiError;
use crate::testing::{Behaviour, Served, Store, World};
use crate::wire::BuildRequest;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, PackRecord, ShardRecord, StripeRecord};
use farshore_core::erasure::Scheme;
use farshore_core::gather::{BuildOrder, RegionSum};
use farshore_core::host::{ByteStream, Listener, Net, task};
use farshore_core::id::{NodeId, Ordinal, PackId, PackNo, RepoId, SessionId};
use farshore_core::limits::{PUT_BYTES_PER_MS_SLOW_LINK, SHARD_BLOCK_BYTES, SUM_PIECE_BYTES};
use farshore_core::peer::{ShardError, ShardIo, ShardPut, ShardRef, SumIo, Term};
use farshore_core::shard::{PackInfo, ShardRange, hash_shard};
use farshore_core::testing::MemoryNet;
use futures_util::StreamExt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

struct Fixture {
    world: World,
    shards: GrpcShards,
    store: Arc<Store>,
    node: NodeId,
    put: ShardPut,
    _served: Served,
}

impl Fixture {
    /// A node with this behaviour, and a shard that is larger than a stream's window.
    async fn new(behaviour: Behaviour) -> Self {
        let world = World::new(1);
        let (node, tls) = world.node();
        let store = Store::with(behaviour);
        let served = world.serve("node:1", tls, store.clone()).await;
        let peers = Peers::new(world.net.clone(), world.client("laptop"));
        peers.set(node, "node:1");
        let pack = PackInfo {
            cluster: world.authority.cluster(),
            repo: RepoId([2; 16]),
            pack: PackId([3; 32]),
            pack_len: 10 << 20,
            scheme: Scheme::new(2, 1, 1).unwrap(),
        };
        let len = pack.scheme.shard_len(pack.pack_len) as usize;
        let payload: Bytes = (0..len).map(|i| (i / 7) as u8).collect::<Vec<_>>().into();
        let (hash, _) = hash_shard(pack.shard(1), &payload);
        let put = ShardPut { header: pack.header(1, hash), payload, session: Some(SessionId([4; 16])) };
        Fixture { world, shards: GrpcShards::new(Arc::new(peers)), store, node, put, _served: served }
    }
    fn reference(&self) -> ShardRef {
        let header = &self.put.header;
        ShardRef { repo: header.repo, id: header.id, hash: header.hash, payload_len: header.payload_len }
    }
    /// Stores the shard on the node directly.
    fn place(&self) {
        self.store.shards.lock().unwrap().insert(self.put.header.id, self.put.payload.clone());
    }
    async fn get(&self, ranges: &[ShardRange]) -> Result<Vec<Bytes>, ShardError> {
        self.shards.get(self.node, self.reference(), ranges).await
    }
}

const BLOCK: u64 = SHARD_BLOCK_BYTES as u64;

#[tokio::test(start_paused = true)]
async fn what_is_put_is_got() {
    let f = Fixture::new(Behaviour::Honest).await;
    let receipt = f.shards.put(f.node, f.put.clone()).await.unwrap();
    assert_eq!((receipt.node, receipt.shard, receipt.hash), (f.node, f.put.header.id, f.put.header.hash));
    let len = f.put.header.payload_len;
    let ranges = [
        ShardRange { offset: len - 1, len: 1 },
        ShardRange { offset: 3, len: 2 * BLOCK },
        ShardRange { offset: 0, len },
        ShardRange { offset: 9 * BLOCK, len: BLOCK },
    ];
    let got = f.get(&ranges).await.unwrap();
    for (range, bytes) in ranges.iter().zip(&got) {
        assert_eq!(bytes, &f.put.payload.slice(range.offset as usize..(range.offset + range.len) as usize));
    }
    assert_eq!(got.len(), ranges.len());
    assert_eq!(f.get(&[]).await, Ok(vec![]));
    f.shards.verify(f.node, f.reference()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn corrupt_responses_are_detected() {
    for behaviour in [
        Behaviour::FlippedBit,
        Behaviour::WrongSums,
        Behaviour::Endless,
        Behaviour::Short,
        Behaviour::Unordered,
    ] {
        let f = Fixture::new(behaviour.clone()).await;
        f.place();
        let got = f.get(&[ShardRange { offset: 0, len: 9 * BLOCK }]).await;
        assert!(matches!(got, Err(ShardError::Corrupt(..))), "{behaviour:?}: {got:?}");
    }
    let f = Fixture::new(Behaviour::WrongReceipt).await;
    assert!(matches!(f.shards.put(f.node, f.put.clone()).await, Err(ShardError::Corrupt(..))));
}

#[tokio::test(start_paused = true)]
async fn errors_arrive_as_what_they_are() {
    let f = Fixture::new(Behaviour::Honest).await;
    let whole = [ShardRange { offset: 0, len: 1 }];
    assert_eq!(f.get(&whole).await, Err(ShardError::Missing(f.node, f.put.header.id)));
    f.place();
    let beyond = [ShardRange { offset: f.put.header.payload_len, len: 1 }];
    assert!(matches!(f.get(&beyond).await, Err(ShardError::Refused(..))));
    let unknown = f.shards.get(NodeId(99), f.reference(), &whole).await;
    assert!(matches!(unknown, Err(ShardError::Unreachable(NodeId(99), _))));

    let fails = |error| *f.store.behaviour.lock().unwrap() = Behaviour::Fails(error);
    fails(ApiError::Full("no room".into()));
    assert!(matches!(f.shards.put(f.node, f.put.clone()).await, Err(ShardError::Full(..))));
    fails(ApiError::Corrupt("bit rot".into()));
    assert!(matches!(f.shards.verify(f.node, f.reference()).await, Err(ShardError::Corrupt(..))));
    fails(ApiError::Denied("no grant".into()));
    assert!(matches!(f.get(&whole).await, Err(ShardError::Refused(..))));
    fails(ApiError::TooBusy("later".into()));
    assert!(matches!(f.get(&whole).await, Err(ShardError::Unreachable(..))));
}

#[tokio::test(start_paused = true)]
async fn a_sum_comes_piece_by_piece() {
    let f = Fixture::new(Behaviour::Honest).await;
    f.place();
    let term = Term { node: f.node, shard: f.reference(), factor: 3 };
    let pieces = f.shards.sum(f.node, &[term, Term { factor: 2, ..term }]).await.unwrap();
    let pieces: Vec<Bytes> = pieces.map(Result::unwrap).collect().await;
    assert!(
        pieces.len() > 1 && pieces[..pieces.len() - 1].iter().all(|piece| piece.len() == SUM_PIECE_BYTES)
    );
    assert_eq!(pieces.concat(), f.put.payload, "3 and 2 add up to 1");
    assert!(f.shards.sum(f.node, &[]).await.is_err());
    *f.store.behaviour.lock().unwrap() = Behaviour::Fails(ApiError::Unreachable("a source is gone".into()));
    assert!(matches!(f.shards.sum(f.node, &[term]).await.err(), Some(ShardError::Unreachable(..))));
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_older_release_is_known_by_its_answer() {
    let f = Fixture::new(Behaviour::Honest).await;
    let header = &f.put.header;
    let scheme = f.put.header.scheme;
    let shard = ShardRecord { node: Some(f.node), hash: header.hash };
    let stripe = StripeRecord {
        id: header.id.stripe,
        scheme,
        shard_len: header.payload_len,
        generation: 0,
        shards: vec![shard; scheme.n()],
    };
    let term = Term { node: f.node, shard: f.reference(), factor: 1 };
    let region = "p/r".parse().unwrap();
    let pack = PackRecord {
        no: PackNo(1),
        id: header.pack,
        repo: header.repo,
        kind: PackKind::Data,
        len: header.pack_len,
        chunks: 1,
        first_ordinal: Ordinal(0),
        stripe,
    };
    let order =
        BuildOrder { pack, index: 1, sums: vec![RegionSum { region, terms: vec![term], relay: None }] };
    assert_eq!(BuildOrder::try_from(BuildRequest::from(order.clone())).unwrap(), order);

    // An order without sources is valid: the node may already have the shard.
    let none = BuildOrder { sums: Vec::new(), ..order.clone() };
    assert_eq!(BuildOrder::try_from(BuildRequest::from(none.clone())).unwrap(), none);
    let wrong: [fn(&mut BuildRequest); 5] = [
        |r| r.pack = None,
        |r| r.index = 3,
        |r| r.sums[0].terms.clear(),
        |r| r.sums[0].terms[0].factor = 256,
        |r| r.sums[0].terms[0].shard.as_mut().unwrap().payload_len -= 1,
    ];
    for (case, corrupt) in wrong.into_iter().enumerate() {
        let mut request = BuildRequest::from(order.clone());
        corrupt(&mut request);
        assert!(BuildOrder::try_from(request).is_err(), "case {case}");
    }
}

/// The deadline must cover buffered data, or large uploads always time out on slow links.
#[tokio::test(start_paused = true)]
async fn what_http_still_holds_of_an_upload_has_its_time() {
    let left = |len| Progress::start(len).deadline() - Instant::now();
    assert!(left(8 << 20) > Duration::from_secs(200) && left(1) < Duration::from_secs(11));
    // A node with a hung disk also accepts frames. On a link known to be fast, that times out
    // sooner.
    let progress = Progress::start(8 << 20);
    progress.touch(7 << 20);
    assert!(progress.deadline() - Instant::now() < Duration::from_secs(70));
}

/// A network at the slowest supported speed, with a socket buffer.
struct SlowNet(Arc<MemoryNet>);

#[async_trait]
impl Net for SlowNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        let (from_far, to_far) = tokio::io::split(self.0.dial(addr).await?);
        let (near, ours) = tokio::io::duplex(64 << 10);
        let (from_near, to_near) = tokio::io::split(ours);
        drop(task::spawn(carry(from_near, to_far)));
        drop(task::spawn(carry(from_far, to_near)));
        Ok(Box::new(near))
    }
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.0.listen(addr).await
    }
}

async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; 4 << 10];
    while let Ok(n @ 1..) = from.read(&mut buffer).await {
        tokio::time::sleep(Duration::from_millis(n as u64 / PUT_BYTES_PER_MS_SLOW_LINK)).await;
        to.write_all(&buffer[..n]).await?;
    }
    Ok(())
}

/// Neither a keepalive ping queued behind the upload nor a slow piece of a sum may time out.
#[tokio::test(start_paused = true)]
async fn a_shard_and_a_sum_arrive_over_a_slow_link() {
    let f = Fixture::new(Behaviour::Honest).await;
    let peers = Peers::new(Arc::new(SlowNet(f.world.net.clone())), f.world.client("home"));
    peers.set(f.node, "node:1");
    let shards = GrpcShards::new(Arc::new(peers));
    shards.put(f.node, f.put.clone()).await.unwrap();
    let term = Term { node: f.node, shard: f.reference(), factor: 1 };
    let pieces: Vec<_> = shards.sum(f.node, &[term]).await.unwrap().collect().await;
    assert!(pieces.len() > 1 && pieces.iter().all(Result::is_ok), "{:?}", pieces.last());
}
