//! The JSON form of audit records.

use farshore_core::catalogue::{Act, ActOutcome, Actor, AuditRecord, EventRecord, RepoAct, SomeSnapshots};
use farshore_core::topology::{Change, Name};
use farshore_core::units::rfc3339;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The output of `farshore cluster audit --json`: one line for each record, the oldest first. With
/// `--verify`, one line with the head of the chain.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub(super) enum Output {
    /// One record of the audit log.
    AuditRecord(Box<Record>),
    /// The chain is intact.
    AuditVerified {
        /// Number of records verified.
        records: u64,
        /// The last record as SEQ:HASH. Keep it elsewhere, to pass to `--head` later.
        head: String,
        /// The value of `--head`; null without it.
        noted: Option<String>,
    },
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Record {
    /// Sequence number of the record.
    seq: u64,
    /// Catalogue time, RFC 3339 in UTC.
    time: String,
    /// Index of the Raft log entry that caused the record.
    log_index: u64,
    /// Who performed the action.
    actor: Principal,
    /// The kind of action, such as `forget`.
    act: String,
    /// The parameters of the action.
    details: Details,
    /// The result of the action.
    outcome: Outcome,
    /// Hash of the previous record.
    previous: String,
    /// Hash of this record.
    hash: String,
}

impl Output {
    pub(crate) fn event(record: &EventRecord) -> Self {
        Output::AuditRecord(Box::new(Record {
            seq: record.seq,
            time: rfc3339(record.time_ms),
            log_index: record.index,
            actor: Principal::new(&record.actor),
            act: record.event.name.clone(),
            details: Details::Event { parameters: record.event.details.clone() },
            outcome: Outcome::new(&record.outcome),
            previous: record.previous.to_string(),
            hash: record.hash.to_string(),
        }))
    }

    pub(crate) fn record(record: &AuditRecord) -> Self {
        let entry = &record.entry;
        Output::AuditRecord(Box::new(Record {
            seq: entry.seq,
            time: rfc3339(entry.time_ms),
            log_index: entry.index,
            actor: Principal::new(&entry.actor),
            act: entry.act.as_str().into(),
            details: Details::new(&entry.act),
            outcome: Outcome::new(&entry.outcome),
            previous: record.previous.to_string(),
            hash: record.hash.to_string(),
        }))
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Principal {
    Node {
        /// Node id, in hexadecimal.
        node: String,
    },
    Client {
        /// The name in the client's certificate.
        client: String,
    },
}

impl Principal {
    fn new(actor: &Actor) -> Self {
        match actor {
            Actor::Node(id) => Principal::Node { node: id.to_string() },
            Actor::Client(name) => Principal::Client { client: name.to_string() },
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(tag = "result", rename_all = "kebab-case")]
enum Outcome {
    /// The action succeeded.
    Done,
    /// The action succeeded, and changed some snapshots.
    Changed {
        /// Number of snapshots changed.
        count: u32,
    },
    /// Refused, because a snapshot is locked.
    Locked {
        /// Id of the locked snapshot.
        snapshot: String,
        /// The lock's mode: `governance` or `compliance`.
        mode: &'static str,
        /// Catalogue time at which the lock ends, RFC 3339 in UTC.
        until: String,
    },
    /// Refused, because a lock cannot be shortened.
    LockKept {
        /// The lock's mode: `governance` or `compliance`.
        mode: &'static str,
    },
    /// Refused, because the client lacks the required role.
    NotGranted,
}

impl Outcome {
    fn new(outcome: &ActOutcome) -> Self {
        match outcome {
            ActOutcome::Done => Outcome::Done,
            ActOutcome::Changed { count } => Outcome::Changed { count: *count },
            ActOutcome::Locked { snapshot, mode, until_ms } => Outcome::Locked {
                snapshot: snapshot.to_string(),
                mode: mode.as_str(),
                until: rfc3339(*until_ms),
            },
            ActOutcome::LockKept { mode } => Outcome::LockKept { mode: mode.as_str() },
            ActOutcome::NotGranted => Outcome::NotGranted,
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Details {
    /// The feature level was raised.
    RaiseLevel {
        /// The previous level.
        from: u32,
        /// The new level.
        to: u32,
    },
    /// A repository was created.
    CreateRepository {
        /// Repository id, in hexadecimal.
        repo: String,
        /// The repository's name.
        name: String,
    },
    /// A node joined, or its settings changed.
    PlaceNode {
        /// Node id, in hexadecimal.
        node: String,
        /// The node's name.
        name: String,
        /// The node's region, as PROVIDER/REGION.
        region: String,
        /// The zone within the region; null if none is configured.
        zone: Option<String>,
        /// Configured capacity, in bytes.
        capacity: u64,
    },
    /// A node's state changed.
    SetNodeState {
        /// Node id, in hexadecimal.
        node: String,
        /// The previous state.
        from: &'static str,
        /// The new state.
        to: &'static str,
    },
    /// Topology changes were staged or applied.
    Topology {
        /// The topology epoch.
        epoch: u64,
        /// The changes.
        changes: Vec<NodeChange>,
    },
    /// A repository or its snapshots changed.
    ChangeRepository {
        /// Repository id, in hexadecimal.
        repo: String,
        /// The repository's name.
        name: String,
        /// The change.
        change: RepositoryChange,
    },
    /// A disaster recovery started a new era.
    BeginEra {
        /// Number of the era.
        era: u32,
        /// Id of the node from whose replica the era started.
        node: String,
    },
    /// A region migration started.
    Migrate {
        /// The topology epoch.
        epoch: u64,
        /// The region being drained.
        from: String,
        /// The region that receives the shards.
        to: String,
        /// Whether client writes are refused during the migration.
        cold: bool,
    },
    /// A region migration ended.
    EndMigration {
        /// The topology epoch.
        epoch: u64,
        /// The region that was being drained.
        from: String,
        /// Whether the migration was cancelled, so that its nodes stay.
        keep: bool,
    },
    /// The scrub or budget settings changed.
    SetMaintenance {
        /// Whether the background scrub is paused.
        scrub_paused: bool,
        /// Number of links with a limit or a price.
        links: u32,
    },
    /// A role was granted.
    Grant {
        /// The name in the client's certificate.
        client: String,
        /// Name of the repository; null for the whole cluster.
        repo: Option<String>,
        /// The granted role.
        role: &'static str,
    },
    /// Roles were revoked.
    Revoke {
        /// The name in the client's certificate.
        client: String,
        /// Name of the repository; null for all of the client's roles.
        repo: Option<String>,
    },
    /// An action of feature level 10 or later, such as `confirm-time`.
    Event {
        /// Its parameters by name.
        parameters: BTreeMap<String, String>,
    },
}

impl Details {
    fn new(act: &Act) -> Self {
        let optional = |name: &Option<Name>| name.as_ref().map(Name::to_string);
        match act {
            &Act::RaiseLevel { from, to } => Details::RaiseLevel { from, to },
            Act::CreateRepository { repo, name } => {
                Details::CreateRepository { repo: repo.to_string(), name: name.to_string() }
            }
            Act::PlaceNode { node, name, region, zone, capacity } => Details::PlaceNode {
                node: node.to_string(),
                name: name.to_string(),
                region: region.to_string(),
                zone: optional(zone),
                capacity: *capacity,
            },
            Act::SetNodeState { node, from, to } => {
                Details::SetNodeState { node: node.to_string(), from: from.as_str(), to: to.as_str() }
            }
            Act::StageTopology { epoch, changes } | Act::ChangeTopology { epoch, changes } => {
                Details::Topology { epoch: *epoch, changes: changes.iter().map(NodeChange::new).collect() }
            }
            Act::ChangeRepository { repo, name, act } => Details::ChangeRepository {
                repo: repo.to_string(),
                name: name.to_string(),
                change: RepositoryChange::new(act),
            },
            Act::BeginEra { era, node } => Details::BeginEra { era: *era, node: node.to_string() },
            Act::Migrate { epoch, from, to, cold } => {
                Details::Migrate { epoch: *epoch, from: from.to_string(), to: to.to_string(), cold: *cold }
            }
            Act::EndMigration { epoch, from, keep } => {
                Details::EndMigration { epoch: *epoch, from: from.to_string(), keep: *keep }
            }
            &Act::SetUpkeep { scrub_paused, links } => Details::SetMaintenance { scrub_paused, links },
            Act::Grant { client, repo, role } => {
                Details::Grant { client: client.to_string(), repo: optional(repo), role: role.as_str() }
            }
            Act::Revoke { client, repo } => {
                Details::Revoke { client: client.to_string(), repo: optional(repo) }
            }
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct NodeChange {
    /// The kind of change.
    #[schemars(extend("enum" = ["drain", "keep", "remove"]))]
    change: &'static str,
    /// Node id, in hexadecimal.
    node: String,
}

impl NodeChange {
    fn new(change: &Change) -> Self {
        NodeChange { change: change.as_str(), node: change.node().to_string() }
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum RepositoryChange {
    /// Snapshots were moved to the trash.
    Forget {
        /// The snapshots.
        snapshots: Snapshots,
        /// Whether governance locks were bypassed.
        bypass: bool,
    },
    /// Snapshots were taken out of the trash.
    Undelete {
        /// The snapshots.
        snapshots: Snapshots,
    },
    /// Snapshots were deleted permanently.
    Purge {
        /// The snapshots.
        snapshots: Snapshots,
        /// Whether that was before their time in the trash had passed.
        early: bool,
    },
    /// A snapshot was locked.
    LockSnapshot {
        /// Snapshot id, in hexadecimal.
        snapshot: String,
        /// The lock's mode: `governance` or `compliance`.
        mode: &'static str,
        /// Catalogue time at which the lock ends, RFC 3339 in UTC.
        until: String,
        /// Whether a governance lock was bypassed.
        bypass: bool,
    },
    /// The repository's lock changed.
    Lock {
        /// The lock's mode: `governance` or `compliance`; null if it was lifted.
        mode: Option<&'static str>,
        /// Seconds for which each snapshot is locked after its commit; null if the lock was lifted.
        seconds: Option<u64>,
        /// Whether a governance lock was bypassed.
        bypass: bool,
    },
    /// The trash period changed.
    SetTrash {
        /// Seconds for which forgotten snapshots stay in the trash; null for the default.
        seconds: Option<u64>,
    },
    /// The retention policy changed.
    SetRetention {
        /// The policy; null if it was removed.
        policy: Option<String>,
    },
    /// The quota changed.
    SetQuota {
        /// Limit on stored bytes; null for none.
        bytes_max: Option<u64>,
        /// Limit on new bytes per day; null for none.
        daily_bytes_max: Option<u64>,
        /// Limit on concurrent sessions; null for none.
        sessions_max: Option<u32>,
    },
    /// The redundancy policy changed.
    SetPolicy {
        /// The policy, such as `1 region + 1 node`.
        survive: String,
        /// Number of data shards.
        k: usize,
        /// Number of parity shards.
        m: usize,
        /// Most shards allowed in one region.
        spread: u8,
    },
    /// The key slots changed.
    SetKeySlots {
        /// Number of key slots before.
        was: u32,
        /// Number of key slots after.
        now: u32,
        /// Hash of the key slots before.
        before: String,
        /// Hash of the key slots after.
        after: String,
    },
    /// The repository's encrypted settings changed.
    SetConfig {
        /// Hash of the settings before.
        before: String,
        /// Hash of the settings after.
        after: String,
    },
    /// A snapshot's metadata, such as its tags, changed.
    Describe {
        /// Snapshot id, in hexadecimal.
        snapshot: String,
        /// Hash of the metadata before.
        before: String,
        /// Hash of the metadata after.
        after: String,
    },
    /// A question about files that have left a job was answered.
    Answer {
        /// The departure that has the question, in hexadecimal.
        snapshot: String,
        /// The answer.
        #[schemars(extend("enum" = ["accepted", "dropped", "returned"]))]
        answer: &'static str,
    },
}

impl RepositoryChange {
    fn new(act: &RepoAct) -> Self {
        match act {
            RepoAct::Forget { snapshots, bypass } => {
                Self::Forget { snapshots: Snapshots::new(snapshots), bypass: *bypass }
            }
            RepoAct::Undelete { snapshots } => Self::Undelete { snapshots: Snapshots::new(snapshots) },
            RepoAct::Purge { snapshots, early } => {
                Self::Purge { snapshots: Snapshots::new(snapshots), early: *early }
            }
            RepoAct::LockSnapshot { snapshot, lock, bypass } => Self::LockSnapshot {
                snapshot: snapshot.to_string(),
                mode: lock.mode.as_str(),
                until: rfc3339(lock.until_ms),
                bypass: *bypass,
            },
            RepoAct::Lock { lock, bypass } => Self::Lock {
                mode: lock.map(|lock| lock.mode.as_str()),
                seconds: lock.map(|lock| lock.for_ms / 1_000),
                bypass: *bypass,
            },
            RepoAct::SetTrash { trash_ms } => Self::SetTrash { seconds: trash_ms.map(|ms| ms / 1_000) },
            RepoAct::SetRetention { policy } => Self::SetRetention { policy: policy.clone() },
            RepoAct::SetQuota { quota } => Self::SetQuota {
                bytes_max: quota.bytes,
                daily_bytes_max: quota.daily_bytes,
                sessions_max: quota.sessions,
            },
            RepoAct::SetPolicy { policy, scheme } => Self::SetPolicy {
                survive: policy.to_string(),
                k: scheme.k(),
                m: scheme.m(),
                spread: scheme.spread(),
            },
            RepoAct::SetKeySlots { was, now, before, after } => Self::SetKeySlots {
                was: *was,
                now: *now,
                before: before.to_string(),
                after: after.to_string(),
            },
            RepoAct::Answer { snapshot, answer } => {
                Self::Answer { snapshot: snapshot.to_string(), answer: answer.as_str() }
            }
            RepoAct::SetConfig { before, after } => {
                Self::SetConfig { before: before.to_string(), after: after.to_string() }
            }
            RepoAct::Describe { snapshot, before, after } => Self::Describe {
                snapshot: snapshot.to_string(),
                before: before.to_string(),
                after: after.to_string(),
            },
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Snapshots {
    /// Number of snapshots.
    count: u32,
    /// The ids of the first few.
    first: Vec<String>,
    /// Hash of all their ids.
    hash: String,
}

impl Snapshots {
    fn new(snapshots: &SomeSnapshots) -> Self {
        let first = snapshots.first.iter().map(ToString::to_string).collect();
        Snapshots { count: snapshots.count, first, hash: snapshots.hash.to_string() }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-audit");
    }
}
