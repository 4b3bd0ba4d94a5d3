//! Calls of a running cluster with one field changed on the way. What reads a message is the whole service or flow behind it, so
//! real nodes and a real client do their work here, on the simulator's seams. An input is a few [`Lie`]s.

mod acts;
mod lie;
mod stage;

use super::Target;
use super::mutate::Draw;
use super::runtime::block_on;
use acts::Act;
use lie::{LIE_BYTES, Lie, Way};
use stage::Stage;

/// Targets of this file.
pub const TARGETS: &[Target] = &[
    Target { name: "requests", run: requests, seeds: || seeds(OF_CLIENTS), memory: MEMORY },
    Target { name: "replies", run: replies, seeds: || seeds(OF_CLIENTS), memory: MEMORY },
    Target { name: "peers", run: peers, seeds: || seeds(OF_NODES), memory: MEMORY },
];

/// All nodes and a client with its open packs.
const MEMORY: usize = 512 << 20;
/// Starting a cluster costs as much as some dozen calls.
const LIES_MAX: usize = 32;

/// Calls, and what brings each about. Inputs name them by their place: add at the end.
type Calls = &'static [(&'static str, Act)];

const OF_CLIENTS: Calls = &[
    ("Catalogue/GetTopology", Act::Backup),
    ("Catalogue/GetRepository", Act::Backup),
    ("Catalogue/OpenSession", Act::Backup),
    ("Catalogue/CloseSession", Act::Backup),
    ("Catalogue/LookupChunks", Act::Backup),
    ("Catalogue/CommitPacks", Act::Backup),
    ("Catalogue/CommitSnapshot", Act::Backup),
    ("Catalogue/ListSnapshots", Act::Backup),
    ("Catalogue/LocateChunks", Act::Backup),
    ("Shards/Put", Act::Backup),
    ("Catalogue/RenewSession", Act::Renew),
    ("Catalogue/CreateRepository", Act::Create),
    ("Catalogue/GetTopology", Act::Create),
    ("Catalogue/LocateChunks", Act::Restore),
    ("Shards/Get", Act::Restore),
    ("Catalogue/ListPacks", Act::Check),
    ("Catalogue/LocateChunks", Act::Check),
    ("Shards/Verify", Act::Check),
    ("Catalogue/ListSnapshots", Act::Retain),
    ("Catalogue/GetSettings", Act::Retain),
    ("Catalogue/ChangeRepository", Act::Retain),
    ("Catalogue/ChangeRepository", Act::Configure),
    ("Catalogue/ListRepositories", Act::Configure),
    ("Catalogue/ReportJob", Act::Jobs),
    ("Catalogue/ListJobs", Act::Jobs),
    ("Access/Grant", Act::Access),
    ("Access/Revoke", Act::Access),
    ("Access/ListClients", Act::Access),
    ("Admin/Status", Act::Status),
    ("Admin/Scrub", Act::Scrub),
    ("Admin/ScrubStatus", Act::Scrub),
    ("Admin/CollectGarbage", Act::Prune),
    ("Admin/PlanTopology", Act::Plan),
    ("Admin/StageTopology", Act::Reshape),
    ("Admin/ApplyTopology", Act::Reshape),
    ("Admin/Migrate", Act::Reshape),
    ("Admin/CancelMigration", Act::Reshape),
    ("Admin/ExportCatalogue", Act::Export),
    ("Admin/ListAudit", Act::Audit),
    ("Admin/ListVerifications", Act::Audit),
    ("Admin/CheckVerification", Act::Audit),
    ("Admin/WhatIf", Act::Explain),
    ("Admin/ExplainNode", Act::Explain),
    ("Admin/ExplainStripe", Act::Explain),
    ("Admin/GetUpkeep", Act::Budget),
    ("Admin/SetUpkeep", Act::Budget),
];

const OF_NODES: Calls = &[
    ("Raft/Heartbeat", Act::Wait),
    ("Raft/Propose", Act::Jobs),
    ("Raft/ReadIndex", Act::Restore),
    ("Raft/InstallSnapshot", Act::CatchUp),
    ("Raft/GiveUpVote", Act::Relearn),
    ("Shards/Build", Act::Repair),
    ("Shards/Sum", Act::Repair),
    ("Shards/Get", Act::Repair),
    ("Admin/SetUpkeep", Act::Repair),
    ("Recovery/Standing", Act::Recover),
    ("Recovery/ListShards", Act::Recover),
    ("Recovery/ReadHeaders", Act::Recover),
    ("Recovery/Rebuild", Act::Recover),
    ("Recovery/Finish", Act::Recover),
];

/// Whatever a client asks, no node ends.
fn requests(bytes: &[u8]) {
    block_on(async { play(OF_CLIENTS, Some(Way::Request), bytes).await.check_nodes() });
}

/// Whatever a node answers, a restore that ends well has written what was saved.
fn replies(bytes: &[u8]) {
    block_on(async { play(OF_CLIENTS, Some(Way::Reply), bytes).await.check_nodes() });
}

/// Nodes trust each other, so one may end by another's word, but not by a panic.
fn peers(bytes: &[u8]) {
    block_on(async { drop(play(OF_NODES, None, bytes).await) });
}

async fn play(calls: Calls, way: Option<Way>, bytes: &[u8]) -> Stage {
    let mut stage = Stage::start().await;
    for [call, lie @ ..] in bytes.as_chunks::<{ 1 + LIE_BYTES }>().0.iter().take(LIES_MAX) {
        let (route, act) = calls[usize::from(*call) % calls.len()];
        stage.liar.plan(Lie::new(route, way, *lie));
        act.run(&mut stage).await;
        if act == Act::Recover {
            return stage;
        }
    }
    // What the catalogue has taken is met by the workers, too.
    Act::Wait.run(&mut stage).await;
    stage
}

/// Many new lies, mostly about the same calls. To change a byte of them would not be worth a cluster.
pub fn retold(bytes: &[u8], draw: &mut Draw) -> Vec<u8> {
    let mut told = Vec::new();
    for old in bytes.chunks(1 + LIE_BYTES).cycle().take(1 + draw.below(LIES_MAX)) {
        told.push(if draw.below(4) == 0 { draw.below(256) as u8 } else { old[0] });
        told.extend((0..LIE_BYTES).map(|_| draw.below(256) as u8));
    }
    told
}

/// Some lies about each call.
fn seeds(calls: Calls) -> Vec<Vec<u8>> {
    let lies = |call| (0..4).flat_map(|n| [call, n << 7, n, 0, 0, 0]).collect();
    (0..calls.len() as u8).map(lies).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Raft holds among honest nodes only. What decodes its own messages has the targets `append` and `node-messages`.
    #[test]
    fn every_call_is_lied_about_but_those_of_raft_itself() {
        let known = |route: &str| OF_CLIENTS.iter().chain(OF_NODES).any(|(known, _)| *known == route);
        let left: Vec<_> = farshore_proto::ROUTES.iter().copied().filter(|route| !known(route)).collect();
        assert_eq!(left, ["Raft/Append", "Raft/Vote"]);
    }

    #[test]
    fn every_act_makes_its_call() {
        for (route, act) in OF_CLIENTS.iter().chain(OF_NODES) {
            block_on(async {
                let mut stage = Stage::start().await;
                stage.liar.plan(Lie::new(route, Some(Way::Request), [0; LIE_BYTES]));
                act.run(&mut stage).await;
                assert!(stage.liar.has_told(), "{act:?} does not call {route}");
            });
        }
    }
}
