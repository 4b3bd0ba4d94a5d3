//! The session limit on real nodes: thousands of sessions are opened, renewed, used and closed, and
//! one more is refused.

use crate::harness::{Dev, temp_dir};
use farshore_client::api::CatalogueApi;
use farshore_client::transport::GrpcCatalogue;
use farshore_client::transport::failover::FailoverConnection;
use farshore_client::transport::grpc::Freshness;
use farshore_core::host::{random, real};
use farshore_core::id::{ChunkId, RepoId, SessionId};
use farshore_core::limits::SESSIONS_OPEN_MAX;
use farshore_proto::peers::Peers;
use farshore_proto::profile::Profile;
use farshore_proto::tls::Tls;
use futures_util::stream::{self, StreamExt};
use std::path::Path;
use std::sync::Arc;

/// Concurrent calls in each step.
const TOGETHER: usize = 512;

#[test]
#[ignore = "slow"]
fn four_thousand_sessions_are_open_at_once() {
    let work = temp_dir();
    let dev = Dev::start_with(work.path(), &["--nodes-per-region", "1"]);
    dev.init();
    let profile = dev.env()["FARSHORE_PROFILE"].clone();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(all_at_once(Path::new(&profile)));
    dev.stop();
}

async fn all_at_once(profile: &Path) {
    let (here, peers) = connect(profile);
    let host = real::client_host();
    let ask =
        |by: &Arc<FailoverConnection>, freshness| GrpcCatalogue::new(by.clone(), peers.clone(), freshness);
    let api = ask(&here, Freshness::Confirmed);
    let seen = api.topology().await.unwrap().applied;
    let repo = api.get_repository(&"dev".parse().unwrap()).await.unwrap().id;
    let there = here.elsewhere().expect("other nodes are known");
    // A confirmed status always comes from the leader, so this reads the local replica's.
    let answering =
        async |by: &Arc<FailoverConnection>| ask(by, Freshness::AsFound).status().await.unwrap().answering;
    assert_ne!(answering(&here).await, answering(&there).await, "two different nodes answer");
    let ids: Vec<_> = (0..SESSIONS_OPEN_MAX).map(|_| SessionId(random(host.entropy.as_ref()))).collect();

    let mut opened = Vec::new();
    let mut answers = each(&ids, |id| api.open_session(id, repo, seen));
    while let Some((id, answer)) = answers.next().await {
        opened.push((id, answer.unwrap().opened));
    }
    drop(answers);
    let one_more = SessionId(random(host.entropy.as_ref()));
    let refused = api.open_session(one_more, repo, seen).await.map(|open| open.id);
    let refused = refused.expect_err("the session limit is reached").to_string();
    assert!(refused.contains("sessions are open; wait"), "{refused}");

    // The sessions are independent: the last one opened works like the first.
    done(&ids, |id| api.renew_session(id)).await;
    done(&ids, |id| nothing_is_there(&api, repo, id)).await;
    let again = api.open_session(ids[0], repo, seen).await.unwrap().opened;
    assert!(opened.contains(&(ids[0], again)), "opened twice is opened once");
    done(&ids, |id| api.close_session(id)).await;

    let late = api.open_session(ids[0], repo, seen).await.map(|open| open.id);
    late.expect_err("an id that has ended is not opened again");
    let renewed = api.renew_session(ids[1]).await;
    renewed.expect_err("a session that has ended is not renewed");
    api.open_session(one_more, repo, seen).await.expect("a slot is free again");
}

async fn nothing_is_there(api: &GrpcCatalogue, repo: RepoId, id: SessionId) -> farshore_client::Result<()> {
    let chunk = ChunkId([7; 32]);
    assert_eq!(api.lookup(id, repo, &[chunk]).await?, [None]);
    Ok(())
}

fn connect(profile: &Path) -> (Arc<FailoverConnection>, Arc<Peers>) {
    let profile = Profile::parse(&std::fs::read_to_string(profile).unwrap()).unwrap();
    let host = real::client_host();
    let tls = Arc::new(Tls::new(&profile.credentials(), host.clock.clone()).unwrap());
    let conversation =
        FailoverConnection::new(host.net.clone(), tls.clone(), host.entropy.clone(), &profile.endpoints)
            .unwrap();
    (Arc::new(conversation), Arc::new(Peers::new(host.net.clone(), tls)))
}

/// Makes one call for each session, concurrently.
fn each<'a, T, F: Future<Output = T> + 'a>(
    ids: &'a [SessionId],
    call: impl Fn(SessionId) -> F + 'a,
) -> impl futures_util::Stream<Item = (SessionId, T)> + 'a {
    let calls = ids.iter().map(move |id| {
        let answer = call(*id);
        async move { (*id, answer.await) }
    });
    stream::iter(calls).buffer_unordered(TOGETHER)
}

async fn done<F: Future<Output = farshore_client::Result<()>>>(
    ids: &[SessionId],
    call: impl Fn(SessionId) -> F,
) {
    let mut answers = std::pin::pin!(each(ids, call));
    while let Some((id, answer)) = answers.next().await {
        answer.unwrap_or_else(|error| panic!("session {id:?}: {error}"));
    }
}
