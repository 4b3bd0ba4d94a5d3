//! The model's catalogue time and witnessed time.

use super::Model;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

impl Model {
    pub(super) fn advance_to(&mut self, time_ms: u64) {
        if self.level() >= 10 && (1..time_ms).contains(&self.time_ms) {
            self.steps_ms.push(time_ms - self.time_ms);
        }
        self.time_ms = self.time_ms.max(time_ms);
    }

    /// Leaves out each jump that the later steps have not outlasted.
    pub(super) fn witnessed_ms(&self) -> u64 {
        let mut time_ms = self.time_ms;
        let mut since_ms = 0;
        for &step_ms in self.steps_ms.iter().rev() {
            if step_ms > 2 * HOUR && since_ms < step_ms.min(90 * DAY) {
                time_ms -= step_ms;
            }
            since_ms += step_ms.min(3 * DAY);
        }
        time_ms
    }
}
