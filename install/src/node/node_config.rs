//! Writes the `node.toml` of a node that joins a cluster, and edits that of a member.

use super::roster::Roster;
use crate::args::DATA_DIR;
use crate::exit::Exit;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::Name;
use farshore_node::config::Config;
use farshore_sdk::files;
use farshore_sdk::provision::setup::{self, Layout, NewNode, Storage};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, Value, value};

/// The keys that are the same on every node of a cluster.
const SHARED: [&str; 5] = ["admins", "notify", "feature_level_max", "timing", "raft"];

/// A `node.toml`. Edits keep its comments.
#[derive(Clone)]
pub struct NodeConfig(DocumentMut);

impl NodeConfig {
    /// An error does not quote the text, which may hold the secrets of notifications.
    pub fn parse(text: &str) -> Result<Self, Exit> {
        let bad =
            |why: toml_edit::TomlError| Exit::failure(format!("a node's configuration: {}", why.message()));
        text.parse().map(NodeConfig).map_err(bad)
    }

    /// The configuration of a new node. Its keys are beside the file.
    pub fn new(cluster: ClusterId, node: &NewNode, peers: &[(NodeId, String)]) -> Result<Self, Exit> {
        let (beside, data) = (|_: &Name| PathBuf::new(), |_: &Name| PathBuf::from(DATA_DIR));
        let layout = Layout { config_dir: &beside, data_dir: &data, extra: "" };
        let mut config = Self::parse(&setup::configuration(cluster, node, &[], &[], &layout))?;
        let peer = |(id, addr): &(NodeId, String)| {
            Table::from_iter([("id", id.to_string()), ("addr", addr.clone())])
        };
        config.0["peers"] = Item::ArrayOfTables(peers.iter().map(peer).collect::<ArrayOfTables>());
        Ok(config)
    }

    /// The configuration of any node in a cluster's directory, if that has one.
    pub fn of_any_node(dir: &Path) -> Result<Option<Self>, Exit> {
        let paths = dir.join("nodes").read_dir().into_iter().flatten().flatten();
        let first = paths.map(|entry| entry.path().join("node.toml")).filter(|path| path.exists()).min();
        first.map(|path| Self::parse(&files::read(&path)?)).transpose()
    }

    /// Takes over the administrators, the timing and the notifications of another node.
    pub fn share_with(&mut self, member: &NodeConfig) {
        for (key, item) in SHARED.into_iter().filter_map(|key| Some((key, member.0.get(key)?))) {
            self.0[key] = item.clone();
        }
    }

    /// Applies the cluster's `--set` and `--notify`, and validates the result.
    pub fn configure(&mut self, roster: &Roster) -> Result<(), Exit> {
        self.apply(&roster.settings)?;
        roster.notify.iter().for_each(|targets| self.set_notify(targets));
        self.check().map(drop)
    }

    /// An empty value returns to the default.
    fn apply(&mut self, settings: &BTreeMap<String, String>) -> Result<(), Exit> {
        for (path, text) in settings {
            let known = path.split_once('.').filter(|(table, _)| ["timing", "raft", "cache"].contains(table));
            let bad = || Exit::failure(format!("--set {path}: the tables are timing, raft and cache"));
            let (table, key) = known.ok_or_else(bad)?;
            if text.is_empty() {
                self.0.get_mut(table).and_then(Item::as_table_like_mut).map(|table| table.remove(key));
            } else {
                let table = self.0.entry(table).or_insert_with(toml_edit::table).as_table_like_mut();
                table.ok_or_else(bad)?.insert(key, value(text.parse().unwrap_or_else(|_| Value::from(text))));
            }
        }
        Ok(())
    }

    fn set_notify(&mut self, targets: &[String]) {
        match targets {
            [] => drop(self.0.remove("notify")),
            _ => self.0["notify"] = value(Array::from_iter(targets)),
        }
    }

    /// Sets a key outside the tables.
    pub fn set(&mut self, key: &str, text: impl AsRef<Path>) {
        self.0[key] = value(&*text.as_ref().to_string_lossy());
    }

    pub fn set_storage(&mut self, storage: &Storage) -> Result<(), Exit> {
        self.0.retain(|key, _| !["role", "capacity", "store"].contains(&key));
        let NodeConfig(new) = Self::parse(&setup::storage_settings(storage))?;
        new.iter().for_each(|(key, item)| self.0[key] = item.clone());
        Ok(())
    }

    /// Names the keys relative to the file.
    pub fn keep_keys_beside(&mut self) {
        let names = [("ca", "ca.pem"), ("cert", "node.pem"), ("key", "node.key")];
        self.0["credentials"] = Item::Table(Table::from_iter(names));
    }

    /// Validates it as a node would.
    pub fn check(&self) -> Result<Config, Exit> {
        Config::parse(&self.to_string()).map_err(Exit::failure)
    }
}

impl fmt::Display for NodeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::addresses::parse_node;
    use std::time::Duration;

    #[test]
    fn a_new_node_shares_the_settings_of_a_member() {
        let member = "admins = [\"ann\"]\nname = \"old\"\n[timing]\ngrace = \"7d\"\nscrub_period = \"1d\"\n";
        let peers = [(NodeId(1), "[::1]:1".into())];
        let mut config =
            NodeConfig::new(ClusterId([1; 16]), &parse_node("b=p/r=b:1").unwrap(), &peers).unwrap();
        config.share_with(&NodeConfig::parse(member).unwrap());
        config
            .apply(
                &[("timing.scrub_period", ""), ("raft.keep_logs", "5")]
                    .map(|(a, b)| (a.into(), b.into()))
                    .into(),
            )
            .unwrap();
        config.set_notify(&["mailto:a@b.example".into()]);
        config.set("data_dir", "/srv/\"it's\"\\");
        config.set_storage(&Storage::Witness).unwrap();
        let checked = config.check().unwrap();
        assert_eq!((checked.name.as_str(), checked.admins[0].as_str(), checked.peers.len()), ("b", "ann", 1));
        assert_eq!(
            (checked.timing.grace, checked.timing.scrub_period),
            (Duration::from_hours(168), Duration::from_hours(336))
        );
        assert_eq!((checked.data_dir.to_str(), checked.capacity), (Some("/srv/\"it's\"\\"), 0));
    }
}
