//! Quotas and limits under misbehaving or very many clients.

use super::harness::{Client, Cluster, eventually, pack_bytes, raw, scheme};
use super::{SESSION, backed_up, formed, is_healthy};
use bytes::Bytes;
use farshore_core::catalogue::{PackCommit, Quota, RepoChange};
use farshore_core::host::{Net, task};
use farshore_core::id::{ChunkId, ClusterId, PackId, RepoId, SessionId, ShardHash};
use farshore_core::limits::{PUTS_IN_FLIGHT_MAX, PUTS_PER_CALLER_MAX, SHARD_STALL_MS};
use farshore_core::peer::{ShardError, ShardIo, ShardPut};
use farshore_core::shard::{PackInfo, hash_shard};
use farshore_proto::channel;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

async fn set(client: &Client, repo: RepoId, quota: Quota) {
    let change = Some(RepoChange::SetQuota { quota }.into());
    let request = wire::ChangeRepositoryRequest { repo: raw(repo.as_bytes()), change };
    client.again().catalogue.change_repository(request).await.unwrap();
}

async fn commit(client: &Client, session: SessionId, pack: &PackCommit) -> Result<(), ApiError> {
    let packs = vec![pack.clone().into()];
    let request = wire::CommitPacksRequest { session: raw(session.as_bytes()), packs };
    client.again().catalogue.commit_packs(request).await.map(drop).map_err(ApiError::from_status)
}

#[tokio::test(start_paused = true)]
async fn a_quota_holds_under_64_writers_at_once() {
    const LEN: usize = 10_000;
    let cluster = formed().await;
    let mut client = cluster.client("backup", 1);
    let repo = backed_up(&cluster, &mut client, 1).await;
    let homes = [0, 1, 2].map(|at| cluster.id(at));
    let mut packs = Vec::new();
    for tag in 0..64u8 {
        // Give each pack distinct contents and chunk ids.
        let mut pack = client.upload(repo, SESSION, &pack_bytes(tag + 20, LEN), &homes).await;
        (0u8..).zip(&mut pack.chunks).for_each(|(n, chunk)| chunk.id = ChunkId([tag + 100 + n * 64; 32]));
        packs.push(pack);
    }
    // The quota covers the existing pack and 20 more.
    let taken = |len: usize| scheme().shard_len(len as u64) * scheme().n() as u64;
    let bytes = Some(taken(300_000) + 20 * taken(LEN));
    set(&client, repo, Quota { bytes, daily_bytes: None, sessions: None }).await;
    let answers = join_all(packs.iter().map(|pack| commit(&client, SESSION, pack))).await;
    let refused: Vec<&ApiError> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert_eq!(refused.len(), 44);
    assert!(refused.iter().all(|why| matches!(why, ApiError::Denied(text) if text.contains("quota tenant"))));
    // Committing an accepted pack again is idempotent.
    let first = answers.iter().position(Result::is_ok).unwrap();
    commit(&client, SESSION, &packs[first]).await.unwrap();

    set(&client, repo, Quota { bytes: None, daily_bytes: Some(20 * taken(LEN)), sessions: Some(1) }).await;
    let more = (0..64).find(|at| answers[*at].is_err()).unwrap();
    let why = commit(&client, SESSION, &packs[more]).await.unwrap_err();
    assert!(why.to_string().contains("in a day"), "{why}");
    let request = wire::OpenSessionRequest { session: raw(&[44; 16]), repo: raw(repo.as_bytes()), seen: 0 };
    let why = client.again().catalogue.open_session(request).await.unwrap_err();
    assert!(why.message().contains("sessions"), "{why}");
    set(&client, repo, Quota::default()).await;
    commit(&client, SESSION, &packs[more]).await.unwrap();
}

/// The description of a 100-byte pack, and one shard for it.
fn small(repo: RepoId, pack: PackId) -> (PackInfo, Bytes) {
    let info = PackInfo { cluster: ClusterId([5; 16]), repo, pack, pack_len: 100, scheme: scheme() };
    (info, vec![7; scheme().shard_len(100) as usize].into())
}

/// A client must not upload other data under a recorded pack's id. That would block repair to the
/// node while the session stays open.
pub async fn repair_is_not_forestalled(cluster: &Cluster, client: &Client, repo: RepoId) {
    let knows = || async { cluster.node(3).view().unwrap().counts().packs == 1 };
    eventually(10, "the node that holds nothing knows the pack", knows).await;
    let (info, payload) = small(repo, PackId::of(&pack_bytes(1, 300_000)));
    let (hash, _) = hash_shard(info.shard(0), &payload);
    let put = ShardPut { header: info.header(0, hash), payload, session: Some(SESSION) };
    let answer = client.shards.put(cluster.id(3), put).await;
    assert!(matches!(&answer, Err(ShardError::Refused(_, why)) if why.contains("recorded")), "{answer:?}");
}

/// Uploads from nodes, such as catalogue exports, must not queue behind client uploads.
pub async fn a_node_does_not_wait_behind_clients(cluster: &Cluster, repo: RepoId) {
    let (info, payload) = small(repo, PackId([8; 32]));
    // The hash is wrong, so a refusal shows that the upload was processed.
    let header = info.header(0, ShardHash([8; 32]));
    let open = wire::PutOpen { header: raw(&header.encode()), session: raw(SESSION.as_bytes()) };
    let open = wire::PutRequest { part: Some(wire::put_request::Part::Open(open)) };
    let clients = ["north", "south"].map(|name| cluster.client(name, 3));
    let uploads = join_all((0..PUTS_IN_FLIGHT_MAX).map(|n| {
        let mut shards = channel::shards(clients[n / PUTS_PER_CALLER_MAX].connection.clone());
        let parts = stream::iter([open.clone()]).chain(stream::pending());
        async move { shards.put(parts).await }
    }));
    let _crowd = task::Owned::spawn(async move { drop(uploads.await) });
    tokio::time::sleep(Duration::from_secs(1)).await;
    let peer = cluster.peer(0, 3);
    let put = peer.shards.put(cluster.id(3), ShardPut { header, payload, session: None });
    let answer = tokio::time::timeout(Duration::from_millis(SHARD_STALL_MS / 2), put).await;
    assert!(matches!(answer, Ok(Err(ShardError::Refused(..)))), "{answer:?}");
}

/// Backups succeed while 1,000 connections stall in the TLS handshake.
#[tokio::test(start_paused = true)]
async fn a_thousand_idle_and_slow_connections_stop_nobody() {
    let cluster = formed().await;
    let addrs: Vec<String> = cluster.slots[..3].iter().map(|slot| slot.addr.clone()).collect();
    let net = cluster.net.clone();
    let crowd = task::spawn(async move {
        let mut idle = Vec::new();
        loop {
            for at in 0..1_000 {
                // Send only the first byte of a TLS hello.
                let mut stream = net.dial(&addrs[at % addrs.len()]).await.unwrap();
                let _ = stream.write_all(&[22]).await;
                idle.push(stream);
                if idle.len() > 1_000 {
                    idle.remove(0);
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    });
    tokio::time::sleep(Duration::from_secs(3)).await;
    // Open new connections while the stalled ones are held.
    for tag in 1..4 {
        let mut client = cluster.client("backup", usize::from(tag) % 3);
        match tag {
            1 => drop(backed_up(&cluster, &mut client, 1).await),
            _ => {
                let homes = [0, 1, 2].map(|at| cluster.id(at));
                let pack = client.upload(RepoId([7; 16]), SESSION, &pack_bytes(tag, 300_000), &homes).await;
                assert_eq!(
                    (pack.id, pack.shards.len()),
                    (PackId::of(&pack_bytes(tag, 300_000)), scheme().n())
                );
                commit(&client, SESSION, &pack).await.unwrap();
            }
        }
    }
    assert!(!crowd.is_finished(), "the crowd was there all the time");
    crowd.abort();
    let client = cluster.client("backup", 0);
    eventually(10, "all is well", || is_healthy(&client, RepoId([7; 16]), 1)).await;
}
