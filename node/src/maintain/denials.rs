//! Rate limits the recording of denied client calls. Each denial goes to the log or the audit chain
//! until the client reaches a limit, because any client can provoke denials and fill both.

use farshore_core::limits::{CLIENTS_MAX, REFUSALS_MS, REFUSALS_RECORDED_MAX};
use farshore_core::topology::Name;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Counts the denied calls of each client in the current window.
#[derive(Default)]
pub struct Refused(Mutex<BTreeMap<Name, Lately>>);

#[derive(Clone, Copy)]
struct Lately {
    since: Instant,
    count: u32,
}

impl Refused {
    /// Counts a denial, and logs it unless the client has reached the limit.
    pub fn note(&self, client: &Name, why: &dyn std::fmt::Display) {
        let now = Instant::now();
        let mut all = self.0.lock().expect("no holder of this lock panics");
        all.retain(|_, lately| lately.is_recent(now));
        // The CA can issue any number of certificates, so the table is bounded. Each denial of a
        // client that does not fit is logged like a first one.
        let known = all.contains_key(client) || all.len() < CLIENTS_MAX;
        let count = match known {
            true => {
                let lately = all.entry(client.clone()).or_insert(Lately { since: now, count: 0 });
                lately.count = lately.count.saturating_add(1);
                lately.count
            }
            false => 1,
        };
        drop(all);
        match count {
            1..REFUSALS_RECORDED_MAX => tracing::warn!(%client, %why, "call refused"),
            REFUSALS_RECORDED_MAX => {
                tracing::warn!(%client, %why, count, "calls refused; more of this client are not told for a while");
            }
            _ => {}
        }
    }

    /// Whether the client has reached the limit, so that its denials are no longer recorded.
    pub fn is_tedious(&self, client: &Name) -> bool {
        let all = self.0.lock().expect("no holder of this lock panics");
        let now = Instant::now();
        all.get(client).is_some_and(|lately| lately.is_recent(now) && lately.count >= REFUSALS_RECORDED_MAX)
    }
}

impl Lately {
    fn is_recent(&self, now: Instant) -> bool {
        now.duration_since(self.since) < Duration::from_millis(REFUSALS_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_is_refused_again_and_again_is_told_of_no_more_for_a_while() {
        let (refused, bad, other) = (Refused::default(), "bad".parse().unwrap(), "other".parse().unwrap());
        for _ in 0..REFUSALS_RECORDED_MAX {
            assert!(!refused.is_tedious(&bad));
            refused.note(&bad, &"no");
        }
        assert!(refused.is_tedious(&bad) && !refused.is_tedious(&other));
        tokio::time::advance(Duration::from_millis(REFUSALS_MS)).await;
        assert!(!refused.is_tedious(&bad));
    }
}
