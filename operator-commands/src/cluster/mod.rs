//! `farshore cluster`: dispatches its subcommands.

mod access;
mod audit;
pub mod budget;
mod clock;
mod empty;
mod explain;
mod export;
mod history;
mod init;
mod migrate;
mod nodes;
mod offboard;
mod plan;
mod quota;
mod rebuild_catalogue;
mod renew;
mod repair;
mod scrub;
mod status;
mod what_if;

use crate::args::{ClusterCommand, Global};
use crate::exit::Exit;
use crate::install::membership::topology;
use futures_util::future::LocalBoxFuture;

/// Runs the sub-command.
pub fn run(command: ClusterCommand, global: &Global) -> LocalBoxFuture<'_, Result<u8, Exit>> {
    Box::pin(async move {
        match command {
            ClusterCommand::Init(args) => init::run(&args),
            ClusterCommand::Status(args) => status::run(&args, global).await,
            ClusterCommand::Nodes(args) => nodes::run(&args, global).await,
            ClusterCommand::Scrub(args) => scrub::run(&args, global).await,
            ClusterCommand::Repair(args) => repair::run(&args, global).await,
            ClusterCommand::Explain(args) => explain::run(&args, global).await,
            ClusterCommand::Drain(args) => topology::drain(&args, global).await,
            ClusterCommand::Remove(args) => topology::remove(&args, global).await,
            ClusterCommand::Plan(args) => plan::run(&args, global).await,
            ClusterCommand::Migrate(args) => migrate::run(&args, global).await,
            ClusterCommand::Budget(args) => budget::run(&args, global).await,
            ClusterCommand::WhatIf(args) => what_if::run(&args, global).await,
            ClusterCommand::Grant(args) => access::grant(&args, global).await,
            ClusterCommand::Revoke(args) => access::revoke(&args, global).await,
            ClusterCommand::Offboard(args) => Box::pin(offboard::run(&args, global)).await,
            ClusterCommand::Renew(args) => renew::run(&args, global).await,
            ClusterCommand::Clients => access::clients(global).await,
            ClusterCommand::Quota(args) => quota::run(&args, global).await,
            ClusterCommand::Empty(args) => empty::run(&args, global).await,
            ClusterCommand::Audit(args) => audit::run(&args, global).await,
            ClusterCommand::Clock(args) => clock::run(&args, global).await,
            ClusterCommand::Export => export::run(global).await,
            ClusterCommand::History(args) => history::run(&args, global).await,
            ClusterCommand::RebuildCatalogue(args) => rebuild_catalogue::run(&args, global).await,
        }
    })
}
