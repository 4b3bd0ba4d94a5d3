//! Eras: the recovery epochs of the Raft log.
//!
//! A catalogue that has lost its quorum or all of its replicas continues from one replica or from
//! an export. That begins a new era and abandons any later entries on other replicas. Replicas of
//! different eras exchange no votes, entries or read indexes. A replica that learns of a later era
//! stops, since an operator has decided to continue without it.
//!
//! The era is the upper 32 bits of the Raft term. It is therefore stored with every vote, and a
//! term of an old era never wins.

use farshore_proto::status::ApiError;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;

/// The era that a term belongs to. Clusters begin in era 0.
pub fn era_of(term: u64) -> u32 {
    (term >> 32) as u32
}

/// The first term of an era.
pub(crate) fn first_term(era: u32) -> u64 {
    u64::from(era) << 32 | 1
}

/// The era after `highest_seen`. It is at least the current Unix time in seconds, so that two
/// independent recoveries choose different eras.
pub(crate) fn next_era(highest_seen: u32, now_ms: u64) -> u32 {
    let seconds = u32::try_from(now_ms / 1_000).unwrap_or(u32::MAX);
    seconds.max(highest_seen.saturating_add(1))
}

/// Whether the recovery that began this era is less than `span_ms` ago. Era 0 began without a
/// recovery.
pub(crate) fn is_recent(era: u32, now_ms: u64, span_ms: u64) -> bool {
    era > 0 && now_ms < (u64::from(era) * 1_000).saturating_add(span_ms)
}

/// Signals that a recovery has superseded this replica's era. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Superseded(Arc<watch::Sender<Option<u32>>>);

impl Superseded {
    /// Records that this replica, in era `own`, has seen era `other`.
    pub(crate) fn observe(&self, own: u32, other: u32) {
        if other > own {
            self.0.send_if_modified(|known| known.replace(other) != Some(other));
        }
    }
    /// Like [`Self::observe`], for the error returned by a call.
    pub(crate) fn observe_status(&self, own: u32, status: &Status) {
        if let ApiError::LeftBehind(era) = ApiError::from_status(status.clone()) {
            self.observe(own, era);
        }
    }
    /// Waits until this replica's era is superseded, and returns a message for the operator.
    /// Cancel-safe.
    pub(crate) async fn wait(&self) -> String {
        let mut seen = self.0.subscribe();
        let era = seen.wait_for(Option::is_some).await.ok().and_then(|era| *era);
        let Some(era) = era else { return std::future::pending().await };
        format!(
            "the catalogue was recovered without this node's replica and is in era {era}; run \
             `farshore node rejoin` to discard the replica and keep the shards \
             (docs/cluster/lost-quorum.md)"
        )
    }
}

/// Checks that a replica in era `own` may accept a message from era `theirs`. `None` always passes:
/// it stands for a replica without a log, or a release that predates eras.
pub(crate) fn check(own: Option<u32>, theirs: Option<u32>, superseded: &Superseded) -> Result<(), ApiError> {
    let (Some(own), Some(theirs)) = (own, theirs) else { return Ok(()) };
    superseded.observe(own, theirs);
    match own.cmp(&theirs) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(ApiError::LeftBehind(own)),
        std::cmp::Ordering::Less => {
            Err(ApiError::Invalid(format!("this node's replica is still in the superseded era {own}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_term_of_a_later_era_is_greater() {
        assert_eq!((era_of(u64::from(u32::MAX)), era_of(first_term(7))), (0, 7));
        assert!(first_term(8) > first_term(7) + u64::from(u32::MAX - 1));
        assert_eq!(next_era(0, 1_700_000_000_123), 1_700_000_000);
        assert_eq!(next_era(1_800_000_000, 1_700_000_000_123), 1_800_000_001, "a clock that runs behind");
        assert!(is_recent(1_700_000_000, 1_700_000_009_999, 10_000));
        assert!(!is_recent(1_700_000_000, 1_700_000_010_000, 10_000) && !is_recent(0, 5, 10_000));
    }

    #[tokio::test(start_paused = true)]
    async fn replicas_of_different_eras_reject_each_other_and_the_older_stops() {
        let superseded = Superseded::default();
        assert!(check(Some(3), Some(3), &superseded).is_ok());
        assert!(check(Some(3), None, &superseded).is_ok() && check(None, Some(9), &superseded).is_ok());
        assert_eq!(check(Some(3), Some(2), &superseded), Err(ApiError::LeftBehind(3)));
        let waiting = tokio::time::timeout(std::time::Duration::from_millis(10), superseded.wait());
        assert!(waiting.await.is_err(), "not yet");
        assert!(matches!(check(Some(3), Some(4), &superseded), Err(ApiError::Invalid(_))));
        assert!(superseded.wait().await.contains("era 4"));
        let own = Superseded::default();
        let status = Status::from(ApiError::LeftBehind(5));
        own.observe_status(4, &status);
        assert!(own.wait().await.contains("era 5"));
    }
}
