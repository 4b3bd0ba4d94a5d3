//! Accounts for the time that no running leader saw pass. Pure.
//!
//! A wrong clock and a machine that was switched off look the same: catalogue time jumps. Dates
//! follow the jump at once, but expiry goes by *witnessed time*, which leaves it out. The jump stays
//! on probation until the clock has run on for as long again, or an operator confirms the date.
//! Until then it can be taken back.

use farshore_core::limits::{CLOCK_JUMP_CREDIT_MS, CLOCK_PROBATION_MAX_MS, CLOCK_STEP_MAX_MS};
use serde::{Deserialize, Serialize};

/// What the catalogue knows about its time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Clock {
    /// Oldest first. Each jump shortens the probation of those before it, which bounds their number.
    jumps: Vec<Jump>,
    /// The last recovery's era and catalogue time. Unlike the era's number, this time is corrected.
    pub recovered: Option<(u32, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Jump {
    by_ms: u64,
    /// Time left until it is accepted.
    probation_ms: u64,
}

impl Clock {
    /// How far witnessed time is behind catalogue time.
    pub(crate) fn unconfirmed_ms(&self) -> u64 {
        self.jumps.iter().fold(0, |sum, jump| sum.saturating_add(jump.by_ms))
    }

    /// Accounts for a step of catalogue time.
    pub(crate) fn advance(&mut self, step_ms: u64) {
        self.jumps.retain_mut(|jump| {
            jump.probation_ms = jump.probation_ms.saturating_sub(step_ms.min(CLOCK_JUMP_CREDIT_MS));
            jump.probation_ms > 0
        });
        if step_ms > CLOCK_STEP_MAX_MS {
            self.jumps.push(Jump { by_ms: step_ms, probation_ms: step_ms.min(CLOCK_PROBATION_MAX_MS) });
        }
    }

    /// Takes back up to `by_ms` of the jumps, the longest first, and returns how much.
    pub(crate) fn take_back(&mut self, by_ms: u64) -> u64 {
        let mut left_ms = by_ms;
        while let Some(jump) = self.jumps.iter_mut().max_by_key(|jump| jump.by_ms)
            && left_ms > 0
        {
            let taken_ms = jump.by_ms.min(left_ms);
            (jump.by_ms, left_ms) = (jump.by_ms - taken_ms, left_ms - taken_ms);
            jump.probation_ms = jump.probation_ms.min(jump.by_ms);
            self.jumps.retain(|jump| jump.by_ms > 0);
        }
        by_ms - left_ms
    }

    /// Accepts every jump.
    pub(crate) fn confirm(&mut self) {
        self.jumps.clear();
    }
}
