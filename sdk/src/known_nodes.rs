//! Remembers the addresses of a cluster's nodes, so that a profile outlives the nodes that it names. They are
//! only hints: a node is identified by its certificate.

use crate::error::Error;
use crate::{files, home};
use farshore_client::Client;
use farshore_core::id::ClusterId;
use farshore_core::limits::ENDPOINTS_MAX;
use farshore_proto::profile::{Profile, is_host_port};
use std::path::PathBuf;

fn path(cluster: ClusterId) -> Result<PathBuf, Error> {
    Ok(home::known_nodes_dir()?.join(cluster.to_string()))
}

/// Appends the remembered addresses to the profile's endpoints.
pub(super) fn recall(profile: &mut Profile) {
    let text = path(profile.cluster).and_then(|path| files::read(&path)).unwrap_or_default();
    let new =
        text.lines().filter(|addr| is_host_port(addr) && !profile.endpoints.iter().any(|own| own == addr));
    let new = Vec::from_iter(new.take(ENDPOINTS_MAX).map(String::from));
    profile.endpoints.extend(new);
}

pub(super) fn remember(cluster: ClusterId, client: &Client) {
    let mut addrs = client.learnt_endpoints();
    // A cluster on this machine rewrites its profile.
    addrs.retain(|addr| !["127.", "[::1]:", "localhost:"].iter().any(|local| addr.starts_with(local)));
    let save = |path: PathBuf| {
        path.parent().map_or(Ok(()), files::make_dir)?;
        files::update(&path, &(addrs.join("\n") + "\n"), false)
    };
    if let Some(Err(error)) = (!addrs.is_empty()).then(|| path(cluster).and_then(save)) {
        tracing::debug!(error = %error.message, "cannot remember the addresses of the nodes");
    }
}
