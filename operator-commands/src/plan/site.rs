//! The inputs of `farshore plan`, from a TOML file or from the cluster. Every setting has a
//! default.

use crate::exit::Exit;
use farshore_client::api::Topology;
use farshore_core::catalogue::Upkeep;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_core::units::{Bytes, parse_duration};
use serde::de::{Deserialize, Deserializer, Error};

/// Every setting with its default. Prices are list prices of November 2026, rounded.
pub(crate) const EXAMPLE: &str = r#"# For `farshore plan --site FILE`. These values are assumptions; replace them with yours.
[data]
size = "10T"        # files of one full backup
stored = 0.6        # fraction that remains after deduplication and compression
changed = 0.01      # fraction that is new or changed per day
files = 10000000
restored = 0.1      # fraction that is restored per year

[backup]
every = "1d"        # interval between backups
full = "30d"        # interval between full backups
keep = "90d"        # how long snapshots are kept

[machine]           # the machine that is backed up
line = "100M"       # network speed, bytes per second
disk = "500M"       # disk speed, bytes per second
files = 20000       # files scanned per second
round_trip = "30ms" # to the nearest majority of the voters

[prices]            # in any currency
store = 0.021       # per GB and month
egress = 0.087      # per GB that leaves a region

[failures]          # rates are per year
node = 0.02         # permanent failures per node
region = 0.001      # permanent failures per region
provider = 0.0001   # permanent failures per provider, with all its regions
burst = 1.0         # correlated failures per region, such as power cuts
burst_kill = 0.01   # fraction of the region's nodes that a burst destroys
region_out = 0.001  # fraction of the time that a region is unreachable
node_out = 0.005    # the same for a node
node_line = "50M"   # repair bandwidth per node, bytes per second
noticed = "15m"     # time until a failed node is declared lost

[[region]]
name = "aws/eu-west-1"
nodes = 2
[[region]]
name = "gcp/europe-west4"
nodes = 2
[[region]]
name = "azure/northeurope"
nodes = 2
"#;

/// All inputs of a plan. Sizes are in bytes and times in seconds.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Site {
    pub data: Data,
    pub backup: Backup,
    pub machine: Machine,
    pub prices: PricesGb,
    pub failures: Failures,
    #[serde(rename = "region")]
    pub regions: Vec<Place>,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Data {
    #[serde(deserialize_with = "bytes")]
    pub size: f64,
    pub stored: f64,
    pub changed: f64,
    pub files: f64,
    pub restored: f64,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    #[serde(deserialize_with = "seconds")]
    pub every: f64,
    #[serde(deserialize_with = "seconds")]
    pub full: f64,
    #[serde(deserialize_with = "seconds")]
    pub keep: f64,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    #[serde(deserialize_with = "bytes")]
    pub line: f64,
    #[serde(deserialize_with = "bytes")]
    pub disk: f64,
    pub files: f64,
    #[serde(deserialize_with = "seconds")]
    pub round_trip: f64,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct PricesGb {
    pub store: f64,
    pub egress: f64,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Failures {
    pub node: f64,
    pub region: f64,
    pub provider: f64,
    pub burst: f64,
    pub burst_kill: f64,
    pub region_out: f64,
    pub node_out: f64,
    #[serde(deserialize_with = "bytes")]
    pub node_line: f64,
    #[serde(deserialize_with = "seconds")]
    pub noticed: f64,
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Place {
    #[serde(deserialize_with = "region")]
    pub name: Region,
    pub nodes: usize,
}

fn text<'de, D: Deserializer<'de>, T, E: std::fmt::Display>(
    from: D,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<T, D::Error> {
    parse(&String::deserialize(from)?).map_err(D::Error::custom)
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    text(from, |text| text.parse::<Bytes>().map(|bytes| bytes.0 as f64))
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    text(from, |text| parse_duration(text).map(|time| time.as_secs_f64()))
}

fn region<'de, D: Deserializer<'de>>(from: D) -> Result<Region, D::Error> {
    text(from, str::parse)
}

/// Merges two tables recursively. Values in `upper` win.
fn merge(upper: toml::Table, mut lower: toml::Table) -> toml::Table {
    for (key, value) in upper {
        let value = match (value, lower.remove(&key)) {
            (toml::Value::Table(upper), Some(toml::Value::Table(lower))) => {
                toml::Value::Table(merge(upper, lower))
            }
            (value, _) => value,
        };
        lower.insert(key, value);
    }
    lower
}

const GB: f64 = 1e9;

/// A cluster that stores less than this is no guide to its eventual size.
const REPRESENTATIVE_BYTES: u64 = 1 << 30;

/// More than any real topology has, and still quick to compute.
const NODES_MAX: usize = 1_000;

impl Site {
    /// The number of regions of each provider, in order of first appearance.
    pub(crate) fn providers(&self) -> Vec<usize> {
        let mut providers: Vec<(&str, usize)> = Vec::new();
        for provider in self.regions.iter().map(|region| region.name.provider()) {
            match providers.iter_mut().find(|(name, _)| *name == provider) {
                Some((_, regions)) => *regions += 1,
                None => providers.push((provider, 1)),
            }
        }
        providers.into_iter().map(|(_, regions)| regions).collect()
    }

    /// Parses a site file. Missing settings default to [`EXAMPLE`].
    pub fn parse(text: &str) -> Result<Self, String> {
        let given: toml::Table = text.parse().map_err(|e: toml::de::Error| e.to_string())?;
        let example: toml::Table = EXAMPLE.parse().map_err(|e: toml::de::Error| e.to_string())?;
        let site: Site = merge(given, example).try_into().map_err(|e: toml::de::Error| e.to_string())?;
        site.check()?;
        Ok(site)
    }

    fn check(&self) -> Result<(), String> {
        let Site { data, backup, machine, prices, failures: f, regions } = self;
        let shares = [data.stored, data.changed, data.restored, f.burst_kill, f.region_out, f.node_out];
        if shares.iter().any(|share| !(0.0..=1.0).contains(share)) {
            return Err("a fraction must be between 0 and 1, such as 0.05 for 5%".into());
        }
        let needed = [
            data.size,
            data.stored,
            data.files,
            backup.every,
            backup.full,
            backup.keep,
            machine.line,
            machine.disk,
            machine.files,
            f.node_line,
        ];
        if needed.iter().any(|n| !(*n > 0.0 && n.is_finite())) {
            return Err("sizes, rates and times must be more than 0".into());
        }
        let rates = [
            prices.store,
            prices.egress,
            f.node,
            f.region,
            f.provider,
            f.burst,
            f.noticed,
            machine.round_trip,
        ];
        if rates.iter().any(|n| !(*n >= 0.0 && n.is_finite())) {
            return Err("prices and failure rates must be 0 or more".into());
        }
        if regions.iter().map(|region| region.nodes).fold(0, usize::saturating_add) > NODES_MAX {
            return Err(format!("more than {NODES_MAX} nodes"));
        }
        Ok(())
    }

    /// Takes the nodes, the stored size and the highest link price from a cluster.
    pub(crate) fn of(&mut self, topology: &Topology, stored: u64, upkeep: &Upkeep) {
        let mut regions: Vec<Place> = Vec::new();
        for node in topology.nodes.iter().filter(|node| node.takes_shards()) {
            match regions.iter_mut().find(|place| place.name == node.region) {
                Some(place) => place.nodes += 1,
                None => regions.push(Place { name: node.region.clone(), nodes: 1 }),
            }
        }
        self.regions = regions;
        // A nearly empty cluster is planned for the example's size.
        if stored > REPRESENTATIVE_BYTES {
            // The stored size already includes old snapshots.
            self.data.size *= stored as f64 / self.kept();
        }
        if let Some(micros) =
            upkeep.links.iter().map(|link| link.micros_gib).max().filter(|micros| *micros > 0)
        {
            self.prices.egress = micros as f64 / 1e6 / (1u64 << 30) as f64 * GB;
        }
    }

    /// The nodes, in the form that the policy compiler takes.
    pub fn nodes(&self) -> Result<Vec<NodeRecord>, Exit> {
        let places = self.regions.iter().flat_map(|place| (0..place.nodes).map(|_| &place.name));
        let node = |(id, region): (u64, &Region)| {
            Ok(NodeRecord {
                id: NodeId(id),
                name: format!("n{id}").parse().map_err(Exit::failure)?,
                region: region.clone(),
                zone: None,
                addr: String::new(),
                capacity: 1 << 40,
                state: NodeState::Up,
            })
        };
        (1..).zip(places).map(node).collect()
    }

    /// The prices per byte.
    pub(crate) fn prices(&self) -> farshore_core::reliability::economy::Prices {
        let PricesGb { store, egress } = self.prices;
        farshore_core::reliability::economy::Prices { store: store / GB, egress: egress / GB }
    }

    /// Bytes in the repository at full retention, before erasure coding.
    pub(crate) fn kept(&self) -> f64 {
        let days = self.backup.keep / 86_400.0;
        self.data.size * self.data.stored * (1.0 + self.data.changed * days)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Retained snapshots must not be counted twice.
    #[test]
    fn the_planned_size_equals_the_stored_size() {
        let cluster = farshore_core::id::ClusterId([1; 16]);
        let topology = Topology { cluster, nodes: vec![], leader: None, applied: 0, slow: vec![] };
        let mut site = Site::parse("").unwrap();
        site.of(&topology, 19 << 40, &Upkeep::default());
        assert!((site.kept() / (19u64 << 40) as f64 - 1.0).abs() < 1e-9);
    }

    #[test]
    fn missing_settings_default_to_the_example() {
        let site = Site::parse("[data]\nsize = \"1T\"\n[[region]]\nname = \"a/b\"\nnodes = 4").unwrap();
        assert_eq!((site.data.size, site.data.stored), ((1u64 << 40) as f64, 0.6));
        assert_eq!((site.regions.len(), site.nodes().unwrap().len()), (1, 4));
        assert_eq!(Site::parse("").unwrap().regions.len(), 3);
        for bad in [
            "[data]\nsize = 3",
            "[data]\nchanged = 2.0",
            "[data]\nszie = \"1T\"",
            "x",
            "[machine]\nline = \"0\"",
        ] {
            assert!(Site::parse(bad).is_err(), "{bad}");
        }
    }
}
