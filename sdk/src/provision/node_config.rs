//! The description of a node, and the one writer of its `node.toml`.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::Error;
use crate::files;
use farshore_bucket::remote::Remote;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{Name, Region};
use farshore_node::config::Config;
use farshore_node::disk::provider::BucketOptions;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, Value, value};

/// The keys that are the same on every node of a cluster.
const SHARED: [&str; 5] = ["admins", "notify", "feature_level_max", "timing", "raft"];

/// The client name of a new cluster's first administrator.
pub const OPERATOR: &str = "operator";

/// A node to be set up.
#[derive(Clone, Debug)]
pub struct NewNode {
    /// The node's name, which is also the name of its directory.
    pub name: Name,
    /// The node's failure domain.
    pub region: Region,
    /// The `host:port` to listen on.
    pub listen: String,
    /// The `host:port` that other machines connect to.
    pub advertise: String,
    /// The `host:port` of the HTTP interface.
    pub http: String,
    /// Where and how much it stores.
    pub storage: Storage,
}

/// A node's storage for shards.
#[derive(Clone, Debug)]
pub enum Storage {
    /// It stores shards, in its data directory unless it has a bucket.
    Shards { capacity: String, bucket: Option<Remote> },
    /// It only votes.
    Witness,
}

impl Default for Storage {
    fn default() -> Self {
        Storage::Shards { capacity: "1T".into(), bucket: None }
    }
}

/// A `node.toml`. Edits keep its comments.
#[derive(Clone, Default)]
pub struct NodeConfig(DocumentMut);

impl NodeConfig {
    /// An error does not quote the text, which may hold the secrets of notifications.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let bad =
            |why: toml_edit::TomlError| Error::failure(format!("a node's configuration: {}", why.message()));
        text.parse().map(NodeConfig).map_err(bad)
    }

    /// The configuration of a new node. Its keys are beside the file.
    pub fn new(cluster: ClusterId, node: &NewNode, data_dir: &Path, peers: &[(NodeId, String)]) -> Self {
        let mut config = NodeConfig::default();
        config.0.decor_mut().set_prefix("# A Farshore node. See docs/reference/node-config.md.\n");
        config.set("cluster", cluster.to_string());
        config.set("name", node.name.as_str());
        config.set("region", node.region.as_str());
        config.set("listen", &node.listen);
        config.set("advertise", &node.advertise);
        config.set("http", &node.http);
        config.set("data_dir", data_dir);
        config.0["admins"] = value(Array::from_iter([OPERATOR]));
        config.set_storage(&node.storage);
        config.set_key_dir(Path::new(""));
        config.set_peers(peers);
        config
    }

    /// Replaces the nodes that it contacts while it knows no leader.
    pub fn set_peers(&mut self, peers: &[(NodeId, String)]) {
        let peer = |(id, addr): &(NodeId, String)| {
            Table::from_iter([("id", id.to_string()), ("addr", addr.clone())])
        };
        self.0["peers"] = Item::ArrayOfTables(peers.iter().map(peer).collect::<ArrayOfTables>());
    }

    /// Adds the administrators that are true, and removes the others. A node without a list admits all already.
    pub fn change_admins(&mut self, changes: &BTreeMap<Name, bool>) {
        let Some(admins) = self.0.get_mut("admins").and_then(Item::as_array_mut) else { return };
        for (name, is_wanted) in changes {
            let found = admins.iter().position(|admin| admin.as_str() == Some(name.as_str()));
            match (found, is_wanted) {
                (None, true) => admins.push(name.as_str()),
                (Some(at), false) => _ = admins.remove(at),
                _ => {}
            }
        }
    }

    /// The configuration of any node in a cluster's directory, if that has one.
    pub fn of_any_node(dir: &Path) -> Result<Option<Self>, Error> {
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

    /// Applies `--set`. An empty value returns to the default.
    pub fn apply(&mut self, settings: &BTreeMap<String, String>) -> Result<(), Error> {
        for (path, text) in settings {
            let known = path.split_once('.').filter(|(table, _)| ["timing", "raft", "cache"].contains(table));
            let bad = || Error::failure(format!("--set {path}: the tables are timing, raft and cache"));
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

    /// Replaces the targets of notifications.
    pub fn set_notify(&mut self, targets: &[String]) {
        match targets {
            [] => drop(self.0.remove("notify")),
            _ => self.0["notify"] = value(Array::from_iter(targets)),
        }
    }

    /// Sets a key outside the tables.
    pub fn set(&mut self, key: &str, text: impl AsRef<Path>) {
        self.0[key] = value(&*text.as_ref().to_string_lossy());
    }

    /// Replaces the role, the capacity and the store.
    pub fn set_storage(&mut self, storage: &Storage) {
        self.0.retain(|key, _| !["role", "capacity", "store"].contains(&key));
        let Storage::Shards { capacity, bucket } = storage else { return self.set("role", "witness") };
        self.set("capacity", capacity);
        let Some(remote) = bucket else { return };
        let mut store = Table::from_iter([("url", remote.to_string())]);
        if let Remote::Bucket(BucketOptions { endpoint, region, account, allow_http, .. }, shards) = remote {
            let lock = shards.lock.map(String::from);
            let all = [
                ("endpoint", endpoint),
                ("region", region),
                ("account", account),
                ("class", &shards.class),
                ("lock", &lock),
            ];
            store.extend(all.into_iter().filter_map(|(key, text)| Some((key, text.as_ref()?))));
            store.extend(allow_http.then_some(("allow_http", true)));
        }
        self.0["store"] = Item::Table(store);
    }

    /// Names the directory of the keys. An empty path is that of the file.
    pub fn set_key_dir(&mut self, dir: &Path) {
        let names = [("ca", "ca.pem"), ("cert", "node.pem"), ("key", "node.key")];
        let paths = names.map(|(key, name)| (key, dir.join(name).display().to_string()));
        self.0["credentials"] = Item::Table(Table::from_iter(paths));
    }

    /// Validates it as a node would.
    pub fn check(&self) -> Result<Config, Error> {
        Config::parse(&self.to_string()).map_err(Error::failure)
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
    use std::time::Duration;

    #[test]
    fn a_new_node_shares_the_settings_of_a_member() {
        let member = "admins = [\"ann\"]\nname = \"old\"\n[timing]\ngrace = \"7d\"\nscrub_period = \"1d\"\n";
        let peers = [(NodeId(1), "[::1]:1".into())];
        let node = NewNode {
            name: "b".parse().unwrap(),
            region: "p/r".parse().unwrap(),
            listen: "[::]:1".into(),
            advertise: "b:1".into(),
            http: "127.0.0.1:2".into(),
            storage: Storage::default(),
        };
        let mut config = NodeConfig::new(ClusterId([1; 16]), &node, Path::new("/data"), &peers);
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
        config.set_storage(&Storage::Witness);
        let checked = config.check().unwrap();
        assert_eq!((checked.name.as_str(), checked.admins[0].as_str(), checked.peers.len()), ("b", "ann", 1));
        assert_eq!(
            (checked.timing.grace, checked.timing.scrub_period),
            (Duration::from_hours(168), Duration::from_hours(336))
        );
        assert_eq!((checked.data_dir.to_str(), checked.capacity), (Some("/srv/\"it's\"\\"), 0));
    }
}
