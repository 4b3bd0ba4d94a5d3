//! The cost estimate agrees with the requests and bytes that reach a real S3 server.

use crate::harness::proxy::Proxy;
use crate::harness::stores::Stores;
use crate::harness::temp_dir;
use farshore_install::cost::{REMOTE_TIMING, Store, Traffic, Usage, estimate};
use std::thread::sleep;
use std::time::{Duration, Instant};

const BACKUP_BYTES: usize = 240 << 20;
const EXPORT_EVERY: Duration = Duration::from_secs(10);

/// Counts the traffic of one store while `run` runs. Also returns the hours that took.
fn measure(link: &Proxy, run: impl FnOnce()) -> (Traffic, f64) {
    link.take();
    let began = Instant::now();
    run();
    let (requests, reply_bytes) = link.take();
    let mut counted = Traffic { downloaded: reply_bytes as f64, ..Traffic::default() };
    for request in requests {
        counted.uploaded += request.body_bytes as f64;
        match request.method.as_str() {
            "DELETE" => counted.deletes += 1.0,
            "GET" | "HEAD" if !request.path.contains("list-type") => counted.reads += 1.0,
            _ => counted.writes += 1.0,
        }
    }
    (counted, began.elapsed().as_secs_f64() / 3_600.0)
}

/// Requests must agree within a quarter, and bytes within 2 %. The slack is for periods that the
/// measurement cuts, and for headers.
fn assert_agrees(what: &str, counted: Traffic, estimated: Traffic) {
    eprintln!("{what}:\n  counted   {counted:.0?}\n  estimated {estimated:.0?}");
    let is_near = |of: fn(Traffic) -> f64, share: f64, slack: f64| {
        (of(counted) - of(estimated)).abs() <= of(estimated) * share + slack
    };
    assert!(is_near(|t| t.writes, 0.25, 2.0) && is_near(|t| t.reads, 0.25, 6.0), "{what}: requests");
    assert!(is_near(|t| t.deletes, 0.25, 2.0), "{what}: deletions");
    assert!(is_near(|t| t.uploaded, 0.02, 2e5) && is_near(|t| t.downloaded, 0.02, 2e5), "{what}: bytes");
}

#[test]
#[ignore = "needs a server: tests/buckets/garage"]
fn ci_long_idle_hours_a_backup_and_a_scrub_cost_what_was_estimated() {
    let servers =
        std::env::var("FARSHORE_TEST_BUCKETS").expect("tests/buckets/garage starts a server and runs this");
    let (bucket, server) = servers.split_whitespace().next().unwrap().split_once('=').unwrap();
    let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"];
    let values = names.map(|name| std::env::var(name).unwrap());
    let vars: Vec<_> = names.into_iter().zip(values.iter().map(String::as_str)).collect();
    // An hour of polling takes 12 seconds.
    let timing = REMOTE_TIMING.replace("\"15m\"", "\"3s\"").replace("\"5m\"", "\"10s\"")
        + "heartbeat = \"200ms\"\nmaintain_every = \"200ms\"\n";
    let work = temp_dir();
    let bucket = format!("{bucket}/costs-{}", std::process::id());
    let stores = Stores::start(work.path(), server, &bucket, &timing, &vars);
    let link = &stores.links[0];
    sleep(EXPORT_EVERY * 2);

    let idle = measure(link, || sleep(Duration::from_secs(36)));
    let mut duration = Duration::ZERO;
    let backup = measure(link, || {
        let began = Instant::now();
        stores.back_up("night", BACKUP_BYTES, 0);
        duration = began.elapsed();
        sleep(EXPORT_EVERY * 3 / 2);
    });
    let scrub = measure(link, || drop(stores.cluster.ok(&["cluster", "scrub", "--wait"])));

    let store = |label: &str| Store { label: label.parse().unwrap(), bucket: None, nodes: 2 };
    let usage =
        Usage { stored: BACKUP_BYTES as u64, backup: BACKUP_BYTES as u64, duration, ..Usage::default() };
    let estimate = estimate(&["aws/eu", "gcp/eu", "home/nas"].map(store), &timing, usage).unwrap();
    let counts = estimate.stores[0].counts;
    assert_agrees("idle", idle.0, counts.idle_hour * idle.1);
    assert_agrees("backup", backup.0, counts.backup + counts.idle_hour * backup.1);
    // A scrub on request also reads the exports, which the background scrub never finds due.
    let scrubbed = scrub.0;
    let estimated = counts.scrub + counts.idle_hour * scrub.1;
    eprintln!("scrub:\n  counted   {scrubbed:.0?}\n  estimated {estimated:.0?}");
    assert!((scrubbed.downloaded / estimated.downloaded - 1.0).abs() < 0.02);
}
