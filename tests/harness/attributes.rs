//! Builds a tree with every attribute that a backup keeps, using only system calls.

use super::compare::walk;
use farshore_client::testing::skip;
use farshore_core::host::Entropy;
use farshore_core::host::real::OsEntropy;
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use rustix::fs::{lremovexattr, lsetxattr, makedev, mknodat, utimensat};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::Path;

const MIB: u64 = 1 << 20;
const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// Creates `dir/wide` with every attribute, and `dir/deep` with paths longer than `PATH_MAX`.
pub fn make(dir: &Path) {
    let wide = dir.join("wide");
    for name in ["empty", "names", "links/far", "holes", "lists", "modes", "times", "attributes"] {
        fs::create_dir_all(wide.join(name)).unwrap();
    }
    let large = random_bytes(9_000_000);
    make_names(&wide.join("names"), &large);
    make_links(&wide.join("links"), &large);
    make_holes(&wide.join("holes"), &large[..100_000]);
    make_acls(&wide.join("lists"));
    make_xattrs(&wide.join("attributes"));
    make_modes(&wide.join("modes"));
    if is_root() {
        make_privileged(&wide)
    } else {
        skip("only root may set owners, devices, capabilities and trusted xattrs")
    }
    make_deep(&dir.join("deep"), &large[..1_500_000]);
    walk(dir, &mut |_, path| set_time(path, 981_173_106, 123_456_789));
    make_extreme_times(&wide.join("times"));
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Bytes that neither compress nor deduplicate.
pub fn random_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    OsEntropy.fill(&mut bytes);
    bytes
}

fn make_names(dir: &Path, large: &[u8]) {
    for name in [&b"\xff\xfe/\x01\x80"[..], b"new\nline/ a\tb\n", &[b'n'; 255]] {
        let path = dir.join(OsStr::from_bytes(name));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "x").unwrap();
    }
    fs::write(dir.join("none"), "").unwrap();
    fs::write(dir.join("large"), large).unwrap();
}

/// Symlinks, and hard links across directories: to files, but also to a symlink and a pipe.
fn make_links(dir: &Path, large: &[u8]) {
    fs::write(dir.join("file"), "shared").unwrap();
    fs::write(dir.join("large"), large).unwrap();
    symlink("nowhere/at/all", dir.join("dangling")).unwrap();
    symlink("x".repeat(4_000), dir.join("long")).unwrap();
    symlink("../file", dir.join("far/right")).unwrap();
    symlink("/no/such", dir.join("absolute")).unwrap();
    make_node(&dir.join("pipe"), FileType::Fifo, 0);
    set_mode(&dir.join("pipe"), 0o622);
    make_node(&dir.join("socket"), FileType::Socket, 0);
    for name in ["file", "large", "dangling", "pipe"] {
        fs::hard_link(dir.join(name), dir.join("far").join(name)).unwrap();
    }
    fs::hard_link(dir.join("file"), dir.join("../zz-file")).unwrap();
}

fn make_holes(dir: &Path, data: &[u8]) {
    let sparse = |name: &str, len: u64, extents: &[(u64, &[u8])]| {
        let file = fs::File::create(dir.join(name)).unwrap();
        file.set_len(len).unwrap();
        extents.iter().for_each(|(offset, bytes)| file.write_all_at(bytes, *offset).unwrap());
    };
    sparse("only", 40 * MIB, &[]);
    sparse("start", 9 * MIB, &[(9 * MIB, b"end")]);
    sparse("end", 9 * MIB, &[(0, b"start")]);
    sparse("middle", 12 * MIB, &[(0, data), (12 * MIB, data)]);
}

/// New entries inherit a default ACL, so a restore has to remove it from those that had none.
fn make_acls(dir: &Path) {
    fs::write(dir.join("file"), "a").unwrap();
    set_xattr(&dir.join("file"), ACCESS_ACL, &acl(6, 5));
    let dir = dir.join("default");
    fs::create_dir(&dir).unwrap();
    set_xattr(&dir, ACCESS_ACL, &acl(1, 0));
    set_xattr(&dir, DEFAULT_ACL, &acl(7, 5));
    for [file, pipe, subdir] in [["inherits", "pipe", "inherits-too"], ["none", "pipe-none", "dir-none"]] {
        fs::write(dir.join(file), file).unwrap();
        make_node(&dir.join(pipe), FileType::Fifo, 0);
        fs::create_dir(dir.join(subdir)).unwrap();
    }
    for name in ["none", "pipe-none", "dir-none"] {
        lremovexattr(dir.join(name), ACCESS_ACL).unwrap();
    }
    lremovexattr(dir.join("dir-none"), DEFAULT_ACL).unwrap();
}

/// An ACL that gives these permissions to one more user and one more group, in the layout of
/// `linux/posix_acl_xattr.h`: version 2, then tag, permissions and id of each entry.
fn acl(user: u16, group: u16) -> Vec<u8> {
    const NO_ID: u32 = u32::MAX;
    let owner = (1, 7, NO_ID);
    let owning_group = (4, 5, NO_ID);
    let mask = (16, 7, NO_ID);
    let other = (32, 4, NO_ID);
    let entries: [(u16, u16, u32); 6] =
        [owner, (2, user, 12_345), owning_group, (8, group, 23_456), mask, other];
    let mut bytes = 2u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    bytes
}

fn make_xattrs(dir: &Path) {
    let file = dir.join("file");
    fs::write(&file, "a").unwrap();
    set_xattr(&file, "user.text", b"value");
    set_xattr(&file, "user.binary", b"\x00\xff\x10\x0a");
    set_xattr(&file, "user.empty", b"");
    set_xattr(&file, "user.large", &[b'v'; 2_000]);
    fs::create_dir(dir.join("dir")).unwrap();
    set_xattr(&dir.join("dir"), "user.dir", b"d");
}

fn make_modes(dir: &Path) {
    for mode in [0o400, 0o644, 0o711, 0o1644, 0o2755, 0o4711, 0o6750, 0o7777] {
        let file = dir.join(format!("file-{mode:04o}"));
        let subdir = dir.join(format!("dir-{mode:04o}"));
        fs::write(&file, format!("{mode:o}")).unwrap();
        fs::create_dir(&subdir).unwrap();
        set_mode(&file, mode);
        // Only root can back up a directory without search permission.
        set_mode(&subdir, if is_root() { mode } else { mode | 0o100 });
    }
}

fn make_privileged(wide: &Path) {
    let at = |name: &str| wide.join(name);
    fs::create_dir(at("modes/closed")).unwrap();
    for name in ["modes/owned", "modes/closed/inside", "attributes/program", "attributes/trusted"] {
        fs::write(at(name), "a").unwrap();
    }
    symlink("owned", at("modes/link")).unwrap();
    lchown(at("modes/link"), Some(12_345), Some(4_000_000_000)).unwrap();
    make_node(&at("links/null"), FileType::CharacterDevice, makedev(1, 3));
    fs::hard_link(at("links/null"), at("links/far/null")).unwrap();
    make_node(&at("links/block"), FileType::BlockDevice, makedev(259, 70_000));
    for (name, mode) in
        [("modes/owned", 0o6755), ("modes/closed/inside", 0), ("modes/closed", 0), ("links/block", 0o640)]
    {
        lchown(at(name), Some(12_345), Some(23_456)).unwrap();
        set_mode(&at(name), mode);
    }
    // `vfs_cap_data` of `linux/capability.h`, revision 2: cap_net_admin,cap_net_raw+ep.
    let capabilities = [0x0200_0001u32, 1 << 12 | 1 << 13, 0, 0, 0].map(u32::to_le_bytes).concat();
    set_xattr(&at("attributes/program"), "security.capability", &capabilities);
    set_xattr(&at("attributes/trusted"), "trusted.kept", b"t");
    set_xattr(&at("attributes/trusted"), "security.kept", b"s");
    set_xattr(&at("links/dangling"), "trusted.link", b"l");
}

/// Built from the bottom up, since the finished paths are too long for a system call.
fn make_deep(dir: &Path, large: &[u8]) {
    let bottom = dir.join("d");
    let up = dir.join("up");
    fs::create_dir_all(bottom.join("empty")).unwrap();
    fs::write(bottom.join("file"), "bottom").unwrap();
    fs::write(bottom.join("large"), large).unwrap();
    fs::hard_link(bottom.join("file"), bottom.join("second")).unwrap();
    symlink("file", bottom.join("link")).unwrap();
    make_node(&bottom.join("pipe"), FileType::Fifo, 0);
    set_xattr(&bottom.join("file"), "user.deep", b"down");
    for _ in 0..30 {
        fs::create_dir(&up).unwrap();
        fs::rename(&bottom, up.join("p".repeat(200))).unwrap();
        fs::rename(&up, &bottom).unwrap();
    }
}

/// A file, a directory and a symlink of the year 1903, and the same of 2399.
fn make_extreme_times(dir: &Path) {
    for (name, seconds, nanoseconds) in [("ahead", 13_569_465_599, 999_999_999), ("old", -2_106_323_572, 1)] {
        let [file, subdir, link] = ["", "-dir", "-link"].map(|kind| dir.join(format!("{name}{kind}")));
        fs::write(&file, "").unwrap();
        fs::create_dir(&subdir).unwrap();
        symlink("x", &link).unwrap();
        [&file, &subdir, &link, dir].into_iter().for_each(|path| set_time(path, seconds, nanoseconds));
    }
}

fn make_node(path: &Path, kind: FileType, device: u64) {
    mknodat(CWD, path, kind, Mode::from_raw_mode(0o640), device).unwrap();
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    lsetxattr(path, name, value, XattrFlags::empty())
        .unwrap_or_else(|e| panic!("set {name} on {path:?}: {e}; TMPDIR needs xattrs and ACLs"));
}

fn set_time(path: &Path, tv_sec: i64, tv_nsec: i64) {
    let time = Timespec { tv_sec, tv_nsec };
    let times = Timestamps { last_access: time, last_modification: time };
    utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
}
