//! Repository quotas. The state machine enforces them serially, so concurrent writers cannot exceed
//! them.

use crate::units::{Bytes, DAY_MS};
use serde::{Deserialize, Serialize};

/// The limits of a repository. `None` means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Bytes of its shards on all nodes, parity included and garbage left out.
    pub bytes: Option<u64>,
    /// Shard bytes that clients may commit per day of catalogue time, from midnight UTC.
    pub daily_bytes: Option<u64>,
    /// Concurrent sessions, roughly one per running backup.
    pub sessions: Option<u32>,
}

impl Quota {
    /// Whether no limit is set.
    pub fn is_none(&self) -> bool {
        *self == Quota::default()
    }
}

/// A quota and its usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct QuotaUse {
    /// The limits.
    pub quota: Quota,
    /// Shard bytes that count towards the quota.
    pub bytes: u64,
    /// The day that `day_bytes` are of, counted from 1970.
    pub day: u64,
    /// Bytes committed by clients on that day.
    pub day_bytes: u64,
}

impl QuotaUse {
    /// Bytes committed on the day of this catalogue time.
    pub fn today(&self, now_ms: u64) -> u64 {
        if now_ms / DAY_MS == self.day { self.day_bytes } else { 0 }
    }
}

/// The limit that an operation would exceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OverQuota {
    /// [`Quota::bytes`].
    Bytes(u64),
    /// [`Quota::daily_bytes`].
    DailyBytes(u64),
    /// [`Quota::sessions`], or the share that leaves sessions for other repositories.
    Sessions(u32),
}

impl std::fmt::Display for OverQuota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            OverQuota::Bytes(max) => write!(
                f,
                "has reached its quota of {}; forget snapshots, which count until they have left the trash, or have an \
                 administrator remove some at once with `farshore forget --purge`",
                Bytes(*max)
            ),
            OverQuota::DailyBytes(max) => {
                write!(f, "has reached its quota of {} in a day; try again after midnight UTC", Bytes(*max))
            }
            OverQuota::Sessions(open) => write!(
                f,
                "has {open} sessions open, the most that its quota or its share of the cluster allows; try again when some \
                 have ended"
            ),
        }
    }
}
