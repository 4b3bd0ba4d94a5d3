//! `farshore cluster status`: the health of the cluster.

use crate::args::{Global, StatusArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::monitor::report;
use crate::output::{terminal, watch};
use farshore_core::units::parse_duration;
use farshore_sdk::health::report::{Report, complete};
use farshore_sdk::local_cluster;
use std::time::Duration;
use tokio::time::Instant;

fn render(report: &Report, global: &Global) -> String {
    if global.json { format!("{}\n", report::json::status(report)) } else { report::text::status(report) }
}

pub(crate) async fn run(args: &StatusArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    if let Some(seconds) = args.watching.watch {
        return watch::every(seconds, global, || async {
            Ok(render(
                &complete(local_cluster::report(&client, global.profile()).await?, &client).await,
                global,
            ))
        })
        .await;
    }
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let deadline = Instant::now() + wait.unwrap_or(Duration::ZERO);
    let mut report = local_cluster::report(&client, global.profile()).await;
    while wait.is_some() && !report.as_ref().is_ok_and(Report::settled) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(250)).await;
        report = local_cluster::report(&client, global.profile()).await;
    }
    let report = complete(report?, &client).await;
    print!("{}", render(&report, global));
    local_cluster::shared_devices(global.profile()).iter().for_each(|shared| terminal::warn(global, shared));
    if wait.is_some() && !report.settled() {
        return Err(Exit::failure("timed out waiting for full redundancy; the status shows why"));
    }
    Ok(exit::OK)
}
