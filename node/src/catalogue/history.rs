//! Tells what belongs to this catalogue's history, and what another catalogue has beyond it.
//!
//! Log indexes cannot do that, because a rollback or a recovery reuses them. Random ids can: those
//! of sessions, snapshots and stripes, and the hashes of the audit chain.

use super::error::CatalogueError;
use super::read::Read;
use super::tables::*;
use super::view::View;
use crate::store::standing::ExtraSnapshot;
use farshore_core::catalogue::audit::{Act, ActOutcome, AuditEntry, AuditRecord, RepoAct};
use farshore_core::catalogue::{Actor, Command, Lock, SnapshotRecord};
use farshore_core::id::{SessionId, StripeId, hash_parts};
use farshore_core::limits::{PAGE_ROWS_MAX, SESSIONS_ENDED_MAX, SESSIONS_OPEN_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Something that a catalogue can claim as part of its history.
///
/// A claim is stored as an ended session with a derived id. Every release applies that, so claims
/// also work during an upgrade and in a catalogue that is recovered from old exports. Old claims
/// are forgotten with old sessions, so a node notes those that concern it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    /// A stripe that has no client session. The leader claims it before writing the first shard.
    Stripe(StripeId),
    /// The leader is still writing this stripe. Renewals count from 1.
    Renewal(StripeId, u32),
    /// The recovery that began this era missed nothing, or the operator gave up what it missed.
    Era(u32),
}

/// The first bytes of a claim's id.
const CLAIM_PREFIX: &[u8] = b"\xffclm";

impl Claim {
    fn id(self) -> SessionId {
        let hash = match self {
            Claim::Stripe(stripe) => hash_parts(&[b"farshore claimed stripe", stripe.as_bytes()]),
            Claim::Renewal(stripe, number) => {
                hash_parts(&[b"farshore renewed stripe", stripe.as_bytes(), &number.to_be_bytes()])
            }
            Claim::Era(era) => hash_parts(&[b"farshore claimed era", &era.to_be_bytes()]),
        };
        SessionId(std::array::from_fn(|at| CLAIM_PREFIX.get(at).copied().unwrap_or(hash[at])))
    }

    /// The command that records these claims.
    pub(crate) fn command(claims: impl IntoIterator<Item = Claim>) -> Command {
        Command::EndSessions { sessions: claims.into_iter().map(Claim::id).collect() }
    }

    /// Whether an ended session stands for a claim.
    pub(crate) fn is_id(session: &SessionId) -> bool {
        session.0.starts_with(CLAIM_PREFIX)
    }
}

/// What a catalogue has of a snapshot of another history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Copies {
    /// Whether a copy is complete.
    pub is_complete: bool,
    /// Whether the snapshot is unlocked, or a copy is locked as strictly.
    pub keeps_lock: bool,
}

impl Copies {
    /// Takes the size and the locks of each snapshot that began at the same time as the original.
    fn new(original: &ExtraSnapshot, copies: &[(u64, Vec<Lock>)], now_ms: u64) -> Self {
        let holding = original.locks.iter().filter(|lock| lock.holds(now_ms));
        let strictest = holding.max_by_key(|lock| (lock.mode, lock.until_ms));
        let is_kept = |lock: &Lock| copies.iter().flat_map(|(_, locks)| locks).any(|own| own.covers(lock));
        Copies {
            is_complete: copies.iter().any(|(bytes, _)| *bytes == original.bytes),
            keeps_lock: strictest.is_none_or(is_kept),
        }
    }
}

/// What one catalogue has, and another has never had.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extra {
    /// Finished snapshots, oldest first.
    pub snapshots: Vec<ExtraSnapshot>,
    /// Number of audited changes by clients, such as locks and new keys.
    pub changes: u64,
    /// Whether there is any trace of activity, even of mere maintenance.
    pub activity: bool,
}

impl Extra {
    /// Whether a client was promised any of it.
    pub(crate) fn has_acknowledged(&self) -> bool {
        !self.snapshots.is_empty() || self.changes > 0
    }
}

impl View {
    pub(crate) fn has_claimed(&self, claim: Claim) -> Result<bool, CatalogueError> {
        self.has_ended(claim.id())
    }

    /// How often the claim of a stripe was renewed.
    pub(crate) fn renewals(&self, stripe: StripeId) -> Result<u32, CatalogueError> {
        let mut count = 0;
        while self.has_claimed(Claim::Renewal(stripe, count + 1))? {
            count += 1;
        }
        Ok(count)
    }

    /// Whether this catalogue remembers ending the session.
    pub(crate) fn has_ended(&self, session: SessionId) -> Result<bool, CatalogueError> {
        self.has::<Ended>(&session)
    }

    /// The stripes of the recorded exports.
    pub(crate) fn exported_stripes(&self) -> Result<BTreeSet<StripeId>, CatalogueError> {
        Ok(self.exports()?.iter().flat_map(|export| &export.parts).map(|part| part.stripe()).collect())
    }

    /// What this catalogue has beyond the history of `other`. Nothing, if it is an earlier state of it.
    pub(crate) fn beyond(&self, other: &View) -> Result<Extra, CatalogueError> {
        let shared = self.shared_audit_records(other)?;
        let activity = self.has_activity_beyond(other)?;
        let mut changes = 0;
        self.visit_changes(shared, |entry| changes += u64::from(matches!(entry.actor, Actor::Client(_))))?;

        // An audit record names only the first few snapshots of a long list.
        let mut removed = BTreeSet::new();
        let mut unnamed = 0;
        other.visit_changes(shared, |entry| {
            if let Act::ChangeRepository { act: RepoAct::Forget { snapshots, .. }, .. } = entry.act {
                unnamed += (snapshots.count as usize).saturating_sub(snapshots.first.len());
                removed.extend(snapshots.first);
            }
        })?;
        let mut snapshots = self.snapshots_absent_from(other)?;
        snapshots.retain(|snapshot| !removed.contains(&snapshot.id));
        if !activity && snapshots.len() <= unnamed {
            snapshots.clear();
        }
        snapshots.sort_by_key(|snapshot| (snapshot.committed_ms, snapshot.id));
        Ok(Extra { activity: activity || !snapshots.is_empty(), snapshots, changes })
    }

    /// Whether this catalogue has an audit record or a session that `other` has never had.
    pub(crate) fn has_activity_beyond(&self, other: &View) -> Result<bool, CatalogueError> {
        Ok(self.audit_head()?.seq > self.shared_audit_records(other)? || self.has_sessions_beyond(other)?)
    }

    /// The length of the common prefix of two audit chains.
    fn shared_audit_records(&self, other: &View) -> Result<u64, CatalogueError> {
        let mut low = 0;
        let mut high = self.audit_head()?.seq.min(other.audit_head()?.seq);
        while low < high {
            let middle = (low + high).div_ceil(2);
            if self.audit(middle, 1)? == other.audit(middle, 1)? {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Ok(low)
    }

    /// Visits the audit entries after number `after` whose command took effect.
    fn visit_changes(&self, mut after: u64, mut visit: impl FnMut(AuditEntry)) -> Result<(), CatalogueError> {
        loop {
            let page = self.audit(after + 1, PAGE_ROWS_MAX)?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = *last;
            page.iter()
                .filter_map(|(seq, stored)| Some(AuditRecord::open(*seq, stored).ok()?.entry))
                .filter(|entry| matches!(entry.outcome, ActOutcome::Done | ActOutcome::Changed { .. }))
                .for_each(&mut visit);
        }
    }

    /// Whether this catalogue knows a session or claim that `other` would still remember, and does not.
    fn has_sessions_beyond(&self, other: &View) -> Result<bool, CatalogueError> {
        let ended = self.scan::<Ended>(&Span::all(), SESSIONS_ENDED_MAX as usize)?;
        let open = self.scan::<Sessions>(&Span::all(), SESSIONS_OPEN_MAX as usize)?;
        for (id, index) in ended.into_iter().chain(open.into_iter().map(|(id, open)| (id, open.opened))) {
            if index > other.state.ended_forgotten && !other.has_ended(id)? && !other.has::<Sessions>(&id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Looks for copies of each of these snapshots. A node cannot read a snapshot, so it goes by the labels.
    pub(crate) fn copies_of(&self, originals: &[ExtraSnapshot]) -> Result<Vec<Copies>, CatalogueError> {
        let mut candidates =
            BTreeMap::from_iter(originals.iter().map(|original| (original.time_ms, Vec::new())));
        let mut span = Span::all();
        while let Some((key, snapshot)) = self.scan::<Snapshots>(&span, 1)?.pop() {
            span = span.beyond(&key);
            if snapshot.label.is_backup()
                && let Some(found) = candidates.get_mut(&snapshot.label.time_ms)
            {
                found.push((snapshot.label.bytes, self.locks(&snapshot)?));
            }
        }
        let now_ms = self.witnessed_ms()?;
        Ok(originals.iter().map(|one| Copies::new(one, &candidates[&one.time_ms], now_ms)).collect())
    }

    /// A snapshot's own lock and that of its repository.
    fn locks(&self, snapshot: &SnapshotRecord) -> Result<Vec<Lock>, CatalogueError> {
        let of_repository = self.settings(snapshot.repo)?.lock.map(|lock| lock.of(snapshot.committed_ms));
        Ok(self.marks(snapshot.repo, snapshot.id)?.lock.into_iter().chain(of_repository).collect())
    }

    fn snapshots_absent_from(&self, other: &View) -> Result<Vec<ExtraSnapshot>, CatalogueError> {
        let mut absent = Vec::new();
        let mut span = Span::all();
        while let Some((key, snapshot)) = self.scan::<Snapshots>(&span, 1)?.pop() {
            span = span.beyond(&key);
            if snapshot.label.is_backup() && !other.has::<Snapshots>(&key)? && !other.has::<Trash>(&key)? {
                let repo =
                    self.repo(snapshot.repo)?.ok_or(CatalogueError::Torn("a snapshot has no repository"))?;
                absent.push(ExtraSnapshot {
                    committed_ms: snapshot.committed_ms,
                    id: snapshot.id,
                    repo: repo.name,
                    time_ms: snapshot.label.time_ms,
                    bytes: snapshot.label.bytes,
                    locks: self.locks(&snapshot)?,
                });
            }
        }
        Ok(absent)
    }
}
