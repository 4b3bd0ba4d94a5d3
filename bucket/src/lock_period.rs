//! The period of S3 Object Lock, and the dates that follow from it. Times are the server's, in Unix
//! milliseconds.

use crate::provider::Provider;
use farshore_core::units::parse_duration;
use serde::{Deserialize, Serialize};
use std::fmt;

const DAY_S: u64 = 86_400;
/// A shorter lock could end during its upload.
const PERIOD_S_MIN: u64 = 5;
/// A lock cannot be taken back, so a typo such as `30y` is refused.
const PERIOD_S_MAX: u64 = 366 * DAY_S;

/// How long a shard stays locked after it was last needed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LockPeriod {
    seconds: u64,
}

impl LockPeriod {
    /// Parses the `lock` option of a bucket.
    pub fn parse(provider: Provider, text: &str) -> Result<Self, String> {
        let other = match provider {
            Provider::S3 => return text.to_owned().try_into(),
            Provider::Azure => "Azure's immutability policies are",
            Provider::Google => "Google's object retention is",
        };
        Err(format!("lock needs S3 Object Lock; {other} a different interface, which is not supported yet"))
    }

    /// Whether nothing is locked any more, while versions that were are still deleted in time.
    pub fn is_off(self) -> bool {
        self.seconds == 0
    }

    /// Its length.
    pub fn as_ms(self) -> u64 {
        self.seconds * 1_000
    }

    /// Locks are extended by this much at a time.
    pub fn step_ms(self) -> u64 {
        self.seconds / 3 * 1_000
    }

    /// The interval between two passes over a bucket. A step is taken one pass early.
    pub fn pass_ms(self) -> u64 {
        1_000 * if self.is_off() { DAY_S } else { (self.seconds / 30).clamp(1, DAY_S) }
    }

    /// The end of the lock of a shard that is needed at `now_ms`.
    pub fn until_ms(self, now_ms: u64) -> u64 {
        let step_end = (now_ms + self.pass_ms() + 1).checked_next_multiple_of(self.step_ms());
        step_end.unwrap_or(now_ms) + self.as_ms()
    }
}

impl TryFrom<String> for LockPeriod {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match parse_duration(&text).map(|period| period.as_secs()) {
            _ if text.trim().eq_ignore_ascii_case("off") => Ok(LockPeriod { seconds: 0 }),
            Ok(seconds @ PERIOD_S_MIN..=PERIOD_S_MAX) => Ok(LockPeriod { seconds }),
            _ => Err(format!("lock must be `off` or a period from 5s to 1y, such as 30d, not {text:?}")),
        }
    }
}

impl From<LockPeriod> for String {
    fn from(period: LockPeriod) -> String {
        period.to_string()
    }
}

impl fmt::Display for LockPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seconds {
            0 => f.write_str("off"),
            seconds if seconds % DAY_S == 0 => write!(f, "{}d", seconds / DAY_S),
            seconds => write!(f, "{seconds}s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_covers_the_period_until_the_next_pass_and_at_most_a_step_more() {
        for text in ["5s", "61s", "7d", "30 days", "1y"] {
            let period = LockPeriod::parse(Provider::S3, text).unwrap();
            assert_eq!(period.to_string().try_into(), Ok(period));
            for now in (0..100).map(|at| 1_800_000_000_000 + at * period.step_ms() / 40) {
                let least = now + period.pass_ms() + period.as_ms();
                let until = period.until_ms(now);
                assert!(
                    least < until && until <= least + period.step_ms() && until.is_multiple_of(1_000),
                    "{text}"
                );
            }
        }
        assert_eq!(LockPeriod::parse(Provider::S3, "off").unwrap().until_ms(7), 7);
    }
}
