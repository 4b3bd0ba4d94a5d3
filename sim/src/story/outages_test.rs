//! The cluster keeps running while its line, a store or its machine is away.

use super::*;
use farshore_client::client::NewKey;
use farshore_client::crypto::{Secret, SlotNote};
use farshore_core::catalogue::JobReport;
use farshore_core::topology::NodeState;

const GRACE: Duration = Duration::from_secs(10);
/// Much longer than a node takes to become lost.
const OUTAGE: Duration = Duration::from_secs(60);

fn count(status: &ClusterStatus, state: NodeState) -> usize {
    status.nodes.iter().filter(|known| known.node.state == state).count()
}

/// Two of four buckets are unreachable during `outage`. Nothing may be given up or uploaded again.
async fn assert_survives(outage: impl AsyncFnOnce(&Home)) {
    let line = office_line();
    let (home, saved) = with_data(Home::with_buckets(4, &line).await).await;
    for machine in &mut home.cluster.borrow_mut().machines {
        machine.config.timing.store_poll = Some(Duration::from_secs(1));
    }
    for machine in &mut home.cluster.borrow_mut().machines {
        machine.config.timing.grace = GRACE;
        // A new leader would restart every grace period.
        (machine.config.raft.election_min_ms, machine.config.raft.election_max_ms) = (100_000, 101_000);
    }
    let story = async {
        [0, 1].into_iter().for_each(|store| home.unplug(store));
        outage(&home).await;
        assert_eq!(count(&home.status().await, NodeState::Down), 4);
        [0, 1].into_iter().for_each(|store| home.plug_in(store));
        sleep(2 * GRACE).await;
        let status = home.status().await;
        assert_eq!((count(&status, NodeState::Up), status.repair.rebuilt), (8, 0));
        home.restore(&saved).await;
    };
    home.keep_running(story).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_down_beyond_the_grace_period_loses_nothing() {
    assert_survives(async |_| sleep(OUTAGE).await).await;
}

/// Both clocks jump, and the link returns some time after the wake-up.
#[tokio::test(start_paused = true)]
async fn a_machine_that_sleeps_beyond_the_grace_period_loses_nothing() {
    assert_survives(async |home| {
        home.cluster.borrow().world.sleep_through(86_400_000);
        tokio::time::advance(OUTAGE).await;
        sleep(2 * GRACE).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_key_change_fails_with_the_cause_if_no_store_takes_its_export() {
    let home = Home::with_directories(3).await;
    let note = SlotNote { user: "me".into(), host: "home".into(), created_ms: 0 };
    let key = NewKey { secret: Secret::passphrase("second"), kdf: KdfParams::CHEAPEST, note };
    let added = home.command(async |agent| {
        (0..3).for_each(|store| home.unplug(store));
        agent.repository(0).add_key(&key).await
    });
    let error = added.await.unwrap_err();
    let Error::BelowFloor(why) = &error else { panic!("{error:?}") };
    assert!(why.contains("export is not in the stores") && why.contains("vanished"), "{why}");
}

/// A recovery would otherwise take the snapshot for that of a failed run.
#[tokio::test(start_paused = true)]
async fn a_job_has_not_succeeded_until_its_report_is_in_the_stores() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    let reported = home.command(async |agent| {
        let repository = agent.repository(0);
        let report = JobReport::Saved { run: [1; 16], snapshot: saved.snapshot.id.parse().unwrap() };
        let operator = repository.client().operator().unwrap();
        (0..3).for_each(|store| home.unplug(store));
        operator.report_job(repository.id(), &"home".parse().unwrap(), report).await
    });
    let error = reported.await.unwrap_err();
    assert!(matches!(&error, Error::BelowFloor(why) if why.contains("is not in the stores")), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_nodes_sleep_and_still_notice_a_lost_store() {
    let home = Home::with_directories(3).await;
    let events_in = async |time| {
        let before = home.cluster.borrow().world.digest().events;
        sleep(time).await;
        home.cluster.borrow().world.digest().events - before
    };
    let story = async {
        sleep(OUTAGE).await;
        let applied = home.status().await.applied;
        let asleep = events_in(OUTAGE).await;
        assert_eq!(home.status().await.applied, applied, "no node was suspected");
        assert_eq!(home.back_up().await.degraded_packs, 0);
        sleep(OUTAGE).await;
        home.unplug(2);
        let awake = events_in(OUTAGE).await;
        assert_eq!(count(&home.status().await, NodeState::Down), 2, "without a client's call");
        assert!(asleep * 2 < awake, "{asleep} events asleep, {awake} awake");
    };
    home.keep_running(story).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_change_on_full_disks_does_not_blame_the_network() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    let forgotten = home.command(async |agent| {
        home.cluster.borrow().machines.iter().for_each(|machine| machine.disk.set_capacity(100 << 20));
        agent.repository(0).forget(&[saved.snapshot.id.parse().unwrap()], false).await
    });
    let error = forgotten.await.unwrap_err();
    assert!(matches!(&error, Error::BelowFloor(why) if why.contains("free some space")), "{error:?}");
}
