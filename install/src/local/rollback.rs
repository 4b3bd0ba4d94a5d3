//! `up --recover --as-of`: rolls the stores back to an earlier time before they are recovered.

use crate::args::Global;
use crate::exit::Exit;
use crate::output::terminal::{print_info, warn};
use crate::output::zone;
use farshore_core::host::real::OsEntropy;
use farshore_node::offline::NodeDir;
use farshore_node::offline::as_of::{PastStore, ROLLED_BACK_DIR, Rollback};
use farshore_sdk::store::Store;
use farshore_sdk::stores::{StoredCluster, as_of};
use farshore_sdk::up::state::{Recovery, State};
use futures_util::future::try_join_all;

/// The cluster at a time, and the node directories that each store had. Writes nothing.
pub(super) async fn inspect(
    stores: impl Iterator<Item = &Store>,
    at_ms: u64,
    saved: &State,
    accept_less: bool,
    global: &Global,
) -> Result<(StoredCluster, Vec<Vec<NodeDir>>), Exit> {
    let (stored, stores) = open(stores, at_ms, global).await?;
    Rollback::prepare(&stores, &stored.offline).await.map_err(Exit::failure)?;
    // An old command, run again after the next accident, must not undo all backups since.
    let is_second =
        saved.recovered_as_of.is_some() || stores.iter().any(|store| store.has_rollback_after(at_ms));
    let is_unfinished = saved.recovery.as_ref().is_some_and(|recovery| recovery.as_of == Some(at_ms));
    if is_second && !is_unfinished && !accept_less {
        return Err(Exit::failure(
            "these stores were rolled back before, and another rollback hides the backups made since. Nothing \
             was changed; leave out --as-of to continue from the latest state, or add --accept-less",
        ));
    }
    Ok((stored, stores.into_iter().map(|store| store.nodes).collect()))
}

/// Does nothing for a recovery without a time. It can be repeated after an interruption.
pub(super) async fn run(state: &State, global: &Global) -> Result<(), Exit> {
    let Some(Recovery { history, as_of: Some(at_ms), .. }) = state.recovery.clone() else { return Ok(()) };
    print_info(
        global,
        &format!(
            "Rolling the stores back to {}. Later backups remain only as old versions.",
            zone::time(at_ms)
        ),
    );
    let global = &Global { history, ..global.clone() };
    let (stored, stores) = open(state.stores.iter().map(|member| &member.store), at_ms, global).await?;
    let rollback = Rollback::prepare(&stores, &stored.offline).await.map_err(Exit::failure)?;
    let failed = |why| Exit::failure(format!("cannot roll back: {why}; run this command again"));
    for store in rollback.run(&OsEntropy).await.map_err(failed)? {
        warn(
            global,
            &format!(
                "{store} has no versions, so its later shards were moved to {ROLLED_BACK_DIR}/ in each node's directory"
            ),
        );
    }
    Ok(())
}

async fn open(
    stores: impl Iterator<Item = &Store>,
    at_ms: u64,
    global: &Global,
) -> Result<(StoredCluster, Vec<PastStore>), Exit> {
    let stores = try_join_all(stores.map(|store| as_of::open(store, Some(at_ms)))).await?;
    as_of::check(&stores, Some(at_ms))?;
    Ok((StoredCluster::open_as_of(&stores, global.history.clone()).await?, stores))
}
