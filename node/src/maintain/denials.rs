//! Rate limits the recording of denied client calls. Each denial goes to the log or the audit chain
//! until the client reaches a limit, because any client can provoke denials and fill both.

use farshore_core::limits::{CLIENTS_MAX, DENIALS_RECORDED_MAX, DENIALS_WINDOW_MS};
use farshore_core::topology::Name;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Counts the denied calls of each client in the current window.
#[derive(Default)]
pub struct Denials(Mutex<BTreeMap<Name, Window>>);

#[derive(Clone, Copy)]
struct Window {
    since: Instant,
    count: u32,
}

impl Denials {
    /// Counts a denial, and logs it unless the client has reached the limit.
    pub(crate) fn note(&self, client: &Name, why: &dyn std::fmt::Display) {
        let now = Instant::now();
        let mut all = self.0.lock().expect("lock poisoned");
        all.retain(|_, window| window.is_recent(now));
        // The CA can issue any number of certificates, so the table is bounded. Each denial of a
        // client that does not fit is logged like a first one.
        let known = all.contains_key(client) || all.len() < CLIENTS_MAX;
        let count = if known {
            let window = all.entry(client.clone()).or_insert(Window { since: now, count: 0 });
            window.count = window.count.saturating_add(1);
            window.count
        } else {
            1
        };
        drop(all);
        match count {
            1..DENIALS_RECORDED_MAX => tracing::warn!(%client, %why, "call refused"),
            DENIALS_RECORDED_MAX => {
                tracing::warn!(%client, %why, count, "calls refused; further refusals of this client are not logged for a while");
            }
            _ => {}
        }
    }

    /// Whether the client has reached the limit, so that its denials are no longer recorded.
    pub(crate) fn is_rate_limited(&self, client: &Name) -> bool {
        let all = self.0.lock().expect("lock poisoned");
        let now = Instant::now();
        all.get(client).is_some_and(|window| window.is_recent(now) && window.count >= DENIALS_RECORDED_MAX)
    }
}

impl Window {
    fn is_recent(&self, now: Instant) -> bool {
        now.duration_since(self.since) < Duration::from_millis(DENIALS_WINDOW_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_denials_are_rate_limited_for_a_while() {
        let denials = Denials::default();
        let bad = "bad".parse().unwrap();
        let other = "other".parse().unwrap();
        for _ in 0..DENIALS_RECORDED_MAX {
            assert!(!denials.is_rate_limited(&bad));
            denials.note(&bad, &"no");
        }
        assert!(denials.is_rate_limited(&bad) && !denials.is_rate_limited(&other));
        tokio::time::advance(Duration::from_millis(DENIALS_WINDOW_MS)).await;
        assert!(!denials.is_rate_limited(&bad));
    }
}
