//! All nodes run on one machine, and its link, one of its stores or the machine itself is away for
//! a while. No shard may be declared lost or uploaded twice.

use crate::harness::s3::S3;
use crate::harness::stores::{NAMES, Stores};
use crate::harness::{bad_machine, wait_for};
use farshore::cost::REMOTE_TIMING;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const BYTES: usize = 2 << 20;
/// The exit code of a backup that is saved but degraded.
const DEGRADED: i32 = 14;

const SHORT_GRACE: &str = r#"[timing]
wait_for_export = true
heartbeat = "250ms"
suspect_after = "2s"
down_after = "3s"
grace = "8s"
store_poll = "1s"
# A new leader would restart every grace period, so the leader must outlast an outage.
[raft]
election_min = "25s"
election_max = "26s"
"#;
/// Longer than `down_after` and `grace` together.
const OUTAGE: Duration = Duration::from_secs(13);

/// The headers of the shards that the nodes with this initial keep in the bucket.
fn shards(s3: &S3, initial: char) -> Vec<ShardHeader> {
    let contents = s3.contents();
    let own = contents.objects.iter().filter(|(key, _)| key.starts_with(&format!("x/{initial}")));
    let files = own.filter(|(key, _)| key.ends_with(".shard")).filter_map(|(_, all)| all.last()?.1.as_ref());
    files.map(|file| ShardHeader::decode(&file[..SHARD_HEADER_BYTES]).unwrap()).collect()
}

/// The names of the shards of packs that were requested with `method` since the last call.
fn moved(stores: &Stores, s3: &S3, method: &str) -> Vec<String> {
    let stored = shards(s3, 'a').into_iter().chain(shards(s3, 'g'));
    let of_packs: BTreeSet<_> =
        stored.filter(|shard| shard.repo != EXPORT_REPO).map(|s| s.id.to_string()).collect();
    let requests = stores.links.iter().flat_map(|link| link.take().0).filter(|r| r.method == method);
    let names = requests.filter_map(|r| Some(r.path.rsplit_once('/')?.1.strip_suffix(".shard")?.to_owned()));
    names.filter(|name| of_packs.contains(name)).collect()
}

fn assert_none_was_lost(work: &Path) {
    let log = |name| fs::read_to_string(work.join(format!("cluster/{name}.log"))).unwrap();
    let logs = NAMES.map(log).concat();
    assert!(logs.contains("to: Down") && !logs.contains("to: Lost"), "{logs}");
}

/// Backs up, runs `outage`, which ends with the link down, and expects a quiet recovery.
fn assert_survives(work: &Path, vars: &[(&str, &str)], outage: impl FnOnce(&Stores)) {
    let s3 = S3::start();
    let stores = Stores::start(work, &s3.url, "s3://shards/x", SHORT_GRACE, &[&KEYS, vars].concat());
    let source = stores.back_up("first", BYTES, 0);
    assert!(!moved(&stores, &s3, "PUT").is_empty());
    outage(&stores);
    set_link_down(&stores, false);
    stores.wait_for_nodes(6, "up");
    stores.cluster.restores(&source);
    assert_none_was_lost(work);
    assert_eq!(moved(&stores, &s3, "PUT"), [""; 0]);
}

fn set_link_down(stores: &Stores, is_down: bool) {
    stores.links.iter().for_each(|link| link.set_down(is_down));
}

#[test]
fn a_link_that_is_down_beyond_the_grace_period_loses_nothing() {
    assert_survives(tempfile::tempdir().unwrap().path(), &[], |stores| {
        set_link_down(stores, true);
        stores.wait_for_nodes(4, "down");
        sleep(OUTAGE);
    });
}

/// The wall clock jumps by a day, and the link returns some time after the wake-up.
#[test]
fn a_machine_that_sleeps_beyond_the_grace_period_loses_nothing() {
    let work = tempfile::tempdir().unwrap();
    let (library, woken) = (bad_machine(work.path()), work.path().join("woken"));
    let clock =
        [("LD_PRELOAD", &*library), ("BAD_CLOCK_S", "86400"), ("BAD_CLOCK_IF", woken.to_str().unwrap())];
    assert_survives(work.path(), &clock, |stores| {
        stores.cluster.signal_all(Signal::STOP);
        set_link_down(stores, true);
        fs::write(&woken, "").unwrap();
        sleep(OUTAGE);
        stores.cluster.signal_all(Signal::CONT);
        stores.wait_for_nodes(4, "down");
    });
}

#[test]
fn a_backup_without_one_store_is_exported_and_only_its_shards_move_later() {
    let (work, s3) = (tempfile::tempdir().unwrap(), S3::start());
    // No export and no check of a bucket is due by the clock.
    let timing = REMOTE_TIMING.replace("\"5m\"", "\"1h\"");
    let mut stores = Stores::start(work.path(), &s3.url, "s3://shards/x", &timing, &KEYS);
    stores.back_up("first", BYTES, 0);
    let before: BTreeSet<_> = shards(&s3, 'g').iter().map(|shard| shard.id.stripe).collect();

    stores.links[0].set_down(true);
    let source = stores.back_up("second", BYTES, DEGRADED);
    let new: Vec<_> =
        shards(&s3, 'g').into_iter().filter(|shard| !before.contains(&shard.id.stripe)).collect();
    let is_readable =
        |of: &ShardHeader| new.iter().filter(|s| s.id.stripe == of.id.stripe).count() >= of.scheme.k();
    assert!(new.iter().any(|shard| shard.repo == EXPORT_REPO && is_readable(shard)), "{new:?}");
    stores.wait_for_nodes(2, "down");

    moved(&stores, &s3, "PUT");
    stores.links[0].set_down(false);
    stores.wait_for_nodes(6, "up");
    let packs: BTreeSet<_> = new.iter().filter(|s| s.repo != EXPORT_REPO).map(|s| s.id.stripe).collect();
    let returned = || shards(&s3, 'a').iter().filter(|shard| packs.contains(&shard.id.stripe)).count();
    wait_for("the store has its two shards of each pack", || returned() == 2 * packs.len());
    stores.cluster.ok(&["cluster", "status", "--wait", "60s"]);
    let uploaded = moved(&stores, &s3, "PUT");
    let is_new = |name: &String| packs.iter().any(|stripe| name.starts_with(&stripe.to_string()));
    assert!(!uploaded.is_empty() && uploaded.iter().all(is_new), "{uploaded:?}");

    // A restart does not make the scrub read the shards again.
    stores.cluster.kill(&NAMES);
    stores.start_nodes(&KEYS);
    sleep(Duration::from_secs(2));
    // The packs that moved are verified before their old copies are deleted.
    let read = moved(&stores, &s3, "GET");
    assert!(read.iter().all(is_new), "{read:?}");
    stores.cluster.restores(&source);
}

#[test]
fn a_key_change_fails_with_the_cause_if_no_store_takes_its_export() {
    let (work, s3) = (tempfile::tempdir().unwrap(), S3::start());
    let stores = Stores::start(work.path(), &s3.url, "s3://shards/x", SHORT_GRACE, &KEYS);
    set_link_down(&stores, true);
    for name in ["h1", "h2"] {
        fs::remove_file(stores.cluster.config(name).with_file_name("data/shards/here")).unwrap();
    }
    stores.wait_for_nodes(6, "down");
    let output = stores.cluster.command().args(["key", "add", "--recovery"]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(13), "{said}");
    assert!(said.contains("export is not in the stores"), "{said}");
    assert!(said.contains("bucket") || said.contains("vanished"), "{said}");
}
