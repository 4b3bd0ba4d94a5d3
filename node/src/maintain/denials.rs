//! Refused calls of clients. Each is told in the log or the audit chain, until a client has been refused so often that more
//! would only fill them: anyone can make us refuse.

use farshore_core::limits::{CLIENTS_MAX, REFUSALS_MS, REFUSALS_RECORDED_MAX};
use farshore_core::topology::Name;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Refusals of each client within the last span.
#[derive(Default)]
pub struct Refused(Mutex<BTreeMap<Name, Lately>>);

#[derive(Clone, Copy)]
struct Lately {
    since: Instant,
    count: u32,
}

impl Refused {
    /// Notes one more and tells it in the log, if that is worth it.
    pub fn note(&self, client: &Name, why: &dyn std::fmt::Display) {
        let now = Instant::now();
        let mut all = self.0.lock().expect("no holder of this lock panics");
        all.retain(|_, lately| lately.is_recent(now));
        // Certificates without end are their authority's doing; who is beyond the bound is told as if it were the first time.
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

    /// Whether a client was refused so often lately that nothing more is recorded of it.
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
