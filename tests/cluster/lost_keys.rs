//! A cluster of several machines comes back from its data directories after every key is lost, as
//! docs/cluster/lost-catalogue.md describes.

use crate::harness::cluster::Cluster;
use crate::harness::runner::{failed, passed};
use crate::harness::{WAIT, temp_dir, wait_for};
use farshore_core::level::FEATURE_LEVEL;
use farshore_proto::profile::Profile;
use std::fs;

const NAMES: [&str; 3] = ["a", "b", "c"];
const NODES: [&str; 3] = ["a=a/x", "b=b/x", "c=c/x"];

#[test]
#[ignore = "slow"]
fn nodes_with_new_keys_take_over_the_shards() {
    let work = temp_dir();
    let work = work.path();
    let source = work.join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "first").unwrap();
    let stores = NAMES.map(|name| format!("--store={name}={}", work.join(name).display()));
    let create = |dir: &str, more: &[&str]| {
        let flags: Vec<&str> = stores.iter().map(String::as_str).chain(more.iter().copied()).collect();
        Cluster::create_with(&work.join(dir), &NODES, &flags)
    };
    let mut old = create("old", &["--capacity", "5G", "--capacity", "b=6G"]);
    assert!(fs::read_to_string(old.config("b")).unwrap().contains("capacity = \"6G\""));
    old.start_all(FEATURE_LEVEL);
    old.ok(&["init"]);
    old.ok(&["backup", source.to_str().unwrap()]);
    old.ok(&["cluster", "export"]);
    let id = Profile::parse(&fs::read_to_string(work.join("old/profile.toml")).unwrap())
        .unwrap()
        .cluster
        .to_string();

    let take_over = |cluster: &Cluster, name: &str| {
        let mut command = cluster.command();
        command.args(["node", "recover", "--take-over", "--config"]).arg(cluster.config(name));
        command
    };
    let mut new = create("new", &["--recover", &id]);
    failed(take_over(&new, "a").output().unwrap(), 1, "a node is running");
    drop(old);
    failed(take_over(&create("other", &[]), "a").output().unwrap(), 1, &format!("another cluster, {id}"));

    for name in NAMES {
        new.start_command(name, take_over(&new, name));
    }
    let rebuild =
        |args: &[&str]| new.command().args(["cluster", "rebuild-catalogue"]).args(args).output().unwrap();
    wait_for("all nodes serve their shards", || {
        String::from_utf8_lossy(&rebuild(&[]).stdout).matches("replica: none").count() == NAMES.len()
    });
    passed(rebuild(&["--yes-i-lost-the-catalogue", &id]));
    new.kill(&NAMES);
    new.start_all(FEATURE_LEVEL);
    new.ok(&["cluster", "status", "--wait", WAIT]);
    new.restores(&source);
    fs::write(source.join("file"), "second").unwrap();
    new.ok(&["backup", source.to_str().unwrap()]);
    new.ok(&["check", "--read-data"]);
}

#[test]
fn nodes_on_one_machine_get_directories_of_their_own() {
    let work = temp_dir();
    let nodes = ["--node=a=p/a=one:1", "--node=b=p/b=one:2", "--node=c=p/c=two:1"];
    let mut init = crate::harness::runner::bare(work.path());
    init.args(["cluster", "init", "--dir", "c", "--store", "c=s3://b/c?region=eu&capacity=1G"]).args(nodes);
    passed(init.output().unwrap());
    let config = |name: &str| {
        let text = fs::read_to_string(work.path().join(format!("c/nodes/{name}/node.toml"))).unwrap();
        farshore_node::config::Config::parse(&text).unwrap()
    };
    let [a, b, c] = NAMES.map(config);
    assert!(a.data_dir != b.data_dir && a.credentials.key != b.credentials.key);
    assert_eq!((c.data_dir.to_str(), c.capacity), (Some("/var/lib/farshore"), 1 << 30));
    let store = c.store.unwrap();
    let bucket = store.bucket().unwrap();
    assert_eq!((bucket.url.prefix.as_str(), bucket.region.as_deref()), ("c", Some("eu")));
}
