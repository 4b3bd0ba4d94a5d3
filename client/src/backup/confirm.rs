//! Confirms that a saved snapshot can be restored now. Deduplication trusts the catalogue, which may
//! not know yet that a store or a shard is gone.

use super::Run;
use crate::api::{CatalogueApi, SnapshotProbe, Topology};
use crate::error::{Error, Result};
use crate::progress::Event;
use farshore_core::id::{NodeId, RepoId, SnapshotId};
use farshore_core::limits::PROBE_RETRY_MS;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Returns the number of the snapshot's degraded packs. Fails if one is unreadable, unless it only waits for
/// nodes that are `expected_absent`.
pub(super) async fn restorable(run: &Run<'_>, id: SnapshotId, expected_absent: &[String]) -> Result<u32> {
    let Run { ctx, topology, report, .. } = run;
    let saved_but =
        |what: &str, why| Error::at(&format!("snapshot {} is saved, but {what}", id.short()), Arc::new(why));
    let mut probe = probe(&*ctx.catalogue, ctx.repo.id, id)
        .await
        .map_err(|why| saved_but("could not be checked", why))?;
    let is_expected = |node: &NodeRecord| expected_absent.iter().any(|name| name == node.name.as_str());
    let Some(pack) = probe.unreadable_pack else {
        probe.failed.retain(|id| !topology.nodes.iter().any(|node| node.id == *id && is_expected(node)));
        causes(&probe, topology).iter().for_each(|text| report.event(Event::Notice { text }));
        return Ok(probe.degraded);
    };
    let causes = causes(&probe, topology);
    let is_absent = |node: &&NodeRecord| probe.failed.contains(&node.id) && node.state != NodeState::Retired;
    let absent = Vec::from_iter(topology.nodes.iter().filter(is_absent));
    let why = if absent.is_empty() || !probe.lacking.is_empty() {
        format!(
            "{} (once the status says that data cannot be read, a backup uploads it again)",
            if causes.is_empty() { "too little of it is left".into() } else { causes.join("; ") }
        )
    } else {
        let regions = BTreeSet::from_iter(absent.iter().map(|node| node.region.as_str()));
        let text = format!(
            "a restore will need {}{} for older data; `backup --force` uploads that again",
            if regions.len() > 1 { "one or more of " } else { "" },
            Vec::from_iter(regions).join(", ")
        );
        if absent.into_iter().all(is_expected) {
            report.event(Event::Notice { text: &text });
            return Ok(probe.degraded);
        }
        text
    };
    Err(saved_but("cannot be restored now", Error::Unreadable { pack, why }))
}

/// Asks twice before it calls a pack unreadable: a node may be restarting, or the pack moving.
async fn probe(catalogue: &dyn CatalogueApi, repo: RepoId, id: SnapshotId) -> Result<SnapshotProbe> {
    let first = catalogue.probe_snapshot(repo, id).await?.unwrap_or_default();
    if first.unreadable == 0 {
        return Ok(first);
    }
    tokio::time::sleep(Duration::from_millis(PROBE_RETRY_MS)).await;
    Ok(catalogue.probe_snapshot(repo, id).await?.unwrap_or(first))
}

/// Names the stores or nodes at fault, which the status may still show as up.
fn causes(probe: &SnapshotProbe, topology: &Topology) -> Vec<String> {
    let cause = |what: &str, nodes: &[NodeId]| {
        let names = BTreeSet::from_iter(nodes.iter().map(|node| topology.place_of(*node)));
        (!names.is_empty()).then(|| format!("data is {what} on {}", Vec::from_iter(names).join(", ")))
    };
    cause("unreachable", &probe.failed).into_iter().chain(cause("missing", &probe.lacking)).collect()
}
