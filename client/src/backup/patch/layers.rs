//! Decides which patches of a file stay, and when its patched chunks are stored whole again.
//!
//! The patches of one backup lie together in a pack, and form a *layer*. Each layer costs a restore the
//! requests for a pack, so a file has few. When they are used up, the newest ones that were merged equally often are merged with
//! tonight's changes. This binomial schedule stores each change the fewest times (Mathieu et al., "Bigtable Merge
//! Compaction", 2015). A merge downloads nothing, because the file has those bytes.

use serde::{Deserialize, Serialize};

/// A restore of whole chunks reads a pack of trees and one of data, so two layers double its requests.
const LAYERS_MIN: u64 = 2;
const LAYERS_MAX: u64 = 5;
/// About what fills a further pack, and so pays for a further layer.
const BYTES_PER_LAYER: u64 = 64 << 20;
/// If more than one part in this many changes each night, merges would cost half of what patches save.
const BUSY_SHARE: u64 = 16;
/// What a restore may read, in percent of what it would read of whole chunks. The rest of a factor of two is for
/// patches that compress less well.
pub(super) const READ_PERCENT_MAX: u64 = 175;
/// A file is renewed before that limit stops chunks at random, which would scatter their bases over many packs.
const HELD_PERCENT_MAX: u64 = READ_PERCENT_MAX - 105;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Layer {
    generation: u32,
    merges: u32,
    bytes: u64,
}

/// Sums over the chunks that a backup has left patched, in bytes.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub(super) struct Totals {
    /// The weight of the file, with its other chunks.
    pub file: u64,
    /// What storing them whole would take.
    pub weight: u64,
    /// Their patches since they were last whole.
    pub spent: u64,
    /// The patches that they still need.
    pub held: u64,
    /// What had changed.
    pub changed: u64,
    /// The new patches.
    pub written: u64,
}

/// What a file's index remembers of its backups.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct History {
    generation: u32,
    /// Oldest first.
    layers: Vec<Layer>,
    last: Totals,
    /// When the index was written, in Unix milliseconds.
    pub written_ms: u64,
}

/// What one backup does to a file's patches.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The number of tonight's layer.
    pub generation: u32,
    merges: u32,
    kept: Vec<Layer>,
    renews: bool,
}

impl History {
    /// A file is renewed once its patches have cost as much as that does.
    pub(crate) fn plan(&self) -> Plan {
        let generation = self.generation.wrapping_add(1);
        let mut kept = self.layers.clone();
        let mut merges = 0;
        let Totals { file, weight, spent, held, changed, .. } = self.last;
        let mut tonight = changed;
        let is_busy = changed * BUSY_SHARE > file;
        let most = if is_busy { LAYERS_MAX } else { LAYERS_MAX.min(LAYERS_MIN + file / BYTES_PER_LAYER) };
        if let Some(last) = self.layers.get(most as usize - 1) {
            merges = last.merges + 1;
            while let Some(merged) = kept.pop_if(|layer| layer.merges <= last.merges) {
                tonight += merged.bytes;
            }
        }
        if spent + tonight > weight || (held + changed) * 100 > weight * HELD_PERCENT_MAX {
            return Plan { generation, merges: 0, kept: Vec::new(), renews: true };
        }
        Plan { generation, merges, kept, renews: false }
    }
}

impl Plan {
    pub(crate) fn keeps(&self, generation: u32) -> bool {
        self.kept.iter().any(|layer| layer.generation == generation)
    }

    /// Whether a chunk gets a patch of `len` bytes, with which its patches have cost `spent`. A renewal spares
    /// the chunks that hardly change, and a busy chunk in a quiet file does not wait for one.
    pub(crate) fn allows(&self, len: u64, spent: u64, weight: u64) -> bool {
        2 * len <= weight && spent <= if self.renews { weight / 4 } else { weight * 3 / 2 }
    }

    pub(crate) fn conclude(&self, last: Totals) -> History {
        let Plan { generation, merges, .. } = *self;
        let new = (last.written > 0).then_some(Layer { generation, merges, bytes: last.written });
        History { generation, layers: self.kept.iter().copied().chain(new).collect(), last, written_ms: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mean share of a file that a night stores, in percent, if a few thousandths of it change.
    fn mean_percent(file: u64, thousandths: u64) -> u64 {
        let changed = file * thousandths / 1_000;
        let layers_max = if file < BYTES_PER_LAYER && thousandths < 60 { LAYERS_MIN } else { LAYERS_MAX };
        let mut history = History::default();
        let mut stored = 0;
        for _ in 0..365 {
            let plan = history.plan();
            let held = history.last.held + changed;
            let written = held - plan.kept.iter().map(|layer| layer.bytes).sum::<u64>();
            let spent = history.last.spent + written;
            let is_patched = plan.allows(written, spent, file);
            let last = if is_patched {
                Totals { file, weight: file, spent, held, changed, written }
            } else {
                Totals::default()
            };
            stored += if is_patched { written } else { file };
            history = plan.conclude(last);
            assert!(history.layers.len() as u64 <= layers_max && last.held * 100 <= file * HELD_PERCENT_MAX);
        }
        stored * 100 / 365 / file
    }

    #[test]
    fn a_year_stays_within_the_limits_and_costs_a_small_multiple_of_the_changes() {
        let shares = [2, 10, 40, 120, 600];
        assert_eq!(shares.map(|share| mean_percent(1_000 << 20, share)), [1, 4, 12, 26, 100]);
        assert_eq!(shares.map(|share| mean_percent(20_000_000, share)), [2, 7, 17, 26, 100]);
    }
}
