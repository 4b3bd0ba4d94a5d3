//! The parameters of the fleet model, with their units and defaults. Rates are per year. Times are
//! in years unless the name says otherwise.

use farshore_core::erasure::Scheme;
use farshore_core::reliability::Rates;
use farshore_core::reliability::region::YEAR_HOURS;
use farshore_core::topology::Region;

/// The length of a year, in seconds.
pub const YEAR_SECONDS: f64 = YEAR_HOURS * 3_600.0;
/// The maximum number of nodes in a simulated fleet.
pub const NODES_MAX: usize = 100_000;
/// The maximum number of placement groups. With more copysets than this, a sample is simulated.
pub const GROUPS_MAX: usize = 262_144;

/// The description of a fleet.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The regions, with the number of nodes in each.
    pub places: Vec<(Region, usize)>,
    /// The erasure scheme.
    pub scheme: Scheme,
    /// The maximum number of placement groups to simulate. Up to this limit, each copyset has one.
    pub groups_max: usize,
    /// Bytes of shards on each node.
    pub node_bytes: f64,
    /// Bytes of user data in a stripe.
    pub stripe_bytes: f64,
    /// The failure rates.
    pub failures: Failures,
    /// The repair model.
    pub mend: Mend,
}

/// Failure rates, in events per year.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Failures {
    /// Permanent loss of one node.
    pub node_loss: f64,
    /// The number of disks per node. Each shard is on one of them.
    pub disks: u32,
    /// Permanent loss of one disk.
    pub disk_loss: f64,
    /// A temporary outage of one node, which keeps its data.
    pub outage: f64,
    /// The mean duration of a node outage, exponentially distributed.
    pub outage_hours: f64,
    /// A temporary outage of one region.
    pub region_outage: f64,
    /// The mean duration of a region outage, exponentially distributed.
    pub region_outage_hours: f64,
    /// Permanent loss of one region.
    pub region_loss: f64,
    /// The mean years until a lost region is replaced, exponentially distributed.
    pub region_rebuild: f64,
    /// Bursts of correlated node failures in one region.
    pub burst: f64,
    /// The probability that a burst destroys any given node.
    pub burst_kill: f64,
    /// Permanent loss of a provider with all its regions.
    pub provider_loss: f64,
}

/// The repair model.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Mend {
    /// The closed forms' model. Losses are detected at once. Each stripe repairs one shard at a
    /// time per region, in exponential time and regardless of load. The shards of a dead region
    /// wait for its return.
    Memoryless {
        /// Repairs per year.
        repair: f64,
    },
    /// The product's model: failure detection, a grace period, then rebuilds on other nodes, in
    /// order of urgency and over shared links.
    Shared(Shared),
}

/// The delays and bandwidths of shared-bandwidth repair.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Shared {
    /// Hours until an unreachable node is marked down, or a failed disk is detected.
    pub detect_hours: f64,
    /// Hours until a node that is down is declared lost.
    pub grace_hours: f64,
    /// Hours until a dead node is replaced.
    pub replace_hours: f64,
    /// A node's inbound repair bandwidth, in bytes per second.
    pub node_bytes_s: f64,
    /// A region's inbound cross-region repair bandwidth, in bytes per second.
    pub link_bytes_s: f64,
    /// The fleet-wide limit on concurrent rebuilds; 0 means unlimited.
    pub in_flight: usize,
}

/// Invalid fleet parameters.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum BadFleet {
    /// A parameter is out of range.
    #[error("{0} = {1} is out of range")]
    Number(&'static str, f64),
    /// The nodes, regions or scheme do not form a valid fleet.
    #[error("{0}")]
    Shape(String),
    /// The closed form rejected the parameters.
    #[error(transparent)]
    Model(#[from] farshore_core::reliability::BadModel),
}

impl Failures {
    /// Converts the rates of the closed forms.
    pub fn of(rates: &Rates) -> Self {
        Failures {
            node_loss: rates.node_loss,
            disks: 1,
            disk_loss: 0.0,
            outage: 0.0,
            outage_hours: 1.0,
            region_outage: 0.0,
            region_outage_hours: 1.0,
            region_loss: rates.region_loss,
            region_rebuild: 1.0 / rates.region_rebuild,
            burst: rates.burst,
            burst_kill: rates.burst_kill,
            provider_loss: rates.provider_loss,
        }
    }

    fn check(&self) -> Result<(), BadFleet> {
        let rates = [
            ("node loss", self.node_loss),
            ("disk loss", self.disk_loss),
            ("outage", self.outage),
            ("region outage", self.region_outage),
            ("region loss", self.region_loss),
            ("burst", self.burst),
            ("provider loss", self.provider_loss),
        ];
        rates.into_iter().try_for_each(|(name, value)| number(name, value, 0.0, 1e4))?;
        let times = [
            ("outage hours", self.outage_hours),
            ("region outage hours", self.region_outage_hours),
            ("region rebuild", self.region_rebuild),
        ];
        times.into_iter().try_for_each(|(name, value)| number(name, value, 1e-6, 1e6))?;
        number("disks", self.disks.into(), 1.0, 1_000.0)?;
        number("burst kill", self.burst_kill, 0.0, 1.0)
    }
}

fn number(name: &'static str, value: f64, least: f64, most: f64) -> Result<(), BadFleet> {
    if (least..=most).contains(&value) { Ok(()) } else { Err(BadFleet::Number(name, value)) }
}

impl Shared {
    /// Years from a node's last heartbeat to the start of its repair.
    pub fn patience(&self) -> f64 {
        (self.detect_hours + self.grace_hours) / YEAR_HOURS
    }
}

impl Default for Shared {
    /// The product's delays (30 s to detect, 15 min of grace), and 100 MB/s per node.
    fn default() -> Self {
        Shared {
            detect_hours: 30.0 / 3_600.0,
            grace_hours: 0.25,
            replace_hours: 24.0,
            node_bytes_s: 100e6,
            link_bytes_s: 10e9,
            in_flight: 0,
        }
    }
}

impl Default for Failures {
    /// Assumptions, not measurements. They are the closed forms' nominal rates, six disks per node
    /// at Backblaze's 1.5 % a year, one 10-minute outage per node and year, and one 2-hour outage
    /// per region every two years.
    fn default() -> Self {
        Failures {
            disks: 6,
            disk_loss: 0.015,
            outage: 1.0,
            outage_hours: 1.0 / 6.0,
            region_outage: 0.5,
            region_outage_hours: 2.0,
            ..Failures::of(&Rates::NOMINAL)
        }
    }
}

impl Spec {
    /// Spreads `nodes` nodes over the regions as evenly as possible.
    pub fn even(nodes: usize, regions: &[&str], scheme: Scheme) -> Result<Spec, BadFleet> {
        if regions.is_empty() {
            return Err(BadFleet::Shape("a fleet needs at least one region".into()));
        }
        let share = |i: usize| nodes / regions.len() + usize::from(i < nodes % regions.len());
        let region = |label: &str| label.parse().map_err(|e| BadFleet::Shape(format!("{e}")));
        let places = regions.iter().enumerate().map(|(i, label)| Ok((region(label)?, share(i))));
        let spec = Spec {
            places: places.collect::<Result<_, BadFleet>>()?,
            scheme,
            groups_max: GROUPS_MAX,
            node_bytes: 4e12,
            stripe_bytes: farshore_core::limits::PACK_BYTES_DEFAULT as f64,
            failures: Failures::default(),
            mend: Mend::Shared(Shared::default()),
        };
        spec.check()?;
        Ok(spec)
    }

    /// Validates the parameters.
    pub fn check(&self) -> Result<(), BadFleet> {
        self.failures.check()?;
        number("bytes on a node", self.node_bytes, 1.0, 1e18)?;
        number("bytes in a stripe", self.stripe_bytes, 1.0, 1e12)?;
        number("groups", self.groups_max as f64, 1.0, GROUPS_MAX as f64)?;
        match self.mend {
            Mend::Memoryless { repair } => number("repairs a year", repair, 1e-6, 1e9)?,
            Mend::Shared(shared) => {
                number("detection hours", shared.detect_hours, 0.0, 1e4)?;
                number("grace hours", shared.grace_hours, 0.0, 1e5)?;
                number("replacement hours", shared.replace_hours, 0.0, 1e5)?;
                number("bytes a second of a node", shared.node_bytes_s, 1.0, 1e15)?;
                number("bytes a second of a link", shared.link_bytes_s, 1.0, 1e15)?;
            }
        }
        let nodes = self.nodes();
        if self.places.len() > 64 || !(self.scheme.n()..=NODES_MAX).contains(&nodes) {
            let n = self.scheme.n();
            return Err(BadFleet::Shape(format!(
                "a fleet needs {n} to {NODES_MAX} nodes in at most 64 regions; it has {nodes} nodes"
            )));
        }
        let spread = usize::from(self.scheme.spread());
        let mut at_provider = vec![0; self.places.len()];
        for ((_, nodes), provider) in self.places.iter().zip(self.providers()) {
            at_provider[provider] += spread.min(*nodes);
        }
        let slots: usize = at_provider.into_iter().map(|slots| self.scheme.per_provider().min(slots)).sum();
        if slots < self.scheme.n() {
            return Err(BadFleet::Shape(format!(
                "the regions can hold only {slots} of a stripe's {} shards; add regions or nodes",
                self.scheme.n()
            )));
        }
        Ok(())
    }

    /// Nodes in all regions.
    pub fn nodes(&self) -> usize {
        self.places.iter().map(|(_, nodes)| nodes).sum()
    }

    /// Stripes in the whole fleet.
    pub fn stripes(&self) -> f64 {
        self.user_bytes() / self.stripe_bytes
    }

    /// Bytes of user data.
    pub fn user_bytes(&self) -> f64 {
        self.node_bytes * self.nodes() as f64 * self.scheme.k() as f64 / self.scheme.n() as f64
    }

    /// The index of each region's provider.
    pub fn providers(&self) -> Vec<usize> {
        let mut names: Vec<&str> = Vec::new();
        let mut found = Vec::new();
        for provider in self.places.iter().map(|(region, _)| region.provider()) {
            let known = names.iter().position(|name| *name == provider);
            found.push(known.unwrap_or(names.len()));
            if known.is_none() {
                names.push(provider);
            }
        }
        found
    }
}
