//! `farshore cluster apply`: makes the planned topology changes.

use crate::args::{ApplyArgs, Global};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use serde_json::json;

/// Applies the staged changes.
pub async fn run(args: &ApplyArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let epoch = client.operator()?.apply(args.epoch, None, args.accept_loss, false).await?;
    if global.json {
        println!("{}", json!({"message_type": "topology_applied", "epoch": epoch}));
    } else if !global.quiet {
        println!(
            "done; the topology is at epoch {epoch}, and `farshore cluster status` shows how it goes on"
        );
    }
    Ok(exit::OK)
}
