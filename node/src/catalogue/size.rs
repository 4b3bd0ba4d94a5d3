//! The catalogue's estimated size, and the export period that follows from it.

use super::view::{Counts, View};
use farshore_core::level::LEVEL_LIVE_PARTS;
use farshore_core::limits::{EXPORT_RECORD_MAX_MS, EXPORT_RECORD_MS, EXPORT_RECORD_STEP_BYTES};

/// Approximate size of the catalogue's rows for one chunk.
const CHUNK_ROWS_BYTES: u64 = 94;
/// Approximate size of the catalogue's rows for one pack.
const PACK_ROWS_BYTES: u64 = 800;

impl Counts {
    pub(crate) fn estimated_bytes(&self) -> u64 {
        self.chunks * CHUNK_ROWS_BYTES + self.packs * PACK_ROWS_BYTES
    }

    /// The mean time between two recorded export increments. A fixed number of them forces a full
    /// export, so a period that grows with the catalogue keeps that traffic constant.
    pub(crate) fn record_period_ms(&self) -> u64 {
        let period_ms = self.estimated_bytes().saturating_mul(EXPORT_RECORD_MS) / EXPORT_RECORD_STEP_BYTES;
        period_ms.clamp(EXPORT_RECORD_MS, EXPORT_RECORD_MAX_MS)
    }
}

impl View {
    /// Like [`Counts::record_period_ms`], but short while a node may run an older release, which
    /// deletes unrecorded exports after an hour.
    pub(crate) fn record_period_ms(&self) -> u64 {
        if self.level() < LEVEL_LIVE_PARTS { EXPORT_RECORD_MS } else { self.counts().record_period_ms() }
    }
}
