//! Full nodes and a full region. Backups continue while the policy can be met, the status names the
//! full nodes, and every acknowledged snapshot restores.

use crate::harness::{Dev, WAIT, alerts, farshore, json_line, noise, temp_dir};
use farshore_client::testing::skip;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A capacity that the first backup has nearly used up.
const LITTLE: &str = "7M";

/// Waits until the status reports these nodes as full. A new leader needs their heartbeats first.
fn wait_for_full(dev: &Dev, names: &[String]) {
    dev.until(&format!("{names:?} are full"), |seen| {
        let full = seen["codes"].as_array().unwrap().iter().find(|code| code["code"] == "NODE_FULL");
        full.is_some_and(|code| names.iter().all(|name| code["text"].as_str().unwrap().contains(name)))
    });
    alerts::fire(dev, &["NODE_FULL"]);
}

/// Backs up a tree. If the backup is acknowledged, returns its id and a copy of the tree.
fn back_up(dev: &Dev, work: &Path, source: &Path, round: u32) -> Option<(String, PathBuf)> {
    fs::write(source.join(format!("file-{round}")), noise(round + 1, 40_000_000)).unwrap();
    let output = dev.run(&["backup", source.to_str().unwrap(), "--json"]);
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    // Exit code 14: saved, but degraded.
    if !matches!(output.status.code(), Some(0 | 14)) {
        assert!(err.contains("full"), "it does not say why: {err}");
        return None;
    }
    let copy = work.join(format!("copy-{round}"));
    assert!(Command::new("cp").arg("-a").args([source, &copy]).status().unwrap().success());
    Some((json_line(&out, "summary")["snapshot_id"].as_str().unwrap().into(), copy))
}

#[test]
#[ignore = "slow"]
fn a_full_node_and_a_full_region_lose_nothing_that_was_acknowledged() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let args = ["--regions", "3", "--nodes-per-region", "3", "--grace", "5m"];
    let mut dev = Dev::start_with(&work.path().join("dev"), &args);
    dev.init();
    let mut kept = vec![back_up(&dev, work.path(), &source, 0).expect("there is room for the first")];
    let nodes = dev.nodes();
    let name = |at: usize| nodes[at]["name"].as_str().unwrap().to_owned();
    let one = name(0);
    let region = [name(6), name(7), name(8)];

    dev.offer(&[&one], LITTLE);
    dev.restart();
    kept.push(back_up(&dev, work.path(), &source, 1).expect("two others of its region have room"));
    kept.push(back_up(&dev, work.path(), &source, 2).expect("and have it still"));
    wait_for_full(&dev, &[one]);

    dev.offer(&region.each_ref().map(String::as_str), LITTLE);
    dev.restart();
    for round in 3..5 {
        kept.push(
            back_up(&dev, work.path(), &source, round)
                .expect("two regions can hold it, two shards to a node"),
        );
    }
    wait_for_full(&dev, &region);
    for (id, copy) in &kept {
        dev.restores(id, &source, copy);
    }
    dev.stop();
}

/// Runs a node with its data directory on a small private tmpfs. `$1` is the configuration, `$2`
/// the directory, `$3` a staging copy, and `$4` a file whose creation fills the disk.
const ON_SMALL_DISK: &str = r#"
set -e
cp -a "$2" "$3"
mount -t tmpfs -o size=8m none "$2"
cp -a "$3/." "$2"
fill() { cat /dev/zero > "$2/filler" || true; } 2> /dev/null
if [ -e "$4" ]; then fill "$@"; else (until [ -e "$4" ]; do sleep 0.1; done; fill "$@") & fi
exec timeout 120 "$0" node run --config "$1"
"#;

/// The `unshare` flags that give a private mount namespace here, if any do.
fn apart() -> Option<Vec<&'static str>> {
    let ways = [vec!["--mount"], vec!["--map-root-user", "--mount"]];
    ways.into_iter().find(|way| {
        let tried = Command::new("unshare").args(way).arg("true").stderr(Stdio::null()).status();
        tried.is_ok_and(|status| status.success())
    })
}

/// Waits for the node to fail and returns its standard error.
fn said(node: Child) -> String {
    let output = node.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "it ends by itself");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_byte_left_says_what_is_full_and_what_to_do() {
    let Some(apart) = apart() else { return skip("no file systems of one's own here") };
    let work = temp_dir();
    let args = ["--regions", "3", "--nodes-per-region", "1", "--grace", "5m"];
    let mut dev = Dev::start_with(&work.path().join("dev"), &args);
    dev.init();
    let leader = dev.leader();
    let nodes = dev.nodes();
    let mut names = nodes.iter().map(|node| node["name"].as_str().unwrap());
    let name = names.find(|name| leader.as_deref() != Some(name)).unwrap();
    dev.kill_nodes(&[name]);
    let home = work.path().join("dev/nodes").join(name);
    let full = work.path().join("full");
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let start = |kept: &str| {
        let mut node = Command::new("unshare");
        node.args(&apart).args(["sh", "-c", ON_SMALL_DISK, env!("CARGO_BIN_EXE_farshore")]);
        node.arg(home.join("node.toml")).arg(home.join("data")).arg(work.path().join(kept)).arg(&full);
        node.stderr(Stdio::piped()).spawn().unwrap()
    };

    // While running: backups make the node write its Raft log.
    let mut node = start("kept-1");
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    // The node never has space for a shard, and two regions are enough.
    fs::write(source.join("first"), "x").unwrap();
    dev.ok(&["backup", source.to_str().unwrap()]);
    fs::write(&full, []).unwrap();
    for round in 0..100 {
        if node.try_wait().unwrap().is_some() {
            break;
        }
        fs::write(source.join(format!("file-{round}")), noise(round + 1, 10_000)).unwrap();
        let mut backup = farshore();
        backup.envs(dev.env()).args(["--quiet", "backup", source.to_str().unwrap()]).stderr(Stdio::null());
        let mut backup = backup.spawn().unwrap();
        // The backup would keep waiting for the node that has exited.
        while backup.try_wait().unwrap().is_none() && node.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(50));
        }
        let _ = backup.kill();
        backup.wait().unwrap();
    }
    // The same message must appear at startup.
    for told in [said(node), said(start("kept-2"))] {
        let last = told.lines().rfind(|line| line.starts_with("farshore: ")).unwrap_or_default();
        assert!(last.contains(home.join("data").to_str().unwrap()) && last.contains("is full"), "{told}");
        assert!(last.contains("free some space there") && last.contains("nothing is lost"), "{told}");
        assert!(!told.contains("panicked"), "{told}");
    }
}
