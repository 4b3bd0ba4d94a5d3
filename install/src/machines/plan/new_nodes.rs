//! Gives each new node a name, a port and a capacity, and checks its place.

use super::{Plan, missing_node, options};
use crate::args::DATA_DIR;
use crate::exit::Exit;
use crate::machines::remote::Request;
use crate::machines::route;
use crate::machines::survey::{Machine, Survey};
use crate::monitor::http::is_loopback;
use crate::node::addresses::HTTP_PORT;
use crate::node::bucket::{self, Keys};
use crate::node::roster::Roster;
use crate::output::terminal::warn;
use crate::ssh::{GivenNode, NodeAddress};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{Name, NodeRecord, Region};
use farshore_sdk::provision::node_config::NodeConfig;
use farshore_sdk::provision::setup::{NewNode, Storage};
use farshore_sdk::store::Store;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The port of a machine's first node. Further nodes take the following ones.
const FIRST_PORT: u16 = 7400;
/// The capacity of a node with a bucket, which has no free space to go by.
const BUCKET_BYTES: u64 = 1 << 40;

/// A node to be made.
pub(in crate::machines) struct Addition {
    pub name: Name,
    pub label: Region,
    pub address: NodeAddress,
    /// The nodes of one machine share it.
    pub zone: Name,
    pub port: u16,
    pub advertise: String,
    /// 0 for a witness.
    pub capacity: u64,
    pub http: Option<SocketAddr>,
    pub store: Option<Store>,
    pub keys: Keys,
}

impl Addition {
    pub(crate) fn config(
        &self,
        cluster: ClusterId,
        peers: &[(NodeId, String)],
        plan: &Plan,
        roster: &Roster,
    ) -> Result<NodeConfig, Exit> {
        let node = NewNode {
            name: self.name.clone(),
            region: self.label.clone(),
            listen: format!("[::]:{}", self.port),
            advertise: self.advertise.clone(),
            http: self.http.map_or(format!("127.0.0.1:{HTTP_PORT}"), |addr| addr.to_string()),
            storage: match self.capacity {
                0 => Storage::Witness,
                bytes => Storage::Shards {
                    capacity: bytes.to_string(),
                    bucket: self.store.as_ref().and_then(|store| store.remote(&Default::default())),
                },
            },
        };
        let mut config = NodeConfig::new(cluster, &node, DATA_DIR.as_ref(), peers);
        config.set("data_dir", &self.address.dir);
        config.set("zone", self.zone.as_str());
        plan.template.iter().for_each(|member| config.share_with(member));
        roster.configure(&mut config).map(|()| config)
    }
}

/// Adds the given nodes that do not exist to the plan. `all` includes the retired nodes.
pub(super) async fn plan(
    plan: &mut Plan,
    given: &[GivenNode],
    all: &[NodeRecord],
    roster: &Roster,
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    for node in given {
        let address = &node.address;
        let is_member = survey.node_at(&node.address).map(|found| found.id()).transpose()?;
        if plan.members.iter().any(|member| Some(member.id) == is_member) {
            continue;
        }
        // The files of a stray are deleted before its successor comes.
        let is_cleared = plan.strays.iter().any(|stray| {
            stray.address == *address && stray.installed.as_ref().is_some_and(|node| node.has_data)
        });
        let dir = if is_cleared { address.dir.join("new") } else { address.dir.clone() };
        let free: u64 = survey.session(&address.login)?.call(Request::CheckDataDir(dir)).await?;
        if route::has_proxy_command(&address.login).await {
            warn(
                survey.global,
                &format!(
                    "{} is reached through a ProxyCommand; write that on the recovery sheet",
                    address.login
                ),
            );
        }
        let machine =
            survey.machine(&address.login).ok_or_else(|| Exit::failure("the machine has not answered"))?;
        let new = place(plan, node, machine, all, free)?;
        check_place(plan, &new, roster, survey)?;
        new.config(ClusterId([0; 16]), &[], plan, roster)?;
        plan.additions.push(new);
    }
    Ok(())
}

fn place(
    plan: &Plan,
    node: &GivenNode,
    machine: &Machine,
    all: &[NodeRecord],
    free: u64,
) -> Result<Addition, Exit> {
    // Names are never used twice, so that a repeated `--remove NAME` cannot hit a replacement.
    let names =
        all.iter().map(|known| &known.name).chain(plan.members.iter().map(|member| &member.config.name));
    let names =
        BTreeSet::from_iter(names.chain(plan.additions.iter().map(|new| &new.name)).map(Name::as_str));
    let beside = || plan.additions.iter().filter(|new| new.address.login == node.address.login);
    let displaced = plan.displaced_on(&node.address.login);
    let staying = machine.found.nodes.iter().filter(|found| displaced.iter().all(|old| old.dir != found.dir));
    let installed = Vec::from_iter(staying.filter_map(|found| found.parsed().ok()));
    let listening = installed.iter().filter_map(|config| config.listen.rsplit_once(':')?.1.parse().ok());
    let ports = BTreeSet::from_iter(listening.chain(beside().map(|new| new.port)));
    let port = node.port.or((FIRST_PORT..HTTP_PORT).find(|port| !ports.contains(port))).unwrap_or(FIRST_PORT);
    let name: Name =
        unused_name(&node.address.login.host, &node.label, &names).parse().map_err(Exit::failure)?;
    let zones =
        installed.iter().filter_map(|config| config.zone.clone()).chain(beside().map(|new| new.zone.clone()));
    let (store, keys) = options::given_bucket(node, None)?.unzip();
    let usual = if store.is_some() { BUCKET_BYTES } else { free.max(1 << 20) };
    Ok(Addition {
        zone: zones.min().unwrap_or(name.clone()),
        name,
        label: node.label.clone(),
        address: node.address.clone(),
        advertise: format!(
            "{}:{}",
            node.host.as_ref().unwrap_or(&machine.host),
            node.outer_port.unwrap_or(port)
        ),
        port,
        capacity: if node.is_witness == Some(true) { 0 } else { node.capacity.unwrap_or(usual) },
        http: node.http,
        store,
        keys: keys.flatten().unwrap_or_default(),
    })
}

/// The first part of the host's name, or the label if it has only a number.
fn unused_name(host: &str, label: &Region, taken: &BTreeSet<&str>) -> String {
    let stem = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(_) => label.as_str().replace('/', "-"),
        Err(_) => host.split('.').next().unwrap_or(host).into(),
    };
    let numbered = (2..).map(|number| format!("{stem}-{number}"));
    std::iter::once(stem.clone())
        .chain(numbered)
        .find(|name| !taken.contains(name.as_str()))
        .unwrap_or_default()
}

fn check_place(plan: &Plan, new: &Addition, roster: &Roster, survey: &Survey<'_>) -> Result<(), Exit> {
    let Addition { address, label, advertise, .. } = new;
    let stays = |node: &&NodeRecord| !plan.removals.contains(node);
    let was_here =
        |node: &NodeRecord| roster.addresses().any(|(known, at)| known.name == node.name && at == address);
    if let Some(old) = plan.nodes.iter().filter(stays).find(|node| node.addr == *advertise || was_here(node))
    {
        return Err(missing_node(address, old.name.as_str(), "the machine has no such node"));
    }
    let planned = plan.additions.iter().map(|other| (&other.address, &other.label));
    let host_of = |at: &NodeAddress| survey.machine(&at.login).map(|machine| (&machine.host, at.login.port));
    for (other, its_label) in
        plan.members.iter().map(|member| (&member.address, &member.config.region)).chain(planned)
    {
        let why = match () {
            () if host_of(other) != host_of(address) => continue,
            () if other.login != address.login => "are one machine; write it the same way in both",
            () if other.dir.starts_with(&address.dir) || address.dir.starts_with(&other.dir) => "overlap",
            () if its_label != label => "are on one machine and fail together; give them the same label",
            () => continue,
        };
        return Err(Exit::failure(format!("{other} and {address} {why}")));
    }
    let of_members = plan.members.iter().filter_map(|member| bucket::of_config(&member.wanted).ok()?);
    let mut stores = of_members.chain(plan.additions.iter().filter_map(|other| other.store.clone()));
    if let Some(other) = stores.find(|other| new.store.as_ref().is_some_and(|own| own.overlaps(other))) {
        return Err(Exit::failure(format!(
            "the bucket of {address} overlaps {other}; give each node a prefix of its own"
        )));
    }
    if plan.additions.iter().any(|other| other.advertise == *advertise) {
        return Err(Exit::failure(format!(
            "two nodes would be reached at {advertise}; give each its own ?port="
        )));
    }
    if is_loopback(advertise) {
        return Err(Exit::failure(format!(
            "other machines cannot reach {address} at {advertise}; add ?advertise=HOST"
        )));
    }
    match plan.nodes.iter().any(|node| is_loopback(&node.addr)) {
        true => Err(Exit::failure(
            "the cluster listens on loopback only; keep it running with `farshore up --advertise HOST` first",
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_after_its_host() {
        let name = |host| unused_name(host, &"aws/eu".parse().unwrap(), &["nas", "nas-2"].into());
        assert_eq!(
            ["a.example.org", "nas", "192.0.2.1", "[2001:db8::1]"].map(name),
            ["a", "nas-3", "aws-eu", "aws-eu"]
        );
    }
}
