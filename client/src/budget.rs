//! How wide the stages of a backup or a restore run. Every width follows from the number of
//! processors, and one limit bounds the memory that they add.

use farshore_core::host::Compute;

/// The processors that the least memory keeps busy.
const PROCESSORS_BASE: usize = 2;
/// What each further processor adds: its share of a pack in flight, and [`PLAINTEXT_BYTES`] in each
/// of the stages that read, cut and seal.
const PROCESSOR_BYTES: usize = 20 << 20;
/// Most memory that further processors add.
const ADDED_BYTES_MAX: usize = 320 << 20;
/// Plaintext that one processor works on.
const PLAINTEXT_BYTES: usize = 2 << 20;
/// Processors that one more pack in flight keeps busy.
const PROCESSORS_PER_PACK: usize = 4;

/// The processors that the memory limit lets a backup or a restore use.
#[derive(Clone, Copy)]
pub(crate) struct Budget(usize);

impl Budget {
    /// For a pipeline that is not told of its processors.
    pub(crate) const LEAST: Budget = Budget(PROCESSORS_BASE);

    pub fn of(compute: &dyn Compute) -> Self {
        Budget(compute.width().clamp(1, PROCESSORS_BASE + ADDED_BYTES_MAX / PROCESSOR_BYTES))
    }

    /// Jobs that a stage runs at once.
    pub(crate) fn jobs(self) -> usize {
        self.0
    }

    /// Plaintext that a stage needs to keep its jobs busy.
    pub(crate) const fn plaintext_bytes(self) -> usize {
        (if self.0 > PROCESSORS_BASE { self.0 } else { PROCESSORS_BASE }) * PLAINTEXT_BYTES
    }

    /// Packs in flight beyond the two that a small machine has.
    pub(crate) fn extra_packs(self) -> usize {
        self.0.saturating_sub(PROCESSORS_BASE).div_ceil(PROCESSORS_PER_PACK)
    }
}
