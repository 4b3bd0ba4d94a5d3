//! The users and groups of a system, and those that a POSIX ACL refers to by number.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

use super::meta::{Meta, Xattr};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// An ACL has a version, and then entries of a tag, permissions and a number, all little-endian.
const ACL_HEADER_BYTES: usize = 4;
const ACL_ENTRY_BYTES: usize = 8;
const ACL_USER: u16 = 2;
const ACL_GROUP: u16 = 8;

/// Users and groups are numbered apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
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

/// Gives the users and groups of an ACL other numbers.
pub fn renumber_acl(acl: &mut [u8], number: impl Fn((AccountKind, u32)) -> u32) {
    let entries = acl.get_mut(ACL_HEADER_BYTES..).unwrap_or_default().as_chunks_mut().0;
    for entry in entries.iter_mut() {
        if let Some(account) = account_of(entry) {
            entry[4..].copy_from_slice(&number(account).to_le_bytes());
        }
    }
    entries.sort_by_key(|entry| (entry[0], account_of(entry)));
}

fn account_of(&[low, high, _, _, ref number @ ..]: &[u8; ACL_ENTRY_BYTES]) -> Option<AccountId> {
    let kind = match u16::from_le_bytes([low, high]) {
        ACL_USER => AccountKind::User,
        ACL_GROUP => AccountKind::Group,
        _ => return None,
    };
    Some((kind, u32::from_le_bytes(*number)))
}
