//! `machines.toml`: a copy of the catalogue's list of machines, operators and CAs, with how SSH reaches each machine.

mod copies;
mod entries;

use crate::exit::Exit;
use crate::ssh::{Login, NodeAddress};
use farshore_core::host::{random, real::OsEntropy};
use farshore_core::id::ClusterId;
use farshore_core::topology::{Name, Region};
use farshore_proto::pki::cluster_of_authority;
use farshore_sdk::files;
use farshore_sdk::files::parse_toml;
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::OPERATOR;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub const FILE: &str = "machines.toml";
const VERSION: u32 = 1;

/// The contents of `machines.toml`. Each node's machine has a copy, which serves when the catalogue cannot.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roster {
    /// That of the file's format.
    version: u32,
    /// `None` in the copies of earlier releases.
    cluster: Option<String>,
    /// The version in the catalogue that it is a copy of, or 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) list_version: u64,
    /// Counts the changes that the catalogue has not got.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) uncommitted: u64,
    /// Stands for `notify` and `settings` in the catalogue, because they may hold secrets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) settings_id: u32,
    /// Whether no copy with those was at hand, so that each node keeps its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) lacks_settings: bool,
    /// False until all first nodes have run. No node may found the cluster after that.
    pub is_founded: bool,
    /// The default repository.
    pub repository: Option<String>,
    /// The values of `--notify`. `None` leaves those of the nodes as they are.
    pub notify: Option<Vec<String>>,
    /// The values of `--set`, by `TABLE.KEY`.
    pub settings: BTreeMap<String, String>,
    /// The machines that were invited through SSH, by their names.
    pub clients: BTreeMap<Name, Login>,
    pub nodes: Vec<RosterNode>,
    /// The clients whose backups root makes, although another user logs in.
    #[serde(default)]
    pub(crate) sudo_clients: BTreeSet<Name>,
    /// The clients that have been given the CA key. False for those that were removed since.
    #[serde(default)]
    pub operators: BTreeMap<Name, bool>,
    /// The CA certificates.
    pub(crate) trusted: Option<String>,
    /// Where the logins lead by this computer's configuration of `ssh`.
    #[serde(default)]
    pub(crate) routes: BTreeMap<Login, Login>,
    /// How often an earlier release has changed or removed each entry.
    #[serde(default, skip_serializing)]
    revisions: BTreeMap<String, u64>,
    /// Its entries when its changes were last counted.
    #[serde(skip)]
    counted: entries::Entries,
    /// The newest copy that this command has taken or made.
    #[serde(skip)]
    pub(crate) seen: copies::Stamp,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The cluster of a directory.
pub(crate) fn cluster_of(dir: &Path) -> Option<ClusterId> {
    cluster_of_authority(&files::read_pem(&dir.join("pki/ca.pem")).ok()?).ok()
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RosterNode {
    pub name: Name,
    pub label: Region,
    /// The `host:port` at which others reach it.
    pub advertise: String,
    /// `None` for a node that `setup` has not reached through SSH.
    pub address: Option<NodeAddress>,
    /// The address of its bucket, without keys.
    pub(crate) store: Option<String>,
    /// Whether `setup` has begun to make it, and has not seen it in the cluster yet.
    #[serde(default)]
    pub(crate) is_pending: bool,
}

impl RosterNode {
    pub fn new(name: Name, label: Region, advertise: String) -> Self {
        RosterNode { name, label, advertise, address: None, store: None, is_pending: false }
    }
}

impl Roster {
    /// Applies the cluster's operators, `--set` and `--notify` to a node, and validates the result.
    pub fn configure(&self, config: &mut NodeConfig) -> Result<(), Exit> {
        config.change_admins(&self.operators);
        config.apply(&self.settings)?;
        self.notify.iter().for_each(|targets| config.set_notify(targets));
        config.check().map(drop)
    }

    /// The roster in a cluster's directory, or an empty one.
    pub fn load(dir: &Path) -> Result<Self, Exit> {
        let path = dir.join(FILE);
        if !path.exists() {
            return Ok(Roster::empty(dir.join("pki").exists() || dir.join("profile.toml").exists()));
        }
        Self::parse(&files::read(&path)?).map_err(|why| Exit::failure(format!("{}: {why}", path.display())))
    }

    fn empty(is_founded: bool) -> Self {
        Roster { version: VERSION, is_founded, ..Roster::default() }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match parse_toml::<Roster>(text)? {
            mut roster if roster.version == VERSION => {
                roster.uncommitted =
                    roster.revisions.values().fold(roster.uncommitted, |sum, one| sum.saturating_add(*one));
                Ok(Roster { counted: roster.entries(), seen: roster.stamp(), ..roster })
            }
            roster => Err(format!("it has version {}, from a later release", roster.version)),
        }
    }

    pub(crate) fn text(&self) -> Result<String, Exit> {
        Ok(format!("# Written by `farshore setup`.\n{}", toml::to_string(self).map_err(Exit::failure)?))
    }

    /// The text for a new operator, whose program may be of an earlier release.
    pub(crate) fn unversioned_text(&self) -> Result<String, Exit> {
        let plain = Roster { cluster: None, list_version: 0, uncommitted: 0, ..self.portable() };
        Roster { settings_id: 0, lacks_settings: false, ..plain }.text()
    }

    /// Notes that `notify` or `settings` has changed.
    pub(crate) fn renew_settings_id(&mut self) {
        self.settings_id = u32::from_le_bytes(random(&OsEntropy));
        self.lacks_settings = false;
    }

    /// Writes this computer's copy. Only a commit makes a change last.
    pub fn save(&mut self, dir: &Path) -> Result<(), Exit> {
        self.cluster = cluster_of(dir).map(|cluster| cluster.to_string());
        files::update(&dir.join(FILE), &self.text()?, true)
    }

    /// Adds a node, in place of one with its name.
    pub fn put(&mut self, node: RosterNode) {
        match self.nodes.iter_mut().find(|known| known.name == node.name) {
            Some(known) if node.address.is_none() => {
                *known = RosterNode { address: known.address.take(), store: known.store.take(), ..node }
            }
            Some(known) => *known = node,
            None => self.nodes.push(node),
        }
    }

    /// Adds a client, or removes it.
    pub fn set_client(&mut self, name: &Name, login: Option<Login>, uses_sudo: bool) {
        self.clients.remove(name);
        self.sudo_clients.remove(name);
        self.clients.extend(login.map(|login| (name.clone(), login)));
        self.sudo_clients.extend(uses_sudo.then(|| name.clone()));
    }

    /// The name of an administrator, for a new profile.
    pub fn any_operator(&self) -> Option<&str> {
        let current = self.operators.iter().filter(|(_, is_current)| **is_current);
        current.map(|(name, _)| name.as_str()).min_by_key(|name| *name != OPERATOR)
    }

    /// The same without this computer's aliases.
    pub(crate) fn portable(&self) -> Self {
        let mut copy = Roster { routes: BTreeMap::new(), ..self.clone() };
        let of_nodes = copy.nodes.iter_mut().filter_map(|node| Some(&mut node.address.as_mut()?.login));
        for login in of_nodes.chain(copy.clients.values_mut()) {
            *login = self.routes.get(login).unwrap_or(login).clone();
        }
        copy
    }

    /// The logins of all nodes and clients.
    pub(crate) fn logins(&self) -> BTreeSet<Login> {
        self.addresses().map(|(_, address)| &address.login).chain(self.clients.values()).cloned().collect()
    }

    /// The nodes that are reached through SSH.
    pub fn addresses(&self) -> impl Iterator<Item = (&RosterNode, &NodeAddress)> {
        self.nodes.iter().filter_map(|node| Some((node, node.address.as_ref()?)))
    }
}
