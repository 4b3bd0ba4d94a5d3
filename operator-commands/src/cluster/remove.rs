//! `farshore cluster remove`: removes a node that is gone for good.

use crate::args::{Global, RemoveArgs};
use crate::exit::{self, Exit};
use crate::input::nodes::find;
use crate::input::profile::connect;
use crate::install::membership::topology::change_now;
use farshore_core::topology::Change;

/// Removes a lost or drained node permanently.
pub(crate) async fn run(args: &RemoveArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let node = find(&client.topology().await?, &args.node)?;
    change_now(&client, Change::Remove(node.id), args.accept_loss, false, global).await?;
    Ok(exit::OK)
}
