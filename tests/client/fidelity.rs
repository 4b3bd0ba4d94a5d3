//! Round trips: trees are backed up and restored by the real binary and compared in every
//! attribute. Also covers archives, mounts, SIGKILL and changes that are hard to detect.

use crate::harness::compare::{Except, allocated_blocks, assert_same, assert_same_lines, describe};
use crate::harness::{Dev, attributes, deadline, farshore, json_line, succeed};
use farshore_client::format::{RepoConfig, config::ChunkSizes};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

fn backup(dev: &Dev, args: &[&str]) -> Value {
    json_line(&dev.ok(&[&["backup", "--json"], args].concat()), "summary")
}

/// Restores the latest backup of a path and returns the summary.
fn restore(dev: &Dev, path: &Path, target: &Path, also: &[&str]) -> Value {
    let spec = format!("latest:{}", path.display());
    let args = ["restore", &spec, "--json", "--target", target.to_str().unwrap()];
    json_line(&dev.ok(&[&args, also].concat()), "summary")
}

#[test]
#[ignore = "slow"]
fn every_attribute_comes_back() {
    let work = tempfile::tempdir().unwrap();
    let source = work.path().join("source");
    let back = work.path().join("back");
    attributes::make(&source);
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    backup(&dev, &[source.to_str().unwrap()]);
    // The second pass restores over existing entries, including directories with default ACLs.
    for how in [&["--sparse"][..], &["--sparse", "--ownership-by-name"]] {
        let done = restore(&dev, &source, &back, how);
        assert_eq!((&done["problems"], &done["attributes_lost"]), (&0.into(), &0.into()), "{done}");
        all_is_same(&source, &back);
        assert_eq!(allocated_blocks(&source.join("wide/holes")), allocated_blocks(&back.join("wide/holes")));
        fs::remove_file(back.join("wide/lists/default/none")).unwrap();
    }
    archive(&dev, &source.join("wide"), &work.path().join("untarred"));
    mounted(&dev, &source, &work.path().join("mounted"));

    // A copy, since the checkout may belong to another user, whose ownership only root can restore.
    let code = work.path().join("client");
    succeed(Command::new("cp").args(["-r", concat!(env!("CARGO_MANIFEST_DIR"), "/client")]).arg(&code));
    backup(&dev, &[code.to_str().unwrap()]);
    restore(&dev, &code, &work.path().join("code"), &[]);
    assert_same(&code, &work.path().join("code"), &[]);
    dev.stop();
}

fn all_is_same(source: &Path, back: &Path) {
    assert_same(&source.join("wide"), &back.join("wide"), &[]);
    // rsync cannot handle paths this long.
    assert_same_lines(&describe(&source.join("deep"), &[]), &describe(&back.join("deep"), &[]));
}

/// An archive unpacked by GNU tar matches the source, except for the socket.
fn archive(dev: &Dev, wide: &Path, out: &Path) {
    fs::create_dir(out).unwrap();
    let tar = out.with_extension("tar");
    dev.ok(&["dump", &format!("latest:{}", wide.display()), "/", "--target", tar.to_str().unwrap()]);
    let how = ["-xp", "--same-owner", "--numeric-owner", "--acls", "--xattrs", "--xattrs-include=*"];
    let how = [&how[..], &["--warning=no-timestamp", "-f"]].concat();
    succeed(Command::new("tar").args(how).arg(&tar).arg("-C").arg(out));
    // The archive has no entry for the dumped directory itself.
    succeed(Command::new("touch").arg("-r").arg(wide).arg(out));
    assert_same(wide, out, &[Except::Path("links/socket")]);
}

fn mounted(dev: &Dev, source: &Path, at: &Path) {
    let Some(mounted) = crate::harness::Mounted::start(dev, at, &[]) else { return };
    let seen = at.join("snapshots/latest").join(source.strip_prefix("/").unwrap());
    all_is_same(source, &seen);
    succeed(Command::new("umount").arg(at));
    mounted.ends_well();
}

/// Round-trips large existing trees. `FARSHORE_TREES` overrides the colon-separated list.
#[test]
#[ignore = "takes minutes: .ci/long slow"]
fn ci_long_real_trees_come_back() {
    let given = std::env::var("FARSHORE_TREES");
    let trees = given.unwrap_or_else(|_| format!("/usr/share:/etc:{}", env!("CARGO_MANIFEST_DIR")));
    let work = tempfile::tempdir().unwrap();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    for (n, tree) in trees.split(':').map(Path::new).enumerate() {
        let back = work.path().join(n.to_string());
        let built = tree.join("target");
        let saved = backup(&dev, &[tree.to_str().unwrap(), "--exclude", built.to_str().unwrap()]);
        let done = restore(&dev, tree, &back, &[]);
        assert_same(tree, &back, &[Except::Path("target")]);
        eprintln!(
            "{}: {} files, {} bytes, the same",
            tree.display(),
            done["files_restored"],
            saved["total_bytes_processed"]
        );
        fs::remove_dir_all(back).unwrap();
    }
    dev.stop();
}

/// Detects changes that keep the size and the modification time.
#[test]
#[ignore = "slow"]
fn no_change_hides() {
    let work = tempfile::tempdir().unwrap();
    let tree = work.path().join("tree");
    fs::create_dir(&tree).unwrap();
    let names = ["replaced", "edited", "racy", "kept"];
    let put = |name: &str, text: &str, time: &str| {
        fs::write(tree.join(name), text).unwrap();
        succeed(Command::new("touch").args(["-d", time]).arg(tree.join(name)));
    };
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    // Files changed close to a scan are always read again, so the test pauses to avoid that.
    let pause = || std::thread::sleep(Duration::from_millis(2_600));
    let path = tree.to_str().unwrap();
    let changed = |trust: &[&str]| {
        let saved = backup(&dev, &[&[path], trust].concat());
        let back = tempfile::tempdir().unwrap();
        restore(&dev, &tree, back.path(), &[]);
        let is_new = |name: &&str| fs::read_to_string(back.path().join(name)).unwrap() == "after!";
        let found: Vec<&str> = names.into_iter().filter(is_new).collect();
        assert_eq!(saved["files_changed"], found.len(), "{saved}");
        found
    };
    let reset = || {
        names.iter().for_each(|name| put(name, "before", "2020-01-02 03:04:05.678901234"));
        pause();
        backup(&dev, &[path, "--force"]);
        pause();
    };
    let replace = || {
        put("new", "after!", "2020-01-02 03:04:05.678901234");
        fs::rename(tree.join("new"), tree.join("replaced")).unwrap();
    };

    reset();
    replace();
    put("edited", "after!", "2020-01-02 03:04:05.678901234");
    assert_eq!(changed(&[]), ["replaced", "edited"], "a new inode, and a new ctime");

    reset();
    replace();
    put("edited", "after!", "2020-01-02 03:04:05.678901234");
    assert_eq!(changed(&["--ignore-ctime"]), ["replaced"], "only the new inode is detected");

    // The file's time falls within the scan, and a second write keeps the same time.
    reset();
    put("racy", "before", "2 seconds");
    backup(&dev, &[path]);
    let seen = fs::metadata(tree.join("racy")).unwrap().modified().unwrap();
    pause();
    fs::write(tree.join("racy"), "after!").unwrap();
    fs::File::options().write(true).open(tree.join("racy")).unwrap().set_modified(seen).unwrap();
    assert_eq!(changed(&["--ignore-ctime"]), ["racy"], "its time lies within the scan");
    dev.stop();
}

struct Rng(u64);

impl Rng {
    /// Seeds from `FARSHORE_SEED` or the clock, and prints the seed so that a run can be
    /// reproduced.
    fn new() -> Self {
        let now =
            || std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos() as u64;
        let seed =
            std::env::var("FARSHORE_SEED").map_or_else(|_| now() % 1_000_000, |text| text.parse().unwrap());
        eprintln!("FARSHORE_SEED={seed}");
        Rng(seed)
    }
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Small packs keep the data in flight as small a share of this test's tree as it is of a large
/// one.
const PACK_BYTES: u32 = 256 << 10;

fn small_packs(dev: &Dev) {
    let chunks = ChunkSizes { min: 16 << 10, mean: 64 << 10, max: 256 << 10 };
    let config = RepoConfig { chunks, pack_bytes: PACK_BYTES, ..RepoConfig::default() };
    dev.init_with("1 region", config);
}

/// Runs a command and kills it once its status reports `bytes` done. Returns false if it finished
/// first.
fn kill_after(dev: &Dev, args: &[&str], bytes: u64) -> bool {
    let mut command = farshore();
    command.envs(dev.env()).env("FARSHORE_PROGRESS_FPS", "60").args(args).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for line in lines.map_while(Result::ok) {
        let line: Value = serde_json::from_str(&line).unwrap();
        let done = line["bytes_done"].as_u64().or(line["bytes_restored"].as_u64());
        if line["message_type"] == "status" && done.unwrap() >= bytes {
            child.kill().unwrap();
            child.wait().unwrap();
            return true;
        }
    }
    assert!(child.wait().unwrap().success());
    false
}

/// Writes random files of these sizes in MiB and returns the total in bytes.
fn noise(dir: &Path, megabytes: &[u64]) -> u64 {
    fs::create_dir_all(dir).unwrap();
    for (n, size) in megabytes.iter().enumerate() {
        fs::write(dir.join(n.to_string()), attributes::random_bytes((*size as usize) << 20)).unwrap();
    }
    megabytes.iter().sum::<u64>() << 20
}

/// Bound on the data lost with a killed client: 16 MiB of read buffer, chunks being sealed, and the
/// small packs in flight. If its lease expires, data stored since the last checkpoint is lost too.
/// The bound is less than the two default-size packs that are uploaded at a time.
const IN_FLIGHT_BYTES: u64 = 60 << 20;

fn percent(part: u64, of: u64) -> f64 {
    part as f64 * 100.0 / of as f64
}

#[test]
#[ignore = "moves gigabytes: .ci/long slow"]
fn ci_long_a_backup_that_was_killed_is_not_sent_again() {
    let work = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.time("session_lease = \"25s\"");
    dev.restart();
    small_packs(&dev);
    for lease_ends in [false, true] {
        let tree = work.path().join(lease_ends.to_string());
        let total = noise(&tree, &[50; 8]);
        let args = ["backup", tree.to_str().unwrap(), "--json"];
        assert!(kill_after(&dev, &args, total * 9 / 10), "it was done before");
        if lease_ends {
            collect(&dev);
        }
        let second = backup(&dev, &[tree.to_str().unwrap()]);
        let sent = second["data_added_packed"].as_u64().unwrap();
        let when = if lease_ends { "after its lease had ended" } else { "at once" };
        eprintln!(
            "A first backup of {} MiB was killed at 90 %: the second, {when}, stored {:.1} % of it.",
            total >> 20,
            percent(sent, total)
        );
        assert!(sent <= total / 10 + IN_FLIGHT_BYTES, "{second}");
        let back = work.path().join("back");
        restore(&dev, &tree, &back, &[]);
        assert_same(&tree, &back, &[]);
        fs::remove_dir_all(back).unwrap();
    }
    dev.stop();
}

/// Waits until no session is open and all unreferenced packs are deleted.
fn collect(dev: &Dev) {
    let deadline = deadline();
    loop {
        let left = json_line(&dev.ok(&["prune", "--json"]), "summary");
        if ["sessions", "dead", "condemned", "in_use"].iter().all(|what| left[what] == 0) {
            return;
        }
        assert!(Instant::now() < deadline, "{left}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Total bytes that the nodes have read from disk or the page cache.
fn read_by_nodes(dev: &Dev) -> u64 {
    let read = |node: &Value| {
        let io = fs::read_to_string(format!("/proc/{}/io", node["pid"])).unwrap();
        io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse::<u64>().unwrap()
    };
    dev.nodes().iter().map(read).sum()
}

#[test]
#[ignore = "moves gigabytes: .ci/long slow"]
fn ci_long_a_restore_that_was_killed_again_and_again_fetches_little_twice() {
    let mut rng = Rng::new();
    let work = tempfile::tempdir().unwrap();
    let tree = work.path().join("tree");
    let back = work.path().join("back");
    let total = noise(&tree, &[200, 1, 150, 30, 100, 2, 90, 27]);
    let dev = Dev::start(&work.path().join("dev"));
    small_packs(&dev);
    backup(&dev, &[tree.to_str().unwrap()]);
    let before = read_by_nodes(&dev);
    restore(&dev, &tree, &back, &[]);
    let once = read_by_nodes(&dev) - before;
    assert!(once >= total, "{once} bytes were read for {total}");
    fs::remove_dir_all(&back).unwrap();

    let spec = format!("latest:{}", tree.display());
    let args = ["restore", &spec, "--target", back.to_str().unwrap(), "--resume", "--json"];
    let before = read_by_nodes(&dev);
    // Ten such amounts, plus what is restored before each signal arrives, are less than the total.
    let killed = (0..10).filter(|_| kill_after(&dev, &args, rng.below(total / 20))).count();
    assert_eq!(killed, 10);
    dev.ok(&args);
    let all = read_by_nodes(&dev) - before;
    eprintln!(
        "A restore of {} MiB was killed ten times and resumed: nodes read {:.1} % of what one without a break takes.",
        total >> 20,
        percent(all, once)
    );
    // The target directory has the time of the last run, which found it non-empty.
    assert_same(&tree, &back, &[Except::DirTimes]);
    assert!(all <= once + once / 20, "{all} bytes were read instead of {once}");
    dev.stop();
}
