//! `farshore node`: dispatches its subcommands.

mod join;
mod leave;
mod recover;
mod recover_quorum;
mod rejoin;
mod serve;

use crate::args::{Global, NodeCommand};
use crate::exit::{self, Exit};
use crate::install::node::ready;

/// Runs the sub-command.
pub async fn run(command: NodeCommand, global: &Global) -> Result<u8, Exit> {
    match command {
        NodeCommand::Run(args) => serve::run(args).await,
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
}
