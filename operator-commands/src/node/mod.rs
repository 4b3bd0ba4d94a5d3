//! `farshore node`: dispatches its subcommands.

mod join;
mod leave;
mod outage;
mod recover;
mod recover_quorum;
mod rejoin;
mod serve;

use crate::args::{Global, NodeCommand};
use crate::exit::{self, Exit};
use crate::install::node::ready;
use futures_util::future::LocalBoxFuture;

/// Runs the sub-command.
pub fn run(command: NodeCommand, global: &Global) -> LocalBoxFuture<'_, Result<u8, Exit>> {
    Box::pin(async move {
        match command {
            NodeCommand::Run(args) => {
                let path = args.config.clone();
                let ended = serve::run(args).await;
                if ended.is_err() {
                    // The node's own error says more than a failed report.
                    let _ = outage::report(&path, false).await;
                }
                ended
            }
            NodeCommand::Watch(args) => outage::watch(&args.config).await,
            NodeCommand::Join(args) => join::run(&args).await,
            NodeCommand::Ready(args) => {
                ready::probe(&args.config).await?;
                println!("ready");
                Ok(exit::OK)
            }
            NodeCommand::Leave(args) => leave::run(args, global).await,
            NodeCommand::Recover(args) => recover::run(args).await,
            NodeCommand::RecoverQuorum(args) => recover_quorum::run(args).await,
            NodeCommand::Rejoin(args) => rejoin::run(args).await,
        }
    })
}
