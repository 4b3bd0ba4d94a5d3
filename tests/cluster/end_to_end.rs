//! An operator's workflow and its failures, with the real binary, processes and files.

use crate::harness::{
    Dev, WAIT, cheapen_key, farshore, json_line, let_files_age, noise, quiet_dir, temp_dir, tree_differences,
    wait_for,
};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Creates `files` files of random bytes and text, links, and one large file. The large file is
/// random, because with repetition the bytes sent would depend on the repository's chunk
/// boundaries.
fn make_tree(root: &Path, files: u32) {
    fs::create_dir_all(root.join("a/b")).unwrap();
    for number in 0..files {
        let len = (number as usize * 7_919) % 60_000;
        let text = b"tide and shore\n".iter().copied().cycle();
        let bytes: Vec<u8> = if number % 2 == 0 { noise(number, len) } else { text.take(len).collect() };
        fs::write(root.join(format!("a/file {number}")), bytes).unwrap();
    }
    fs::write(root.join("a/b/big"), noise("big", 6_000_000)).unwrap();
    fs::write(root.join("empty"), b"").unwrap();
    symlink("a/b/big", root.join("link")).unwrap();
    fs::hard_link(root.join("a/b/big"), root.join("a/b/hard")).unwrap();
}

fn shard_files(dev: &Dev) -> Vec<PathBuf> {
    fn walk(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|e| e == "shard") {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    for node in dev.nodes() {
        walk(&PathBuf::from(node["data_dir"].as_str().unwrap()).join("shards"), &mut found);
    }
    found.sort();
    found
}

fn flip_byte(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

#[test]
fn data_survives_corruption_crashes_and_a_lost_region() {
    let work = quiet_dir();
    let source = work.path().join("source");
    make_tree(&source, 60);
    let path = source.to_str().unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));

    // A missing repository, a duplicate one and a wrong passphrase are errors.
    dev.fails(&["snapshots"], 10, "does not exist");
    dev.ok(&["init"]);
    cheapen_key(&dev.dir().join("profile.toml"), "dev", "dev");
    dev.fails(&["init"], 1, "already exists");
    let wrong =
        farshore().envs(dev.env()).env("FARSHORE_PASSWORD", "wrong").arg("snapshots").output().unwrap();
    assert_eq!(wrong.status.code(), Some(12), "{}", String::from_utf8_lossy(&wrong.stderr));

    // The first backup sends everything, and the second nothing.
    let first = json_line(&dev.ok(&["backup", path, "--json"]), "summary");
    assert_eq!(first["files_new"], 63);
    assert!(first["bytes_sent"].as_u64().unwrap() > 6_000_000);
    assert_eq!(first["kind"], "full", "with nothing to build on, everything is read");
    assert!(first["durability"].is_object());
    let_files_age();
    // A snapshot records the times of its ancestor directories, which other programs may change.
    let above =
        || -> Vec<_> { source.ancestors().map(|dir| dir.metadata().unwrap().modified().unwrap()).collect() };
    wait_for("two backups with no change above their source", || {
        let before = above();
        dev.ok(&["backup", path]);
        let again = json_line(&dev.ok(&["backup", path, "--json"]), "summary");
        assert_eq!((&again["files_unmodified"], &again["data_blobs"]), (&Value::from(63), &Value::from(0)));
        let is_quiet = above() == before;
        assert!(again["data_added"] == 0 || !is_quiet, "{again}");
        is_quiet
    });
    dev.restores("latest", &source, &source);

    // Lists and restores a subtree.
    let listing = dev.ok(&["ls", "latest", &format!("{path}/a/b")]);
    assert!(listing.lines().any(|l| l.ends_with("/a/b/big")), "{listing}");
    let target = temp_dir();
    let subtree = format!("latest:{path}/a");
    let listing = dev.ok(&["ls", &subtree, "/b"]);
    assert!(listing.lines().any(|line| line == "/b/big"), "its path is the root: {listing}");
    dev.ok(&["restore", &subtree, "--target", target.path().to_str().unwrap()]);
    assert_eq!(tree_differences(&source.join("a/b"), &target.path().join("b")), "");

    // Corrupts shards: one flipped byte, one truncated file, one deleted file.
    let shards = shard_files(&dev);
    assert!(shards.len() >= 12, "a data and a tree pack at least: {shards:?}");
    flip_byte(&shards[0]);
    let short = &shards[shards.len() / 2];
    let len = fs::metadata(short).unwrap().len();
    fs::OpenOptions::new().write(true).open(short).unwrap().set_len(len - 1).unwrap();
    fs::remove_file(&shards[shards.len() - 1]).unwrap();
    dev.restores("latest", &source, &source);
    let scrub = json_line(&dev.ok(&["cluster", "scrub", "--wait", "--json"]), "summary");
    assert!(scrub["shards_checked"].as_u64().unwrap() + 3 >= shards.len() as u64, "{scrub}");
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    let clean = json_line(&dev.ok(&["cluster", "scrub", "--wait", "--json"]), "summary");
    assert_eq!(
        (&clean["bad"], &clean["missing"]),
        (&Value::from(0), &Value::from(0)),
        "all rebuilt: {clean}"
    );
    dev.ok(&["check", "--read-data"]);

    // Acknowledged data survives a crash of all nodes at once.
    dev.kill_all();
    dev.restart();
    dev.restores("latest", &source, &source);

    // With a region down, restores work and a new backup is accepted as degraded.
    dev.kill_region("cloud-b/south");
    dev.restores("latest", &source, &source);
    fs::write(source.join("new while degraded"), vec![0xab; 300_000]).unwrap();
    let degraded = dev.run(&["backup", path, "--json"]);
    assert_eq!(degraded.status.code(), Some(14), "{}", String::from_utf8_lossy(&degraded.stderr));
    dev.restores("latest", &source, &source);
    wait_for("the leader misses the region", || dev.status()["health"] != "ok");

    // diff, find and cat show the new file.
    let old = first["snapshot_id"].as_str().unwrap();
    let compared = dev.ok(&["diff", old, "latest", "--json"]);
    let changes: Vec<Value> = compared.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(changes[0]["path"], format!("{path}/new while degraded"));
    assert_eq!(
        (&changes[0]["modifier"], &changes[1]["added"]["files"]),
        (&Value::from("+"), &Value::from(1))
    );
    assert_eq!(changes.len(), 2, "{compared}");
    let found = dev.ok(&["find", "NEW*", "--ignore-case", "--json"]);
    let found: Value = serde_json::from_str(&found).unwrap();
    assert_eq!((found.as_array().unwrap().len(), &found[0]["hits"]), (1, &Value::from(1)), "{found}");
    assert_eq!(found[0]["matches"][0]["size"], 300_000);
    let tree: Value = serde_json::from_str(&dev.ok(&["cat", "tree", &format!("latest:{path}")])).unwrap();
    assert!(tree["nodes"].as_array().unwrap().iter().any(|node| node["name"] == "new while degraded"));
    let config: Value = serde_json::from_str(&dev.ok(&["cat", "config"])).unwrap();
    assert_eq!(config["policy"], "1 provider");

    // With two more nodes down, the new file is saved, but the old ones cannot be restored for now.
    dev.kill_nodes(&["a2", "c2"]);
    fs::write(source.join("on two nodes"), vec![0xcd; 300_000]).unwrap();
    let saved = dev.run(&["backup", path]);
    let said = String::from_utf8_lossy(&saved.stderr).into_owned();
    assert!(
        saved.status.code() == Some(1) && said.contains("is saved, but cannot be restored now"),
        "{said}"
    );
    assert!(said.contains("b1") || said.contains("cloud-b"), "the message names what is missing: {said}");

    // With all nodes back, repair restores full redundancy.
    dev.kill_all();
    dev.restart();
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    dev.ok(&["prune"]);
    dev.restores("latest", &source, &source);
    dev.ok(&["check", "--read-data"]);
    let status = dev.status();
    assert_eq!(status["safety"]["under_target"], 0, "{status}");

    // A partly unreadable source is saved in part.
    let partial = dev.run(&["backup", path, "/proc/sysrq-trigger"]);
    assert_eq!(partial.status.code(), Some(3), "{}", String::from_utf8_lossy(&partial.stderr));

    // When one snapshot's trees are unreadable, the older snapshots are still searched.
    let sound = shard_files(&dev);
    fs::write(source.join("last of all"), b"x").unwrap();
    dev.ok(&["backup", path]);
    let last = shard_files(&dev).into_iter().filter(|shard| !sound.contains(shard));
    last.for_each(|shard| drop(fs::remove_file(shard)));
    let found = dev.run(&["find", "new while*", "--json"]);
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stderr));
    let found: Value = serde_json::from_slice(&found.stdout).unwrap();
    assert!(!found.as_array().unwrap().is_empty(), "{found}");
    dev.stop();
}

#[test]
fn wrong_input_is_one_line_and_the_right_code() {
    let dir = temp_dir();
    let say = |args: &[&str], code: i32| {
        let output = farshore().args(args).env("FARSHORE_PASSWORD", "x").output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
        assert_eq!(text.trim_end().lines().count(), 1, "{args:?}: {text}");
        assert!(!text.contains("panicked"), "{text}");
    };
    say(&["backup", "--no-such-flag"], 1);
    say(&["no-such-command"], 1);
    say(&["snapshots"], 1);
    say(&["--profile", "/no/such/file", "-r", "x", "snapshots"], 1);
    let profile = dir.path().join("profile.toml");
    for text in ["", "cluster = ", "cluster = \"zz\"\nendpoints = []\n", "\u{0}\u{1}"] {
        fs::write(&profile, text).unwrap();
        say(&["--profile", profile.to_str().unwrap(), "-r", "x", "snapshots"], 12);
    }
    say(&["node", "run", "--config", "/no/such/file"], 1);
    say(&["cluster", "init", "--dir", dir.path().to_str().unwrap(), "--node", "a"], 1);
}

#[test]
fn an_unreachable_cluster_exits_with_13() {
    let work = temp_dir();
    // Nothing listens on this port.
    let alone = work.path().join("alone");
    let node = "a1=cloud-a/north=127.0.0.1:1";
    let made = farshore()
        .args(["cluster", "init", "--dir", alone.to_str().unwrap(), "--node", node])
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let profile = alone.join("profile.toml");
    let output =
        farshore().args(["--profile", profile.to_str().unwrap(), "cluster", "status"]).output().unwrap();
    assert_eq!(output.status.code(), Some(13), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "slow"]
fn foreign_clients_garbage_and_foreign_data_change_nothing() {
    use std::io::{Read as _, Write as _};
    let work = temp_dir();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.init();

    // A client of another cluster connects.
    let other = work.path().join("other");
    let addr = dev.nodes()[0]["addr"].as_str().unwrap().to_owned();
    let node = format!("x1=cloud-x/elsewhere={addr}");
    let made = farshore()
        .args(["cluster", "init", "--dir", other.to_str().unwrap(), "--node", &node])
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let foreign_client = farshore()
        .args(["--profile", other.join("profile.toml").to_str().unwrap(), "cluster", "status"])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&foreign_client.stderr).into_owned();
    assert_eq!(foreign_client.status.code(), Some(12), "{said}");
    assert_eq!(said.trim_end().lines().count(), 1, "{said}");

    // Sends garbage to every port: a plaintext HTTP/2 preface, junk, a truncated TLS record, and
    // nothing.
    for node in dev.nodes() {
        let addr = node["addr"].as_str().unwrap();
        for bytes in
            [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &[0xa5; 300_000], &[0x16, 3, 1, 0xff, 0xff], b""]
        {
            let mut stream = std::net::TcpStream::connect(addr).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            // The node may close the connection before it has read everything.
            let _ = stream.write_all(bytes);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer);
            assert!(answer.len() < 100, "an unauthenticated peer gets no data");
        }
    }

    // A node refuses another node's data directory and leaves it untouched.
    dev.kill_nodes(&["a2", "c2"]);
    let nodes = work.path().join("dev/nodes");
    let text = fs::read_to_string(nodes.join("a2/node.toml")).unwrap();
    let own = nodes.join("a2/data");
    let foreign = nodes.join("c2/data");
    let text = text.replace(own.to_str().unwrap(), foreign.to_str().unwrap());
    let config = nodes.join("a2/swapped.toml");
    fs::write(&config, text).unwrap();
    let swapped = farshore().args(["node", "run", "--config", config.to_str().unwrap()]).output().unwrap();
    let said = String::from_utf8_lossy(&swapped.stderr).into_owned();
    assert_eq!(swapped.status.code(), Some(1), "{said}");
    assert!(said.contains("belongs to") && !said.contains("panicked"), "{said}");
    dev.start_node("a2");
    dev.start_node("c2");
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    let status = dev.status();
    assert_eq!(status["nodes"].as_array().unwrap().len(), 6, "no node joined: {status}");
    dev.ok(&["snapshots"]);
    dev.stop();
}
