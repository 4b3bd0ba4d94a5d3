//! The audit records of operations. They share one chain with [`super::AuditRecord`] and have its
//! layout, so a release that cannot show them still verifies them as links.

use super::audit::{AUDIT_VERSION, ActOutcome, Actor, AuditHead, encode, hash_of};
use super::command::{Command, Revision};
use crate::id::AuditHash;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stands where an [`super::Act`] has its variant number, and is none of those.
const EVENT_TAG: u8 = 127;

/// An audit event that describes itself, so that a client can show those of later releases.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    tag: u8,
    /// The event's name in tables and JSON.
    pub name: String,
    /// Its parameters by name.
    pub details: BTreeMap<String, String>,
}

impl Event {
    pub(super) fn new(name: &str) -> Self {
        Event { tag: EVENT_TAG, name: name.into(), details: BTreeMap::new() }
    }

    pub(super) fn with(mut self, key: &str, value: &impl ToString) -> Self {
        self.details.insert(key.into(), value.to_string());
        self
    }
}

/// An [`Event`] with its links in the hash chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EventRecord {
    /// Number of the record.
    pub seq: u64,
    /// Catalogue time, Unix milliseconds.
    pub time_ms: u64,
    /// Log index of the operation.
    pub index: u64,
    /// The caller.
    pub actor: Actor,
    /// The requested operation.
    pub event: Event,
    /// Its result.
    pub outcome: ActOutcome,
    /// Hash of the record before.
    pub previous: AuditHash,
    /// Hash of this one.
    pub hash: AuditHash,
}

impl EventRecord {
    /// Creates the record that follows `head`.
    pub fn behind(
        head: AuditHead,
        time_ms: u64,
        index: u64,
        actor: Actor,
        event: Event,
        outcome: ActOutcome,
    ) -> Self {
        let seq = head.seq + 1;
        let previous = head.hash;
        let hash = hash_of(previous, &encode(&(seq, time_ms, index, &actor, &event, &outcome)));
        EventRecord { seq, time_ms, index, actor, event, outcome, previous, hash }
    }

    /// Reads a stored record: version byte, then postcard. `None` if it is of another kind.
    pub fn open(stored: &[u8]) -> Option<Self> {
        let payload = stored.strip_prefix(&[AUDIT_VERSION])?;
        let record: Self = postcard::from_bytes(payload).ok()?;
        (record.event.tag == EVENT_TAG && encode(&record) == payload).then_some(record)
    }
}

impl Command {
    /// Its audit event, if it has one that is no [`Act`](super::Act). The text is replicated state, so it must never change.
    pub fn event(&self) -> Option<Event> {
        Some(match self {
            Command::CorrectTime { to_ms } => Event::new("correct-time").with("to_ms", to_ms),
            Command::ConfirmTime { now_ms } => Event::new("confirm-time").with("now_ms", now_ms),
            Command::UseDefaultPolicy { repo, .. } => Event::new("use-default-policy").with("repo", repo),
            Command::AdaptPolicy { repo, policy, scheme, .. } => {
                Event::new("adapt-policy").with("repo", repo).with("survive", policy).with("scheme", scheme)
            }
            Command::CommitRevision { snapshot, revision, .. } => {
                let event = match revision {
                    Revision::Dated { date_ms, forget: None } => {
                        Event::new("date-snapshot").with("date_ms", date_ms)
                    }
                    Revision::Dated { date_ms, forget: Some(id) } => {
                        Event::new("replace-snapshot").with("date_ms", date_ms).with("original", id)
                    }
                    Revision::InPlace { .. } => Event::new("rebundle-snapshot"),
                };
                event.with("repo", &snapshot.repo).with("snapshot", &snapshot.id)
            }
            Command::ChangeMembers { versions, entries } => Event::new("change-members")
                .with("version", &versions.as_ref()?.1)
                .with("entries", &entries.len()),
            _ => return None,
        })
    }
}
