//! `farshore node recover`: serves a stopped node's shards for a rebuild of the catalogue.

use crate::args::NodeRunArgs;
use crate::context::signals::stop_signal;
use crate::exit::{self, Exit};
use crate::provision::local_node::{Prepared, prepare};
use farshore_node::recovery::RecoveryNode;

/// `farshore node recover`.
pub async fn run(args: NodeRunArgs) -> Result<u8, Exit> {
    let Prepared { host, config, credentials, .. } = prepare(&args.config).await?;
    let node = RecoveryNode::start(host, config, credentials).await.map_err(Exit::failure)?;
    tokio::select! {
        biased;
        result = stop_signal() => result?,
        () = node.finished() => {}
    }
    node.stop().await;
    Ok(exit::OK)
}
