//! Finds a machine's disks in QEMU's block graph.

use super::qmp::Qmp;
use crate::error::{Error, Result};
use crate::format::tree::name_is_sound;
use serde::Deserialize;
use serde_json::{Value, json};

/// A disk to back up.
pub(super) struct Drive {
    /// Its file name in the snapshot.
    pub name: String,
    pub node: BlockNode,
}

/// The fields of QEMU's `BlockDeviceInfo` that a backup needs.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct BlockNode {
    pub node_name: String,
    pub ro: bool,
    pub image: ImageInfo,
    #[serde(default)]
    pub dirty_bitmaps: Vec<Bitmap>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ImageInfo {
    pub virtual_size: u64,
    #[serde(default)]
    format_specific: Value,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Bitmap {
    pub name: String,
    pub recording: bool,
    pub busy: bool,
    pub inconsistent: bool,
}

impl BlockNode {
    /// Whether a bitmap survives a restart of QEMU. Only version 3 of qcow2 stores them.
    pub(crate) fn stores_bitmaps(&self) -> bool {
        let format = &self.image.format_specific;
        !self.ro && format["type"] == "qcow2" && format["data"]["compat"] == "1.1"
    }
}

#[derive(Deserialize)]
struct Device {
    device: String,
    #[serde(default)]
    qdev: String,
    inserted: Option<BlockNode>,
}

/// A disk with the names that it answers to. The first is the most stable one.
type Named = (Vec<String>, BlockNode);

pub(super) async fn nodes(qmp: &Qmp) -> Result<Vec<BlockNode>> {
    qmp.query("query-named-block-nodes", json!({"flat": true})).await
}

/// The disks of these names, or all writable ones, sorted by name. Only top nodes qualify, because a
/// backing image lacks the newer writes.
pub(super) async fn select(qmp: &Qmp, names: &[String]) -> Result<Vec<Drive>> {
    let devices: Vec<Device> = qmp.query("query-block", json!({})).await?;
    let mut all: Vec<Named> = devices.into_iter().filter_map(Device::named).collect();
    if all.is_empty() {
        all = top_nodes(qmp).await?;
    }
    let writable = Vec::from_iter(all.iter().filter(|(_, node)| !node.ro).map(|(names, _)| names[0].clone()));
    let find = |name: &String| match all.iter().find(|(names, _)| names.contains(name)) {
        Some((_, node)) => Ok(Drive { name: file_name(name), node: node.clone() }),
        None => Err(Error::Invalid(format!(
            "the machine has no disk {name:?}; its writable disks are: {}",
            writable.join(", ")
        ))),
    };
    let mut drives = Vec::<Drive>::new();
    for drive in if names.is_empty() { &writable } else { names }.iter().map(find) {
        let drive = drive?;
        drives
            .extend(drives.iter().all(|other| other.node.node_name != drive.node.node_name).then_some(drive));
    }
    drives.sort_by(|a, b| a.name.cmp(&b.name));
    if drives.is_empty() {
        Err(Error::Invalid("the machine has no writable disk".into()))
    } else {
        Ok(drives)
    }
}

impl Device {
    fn named(self) -> Option<Named> {
        let node = self.inserted?;
        let id = self.qdev.trim_start_matches("/machine/peripheral/").trim_end_matches("/virtio-backend");
        let mut names = vec![self.device, node.node_name.clone(), id.into()];
        names.retain(|name| !name.is_empty());
        // QEMU and libvirt renumber their nodes at each start.
        names.sort_by_key(|name| name.starts_with('#') || name.starts_with("libvirt-"));
        (!names.is_empty()).then_some((names, node))
    }
}

/// The nodes that no other node builds on, for `qemu-storage-daemon`, which has no devices.
async fn top_nodes(qmp: &Qmp) -> Result<Vec<Named>> {
    #[derive(Deserialize)]
    struct Graph {
        nodes: Vec<Value>,
        edges: Vec<Value>,
    }
    let graph: Graph = qmp.query("x-debug-query-block-graph", json!({})).await?;
    let name = |id: &Value| {
        graph.nodes.iter().find(|node| node["id"] == *id && node["type"] == "block-driver")?["name"].as_str()
    };
    let children =
        Vec::from_iter(graph.edges.iter().filter_map(|edge| name(&edge["parent"]).and(name(&edge["child"]))));
    let top = nodes(qmp).await?.into_iter().filter(|node| !children.contains(&node.node_name.as_str()));
    Ok(top.map(|node| (vec![node.node_name.clone()], node)).collect())
}

/// Makes a file name of a disk's or an export's name.
pub(super) fn file_name(name: &str) -> String {
    let name = name.trim_start_matches('/').replace('/', "-");
    if name_is_sound(name.as_bytes()) { name } else { "disk".into() }
}
