//! Dispatches the commands that need Linux.

use super::{invite, maintain, mount, nbd, setup, sim, ui, up};
use crate::args::{Command, Global};
use crate::exit::Exit;
use crate::operator::{cluster, demo, dev, node, plan};

/// The error for a command that this system lacks. It comes before any about its arguments.
pub(crate) fn refusal() -> Option<Exit> {
    None
}

pub(super) async fn run(command: Command, global: &Global) -> Result<u8, Exit> {
    match command {
        Command::Setup { cluster, machines } => Box::pin(setup::run(cluster, &machines, global)).await,
        Command::Maintain => maintain::run(global).await,
        Command::Invite(args) => invite::run(&args, global).await,
        Command::Demo(args) => demo::run(args).await,
        Command::Up(args) => up::run(args, global).await,
        Command::Dev(args) => dev::run(args).await,
        Command::Node(command) => node::run(command, global).await,
        Command::Cluster(command) => cluster::run(command, global).await,
        Command::Ui(args) => ui::run(args, global).await,
        Command::Mount(args) => mount::run(args, global).await,
        Command::Nbd(args) => nbd::run(args, global).await,
        Command::Plan(args) => plan::run(args, global).await,
        Command::Sim { args } => sim::run(args),
        Command::Remote => crate::install::machines::remote::serve(global).await,
        _ => unreachable!("every system has this command"),
    }
}
