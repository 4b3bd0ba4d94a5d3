//! `farshore dev`: keeps a local cluster running until it is stopped.

use crate::args::DevArgs;
use crate::exit::{self, Exit};
use crate::input::signals;
use crate::output::table::{Table, left, right};
use crate::sandbox::cluster::{DevCluster, Shape};
use crate::sandbox::process::Child;
use farshore_client::wording::shell_quoted;
use farshore_sdk::provision::directory::POLL;
use futures_util::future::LocalBoxFuture;

/// `farshore dev`.
pub fn run(args: DevArgs) -> LocalBoxFuture<'static, Result<u8, Exit>> {
    Box::pin(async move {
        farshore_core::units::parse_duration(&args.grace)
            .map_err(|e| Exit::failure(format!("--grace: {e}")))?;
        let shape =
            Shape { regions: args.regions, nodes_per_region: args.nodes_per_region, grace: args.grace };
        let mut cluster = DevCluster::start(&args.dir, &shape).await?;
        let client = cluster.client().await?;
        cluster.ready(&client).await?;
        println!("{} nodes in {} regions are up.", cluster.children.len(), cluster.regions().len());
        let mut table =
            Table::new([left("NAME"), left("REGION"), left("ADDRESS"), left("HTTP"), right("PID")]);
        for (node, child) in cluster.nodes.iter().zip(&cluster.children) {
            let pid = child.pid().unwrap_or(0);
            let http = node.http.as_deref().unwrap_or("-");
            table.row([node.name.as_str(), &node.region, &node.addr, http, &pid.to_string()]);
        }
        println!("{table}");
        println!(
            "In another shell:\n  . {}\n  farshore init && farshore backup /etc",
            shell_quoted(&cluster.dir.join("env"))
        );
        println!("Ctrl-C stops the cluster; running dev again on the same directory resumes it.");
        let stopped = watch(&mut cluster);
        tokio::select! {
            biased;
            result = signals::stop_signal() => {
                result?;
                println!("Stopping.");
                cluster.stop().await;
                Ok(exit::OK)
            }
            end = stopped => end,
        }
    })
}

/// Reports each node that exits, and fails when none is left.
async fn watch(cluster: &mut DevCluster) -> Result<u8, Exit> {
    loop {
        tokio::time::sleep(POLL).await;
        while let Some((name, how)) = cluster.ended() {
            eprintln!("node {name} ended ({how})");
        }
        if !cluster.children.iter().any(Child::running) {
            return Err(Exit::failure("all nodes have ended; run dev again on the same directory to resume"));
        }
    }
}
