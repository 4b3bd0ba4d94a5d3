//! Fuzz targets that change one field of an RPC in a running cluster. A message is consumed by a
//! whole service or client flow, so real nodes and a real client run here on simulated hosts. An
//! input is a sequence of [`Mutation`]s.

mod actions;
mod harness;
mod proxy;

use super::Target;
use super::mutate::Draw;
use super::runtime::block_on;
use actions::Action;
use harness::Harness;
use proxy::{Direction, MUTATION_BYTES, Mutation};

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "requests", run: requests, seeds: || seeds(OF_CLIENTS), memory: MEMORY },
    Target { name: "replies", run: replies, seeds: || seeds(OF_CLIENTS), memory: MEMORY },
    Target { name: "peers", run: peers, seeds: || seeds(OF_NODES), memory: MEMORY },
];

/// The memory of all nodes and of a client with its open packs.
const MEMORY: usize = 512 << 20;
/// Mutations per input. Starting a cluster costs as much as a few dozen calls.
const MUTATIONS_MAX: usize = 32;

/// Routes, each with an action that calls it. Inputs refer to them by index, so add new ones at the
/// end.
type Calls = &'static [(&'static str, Action)];

const OF_CLIENTS: Calls = &[
    ("Catalogue/GetTopology", Action::Backup),
    ("Catalogue/GetRepository", Action::Backup),
    ("Catalogue/OpenSession", Action::Backup),
    ("Catalogue/CloseSession", Action::Backup),
    ("Catalogue/LookupChunks", Action::Backup),
    ("Catalogue/CommitPacks", Action::Backup),
    ("Catalogue/CommitSnapshot", Action::Backup),
    ("Catalogue/ListSnapshots", Action::Backup),
    ("Catalogue/LocateChunks", Action::Backup),
    ("Shards/Put", Action::Backup),
    ("Catalogue/RenewSession", Action::Renew),
    ("Catalogue/CreateRepository", Action::Create),
    ("Catalogue/GetTopology", Action::Create),
    ("Catalogue/LocateChunks", Action::Restore),
    ("Shards/Get", Action::Restore),
    ("Catalogue/ListPacks", Action::Check),
    ("Catalogue/LocateChunks", Action::Check),
    ("Shards/Verify", Action::Check),
    ("Catalogue/ListSnapshots", Action::Retain),
    ("Catalogue/GetSettings", Action::Retain),
    ("Catalogue/ChangeRepository", Action::Retain),
    ("Catalogue/ChangeRepository", Action::Configure),
    ("Catalogue/ListRepositories", Action::Configure),
    ("Catalogue/ReportJob", Action::Jobs),
    ("Catalogue/ListJobs", Action::Jobs),
    ("Access/Grant", Action::Access),
    ("Access/Revoke", Action::Access),
    ("Access/ListClients", Action::Access),
    ("Admin/Status", Action::Status),
    ("Admin/Scrub", Action::Scrub),
    ("Admin/ScrubStatus", Action::Scrub),
    ("Admin/CollectGarbage", Action::Prune),
    ("Admin/PlanTopology", Action::Plan),
    ("Admin/ApplyTopology", Action::Reshape),
    ("Admin/Migrate", Action::Reshape),
    ("Admin/CancelMigration", Action::Reshape),
    ("Admin/ExportCatalogue", Action::Export),
    ("Admin/ListAudit", Action::Audit),
    ("Admin/ListVerifications", Action::Audit),
    ("Admin/WhatIf", Action::Explain),
    ("Admin/ExplainNode", Action::Explain),
    ("Admin/ExplainStripe", Action::Explain),
    ("Admin/GetUpkeep", Action::Budget),
    ("Admin/SetUpkeep", Action::Budget),
    ("Catalogue/CommitLivePart", Action::Backup),
    ("Observer/ListUnwritable", Action::Backup),
    ("Observer/ProbeSnapshot", Action::Backup),
    ("Observer/GetFacts", Action::Status),
    ("Observer/PlanRecoding", Action::Plan),
    ("Observer/ListLastBackups", Action::Plan),
    ("Catalogue/GetClock", Action::Operate),
    ("Catalogue/ConfirmTime", Action::Operate),
    ("Catalogue/UseDefaultPolicy", Action::Operate),
    ("History/GetHistory", Action::History),
    ("History/DiscardHistory", Action::History),
    ("Catalogue/ListStore", Action::Check),
    ("Rewrite/ListDates", Action::Rewrite),
    ("Rewrite/CommitRevision", Action::Rewrite),
    ("Rewrite/CompactAll", Action::Rewrite),
    ("Rewrite/FindRemnants", Action::Rewrite),
    ("Rewrite/CheckRemoval", Action::Retain),
    ("Members/ListMembers", Action::Members),
    ("Members/ChangeMembers", Action::Members),
    ("Members/GetTrust", Action::Members),
    ("Members/ListMachines", Action::Fleet),
    ("Members/PreviewSettings", Action::Fleet),
    ("Members/ReportFindings", Action::Fleet),
    ("Members/GetJobDetails", Action::Fleet),
];

const OF_NODES: Calls = &[
    ("Raft/Heartbeat", Action::Wait),
    ("Raft/Propose", Action::Jobs),
    ("Raft/ReadIndex", Action::Restore),
    ("Raft/InstallSnapshot", Action::CatchUp),
    ("Raft/GiveUpVote", Action::Relearn),
    ("Shards/Build", Action::Repair),
    ("Shards/Sum", Action::Repair),
    ("Shards/Get", Action::Repair),
    ("Admin/SetUpkeep", Action::Repair),
    ("Recovery/Standing", Action::Recover),
    ("Recovery/ListShards", Action::Recover),
    ("Recovery/ReadHeaders", Action::Recover),
    ("Recovery/Rebuild", Action::Recover),
    ("Recovery/Finish", Action::Recover),
    ("Observer/ProbeShards", Action::Backup),
    ("Observer/GetNodeFacts", Action::Status),
    ("History/FlushExports", Action::History),
    ("History/ListShards", Action::History),
    ("History/ReadHeaders", Action::History),
    ("Compaction/CopyChunks", Action::Recode),
];

/// No client request may stop a node.
fn requests(bytes: &[u8]) {
    block_on(async { run_input(OF_CLIENTS, Some(Direction::Request), bytes).await.check_nodes() });
}

/// No reply may make a successful restore write wrong data.
fn replies(bytes: &[u8]) {
    block_on(async { run_input(OF_CLIENTS, Some(Direction::Reply), bytes).await.check_nodes() });
}

/// Nodes trust each other, so a peer's message may stop a node, but must not make it panic.
fn peers(bytes: &[u8]) {
    block_on(async { drop(run_input(OF_NODES, None, bytes).await) });
}

async fn run_input(calls: Calls, direction: Option<Direction>, bytes: &[u8]) -> Harness {
    let mut harness = Harness::start().await;
    for [call, mutation @ ..] in bytes.as_chunks::<{ 1 + MUTATION_BYTES }>().0.iter().take(MUTATIONS_MAX) {
        let (route, action) = calls[usize::from(*call) % calls.len()];
        harness.proxy.plan(Mutation::new(route, direction, *mutation));
        action.run(&mut harness).await;
        if action == Action::Recover {
            return harness;
        }
    }
    // Let the background workers process what the catalogue accepted.
    Action::Wait.run(&mut harness).await;
    harness
}

/// Generates new mutations, mostly for the same routes. Changing a single byte would not justify
/// starting a cluster.
pub fn retold(bytes: &[u8], draw: &mut Draw) -> Vec<u8> {
    let mut mutated = Vec::new();
    for old in bytes.chunks(1 + MUTATION_BYTES).cycle().take(1 + draw.below(MUTATIONS_MAX)) {
        mutated.push(if draw.below(4) == 0 { draw.below(256) as u8 } else { old[0] });
        mutated.extend((0..MUTATION_BYTES).map(|_| draw.below(256) as u8));
    }
    mutated
}

/// One seed for each route, with four mutations.
fn seeds(calls: Calls) -> Vec<Vec<u8>> {
    let mutations = |call| (0..4).flat_map(|n| [call, n << 7, n, 0, 0, 0]).collect();
    (0..calls.len() as u8).map(mutations).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Raft is not Byzantine fault tolerant. The targets `append` and `node-messages` cover the
    /// decoding of its messages.
    #[test]
    fn every_route_is_fuzzed_except_raft_append_and_vote() {
        let known = |route: &str| OF_CLIENTS.iter().chain(OF_NODES).any(|(known, _)| *known == route);
        let left: Vec<_> = farshore_proto::ROUTES.iter().copied().filter(|route| !known(route)).collect();
        // Only a slow call asks for its transfer, and no action here is slow. A running node reports no outage.
        assert_eq!(
            left,
            [
                "Raft/Append",
                "Raft/Vote",
                "Raft/PreVote",
                "Raft/TransferLeader",
                "Observer/GetTransfer",
                "Observer/ReportOutage"
            ]
        );
    }

    #[test]
    #[ignore = "slow"]
    fn every_action_calls_its_route() {
        for (route, action) in OF_CLIENTS.iter().chain(OF_NODES) {
            block_on(async {
                let mut harness = Harness::start().await;
                harness.proxy.plan(Mutation::new(route, Some(Direction::Request), [0; MUTATION_BYTES]));
                action.run(&mut harness).await;
                assert!(harness.proxy.is_done(), "{action:?} does not call {route}");
            });
        }
    }
}
