//! Today's build opens the directories and stores that a release wrote (see `record`).

use crate::harness::compare::assert_same;
use crate::harness::runner::{assert_restores, failed, passed};
use crate::harness::up::Up;
use crate::harness::{Dev, WAIT, bad_machine, farshore, free_port, json_line, succeed, temp_dir, wait_for};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// Where the cluster was when it was recorded.
const RECORDED_HOME: &str = "/tmp/farshore-compat";
const SETUP_DIR: &str = ".local/share/farshore/cluster";

/// The first release recorded a `dev` cluster, and the second `up` with its stores. Later ones record
/// the home of `setup`. `up` runs that too, because a start on demand would not get the shifted clock.
enum Cluster {
    Dev(Dev),
    Up(Up),
}

/// A recorded cluster, running.
struct Stored {
    cluster: Cluster,
    home: PathBuf,
    /// The variables of a client.
    env: [(&'static str, String); 3],
}

impl Stored {
    /// The clocks are set to a minute after the recording, so that no lock, trash entry or
    /// certificate has expired, whatever today's date is.
    fn start(home: &Path) -> Self {
        let recorded: i64 = fs::read_to_string(home.join("recorded-at")).unwrap().trim().parse().unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
        let library = bad_machine(home);
        let shift = (recorded + 60 - now).to_string();
        let vars = [("LD_PRELOAD", library.as_str()), ("BAD_CLOCK_S", shift.as_str())];
        let up = ["up", SETUP_DIR].into_iter().find(|name| home.join(name).exists());
        let (cluster, dir) = if let Some(name) = up {
            relocate_up(home, &home.join(name));
            (Cluster::Up(Up::start_where(home, name, &[], &vars)), home.join(name))
        } else {
            relocate_dev(home);
            (Cluster::Dev(Dev::start_where(&home.join("dev"), &[], &vars)), home.join("dev"))
        };
        let profile = dir.join("profile.toml").display().to_string();
        let env = [("LD_PRELOAD", library), ("BAD_CLOCK_S", shift), ("FARSHORE_PROFILE", profile)];
        Stored { cluster, home: home.into(), env }
    }

    /// Unpacks and starts it, and waits until it is healthy.
    fn open(release: &Path, home: &Path) -> Self {
        unpack(release, home);
        let stored = Stored::start(home);
        let endpoints = fs::read_to_string(&stored.env[2].1).unwrap();
        // The recorded catalogue calls them up at their former ports.
        wait_for("the nodes are known at their new ports", || {
            let nodes: Vec<Value> =
                serde_json::from_str(&stored.ok(&["cluster", "nodes", "--json"])).unwrap();
            nodes.iter().all(|n| endpoints.contains(&n["addr"].to_string()) && n["state"] == "up")
        });
        stored.ok(&["cluster", "status", "--wait", WAIT]);
        stored
    }

    fn command(&self) -> Command {
        let mut command = client(&self.home);
        command.envs(self.env.clone());
        command
    }

    fn ok(&self, args: &[&str]) -> String {
        passed(self.command().args(args).output().unwrap())
    }

    /// Id and first tag of each snapshot, oldest first.
    fn snapshots(&self) -> Vec<(String, String)> {
        let listed: Vec<Value> = serde_json::from_str(&self.ok(&["snapshots", "--json"])).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        listed.iter().map(|snapshot| (text(&snapshot["id"]), text(&snapshot["tags"][0]))).collect()
    }

    /// Expects exactly these snapshots, each equal to the tree that has the name of its tag.
    fn restores(&self, tags: &[&str]) {
        let snapshots = self.snapshots();
        assert_eq!(snapshots.iter().map(|(_, tag)| tag).collect::<Vec<_>>(), tags);
        for (id, tag) in snapshots {
            let tree = self.home.join("trees").join(&tag);
            let source = match tag.starts_with("new") {
                true => tree.clone(),
                false => Path::new(RECORDED_HOME).join("source"),
            };
            let back = tempfile::tempdir_in(&self.home).unwrap();
            let target = back.path().join("tree");
            self.ok(&[
                "restore",
                &format!("{id}:{}", source.display()),
                "--target",
                target.to_str().unwrap(),
            ]);
            assert_same(&tree, &target, &[]);
        }
    }

    /// Runs the recorded jobs with nothing but the home: its defaults, passphrase and runs.
    fn runs_jobs(&self) {
        for path in entries(&self.home.join(".config/farshore")) {
            let text = fs::read_to_string(&path).unwrap();
            fs::write(path, text.replace(RECORDED_HOME, self.home.to_str().unwrap())).unwrap();
        }
        for job in ["notes", "many"] {
            let mut command = farshore();
            command.env_clear().env("HOME", &self.home).envs(self.env[..2].to_vec());
            passed(command.args(["schedule", "run", job]).output().unwrap());
        }
        assert!(self.home.join(".local/state/farshore/jobs/agent/runs/notes/2.json").exists());
        let found = self.ok(&["-r", "jobs", "find", "notes/*"]);
        assert!(found.matches("notes/kept").count() == 2 && !found.contains("draft.tmp"), "{found}");
    }

    /// A copy of the last recorded tree with one more file, and without the pipe, which `diff` rejects.
    fn new_tree(&self, name: &str) -> String {
        let tree = self.home.join("trees").join(name);
        succeed(Command::new("cp").arg("-a").arg(self.home.join("trees/put-only")).arg(&tree));
        fs::remove_file(tree.join("pipe")).unwrap();
        fs::write(tree.join(name), name).unwrap();
        tree.to_str().unwrap().into()
    }
}

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let mut found = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat"));
    found.retain(|path| path.is_dir());
    assert!(!found.is_empty(), "tests/compat has no release");
    found
}

fn client(home: &Path) -> Command {
    let mut command = farshore();
    command.envs([("FARSHORE_REPOSITORY", "dev"), ("FARSHORE_PASSWORD", "dev")]).current_dir(home);
    command
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// A `--store` flag for each store of the cluster.
fn store_flags(home: &Path) -> Vec<String> {
    let stores = match home.join("stores").exists() {
        true => entries(&home.join("stores")),
        false => entries(&home.join("dev/nodes")).iter().map(|node| node.join("data")).collect(),
    };
    stores.iter().map(|store| format!("--store={}", store.display())).collect()
}

fn unpack(release: &Path, home: &Path) {
    let flags =
        ["--extract", "--gzip", "--preserve-permissions", "--xattrs", "--warning=no-timestamp", "--file"];
    succeed(Command::new("tar").args(flags).arg(release.join("cluster.tar.gz")).current_dir(home));
    // Root's tar keeps the recorded owner, and a cluster refuses another user's directory.
    let user = rustix::process::geteuid().as_raw().to_string();
    for dir in [".local", ".config"].map(|name| home.join(name)).iter().filter(|dir| dir.exists()) {
        succeed(Command::new("chown").args(["-hR", &user]).arg(dir));
    }
}

/// Points the configuration at this directory and at free ports. The data directories stay as they are.
fn relocate_dev(home: &Path) {
    let nodes: Vec<Value> = serde_json::from_slice(&fs::read(home.join("dev/nodes.json")).unwrap()).unwrap();
    let addresses = nodes.iter().flat_map(|node| [&node["addr"], &node["http"]]);
    let ports: Vec<_> = addresses.map(|old| (old.as_str().unwrap(), free_port())).collect();
    let configs = nodes.iter().map(|node| format!("nodes/{}/node.toml", node["name"].as_str().unwrap()));
    for file in configs.chain(["nodes.json".into(), "profile.toml".into()]) {
        let path = home.join("dev").join(file);
        let text = fs::read_to_string(&path).unwrap().replace(RECORDED_HOME, home.to_str().unwrap());
        let moved = |part: &str| match ports.iter().find(|(old, _)| *old == part) {
            Some((_, port)) => port.local_addr().unwrap().to_string(),
            None => part.to_owned(),
        };
        fs::write(path, text.split('"').map(moved).collect::<Vec<_>>().join("\"")).unwrap();
    }
}

/// Like [`relocate_dev`]. `up` generates the rest of the configuration from `up.toml`.
fn relocate_up(home: &Path, dir: &Path) {
    let path = dir.join("up.toml");
    let mut ports = Vec::new();
    let text = fs::read_to_string(&path).unwrap().replace(RECORDED_HOME, home.to_str().unwrap());
    let moved = |line: &str| match line.split_once(" = ") {
        Some((key @ ("port" | "http_port"), _)) => {
            ports.push(free_port());
            format!("{key} = {}\n", ports.last().unwrap().local_addr().unwrap().port())
        }
        _ => format!("{line}\n"),
    };
    fs::write(path, text.lines().map(moved).collect::<String>()).unwrap();
    for link in entries(&dir.join("nodes")).iter().map(|node| node.join("data/shards")) {
        let target = home.join(fs::read_link(&link).unwrap().strip_prefix(RECORDED_HOME).unwrap());
        fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink(target, link).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn what_a_release_stored_opens_whole_and_takes_new_backups() {
    std::thread::scope(|scope| {
        for release in releases() {
            scope.spawn(move || open_and_back_up(&release));
        }
    });
}

/// The absent node has never run this release, and must not hold the cluster at its feature level.
#[test]
#[ignore = "slow"]
fn an_old_home_takes_a_backup_while_a_store_is_unplugged() {
    let work = temp_dir();
    let home = work.path();
    unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/56d04f30"), home);
    fs::rename(&entries(&home.join("stores"))[0], home.join("unplugged")).unwrap();
    let stored = Stored::start(home);
    let saved = stored.command().args(["backup", "--tag", "new", &stored.new_tree("new")]).output().unwrap();
    assert_eq!(saved.status.code(), Some(14), "{saved:?}");
    stored.restores(&["first", "locked", "put-only", "new"]);
}

fn open_and_back_up(release: &Path) {
    let work = temp_dir();
    let stored = Stored::open(release, work.path());
    stored.restores(&["first", "locked", "put-only"]);
    failed(stored.command().args(["forget", &stored.snapshots()[1].0]).output().unwrap(), 16, "locked");
    let mut trash: Vec<Value> = serde_json::from_str(&stored.ok(&["undelete", "--json"])).unwrap();
    // The original of a rewritten snapshot is there too.
    trash.retain(|snapshot| snapshot["tags"][0] != "first");
    assert_eq!(trash.len(), 1, "{trash:?}");
    stored.ok(&["undelete", trash[0]["id"].as_str().unwrap()]);

    let saved =
        json_line(&stored.ok(&["backup", "--json", "--tag", "new", &stored.new_tree("new")]), "summary");
    assert!(saved["data_blobs"].as_u64().unwrap() <= 1, "the stored chunks are not found: {saved}");
    let put_only = |args: &[&str]| {
        let mut command = stored.command();
        command.env_remove("FARSHORE_PASSWORD").env_remove("FARSHORE_NO_CACHE");
        command.args(["--key-file", "put-only.key", "--cache-dir", "cache"]).args(args).output().unwrap()
    };
    let added = put_only(&["backup", "--tag", "new-put-only", &stored.new_tree("new-put-only")]);
    assert!(added.status.success(), "{added:?}");
    assert_eq!(put_only(&["snapshots"]).status.code(), Some(16));

    if work.path().join(SETUP_DIR).exists() {
        stored.runs_jobs();
    }
    stored.ok(&["prune"]);
    stored.restores(&["first", "locked", "forgotten", "put-only", "new", "new-put-only"]);
    stored.ok(&["check", "--read-data"]);
    stored.ok(&["cluster", "audit", "--verify"]);
    match stored.cluster {
        Cluster::Dev(dev) => dev.stop(),
        Cluster::Up(up) => {
            up.stop();
            let newest = work.path().join("trees/new-put-only");
            assert_restores(client(work.path()).args(store_flags(work.path())), &newest);
        }
    }
}

#[test]
fn what_a_release_stored_restores_without_a_cluster() {
    for release in releases() {
        let work = temp_dir();
        let work = work.path();
        unpack(&release, work);
        let stores = store_flags(work);
        let restore = |stores: &[String]| {
            client(work)
                .args(stores)
                .args(["restore", &format!("latest:{RECORDED_HOME}/source"), "--target", "back"])
                .output()
                .unwrap()
        };
        let k = stores.len() * 2 / 3;
        failed(restore(&stores[..k - 1]), 13, "1 more store is needed, out of: ");
        passed(restore(&stores[..k]));
        assert_same(&work.join("trees/put-only"), &work.join("back"), &[]);
    }
}

/// It has an old manual backup, two jobs that split a tree, and runs that could not read a folder.
#[test]
fn the_machine_of_a_release_comes_back_as_it_last_was() {
    for release in ["b73a3502", "56d04f30", "40afb746"] {
        let work = temp_dir();
        let work = work.path();
        unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat").join(release), work);
        let restore = ["-r", "history", "restore", "--all", "--target=back"];
        failed(
            client(work).args(store_flags(work)).args(restore).output().unwrap(),
            3,
            "private: from snapshot",
        );
        assert_same(&work.join("machine"), &work.join(format!("back{RECORDED_HOME}/machine")), &[]);
    }
}
