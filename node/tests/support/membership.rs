//! Membership with real nodes: witnesses, voter placement, draining and removal, wiped data
//! directories, and repeated bootstraps.

use super::harness::{Client, Cluster, eventually, pack_bytes, raw, remove_file, scheme, state_of};
use farshore_core::catalogue::{Command, Refusal, Reply};
use farshore_core::id::{ClusterId, NodeId, SessionId};
use farshore_core::peer::{ShardError, ShardIo, ShardPut};
use farshore_core::shard::{PackInfo, hash_shard};
use farshore_core::topology::NodeState;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::collections::BTreeSet;
use std::time::Duration;

const SESSION: SessionId = SessionId([9; 16]);

/// Starts all nodes with these initial voters and waits until all are up.
async fn formed(mut cluster: Cluster, initial_voters: &[usize]) -> (Cluster, Client) {
    for at in (0..cluster.slots.len()).rev() {
        let first = (at == initial_voters[0]).then_some(initial_voters);
        cluster.start(at, first).await;
    }
    let client = cluster.client("operator", initial_voters[0]);
    let count = cluster.slots.len();
    eventually(20, "all nodes are known and up", || async {
        let mut admin = client.admin.clone();
        let status = admin.status(wire::StatusRequest {}).await;
        status.is_ok_and(|s| {
            let s = s.into_inner();
            let up = |n: &wire::NodeStatus| n.node.as_ref().is_some_and(|n| n.state == "up");
            !s.stale && s.nodes.len() == count && s.nodes.iter().all(up)
        })
    })
    .await;
    (cluster, client)
}

/// The slot numbers of the voters, as node `at` sees them.
fn voters(cluster: &Cluster, at: usize) -> BTreeSet<usize> {
    let voters = cluster.node(at).consensus().status().voters;
    (0..cluster.slots.len()).filter(|n| voters.contains(&cluster.id(*n))).collect()
}

fn change(kind: &str, node: NodeId) -> wire::TopologyChange {
    wire::TopologyChange { kind: kind.into(), node: node.0 }
}

async fn plan(client: &Client, changes: &[wire::TopologyChange]) -> wire::PlanTopologyReply {
    let request = wire::PlanTopologyRequest { changes: changes.to_vec(), alone: true, ..Default::default() };
    client.admin.clone().plan_topology(request).await.unwrap().into_inner()
}

async fn apply(
    client: &Client,
    number: u8,
    epoch: u64,
    changes: &[wire::TopologyChange],
) -> Result<u64, ApiError> {
    let request = wire::ApplyTopologyRequest {
        request: raw(&[number; 16]),
        epoch,
        changes: changes.to_vec(),
        accept_loss: false,
        recode: false,
    };
    let reply = client.admin.clone().apply_topology(request).await;
    reply.map(|reply| reply.into_inner().epoch).map_err(ApiError::from_status)
}

/// With two regions and a witness, the quorum survives the loss of a region. The witness accepts no
/// shards.
#[tokio::test(start_paused = true)]
async fn a_witness_keeps_the_quorum_of_two_regions() {
    let mut cluster = Cluster::new(&["x/a", "x/a", "x/b", "x/b", "y/w"]);
    cluster.slots[4].capacity = 0;
    // Two initial voters are in one region and one in the other. The witness is not among them.
    let (mut cluster, mut client) = formed(cluster, &[0, 1, 2]).await;
    eventually(20, "each region and the witness have one vote", || async {
        let voters = voters(&cluster, 4);
        voters.len() == 3 && voters.contains(&4) && voters.iter().filter(|at| **at < 2).count() == 1
    })
    .await;

    let repo = client.create_repo().await;
    client.open_session(repo, SESSION).await;
    let pack = pack_bytes(1, 1_000);
    let info = PackInfo {
        cluster: ClusterId([5; 16]),
        repo,
        pack: farshore_core::id::PackId::of(&pack),
        pack_len: 1_000,
        scheme: scheme(),
    };
    let payload = pack.slice(..512);
    let (hash, _) = hash_shard(info.shard(0), &payload);
    let put = ShardPut { header: info.header(0, hash), payload, session: Some(SESSION) };
    let refused = client.shards.put(cluster.id(4), put).await;
    assert!(matches!(refused, Err(ShardError::Full(..))), "{refused:?}");

    cluster.crash(0);
    cluster.crash(1);
    let mut client = cluster.client("operator", 2);
    eventually(20, "the rest still commits", || async {
        let open = wire::OpenSessionRequest {
            session: raw(&[8; 16]),
            repo: raw(repo.as_bytes()),
            ..Default::default()
        };
        client.again().catalogue.open_session(open).await.is_ok()
    })
    .await;
    assert!(!client.status().await.stale);
}

/// A lost region's vote moves to another region, and moves back when the region returns.
#[tokio::test(start_paused = true)]
async fn the_vote_of_a_lost_region_goes_elsewhere_and_comes_back() {
    let (mut cluster, client) = formed(Cluster::new(&["x/a", "x/b", "x/c", "x/a"]), &[0, 1, 2]).await;
    cluster.crash(2);
    eventually(25, "the second node of region a votes", || async { voters(&cluster, 1) == [0, 1, 3].into() })
        .await;
    // The quorum now tolerates one more failure.
    cluster.crash(0);
    eventually(20, "two of the three still commit", || async {
        let again = cluster.client("operator", 1);
        let mut admin = again.admin.clone();
        admin.status(wire::StatusRequest {}).await.is_ok_and(|s| !s.into_inner().stale)
    })
    .await;
    drop(client);
    cluster.start(2, None).await;
    eventually(25, "one vote a region again", || async {
        let now = voters(&cluster, 1);
        now.contains(&1) && now.contains(&2) && now.len() == 3
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_is_retired_and_stops_and_of_two_admins_one_wins() {
    let (mut cluster, mut client) =
        formed(Cluster::new(&["x/a", "x/b", "x/c", "x/a", "x/b"]), &[0, 1, 2]).await;
    let repo = client.create_repo().await;
    client.open_session(repo, SESSION).await;
    let homes = [0, 1, 2].map(|at| cluster.id(at));
    let commit = client.upload(repo, SESSION, &pack_bytes(1, 300_000), &homes).await;
    client.commit(SESSION, vec![commit]).await;

    // Region c has one node, and each pack needs a shard in every region.
    let last = [change("drain", cluster.id(2))];
    let seen = plan(&client, &last).await;
    assert!(seen.refused.iter().any(|why| why.contains("find no other node")), "{:?}", seen.refused);
    let refused = apply(&client, 1, seen.epoch, &last).await;
    assert!(
        matches!(&refused, Err(ApiError::Invalid(why)) if why.contains("find no other node")),
        "{refused:?}"
    );

    let first = [change("drain", cluster.id(0))];
    let seen = plan(&client, &first).await;
    assert_eq!((seen.moves, seen.packs, seen.refused.len()), (1, 1, 0), "{seen:?}");
    assert_eq!(seen.before, seen.after);
    let row =
        |at: usize| seen.nodes.iter().find(|n| n.node.as_ref().unwrap().id == cluster.id(at).0).unwrap();
    assert!(row(0).before > 0 && row(0).after == 0 && row(3).after == row(0).before);

    // Retry, since a briefly unreachable node cannot accept the drained node's shards.
    eventually(20, "it is taken", || async { apply(&client, 5, seen.epoch, &first).await.is_ok() }).await;
    assert_eq!(apply(&client, 5, seen.epoch, &first).await, Ok(seen.epoch + 1), "the call is idempotent");
    // A second admin has planned at the same epoch.
    let lost = apply(&client, 6, seen.epoch, &first).await;
    assert!(matches!(&lost, Err(ApiError::Exists(why)) if why.contains("epoch")), "{lost:?}");

    let client = cluster.client("operator", 1);
    eventually(30, "it is empty and retired, and its vote has moved", || async {
        let mut admin = client.admin.clone();
        let Ok(status) = admin.status(wire::StatusRequest {}).await else { return false };
        let status = status.into_inner();
        !status.stale && state_of(&status, cluster.id(0)) == NodeState::Retired && status.under_target == 0
    })
    .await;
    assert_eq!(voters(&cluster, 1), [1, 2, 3].into());
    assert_eq!(client.again().read_pack(repo, 1).await, Some(pack_bytes(1, 300_000)));
    let why = tokio::time::timeout(Duration::from_secs(10), cluster.node(0).failed()).await.unwrap();
    assert!(cluster.node(0).is_retired(), "{why}");

    // A lost node can be removed even if it held shards. A live node that holds shards cannot.
    cluster.crash(4);
    eventually(25, "it is lost", || async {
        let mut admin = client.admin.clone();
        let status = admin.status(wire::StatusRequest {}).await;
        status.is_ok_and(|s| state_of(&s.into_inner(), cluster.id(4)) == NodeState::Lost)
    })
    .await;
    let gone = [change("remove", cluster.id(4))];
    let seen = plan(&client, &gone).await;
    apply(&client, 7, seen.epoch, &gone).await.unwrap();
    // If the lost node held the shard, wait for its repair.
    let held = [change("remove", cluster.id(3))];
    eventually(15, "removing the one that has its shards is refused", || async {
        plan(&client, &held).await.refused.iter().any(|why| why.contains("holds shards"))
    })
    .await;
    // A removed node that comes back must learn that it is retired.
    cluster.start(4, None).await;
    let why = tokio::time::timeout(Duration::from_secs(15), cluster.node(4).failed()).await.unwrap();
    assert!(cluster.node(4).is_retired(), "{why}");
}

async fn wait_for_state(client: &Client, node: NodeId, wanted: NodeState) {
    eventually(40, "the node reaches the wanted state", || async {
        let status = client.admin.clone().status(wire::StatusRequest {}).await;
        status.is_ok_and(|s| state_of(&s.into_inner(), node) == wanted)
    })
    .await;
}

/// A returning node's obsolete shard must be reused if the pack is otherwise unreadable. Deleting
/// it would lose the pack.
#[tokio::test(start_paused = true)]
async fn what_a_returned_node_still_has_makes_a_lost_pack_readable() {
    let regions = ["x/a", "x/b", "x/c", "x/d", "x/e", "x/f", "x/g"];
    let (mut cluster, mut client) = formed(Cluster::new(&regions), &[2, 5, 6]).await;
    let repo = client.create_repo().await;
    client.open_session(repo, SESSION).await;
    let homes = [0, 1, 2].map(|at| cluster.id(at));
    let commit = client.upload(repo, SESSION, &pack_bytes(1, 300_000), &homes).await;
    client.commit(SESSION, vec![commit]).await;

    cluster.crash(0);
    let holder = async |cluster: &Cluster| {
        let pack = client.again().locate(repo, 1).await.unwrap();
        (0..regions.len()).find(|at| pack.stripe.shards[0].node == Some(cluster.id(*at)))
    };
    eventually(25, "its shard is rebuilt elsewhere", || async { holder(&cluster).await != Some(0) }).await;
    let replacement = holder(&cluster).await.unwrap();
    assert!(replacement > 2, "the shard moves to a node without one");
    cluster.crash(replacement);
    cluster.crash(1);
    let client = cluster.client("operator", 2);
    for at in [replacement, 1] {
        wait_for_state(&client, cluster.id(at), NodeState::Lost).await;
    }
    assert_eq!(client.again().read_pack(repo, 1).await, None, "one shard is left, of two that are needed");
    cluster.start(0, None).await;
    eventually(25, "it is readable, and whole again", || async {
        let pack = client.again().read_pack(repo, 1).await;
        let status = client.admin.clone().status(wire::StatusRequest {}).await;
        pack == Some(pack_bytes(1, 300_000)) && status.is_ok_and(|s| s.into_inner().under_target == 0)
    })
    .await;
}

/// Otherwise one region would keep too many shards of the node's packs forever.
#[tokio::test(start_paused = true)]
async fn shards_are_respread_when_their_node_returns_in_another_region() {
    let (mut cluster, mut client) =
        formed(Cluster::new(&["x/a", "x/b", "x/c", "x/c", "x/b"]), &[0, 1, 2]).await;
    let repo = client.create_repo().await;
    client.open_session(repo, SESSION).await;
    let homes = [0, 1, 2].map(|at| cluster.id(at));
    let commit = client.upload(repo, SESSION, &pack_bytes(1, 300_000), &homes).await;
    client.commit(SESSION, vec![commit]).await;
    cluster.stop(2).await;
    cluster.slots[2].region = "x/a";
    cluster.start(2, None).await;
    eventually(25, "one of the two shards in region a moves", || async {
        let pack = client.again().locate(repo, 1).await;
        let holds = |at: usize| {
            pack.as_ref()
                .is_some_and(|pack| pack.stripe.shards.iter().any(|s| s.node == Some(cluster.id(at))))
        };
        holds(1) && holds(3) && holds(0) != holds(2)
    })
    .await;
}

/// The node has no peers to ask at startup, so it learns of the mismatch from the first incoming
/// call.
#[tokio::test(start_paused = true)]
async fn a_node_that_lost_its_directory_is_refused_even_if_it_had_no_peers_to_ask() {
    let (mut cluster, mut client) = formed(Cluster::new(&["x/a", "x/b", "x/c"]), &[0, 1, 2]).await;
    cluster.stop(2).await;
    let empty = cluster.dir(2).join("not-mounted");
    let started = cluster.start_alone(2, &empty).await.expect("it starts without peers");
    let why = tokio::time::timeout(Duration::from_secs(15), started.1.failed()).await.unwrap();
    assert!(why.contains("another data directory"), "{why}");
    assert_eq!(started.1.consensus().status().applied, 0, "it received no entries");
    started.1.stop().await;
    started.0.kill();
    assert!(!client.status().await.stale, "the others went on");
    cluster.start(2, None).await;
    eventually(20, "with its own directory it is welcome", || async {
        state_of(&client.again().status().await, cluster.id(2)) == NodeState::Up
    })
    .await;

    // Treat the original directory as lost. The empty one holds no Raft state, so removing its
    // identity file frees it for a new node.
    cluster.stop(2).await;
    cluster.renew_key(2);
    remove_file(&empty.join("identity"));
    let replacement = cluster.try_start(2, &empty, None).await.unwrap();
    cluster.put(2, replacement);
    let is_replacement = |node: &wire::Node| node.id == cluster.id(2).0 && node.state == "up";
    eventually(20, "the machine joins as a new node", || async {
        let status = client.admin.clone().status(wire::StatusRequest {}).await;
        status.is_ok_and(|s| s.into_inner().nodes.iter().filter_map(|n| n.node.as_ref()).any(is_replacement))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_bootstrapped_once() {
    let cluster = Cluster::new(&["x/a", "x/b", "x/c", "x/d", "x/e"]);
    let mut cluster = cluster;
    for at in [1, 2] {
        cluster.start(at, None).await;
    }
    cluster.start(0, Some(&[0, 1, 2])).await;
    cluster.node(0).formed().await;
    let form = Command::FormCluster { cluster: ClusterId([5; 16]) };
    let again = cluster.node(1).consensus().propose(form).await.unwrap();
    assert_eq!(again, Reply::Refused(Refusal::AlreadyFormed));

    // Two new nodes try to bootstrap a second cluster with a member of the first.
    let formed = cluster.node(1).view().unwrap();
    let initial_voters = [3, 4, 1];
    let seeds = initial_voters
        .map(|at| farshore_node::config::Seed { id: cluster.id(at), addr: cluster.slots[at].addr.clone() });
    let four = cluster.start_alone(4, &cluster.dir(4)).await.unwrap();
    cluster.put(4, four);
    let three = cluster.try_start(3, &cluster.dir(3), Some(seeds.to_vec())).await.unwrap();
    let why = tokio::time::timeout(Duration::from_secs(15), three.1.failed()).await.unwrap();
    assert!(why.contains("founded before"), "{why}");
    assert!(!three.1.consensus().is_initialized().await.unwrap());
    assert!(!cluster.node(4).consensus().is_initialized().await.unwrap());
    assert!(cluster.node(1).view().unwrap().applied() >= formed.applied());

    // While that member is unreachable, the bootstrap waits.
    three.1.stop().await;
    three.0.kill();
    cluster.crash(1);
    cluster.crash(0);
    cluster.crash(2);
    let dir = cluster.dir(3).join("again");
    let three = cluster.try_start(3, &dir, Some(seeds.to_vec())).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!three.1.consensus().is_initialized().await.unwrap());
}

/// Its heartbeats still arrive, but they must not keep its vote and its shards counted.
#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_reached_becomes_lost() {
    let (mut cluster, client) = formed(Cluster::new(&["x/a", "x/b", "x/c"]), &[0, 1, 2]).await;
    cluster.stop(2).await;
    cluster.start_unreachable(2).await;
    wait_for_state(&client, cluster.id(2), NodeState::Lost).await;

    // The operator corrects the address and restarts the node.
    cluster.stop(2).await;
    cluster.start(2, None).await;
    wait_for_state(&client, cluster.id(2), NodeState::Up).await;

    // A node that loses its shard storage also becomes lost. It keeps calling, or the leader would
    // consider itself unreachable.
    remove_file(&cluster.dir(2).join("shards/here"));
    wait_for_state(&client, cluster.id(2), NodeState::Lost).await;
    let leader = (0..2).map(|at| cluster.node(at).consensus()).find(|node| node.is_leader()).unwrap();
    assert!(leader.has_called(cluster.id(2), Duration::from_secs(3)));
}

/// Configured addresses must override the stale ones in the catalogue.
#[tokio::test(start_paused = true)]
async fn nodes_that_all_moved_while_they_were_down_find_each_other() {
    // The last two are learners, and start once the voters have a leader.
    let (mut cluster, client) = formed(Cluster::new(&["x/a", "x/b", "x/c", "x/a", "x/b"]), &[0, 1, 2]).await;
    drop(client);
    eventually(20, "the learners know the leader", || async {
        (3..5).all(|at| cluster.node(at).consensus().leader().is_some())
    })
    .await;
    for at in (0..5).rev() {
        cluster.stop(at).await;
        cluster.move_away(at);
    }
    for started in [0..3, 3..5] {
        for at in started.clone() {
            cluster.start(at, None).await;
        }
        let client = cluster.client("operator", 1);
        eventually(60, "there is a leader and it knows the new addresses", || async {
            let mut admin = client.admin.clone();
            let Ok(status) = admin.status(wire::StatusRequest {}).await else { return false };
            let status = status.into_inner();
            let known =
                |n: &&wire::NodeStatus| cluster.slots.iter().any(|s| s.addr == n.node.as_ref().unwrap().addr);
            !status.stale && status.nodes.iter().filter(known).count() == started.end
        })
        .await;
    }
}
