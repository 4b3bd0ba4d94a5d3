//! `farshore node recover-quorum`: makes this replica the only voter.

use crate::args::RecoverQuorumArgs;
use crate::exit::{self, Exit};
use farshore_node::recovery;
use farshore_sdk::provision::local_node::{Prepared, prepare};

/// `farshore node recover-quorum`.
pub(crate) async fn run(args: RecoverQuorumArgs) -> Result<u8, Exit> {
    let Prepared { host, config, credentials, .. } = prepare(&args.config).await?;
    let name = config.name.clone();
    let confirmed = args.i_have_lost_the_other_voters.as_deref();
    let (found, era) =
        recovery::recover_quorum(host, config, credentials, confirmed).await.map_err(Exit::failure)?;
    println!(
        "{name} is now the only voter, from log entry {} of term {}, in era {era}.\n\
         Start it as usual. On every other surviving node, run `farshore node rejoin`, then start it.",
        found.last_index, found.last_term
    );
    Ok(exit::OK)
}
