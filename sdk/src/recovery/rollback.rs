//! Rolls the stores back to an earlier time before they are recovered.

use super::Request;
use crate::error::Error;
use crate::process::warn;
use crate::store::Store;
use crate::stores::{StoredCluster, as_of};
use crate::up::state::{Recovery, State};
use farshore_core::host::real::OsEntropy;
use farshore_node::offline::NodeDir;
use farshore_node::offline::as_of::{PastStore, ROLLED_BACK_DIR, Rollback};
use futures_util::future::try_join_all;

/// The cluster at a time, and the node directories that each store had. Writes nothing.
pub(super) async fn inspect(
    stores: impl Iterator<Item = &Store>,
    at_ms: u64,
    saved: &State,
    request: &Request<'_>,
) -> Result<(StoredCluster, Vec<Vec<NodeDir>>), Error> {
    let (stored, stores) = open(stores, at_ms, request.history.clone()).await?;
    Rollback::prepare(&stores, &stored.offline).await.map_err(Error::failure)?;
    // An old command, run again after the next accident, must not undo all backups since.
    let is_second =
        saved.recovered_as_of.is_some() || stores.iter().any(|store| store.has_rollback_after(at_ms));
    let is_unfinished = saved.recovery.as_ref().is_some_and(|recovery| recovery.as_of == Some(at_ms));
    if is_second && !is_unfinished && !request.accept_less {
        return Err(Error::failure(
            "these stores were rolled back before, and another rollback hides the backups made since. Nothing \
             was changed; leave out --as-of to continue from the latest state, or add --accept-less",
        ));
    }
    Ok((stored, stores.into_iter().map(|store| store.nodes).collect()))
}

/// Does nothing for a recovery without a time. It can be repeated after an interruption.
pub(super) async fn run(state: &State) -> Result<(), Error> {
    let Some(Recovery { history, as_of: Some(at_ms), .. }) = state.recovery.clone() else { return Ok(()) };
    let (stored, stores) = open(state.stores.iter().map(|member| &member.store), at_ms, history).await?;
    let rollback = Rollback::prepare(&stores, &stored.offline).await.map_err(Error::failure)?;
    let failed = |why| Error::failure(format!("cannot roll back: {why}; run this command again"));
    for store in rollback.run(&OsEntropy).await.map_err(failed)? {
        warn(&format!(
            "{store} has no versions, so its later files were moved to {ROLLED_BACK_DIR}/ in each of its folders"
        ));
    }
    Ok(())
}

async fn open(
    stores: impl Iterator<Item = &Store>,
    at_ms: u64,
    history: Option<String>,
) -> Result<(StoredCluster, Vec<PastStore>), Error> {
    let stores = try_join_all(stores.map(|store| as_of::open(store, Some(at_ms)))).await?;
    as_of::check(&stores, Some(at_ms))?;
    Ok((StoredCluster::open_as_of(&stores, history).await?, stores))
}
