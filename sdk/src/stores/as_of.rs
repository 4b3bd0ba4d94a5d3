//! `--as-of`: opens stores by their object versions, and tells when that would help.

use super::survey::{no_shards, report_failures, unreadable};
use crate::error::Error;
use crate::process::warn;
use crate::store::Store;
use farshore_client::local::utc_offset_secs;
use farshore_core::units::date_time;
use farshore_node::offline::as_of::{PastStore, has_older_shards};
use futures_util::future::join_all;

/// How far `--as-of` may lie ahead of the servers' clocks.
const AHEAD_MS_MAX: u64 = 60_000;

/// Lists a store as of a time, or with all its versions.
pub async fn open(store: &Store, at_ms: Option<u64>) -> Result<PastStore, Error> {
    let opened =
        PastStore::open(store.to_string(), store.open().await?, store.versioned().await?, at_ms).await;
    opened.map_err(|why| unreadable(store, &why))
}

/// Refuses stores without any versions, and a time that is still to come.
pub(crate) fn check(stores: &[PastStore], at_ms: Option<u64>) -> Result<(), Error> {
    if !stores.iter().any(PastStore::is_versioned) {
        return Err(Error::failure(
            "none of these stores is an S3 bucket with versions, so only their current state can be read",
        ));
    }
    match at_ms.zip(stores.iter().filter_map(PastStore::now_ms).max()) {
        Some((at_ms, now_ms)) if at_ms > now_ms + AHEAD_MS_MAX => Err(Error::failure(format!(
            "--as-of {} is in the future; in this time zone it is {}",
            local_time(at_ms),
            local_time(now_ms)
        ))),
        _ => Ok(()),
    }
}

fn local_time(unix_ms: u64) -> String {
    let secs = (unix_ms / 1_000) as i64;
    date_time(secs + utc_offset_secs(secs).unwrap_or(0), ' ')
}

/// The stores that can be read, each with its position. The others get a warning.
pub async fn open_reachable(
    stores: &[Store],
    at_ms: Option<u64>,
) -> Result<(Vec<usize>, Vec<PastStore>), Error> {
    let mut reachable = Vec::new();
    let mut failures = Vec::new();
    for (at, opened) in join_all(stores.iter().map(|store| open(store, at_ms))).await.into_iter().enumerate()
    {
        match opened {
            Ok(past) if past.nodes.is_empty() && !past.is_versioned() => {
                failures.push(no_shards(&stores[at]))
            }
            Ok(past) => reachable.push((at, past)),
            Err(error) => failures.push(error.message),
        }
    }
    report_failures(&failures, reachable.is_empty())?;
    let (positions, reachable): (_, Vec<_>) = reachable.into_iter().unzip();
    check(&reachable, at_ms)?;
    Ok((positions, reachable))
}

/// The error for a time of which the stores have no catalogue.
pub(super) fn too_early() -> Error {
    let why = "these stores have no catalogue of that time: it is before the cluster was set up, or its \
               versions have expired";
    Error::unavailable(why)
}

/// Warns if one of the stores has shards that only `--as-of` can see.
pub(crate) async fn suggest(stores: &[Store]) {
    for store in stores {
        if let Ok(Some(bucket)) = store.versioned().await
            && has_older_shards(&bucket).await
        {
            return warn(&format!(
                "{store} has older versions of its files: `farshore timeline` with these stores shows when \
                 snapshots disappeared, and --as-of TIME reads the state before that"
            ));
        }
    }
}
