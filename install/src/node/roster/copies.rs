//! Chooses between copies of a roster. The newer one replaces the older one whole.

use super::{Roster, RosterNode};
use crate::ssh::Login;
use farshore_proto::pki::cluster_of_authority;

/// Orders copies: the version in the catalogue, and the changes since that it has not got.
pub(crate) type Stamp = (u64, u64);

impl Roster {
    pub(crate) fn stamp(&self) -> Stamp {
        (self.list_version, self.uncommitted)
    }

    /// The id of its cluster. An earlier release's copy shows that only by its CA.
    pub(crate) fn cluster(&self) -> Option<String> {
        let of_authority = || Some(cluster_of_authority(self.trusted.as_deref()?).ok()?.to_string());
        self.cluster.clone().or_else(of_authority)
    }

    /// Counts a change, if there was one since the last call.
    pub(crate) fn count_change(&mut self) {
        let now = self.entries();
        self.uncommitted = self.uncommitted.saturating_add(u64::from(now != self.counted));
        self.counted = now;
    }

    /// Becomes the newer of the two, and returns whether that has changed it.
    pub(crate) fn take_newer(&mut self, mut other: Roster) -> bool {
        let before = (self.stamp(), self.entries());
        let is_founded = self.is_founded || other.is_founded;
        let rank = |one: &Roster| (one.stamp(), !one.lacks_settings, !one.nodes.is_empty());
        if rank(&other) > rank(self) {
            other = self.replace(other);
        }
        if self.is_released() && other.is_released() {
            self.add_unheard(&other);
        }
        self.is_founded = is_founded;
        before != (self.stamp(), self.entries())
    }

    /// Becomes another copy, with this computer's logins. Returns what it was.
    pub(crate) fn replace(&mut self, mut new: Roster) -> Roster {
        new.keep_logins_of(self);
        new.routes = self.routes.clone();
        new.seen = self.seen.max(new.stamp());
        new.counted = new.entries();
        std::mem::replace(self, new)
    }

    fn is_released(&self) -> bool {
        self.cluster.is_none() && self.list_version == 0
    }

    /// The copies of earlier releases have no order, so each may know members that the others have never had.
    fn add_unheard(&mut self, other: &Roster) {
        let had = self.revisions.clone();
        let is_new = |kind: &str, name: &str| !had.contains_key(&format!("{kind} {name}"));
        for node in other.nodes.iter().filter(|node| is_new("node", node.name.as_str())) {
            if self.nodes.iter().all(|known| known.name != node.name) {
                self.nodes.push(node.clone());
            }
        }
        for (name, login) in &other.clients {
            if is_new("client", name.as_str()) && !self.clients.contains_key(name) {
                self.set_client(name, Some(login.clone()), other.sudo_clients.contains(name));
            }
        }
        for (name, is_current) in &other.operators {
            self.operators.entry(name.clone()).or_insert(*is_current);
        }
    }

    /// Each operator keeps their own way to a machine that has not moved.
    fn keep_logins_of(&mut self, old: &Roster) {
        let keep = |new: &mut Login, own: Option<&Login>, is_any_user: bool| {
            let Some(own) = own else { return };
            let route = old.routes.get(own).unwrap_or(own);
            if (&route.host, route.port) == (&new.host, new.port) && (is_any_user || route.user == new.user) {
                new.clone_from(own);
            }
        };
        for RosterNode { name, address, .. } in &mut self.nodes {
            let own = old.addresses().find(|(known, _)| known.name == *name);
            address.iter_mut().for_each(|new| keep(&mut new.login, own.map(|(_, at)| &at.login), true));
        }
        for (name, login) in &mut self.clients {
            keep(login, old.clients.get(name), self.sudo_clients.contains(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn released(clients: &str, revisions: &str) -> Roster {
        let node = "name = 'a'\nlabel = 'a/x'\nadvertise = 'a:1'\naddress = 'node://alias/x'";
        let text = format!(
            "version = 1\nis_founded = true\n[settings]\n[clients]\n{clients}\n[[nodes]]\n{node}\n[revisions]\n{revisions}"
        );
        Roster::parse(&text).unwrap()
    }

    fn names(roster: &Roster) -> String {
        Vec::from_iter(roster.clients.keys().map(ToString::to_string)).join(" ")
    }

    #[test]
    fn the_catalogue_replaces_a_copy_whole_and_aliases_stay() {
        let mut own = released("old = 'root@old'", "");
        own.routes.insert("alias".parse().unwrap(), "me@a?jump=j".parse().unwrap());
        let mut listed = own.changes_since(&Roster::empty(true));
        let before = Roster::of_entries(1, &listed).unwrap();
        let mut other = before.clone();
        other.set_client(&"old".parse().unwrap(), None, false);
        other.set_client(&"new".parse().unwrap(), "me@new".parse().ok(), true);
        let changes = other.changes_since(&before);
        assert_eq!(Vec::from_iter(changes.keys()), ["clients/new", "clients/old"]);
        listed.extend(changes.into_iter().chain([("of-a-later-release/x".into(), "1".into())]));
        listed.retain(|_, value| !value.is_empty());

        assert!(own.take_newer(Roster::of_entries(2, &listed).unwrap()) && !own.take_newer(before));
        own.count_change();
        assert_eq!((names(&own), own.sudo_clients.len(), own.stamp()), ("new".into(), 1, (2, 0)));
        assert_eq!(own.nodes[0].address.clone().unwrap().to_string(), "node://alias/x");
    }

    #[test]
    fn the_copies_of_a_release_lose_no_client_and_revive_none() {
        let one = released("a = 'a'", "'client a' = 1\n'client gone' = 2");
        let other = released("b = 'b'\ngone = 'gone'", "'client b' = 1\n'client gone' = 1");
        for [mut own, copy] in [[one.clone(), other.clone()], [other, one]] {
            own.take_newer(copy);
            assert_eq!(names(&own), "a b");
        }
    }
}
