//! Finds the nodes' directories in stores.

use crate::error::Error;
use crate::process::warn;
use crate::store::Store;
use farshore_node::offline::{self, NodeDir, find_nodes};
use futures_util::future::join_all;

/// How long a store may take before a warning says so.
const SILENT_WAIT: std::time::Duration = std::time::Duration::from_secs(15);

/// A mount may hang, or its disk may only be slow to start.
async fn warn_of_wait(store: &Store) -> std::convert::Infallible {
    tokio::time::sleep(SILENT_WAIT).await;
    warn(&format!("waiting for {store}; if it hangs, run this command without it"));
    std::future::pending().await
}

/// The nodes of the stores that can be read, each with the position of its store. The others get a warning, since
/// the rest may suffice.
pub(super) async fn reachable_nodes(stores: &[Store]) -> Result<Vec<(NodeDir, usize)>, Error> {
    let mut nodes = Vec::new();
    let mut failures = Vec::new();
    let surveys = stores.iter().map(|store| async move {
        let disk = store.open().await?;
        let survey = tokio::select! {
            biased;
            survey = offline::survey(&*disk) => survey,
            never = warn_of_wait(store) => match never {},
        };
        Ok::<_, Error>((survey.map_err(|why| unreadable(store, &why))?, disk))
    });
    for ((at, store), found) in stores.iter().enumerate().zip(join_all(surveys).await) {
        let Ok((survey, disk)) = found.map_err(|error| failures.push(error.message)) else { continue };
        failures.extend(
            survey
                .unreadable
                .iter()
                .map(|(dir, why)| format!("cannot read the folder {dir} of {store}: {why}")),
        );
        failures.extend((survey.nodes.is_empty() && survey.unreadable.is_empty()).then(|| no_shards(store)));
        let node = |prefix| (NodeDir { store: store.to_string(), disk: disk.clone(), prefix }, at);
        nodes.extend(survey.nodes.into_iter().map(node));
    }
    report_failures(&failures, nodes.is_empty())?;
    Ok(nodes)
}

pub(super) fn report_failures(failures: &[String], is_fatal: bool) -> Result<(), Error> {
    if is_fatal {
        return Err(Error::unavailable(format!("no store can be used: {}", failures.join("; "))));
    }
    failures.iter().for_each(|why| warn(&format!("{why}; continuing without it")));
    Ok(())
}

pub(super) fn no_shards(store: &Store) -> String {
    format!("{store} does not exist or is not the top folder of a store")
}

pub(super) fn unreadable(store: &Store, why: &std::io::Error) -> Error {
    // The error of a remote store starts with its name.
    let name = if store.is_directory() { format!("{store}: ") } else { String::new() };
    Error::failure(format!("cannot read {name}{why}"))
}

/// The node directories in a store.
pub async fn nodes_of(store: &Store) -> Result<Vec<NodeDir>, Error> {
    let disk = store.open().await?;
    let prefixes = find_nodes(disk.as_ref()).await.map_err(|why| unreadable(store, &why))?;
    let node = |prefix| NodeDir { store: store.to_string(), disk: disk.clone(), prefix };
    Ok(prefixes.into_iter().map(node).collect())
}
