//! Merges the rosters of several operators. Each entry has a revision, and the higher one wins.

use super::{Roster, RosterNode};
use crate::ssh::Login;
use farshore_core::topology::Name;
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Entries = BTreeMap<String, Entry>;

/// A part of a roster that changes as a whole.
#[derive(Clone, PartialEq)]
pub(super) enum Entry {
    Node(Box<RosterNode>),
    Client { name: Name, login: Login, uses_sudo: bool },
    Operator(Name, bool),
    Setting(String, String),
    Notify(Vec<String>),
    Repository(String),
    Trusted(String),
}

impl Entry {
    fn key(&self) -> String {
        match self {
            Entry::Node(node) => format!("node {}", node.name),
            Entry::Client { name, .. } => format!("client {name}"),
            Entry::Operator(name, _) => format!("operator {name}"),
            Entry::Setting(key, _) => format!("setting {key}"),
            Entry::Notify(_) => "notify".into(),
            Entry::Repository(_) => "repository".into(),
            Entry::Trusted(_) => "trusted".into(),
        }
    }

    /// Its login, and whether any user with sudo would do there.
    fn login(&mut self) -> Option<(&mut Login, bool)> {
        match self {
            Entry::Node(node) => Some((&mut node.address.as_mut()?.login, true)),
            Entry::Client { login, uses_sudo, .. } => Some((login, *uses_sudo)),
            _ => None,
        }
    }
}

impl Roster {
    pub(super) fn entries(&self) -> Entries {
        let Roster { nodes, clients, sudo_clients, operators, settings, notify, repository, trusted, .. } =
            self.clone();
        let client = |(name, login)| Entry::Client { uses_sudo: sudo_clients.contains(&name), name, login };
        let single =
            [notify.map(Entry::Notify), repository.map(Entry::Repository), trusted.map(Entry::Trusted)];
        let all = nodes
            .into_iter()
            .map(|node| Entry::Node(node.into()))
            .chain(clients.into_iter().map(client))
            .chain(operators.into_iter().map(|(name, is_current)| Entry::Operator(name, is_current)))
            .chain(settings.into_iter().map(|(key, value)| Entry::Setting(key, value)))
            .chain(single.into_iter().flatten());
        all.map(|entry| (entry.key(), entry)).collect()
    }

    pub(super) fn count_changes(&mut self) {
        let now = self.portable().entries();
        for key in BTreeSet::from_iter(now.keys().chain(self.counted.keys())) {
            if now.get(key) != self.counted.get(key) {
                let revision = self.revisions.entry(key.clone()).or_default();
                *revision = revision.saturating_add(1);
            }
        }
        self.counted = now;
    }

    /// Takes what is newer in a machine's copy, and returns whether anything is. A recovery also takes the entries
    /// of earlier releases, which have no revision.
    pub(crate) fn merge(&mut self, copy: &Roster, recovers: bool) -> bool {
        self.count_changes();
        let theirs = copy.entries();
        let mut keys = BTreeSet::from_iter(theirs.keys().chain(copy.revisions.keys()));
        keys.retain(|key| match self.revisions.get(*key) {
            None if recovers => true,
            own => copy.revisions.get(*key) > own,
        });
        for key in &keys {
            self.replace(key, theirs.get(*key).cloned());
            self.revisions.extend(copy.revisions.get(*key).map(|revision| ((*key).clone(), *revision)));
        }
        self.is_founded |= copy.is_founded;
        self.counted = self.portable().entries();
        !keys.is_empty()
    }

    fn replace(&mut self, key: &str, mut new: Option<Entry>) {
        let mut old = self.entries().remove(key);
        // Each operator keeps their own way to a machine that has not moved.
        if let Some(((own, _), (other, is_any_user))) =
            old.as_mut().and_then(Entry::login).zip(new.as_mut().and_then(Entry::login))
        {
            let route = self.routes.get(own).unwrap_or(own);
            if (&route.host, route.port) == (&other.host, other.port)
                && (is_any_user || route.user == other.user)
            {
                other.clone_from(own);
            }
        }
        match (new, old) {
            (Some(Entry::Node(node)), _) => self.put(*node),
            (Some(Entry::Client { name, login, uses_sudo }), _) => {
                self.set_client(&name, Some(login), uses_sudo)
            }
            (Some(Entry::Operator(name, is_current)), _) => _ = self.operators.insert(name, is_current),
            (Some(Entry::Setting(key, value)), _) => _ = self.settings.insert(key, value),
            (Some(Entry::Notify(targets)), _) => self.notify = Some(targets),
            (Some(Entry::Repository(name)), _) => self.repository = Some(name),
            (Some(Entry::Trusted(pem)), _) => self.trusted = Some(pem),
            (None, Some(Entry::Node(node))) => self.nodes.retain(|known| known.name != node.name),
            (None, Some(Entry::Client { name, .. })) => self.set_client(&name, None, false),
            // No command removes other entries.
            (None, _) => {}
        }
    }
}

#[test]
fn two_operators_keep_each_others_changes_and_their_own_aliases() {
    let released = "version = 1\nis_founded = true\n[settings]\n[clients]\nold = 'root@old'\n\
                    [[nodes]]\nname = 'a'\nlabel = 'a/x'\nadvertise = 'a:1'\naddress = 'node://alias/x'\n";
    let copy = |roster: &mut Roster| {
        roster.count_changes();
        Roster::parse(&roster.portable().text().unwrap()).unwrap()
    };
    let address = |roster: &Roster| roster.nodes[0].address.clone().unwrap().to_string();
    let mut first = Roster::parse(released).unwrap();
    first.routes.insert("alias".parse().unwrap(), "me@a?jump=j".parse().unwrap());
    let mut second = copy(&mut first);
    let outdated = second.clone();
    first.settings.insert("timing.grace".into(), "1d".into());
    second.set_client(&"old".parse().unwrap(), None, false);
    second.set_client(&"new".parse().unwrap(), "me@new".parse().ok(), true);
    second.nodes[0].advertise = "a:2".into();

    assert!(first.merge(&copy(&mut second), false) && second.merge(&copy(&mut first), false));
    assert!(!first.merge(&outdated, false) && !first.merge(&copy(&mut second), false));
    assert_eq!(copy(&mut first).text().unwrap(), second.text().unwrap());
    assert_eq!((first.clients.len(), first.sudo_clients.len(), second.settings.len()), (1, 1, 1));
    assert_eq!([address(&first), address(&second)], ["node://alias/x", "node://me@a/x?jump=j"]);
}
