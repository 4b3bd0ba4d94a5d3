//! Everything that the nodes' keys allow is done to the buckets, and the runbook undoes it.

use super::site::{Site, purge, snapshot_ids, wait_for_status};
use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::up::Up;
use crate::harness::{noise, tree_differences, wait_for};
use std::fs;
use std::process::Command;

#[test]
#[ignore = "slow"]
fn the_runbook_recovers_from_an_attacker_with_the_keys() {
    attack_and_recover(&Site::on_mocks());
}

#[test]
#[ignore = "needs a server: .ci/long stores"]
fn ci_long_the_runbook_recovers_on_a_real_server() {
    attack_and_recover(&Site::on_server("attack"));
}

fn attack_and_recover(site: &Site) {
    let up = site.up("shore", 2, &[]);
    up.init();
    site.back_up(&up, "first", 300_000);
    site.back_up(&up, "second", 300_000);
    site.outlive_present_locks();
    site.wait_until_locked();
    wait_for_status(&up, "protected until");
    let snapshots = snapshot_ids(&mut up.command());
    let saved_at = site.checkpoint();

    purge(&up);
    // The timeline shows only what has reached the buckets.
    wait_for("the export of the purge", || {
        site.offline(&["snapshots", "--json"]).output().unwrap().stdout.trim_ascii() == b"[]"
    });
    drop(up);
    (0..2).for_each(|at| destroy(site, at));
    failed(site.offline(&["snapshots"]).output().unwrap(), 13, "has older versions");
    plant_cluster(site);
    let at_root = format!("shards/00/{}-0.shard", "00".repeat(16));
    // Servers on a file system cannot hold the second key.
    for name in [at_root.as_str(), "node1/shards/ab//note"].iter().take(1 + site.mocks.len()) {
        (0..2).for_each(|at| site.runtime.block_on(site.client(at).put(name, "junk".into())).unwrap());
    }
    ["shore", "nas"].iter().for_each(|dir| fs::remove_dir_all(site.work().join(dir)).unwrap());

    assert_restores(&mut site.offline(&["--as-of", &saved_at]), &site.source());
    failed(
        site.offline(&["--as-of=2020-01-01", "snapshots"]).output().unwrap(),
        13,
        "no catalogue of that time",
    );
    failed(site.offline(&["--as-of=2999-01-01", "snapshots"]).output().unwrap(), 1, "in the future");

    let (up, mut again) = follow_runbook(site);
    let restored = site.work().join("back").join(site.source().strip_prefix("/").unwrap());
    assert_eq!(tree_differences(&site.source(), &restored), "");
    wait_for_status(&up, "protected until");
    let recovered = snapshot_ids(&mut up.command());
    assert_eq!((recovered.len(), &recovered[..2]), (3, &snapshots[..]));
    up.stop();
    // The attacker's catalogue stays hidden, and the command can be repeated.
    assert_eq!(snapshot_ids(&mut site.offline(&[])), recovered);
    assert_eq!(snapshot_ids(&mut site.offline(&["--as-of", &site.checkpoint()])), recovered);
    // On a real server, that time may be more than a period ago by now.
    if !site.mocks.is_empty() {
        let stores = [0, 1].map(|at| format!("p{at}/eu={}", site.locked(at)));
        let second = bare(site.work())
            .args(["setup", "--dir=lost", "--recover", "--as-of", &saved_at])
            .args(stores)
            .output();
        failed(second.unwrap(), 1, "rolled back before");
    }
    passed(again.output().unwrap());
    assert_eq!(snapshot_ids(&mut Up::start(site.work(), DEFAULT_DIR, &[]).command()), recovered);
}

const DEFAULT_DIR: &str = ".local/share/farshore/cluster";

/// Overwrites every key, and deletes every older version that the server lets go.
fn destroy(site: &Site, at: usize) {
    let bucket = site.client(at);
    let names = site.versions(at);
    site.runtime.block_on(async {
        for (number, (name, versions)) in names.iter().enumerate() {
            bucket.put(name, noise(name, versions[0].size.unwrap_or(0) as usize).into()).await.unwrap();
            for version in versions {
                bucket.delete(name, &version.id).await.unwrap();
            }
            if number % 2 == 0 {
                bucket.hide(name).await.unwrap();
            }
        }
    });
}

/// Copies the stores of a new cluster, with a repository of the same name, over the buckets.
fn plant_cluster(site: &Site) {
    let other = Up::start(site.work(), "other", &["a/x=./planted0", "b/x=./planted1"]);
    other.init();
    other.stop();
    for at in 0..2 {
        let bucket = site.client(at);
        let dir = site.work().join(format!("planted{at}"));
        for name in
            passed(Command::new("find").arg(&dir).args(["-type", "f", "-printf", "%P\n"]).output().unwrap())
                .lines()
        {
            site.runtime.block_on(bucket.put(name, fs::read(dir.join(name)).unwrap().into())).unwrap();
        }
    }
}

/// Runs the tagged blocks, with the first time of the timeline. Also returns the command of the recovery.
fn follow_runbook(site: &Site) -> (Up, Command) {
    let shell = |block: &str, when: &str| {
        let mut shell = Command::new("bash");
        let like = bare(site.work());
        shell
            .env_clear()
            .envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .current_dir(site.work());
        let typed = block.replace("/srv/", "./").replace("/mnt/", "./").replace("/home", "source");
        shell.args(["-ec", &typed.replace("farshore ", concat!(env!("CARGO_BIN_EXE_farshore"), " "))]);
        shell.envs([("A", site.locked(0)), ("B", site.locked(1)), ("WHEN", when.into())]);
        shell
    };
    let page = include_str!("../../docs/one-machine/ransomware.md");
    let blocks: Vec<&str> =
        page.split("```sh anywhere").skip(1).map(|rest| rest.split("```").next().unwrap()).collect();
    let [timeline, restore, recover, back_up] = blocks[..] else { panic!("{blocks:?}") };

    let events = passed(shell(timeline, "").output().unwrap());
    eprintln!("{events}");
    let (when, first) = events.lines().nth(1).unwrap().split_once("  ").unwrap();
    assert_eq!(first.trim(), "2 snapshots removed, 0 left");
    assert!(events.contains("stored files overwritten") && events.contains("another cluster"));
    passed(shell(restore, when).output().unwrap());
    eprintln!("{}", passed(shell(recover, when).output().unwrap()));
    let up = Up::start(site.work(), DEFAULT_DIR, &[]);
    passed(shell(back_up, when).output().unwrap());
    (up, shell(recover, when))
}

/// A recovery by the attacker writes a catalogue of a later era, also into the directory. One bucket is
/// then encrypted on the server.
#[test]
#[ignore = "slow"]
fn a_later_era_is_rolled_back_in_buckets_without_locks_and_in_a_directory() {
    let site = Site::on_mocks();
    site.mocks.iter().for_each(|mock| mock.contents().refuses_to_delete_versions = true);
    let up = site.up("shore", 0, &[]);
    up.init();
    site.back_up(&up, "file", 300_000);
    let snapshots = snapshot_ids(&mut up.command());
    up.stop();
    let as_of = format!("--as-of={}", site.checkpoint());
    let attacker = site.up("attacker", 0, &["--recover"]);
    purge(&attacker);
    site.back_up(&attacker, "ransom note", 100);
    let planted = snapshot_ids(&mut attacker.command());
    let later = format!("--as-of={}", site.checkpoint());
    fs::remove_file(site.source().join("ransom note")).unwrap();
    assert_eq!(snapshot_ids(&mut site.offline(&["--store=nas", &as_of])), snapshots);
    failed(
        bare(site.work()).args(["--store=nas", &as_of, "snapshots"]).output().unwrap(),
        1,
        "with versions",
    );

    for (key, _) in site.versions(0).iter().filter(|(_, all)| all.last().unwrap().size.is_some()) {
        site.runtime.block_on(site.client(0).put(key, noise(key, 300).into())).unwrap();
        let contents = &mut *site.mocks[0].contents();
        contents.locks.unreadable.push(contents.objects[&format!("x0/{key}")].last().unwrap().0);
    }
    let up = site.up("new", 0, &["--recover", &as_of]);
    drop(attacker);
    assert_eq!(snapshot_ids(&mut up.command()), snapshots);
    assert_restores(&mut up.command(), &site.source());
    assert_eq!(snapshot_ids(&mut site.offline(&["--store=nas"])), snapshots);
    assert_eq!(snapshot_ids(&mut site.offline(&[&later])), planted, "a rollback destroys nothing");

    // Junk and markers from before the time hide nothing either.
    up.stop();
    (0..2).for_each(|at| destroy(&site, at));
    assert_restores(&mut site.offline(&["--as-of", &site.checkpoint()]), &site.source());
}
