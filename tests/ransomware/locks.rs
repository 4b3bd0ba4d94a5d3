//! Setting, extending and ending locks.

use super::site::{Site, purge, wait_for_status};
use crate::harness::proxy::Proxy;
use crate::harness::runner::{bare, failed};
use crate::harness::s3::locks::Flaw;
use crate::harness::up::Up;
use crate::harness::{noise, poll, wait_for};
use farshore_install::cost::{REMOTE_TIMING, Store, Usage, estimate};
use jiff::SignedDuration;
use std::thread::sleep;

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// No shard of an export or a tree is this large.
const DATA_SHARD_BYTES_MIN: u64 = 70_000;

#[test]
#[ignore = "slow"]
fn a_bucket_that_does_not_enforce_locks_is_refused() {
    let site = Site::on_mocks();
    let refused = |says| {
        failed(
            bare(site.work())
                .args(["up", "--dir=shore", &format!("a/x={}", site.locked(0))])
                .output()
                .unwrap(),
            1,
            says,
        );
        assert!(!site.work().join("shore").exists() && site.versions(0).is_empty());
    };
    for (flaw, says) in [
        (Flaw::IgnoresHeaders, "ignores the lock"),
        (Flaw::Shortens, "be shortened"),
        (Flaw::Deletes, "deletes a locked version"),
        (Flaw::Redates, "changes a version's time"),
    ] {
        site.mocks[0].contents().locks.flaw = Some(flaw);
        refused(says);
    }
    site.mocks[0].contents().locks.clock.advance(DAY * 3_000);
    refused("correct the wrong one");
}

#[test]
#[ignore = "slow"]
fn a_local_clock_that_is_years_ahead_makes_no_lock_longer() {
    let site = Site::on_mocks();
    site.mocks[0].contents().locks.clock.advance(DAY * -3_000);
    let up =
        Up::start(site.work(), "shore", &[&format!("a/x={}&lock=30d&storage_price=0.02", site.store(0))]);
    wait_for_status(&up, "protected until");
    wait_for("a shard is stored", || site.mocks[0].contents().versions(".shard") > 0);
    let locks = &site.mocks[0].contents().locks;
    let longest = locks.until.values().max().unwrap().duration_since(locks.clock.now());
    assert!(DAY * 30 < longest && longest <= DAY * 41 && up.log().contains("LOCKING"), "{longest}");
}

#[test]
#[ignore = "slow"]
fn existing_data_is_locked_while_it_is_needed_and_no_longer() {
    let site = Site::on_mocks();
    let up = site.up("shore", 1, &[]);
    up.init();
    site.back_up(&up, "file", 300_000);
    wait_for_status(&up, "LOCK_TOO_FEW");
    up.stop();
    let up = site.up("shore", 2, &[]);
    wait_for_status(&up, "protected until");
    let (name, id, size) = data_versions(&site, 1).remove(0);
    wait_for("the shard is locked", || site.mocks[1].contents().locks.holds(id.parse().unwrap()));

    site.mocks[1].contents().locks.flaw = Some(Flaw::DeniesRetention);
    site.advance(site.period / 2);
    wait_for_status(&up, "LOCK_EXPIRING");
    site.outlive_present_locks();
    wait_for_status(&up, "NOT protected");
    site.mocks[1].contents().locks.flaw = None;

    // Junk of the right length hides too many shards for a repair, and the attacker waits.
    let mut hidden = data_versions(&site, 0).into_iter().map(|shard| (0, shard)).collect::<Vec<_>>();
    hidden.push((1, (name, id, size)));
    for (at, (name, _, size)) in &hidden {
        site.runtime.block_on(site.client(*at).put(name, noise("junk", *size as usize).into())).unwrap();
    }
    // A good copy does not replace its original either.
    let copied = data_versions(&site, 1).pop().unwrap();
    site.runtime.block_on(site.client(1).copy(&copied.0, &site.versions(1)[&copied.0][0])).unwrap();
    hidden.push((1, copied));
    wait_for_status(&up, "DATA_UNREADABLE");
    site.outlive_present_locks();
    for (at, (_, id, _)) in &hidden {
        wait_for("the original is locked", || site.mocks[*at].contents().locks.holds(id.parse().unwrap()));
    }

    purge(&up);
    wait_until_garbage_is_gone(&site);
}

#[test]
#[ignore = "slow"]
fn garbage_whose_lock_is_too_short_gets_the_whole_period() {
    let site = Site::on_mocks();
    site.mocks[0].contents().refuses_to_delete_versions = true;
    let up = site.up("shore", 0, &[]);
    up.init();
    site.back_up(&up, "file", 300_000);
    let (name, id, _) = data_versions(&site, 0).remove(0);
    purge(&up);
    wait_for("the shard has a marker", || site.versions(0)[&name].len() > 1);
    up.stop();
    let _up = Up::start(site.work(), "shore", &[&format!("aws/eu={}&lock=30d", site.store(0))]);
    wait_for("it is locked", || site.mocks[0].contents().locks.holds(id.parse().unwrap()));
}

/// The name, version id and size of each version of a data shard.
fn data_versions(site: &Site, at: usize) -> Vec<(String, String, u64)> {
    let names = site.versions(at).into_iter();
    let all = names.flat_map(|(name, all)| {
        all.into_iter().map(move |one| (name.clone(), one.id, one.size.unwrap_or(0)))
    });
    all.filter(|(.., size)| *size >= DATA_SHARD_BYTES_MIN).collect()
}

/// The buckets have no data, no old version and no marker.
fn wait_until_garbage_is_gone(site: &Site) {
    for at in 0..2 {
        poll(|| {
            site.advance(site.period / 3);
            let mut left = site.versions(at);
            // A rollback reads the earlier settings.
            left.remove("FARSHORE-README.txt");
            left.retain(|name, _| !farshore_client::files::own::RESCUE_FILES.contains(&name.as_str()));
            left.retain(|_, all| {
                all.len() > 1 || all[0].size.is_none_or(|size| size >= DATA_SHARD_BYTES_MIN)
            });
            left.is_empty().then_some(()).ok_or(format!("garbage stays in bucket {at}: {:?}", left.keys()))
        });
    }
}

#[test]
#[ignore = "needs a server: .ci/long stores"]
fn ci_long_locks_cost_what_was_estimated_on_a_real_server() {
    const BYTES: usize = 480 << 20;
    let mut site = Site::on_server("costs");
    let link = Proxy::start(&site.buckets[0].1);
    site.buckets[0].1.clone_from(&link.url);
    let up = site.up("shore", 1, &[]);
    up.init();
    site.back_up(&up, "file", BYTES);
    up.stop();
    let up = site.up("shore", 2, &[]);
    wait_for_status(&up, "protected until");

    link.take();
    sleep(2 * site.period);
    let requests = link.take().0;
    let count = |query: &str| requests.iter().filter(|request| request.path.contains(query)).count();
    let store = |label: &str| Store { label: label.parse().unwrap(), bucket: None, nodes: 2 };
    let usage = Usage { stored: BYTES as u64, backup: 0, ..Usage::default() };
    let estimate = estimate(&["a/x", "b/x", "c/x"].map(store), REMOTE_TIMING, usage).unwrap();
    let monthly = estimate.with_locks(["60s".to_owned().try_into().ok()]).stores[0].lock_traffic.writes;
    let estimated = monthly * 2.0 * site.period.as_secs_f64() / (30.44 * 86_400.0);
    eprintln!(
        "{} requests, {} extensions and {} listings; estimated {estimated:.0}",
        requests.len(),
        count("retention"),
        count("versions")
    );
    assert!((requests.len() as f64 / estimated - 1.0).abs() < 0.25);

    purge(&up);
    sleep(site.period / 2);
    assert!(data_versions(&site, 0).len() >= 30, "it is still locked");
    sleep(site.period);
    wait_until_garbage_is_gone(&site);
}
