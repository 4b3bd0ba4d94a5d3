//! What reading and writing have in common about extended attributes.

use super::meta::Meta;
use super::syscalls::retry;
use rustix::io::Errno;

/// Largest value of one attribute, and longest list of names, that Linux allows.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The attribute that gives a program privileges.
pub const CAPABILITY: &[u8] = b"security.capability";

/// What a call writes into a buffer: first into a small one, and only if that is too short into the largest that Linux
/// fills. Asking for the length with an empty buffer does not do: rustix answers 0 for it.
pub fn sized(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> Option<Vec<u8>> {
    read(call).ok()
}

/// Like [`sized`], and keeps the error.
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

/// The list of names that a call gives; empty on a file system without extended attributes.
pub(super) fn list(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    match read(call) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::NODATA) => Ok(Vec::new()),
        listed => listed,
    }
}

/// The names in a list as Linux gives it.
pub fn names(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == 0).filter(|name| !name.is_empty())
}

/// Names of a list that an entry with these attributes must not have. A directory with a default access list gives one to
/// all that is made in it. Only what every backup sees counts: `trusted.` is shown to root alone, and labels of security modules belong
/// to the machine.
pub fn unwanted<'a>(list: &'a [u8], meta: &'a Meta) -> impl Iterator<Item = &'a [u8]> {
    let counts = |name: &[u8]| {
        name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") || name == CAPABILITY
    };
    names(list).filter(move |name| counts(name) && !meta.xattrs.iter().any(|(wanted, _)| wanted == name))
}
