//! Whole systems: file system snapshots, mounts, accounts, and patterns that match nothing.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::{failed, passed};
use farshore_client::testing::skip;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

fn shell(home: &Home, script: &str) -> Command {
    drop(symlink(env!("CARGO_BIN_EXE_farshore"), home.path("bin/farshore")));
    let mut command = home.enter(Command::new("sh"));
    command.envs(home.command().get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.args(["-c", script]);
    command
}

/// Runs a case of `tests/system/cases.sh`, if this user is root and the shell command `needs` succeeds.
fn as_root(case: &str, needs: &str) {
    let probe = Command::new("unshare").args(["--mount", "sh", "-c", needs]).output();
    if !probe.is_ok_and(|ran| ran.status.success()) {
        return skip(format!("it needs root, and `{needs}`"));
    }
    let home = Home::set_up(&STORES);
    let settings = home.cluster().join("on-demand.toml");
    fs::write(
        &settings,
        fs::read_to_string(&settings).unwrap().replace("linger_seconds = 0", "linger_seconds = 15"),
    )
    .unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/cases.sh");
    passed(
        shell(&home, "timeout -s KILL 900 unshare --mount bash \"$0\" $1")
            .args([script, case])
            .output()
            .unwrap(),
    );
}

const BTRFS: &str = "command -v mkfs.btrfs && grep btrfs /proc/filesystems && test -b $(losetup --find)";

#[test]
#[ignore = "slow"]
fn each_subvolume_is_read_from_a_snapshot_or_is_a_gap() {
    as_root("btrfs_volumes", BTRFS);
}

#[test]
#[ignore = "slow"]
fn the_next_backup_removes_the_snapshots_of_a_killed_one() {
    as_root("btrfs_kills", BTRFS);
}

#[test]
#[ignore = "slow"]
fn kernel_and_hung_mounts_are_not_read_and_a_new_disk_is_named_once() {
    as_root("mounts", "test -w /dev/fuse");
}

#[test]
#[ignore = "slow"]
fn owners_and_acls_follow_their_names() {
    as_root("owners", "command -v setfacl");
}

#[test]
#[ignore = "slow"]
fn a_living_system_keeps_its_disks_boot_and_network() {
    as_root("living_system", "true");
}

#[test]
#[ignore = "slow"]
fn sparse_files_leave_space_for_those_after_them() {
    as_root("holes", "true");
}

#[test]
#[ignore = "slow"]
fn patterns_that_miss_are_named_and_generic_ones_are_not() {
    let home = Home::set_up(&STORES);
    ["source/a [raw]", "source/scratch/x", "source/tmp/x"].iter().for_each(|name| home.write(name, "x"));
    home.write("generic", "/tmp\n/var/lib/docker\n*.py[co]\n");
    let run = |line: &str| passed(shell(&home, &format!("farshore {line} 2>&1")).output().unwrap());
    let said = run("backup source --exclude-file generic -e '/proc/*' -e /scratch -e /typo -e 'a [raw]'");
    let named = said.lines().filter_map(|line| line.split_once("the exclude pattern ")?.1.split(' ').next());
    assert_eq!(Vec::from_iter(named), ["/scratch", "/typo", "a"], "{said}");
    for what in ["latest", "--all"] {
        let said = run(&format!("restore {what} -t back -i file -i file -i 'f*' -i 'a [raw]'"));
        let named =
            said.lines().filter_map(|line| line.split_once("the include pattern ")?.1.split(';').next());
        assert_eq!(Vec::from_iter(named), ["a [raw]"], "{said}");
        let absent = home.run(&["restore", what, "-t", "back", "-i", "file", "-i", "/typo"]);
        failed(absent, 1, "typo");
    }
}

#[test]
#[ignore = "slow"]
fn the_advice_for_a_linked_parent_works() {
    let home = Home::set_up(&STORES);
    home.write("big/data/file", "x");
    symlink("../big", home.path("source/it's")).unwrap();
    home.ok(&["backup", "source/it's/data"]);
    fs::remove_file(home.path("big/data/file")).unwrap();
    let refused =
        home.run(&["restore", &format!("latest:{}", home.path("source").display()), "-t", "source"]);
    let said = String::from_utf8(refused.stderr).unwrap();
    let (_, advice) = said.lines().find_map(|line| line.split_once("through it with: ")).expect(&said);
    passed(shell(&home, advice).output().unwrap());
    assert!(home.path("big/data/file").exists());
}
