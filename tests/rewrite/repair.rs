//! After a loss beyond the policy, whatever can still be read is saved.

use super::site::{Shards, Site};
use crate::harness::runner::failed;
use crate::harness::{noise, wait_for};
use std::fs;

/// Backs up, and returns the snapshot with its tree pack and its data pack.
fn back_up(site: &Site) -> (String, [Shards; 2]) {
    let before = site.packs();
    let id = site.back_up(&[]);
    let mut new =
        Vec::from_iter(site.packs().into_values().filter(|shards| !before.contains_key(&shards[&0].1.pack)));
    new.sort_by_key(|shards| shards[&0].1.pack_len);
    (id, new.try_into().unwrap())
}

/// Leaves one shard too few: all data shards but the first.
fn lose(shards: &Shards) {
    let lost =
        shards.values().filter(|(_, header)| !(1..header.scheme.k()).contains(&header.id.index.into()));
    lost.for_each(|(path, _)| fs::remove_file(path).unwrap());
}

#[test]
#[ignore = "slow"]
fn every_other_file_is_saved_and_the_check_passes() {
    let site = Site::start();
    let write = |dir: &str| {
        (0..20).for_each(|n| site.write(&format!("{dir}/{n:02}"), noise(format!("{dir}{n}"), 50_000)))
    };
    write("first");
    let (intact, _) = back_up(&site);
    write("second");
    let (lacks_data, [_, data]) = back_up(&site);
    write("third");
    let (_, [trees, _]) = back_up(&site);
    site.write("fourth", noise("fourth", 50_000));
    let (lacks_both, _) = back_up(&site);
    let before = [&intact, &lacks_data, &lacks_both].map(|id| site.contents(id));
    assert!(site.ok(&["repair", "snapshots", "--forget"]).contains("no snapshot is damaged"));

    lose(&data);
    trees.values().for_each(|(path, _)| fs::remove_file(path).unwrap());
    failed(site.up.run(&["check"]), 15, "farshore repair snapshots --forget");
    let ids = site.column("id", &[]);
    let planned = site.ok(&["repair", "snapshots", "--forget", "--dry-run"]);
    failed(
        site.up.run(&["rewrite", &lacks_data, "--forget", "--exclude", "first"]),
        1,
        "cannot be read in full",
    );
    assert_eq!(site.column("id", &[]), ids);

    site.ok(&["repair", "snapshots", &lacks_data]);
    let said = site.ok(&["repair", "snapshots", "--forget"]);
    let lost = |text: &str| {
        Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("lost: ")).map(String::from))
    };
    assert_eq!(lost(&said).len(), lost(&planned).len());
    assert!(said.contains("has nothing left to save") && said.contains("/source/third\n"), "{said}");
    let after = site.column("id", &[]);
    assert_eq!((after.len(), &after[0]), (3, &intact));
    for ((mut expected, original), repaired) in
        before.into_iter().zip([intact, lacks_data, lacks_both]).zip(after)
    {
        let is_listed = |path: &str| lost(&said).contains(&format!("{}:{path}", &original[..8]));
        expected.retain(|path, (_, bytes)| {
            bytes.is_none() || !(is_listed(path) || is_listed(path.rsplit_once('/').unwrap().0))
        });
        let code = if repaired == original { 0 } else { 3 };
        assert!(site.contents_with_code(&repaired, code) == expected, "{said}");
    }
    let saved =
        site.contents_with_code("latest", 3).into_keys().filter(|path| path.contains("/second/")).count();
    assert!((13..=15).contains(&saved), "three quarters of the pack are readable: {said}");
    wait_for("the check passes", || site.up.run(&["check", "--read-data"]).status.success());
    wait_for("the lost packs are gone", || {
        site.up.run(&["prune", "--erase", "--empty-trash"]).status.success()
    });
    site.up.wait_until_healthy();
}

#[test]
#[ignore = "slow"]
fn a_store_that_is_away_is_no_loss() {
    let site = Site::start();
    site.write("file", noise("file", 50_000));
    let (id, [_, data]) = back_up(&site);
    fs::rename(site.path("c"), site.path("unmounted")).unwrap();
    data.values()
        .filter(|(path, _)| path.starts_with(site.path("a")))
        .for_each(|(path, _)| fs::remove_file(path).unwrap());
    failed(site.up.run(&["repair", "snapshots", "--forget"]), 1, "stores in c/x do not answer");
    assert_eq!(site.column("id", &[]), [id]);
}
