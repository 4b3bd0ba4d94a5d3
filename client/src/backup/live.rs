//! The live set: the ordinals that a snapshot needs, as a Roaring bitmap. The ordinals of one
//! backup are mostly consecutive, so a terabyte of data takes a few KiB.

use farshore_core::id::Ordinal;
use roaring::RoaringTreemap;

/// A set of chunk ordinals.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct LiveSet(RoaringTreemap);

impl LiveSet {
    /// Adds an ordinal.
    pub(crate) fn insert(&mut self, ordinal: Ordinal) {
        self.0.insert(ordinal.0);
    }
    pub(crate) fn encode(&mut self) -> Vec<u8> {
        self.0.optimize();
        let mut bytes = Vec::with_capacity(self.0.serialized_size());
        self.0.serialize_into(&mut bytes).expect("writing to memory does not fail");
        bytes
    }
}
