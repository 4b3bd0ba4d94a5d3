//! `farshore drill`: restores with part of the cluster treated as lost, and reports the result and
//! the recovery time.

mod page;
mod summary;

use crate::args::{DrillArgs, Global, Gone};
use crate::exit::{self, Exit};
use crate::input::filter::parse_filter;
use crate::input::profile::{self, connect};
use crate::input::signals::run_with_progress;
use crate::monitor::drill::{Loss, Request, SAMPLE_DEFAULT};
use crate::others;
use crate::output::progress::{Meter, Work};
use crate::output::{json, terminal};
use farshore_client::drill::Options;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_sdk::files;
use std::time::Instant;
use summary::Summary;

/// Runs `farshore drill`.
pub async fn run(args: DrillArgs, global: &Global) -> Result<u8, Exit> {
    let mut gone = args.gone().map_err(Exit::failure)?;
    let sample = match (&args.sample, args.full) {
        (Some(text), _) => Some(parse_share(text)?),
        (None, true) => None,
        (None, false) => Some(SAMPLE_DEFAULT),
    };

    let began = Instant::now();
    let client = connect(global).await?;
    skip_retired(&mut gone, &client.topology().await?.nodes, global);
    let loss = Loss::simulate(&client, &gone).await?;
    let repository = profile::open_with(global, client).await?;
    let (snapshot, root) = repository.resolve(args.snapshot.as_bytes(), &parse_filter(args.filter)?).await?;
    if let Some(dir) = &args.target {
        files::own_dir(dir)?;
    }
    let meter = Meter::new(global, Work::Restore);
    if sample.is_none() && root.is_none() {
        meter.set_snapshot_totals(&snapshot.info.stats);
    }
    let options = Options { root, sample: None, dir: args.target, name: args.name };
    let request = Request { began, loss, snapshot, sample, options };
    let mut drill = run_with_progress(&meter, request.run(&repository, &meter)).await?;
    others::note_each(&repository, "tests", global).await;
    drill.missing = meter.failed_paths();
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
    let cause = if drill.report.tried() && !drill.lost.is_empty() {
        "some paths could not be restored; they are listed above. The loss was only simulated"
    } else if drill.report.tried() {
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
    for regions in [&mut gone.region, &mut gone.store] {
        regions.retain(|name| is_present(name, &|node| node.region.as_str() == name));
    }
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
