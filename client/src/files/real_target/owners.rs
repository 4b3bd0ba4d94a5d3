//! Chooses the numbers of owners and ACL entries, and remembers whom they were meant for.

use super::Root;
use crate::files::accounts::{AccountId, AccountKind, is_acl, renumber_acl};
use crate::files::{Meta, Xattr};
use rustix::fs::{Gid, Uid};

impl Root {
    /// `name` is empty if the snapshot has none.
    fn number(&self, (kind, saved): AccountId, name: &str) -> u32 {
        let number = self.accounts.as_ref().and_then(|local| local.number(kind, name)).unwrap_or(saved);
        if self.privileged && !name.is_empty() {
            self.note_given((kind, number), name);
        }
        number
    }

    fn note_given(&self, account: AccountId, name: &str) {
        self.options.shared.given.lock().expect("lock poisoned").insert((account, name.into()));
    }

    /// The local user and group ids for an entry.
    pub(super) fn numbers(&self, meta: &Meta) -> (u32, u32) {
        (
            self.number((AccountKind::User, meta.uid), &meta.user),
            self.number((AccountKind::Group, meta.gid), &meta.group),
        )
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
        let mut value = xattr.1.clone();
        if is_acl(xattr) {
            renumber_acl(&mut value, |account| {
                let name = self.options.acl_names.get(&account).map_or("", String::as_str);
                let number = self.number(account, name);
                self.note_given((account.0, number), name);
                number
            });
        }
        value
    }
}
