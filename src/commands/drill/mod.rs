//! `farshore drill`: restores with part of the cluster treated as lost, and reports the result and
//! the recovery time.

mod outcome;
mod page;
mod summary;

use crate::admin::outage::{asked, resolve};
use crate::args::{DrillArgs, Global, Gone};
use crate::context::files;
use crate::context::filter::parse_filter;
use crate::context::profile::{self, connect};
use crate::context::signals::run_with_progress;
use crate::exit::{self, Exit};
use crate::output::progress::{Meter, Work};
use crate::output::{json, terminal};
use farshore_client::Client;
use farshore_client::drill::{self, Options};
use farshore_client::select::Sample;
use farshore_core::host::random;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use outcome::Drill;
use std::collections::BTreeSet;
use std::time::Duration;
use summary::Summary;

/// The default sample, 5 %, in millionths of the files.
const SAMPLE_DEFAULT: u32 = 50_000;

/// Runs `farshore drill`.
pub async fn run(args: DrillArgs, global: &Global) -> Result<u8, Exit> {
    let mut gone = args.gone().map_err(Exit::failure)?;
    let sample = match (&args.sample, args.full) {
        (Some(text), _) => Some(parse_share(text)?),
        (None, true) => None,
        (None, false) => Some(SAMPLE_DEFAULT),
    };

    let began = std::time::Instant::now();
    let client = connect(global).await?;
    let began_ms = client.host().clock.now_ms();
    let topology = client.topology().await?;
    skip_retired(&mut gone, &topology.nodes, global);
    let lost: BTreeSet<NodeId> = resolve(&topology, &gone)?.into_iter().collect();
    let (lost_regions, voters) = simulate_loss(&client, &lost).await?;
    let repository = profile::open_with(global, client.avoiding_nodes(lost)).await?;
    let (snapshot, root) = repository.resolve(args.snapshot.as_bytes(), &parse_filter(args.filter)?).await?;
    let seed = u64::from_le_bytes(random(repository.host().entropy.as_ref()));
    let options = Options {
        root,
        sample: sample.map(|millionths| Sample { millionths, seed }),
        dir: args.target,
        name: args.name,
    };
    if let Some(dir) = &options.dir {
        files::own_dir(dir)?;
    }
    let meter = Meter::new(global, Work::Restore);
    let whole = sample.is_none() && options.root.is_none();
    if whole {
        meter.set_snapshot_totals(&snapshot.info.stats);
    }
    let report = run_with_progress(&meter, drill::run(&repository, &snapshot, &options, &meter)).await?;
    let found = began
        .elapsed()
        .saturating_sub(report.took + report.verified.map_or(Duration::ZERO, |(_, took)| took));

    let marked_verified = report.passed()
        && whole
        && match repository.mark_verified(snapshot.id).await {
            Ok(()) => true,
            Err(error) => {
                terminal::warn(global, &format!("cannot mark the snapshot as verified: {error}"));
                false
            }
        };
    let cluster = repository
        .client()
        .status()
        .await
        .map_or_else(|_| String::new(), |status| status.cluster.to_string());
    let name = repository.name().to_string();
    let lost = asked(&gone);
    let drill = Drill {
        began_ms,
        cluster,
        repository: name,
        snapshot,
        lost,
        lost_regions,
        voters,
        sample,
        found,
        report,
        marked_verified,
        missing: meter.failed_paths(),
    };
    if let Some(file) = &args.report {
        std::fs::write(file, page::render(&drill))
            .map_err(|e| Exit::failure(format!("cannot write the report to {}: {e}", file.display())))?;
    }
    if global.json {
        json::print(&Summary::from(&drill));
    } else if !global.quiet {
        print!("{}", drill.text());
    }
    if drill.report.passed() {
        return Ok(exit::OK);
    }
    let cause = if drill.report.tried() {
        "some paths could not be restored; they are listed above"
    } else {
        "there was no file to restore"
    };
    Err(Exit::code(exit::CHECK_FAILED, format!("the drill FAILED: {cause}")))
}

/// Drops retired nodes, regions and providers from `--lose`, with a warning. A scheduled drill must
/// keep running after the topology changes.
fn skip_retired(gone: &mut Gone, nodes: &[NodeRecord], global: &Global) {
    let is_present = |name: &str, is_named: &dyn Fn(&NodeRecord) -> bool| {
        let mut named = nodes.iter().filter(|node| is_named(node)).peekable();
        let has_left = named.peek().is_some() && named.all(|node| node.state == NodeState::Retired);
        if has_left {
            terminal::warn(global, &format!("{name} has left the cluster: remove it from --lose"));
        }
        !has_left
    };
    gone.region.retain(|name| is_present(name, &|node| node.region.as_str() == name));
    gone.provider.retain(|name| is_present(name, &|node| node.region.provider() == name));
    gone.node
        .retain(|name| is_present(name, &|node| node.name.as_str() == name || node.id.to_string() == *name));
}

/// Parses a share such as `5%` into millionths.
fn parse_share(text: &str) -> Result<u32, Exit> {
    let bad = || Exit::failure(format!("--sample {text}: give a share of the files, such as 5%"));
    let percent: f64 = text.trim().trim_end_matches('%').trim_end().parse().map_err(|_| bad())?;
    if percent > 0.0 && percent <= 100.0 { Ok(((percent * 10_000.0) as u32).max(1)) } else { Err(bad()) }
}

/// Returns the regions with no node left, and the number of voters left with the size of a quorum.
async fn simulate_loss(
    client: &Client,
    lost: &BTreeSet<NodeId>,
) -> Result<(Vec<Region>, (usize, usize)), Exit> {
    let nodes = client.status().await?.nodes;
    let is_up = |id: &NodeId, state: NodeState| !lost.contains(id) && state.answers();
    let regions: BTreeSet<&Region> = nodes.iter().map(|n| &n.node.region).collect();
    let is_lost = |region: &&Region| {
        !nodes.iter().any(|n| n.node.region == **region && is_up(&n.node.id, n.node.state))
    };
    let lost_regions = regions.into_iter().filter(is_lost).cloned().collect();
    let voters = || nodes.iter().filter(|n| n.voter);
    let left = voters().filter(|n| is_up(&n.node.id, n.node.state)).count();
    Ok((lost_regions, (left, voters().count() / 2 + 1)))
}

#[cfg(test)]
mod tests {
    use super::parse_share;

    #[test]
    fn shares_are_part_of_the_files() {
        assert_eq!(parse_share("5%").unwrap(), 50_000);
        assert_eq!(parse_share(" 100 ").unwrap(), 1_000_000);
        assert_eq!(parse_share("0.00001%").unwrap(), 1);
        for bad in ["", "0", "101%", "-1", "nan", "x"] {
            assert!(parse_share(bad).is_err(), "{bad}");
        }
    }
}
