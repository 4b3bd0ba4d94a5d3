//! Six nodes on this machine over three stores: two buckets behind proxies, and a directory.

use super::cluster::Cluster;
use super::noise;
use super::proxy::Proxy;
use farshore_core::level::FEATURE_LEVEL;
use std::fs;
use std::path::{Path, PathBuf};

const NODES: [&str; 6] = ["a1=aws/eu", "a2=aws/eu", "g1=gcp/eu", "g2=gcp/eu", "h1=home/nas", "h2=home/nas"];
pub const NAMES: [&str; 6] = ["a1", "a2", "g1", "g2", "h1", "h2"];

pub struct Stores {
    pub cluster: Cluster,
    /// The links to the buckets of `aws/eu` and `gcp/eu`.
    pub links: [Proxy; 2],
    source: PathBuf,
}

impl Stores {
    /// Starts the nodes with these variables and this `[timing]` table, and creates a repository.
    /// `bucket` is the URL of a prefix on `server`.
    pub fn start(work: &Path, server: &str, bucket: &str, timing: &str, vars: &[(&str, &str)]) -> Self {
        let cluster = Cluster::create(&work.join("cluster"), &NODES);
        let links = [Proxy::start(server), Proxy::start(server)];
        for (index, name) in NAMES.into_iter().enumerate() {
            let store = links.get(index / 2).map(|link| link.store_section(&format!("{bucket}/{name}")));
            cluster.edit(name, |text| format!("{text}\n{timing}\n{}", store.clone().unwrap_or_default()));
        }
        let mut stores = Stores { cluster, links, source: work.join("source") };
        stores.start_nodes(vars);
        stores.cluster.ok(&["init"]);
        stores
    }

    pub fn start_nodes(&mut self, vars: &[(&str, &str)]) {
        NAMES.iter().for_each(|name| self.cluster.start(name, vars));
        self.cluster.start_all(FEATURE_LEVEL);
    }

    /// Backs up a new directory with `bytes` that do not compress. Returns the directory.
    pub fn back_up(&self, name: &str, bytes: usize, exit_code: i32) -> PathBuf {
        let source = self.source.join(name);
        fs::create_dir_all(&source).unwrap();
        fs::write(source.join("file"), noise(name, bytes)).unwrap();
        let output = self.cluster.command().arg("backup").arg(&source).output().unwrap();
        assert_eq!(output.status.code(), Some(exit_code), "{}", String::from_utf8_lossy(&output.stderr));
        source
    }

    /// Waits until exactly this many nodes are in `state`.
    pub fn wait_for_nodes(&self, count: usize, state: &str) {
        self.cluster.wait_for(&format!("{count} nodes are {state}"), |status| {
            status["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == state).count() == count
        });
    }
}
