//! The users and groups of a system, and those that a POSIX ACL refers to by number.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

use super::meta::{Meta, Xattr};
use farshore_core::os::MetadataExt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// An ACL has a version, and then entries of a tag, permissions and a number, all little-endian.
const ACL_HEADER_BYTES: usize = 4;
const ACL_ENTRY_BYTES: usize = 8;
const ACL_USER: u16 = 2;
const ACL_GROUP: u16 = 8;
const ACL_MASK: u16 = 0x10;
const ACL_OTHER: u16 = 0x20;

/// Users and groups are numbered apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum AccountKind {
    /// A user.
    User,
    /// A group.
    Group,
}

pub(crate) type AccountId = (AccountKind, u32);
pub(crate) type AccountNames = BTreeMap<AccountId, String>;

#[derive(Clone, Default)]
pub(crate) struct Accounts {
    pub names: AccountNames,
    numbers: BTreeMap<(AccountKind, String), u32>,
}

impl Accounts {
    /// Reads `etc/passwd` and `etc/group` below `root`. The first line for a name or a number wins.
    pub fn read(root: impl AsRef<Path>) -> Self {
        let mut all = Accounts::default();
        for (kind, file) in [(AccountKind::User, "etc/passwd"), (AccountKind::Group, "etc/group")] {
            let file = Some(root.as_ref().join(file)).filter(|file| file.is_file());
            let bytes = file.and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
            // Decode lossily, so that one full name in Latin-1 does not invalidate the other lines.
            for (name, number) in String::from_utf8_lossy(&bytes).lines().rev().filter_map(parse_line) {
                all.names.insert((kind, number), name.into());
                all.numbers.insert((kind, name.into()), number);
            }
        }
        all
    }

    /// Those of the innermost system that a directory lies in, which may be a mounted one. Only root's files
    /// count, or a user could decide who gets what root restores.
    pub(crate) fn of_system_at(dir: &Path) -> Self {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.into());
        let is_roots = |path: &Path| path.symlink_metadata().is_ok_and(|found| found.uid() == 0);
        let is_system = |top: &&Path| is_roots(&top.join("etc")) && is_roots(&top.join("etc/passwd"));
        Accounts::read(dir.ancestors().find(is_system).unwrap_or(Path::new("/")))
    }

    /// The number that a saved account has here. `None` if it does not exist, and another has its old number.
    /// The name is empty if the snapshot has none.
    pub(crate) fn translate(&self, account @ (kind, saved): AccountId, name: &str) -> Option<u32> {
        if name.is_empty() {
            return Some(saved);
        }
        let is_free = saved == 0 || !self.names.contains_key(&account);
        self.number(kind, name).or(is_free.then_some(saved))
    }

    pub fn number(&self, kind: AccountKind, name: &str) -> Option<u32> {
        self.numbers.get(&(kind, name.into())).copied()
    }
}

fn parse_line(line: &str) -> Option<(&str, u32)> {
    let mut fields = line.split(':');
    Some((fields.next()?, fields.nth(1)?.parse().ok()?))
}

pub(crate) fn is_acl((name, _): &Xattr) -> bool {
    name.starts_with(b"system.posix_acl")
}

/// The users and groups that the ACLs of an entry refer to.
pub(crate) fn in_acls(meta: &Meta) -> impl Iterator<Item = AccountId> {
    let acls =
        meta.xattrs.iter().filter(|xattr| is_acl(xattr)).filter_map(|(_, acl)| acl.get(ACL_HEADER_BYTES..));
    acls.flat_map(|entries| entries.as_chunks().0).filter_map(account_of)
}

/// Gives the users and groups of an ACL other numbers, and drops those that get none.
pub fn renumber_acl(acl: &[u8], number: impl Fn((AccountKind, u32)) -> Option<u32>) -> Vec<u8> {
    let Some((header, rest)) = acl.split_at_checked(ACL_HEADER_BYTES) else { return acl.into() };
    let (entries, rest) = rest.as_chunks::<ACL_ENTRY_BYTES>();
    let renumber = |mut entry: [u8; ACL_ENTRY_BYTES]| {
        if let Some(account) = account_of(&entry) {
            entry[4..].copy_from_slice(&number(account)?.to_le_bytes());
        }
        Some(entry)
    };
    let mut entries = Vec::from_iter(entries.iter().copied().filter_map(renumber));
    entries.sort_by_key(|entry| (entry[0], account_of(entry)));
    [header, entries.as_flattened(), rest].concat()
}

/// Gives an entry a stricter mode. Its ACL must follow, because setting that sets the mode too.
pub(crate) fn restrict(meta: &mut Meta, mode: u32) {
    meta.mode = mode;
    for (_, acl) in meta.xattrs.iter_mut().filter(|(name, _)| name == b"system.posix_acl_access") {
        for entry in acl.get_mut(ACL_HEADER_BYTES..).unwrap_or_default().as_chunks_mut::<ACL_ENTRY_BYTES>().0
        {
            match u16::from_le_bytes([entry[0], entry[1]]) {
                ACL_MASK => entry[2] &= (mode >> 3) as u8,
                ACL_OTHER => entry[2] &= mode as u8,
                _ => {}
            }
        }
    }
}

fn account_of(&[low, high, _, _, ref number @ ..]: &[u8; ACL_ENTRY_BYTES]) -> Option<AccountId> {
    let kind = match u16::from_le_bytes([low, high]) {
        ACL_USER => AccountKind::User,
        ACL_GROUP => AccountKind::Group,
        _ => return None,
    };
    Some((kind, u32::from_le_bytes(*number)))
}
