//! Chooses the numbers of owners and ACL entries, so that nobody gets what was another's.

use super::Root;
use crate::files::accounts::{AccountId, AccountKind, is_acl, renumber_acl};
use crate::files::{Meta, Xattr};
use rustix::fs::{Gid, Uid};

impl Root {
    /// See [`Accounts::translate`](crate::files::accounts::Accounts::translate).
    fn number(&self, account: AccountId, name: &str) -> Option<u32> {
        let number = self.accounts.translate(account, name);
        if number.is_none() {
            self.options.shared.unknown.lock().expect("lock poisoned").insert((account.0, name.into()));
        }
        number
    }

    /// Only root gives files away.
    fn known_numbers(&self, meta: &Meta) -> (Option<u32>, Option<u32>) {
        if !self.privileged && !self.how.owners_by_name {
            return (Some(meta.uid), Some(meta.gid));
        }
        (
            self.number((AccountKind::User, meta.uid), &meta.user),
            self.number((AccountKind::Group, meta.gid), &meta.group),
        )
    }

    /// The local user and group ids for an entry. Root stands in for an account that is unknown here.
    pub(super) fn numbers(&self, meta: &Meta) -> (u32, u32) {
        let (uid, gid) = self.known_numbers(meta);
        (uid.unwrap_or(0), gid.unwrap_or(0))
    }

    /// An entry's mode, without the set-id bit of an account that root stands in for.
    pub(super) fn safe_mode(&self, meta: &Meta) -> u32 {
        let (uid, gid) = self.known_numbers(meta);
        let user = if uid.is_some() { 0 } else { 0o4000 };
        let group = if gid.is_some() { 0 } else { 0o2000 };
        meta.mode & !(user | group)
    }

    /// The owner to pass to `chown`. The id -1 is rejected, because `chown` treats it as
    /// "unchanged".
    pub(super) fn owner(&self, meta: &Meta) -> rustix::io::Result<(Option<Uid>, Option<Gid>)> {
        let (uid, gid) = self.numbers(meta);
        if uid == u32::MAX || gid == u32::MAX {
            return Err(rustix::io::Errno::INVAL);
        }
        Ok((Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid))))
    }

    /// The value to set for an extended attribute.
    pub(super) fn local_value(&self, xattr: &Xattr) -> Vec<u8> {
        if !is_acl(xattr) {
            return xattr.1.clone();
        }
        renumber_acl(&xattr.1, |account| match self.options.acl_names.get(&account) {
            Some(name) => self.number(account, name),
            None => {
                self.options.shared.nameless.lock().expect("lock poisoned").insert(account);
                Some(account.1)
            }
        })
    }
}
