//! `farshore node leave`: drains the node of this machine.

use crate::args::{DrainArgs, Global, NodeLeaveArgs};
use crate::exit::Exit;
use crate::install::membership::topology;
use farshore_sdk::provision::local_node::read_config;

/// Runs `cluster drain` for the node that the configuration names.
pub(crate) async fn run(args: NodeLeaveArgs, global: &Global) -> Result<u8, Exit> {
    let config = read_config(&args.config)?;
    let drain =
        DrainArgs { nodes: vec![config.name.to_string()], cancel: false, recode: false, wait: args.wait };
    topology::drain(&drain, global).await
}
