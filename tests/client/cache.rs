//! The local cache, from the command line.

use crate::harness::{Dev, farshore, json_line, succeed, temp_dir};
use std::fs;
use std::path::Path;
use std::process::Command;

fn cached(dev: &Dev, cache: &Path, args: &[&str]) -> Command {
    let mut command = farshore();
    command.envs(dev.env()).env_remove("FARSHORE_NO_CACHE").env("FARSHORE_CACHE_DIR", cache).args(args);
    command
}

#[test]
#[ignore = "slow"]
fn listings_use_the_cache_and_checks_read_the_cluster() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(source.join("dir")).unwrap();
    fs::write(source.join("dir/empty-file"), "").unwrap();
    let cache = source.join("cache");
    let path = source.to_str().unwrap();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let run = |args: &[&str]| cached(&dev, &cache, args);
    succeed(&mut run(&["backup", "--no-cache", "--host", "other", path]));
    assert!(!cache.exists());
    for name in ["a", "b"] {
        fs::write(source.join("dir").join(name), "").unwrap();
        succeed(&mut run(&["backup", path]));
    }
    let listing = succeed(&mut run(&["ls", "latest"]));
    assert!(listing.contains("empty-file") && !listing.contains("tree-chunks"), "{listing}");

    // The files are empty, so all shards are those of trees.
    for node in dev.nodes() {
        let shards = Path::new(node["data_dir"].as_str().unwrap()).join("shards");
        succeed(Command::new("find").arg(shards).args(["-mindepth", "2", "-type", "f", "-delete"]));
    }
    assert_eq!(succeed(&mut run(&["ls", "latest"])), listing);
    assert!(succeed(&mut run(&["find", "--snapshot", "latest", "empty-file"])).contains("dir/empty-file"));
    for args in [&["ls", "latest", "--no-cache"][..], &["check"], &["drill"]] {
        let output = run(args).output().unwrap();
        assert!(!output.status.success(), "{args:?}: {output:?}");
    }

    let listed = json_line(&succeed(&mut run(&["cache", "--json"])), "cache");
    assert!(listed["size_bytes"].as_u64() > Some(0) && listed["old"] == false, "{listed}");
    assert!(succeed(&mut run(&["cache", "--cleanup"])).starts_with("removed 0 old caches"));
    assert!(succeed(&mut run(&["cache", "--cleanup", "--max-age", "0"])).starts_with("removed 1 old cache "));
    assert!(succeed(&mut run(&["cache"])).starts_with("0 caches"));
}
