//! Reads the mount table.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// These come and go with containers and packages, and hold no data of their own.
const TRANSIENT_TYPES: [&str; 9] = [
    "overlay",
    "fuse.fuse-overlayfs",
    "squashfs",
    "nsfs",
    "proc",
    "sysfs",
    "devtmpfs",
    "devpts",
    "fuse.portal",
];
/// So does whatever is mounted in these directories.
const TRANSIENT_DIRS: [&str; 6] =
    ["/proc", "/sys", "/run/user", "/run/credentials", "/var/lib/kubelet/pods", "/var/lib/docker/containers"];

/// The mount points at or below a path, relative to it.
pub(super) fn below(path: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let dir = Path::new(OsStr::from_bytes(path)).canonicalize()?;
    Ok(parse(&std::fs::read("/proc/self/mounts")?, &dir))
}

fn parse(table: &[u8], dir: &Path) -> Vec<Vec<u8>> {
    let relative = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let path = unescape(fields.nth(1)?);
        let path = Path::new(OsStr::from_bytes(&path));
        let is_transient = TRANSIENT_TYPES.map(str::as_bytes).contains(&fields.next()?)
            || TRANSIENT_DIRS.iter().any(|dir| path.starts_with(dir));
        path.strip_prefix(dir).ok().filter(|_| !is_transient).map(|rest| rest.as_os_str().as_bytes().to_vec())
    };
    table.split(|byte| *byte == b'\n').filter_map(relative).collect()
}

/// The kernel writes white space and the backslash as a backslash and three octal digits.
fn unescape(field: &[u8]) -> Vec<u8> {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        path.extend(rest);
    }
    path
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_unescaped_and_containers_are_ignored() {
        let table = b"a /srv ext4 rw\nb /srv/My\\040Disk\\134 vfat rw\nc /srv/c overlay rw\nd /srv2 xfs rw\n";
        assert_eq!(super::parse(table, "/srv".as_ref()), [&b""[..], b"My Disk\\"]);
    }
}
