//! `up.toml`: the stores and settings of a cluster on one machine. Every `node.toml` is generated
//! from it. It holds credentials, so only its owner can read it.
#![expect(missing_docs, reason = "the names say it")]

use super::pending_setup::PendingSetup;
use crate::error::Error;
use crate::files;
use crate::files::parse_toml;
use crate::provision::directory::UP_FILE;
use crate::store::Store;
use farshore_core::topology::{Name, Region};
use farshore_node::catalogue_rebuild::preloaded::Preloaded;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const VERSION: u32 = 1;

/// The contents of `up.toml`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    pub(super) version: u32,
    /// This machine's folder in stores that it shares with others.
    pub machine: Option<String>,
    /// The host name under which other machines reach the nodes. `None` keeps them on loopback.
    pub advertise: Option<String>,
    /// The value of `--limit-upload`.
    pub limit_upload: Option<String>,
    /// The value of `--limit-download`.
    pub limit_download: Option<String>,
    /// The targets of `--notify`, as they were written.
    #[serde(default)]
    pub notify: Vec<String>,
    /// The values of `--set`, by `TABLE.KEY`.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The `--as-of` of the last rollback, in Unix milliseconds. Repeating that command resumes the cluster.
    pub recovered_as_of: Option<u64>,
    /// Set until a recovery has finished, so that an interrupted one is repeated.
    pub recovery: Option<Recovery>,
    /// What the plan of that recovery has read, if this process has made it.
    #[serde(skip)]
    pub(crate) preloaded: Option<Preloaded>,
    /// Set until `setup --recover` has ended, which is after the cluster's own recovery.
    pub pending_setup: Option<PendingSetup>,
    /// Over how many regions and providers the recovered packs must be spread. Set until they are.
    pub needed_domains: Option<(usize, usize)>,
    /// The third voter of a cluster with two failure domains.
    pub witness: Option<Node>,
    /// The stores, in the order in which they were added.
    pub stores: Vec<Member>,
}

/// A recovery that has not finished.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    /// The id of the lost cluster, which the new one keeps.
    pub cluster: String,
    pub accept_less: bool,
    /// The value of `--history`.
    pub history: Option<String>,
    /// The value of `--as-of`, in Unix milliseconds.
    pub as_of: Option<u64>,
}

/// A store of the cluster, and the nodes that use it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub label: Region,
    /// Whether its shards are being moved out.
    #[serde(default)]
    pub leaving: bool,
    pub store: Store,
    pub nodes: Vec<Node>,
}

/// A node process.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub name: Name,
    /// Its id in hexadecimal, once it has a key.
    pub id: Option<String>,
    /// Its directory in the store with a trailing `/`, or empty for the whole store.
    pub prefix: String,
    pub port: u16,
    pub http_port: u16,
}

impl State {
    /// A cluster without stores.
    #[expect(clippy::new_without_default, reason = "a state without stores is not valid")]
    pub fn new() -> Self {
        let (advertise, notify, settings, recovery, witness, stores) = Default::default();
        State {
            version: VERSION,
            machine: None,
            preloaded: None,
            pending_setup: None,
            needed_domains: None,
            advertise,
            notify,
            settings,
            limit_upload: None,
            limit_download: None,
            recovered_as_of: None,
            recovery,
            witness,
            stores,
        }
    }

    /// The same settings, without stores and nodes.
    pub(crate) fn settings_only(&self) -> Self {
        State { recovery: None, preloaded: None, witness: None, stores: Vec::new(), ..self.clone() }
    }

    /// Reads the state in `dir`, if there is one.
    pub fn load(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(UP_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let state = Self::parse(&files::read(&path)?);
        state.map(Some).map_err(|why| Error::failure(format!("{}: {why}", path.display())))
    }

    /// Parses `up.toml`. An error does not quote the file, which holds secrets.
    pub fn parse(text: &str) -> Result<Self, String> {
        let state: State = parse_toml(text)?;
        if state.version != VERSION {
            return Err(format!("it has version {}, from a later release", state.version));
        }
        if state.stores.is_empty() || state.stores.iter().any(|member| member.nodes.is_empty()) {
            return Err("it needs at least one store, and a node for each".into());
        }
        Ok(state)
    }

    /// Writes `up.toml` atomically.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), Error> {
        let text = toml::to_string(self).map_err(Error::failure)?;
        files::update(&dir.join(UP_FILE), &format!("# Written by `farshore up`.\n{text}"), true)
    }

    /// Changes the saved state of a running cluster, and returns the result.
    pub fn change(dir: &Path, change: impl FnOnce(&mut State)) -> Result<Self, Error> {
        let gone = || Error::failure(format!("{} is gone", dir.join(UP_FILE).display()));
        let mut state = State::load(dir)?.ok_or_else(gone)?;
        change(&mut state);
        state.save(dir).map(|()| state)
    }

    /// The stores that are not being removed.
    pub fn staying(&self) -> impl Iterator<Item = &Member> {
        self.stores.iter().filter(|member| !member.leaving)
    }

    /// Whether a store that a recovery has gone without is yet to be replaced.
    pub fn lacks_store(&self) -> bool {
        let regions = BTreeSet::from_iter(self.staying().map(|member| &member.label));
        let providers = BTreeSet::from_iter(regions.iter().map(|label| label.provider()));
        self.needed_domains.is_some_and(|needed| needed.0 > regions.len() || needed.1 > providers.len())
    }

    /// Every node with its store. The witness has none.
    pub fn nodes(&self) -> impl Iterator<Item = (Option<&Member>, &Node)> {
        let storing =
            self.stores.iter().flat_map(|member| member.nodes.iter().map(move |node| (Some(member), node)));
        storing.chain(self.witness.iter().map(|node| (None, node)))
    }

    /// Every node, in the order of [`State::nodes`].
    pub(crate) fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.stores.iter_mut().flat_map(|member| &mut member.nodes).chain(&mut self.witness)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = include_str!("version-1.toml");

    #[test]
    fn the_first_version_is_read_and_a_later_one_refused() {
        let state = State::parse(FIRST).unwrap();
        let again = State::parse(&toml::to_string(&state).unwrap()).unwrap();
        assert_eq!((again.nodes().count(), again.staying().count(), again.notify.len()), (3, 1, 1));
        assert_eq!(again.stores[0].store.variables["AWS_ACCESS_KEY_ID"], "id");
        let later = State::parse(&FIRST.replace("version = 1", "version = 2"));
        assert!(later.err().unwrap().contains("later release"));
        let broken = State::parse(&FIRST.replace("\"secret\"", "\"secret"));
        assert!(!broken.err().unwrap().contains("secret"));
    }
}
