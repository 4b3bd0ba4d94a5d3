//! `--as-of`: opens stores by their object versions, and tells when that would help.

use crate::args::Global;
use crate::context::store::Store;
use crate::exit::{self, Exit};
use crate::output::{terminal, zone};
use farshore_node::offline::as_of::{PastStore, has_older_shards};
use futures_util::future::join_all;

/// How far `--as-of` may lie ahead of the servers' clocks.
const AHEAD_MS_MAX: u64 = 60_000;

/// The value of `--as-of`, in Unix milliseconds.
pub(crate) fn time(global: &Global) -> Result<Option<u64>, Exit> {
    global
        .as_of
        .as_deref()
        .map(zone::parse_time)
        .transpose()
        .map_err(|why| Exit::failure(format!("--as-of: {why}")))
}

/// Lists a store as of a time, or with all its versions.
pub(crate) async fn open(store: &Store, at_ms: Option<u64>) -> Result<PastStore, Exit> {
    let opened =
        PastStore::open(store.to_string(), store.open().await?, store.versioned().await?, at_ms).await;
    opened.map_err(|why| super::unreadable(store, &why))
}

/// Refuses stores without any versions, and a time that is still to come.
pub(crate) fn check(stores: &[PastStore], at_ms: Option<u64>) -> Result<(), Exit> {
    if !stores.iter().any(PastStore::is_versioned) {
        return Err(Exit::failure(
            "none of these stores is an S3 bucket with versions, so only their current state can be read",
        ));
    }
    match at_ms.zip(stores.iter().filter_map(PastStore::now_ms).max()) {
        Some((at_ms, now_ms)) if at_ms > now_ms + AHEAD_MS_MAX => Err(Exit::failure(format!(
            "--as-of {} is in the future; in this time zone it is {}",
            zone::time(at_ms),
            zone::time(now_ms)
        ))),
        _ => Ok(()),
    }
}

/// The stores that can be read, each with its position. The others get a warning.
pub(crate) async fn open_reachable(
    stores: &[Store],
    at_ms: Option<u64>,
    global: &Global,
) -> Result<(Vec<usize>, Vec<PastStore>), Exit> {
    let (mut reachable, mut failures) = (Vec::new(), Vec::new());
    for (at, opened) in join_all(stores.iter().map(|store| open(store, at_ms))).await.into_iter().enumerate()
    {
        match opened {
            Ok(past) if past.nodes.is_empty() && !past.is_versioned() => {
                failures.push(super::no_shards(&stores[at]))
            }
            Ok(past) => reachable.push((at, past)),
            Err(exit) => failures.push(exit.message),
        }
    }
    super::report_failures(&failures, reachable.is_empty(), global)?;
    let (positions, reachable): (_, Vec<_>) = reachable.into_iter().unzip();
    check(&reachable, at_ms)?;
    Ok((positions, reachable))
}

/// The error for a time of which the stores have no catalogue.
pub(super) fn too_early() -> Exit {
    let why = "these stores have no catalogue of that time: it is before the cluster was set up, or its \
               versions have expired";
    Exit::code(exit::UNAVAILABLE, why)
}

/// Advice, if one of the stores has shards that only `--as-of` can see.
async fn hint(stores: impl IntoIterator<Item = &Store>) -> Option<String> {
    for store in stores {
        if let Ok(Some(bucket)) = store.versioned().await
            && has_older_shards(&bucket).await
        {
            return Some(format!(
                "{store} has older versions of shards: `farshore timeline` with these stores shows when \
                 snapshots disappeared, and --as-of TIME reads the state before that"
            ));
        }
    }
    None
}

/// Prints the [`hint`], unless `--as-of` is in use.
pub(crate) async fn suggest(stores: impl IntoIterator<Item = &Store>, global: &Global) {
    if global.as_of.is_none()
        && let Some(hint) = hint(stores).await
    {
        terminal::warn(global, &hint);
    }
}
