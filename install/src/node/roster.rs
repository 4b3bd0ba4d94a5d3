//! `machines.toml`: the other machines of a cluster, and how the operator reaches them.

use crate::exit::Exit;
use crate::ssh::{Login, NodeAddress};
use farshore_core::topology::{Name, Region};
use farshore_sdk::__private::NodeConfig;
use farshore_sdk::files;
use farshore_sdk::files::parse_toml;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

pub const FILE: &str = "machines.toml";
const VERSION: u32 = 1;

/// The contents of `machines.toml`. Each node's machine has a copy, for a recovery.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roster {
    version: u32,
    /// False until the first node has run. No node may found the cluster after that.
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
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RosterNode {
    pub name: Name,
    pub label: Region,
    /// The `host:port` at which others reach it.
    pub advertise: String,
    /// `None` for a node that `setup` has not reached through SSH.
    pub address: Option<NodeAddress>,
}

impl Roster {
    /// Applies the cluster's `--set` and `--notify` to a node, and validates the result.
    pub fn configure(&self, config: &mut NodeConfig) -> Result<(), Exit> {
        config.apply(&self.settings)?;
        self.notify.iter().for_each(|targets| config.set_notify(targets));
        config.check().map(drop)
    }

    /// The roster in a cluster's directory, or an empty one.
    pub fn load(dir: &Path) -> Result<Self, Exit> {
        let path = dir.join(FILE);
        if !path.exists() {
            let (repository, notify, settings, clients, nodes) = Default::default();
            let is_founded = dir.join("pki").exists() || dir.join("profile.toml").exists();
            return Ok(Roster { version: VERSION, is_founded, repository, notify, settings, clients, nodes });
        }
        Self::parse(&files::read(&path)?).map_err(|why| Exit::failure(format!("{}: {why}", path.display())))
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        match parse_toml::<Roster>(text)? {
            roster if roster.version == VERSION => Ok(roster),
            roster => Err(format!("it has version {}, from a later release", roster.version)),
        }
    }

    pub fn text(&self) -> Result<String, Exit> {
        Ok(format!("# Written by `farshore setup`.\n{}", toml::to_string(self).map_err(Exit::failure)?))
    }

    pub fn save(&self, dir: &Path) -> Result<(), Exit> {
        files::update(&dir.join(FILE), &self.text()?, true)
    }

    /// Adds a node, in place of one with its name.
    pub fn put(&mut self, node: RosterNode) {
        match self.nodes.iter_mut().find(|known| known.name == node.name) {
            Some(known) => *known = RosterNode { address: node.address.or(known.address.take()), ..node },
            None => self.nodes.push(node),
        }
    }

    /// The nodes that are reached through SSH.
    pub fn addresses(&self) -> impl Iterator<Item = (&RosterNode, &NodeAddress)> {
        self.nodes.iter().filter_map(|node| Some((node, node.address.as_ref()?)))
    }
}
