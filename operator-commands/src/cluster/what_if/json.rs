//! The JSON form of a prediction.

use crate::monitor::report::json::{Margin, node_states};
use crate::monitor::what_if::prediction::{Estimate, Prediction};
use farshore_core::id::{NodeId, hex};
use farshore_core::units::rfc3339;
use farshore_proto::wire::{self, PackFate};
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster what-if --json`: one object.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub(super) enum Output {
    WhatIf {
        /// The outage, in words.
        asked: String,
        /// Index of the last log entry that this answer reflects.
        applied: u64,
        /// True if no leader confirmed this answer, so it may be out of date.
        stale: bool,
        /// The nodes in the outage.
        nodes: Vec<Node>,
        /// The effect on all packs.
        packs: Packs,
        /// Number of repositories.
        repositories_total: u64,
        /// The most affected repositories.
        repositories: Vec<Repository>,
        /// The effect on all snapshots.
        snapshots: Snapshots,
        /// The effect on the quorum.
        votes: Votes,
        /// The effect on new backups, for each policy in use.
        writes: Vec<Writes>,
        /// The repair that follows if the nodes never return.
        rebuild: Rebuild,
        /// A restore of all readable data.
        restore: Restore,
    },
}

impl Output {
    pub(crate) fn new(p: &Prediction) -> Self {
        let reply = &p.reply;
        let quorum = p.has_quorum();
        Output::WhatIf {
            asked: p.outage.clone(),
            applied: reply.applied,
            stale: reply.stale,
            nodes: reply.nodes.iter().cloned().map(Node::new).collect(),
            packs: Packs::new(&p.packs),
            repositories_total: reply.repositories_total,
            repositories: reply.repositories.iter().cloned().map(Repository::new).collect(),
            snapshots: Snapshots {
                total: reply.snapshots,
                incomplete: reply.incomplete,
                incomplete_for_good: reply.incomplete_for_good,
                named: reply.lost.iter().cloned().map(Snapshot::new).collect(),
            },
            votes: Votes {
                voters: reply.voters,
                left: reply.voters_left,
                needed: reply.voters_needed,
                quorum,
            },
            writes: reply.writes.iter().map(|write| Writes::new(write, quorum)).collect(),
            rebuild: Rebuild::new(p),
            restore: Restore { bytes: p.readable_bytes(), time: Time::new(p.restore_time()) },
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Node {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// The node's region, as PROVIDER/REGION.
    region: String,
    /// The node's current state.
    #[schemars(extend("enum" = node_states()))]
    state: String,
}

impl Node {
    fn new(node: wire::Node) -> Self {
        Node { id: NodeId(node.id).to_string(), name: node.name, region: node.region, state: node.state }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Packs {
    /// Number of packs.
    total: u64,
    /// Bytes of all packs.
    bytes: u64,
    /// Number of packs that would be unreadable during the outage.
    unreadable: u64,
    /// Bytes of the unreadable packs.
    unreadable_bytes: u64,
    /// Number of packs that would be lost if the nodes never returned.
    lost_for_good: u64,
    /// Bytes of the lost packs.
    lost_for_good_bytes: u64,
    /// Number of packs with no redundancy left.
    no_spare: u64,
    /// The packs by redundancy margin.
    spare: Vec<Margin>,
}

impl Packs {
    fn new(packs: &PackFate) -> Self {
        Packs {
            total: packs.packs,
            bytes: packs.bytes,
            unreadable: packs.unreadable,
            unreadable_bytes: packs.unreadable_bytes,
            lost_for_good: packs.gone,
            lost_for_good_bytes: packs.gone_bytes,
            no_spare: packs.spare.iter().filter(|row| row.spare == 0).map(|row| row.packs).sum(),
            spare: Margin::all(&packs.spare),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Repository {
    /// Repository id, in hexadecimal.
    id: String,
    /// The repository's name.
    name: String,
    /// The effect on the repository's packs.
    packs: Packs,
    /// Number of snapshots.
    snapshots: u64,
    /// Number of snapshots that could not be fully restored during the outage.
    incomplete: u64,
    /// Number of snapshots that would stay incomplete if the nodes never returned.
    incomplete_for_good: u64,
}

impl Repository {
    fn new(repo: wire::RepositoryFate) -> Self {
        Repository {
            id: hex(&repo.repo),
            name: repo.name,
            packs: Packs::new(&repo.packs.unwrap_or_default()),
            snapshots: repo.snapshots,
            incomplete: repo.incomplete,
            incomplete_for_good: repo.incomplete_for_good,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Snapshots {
    /// Number of snapshots.
    total: u64,
    /// Number of snapshots that could not be fully restored during the outage.
    incomplete: u64,
    /// Number of snapshots that would stay incomplete if the nodes never returned.
    incomplete_for_good: u64,
    /// The newest incomplete snapshots.
    named: Vec<Snapshot>,
}

#[derive(Serialize, JsonSchema)]
struct Snapshot {
    /// Snapshot id, in hexadecimal.
    id: String,
    /// The first eight digits of the id.
    short_id: String,
    /// Name of the repository.
    repository: String,
    /// How the snapshot was made.
    #[schemars(extend("enum" = ["full", "incremental", "differential"]))]
    kind: String,
    /// Catalogue time of the commit, RFC 3339 in UTC.
    time: String,
    /// Whether the snapshot would stay incomplete if the nodes never returned.
    for_good: bool,
}

impl Snapshot {
    fn new(snapshot: wire::LostSnapshot) -> Self {
        Snapshot {
            id: hex(&snapshot.id),
            short_id: hex(snapshot.id.get(..4).unwrap_or(&snapshot.id)),
            repository: snapshot.repository,
            kind: snapshot.kind,
            time: rfc3339(snapshot.committed_ms),
            for_good: snapshot.for_good,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Votes {
    /// Number of voters.
    voters: u32,
    /// Number of voters that would remain reachable.
    left: u32,
    /// Number of voters needed for a quorum.
    needed: u32,
    /// Whether the quorum would hold.
    quorum: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Writes {
    /// The policy, such as `1 region + 1 node`.
    survive: String,
    /// Number of repositories with this policy.
    repositories: u64,
    /// Backups during the outage.
    away: Outlook,
    /// Backups after the nodes are declared lost.
    lost: Outlook,
}

impl Writes {
    fn new(write: &wire::WriteFate, has_quorum: bool) -> Self {
        Writes {
            survive: write.survive.clone(),
            repositories: write.repositories,
            away: Outlook::new(if has_quorum { &write.away_why } else { "no quorum" }, write.away_full),
            lost: Outlook::new(&write.lost_why, write.lost_full),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Outlook {
    /// Whether backups would be accepted.
    possible: bool,
    /// Whether they would be fully redundant.
    full_strength: bool,
    /// Why they would be refused; empty if they are accepted.
    why_not: String,
}

impl Outlook {
    fn new(refusal: &str, is_fully_redundant: bool) -> Self {
        let possible = refusal.is_empty();
        Outlook { possible, full_strength: possible && is_fully_redundant, why_not: refusal.into() }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Rebuild {
    /// Number of shards to rebuild.
    shards: u64,
    /// Bytes of those shards.
    bytes: u64,
    /// Bytes that must be read to rebuild them.
    moved_bytes: u64,
    /// How many of those shards are already missing.
    owed_shards: u64,
    /// Number of shards that no node could take.
    homeless_shards: u64,
    /// Bytes of the shards that no node could take.
    homeless_bytes: u64,
    /// Number of packs that would have too many shards on one node or in one region.
    crowded_packs: u64,
    /// Whether every shard has a target node with enough space.
    room: bool,
    /// Bytes of space that the target nodes lack.
    short_bytes: u64,
    /// The target nodes.
    nodes: Vec<Target>,
    /// The estimated duration.
    time: Time,
}

impl Rebuild {
    fn new(p: &Prediction) -> Self {
        let rebuild = &p.rebuild;
        Rebuild {
            shards: rebuild.shards,
            bytes: rebuild.bytes,
            moved_bytes: rebuild.moved_bytes,
            owed_shards: rebuild.owed_shards,
            homeless_shards: rebuild.homeless_shards,
            homeless_bytes: rebuild.homeless_bytes,
            crowded_packs: rebuild.doubled_packs,
            room: p.missing_space() == 0 && rebuild.homeless_shards == 0,
            short_bytes: p.missing_space(),
            nodes: rebuild.nodes.iter().cloned().map(Target::new).collect(),
            time: Time::new(p.rebuild_time()),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Target {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// Bytes that the node would receive.
    added_bytes: u64,
    /// Bytes of free space on the node.
    room_bytes: u64,
}

impl Target {
    fn new(target: wire::NodeRoom) -> Self {
        let node = target.node.unwrap_or_default();
        Target {
            id: NodeId(node.id).to_string(),
            name: node.name,
            added_bytes: target.added,
            room_bytes: target.room,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Restore {
    /// Bytes of all readable packs.
    bytes: u64,
    /// The estimated duration.
    time: Time,
}

#[derive(Serialize, JsonSchema)]
struct Time {
    /// Duration in seconds.
    seconds: u64,
    /// The rate that the duration is based on, in bytes per second.
    bytes_per_second: u64,
    /// Whether the rate was measured in this cluster or assumed from `--line`.
    #[schemars(extend("enum" = ["measured", "assumed"]))]
    rate: &'static str,
}

impl Time {
    fn new(estimate: Estimate) -> Self {
        let rate = if estimate.is_measured { "measured" } else { "assumed" };
        Time { seconds: estimate.seconds, bytes_per_second: estimate.bytes_per_second, rate }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-what-if");
    }
}
