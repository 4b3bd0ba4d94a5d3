//! Spares a recovery the header of each shard that the catalogue's export describes.
//!
//! A stripe is named after its contents, so the export's hash holds for any file of that name. Reads and
//! the scrub verify the file against it.

use super::index::Entry;
use farshore_core::id::ShardId;
use std::sync::Arc;

/// So many headers must agree with the export. Stripe ids are hashes, so the first are a random sample.
pub(super) const SAMPLED_HEADERS: usize = 32;

/// The index entries that an export implies.
#[derive(Clone, Default)]
pub(crate) struct Expected(Option<Arc<Lookup>>);

type Lookup = dyn Fn(ShardId) -> Option<Entry> + Send + Sync;

impl Expected {
    pub(crate) fn new(lookup: impl Fn(ShardId) -> Option<Entry> + Send + Sync + 'static) -> Self {
        Expected(Some(Arc::new(lookup)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn entry(&self, id: ShardId) -> Option<Entry> {
        self.0.as_ref()?(id)
    }
}
