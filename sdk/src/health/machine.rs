//! What the machine of a cluster knows beyond the cluster's status.
#![expect(missing_docs, reason = "the names say it")]

use std::time::Duration;

#[derive(Default)]
pub struct Machine {
    /// Empty unless `up` runs the cluster here.
    pub stores: Vec<StoreInfo>,
    /// The name of the node that has no store.
    pub witness: Option<String>,
    /// The port of that node, if it has failed and another program has the port.
    pub(crate) witness_busy_port: Option<u16>,
    pub is_on_demand: bool,
    /// The cluster's directory.
    pub dir: String,
    /// What `up` and `setup` need to find the cluster.
    pub dir_flag: String,
    /// Whether a store that a recovery has gone without is yet to be replaced.
    pub(crate) lacks_store: bool,
    /// Whether another machine has recovered its stores.
    pub(crate) is_taken_over: bool,
    /// The names of its jobs, by the aliases that the cluster has.
    pub(crate) aliases: std::collections::BTreeMap<String, String>,
    pub(crate) expiring_keys: Vec<super::finding::Finding>,
}

pub struct StoreInfo {
    pub label: String,
    pub address: String,
    /// The names of its nodes.
    pub nodes: Vec<String>,
    /// Set if it is a directory that is not there now.
    pub absence: Option<&'static str>,
    /// How long it is expected to stay away.
    pub away: Option<Duration>,
    /// The time since it last worked.
    pub unseen: Option<Duration>,
    /// The free bytes that it is assumed to have if one of its nodes is full.
    pub free: Option<u64>,
    /// Why a node last failed to start.
    pub error: Option<String>,
    /// The port of a failed node, if another program has it.
    pub(crate) busy_port: Option<u16>,
    /// The directory on this machine that one of its nodes cannot open.
    pub(crate) unreadable_dir: Option<String>,
    /// How to give it a new key, unless it is a directory.
    pub(crate) new_keys: Option<String>,
}

impl StoreInfo {
    pub(crate) fn may_be_away(&self) -> bool {
        self.away.is_some_and(|away| self.unseen.is_none_or(|unseen| unseen <= away))
    }
}

impl Machine {
    pub(super) fn advice_for_busy_port(&self) -> String {
        format!("stop that program, which `ss -ltnp` names, or change the port in {}/up.toml", self.dir)
    }

    /// The name to show for one that the cluster has for a job.
    pub fn job_name<'a>(&'a self, in_cluster: &'a str) -> &'a str {
        self.aliases.get(in_cluster).map_or(in_cluster, String::as_str)
    }

    /// The command that changes the stores by these arguments.
    pub(crate) fn change_command(&self, arguments: &str) -> String {
        let before = if self.is_on_demand { "" } else { " after stopping `up`" };
        format!("{before}: farshore setup {arguments}{}", self.dir_flag)
    }
}
