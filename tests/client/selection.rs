//! Selecting what to back up and restore: the real binary against a real cluster, checked by other
//! programs.

use crate::harness::{Dev, Repo, farshore, json_line, let_files_age, noise, temp_dir, tree_differences};
use farshore_client::testing::skip;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

fn put(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

fn backup(repo: &Repo, args: &[&str]) -> Value {
    json_line(&repo.ok(&[&["backup", "--json"], args].concat()), "summary")
}

/// The paths in a snapshot below a directory, relative to it.
fn names(repo: &Repo, snapshot: &Value, root: &Path) -> BTreeSet<String> {
    let prefix = format!("{}/", root.display());
    let listed = repo.ok(&["ls", snapshot["snapshot_id"].as_str().unwrap()]);
    listed.lines().filter_map(|line| Some(line.strip_prefix(&prefix)?.to_owned())).collect()
}

fn with_input(repo: &Repo, args: &[&str], input: &[u8]) -> Output {
    let mut command = farshore();
    command.envs(repo.env()).args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn exclusions_leave_out_what_they_name() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let tree = &work.path().join("tree");
    for name in ["a.log", "keep.log", "b.txt", "sub/c.LOG", "sub/d.txt", "build/x", "cache/y", "marked/z"] {
        put(&tree.join(name), name.as_bytes());
    }
    put(&tree.join("cache/CACHEDIR.TAG"), b"Signature: 8a477f597d28d172789f06886806bc55\n# more");
    put(&tree.join("marked/.nobackup"), b"");
    put(&tree.join("big"), &noise(1, 30_000));
    put(&tree.join(".gitignore"), b"build/\n!sub/d.txt\n");
    put(&tree.join("sub/.gitignore"), b"d.*\n");
    let path = tree.to_str().unwrap();
    let list = tree.parent().unwrap().join("patterns");
    fs::write(&list, "# logs\n*.log\n\n!keep.log\n").unwrap();
    let all = names(repo, &backup(repo, &[path]), tree);
    let listed = |args: &[&str]| repo.ok(&[&["ls", "latest", path], args].concat()).lines().count();
    assert!(listed(&["--recursive"]) == all.len() && listed(&[]) < all.len());
    let without = |args: &[&str]| {
        let left = names(repo, &backup(repo, &[&[path], args].concat()), tree);
        all.difference(&left).map(String::clone).collect::<Vec<_>>()
    };
    assert_eq!(without(&["--exclude", "*.log"]), ["a.log", "keep.log"]);
    assert_eq!(without(&["--iexclude", "*.log"]), ["a.log", "keep.log", "sub/c.LOG"]);
    assert_eq!(without(&["--exclude-file", list.to_str().unwrap()]), ["a.log"]);
    assert_eq!(without(&["--exclude", &format!("{path}/sub")]).len(), 4);
    assert_eq!(without(&["--exclude-caches"]), ["cache/y"]);
    assert_eq!(without(&["--exclude-if-present", ".nobackup"]), ["marked/z"]);
    assert!(without(&["--exclude-if-present", ".nobackup:header"]).is_empty());
    assert_eq!(without(&["--exclude-larger-than", "20K"]), ["big"]);
    assert_eq!(without(&["--git-ignore"]), ["build", "build/x", "sub/d.txt"]);
    assert_eq!(without(&["--custom-ignorefile", "nothing"]), Vec::<String>::new());
    repo.fails(&["backup", path, "--exclude", "[x"], 1, "no pattern");
    repo.fails(&["backup", path, "--exclude-larger-than", "much"], 1, "--exclude-larger-than");

    // With -x, another file system is saved as an empty directory. This needs permission to mount.
    let mount = tree.join("mounted");
    fs::create_dir(&mount).unwrap();
    let mounted = Command::new("mount").args(["-t", "tmpfs", "none"]).arg(&mount).output();
    if mounted.is_ok_and(|output| output.status.success()) {
        fs::write(mount.join("elsewhere"), b"x").unwrap();
        let taken = |args: &[&str]| names(repo, &backup(repo, args), tree);
        let named = taken(&[path, mount.to_str().unwrap(), "-x"]);
        let with = taken(&[path]);
        let without = taken(&[path, "-x"]);
        let gone: Vec<_> = with.difference(&without).collect();
        assert!(Command::new("umount").arg(&mount).status().unwrap().success());
        assert_eq!(gone, ["mounted/elsewhere"]);
        assert_eq!(named, with, "a named path is saved on any file system");
        // The snapshot has an empty directory there, but --delete must not empty a file system
        // mounted on it.
        let into = tree.parent().unwrap().join("back");
        let restore = || {
            let spec = format!("latest:{path}");
            repo.ok(&["restore", &spec, "--target", into.to_str().unwrap(), "--delete"])
        };
        restore();
        put(&into.join("extra"), b"");
        for mount in [&["-t", "tmpfs", "none"][..], &["--bind", tree.join("sub").to_str().unwrap()]] {
            assert!(Command::new("mount").args(mount).arg(into.join("mounted")).status().unwrap().success());
            put(&into.join("mounted/kept"), b"");
            let said = restore();
            assert!(into.join("mounted/kept").exists() && !into.join("extra").exists(), "{said}");
            assert!(Command::new("umount").arg(into.join("mounted")).status().unwrap().success());
        }
    } else {
        skip("this test may not mount: -x was not tried");
    }
}

#[test]
fn lists_name_what_is_saved() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let dir = &work.path().join("dir");
    for name in ["one", "two", "odd\nname", " spaced "] {
        put(&dir.join(name), name.as_bytes());
    }
    let list = dir.join("list");
    let root = dir.display();
    let take = |flag: &str, text: String| {
        fs::write(&list, text).unwrap();
        names(repo, &backup(repo, &[flag, list.to_str().unwrap()]), dir)
    };
    let set = |names: &[&str]| names.iter().map(|name| (*name).into()).collect::<BTreeSet<String>>();
    assert_eq!(take("--files-from", format!("# all\n{root}/[ot]*o\n{root}/nothing*\n")), set(&["two"]));
    assert_eq!(
        take("--files-from-verbatim", format!("{root}/one\n{root}/ spaced \n")),
        set(&["one", " spaced "])
    );
    let raw = take("--files-from-raw", format!("{root}/odd\nname\0{root}/one\0"));
    assert!(raw.contains("one") && raw.len() == 2, "{raw:?}");
    // JSON keeps control characters, because programs look files up by the printed name.
    let gone = dir.join("gone \u{85}");
    let there = dir.join("one");
    let said = repo.run(&["backup", "--json", "-n", there.to_str().unwrap(), gone.to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&said.stderr).contains("gone \u{85}\""), "{said:?}");
    let piped =
        with_input(repo, &["backup", "--json", "--files-from", "-"], format!("{root}/one\n").as_bytes());
    let piped = json_line(&String::from_utf8_lossy(&piped.stdout), "summary");
    assert_eq!(names(repo, &piped, dir), set(&["one"]));
    fs::write(&list, b"# nothing\n").unwrap();
    repo.fails(&["backup", "--files-from", list.to_str().unwrap()], 1, "nothing to back up");
}

#[test]
fn a_stream_is_saved_only_if_its_command_succeeds() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let work = work.path();
    let bytes = noise(5, 3_000_000);
    let args = ["backup", "--json", "--stdin", "--stdin-filename", "dir/dump.sql", "--tag", "dump"];
    let output = with_input(repo, &args, &bytes);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let summary = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
    assert_eq!(
        (&summary["total_bytes_processed"], &summary["total_files_processed"]),
        (&3_000_000.into(), &1.into())
    );
    let into = work.join("stream");
    repo.ok(&["restore", "latest", "--tag", "dump", "--target", into.to_str().unwrap()]);
    assert!(fs::read(into.join("dir/dump.sql")).unwrap() == bytes);

    let count = || repo.ok(&["snapshots"]).lines().count();
    let before = count();
    let failing = ["backup", "--stdin-from-command", "--", "sh", "-c", "echo half; exit 3"];
    repo.fails(&failing, 1, "exit status: 3");
    repo.fails(&["backup", "--stdin-from-command", "--", "/no/such/program"], 1, "cannot start");
    repo.fails(&["backup", "--stdin", "--stdin-filename", "/"], 1, "give another --stdin-filename");
    assert_eq!(count(), before, "a command that fails leaves no snapshot");
    let good = ["--stdin-from-command", "--stdin-filename", "said", "--", "sh", "-c", "echo whole"];
    let saved = backup(repo, &good);
    assert_eq!(saved["total_bytes_processed"], 6);
    assert_eq!(count(), before + 1);
}

#[test]
fn flags_choose_the_parent_and_a_dry_run_predicts_the_size() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let dir = &work.path().join("dir");
    put(&dir.join("file"), &noise(9, 200_000));
    let path = dir.to_str().unwrap();
    let text = |value: &Value| value["snapshot_id"].as_str().unwrap_or_default().to_owned();
    let dry = backup(repo, &[path, "--dry-run"]);
    assert_eq!(
        (&dry["snapshot_id"], &dry["dry_run"], &dry["bytes_sent"]),
        (&Value::Null, &true.into(), &0.into())
    );
    assert!(
        dry["data_added"].as_u64().unwrap() >= 200_000
            && dry["data_added_packed"].as_u64().unwrap() >= 190_000
    );
    let logged = repo.run(&["backup", path, "--dry-run", "--quiet", "--progress-fps", "60"]);
    assert!(String::from_utf8_lossy(&logged.stderr).contains("[0:0"), "{logged:?}");
    let first = backup(repo, &[path, "--host", "one"]);
    let added = |summary: &Value| summary["data_added"].as_u64().unwrap();
    // The times of ancestor directories change, and with them a byte or two of their entries.
    assert!(added(&dry).abs_diff(added(&first)) < 100, "a dry run predicts the size: {dry} {first}");
    let unchanged = backup(repo, &[path, "--host", "one", "--skip-if-unchanged"]);
    assert_eq!(unchanged["snapshot_id"], Value::Null);
    let other = backup(repo, &[path, "--host", "two"]);
    assert_eq!(other["parent"], Value::Null, "another host has another parent");
    let grouped = backup(repo, &[path, "--host", "three", "--group-by", "paths", "--compression", "fastest"]);
    assert_eq!(grouped["parent"].as_str(), Some(&*text(&other)));
    let named = backup(repo, &[path, "--host", "three", "--parent", &text(&first)[..8]]);
    assert_eq!(named["parent"].as_str(), Some(&*text(&first)));
    repo.fails(&["backup", path, "--parent", "abcdabcd"], 1, "abcdabcd");
    let_files_age();
    put(&dir.join("file"), &noise(10, 200_000));
    let changed =
        backup(repo, &[path, "--host", "three", "--skip-if-unchanged", "--time", "2026-01-31 10:00:00"]);
    assert_eq!(changed["files_changed"], 1);
    let listed = repo.ok(&["snapshots", &text(&changed)[..8], "--json"]);
    assert!(listed.contains("2026-01-31T") || listed.contains("2026-01-30T"), "{listed}");
}

#[test]
fn a_path_through_a_link_is_saved_where_it_was_asked_for() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let dir = &work.path().join("dir");
    put(&dir.join("disk/shop/file"), b"sold");
    std::os::unix::fs::symlink("disk", dir.join("data")).unwrap();
    let whole = dir.to_str().unwrap();
    let shop = dir.join("data/shop");
    let saved = backup(repo, &[shop.to_str().unwrap()]);
    assert_eq!(names(repo, &saved, &shop), BTreeSet::from(["file".into()]), "where it was asked for");
    repo.ok(&["backup", dir.join("data").to_str().unwrap(), shop.to_str().unwrap()]);
    // One path cannot be saved as both a symlink and a directory.
    repo.fails(&["backup", whole, shop.to_str().unwrap()], 3, "leads through it");
}

#[test]
fn an_image_is_always_read_and_only_its_bytes_count() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let dir = &work.path().join("dir");
    // An image has fixed-size chunks, so one changed block makes one new chunk.
    let mut bytes = noise(3, 9 << 20);
    bytes[..4 << 20].fill(0);
    put(&dir.join("disk.img"), &bytes);
    let path = dir.join("disk.img");
    let path = path.to_str().unwrap();
    let first = backup(repo, &[path, "--image"]);
    assert_eq!(first["data_blobs"], 3, "pieces of 4 MiB");
    std::os::unix::fs::symlink("disk.img", dir.join("volume")).unwrap();
    let led = backup(repo, &[dir.join("volume").to_str().unwrap(), "--image"]);
    assert_eq!(led["total_bytes_processed"], 9 << 20, "the names of volumes are links");
    bytes[5 << 20] ^= 1;
    let times = fs::metadata(path).unwrap().modified().unwrap();
    fs::write(path, &bytes).unwrap();
    fs::File::options().write(true).open(path).unwrap().set_modified(times).unwrap();
    let second = backup(repo, &[path, "--image", "--ignore-ctime"]);
    assert_eq!(
        (&second["data_blobs"], &second["bytes_read"]),
        (&1.into(), &(9 << 20).into()),
        "an image is read regardless of its times"
    );
    let later = times + Duration::from_secs(9);
    fs::File::options().write(true).open(path).unwrap().set_modified(later).unwrap();
    let touched = backup(repo, &[path, "--image", "--skip-if-unchanged"]);
    assert_eq!(touched["snapshot_id"], Value::Null, "only its bytes count");
    let spec = format!("{}:{}", second["snapshot_id"].as_str().unwrap(), dir.display());
    let back = dir.with_extension("back");
    repo.ok(&["restore", &spec, "--target", back.to_str().unwrap(), "--sparse"]);
    assert!(fs::read(back.join("disk.img")).unwrap() == bytes);
    let taken = fs::metadata(back.join("disk.img")).unwrap().blocks() * 512;
    assert!(taken < 6 << 20, "{taken} bytes, though 4 MiB are zeros");
    let attached = Command::new("losetup").args(["--find", "--show", path]).output();
    let Some(device) = attached.ok().filter(|o| o.status.success()) else {
        return skip("this test may not attach a loop device: that was not tried");
    };
    let device = String::from_utf8(device.stdout).unwrap().trim().to_owned();
    let image = || repo.run(&["backup", "--json", &device, "--image"]);
    let saved = image();
    // Writes as a file system on the device would: the device node's times do not change.
    bytes[0] = 1;
    fs::File::options().write(true).open(path).unwrap().write_all(&bytes[..1]).unwrap();
    let changed = image();
    let dumped = repo.run(&["dump", "latest", &device, "--target", &device]);
    let plain = repo.run(&["backup", "--json", &device]);
    assert!(Command::new("losetup").args(["-d", &device]).status().unwrap().success());
    assert!(dumped.status.success() && fs::read(path).unwrap() == bytes, "{dumped:?}");
    let saved = json_line(&String::from_utf8_lossy(&saved.stdout), "summary");
    assert_eq!((&saved["total_bytes_processed"], &saved["data_blobs"]), (&(9 << 20).into(), &0.into()));
    let changed = json_line(&String::from_utf8_lossy(&changed.stdout), "summary");
    for summary in [saved, changed] {
        let spec = format!("{}:/dev", summary["snapshot_id"].as_str().unwrap());
        repo.ok(&["restore", &spec, "--target", back.to_str().unwrap(), "--overwrite", "if-changed"]);
    }
    let restored = fs::read(back.join(device.trim_start_matches("/dev/"))).unwrap();
    assert!(restored == bytes, "the second image was taken for unchanged");
    let plain = json_line(&String::from_utf8_lossy(&plain.stdout), "summary");
    assert_eq!(plain["total_bytes_processed"], 0, "without --image it is a device");
}

#[test]
fn flags_choose_what_a_restore_fetches_overwrites_and_deletes() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let work = work.path();
    let source = work.join("source");
    for n in 0..40 {
        put(&source.join(format!("d{}/f{n}", n % 4)), &noise(n, 10_000 + n * 100));
    }
    put(&source.join("large"), &noise(77, 20_000_000));
    std::os::unix::fs::symlink("large", source.join("link")).unwrap();
    let id = backup(repo, &[source.to_str().unwrap()])["snapshot_id"].as_str().unwrap().to_owned();
    let spec = format!("{id}:{}", source.display());
    let into = work.join("into");
    let target = into.to_str().unwrap();
    let restore = |args: &[&str]| {
        json_line(&repo.ok(&[&["restore", &spec, "--target", target, "--json"], args].concat()), "summary")
    };
    let plan = restore(&["--dry-run"]);
    assert_eq!(fs::read_dir(&into).map_or(0, Iterator::count), 0, "a dry run writes nothing");
    let regions = plan["plan"]["regions"].as_array().unwrap();
    let planned = plan["plan"]["bytes"].as_u64().unwrap();
    assert!(regions.len() == 3 && (20_000_000..22_000_000).contains(&planned), "{plan}");
    let avoided = restore(&["--dry-run", "--avoid-region", "cloud-b/south"]);
    let south =
        avoided["plan"]["regions"].as_array().unwrap().iter().find(|r| r["region"] == "cloud-b/south");
    assert_eq!(south.unwrap()["bytes"], 0);
    repo.ok(&["cluster", "budget", "--link", "cloud-b/south,cloud-a/north,price=0.09"]);
    let priced = restore(&["--dry-run", "--near", "cloud-a/north"]);
    assert!(priced["plan"]["price"].is_number(), "{priced}");
    repo.fails(&["restore", &spec, "--target", target, "--avoid-region", "no/where"], 1, "cloud-a/north");

    let said = ["restore", &spec, "--target", target, "--json", "--progress-fps", "60"];
    let said = repo.ok(&[&said[..], &["--verify", "--avoid-region", "cloud-c/west", "--sparse"]].concat());
    let total = |line: Value| line["message_type"] == "status" && line["total_files"] == 46;
    let mut lines = said.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    assert!(lines.any(total), "a part is counted on the way: {said}");
    let done = json_line(&said, "summary");
    assert_eq!((&done["verified"]["wrong"], &done["verified"]["files"]), (&0.into(), &41.into()));
    assert_eq!(tree_differences(&source, &into), "");

    // Matching data is not fetched, and extra files are deleted only on request.
    let mut large = fs::read(into.join("large")).unwrap();
    large[10_000_000] ^= 1;
    fs::write(into.join("large"), large).unwrap();
    fs::write(into.join("d1/extra"), b"x").unwrap();
    let repaired = restore(&[]);
    assert!(repaired["bytes_fetched"].as_u64().unwrap() < 5_000_000, "{repaired}");
    assert!(into.join("d1/extra").exists());
    assert_eq!(restore(&["--delete"])["files_deleted"], 1);
    assert!(into.join("d1/.farshore-newer/extra").exists() && into.join(".farshore-newer/large").exists());
    let clear = |dir: &str| fs::remove_dir_all(into.join(dir).join(".farshore-newer")).unwrap();
    ["", "d1"].into_iter().for_each(clear);
    restore(&[]);
    assert_eq!(tree_differences(&source, &into), "");
    fs::write(into.join("d1/f1"), b"mine").unwrap();
    assert_eq!(restore(&["--overwrite", "never"])["files_restored"].as_u64().unwrap(), 4, "only directories");
    assert_eq!(fs::read(into.join("d1/f1")).unwrap(), b"mine");
    restore(&["--overwrite", "if-changed", "--include", "d1", "--exclude", "f5"]);
    clear("d1");
    restore(&["--include", "d1", "--exclude", "f*"]);
    assert_eq!(tree_differences(&source, &into), "");
    repo.fails(&["restore", &spec, "--target", target, "--include", "no [such] file"], 1, "matches");
    repo.fails(&["restore", &spec, "--target", target, "--verify", "--overwrite", "never"], 1, "--verify");
}

/// In a shared directory such as `/tmp`, a restore accepts only a target that belongs to root, to
/// the current user, or to the owner of the restored subtree.
#[test]
fn a_foreign_target_in_a_shared_directory_is_refused() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let dir = &work.path().join("dir");
    let tree = dir.join("tree");
    let open = dir.join("open");
    let foreign = open.join("foreign");
    put(&tree.join("file"), b"foreign");
    fs::create_dir_all(&foreign).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o1777)).unwrap();
    if chown(&foreign, Some(1), None).is_err() {
        return skip("only root can give directories away");
    }
    let spec = format!("latest:{}", tree.display());
    let restore = ["restore", &spec, "--target", foreign.to_str().unwrap()];
    backup(repo, &[tree.to_str().unwrap()]);
    repo.fails(&restore, 1, "belongs to another user");
    chown(&tree, Some(1), None).unwrap();
    backup(repo, &[tree.to_str().unwrap()]);
    repo.ok(&restore);
}

#[test]
fn a_restore_resumes_after_each_of_several_kills() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let work = work.path();
    let source = work.join("large");
    put(&source.join("one"), &noise(123, 60_000_000));
    for n in 0..300 {
        put(&source.join(format!("many/{n}")), &noise(1_000 + n, 20_000));
    }
    let id = backup(repo, &[source.to_str().unwrap()])["snapshot_id"].as_str().unwrap().to_owned();
    let spec = format!("{id}:{}", source.display());
    let into = work.join("again");
    let args = ["restore", &spec, "--target", into.to_str().unwrap(), "--resume", "--json"];
    for n in 1..=10u64 {
        let mut child = farshore().envs(repo.env()).args(args).stdout(Stdio::null()).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(100 + n * 37 % 300));
        let _ = child.kill();
        child.wait().unwrap();
    }
    let last = json_line(&repo.ok(&args), "summary");
    assert_eq!(tree_differences(&source, &into), "");
    let again = json_line(&repo.ok(&args), "summary");
    assert_eq!((&again["bytes_fetched"], &again["files_skipped"]), (&0.into(), &301.into()), "after {last}");
    let left = Command::new("find").arg(&into).args(["-name", ".farshore-*"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&left.stdout), "", "nothing unfinished is left");
}

#[test]
fn statistics_and_subsets_add_up() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let work = work.path();
    let tree = work.join("counted");
    for round in 3..6 {
        put(&work.join("other"), &noise(round, 20_000));
        backup(repo, &[work.join("other").to_str().unwrap()]);
    }
    put(&tree.join("a"), &noise(1, 5_000));
    put(&tree.join("same as a"), &noise(1, 5_000));
    put(&tree.join("b"), &noise(2, 7_000));
    fs::hard_link(tree.join("b"), tree.join("b too")).unwrap();
    let id = backup(repo, &[tree.to_str().unwrap()])["snapshot_id"].as_str().unwrap().to_owned();
    let stats = |mode: &str| {
        let text = repo.ok(&["stats", &id, "--mode", mode, "--json"]);
        serde_json::from_str::<Value>(&text).unwrap()
    };
    assert_eq!(stats("restore-size")["total_size"], 17_000, "a hard link is counted once");
    let once = stats("files-by-contents");
    assert_eq!((&once["total_size"], &once["total_file_count"]), (&12_000.into(), &2.into()));
    assert_eq!(stats("blobs-per-file")["total_blob_count"], 2);
    let all = || serde_json::from_str::<Value>(&repo.ok(&["stats", "--mode", "raw-data", "--json"])).unwrap();
    let stored = all();
    let packs = stored["total_size"].as_u64().unwrap();
    let shards = stored["shard_bytes"].as_u64().unwrap();
    assert!(shards >= packs * 3 / 2, "4+2: {stored}");
    let of_one: Value =
        serde_json::from_str(&repo.ok(&["stats", &id, "--mode", "raw-data", "--json"])).unwrap();
    assert!(of_one["total_size"].as_u64().unwrap() < packs, "{of_one}");

    let packs = || all()["packs"].as_u64().unwrap();
    let read = |args: &[&str]| {
        let line =
            json_line(&repo.ok(&[&["check", "--json", "--read-data-subset"], args].concat()), "summary");
        line["packs_read"].as_u64().unwrap()
    };
    // Garbage collection may remove packs meanwhile.
    let most = packs();
    let sum = read(&["1/3"]) + read(&["2/3"]) + read(&["3/3"]);
    assert!((packs()..=most).contains(&sum), "{sum} of {most}");
    let cursor = work.join("cursor");
    let mut sum = 0;
    let cursor = cursor.to_str().unwrap();
    for _ in 0..3 {
        sum += read(&["34%", "--cursor", cursor]);
    }
    assert!(sum >= packs(), "{sum} in three runs");
    repo.fails(&["check", "--read-data-subset", "1/3", "--cursor", cursor], 1, "--cursor");
    repo.fails(&["check", "--read-data-subset", "much"], 1, "is not a valid subset");
}

/// `--against` detects a changed byte in a file whose size and time are unchanged.
#[test]
fn a_comparison_finds_a_changed_byte() {
    let repo = &Repo::shared();
    let work = temp_dir();
    let work = work.path();
    let tree = work.join("compared");
    for name in ["same", "sub/changed", "sub/gone", "sub/rotten", "sub/deep/same"] {
        put(&tree.join(name), &noise(name.len(), 6_000));
    }
    put(&tree.join("left out"), b"x");
    let path = tree.to_str().unwrap();
    backup(repo, &[path, "--exclude", "left out"]);
    let compare = |path: &str, code| {
        let output = repo.run(&["check", "--json", "--against", path]);
        assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
        json_line(&String::from_utf8(output.stdout).unwrap(), "summary")["against"].clone()
    };
    let counts = |found: &Value| {
        ["files", "changed", "gone", "new", "wrong"].map(|name| found[name].as_u64().unwrap())
    };
    assert_eq!(counts(&compare(path, 0)), [5, 0, 0, 1, 0]);

    put(&tree.join("sub/changed"), b"another length");
    fs::remove_file(tree.join("sub/gone")).unwrap();
    put(&tree.join("sub/new"), b"");
    let rotten = tree.join("sub/rotten");
    let mut bytes = fs::read(&rotten).unwrap();
    let written = fs::metadata(&rotten).unwrap().modified().unwrap();
    bytes[4_000] ^= 1;
    fs::write(&rotten, bytes).unwrap();
    fs::File::options().append(true).open(&rotten).unwrap().set_modified(written).unwrap();
    assert_eq!(counts(&compare(path, 15)), [2, 1, 1, 2, 1]);
    // A subdirectory of the backup, and a single file.
    assert_eq!(counts(&compare(tree.join("sub/deep").to_str().unwrap(), 0)), [1, 0, 0, 0, 0]);
    assert_eq!(counts(&compare(rotten.to_str().unwrap(), 15)), [0, 0, 0, 0, 1]);
    repo.fails(&["check", "--against", "/proc"], 1, "no snapshot of");
    repo.fails(&["check", "--against", work.join("nothing").to_str().unwrap()], 1, "No such file");

    // File names are untrusted, so their escape sequences must not reach a terminal.
    let odd = work.join("odd \u{1b}[8m");
    put(&odd.join("file"), b"x");
    let odd = odd.to_str().unwrap();
    backup(repo, &[odd]);
    let command = format!("'{}' check --against '{odd}'", env!("CARGO_BIN_EXE_farshore"));
    // `script` runs its command on a pseudo-terminal.
    match Command::new("script").args(["-qec", &command, "/dev/null"]).envs(repo.env()).output() {
        Ok(shown) => {
            let text = String::from_utf8_lossy(&shown.stdout);
            assert!(text.contains("against snapshot") && !text.contains("odd \u{1b}"), "{text}");
        }
        Err(_) => skip("there is no `script` here: what a terminal shows was not checked"),
    }
}

#[test]
#[ignore = "slow"]
fn snapshots_are_copied_once_and_can_be_tagged() {
    // A copy reads everything below /dev again, so the tree cannot be in memory.
    let repo = &Repo::shared();
    let work = tempfile::tempdir().unwrap();
    let work = work.path();
    let tree = work.join("copied");
    for n in 0..30 {
        put(&tree.join(format!("d{}/f{n}", n % 3)), &noise(n, 3_000 * n));
    }
    put(&tree.join("large"), &noise(40, 9_000_000));
    std::os::unix::fs::symlink("large", tree.join("link")).unwrap();
    let path = tree.to_str().unwrap();
    let_files_age();
    backup(repo, &[path, "--host", "copied", "--tag", "x", "--time", "2026-01-02 03:04:05"]);
    put(&tree.join("d1/more"), &noise(41, 100_000));
    backup(repo, &[path, "--host", "copied", "--tag", "y"]);
    repo.ok(&["-r", "copies", "init"]);
    let own = repo.env()["FARSHORE_REPOSITORY"].clone();
    let copy = ["-r", "copies", "copy", "--from-repo", &own, "--host", "copied", "--json"];
    let said = repo.ok(&copy);
    let lines: Vec<Value> = said.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let read: Vec<u64> = lines.iter().filter_map(|line| line["bytes_read"].as_u64()).collect();
    assert_eq!(read.len(), 2, "{said}");
    assert_eq!(read[1], 100_000, "what the first copy brought is not read again");
    assert_eq!(json_line(&repo.ok(&copy), "summary")["skipped"], 2, "nothing is copied twice");
    let list = repo.ok(&["-r", "copies", "snapshots", "--json"]);
    let list: Value = serde_json::from_str(&list).unwrap();
    assert_eq!((&list[0]["tags"][0], &list[1]["tags"][0]), (&"x".into(), &"y".into()));
    assert!(list[0]["time"].as_str().unwrap().starts_with("2026-01-0"), "{list}");
    let into = work.join("from the copy");
    let spec = format!("latest:{path}");
    repo.ok(&["-r", "copies", "restore", &spec, "--target", into.to_str().unwrap()]);
    assert_eq!(tree_differences(&tree, &into), "");
    repo.ok(&["-r", "copies", "check", "--read-data"]);
    repo.fails(&["copy", "--from-repo", &own], 1, "into itself");

    // Copies into another cluster, with --near naming a region that the source does not have.
    let other = Dev::start_with(&work.join("elsewhere"), &["--regions", "4", "--nodes-per-region", "1"]);
    other.init();
    let profile = repo.env()["FARSHORE_PROFILE"].clone();
    let copy = ["copy", "--from-repo", &own, "--from-profile", &profile, "--host", "copied"];
    other.ok(&[&copy[..], &["--near", "cloud-d/east"]].concat());
    let into = work.join("from elsewhere");
    other.ok(&["restore", &spec, "--target", into.to_str().unwrap()]);
    assert_eq!(tree_differences(&tree, &into), "");
    other.stop();
    tags(repo);
}

/// The repository has two snapshots with one tag each.
fn tags(repo: &Repo) {
    let list = || -> Vec<Value> {
        let text = repo.ok(&["-r", "copies", "snapshots", "--json"]);
        serde_json::from_str::<Value>(&text).unwrap().as_array().unwrap().clone()
    };
    let before = list();
    let id = before[0]["id"].as_str().unwrap();
    let tag =
        |args: &[&str]| json_line(&repo.ok(&[&["-r", "copies", "--json", "tag"], args].concat()), "summary");
    assert_eq!(tag(&["--add", "kept,x", "--remove", "nothing", &id[..8]])["changed_snapshots"], 1);
    assert_eq!(tag(&["--add", "kept", &id[..8]])["changed_snapshots"], 0, "it has it already");
    let after = list();
    assert_eq!(after[0]["tags"], serde_json::json!(["x", "kept"]));
    for same in ["id", "time", "tree", "committed"] {
        assert_eq!(after[0][same], before[0][same], "{same} stays");
    }
    repo.ok(&["-r", "copies", "lock", id, "--for", "1d", "--mode", "compliance"]);
    repo.fails(
        &["-r", "copies", "tag", "--add", "late", id],
        16,
        "nobody can remove or label it before then",
    );
    assert_eq!(tag(&["--set", "", "--tag", "y"])["changed_snapshots"], 1, "a filter names snapshots");
    assert_eq!(list()[1]["tags"], serde_json::json!([]));
    repo.fails(&["-r", "copies", "tag", id], 1, "--set");
    let audit = repo.ok(&["cluster", "audit", "--limit", "1000"]);
    assert!(audit.contains("metadata"), "{audit}");
}
