//! `farshore drill`: restores with part of the cluster treated as lost, and reports the result and
//! the recovery time.

mod outcome;
mod page;

use crate::admin::outage::{asked, resolve};
use crate::args::{DrillArgs, Global, Gone};
use crate::context::files;
use crate::context::filter::filter;
use crate::context::profile::{self, connect};
use crate::context::signals::run_with_progress;
use crate::exit::{self, Exit};
use crate::output::progress::{Meter, Work};
use crate::output::snapshot::set_snapshot_totals;
use crate::output::terminal;
use farshore_client::Client;
use farshore_client::drill::{self, Options};
use farshore_client::select::Sample;
use farshore_core::host::random;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use outcome::Drill;
use std::collections::BTreeSet;
use std::time::Duration;

/// The default sample, 5 %, in millionths of the files.
const SAMPLE: u32 = 50_000;

/// Runs `farshore drill`.
pub async fn run(args: DrillArgs, global: &Global) -> Result<u8, Exit> {
    let mut gone = args.gone().map_err(Exit::failure)?;
    let sample = match (&args.sample, args.full) {
        (Some(text), _) => Some(share(text)?),
        (None, true) => None,
        (None, false) => Some(SAMPLE),
    };

    let began = std::time::Instant::now();
    let client = connect(global).await?;
    let began_ms = client.host().clock.now_ms();
    let topology = client.topology().await?;
    skip_retired(&mut gone, &topology.nodes, global);
    let lost: BTreeSet<NodeId> = resolve(&topology, &gone)?.into_iter().collect();
    let (lost_regions, voters) = left(&client, &lost).await?;
    let repository = profile::open_with(global, client.avoiding_nodes(lost)).await?;
    let (snapshot, root) = repository.resolve(args.snapshot.as_bytes(), &filter(args.filter)?).await?;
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
        set_snapshot_totals(&meter, &snapshot);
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
                terminal::warn(
                    global,
                    &format!("the cluster did not note that the snapshot is right: {error}"),
                );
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
        missing: meter.named(),
    };
    if let Some(file) = &args.report {
        std::fs::write(file, page::page(&drill))
            .map_err(|e| Exit::failure(format!("cannot write the report to {}: {e}", file.display())))?;
    }
    if global.json {
        println!("{}", drill.json());
    } else if !global.quiet {
        print!("{}", drill.text());
    }
    match drill.report.passed() {
        true => Ok(exit::OK),
        false if !drill.report.tried() => {
            Err(Exit::code(exit::CHECK_FAILED, "the drill FAILED: there was no file to restore"))
        }
        false => Err(Exit::code(
            exit::CHECK_FAILED,
            "the drill FAILED: not everything came back; each path is named above",
        )),
    }
}

/// Drops retired nodes, regions and providers from `--lose`, with a warning. A scheduled drill must
/// keep running after the topology changes.
fn skip_retired(gone: &mut Gone, nodes: &[NodeRecord], global: &Global) {
    let stays = |name: &str, is_meant: &dyn Fn(&NodeRecord) -> bool| {
        let mut meant = nodes.iter().filter(|node| is_meant(node)).peekable();
        let has_left = meant.peek().is_some() && meant.all(|node| node.state == NodeState::Retired);
        if has_left {
            terminal::warn(global, &format!("{name} has left the cluster: change what --lose names"));
        }
        !has_left
    };
    gone.region.retain(|name| stays(name, &|node| node.region.as_str() == name));
    gone.provider.retain(|name| stays(name, &|node| node.region.provider() == name));
    gone.node.retain(|name| stays(name, &|node| node.name.as_str() == name || node.id.to_string() == *name));
}

/// Parses a share such as `5%` into millionths.
fn share(text: &str) -> Result<u32, Exit> {
    let bad = || Exit::failure(format!("--sample {text}: give a share of the files, such as 5%"));
    let percent: f64 = text.trim().trim_end_matches('%').trim_end().parse().map_err(|_| bad())?;
    match percent > 0.0 && percent <= 100.0 {
        true => Ok(((percent * 10_000.0) as u32).max(1)),
        false => Err(bad()),
    }
}

/// Returns the regions with no node left, and the number of voters left with the size of a quorum.
async fn left(client: &Client, lost: &BTreeSet<NodeId>) -> Result<(Vec<Region>, (usize, usize)), Exit> {
    let nodes = client.status().await?.nodes;
    let there = |id: &NodeId, state: NodeState| !lost.contains(id) && state.answers();
    let regions: BTreeSet<&Region> = nodes.iter().map(|n| &n.node.region).collect();
    let is_dark = |region: &&Region| {
        !nodes.iter().any(|n| n.node.region == **region && there(&n.node.id, n.node.state))
    };
    let lost_regions = regions.into_iter().filter(is_dark).cloned().collect();
    let voters = || nodes.iter().filter(|n| n.voter);
    let left = voters().filter(|n| there(&n.node.id, n.node.state)).count();
    Ok((lost_regions, (left, voters().count() / 2 + 1)))
}

#[cfg(test)]
mod tests {
    use super::share;

    #[test]
    fn shares_are_part_of_the_files() {
        assert_eq!(share("5%").unwrap(), 50_000);
        assert_eq!(share(" 100 ").unwrap(), 1_000_000);
        assert_eq!(share("0.00001%").unwrap(), 1);
        for bad in ["", "0", "101%", "-1", "nan", "x"] {
            assert!(share(bad).is_err(), "{bad}");
        }
    }
}
