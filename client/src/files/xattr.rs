//! Helpers for extended attributes, shared by the source and the target.

use super::meta::Meta;
use super::syscalls::retry;
use rustix::io::Errno;

/// The Linux limit on the size of one attribute value, and of a list of names.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The attribute that holds file capabilities.
pub(crate) const CAPABILITY: &[u8] = super::meta::CAPABILITY;

/// Returns the bytes that a call writes into a buffer. Tries a small buffer first, then the largest
/// that Linux fills. Querying the length with an empty buffer does not work: rustix returns 0 for
/// it.
pub(super) fn read(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    let mut small = [0u8; 512];
    match retry(|| call(&mut small)) {
        Err(Errno::RANGE) => {
            let mut large = vec![0u8; VALUE_BYTES_MAX];
            let len = retry(|| call(&mut large))?;
            Ok(large[..len].to_vec())
        }
        len => Ok(small[..len?].to_vec()),
    }
}

/// Reads a list of attribute names. It is empty on a file system without extended attributes.
pub(super) fn list(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    match read(call) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::NODATA) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Splits a NUL-separated list of attribute names.
pub fn names(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == 0).filter(|name| !name.is_empty())
}

/// The names in `list` to remove because `meta` lacks them, such as an ACL inherited from the
/// directory's default ACL. Only attributes that every backup can see are considered: `trusted.*`
/// is visible only to root, and security labels belong to the machine.
pub(crate) fn unwanted<'a>(list: &'a [u8], meta: &'a Meta) -> impl Iterator<Item = &'a [u8]> {
    let counts = |name: &[u8]| {
        name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") || name == CAPABILITY
    };
    names(list).filter(move |name| counts(name) && !meta.xattrs.iter().any(|(wanted, _)| wanted == name))
}
