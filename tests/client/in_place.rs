//! Restores onto targets with little free space or few permissions.

use crate::harness::attributes::random_bytes;
use crate::harness::runner::Ran;
use crate::harness::scratch::{Mount, Scratch};
use farshore_client::testing::skip;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, chown};

#[test]
fn a_restore_asks_for_no_more_than_it_needs() {
    let s = Scratch::start();
    files_keep_their_inodes(&s);
    if let Some(_mounted) = s.mount("tmpfs", "disk", "size=12m") {
        one_copy_is_enough(&s);
        a_bind_mount_is_written_in_place(&s);
        ancestors_need_only_search_permission(&s);
    }
}

fn files_keep_their_inodes(s: &Scratch) {
    let files = [("db/grown", 3 << 20, 5 << 20), ("db/shrunk", 3 << 20, 100), ("db/small", 100, 100)];
    let wanted = files.map(|(_, len, _)| random_bytes(len));
    files.iter().zip(&wanted).for_each(|((name, ..), bytes)| s.write(name, bytes));
    s.write("db/linked", "old");
    s.ok("backup db");
    files.iter().for_each(|(name, _, len)| s.write(name, random_bytes(*len)));
    s.write("db/linked", "new");
    fs::hard_link(s.path("db/linked"), s.path("other-name")).unwrap();
    let inodes = || files.map(|(name, ..)| s.path(name).metadata().unwrap().ino());
    let before = inodes();
    s.ok("restore latest:@/db --target db --in-place --verify");
    assert_eq!(inodes(), before);
    assert!(files.map(|(name, ..)| fs::read(s.path(name)).unwrap()) == wanted);
    assert_eq!(["db/linked", "other-name"].map(|name| fs::read(s.path(name)).unwrap()), [b"old", b"new"]);
}

fn one_copy_is_enough(s: &Scratch) {
    let table = random_bytes(8 << 20);
    s.write("disk/table", &table);
    s.ok("backup disk");
    File::options().write(true).open(s.path("disk/table")).unwrap().write_all_at(b"damage", 5 << 20).unwrap();
    s.run("restore latest:@/disk --target disk").ends(1, "--in-place");
    s.ok("restore latest:@/disk --target disk --in-place");
    assert!(fs::read(s.path("disk/table")).unwrap() == table);
}

/// A container's `/etc/hosts` is such a bind mount.
fn a_bind_mount_is_written_in_place(s: &Scratch) {
    s.write("etc/hosts", "saved");
    s.ok("backup etc");
    s.write("outside", "changed since");
    rustix::mount::mount_bind(s.path("outside"), s.path("etc/hosts")).unwrap();
    let _mounted = Mount(s.path("etc/hosts"));
    s.run("restore latest:@/etc --target etc").ends(0, "written in place");
    assert_eq!(fs::read(s.path("outside")).unwrap(), b"saved");
}

fn ancestors_need_only_search_permission(s: &Scratch) {
    s.write("home/u/f", "mine");
    ["home/u", "home/u/f"].iter().for_each(|name| chown(s.path(name), Some(4242), Some(4242)).unwrap());
    s.ok("backup home/u");
    let home = s.expand("@/root@/home");
    let own = s.expand("@/root@/home/u");
    fs::create_dir_all(&own).unwrap();
    chown(&own, Some(4242), Some(4242)).unwrap();
    fs::set_permissions(&home, Permissions::from_mode(0o711)).unwrap();
    s.write("profile", fs::read(&s.repo.env()["FARSHORE_PROFILE"]).unwrap());
    let user = ["setpriv", "--reuid=4242", "--regid=4242", "--clear-groups"];
    let ran = Ran::of(&mut s.command_under(&user, "restore latest --target root --profile profile"));
    if ran.err.contains("setpriv") {
        return skip(format!("another user cannot run the binary: {}", ran.err));
    }
    assert_eq!(fs::read_to_string(format!("{own}/f")).unwrap_or_default(), "mine", "{ran:?}");
}
