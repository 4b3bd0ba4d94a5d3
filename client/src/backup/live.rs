//! The live set: the ordinals that a snapshot needs, as a Roaring bitmap. The ordinals of one
//! backup are mostly consecutive, so a terabyte of data takes a few KiB.

use crate::error::{Error, Result};
use farshore_core::id::Ordinal;
use farshore_core::level::LEVEL_LIVE_PARTS;
use farshore_core::limits::SNAPSHOT_BITMAP_BYTES_MAX;
use roaring::RoaringTreemap;

/// A set of chunk ordinals.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct LiveSet(RoaringTreemap);

impl LiveSet {
    /// Adds an ordinal.
    pub(crate) fn insert(&mut self, ordinal: Ordinal) {
        self.0.insert(ordinal.0);
    }
    /// Serializes the set for a cluster at this feature level. There is no size limit if the cluster
    /// takes live sets in parts.
    pub(crate) fn encode_for(&mut self, level: u32) -> Result<Vec<u8>> {
        self.0.optimize();
        if level < LEVEL_LIVE_PARTS && self.0.serialized_size() > SNAPSHOT_BITMAP_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the snapshot needs chunks too scattered for one record; update all nodes to feature level {LEVEL_LIVE_PARTS}, or back up fewer paths at once"
            )));
        }
        let mut bytes = Vec::with_capacity(self.0.serialized_size());
        self.0.serialize_into(&mut bytes).expect("writing to memory does not fail");
        Ok(bytes)
    }
}
