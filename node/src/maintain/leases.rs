//! Session leases, kept by the leader on its monotonic clock. When a lease expires, the leader
//! proposes a command that ends the session. Nothing else expires a session, so a slow clock or a
//! new leader can only extend it.
//!
//! The command may wait in the log for a quorum while the session still appears open. Expiry is
//! therefore final within a term: an expired lease is not renewed. A later term starts after every
//! such command that is still in the log.

use crate::maintain::context::NodeContext;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Command;
use farshore_core::catalogue::record::STREAM_SESSION_PREFIX;
use farshore_core::id::SessionId;
use farshore_core::limits::{LINE_OUTAGE_MS, PAGE_ROWS_MAX};
use farshore_core::mutant::{Mutant, mutant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum age of a session, even if it is renewed. A hung client keeps renewing, and its session
/// blocks garbage collection in the repository. A long first backup that hits this limit resumes
/// from its checkpoint.
const OPEN_MAX: Duration = Duration::from_secs(14 * 86_400);

/// The leader's table of lease expiry times. Clones share the table.
#[derive(Clone)]
pub struct Leases {
    lease: Duration,
    table: Arc<Mutex<Table>>,
}

/// The leases of one term.
#[derive(Default)]
struct Table {
    /// The term in which this node leads, if it does.
    term: Option<u64>,
    until: BTreeMap<SessionId, Instant>,
    /// When each session was first seen.
    since: BTreeMap<SessionId, Instant>,
    /// Expired sessions, for which an `EndSessions` command may be in the log.
    ending: BTreeSet<SessionId>,
}

impl Leases {
    /// Creates an empty table that grants leases of the given length.
    pub(crate) fn new(lease: Duration) -> Self {
        Leases { lease, table: Arc::default() }
    }

    /// Grants a session a full lease. The caller has confirmed, as leader of `term`, that the
    /// session is open. Returns false if the lease has expired or the table belongs to another
    /// term.
    #[must_use]
    pub(crate) fn renew(&self, term: u64, session: SessionId, now: Instant) -> bool {
        let mut table = self.table();
        let ending = table.ending.contains(&session) && !mutant(Mutant::RenewEnding);
        if table.term != Some(term) || ending {
            return false;
        }
        table.until.insert(session, now + self.lease_of(session));
        true
    }

    /// Reconciles the table with the open sessions and returns those that have expired. An unknown
    /// session gets a full lease: it was opened just now, or under an earlier leader.
    fn step(&self, open: &[SessionId], now: Instant) -> Vec<SessionId> {
        let mut table = self.table();
        let former = std::mem::take(&mut table.until);
        table.until =
            open.iter().map(|s| (*s, former.get(s).copied().unwrap_or(now + self.lease_of(*s)))).collect();
        let seen = std::mem::take(&mut table.since);
        table.since = open.iter().map(|s| (*s, seen.get(s).copied().unwrap_or(now))).collect();
        let hangs = |s: &SessionId| table.since.get(s).is_some_and(|at| now.duration_since(*at) >= OPEN_MAX);
        let ending =
            table.until.iter().filter(|(s, end)| **end <= now || hangs(s)).map(|(s, _)| *s).collect();
        table.ending = ending;
        table.ending.iter().copied().collect()
    }

    /// Sets the term in which this node leads, if any. A change of term clears the table: a leader
    /// must not end a session based on what it saw in an earlier term.
    fn lead(&self, term: Option<u64>) {
        let mut table = self.table();
        if table.term != term {
            *table = Table { term, ..Table::default() };
        }
    }

    /// The session of a stream outlasts every outage that its client waits for.
    fn lease_of(&self, session: SessionId) -> Duration {
        let is_stream = session.0.starts_with(STREAM_SESSION_PREFIX);
        self.lease + Duration::from_millis(if is_stream { LINE_OUTAGE_MS } else { 0 })
    }

    fn table(&self) -> std::sync::MutexGuard<'_, Table> {
        self.table.lock().expect("lock poisoned")
    }
}

/// The leader's worker that ends sessions whose lease has expired.
pub(crate) struct LeaseWorker {
    ctx: Arc<NodeContext>,
    leases: Leases,
}

impl LeaseWorker {
    pub(crate) fn new(ctx: Arc<NodeContext>, leases: Leases) -> Self {
        LeaseWorker { ctx, leases }
    }

    fn open_sessions(&self) -> Result<Vec<SessionId>, WorkFailed> {
        let view = self.ctx.view()?;
        let mut open = Vec::new();
        let mut after = None;
        loop {
            let page = view.sessions(after, PAGE_ROWS_MAX)?;
            open.extend(page.rows.iter().map(|s| s.id));
            match page.next {
                Some(next) => after = Some(next),
                None => return Ok(open),
            }
        }
    }
}

#[async_trait]
impl Worker for LeaseWorker {
    fn name(&self) -> &'static str {
        "lease"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let term = self.ctx.leading();
        self.leases.lead(term);
        if term.is_none() {
            return Ok(Pace::Idle);
        }
        let mut sessions = self.leases.step(&self.open_sessions()?, Instant::now());
        sessions.truncate(PAGE_ROWS_MAX);
        if sessions.is_empty() {
            return Ok(Pace::Idle);
        }
        tracing::info!(?sessions, "session leases expired");
        // Never forwarded to a new leader, which may have renewed these leases.
        self.ctx.propose_leading(Command::EndSessions { sessions }).await?;
        Ok(Pace::Busy)
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.heartbeat).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_of_a_stream_outlasts_an_outage() {
        let leases = Leases::new(Duration::from_secs(120));
        let stream = SessionId(STREAM_SESSION_PREFIX.repeat(4).try_into().unwrap());
        let start = Instant::now();
        let expired = [0, 719, 720].map(|at| leases.step(&[stream], start + Duration::from_secs(at)).len());
        assert_eq!(expired, [0, 0, 1]);
    }

    #[test]
    fn a_session_that_hangs_ends_although_it_is_renewed() {
        let leases = Leases::new(Duration::from_secs(120));
        let session = SessionId([1; 16]);
        let start = Instant::now();
        leases.lead(Some(1));
        assert!(leases.step(&[session], start).is_empty());
        let later = start + OPEN_MAX;
        assert!(leases.renew(1, session, later));
        assert_eq!(leases.step(&[session], later), [session]);
        assert!(!leases.renew(1, session, later), "its end waits in the log");
    }

    #[test]
    fn a_lease_runs_out_only_without_renewal_and_a_new_leader_grants_it_afresh() {
        let lease = Duration::from_secs(120);
        let leases = Leases::new(lease);
        let [a, b] = [1, 2].map(|n| SessionId([n; 16]));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        leases.lead(Some(1));
        assert!(leases.step(&[a, b], start).is_empty());
        assert!(leases.renew(1, a, at(100)));
        assert_eq!(leases.step(&[a, b], at(120)), [b]);
        assert_eq!(leases.step(&[a, b], at(121)), [b], "until the command is applied it stays due");
        assert!(leases.step(&[a], at(122)).is_empty(), "an ended session is forgotten");
        leases.lead(Some(1));
        assert_eq!(leases.step(&[a], at(220)), [a], "the same term remembers");
        leases.lead(Some(3));
        assert!(leases.step(&[a], at(500)).is_empty());
        assert_eq!(leases.step(&[a], at(620)), [a]);
    }

    /// A partitioned leader may have the end of a session in its log. When the quorum returns, it
    /// must not acknowledge a renewal moments before that entry is applied.
    #[test]
    fn a_session_whose_end_is_under_way_is_not_renewed() {
        let leases = Leases::new(Duration::from_secs(120));
        let session = SessionId([1; 16]);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        leases.lead(Some(1));
        assert!(leases.step(&[session], start).is_empty());
        assert_eq!(leases.step(&[session], at(120)), [session]);
        assert!(!leases.renew(1, session, at(121)), "its end waits in the log");
        assert_eq!(leases.step(&[session], at(122)), [session]);
        assert!(leases.step(&[], at(123)).is_empty());
        assert!(leases.step(&[session], at(124)).is_empty());
        assert!(leases.renew(1, session, at(125)), "reopened");
    }

    #[test]
    fn a_renewal_counts_only_in_the_term_it_was_confirmed_in() {
        let leases = Leases::new(Duration::from_secs(120));
        let session = SessionId([1; 16]);
        let now = Instant::now();
        assert!(
            !leases.renew(1, session, now),
            "this node leads no longer, or does not know yet that it does"
        );
        leases.lead(Some(3));
        assert!(!leases.renew(1, session, now));
        assert!(leases.renew(3, session, now));
        leases.lead(None);
        assert!(!leases.renew(3, session, now));
    }
}
