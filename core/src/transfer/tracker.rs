//! The progress of one caller's transfers.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

tokio::task_local! {
    static TRACKER: Arc<Tracker>;
}

/// Follows the transfers of a future, also those that a node makes for it. The default is for maintenance.
#[derive(Default)]
pub struct Tracker {
    is_foreground: bool,
    is_remote: AtomicBool,
    is_queued: AtomicBool,
    bytes: AtomicU64,
}

impl Tracker {
    /// `is_foreground` says that a user's command waits for the transfers.
    pub fn new(is_foreground: bool) -> Arc<Self> {
        Arc::new(Tracker { is_foreground, ..Tracker::default() })
    }

    /// The tracker of the running future, or else a new one.
    pub fn current() -> Arc<Self> {
        TRACKER.try_with(Arc::clone).unwrap_or_default()
    }

    /// Makes this the tracker of `work`. Tasks that it spawns do not inherit it.
    pub fn follow<F: Future>(self: &Arc<Self>, work: F) -> impl Future<Output = F::Output> + use<F> {
        TRACKER.scope(self.clone(), Box::pin(work))
    }

    /// The bytes that have reached the stores or come from them. A retry counts again.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Counts bytes.
    pub fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// Whether its latest request waits for its turn or for the line.
    pub fn is_queued(&self) -> bool {
        self.is_queued.load(Relaxed)
    }

    /// See [`Self::is_queued`].
    pub fn set_queued(&self, is_queued: bool) {
        self.is_queued.store(is_queued, Relaxed);
    }

    /// Notes that a remote store serves it, so that its bytes are counted as they pass.
    pub fn set_remote(&self) {
        self.is_remote.store(true, Relaxed);
    }

    /// Whether a remote store serves it.
    pub fn is_remote(&self) -> bool {
        self.is_remote.load(Relaxed) || self.is_queued()
    }

    pub(crate) fn is_foreground(&self) -> bool {
        self.is_foreground
    }
}
