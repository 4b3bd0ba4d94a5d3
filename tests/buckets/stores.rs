//! Stores as they really are: throttled, priced, moved, given twice, or inside the backed-up tree.
//! tests/buckets/stores.py uses real servers.

use crate::cluster::up::{bucket, from_stores};
use crate::harness::objects::{Object, Objects};
use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::s3::S3;
use crate::harness::up::Up;
use crate::harness::{WAIT, temp_dir, wait_for};
use axum::http::StatusCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

fn tree(work: &Path, name: &str, len: usize) -> PathBuf {
    let mut noise = vec![0; len];
    blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut noise);
    fs::create_dir_all(work.join(name)).unwrap();
    fs::write(work.join(name).join("noise"), noise).unwrap();
    work.join(name)
}

#[test]
fn restores_read_the_cheapest_stores_and_only_data_gets_the_class() {
    let work = temp_dir();
    let paid = S3::start();
    let free = S3::start();
    let work = work.path();
    let len = 20 << 20;
    // What "Create folder" leaves in a bucket.
    paid.contents().objects.insert("x/node1/".into(), vec![(0, Some("".into()))]);
    let a = bucket(work, "a/x", &paid) + "&class=standard_ia";
    let b = bucket(work, "b/x", &free) + "&egress_price=0";
    let stores = [&*a, &*b, "c/x=c"];
    let source = tree(work, "source", len);
    let up = Up::start(work, "shore", &stores);
    up.init();
    assert!(paid.contents().classes.keys().all(|key| key.contains("probe")), "exports and markers have none");
    passed(up.run(&["backup", "source"]));
    let contents = paid.contents();
    for (key, bytes) in contents.objects.iter().filter_map(|(key, all)| Some((key, all.last()?.1.as_ref()?)))
    {
        assert_eq!(
            contents.classes.get(key).map(String::as_str),
            (bytes.len() > 200_000).then_some("STANDARD_IA"),
            "{key}"
        );
    }
    drop(contents);

    for has_cluster in [true, false] {
        (paid.contents().bytes_sent, free.contents().bytes_sent) = (0, 0);
        assert_restores(&mut if has_cluster { up.command() } else { from_stores(work, &stores) }, &source);
        let [paid, free] = [&paid, &free].map(|server| server.contents().bytes_sent as f64 / len as f64);
        assert!(
            paid < 0.02 && paid + free <= 0.55,
            "paid {paid}, free {free}, with a cluster: {has_cluster}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn an_outage_of_503s_fails_no_backup() {
    back_up_during_503s(Duration::ZERO);
}

/// `object_store` counts its retries on the real clock.
#[test]
#[ignore = "takes half a minute: .ci/long slow"]
fn ci_long_thirty_seconds_of_503_fail_no_backup() {
    back_up_during_503s(Duration::from_secs(30));
}

/// The outage lasts until each backup has met it, and at least for this long.
fn back_up_during_503s(outage_min: Duration) {
    let work = temp_dir();
    let store = S3::start();
    let source = Objects::start();
    let work = work.path();
    let up = Up::start(work, "shore", &[&bucket(work, "a/x", &store), "--set", "timing.store_poll=1s"]);
    passed(up.run(&["init"]));
    let files = tree(work, "source", 4 << 20);
    source
        .bucket()
        .objects
        .extend((0..20).map(|number| (format!("k{number}"), Object::of(format!("{number}")))));
    // Exit code 14: a node may not be marked as up again yet.
    let saved = |output: Output| assert!(matches!(output.status.code(), Some(0 | 14)), "{output:?}");
    let began = Instant::now();
    store.contents().fails_with = Some(StatusCode::SERVICE_UNAVAILABLE);
    source.bucket().is_throttled = true;
    let log = work.join("backup.log");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            saved(up.command().envs(source.variables()).args(["backup", "s3://b"]).output().unwrap())
        });
        wait_for("the source has refused a read", || {
            source.bucket().requests.iter().any(|(_, key)| key.starts_with('k'))
        });
        up.until("the nodes count as down", |status| {
            status["nodes"].as_array().unwrap().iter().any(|node| node["state"] == "down")
        });
        let stdout = fs::File::create(&log).unwrap();
        let args = ["backup", "source", "--json", "--progress-fps=10"];
        let mut backup = up.command();
        scope.spawn(move || saved(backup.args(args).stdout(stdout).output().unwrap()));
        wait_for("the second backup has only its uploads left", || {
            fs::read_to_string(&log).unwrap().contains(r#""percent_done":1.0"#)
        });
        std::thread::sleep(outage_min.saturating_sub(began.elapsed()));
        store.contents().fails_with = None;
        source.bucket().is_throttled = false;
    });
    assert_eq!(passed(up.run(&["ls", "--path", "s3://b", "latest"])).matches("/s3/b/k").count(), 20);
    saved(up.run(&["backup", "source"]));
    assert_restores(&mut up.command(), &files);
}

#[test]
#[ignore = "slow"]
fn stores_on_one_disk_are_named_left_out_of_backups_and_can_move() {
    let work = temp_dir();
    let work = work.path();
    tree(work, "home/a/mine", 1_000);
    std::os::unix::fs::symlink("home", work.join("link")).unwrap();
    let up = Up::start(work, "home/shore", &["a/x=link/a", "b/x=b"]);
    up.init();
    let shared = "a/x, b/x are on one file system";
    failed(up.run(&["cluster", "status", "--wait", WAIT]), 0, shared);
    assert!(up.log().contains(shared) && passed(up.run(&["doctor"])).contains(shared));

    let copy =
        "for node in node1 node2; do install -D b/$node/shards/here unfinished/$node/shards/here; done";
    passed(Command::new("sh").args(["-c", copy]).current_dir(work).output().unwrap());
    fs::copy(up.dir.join("profile.toml"), work.join("copy.toml")).unwrap();
    failed(up.run(&["--profile", "copy.toml", "backup", "home", "--as", "/h"]), 0, "leaving out");
    let saved = passed(up.run(&["ls", "latest"]));
    assert!(
        saved.contains("/h/a/mine/noise") && !saved.contains("shards") && !saved.contains("shore/"),
        "{saved}"
    );
    let restore = ["restore", "latest:/h", "--target", "home", "--delete"];
    let state = fs::read(up.dir.join("up.toml")).unwrap();
    fs::write(up.dir.join("up.toml"), "typo").unwrap();
    passed(up.run(&restore));
    fs::write(up.dir.join("up.toml"), state).unwrap();
    passed(from_stores(work, &["home/a"]).args(restore).output().unwrap());
    assert!(work.join("home/a/node1/shards/here").exists() && up.dir.join("up.toml").exists());
    up.stop();

    failed(
        bare(work).args(["up", "--dir", "home/shore", "b/x=unfinished"]).output().unwrap(),
        1,
        "finish the copy",
    );
    fs::rename(work.join("b"), work.join("moved")).unwrap();
    for wrong in ["b/x=typo", "a/x=moved"] {
        failed(bare(work).args(["up", "--dir", "home/shore", wrong]).output().unwrap(), 1, "has not moved");
    }
    let up = Up::start(work, "home/shore", &["b/x=moved"]);
    up.wait_until_healthy();
    assert!(up.log().contains("has moved") && !work.join("b").exists());
}

#[test]
fn a_place_is_used_once_and_keeps_its_keys() {
    let work = temp_dir();
    let server = S3::start();
    let work = work.path();
    let set_up = |stores: &[&str], variables: &[(&str, &str)]| {
        let mut command = bare(work);
        command.env("AWS_EC2_METADATA_DISABLED", "true").envs(variables.iter().copied());
        command.args(["up", "--dir", "shore", "--systemd-unit", "unit"]).args(stores).output().unwrap()
    };
    let keys = |id| [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", "secret")];
    let store = format!("a/x=s3:{}/shards/x", server.url);
    let alias = store.replace("a/x", "b/x").replace("127.0.0.1", "localhost");
    std::os::unix::fs::symlink(".", work.join("link")).unwrap();
    for twice in [[&*store, &*alias], ["a/x=d", "b/x=link/d"]] {
        failed(set_up(&twice, &keys("first")), 1, "overlaps the store of");
    }
    failed(set_up(&["a/x=sftp:nas:/x"], &[("PATH", "/nonexistent")]), 1, "ssh is not installed");
    failed(set_up(&["a/x=rclone:nas:x"], &[("PATH", "/nonexistent")]), 1, "rclone is not installed");

    let has_key = |id: &str| fs::read_to_string(work.join("shore/up.toml")).unwrap().contains(id);
    passed(set_up(&[&store], &keys("first")));
    passed(set_up(&[&store], &[("AWS_REGION", "eu")]));
    failed(set_up(&[&store], &keys("unknown")), 0, "keeps its saved keys");
    assert!(has_key("first"));
    failed(set_up(&[&store], &[&keys("second")[..], &[("AWS_SESSION_TOKEN", "t")]].concat()), 0, "expires");
    assert!(has_key("second") && !has_key("first"));

    // An earlier release made this directory of an address.
    passed(set_up(&["c/x=./s3:host/bucket"], &[]));
    failed(set_up(&["c/x=s3:host/bucket"], &[]), 0, "is the local directory");
}
