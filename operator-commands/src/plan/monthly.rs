//! The monthly bill of the recommended scheme if all shards are in buckets.

use super::json::Monthly;
use super::profile::Profile;
use super::site::Site;
use crate::exit::Exit;
use crate::install::cost::traffic::{Layout, Model};
use crate::install::cost::{REMOTE_TIMING, Usage};
use farshore_node::config::parse_timing;
use farshore_sdk::prices;
use std::time::Duration;

const MONTHS: f64 = 12.0;

/// Where the nodes run: a stable name, a label, the nodes' timing, and whether reads are egress.
const PLACEMENTS: [(&str, &str, &str, bool); 3] = [
    ("inside", "in their buckets' clouds", "", false),
    ("outside", "outside, default timing", "", true),
    ("up", "outside, as by `farshore up`", REMOTE_TIMING, true),
];

/// The bill for each placement of the nodes. `window` is a backup's duration in seconds.
pub(crate) fn bills(site: &Site, p: &Profile, window: f64) -> Result<Vec<Monthly>, Exit> {
    let nodes = site.regions.iter().map(|region| region.nodes).sum();
    let layout = Layout { k: p.grid.k(), n: p.grid.n(), nodes };
    let usage = usage(site, window);
    let price = site.prices();
    let restores = site.data.size * site.data.stored * site.data.restored / MONTHS * price.egress;
    let between_regions = (p.cost.total() - p.cost.store) / MONTHS;
    let bill = |(nodes_run, label, timing, is_outside)| {
        let timing = parse_timing(timing).map_err(Exit::failure)?;
        let counts = Model { layout, timing, usage, is_on_demand: false }.counts(nodes);
        let storage = counts.stored * price.store;
        let requests = prices::S3.requests(counts.month.writes, counts.month.reads);
        let maintenance = counts.month.downloaded * price.egress;
        let egress = if is_outside { maintenance + restores } else { between_regions };
        Ok(Monthly { nodes_run, label, storage, requests, egress, total: storage + requests + egress })
    };
    PLACEMENTS.into_iter().map(bill).collect()
}

fn usage(site: &Site, window: f64) -> Usage {
    let time = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
    let changed = (site.data.changed * site.backup.every / 86_400.0).min(1.0);
    Usage {
        stored: site.kept() as u64,
        backup: (site.data.size * site.data.stored * changed) as u64,
        every: time(site.backup.every),
        duration: time(window),
    }
}
