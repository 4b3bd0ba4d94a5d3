//! Only the voters of a home keep a replica, and a clean stop spares the next start a listing.

use super::exports_test::enlarge_catalogue;
use super::*;
use crate::calls::{Call, Moment};
use farshore_core::host::{KvFactory, KvRole};

/// The nodes that have a catalogue.
pub(super) fn replicas(home: &Home) -> Vec<usize> {
    let cluster = home.cluster.borrow();
    let has_rows = |at: &usize| !cluster.machines[*at].stores.scan_all(KvRole::Catalogue).is_empty();
    Vec::from_iter(cluster.in_service()).into_iter().filter(has_rows).collect()
}

fn stores_with_replica(home: &Home) -> Vec<usize> {
    replicas(home).iter().map(|node| node / NODES_PER_STORE).collect()
}

async fn voters(home: &Home) -> usize {
    home.status().await.nodes.iter().filter(|known| known.voter).count()
}

#[tokio::test(start_paused = true)]
async fn each_store_keeps_one_replica_while_stores_come_and_go() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.status().await;
    assert_eq!(stores_with_replica(&home), [0, 1, 2]);
    let before = replicas(&home);
    home.plug_only(&[0]);
    for _ in 0..5 {
        home.pass_days(3);
        assert_eq!(voters(&home).await, 3);
    }
    home.plug_only(&[0, 1, 2]);
    home.restore(&saved).await;
    assert_eq!(replicas(&home), before);

    // Both nodes of a fourth store are guests, until one must take a vote.
    home.add_store();
    home.nights(2).await;
    assert_eq!(replicas(&home), before);
    home.remove_store(1).await;
    assert_eq!(voters(&home).await, 3);
    assert_eq!(stores_with_replica(&home), [0, 2, 3]);
    home.restore(&saved).await;
}

#[tokio::test(start_paused = true)]
async fn removing_two_lost_voters_keeps_the_quorum() {
    let home = Home::with_directories(3).await;
    home.add_store();
    home.status().await;
    home.plug_only(&[2, 3]);
    for _ in 0..5 {
        home.pass_days(3);
        home.status().await;
    }
    assert_eq!(stores_with_replica(&home), [0, 1, 2]);
    let remove = async {
        home.remove_store(0).await;
        home.remove_store(1).await;
    };
    home.keep_running(remove).await.unwrap();
    home.restore(&home.back_up().await).await;
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_replica_is_replaced_although_it_has_a_guest() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.status().await;
    let stores = home.cluster.borrow().machines[replicas(&home)[0]].stores.clone();
    (0..50).for_each(|_| _ = stores.rot(KvRole::Catalogue));
    home.command(async |_| sleep(Duration::from_secs(60)).await).await;
    assert_eq!((stores.given_up(), voters(&home).await), (1, 3));
    assert_eq!(stores_with_replica(&home), [0, 1, 2]);
    home.restore(&saved).await;
}

fn rows(home: &Home, at: usize) -> usize {
    home.cluster.borrow().machines[at].stores.scan_all(KvRole::Catalogue).len()
}

/// A home whose catalogue takes about 18 seconds to reach a node after [`slow_down`].
async fn with_large_catalogue() -> Home {
    enlarge_catalogue(Home::with_directories(3).await).await
}

/// A restarted transfer shares the link with the bytes of the last one. On a slower link, both would time out.
fn slow_down(home: &Home, to: usize) {
    let cluster = home.cluster.borrow();
    for from in &cluster.machines {
        cluster.hub.set_link_speed(from.label, cluster.machines[to].label, Some(48));
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_a_node_that_needs_the_catalogue_to_take_shards() {
    let home = with_large_catalogue().await;
    let at = replicas(&home)[0];
    let before = rows(&home, at);
    let stores = home.cluster.borrow().machines[at].stores.clone();
    farshore_node::raft::damage::note_damage(&*home.disk(at), "a test").await.unwrap();
    slow_down(&home, at);
    // This run discards the replica, and ends although no copy arrives.
    let hub = home.cluster.borrow().hub.clone();
    let labels = Vec::from_iter(home.cluster.borrow().machines.iter().map(|one| one.label));
    let cut_off = async {
        while stores.given_up() == 0 {
            sleep(Duration::from_millis(100)).await;
        }
        sleep(Duration::from_secs(5)).await;
        labels.iter().for_each(|from| hub.cut_both(*from, labels[at]));
    };
    home.keep_running(cut_off).await.unwrap();
    hub.heal();
    // As after a recovery, it has exports in its store, but no index and no catalogue.
    stores.release();
    stores.discard(KvRole::Index).await.unwrap();
    let began = tokio::time::Instant::now();
    let (copied, waited) = home.keep_running(async { (rows(&home, at), began.elapsed()) }).await.unwrap();
    assert!(copied > before / 2, "{copied} of {before} rows after {waited:?}");
    assert!(waited > Duration::from_secs(15), "the copy is too quick to show anything: {waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_short_run_lasts_until_a_new_node_has_the_catalogue() {
    let home = with_large_catalogue().await;
    let before = rows(&home, replicas(&home)[0]);
    let at = nodes_of(home.add_store()).start;
    slow_down(&home, at);
    let at_start = home.keep_running(async { rows(&home, at) }).await.unwrap();
    assert!(
        at_start < before / 2 && rows(&home, at) > before / 2,
        "{at_start}, then {} of {before}",
        rows(&home, at)
    );
}

#[tokio::test(start_paused = true)]
async fn a_start_fails_soon_if_most_replicas_are_lost() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.status().await;
    replicas(&home)[..2].iter().for_each(|at| home.cluster.borrow().machines[*at].stores.wipe());
    assert!(timeout(Duration::from_secs(60), home.keep_running(async {})).await.unwrap().is_err());
    home.restore_from(&[0, 1], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_on_another_machine_gives_every_guest_a_replica() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    let grow = async {
        assert_eq!(replicas(&home).len(), 3);
        let at = home.cluster.borrow_mut().add(3).unwrap();
        home.cluster.borrow_mut().start(at);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(replicas(&home).len(), 7);
        home.restore(&saved).await;
    };
    home.status().await;
    home.keep_running(grow).await.unwrap();
}

/// A home with a backup and six replicas, as a release leaves it, and the label of a node that does not vote.
async fn with_six_replicas() -> (Home, Saved, u64) {
    let home = Home::with_directories(3).await;
    // A node that may have to found the cluster keeps its replica.
    let set = |bootstrap: Option<Vec<_>>| {
        home.cluster.borrow_mut().machines.iter_mut().for_each(|one| one.config.bootstrap = bootstrap.clone())
    };
    set(Some(Vec::new()));
    let (saved, status) =
        home.keep_running(async { (home.back_up().await, home.status().await) }).await.unwrap();
    set(None);
    assert_eq!(replicas(&home).len(), 6);
    let learner = status.nodes.iter().find(|known| !known.voter).unwrap().node.id;
    let label = home.cluster.borrow().machines.iter().find(|one| one.id == learner).unwrap().label;
    (home, saved, label)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_power_cut_after_any_write_of_the_migration_loses_nothing() {
    let (home, _, label) = with_six_replicas().await;
    let world = home.cluster.borrow().world.clone();
    world.calls().record();
    home.status().await;
    let calls = world.calls().recorded(label);
    let start = calls.iter().take_while(|(_, call)| *call != Call::Listen);
    assert!(start.clone().filter(|(_, call)| *call == Call::List).count() <= 1, "only the temporary files");
    assert!(start.clone().any(|(_, call)| *call == Call::KvDiscard));
    for (number, call) in start.filter(|(_, call)| call.has_effect()) {
        let (home, saved, label) = with_six_replicas().await;
        let world = home.cluster.borrow().world.clone();
        world.calls().crash_at(label, world.calls().of(label) + 1 + number - calls[0].0, Moment::After);
        let cut = async {
            timeout(COMMAND_MAX, world.calls().tripped()).await.expect("the call is made");
            home.kill.notify_waiters();
            sleep(Duration::from_millis(100)).await;
            for machine in &home.cluster.borrow().machines {
                machine.disk.crash();
                machine.stores.crash();
            }
            world.calls().open(label);
        };
        tokio::join!(biased; home.status(), cut);
        home.restore(&saved).await;
        assert_eq!(stores_with_replica(&home), [0, 1, 2], "{call} {number}");
    }
}
