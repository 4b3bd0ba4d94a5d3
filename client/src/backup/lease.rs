//! A catalogue session that is renewed in the background and closed when the backup ends.

use crate::api::CatalogueApi;
use crate::error::Result;
use farshore_core::catalogue::record::STREAM_SESSION_PREFIX;
use farshore_core::host::task::Owned;
use farshore_core::host::{Entropy, random};
use farshore_core::id::{RepoId, SessionId};
use farshore_core::limits::SESSION_RENEW_MS;
use farshore_core::mutant::{Mutant, mutant};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for closing. If the cluster is unreachable, the backup reports its error at once instead
/// of spending another retry budget.
const CLOSE_MS: u64 = 3_000;

/// An open session. If it is dropped without `close`, the session expires.
pub(crate) struct Lease {
    catalogue: Arc<dyn CatalogueApi>,
    id: SessionId,
    _renewal: Owned,
}

impl Lease {
    /// Opens a session and keeps it alive. `seen` is the applied index of a topology read just before.
    pub(super) async fn open_for(
        is_stream: bool,
        catalogue: &Arc<dyn CatalogueApi>,
        entropy: &dyn Entropy,
        repo: RepoId,
        seen: u64,
    ) -> Result<Self> {
        // The id is generated once, so that retries are idempotent.
        let mut generated: [u8; 16] = random(entropy);
        if is_stream {
            generated[..STREAM_SESSION_PREFIX.len()].copy_from_slice(STREAM_SESSION_PREFIX);
        }
        let id = SessionId(if mutant(Mutant::SessionReused) { [1; 16] } else { generated });
        catalogue.open_session(id, repo, seen).await?;
        let renewed = catalogue.clone();
        let renewal = Owned::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(SESSION_RENEW_MS)).await;
                if let Err(error) = renewed.renew_session(id).await {
                    // The next commit returns the error to the caller.
                    tracing::warn!(%error, "session not renewed");
                }
            }
        });
        Ok(Lease { catalogue: catalogue.clone(), id, _renewal: renewal })
    }
    /// The session's id.
    pub(crate) fn id(&self) -> SessionId {
        self.id
    }
    /// Closes the session. Errors are only logged, because the session expires anyway.
    pub(crate) async fn close(self) {
        let close = self.catalogue.close_session(self.id);
        match tokio::time::timeout(Duration::from_millis(CLOSE_MS), close).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "session not closed, it will expire"),
            Err(_) => tracing::debug!("session not closed in time, it will expire"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryCluster;
    use farshore_core::host::real;

    #[tokio::test(start_paused = true)]
    async fn closing_times_out_if_the_cluster_is_unreachable() {
        let cluster = MemoryCluster::new(3, 2);
        let catalogue: Arc<dyn CatalogueApi> = cluster.clone();
        let lease = Lease::open_for(false, &catalogue, &real::OsEntropy, RepoId([1; 16]), 1).await.unwrap();
        cluster.state().closing_hangs = true;
        let done = tokio::time::timeout(Duration::from_secs(5), lease.close()).await;
        done.expect("the session expires by itself");
    }
}
