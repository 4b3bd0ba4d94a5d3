//! The result of garbage collection in one repository.

use crate::plan::Totals;
use std::time::Duration;

/// What garbage collection found and did in one repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct GcReport {
    /// Pack statistics before collection.
    pub totals: Totals,
    /// Packs condemned.
    pub condemned: u64,
    /// Packs dropped.
    pub dropped: u64,
    /// Size of the dropped packs before erasure coding.
    pub dropped_bytes: u64,
    /// Packs whose live chunks were copied into new packs.
    pub compacted: u64,
    /// Open sessions.
    pub sessions: u64,
    /// Snapshots in the trash.
    pub trash: u64,
    /// Whether another round may find more to do.
    pub busy: bool,
    /// Duration of the scan.
    pub looking: Duration,
    /// Duration of compaction.
    pub copying: Duration,
}

impl GcReport {
    /// Adds the counts of earlier rounds. The totals remain those of the first round.
    pub(super) fn after(self, before: Option<GcReport>) -> Self {
        let Some(before) = before else { return self };
        GcReport {
            totals: before.totals,
            condemned: before.condemned + self.condemned,
            dropped: before.dropped + self.dropped,
            dropped_bytes: before.dropped_bytes + self.dropped_bytes,
            compacted: before.compacted + self.compacted,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_add_up_to_what_was_done_since_the_first_scan() {
        let round = |packs, dropped, trash| GcReport {
            totals: Totals { packs, ..Totals::default() },
            dropped,
            trash,
            ..GcReport::default()
        };
        assert_eq!(round(9, 1, 5).after(None), round(9, 1, 5));
        assert_eq!(round(8, 2, 4).after(Some(round(9, 1, 5))), round(9, 3, 4));
    }
}
