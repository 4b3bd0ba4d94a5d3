//! `farshore node recover`: serves a stopped node's shards for a rebuild of the catalogue.

use crate::args::NodeRecoverArgs;
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use farshore_bucket::environment::Environment;
use farshore_sdk::provision::local_node::end_with_parent;
use farshore_sdk::recovery;

/// `farshore node recover`.
pub(crate) async fn run(args: NodeRecoverArgs) -> Result<u8, Exit> {
    if args.node.with_parent {
        end_with_parent()?;
    }
    recovery::serve_node(&args.node.config, &Environment::of_process(), args.take_over, None, stop_signal())
        .await?;
    Ok(exit::OK)
}
