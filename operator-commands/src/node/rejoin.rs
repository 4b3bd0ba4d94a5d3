//! `farshore node rejoin`: discards this node's replica, so that it is fetched again.

use crate::args::RejoinArgs;
use crate::exit::{self, Exit};
use farshore_node::catalogue_rebuild;
use farshore_node::recovery;
use farshore_sdk::provision::local_node::{Prepared, move_away, prepare};

/// `farshore node rejoin`.
pub(crate) async fn run(args: RejoinArgs) -> Result<u8, Exit> {
    let Prepared { host, config, credentials, .. } = prepare(&args.config).await?;
    let dir = config.data_dir.clone();
    let confirmed = args.i_give_up_this_replica.as_deref();
    let given_up = recovery::may_rejoin(host.clone(), config, credentials, confirmed);
    let given_up = given_up.await.map_err(Exit::failure)?;
    let mut kept = Vec::new();
    for name in ["catalogue", "raft"] {
        kept.extend(move_away(&dir, name)?);
    }
    catalogue_rebuild::reset_markers(&host)
        .await
        .map_err(|e| Exit::failure(format!("{}: {e}", dir.display())))?;
    println!("Discarded: {given_up}.");
    for path in kept {
        println!(
            "Kept as {}; keep it until `farshore snapshots` lists every backup that you expect.",
            path.display()
        );
    }
    println!("Start the node as usual; it resyncs the catalogue and keeps its shards.");
    Ok(exit::OK)
}
