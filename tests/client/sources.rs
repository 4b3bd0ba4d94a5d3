//! Sources that are empty, locked or have wrong metadata. A backup saves them in full or reports
//! what it lacks.

use crate::harness::attributes::random_bytes;
use crate::harness::runner::Ran;
use crate::harness::scratch::Scratch;
use crate::harness::{json_line, odd_fs};
use farshore_client::testing::skip;
use rustix::fs::{Timespec, Timestamps, XattrFlags, futimens, setxattr};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::process::{Command, Stdio};

#[test]
fn a_backup_has_everything_or_says_what_it_lacks() {
    let s = Scratch::start();
    a_source_that_gives_nothing_ends_with_3(&s);
    another_path_is_recorded(&s);
    a_lease_is_waited_out(&s);
    holes_are_not_read(&s);
    the_soft_limit_on_open_files_is_raised(&s);
    fuse_metadata_is_not_believed(&s);
    if let Some(_mounted) = s.mount("tmpfs", "mem", "") {
        an_overlay_is_one_file_system(&s);
        lost_attributes_are_named(&s);
        times_are_left_alone_and_printed_right(&s);
    }
}

#[test]
fn a_path_of_which_only_the_name_is_saved_is_no_success() {
    let s = Scratch::start();
    s.write("disk/thesis", "1");
    s.write("home/notes", "1");
    for (link, target) in [("documents", "../disk"), ("dangling", "../away"), ("shortcut", "../disk/thesis")]
    {
        std::os::unix::fs::symlink(target, s.path("home").join(link)).unwrap();
    }
    for (path, says) in [
        ("home/documents/", "give its target"),
        ("home/shortcut", "give its target"),
        ("home/dangling", "target is missing"),
        ("/dev/null", "no data"),
    ] {
        s.run(&format!("backup --quiet {path}")).ends(1, says);
        s.run(&format!("backup --quiet home/notes {path}")).ends(3, says);
        assert!(s.ok("ls latest").contains("notes"), "the other paths are saved");
    }
    s.ok("backup home/documents disk");
    s.ok("backup home/documents home/notes --accept documents");
    s.run("backup home/documents . --exclude disk").ends(3, "give its target");
    for (list, code) in [
        ("home/documents", 1),
        ("home/notes home/documents", 3),
        ("home home/documents", 0),
        ("home/notes home/shortcut home/dangling", 0),
    ] {
        s.write("list", list.replace(' ', "\n"));
        s.run("backup --files-from list").ends(code, "");
    }
}

fn a_source_that_gives_nothing_ends_with_3(s: &Scratch) {
    s.run("backup --stdin --stdin-filename db.sql").ends(3, "db.sql");
    s.run("backup --stdin-from-command --stdin-filename db.sql -- true").ends(3, "db.sql");
    s.write("here/f", "1");
    for missing in ["share/data", "share/*"] {
        s.write("list", format!("here\n{missing}\n"));
        let out = s.run("backup --json --files-from list").ends(3, "share");
        assert_eq!(json_line(&out, "summary")["sources_missing"], 1);
    }
    for rule in ["--exclude f", "--exclude *", "--exclude-larger-than 0"] {
        s.run(&format!("backup here {rule}")).ends(3, "here: everything in it is excluded");
    }
    fs::create_dir(s.path("empty")).unwrap();
    s.run("backup empty").ends(0, "has no file");
}

fn another_path_is_recorded(s: &Scratch) {
    let backup = |words: &str| json_line(&s.ok(&format!("backup --json {words}")), "summary");
    s.write("monday/sub/kept", "1");
    s.write("monday/sub/cache", "2");
    fs::create_dir(s.path("private")).unwrap();
    fs::set_permissions(s.path("private"), fs::Permissions::from_mode(0o700)).unwrap();
    // A recent mtime would have the file read again.
    File::open(s.path("monday/sub/kept")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let flags = "--as @/private/absent/srv --exclude @/private/absent/srv/sub/cache --ignore-ctime";
    let first = backup(&format!("monday {flags}"));
    assert_eq!(s.saved(), "kept");
    assert_eq!(s.ok("dump latest @/private/absent/srv/sub/kept"), "1");
    let above =
        || s.entries("latest").into_iter().take_while(|entry| entry["name"] != "srv").collect::<Vec<_>>();
    let before = above();
    assert_eq!(before[before.len() - 2]["permissions"], "drwx------", "a restore in place keeps it private");

    fs::rename(s.path("monday"), s.path("tuesday")).unwrap();
    s.write("private/sibling", "");
    let second = backup(&format!("tuesday {flags}"));
    assert_eq!((&second["parent"], &second["files_unmodified"]), (&first["snapshot_id"], &1.into()));
    assert_eq!(above(), before);

    backup("tuesday --as /");
    assert_eq!(s.ok("dump latest /sub/cache"), "2");
    backup("--image tuesday/sub/kept --as /dev/vg/data");
    assert_eq!(s.ok("dump latest /dev/vg/data"), "1");
    s.run("backup monday --as /srv").ends(1, "monday: No such file");
    s.run("backup tuesday/sub/kept --as /").ends(1, "only a directory");
    s.run("backup tuesday private --as /srv").ends(1, "exactly one path");
    s.run("backup tuesday --as srv").ends(1, "absolute");
}

/// The default action of SIGIO ends the holder, which gives up the lease.
fn a_lease_is_waited_out(s: &Scratch) {
    s.write("leased/open.ods", "sheet");
    let hold = "import fcntl, os, sys, time; \
        fcntl.fcntl(os.open(sys.argv[1], os.O_RDWR), fcntl.F_SETLEASE, fcntl.F_WRLCK); \
        print('held', flush=True); time.sleep(60)";
    let mut python = Command::new("python3");
    let Ok(mut holder) =
        python.args(["-c", hold]).arg(s.path("leased/open.ods")).stdout(Stdio::piped()).spawn()
    else {
        return skip("no python3 to hold a lease");
    };
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let ran = s.run("backup leased");
    let _ = (holder.kill(), holder.wait());
    ran.ends(0, "");
    assert_eq!(s.ok("dump latest @/leased/open.ods"), "sheet");
}

fn holes_are_not_read(s: &Scratch) {
    const LEN: u64 = 64 << 30;
    s.write("thin/table", "start");
    File::options().write(true).open(s.path("thin/table")).unwrap().write_all_at(b"end", LEN - 3).unwrap();
    // Reading or hashing the hole would take more processor time than this.
    let run = |words| Ran::of(&mut s.command_under(&["prlimit", "--cpu=15"], words)).ends(0, "");
    run("backup thin");
    run("restore latest:@/thin --target thin-back --sparse --verify");
    let back = File::open(s.path("thin-back/table")).unwrap();
    let mut end = [0; 4];
    back.read_exact_at(&mut end, LEN - 4).unwrap();
    assert_eq!((&end, back.metadata().unwrap().len()), (b"\0end", LEN));
}

fn the_soft_limit_on_open_files_is_raised(s: &Scratch) {
    s.write(&format!("deep/{}f", "d/".repeat(200)), "x");
    Ran::of(&mut s.command_under(&["prlimit", "--nofile=64:"], "backup deep")).ends(0, "");
    assert_eq!(s.saved(), "f");
}

fn fuse_metadata_is_not_believed(s: &Scratch) {
    let claimed = odd_fs::CLAIMED as usize;
    let files = [("long", 20 << 20), ("one", claimed), ("other", claimed), ("short", 10)];
    let files = files.map(|(name, len)| (name, random_bytes(len)));
    let Some(_mounted) = odd_fs::mount(&s.path("odd"), files.to_vec()) else { return };
    s.ok("backup odd");
    s.ok("restore latest:@/odd --target odd-back");
    for (name, bytes) in files {
        assert!(fs::read(s.path("odd-back").join(name)).unwrap() == bytes, "{name}");
    }
}

fn an_overlay_is_one_file_system(s: &Scratch) {
    s.write("low/etc/old.conf", "1");
    ["mem/up", "mem/work"].iter().for_each(|dir| fs::create_dir(s.path(dir)).unwrap());
    let layers = "lowerdir=@/low,upperdir=@/mem/up,workdir=@/mem/work,xino=off";
    let Some(_overlay) = s.mount("overlay", "union", layers) else { return };
    s.write("union/etc/new.conf", "2");
    let _inner = s.mount("tmpfs", "union/mnt", "");
    s.write("union/mnt/foreign", "3");
    s.ok("backup -x union");
    assert_eq!(s.saved(), "new.conf old.conf");
}

fn lost_attributes_are_named(s: &Scratch) {
    // The first file's attribute names are too long to list, and the second's values too large to
    // store.
    for (name, count, digits, size) in [("mem/many", 400, 200, 1), ("mem/large", 20, 2, 60_000)] {
        s.write(name, "");
        let set =
            |n| setxattr(s.path(name), format!("user.{n:0digits$}"), &vec![1; size], XattrFlags::empty());
        if let Err(error) = (0..count).try_for_each(set) {
            return skip(format!("tmpfs takes no user attributes here: {error}"));
        }
        s.run(&format!("backup {name}")).ends(3, "extended attribute");
        assert_eq!(s.saved(), name["mem/".len()..]);
    }
}

fn times_are_left_alone_and_printed_right(s: &Scratch) {
    let times = [("mem/t/early", -152_391_233), ("mem/t/late", 253_402_387_200), ("mem/t", 1_000)];
    times[..2].iter().for_each(|(name, _)| s.write(name, "1"));
    for (name, tv_sec) in times {
        let at = |tv_sec| Timespec { tv_sec, tv_nsec: 0 };
        let times = Timestamps { last_access: at(7), last_modification: at(tv_sec) };
        futimens(File::open(s.path(name)).unwrap(), &times).unwrap();
    }
    s.ok("backup mem/t");
    s.ok("check --against @/mem/t");
    assert_eq!(times.map(|(name, _)| s.path(name).metadata().unwrap().atime()), [7; 3]);
    for (flag, between) in [("--json", 'T'), ("--long", ' ')] {
        let listing = Ran::of(s.command(&format!("ls latest {flag}")).env("TZ", "UTC")).ends(0, "");
        for time in [format!("1965-03-04{between}05:06:07"), format!("10000-01-02{between}00:00:00")] {
            assert!(listing.contains(&time), "{time} in {listing}");
        }
    }
}
