//! `farshore cluster status`: the health of the cluster.

use crate::args::{Global, StatusArgs};
use crate::context::{local_cluster, profile};
use crate::exit::{self, Exit};
use crate::health::report::Report;
use crate::output::{terminal, watch};
use crate::up::local;
use farshore_core::units::parse_duration;
use std::time::Duration;
use tokio::time::Instant;

fn render(report: &Report, global: &Global) -> String {
    if global.json { format!("{}\n", report.json()) } else { report.text() }
}

pub async fn run(args: &StatusArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    if let Some(seconds) = args.watching.watch {
        return watch::every(seconds, global, || async {
            Ok(render(&local_cluster::report(&client, global).await?, global))
        })
        .await;
    }
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let deadline = Instant::now() + wait.unwrap_or(Duration::ZERO);
    let mut report = local_cluster::report(&client, global).await;
    while wait.is_some() && !report.as_ref().is_ok_and(Report::settled) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(250)).await;
        report = local_cluster::report(&client, global).await;
    }
    let report = report?;
    print!("{}", render(&report, global));
    local::warnings(global).iter().for_each(|shared| terminal::warn(global, shared));
    if wait.is_some() && !report.settled() {
        return Err(Exit::failure("timed out waiting for full redundancy; the status shows why"));
    }
    Ok(exit::OK)
}
