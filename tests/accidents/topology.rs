//! Stores are added, replaced and removed, and default policies follow.

use crate::harness::runner::{assert_restores, bare, passed};
use crate::harness::up::Up;
use crate::harness::{WAIT, json_line, temp_dir, wait_for};
use std::fs;
use std::path::{Path, PathBuf};

/// Starts a cluster on store A, with a default repository.
fn one_store(work: &Path) -> Up {
    let up = Up::start(work, "up", &["a/x=A", "--set", "timing.collect_every=2s"]);
    passed(up.run(&["init"]));
    up
}

/// Adds a file to the tree and backs it up, so that the snapshot needs old and new packs.
fn back_up(up: &Up, work: &Path, name: &str) -> PathBuf {
    let tree = work.join("tree");
    fs::create_dir_all(&tree).unwrap();
    fs::write(tree.join(name), name.repeat(100_000)).unwrap();
    passed(up.run(&["backup", tree.to_str().unwrap()]));
    tree
}

/// Waits until every pack is re-encoded. Returns the policy and its scheme.
fn settled_policy(up: &Up, repo: &str) -> String {
    let output =
        up.command().env("FARSHORE_REPOSITORY", repo).args(["policy", "--wait", WAIT, "--json"]).output();
    let policy = json_line(&passed(output.unwrap()), "policy");
    format!("{} {}+{}", policy["survive"].as_str().unwrap(), policy["scheme"]["k"], policy["scheme"]["m"])
}

/// Restores from the exports and shards in these stores alone.
fn assert_enough(work: &Path, stores: &[&str], tree: &Path) {
    assert_restores(bare(work).args(stores.iter().flat_map(|store| ["--store", store])), tree);
}

#[test]
#[ignore = "slow"]
fn old_and_new_data_spread_over_added_stores_and_a_chosen_policy_stays() {
    let work = temp_dir();
    let work = work.path();
    let up = one_store(work);
    passed(
        up.command()
            .env("FARSHORE_REPOSITORY", "own")
            .args(["init", "--survive", "1 node"])
            .output()
            .unwrap(),
    );
    let tree = back_up(&up, work, "old");
    up.stop();

    let up = Up::start(work, "up", &["b/x=B"]);
    assert_eq!(settled_policy(&up, "main"), "1 provider 2+2");
    // No backup follows, and the machine is lost.
    let is_exported = || bare(work).args(["--store", "B", "ls", "latest"]).output().unwrap().status.success();
    wait_for("the new packs are exported", is_exported);
    drop(up);
    assert_enough(work, &["B"], &tree);

    let up = Up::start(work, "up", &["c/x=C"]);
    assert_eq!(settled_policy(&up, "main"), "1 provider 4+2");
    assert_eq!(settled_policy(&up, "own"), "1 node 6+1");
    back_up(&up, work, "new");
    assert!(passed(up.run(&["cluster", "audit"])).contains("adapt-policy"));
    up.stop();
    for stores in [["A", "B"], ["A", "C"], ["B", "C"]] {
        assert_enough(work, &stores, &tree);
    }

    let up = Up::start(work, "up", &["--remove", "a/x"]);
    wait_for("the store is removed", || up.log().contains("Store a/x is removed"));
    assert_eq!(settled_policy(&up, "main"), "1 provider 2+2");
    drop(up);
    for store in ["B", "C"] {
        assert_enough(work, &[store], &tree);
    }
}

#[test]
#[ignore = "slow"]
fn the_only_store_can_be_replaced_by_another_providers() {
    let work = temp_dir();
    let up = one_store(work.path());
    let tree = back_up(&up, work.path(), "old");
    up.stop();
    let up = Up::start(work.path(), "up", &["b/x=B", "--remove", "a/x"]);
    wait_for("the removal ends", || up.log().contains(" removed"));
    assert!(up.log().contains("Store a/x is removed"), "{}", up.log());
    assert_eq!(settled_policy(&up, "main"), "1 node 1+1");
    drop(up);
    assert_enough(work.path(), &["B"], &tree);
}
