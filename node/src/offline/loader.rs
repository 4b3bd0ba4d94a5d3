//! The options of a load from the stores.

use super::cache::Cache;
use super::outline::Outline;
use super::{Forks, NodeDir, Offline, OfflineError, open_among, open_as};
use futures_util::future::BoxFuture;
use std::path::PathBuf;

/// Where a load keeps the catalogue, and where it reports its progress.
#[derive(Clone)]
pub struct Loader {
    pub(super) cache: Option<Cache>,
    pub(super) report: fn(String),
}

impl Default for Loader {
    fn default() -> Self {
        Loader::new(drop)
    }
}

impl Loader {
    /// `report` gets a line for each step, which replaces the one before.
    pub fn new(report: fn(String)) -> Self {
        Loader { cache: None, report }
    }

    /// Keeps a catalogue of up to `max_bytes` below `dir`, under the id of its cluster.
    #[must_use]
    pub fn with_cache(self, dir: PathBuf, max_bytes: u64) -> Self {
        Loader { cache: Some(Cache { dir, max_bytes }), ..self }
    }

    /// See [`open_history`](super::open_history).
    pub fn open(
        self,
        nodes: Vec<NodeDir>,
        history: Option<String>,
    ) -> BoxFuture<'static, Result<(Offline, Forks), OfflineError>> {
        Box::pin(open_among(nodes, history, Box::new(|_| None), self))
    }

    /// Like [`Self::open`], for reading a few chunks. If it returns an [`Outline`], the view lacks most chunks.
    pub async fn open_outline(
        self,
        nodes: Vec<NodeDir>,
    ) -> Result<(Offline, Forks, Option<Outline>), OfflineError> {
        Box::pin(open_as(nodes, None, Box::new(|_| None), self, true)).await
    }
}
