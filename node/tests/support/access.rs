//! Makes every RPC with every role and compares the outcome with the documented access table. An
//! RPC without a sample here or a row there fails the test. `FARSHORE_WRITE_CALLS=1` regenerates
//! the table.
#![expect(clippy::disallowed_methods, reason = "the table lies in the source tree")]

use super::harness::{Client, Cluster, eventually, raw, scheme};
use super::{SESSION, backed_up, formed, snapshot};
use farshore_core::catalogue::{Lock, LockMode, Quota, RepoChange, RepoRecord, Role};
use farshore_core::id::{PackId, RepoId, SessionId, ShardHash, SnapshotId};
use farshore_core::level::FEATURE_LEVEL;
use farshore_core::policy::Policy;
use farshore_core::retention::Answer;
use farshore_core::shard::PackInfo;
use farshore_node::rpc::auth::{RULES, Who};
use farshore_proto::ROUTES;
use farshore_proto::channel;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use futures_util::stream;
use std::path::Path;
use tonic::Status;

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/format/calls.md");
const BEGIN: &str = "<!-- calls: written by node/tests/support/access.rs -->\n";
const END: &str = "<!-- end of calls -->";
/// Calls that a grant on any repository allows, because they reveal nothing of another repository.
const ANYWHERE: [&str; 10] = [
    "Catalogue/GetClock",
    "Catalogue/GetTopology",
    "Catalogue/RenewSession",
    "Catalogue/CloseSession",
    "Admin/Status",
    "Admin/GetUpkeep",
    "Access/ListClients",
    "Observer/GetFacts",
    "Observer/GetTransfer",
    "Observer/ListUnwritable",
];

/// The objects that the sample calls refer to.
struct World {
    repo: RepoId,
    shard: wire::ShardRef,
    cluster: farshore_core::id::ClusterId,
}

fn refused<T>(answer: Result<T, Status>) -> bool {
    matches!(answer.map_err(ApiError::from_status), Err(ApiError::Denied(_)))
}

/// Repository changes, which need different rights. Destructive ones come last.
fn changes() -> Vec<(&'static str, RepoChange)> {
    let snapshot = SnapshotId([3; 32]);
    let snapshots = vec![SnapshotId([3; 32])];
    let lock = Lock { mode: LockMode::Governance, until_ms: 1 };
    let for_good = Lock { mode: LockMode::Compliance, ..lock };
    let policy = Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 };
    vec![
        ("mark verified", RepoChange::MarkVerified { snapshot }),
        ("lock a snapshot", RepoChange::LockSnapshot { snapshot, lock, bypass: false }),
        ("lock a snapshot for good", RepoChange::LockSnapshot { snapshot, lock: for_good, bypass: false }),
        ("shorten a lock", RepoChange::LockSnapshot { snapshot, lock, bypass: true }),
        ("accept a question", RepoChange::Answer { snapshot, answer: Answer::Accepted }),
        ("settle a question by returned files", RepoChange::Answer { snapshot, answer: Answer::Returned }),
        ("give up the files of a question", RepoChange::Answer { snapshot, answer: Answer::Dropped }),
        ("describe", RepoChange::Describe { snapshot, expected: [0; 32], sealed: vec![1], tags: vec![] }),
        ("forget", RepoChange::Forget { snapshots: snapshots.clone(), bypass: false }),
        ("forget despite locks", RepoChange::Forget { snapshots: snapshots.clone(), bypass: true }),
        ("undelete", RepoChange::Undelete { snapshots: snapshots.clone() }),
        ("purge what is due", RepoChange::Purge { snapshots: snapshots.clone(), early: false }),
        ("set policy", RepoChange::SetPolicy { policy, scheme: scheme() }),
        ("set retention", RepoChange::SetRetention { policy: None }),
        ("set trash", RepoChange::SetTrash { trash_ms: None }),
        ("set quota", RepoChange::SetQuota { quota: Quota::default() }),
        ("lock all snapshots", RepoChange::Lock { lock: None, bypass: false }),
        ("set key slots", RepoChange::SetKeySlots { expected: [0; 32], slots: vec![vec![1]] }),
        ("set configuration", RepoChange::SetConfig { sealed_config: vec![1] }),
        ("forget a checkpoint", RepoChange::Forget { snapshots: vec![SnapshotId([99; 32])], bypass: false }),
        ("purge early", RepoChange::Purge { snapshots, early: true }),
    ]
}

/// Makes the call and returns whether it was denied. A permitted call may fail with any other
/// error.
async fn is_refused(client: &Client, call: &str, world: &World) -> bool {
    let Client { mut catalogue, mut admin, mut raft, connection, .. } = client.again();
    let mut observer = channel::observer(connection.clone());
    let mut rewrite = channel::rewrite(connection.clone());
    let erasure = wire::ErasureRequest { repo: raw(world.repo.as_bytes()) };
    let mut compaction = farshore_proto::channel::compaction(connection.clone());
    let mut members = farshore_proto::channel::members(connection.clone());
    let mut history = channel::history(connection.clone());
    let mut shards = channel::shards(connection.clone());
    let mut access = channel::access(connection);
    let repo = raw(world.repo.as_bytes());
    let session = raw(&[77; 16]);
    let message = wire::RaftMessage::default;
    if let Some(what) = call.strip_prefix("Catalogue/ChangeRepository: ") {
        let (_, change) = changes().into_iter().find(|(name, _)| *name == what).unwrap();
        let request = wire::ChangeRepositoryRequest { repo, change: Some(change.into()) };
        return refused(catalogue.change_repository(request).await);
    }
    match call {
        "Catalogue/GetTopology" => refused(catalogue.get_topology(wire::GetTopologyRequest {}).await),
        "Catalogue/GetClock" => refused(catalogue.get_clock(wire::GetClockRequest::default()).await),
        "Catalogue/ConfirmTime" => refused(catalogue.confirm_time(wire::ConfirmTimeRequest::default()).await),
        "Catalogue/UseDefaultPolicy" => {
            let request = wire::UseDefaultPolicyRequest { repo };
            refused(catalogue.use_default_policy(request).await)
        }
        "Catalogue/CreateRepository" => {
            let policy = Policy::default();
            let id = RepoId([55; 16]);
            let name = "another".parse().unwrap();
            let record = RepoRecord { id, name, policy, sealed_config: vec![], key_slots: vec![] };
            let request = wire::CreateRepositoryRequest { repo: Some(record.into()) };
            refused(catalogue.create_repository(request).await)
        }
        "Catalogue/GetRepository" => {
            let name = if world.repo == RepoId([7; 16]) { "tenant" } else { "other" }.into();
            refused(catalogue.get_repository(wire::GetRepositoryRequest { name }).await)
        }
        "Catalogue/ListRepositories" => {
            refused(catalogue.list_repositories(wire::ListRepositoriesRequest::default()).await)
        }
        "Catalogue/OpenSession" => {
            refused(catalogue.open_session(wire::OpenSessionRequest { session, repo, seen: 0 }).await)
        }
        "Catalogue/RenewSession" => {
            refused(catalogue.renew_session(wire::RenewSessionRequest { session: raw(&[78; 16]) }).await)
        }
        "Catalogue/CloseSession" => {
            refused(catalogue.close_session(wire::CloseSessionRequest { session: raw(&[78; 16]) }).await)
        }
        "Catalogue/LookupChunks" => {
            refused(catalogue.lookup_chunks(wire::LookupChunksRequest { session, repo, ids: vec![] }).await)
        }
        "Catalogue/CommitPacks" => {
            // Uses the session that `OpenSession` has opened, if it was permitted.
            refused(catalogue.commit_packs(wire::CommitPacksRequest { session, packs: vec![] }).await)
        }
        "Catalogue/CommitSnapshot" => refused(catalogue.commit_snapshot(snapshot(world.repo, &[])).await),
        "Catalogue/CommitLivePart" => {
            let request = wire::CommitLivePartRequest { session, repo, part: vec![0; 8].into() };
            refused(catalogue.commit_live_part(request).await)
        }
        "Catalogue/ListSnapshots" => {
            let request = wire::ListSnapshotsRequest { repo, ..Default::default() };
            refused(catalogue.list_snapshots(request).await)
        }
        "Catalogue/LocateChunks" => {
            refused(catalogue.locate_chunks(wire::LocateChunksRequest { repo, ids: vec![] }).await)
        }
        "Catalogue/ListPacks" => {
            refused(catalogue.list_packs(wire::ListPacksRequest { repo, from: 0 }).await)
        }
        "Catalogue/ListStore" => {
            let request = wire::ListStoreRequest { repo, ..Default::default() };
            refused(catalogue.list_store(request).await)
        }
        "Catalogue/GetSettings" => refused(catalogue.get_settings(wire::GetSettingsRequest { repo }).await),
        "Catalogue/ReportJob" => {
            let report = Some(wire::report_job_request::Report::Gone(true));
            refused(catalogue.report_job(wire::ReportJobRequest { repo, job: "home".into(), report }).await)
        }
        "Catalogue/ListJobs" => refused(catalogue.list_jobs(wire::ListJobsRequest { repo }).await),
        "Shards/Put" => {
            let cluster = world.cluster;
            let repo = world.repo;
            let pack = PackId([6; 32]);
            let info = PackInfo { cluster, repo, pack, pack_len: 100, scheme: scheme() };
            let header = raw(&info.header(0, ShardHash([6; 32])).encode());
            let open = wire::put_request::Part::Open(wire::PutOpen { header, session });
            refused(shards.put(stream::iter([wire::PutRequest { part: Some(open) }])).await)
        }
        "Shards/Get" => {
            let ranges = vec![wire::Range { offset: 0, len: 1 }];
            refused(shards.get(wire::GetRequest { shard: Some(world.shard.clone()), ranges }).await)
        }
        "Shards/Verify" => {
            refused(shards.verify(wire::VerifyRequest { shard: Some(world.shard.clone()) }).await)
        }
        "Shards/Sum" => refused(shards.sum(wire::SumRequest::default()).await),
        "Shards/Build" => refused(shards.build(wire::BuildRequest::default()).await),
        "Admin/Status" => refused(admin.status(wire::StatusRequest {}).await),
        "Admin/Scrub" => refused(admin.scrub(wire::ScrubRequest {}).await),
        "Admin/CollectGarbage" => {
            refused(admin.collect_garbage(wire::CollectGarbageRequest { repo, dry_run: true }).await)
        }
        "Admin/PlanTopology" => refused(admin.plan_topology(wire::PlanTopologyRequest::default()).await),
        "Admin/ApplyTopology" => refused(admin.apply_topology(wire::ApplyTopologyRequest::default()).await),
        "Admin/ExportCatalogue" => refused(admin.export_catalogue(wire::ExportCatalogueRequest {}).await),
        "Admin/ListAudit" => refused(admin.list_audit(wire::ListAuditRequest::default()).await),
        "Admin/WhatIf" => refused(admin.what_if(wire::WhatIfRequest::default()).await),
        "Admin/ExplainNode" => refused(admin.explain_node(wire::ExplainNodeRequest { node: 1 }).await),
        "Admin/ExplainStripe" => refused(admin.explain_stripe(wire::ExplainStripeRequest::default()).await),
        "Admin/ScrubStatus" => refused(admin.scrub_status(wire::ScrubStatusRequest {}).await),
        "Admin/Migrate" => refused(admin.migrate(wire::MigrateRequest::default()).await),
        "Admin/CancelMigration" => {
            refused(admin.cancel_migration(wire::CancelMigrationRequest::default()).await)
        }
        "Admin/GetUpkeep" => refused(admin.get_upkeep(wire::GetUpkeepRequest {}).await),
        "Admin/SetUpkeep" => refused(admin.set_upkeep(wire::Upkeep::default()).await),
        "Admin/ListVerifications" => {
            refused(admin.list_verifications(wire::ListVerificationsRequest {}).await)
        }
        "Access/Grant" => {
            let request = wire::GrantRequest { client: "guest".into(), role: "put".into(), repo };
            refused(access.grant(request).await)
        }
        "Access/Revoke" => refused(access.revoke(wire::RevokeRequest { client: "guest".into(), repo }).await),
        "Access/ListClients" => refused(access.list_clients(wire::ListClientsRequest {}).await),
        "Rewrite/ListDates" => {
            let request = wire::ListDatesRequest { repo, ..Default::default() };
            refused(rewrite.list_dates(request).await)
        }
        "Rewrite/CheckRemoval" => {
            let request = wire::CheckRemovalRequest { repo, ..Default::default() };
            refused(rewrite.check_removal(request).await)
        }
        "Rewrite/CommitRevision" => {
            let request =
                wire::CommitRevisionRequest { commit: Some(snapshot(world.repo, &[])), ..Default::default() };
            refused(rewrite.commit_revision(request).await)
        }
        "Members/ListMembers" => refused(members.list_members(wire::ListMembersRequest::default()).await),
        "Members/ChangeMembers" => {
            refused(members.change_members(wire::ChangeMembersRequest::default()).await)
        }
        "Members/GetTrust" => refused(members.get_trust(wire::GetTrustRequest::default()).await),
        "Members/ListMachines" => refused(members.list_machines(wire::ListMachinesRequest::default()).await),
        "Members/PreviewSettings" => {
            let request = wire::PreviewSettingsRequest { repo, ..Default::default() };
            refused(members.preview_settings(request).await)
        }
        "Members/ReportFindings" => {
            let mut request = wire::ReportFindingsRequest::default();
            let findings = request.findings.insert(Default::default());
            findings.repo = repo;
            findings.job = "unknown".into();
            refused(members.report_findings(request).await)
        }
        "Members/GetJobDetails" => {
            let request = wire::GetJobDetailsRequest { repo, ..Default::default() };
            refused(members.get_job_details(request).await)
        }
        "Compaction/CopyChunks" => refused(compaction.copy_chunks(wire::CopyOrder::default()).await),
        "Rewrite/CompactAll" => refused(rewrite.compact_all(erasure).await),
        "Rewrite/FindRemnants" => refused(rewrite.find_remnants(erasure).await),
        "Observer/GetFacts" => refused(observer.get_facts(wire::GetFactsRequest::default()).await),
        "Observer/GetNodeFacts" => refused(observer.get_node_facts(wire::GetFactsRequest::default()).await),
        "Observer/ProbeSnapshot" => {
            let request = wire::ProbeSnapshotRequest { repo, ..Default::default() };
            refused(observer.probe_snapshot(request).await)
        }
        "Observer/GetTransfer" => refused(observer.get_transfer(wire::GetTransferRequest::default()).await),
        "Observer/PlanRecoding" => {
            refused(observer.plan_recoding(wire::PlanRecodingRequest::default()).await)
        }
        "Observer/ListLastBackups" => {
            refused(observer.list_last_backups(wire::GetFactsRequest::default()).await)
        }
        "Observer/ListUnwritable" => {
            refused(observer.list_unwritable(wire::GetFactsRequest::default()).await)
        }
        "Observer/ReportOutage" => refused(observer.report_outage(wire::Outage::default()).await),
        "Observer/ProbeShards" => refused(observer.probe_shards(wire::ProbeShardsRequest::default()).await),
        "History/GetHistory" => refused(history.get_history(wire::GetHistoryRequest::default()).await),
        "History/DiscardHistory" => {
            refused(history.discard_history(wire::DiscardHistoryRequest::default()).await)
        }
        "History/FlushExports" => refused(history.flush_exports(wire::FlushExportsRequest::default()).await),
        "History/ListShards" => refused(history.list_shards(wire::ListShardsRequest::default()).await),
        "History/ReadHeaders" => refused(history.read_headers(wire::ReadHeadersRequest::default()).await),
        "Raft/Append" => refused(raft.append(message()).await),
        "Raft/Vote" => refused(raft.vote(message()).await),
        "Raft/PreVote" => refused(raft.pre_vote(message()).await),
        "Raft/TransferLeader" => refused(raft.transfer_leader(message()).await),
        "Raft/InstallSnapshot" => {
            refused(raft.install_snapshot(stream::iter([wire::SnapshotPart::default()])).await)
        }
        "Raft/Propose" => refused(raft.propose(message()).await),
        "Raft/ReadIndex" => refused(raft.read_index(wire::ReadIndexRequest::default()).await),
        "Raft/Heartbeat" => refused(raft.heartbeat(wire::HeartbeatRequest::default()).await),
        "Raft/GiveUpVote" => refused(raft.give_up_vote(wire::GiveUpVoteRequest {}).await),
        other => panic!("no sample of {other}: say here how it is called"),
    }
}

/// Every RPC, with one entry for each kind of repository change.
fn calls() -> Vec<String> {
    let each = |route: &&str| match *route {
        "Catalogue/ChangeRepository" => {
            changes().into_iter().map(|(what, _)| format!("{route}: {what}")).collect()
        }
        route => vec![route.to_string()],
    };
    ROUTES.iter().flat_map(each).collect()
}

async fn grant(operator: &Client, client: &str, role: Role, repo: Option<RepoId>) {
    let repo = repo.map(|repo| raw(repo.as_bytes())).unwrap_or_default();
    let request = wire::GrantRequest { client: client.into(), role: role.to_string(), repo };
    channel::access(operator.connection.clone()).grant(request).await.unwrap();
}

async fn world() -> (Cluster, Client, World) {
    let cluster = formed().await;
    let mut operator = cluster.client("operator", 0);
    eventually(20, "the feature level is raised", || async {
        operator.again().status().await.feature_level == FEATURE_LEVEL
    })
    .await;
    let repo = backed_up(&cluster, &mut operator, 1).await;
    let pack = operator.locate(repo, 1).await.unwrap();
    let index = pack.stripe.shards.iter().position(|shard| shard.node == Some(cluster.id(0))).unwrap();
    let shard = pack.stripe.shard(repo, index as u8).unwrap().into();
    let world = World { repo, shard, cluster: farshore_core::id::ClusterId([5; 16]) };
    (cluster, operator, world)
}

#[tokio::test(start_paused = true)]
async fn every_role_may_do_what_is_documented_and_nothing_else() {
    let (cluster, operator, world) = world().await;
    for role in Role::ALL {
        grant(&operator, role.as_str(), role, None).await;
    }
    let clients = Role::ALL.map(|role| (role, cluster.client(role.as_str(), 0)));
    let unauthorised = cluster.client("nobody", 0);
    let mut table = format!(
        "| call | {} | nodes |\n|---|{}\n",
        Role::ALL.map(Role::as_str).join(" | "),
        "---|".repeat(7)
    );
    for call in calls() {
        let route = call.split(':').next().unwrap();
        let (_, who) = RULES.iter().find(|(known, _)| *known == route).unwrap();
        let mut may = Vec::new();
        // The most privileged role goes last, since its purge would change the outcome for the
        // others.
        for (role, client) in clients.iter().rev() {
            may.insert(
                0,
                match (route.starts_with("Recovery/"), who) {
                    // Only a node in recovery mode serves these, so take the rule from the table.
                    (true, Who::Clients(right) | Who::Both(right)) => role.may(*right),
                    _ => !is_refused(client, &call, &world).await,
                },
            );
        }
        if !route.starts_with("Recovery/") {
            assert!(is_refused(&unauthorised, &call, &world).await, "{call} needs no grant");
        }
        may.push(matches!(who, Who::Nodes | Who::Both(_)));
        let cells = may.into_iter().map(|may| if may { "yes" } else { "–" });
        table += &format!("| {call} | {} |\n", cells.collect::<Vec<_>>().join(" | "));
    }
    let report = Some(wire::report_job_request::Report::Gone(true));
    let theirs =
        wire::ReportJobRequest { repo: raw(world.repo.as_bytes()), job: "backup.data".into(), report };
    let why = cluster.client("put", 0).catalogue.report_job(theirs).await.unwrap_err();
    assert!(why.message().contains("another client's"), "{why}");
    let docs = std::fs::read_to_string(Path::new(DOCS)).unwrap();
    let (head, rest) = docs.split_once(BEGIN).unwrap();
    let (written, tail) = rest.split_once(END).unwrap();
    if std::env::var_os("FARSHORE_WRITE_CALLS").is_some() {
        std::fs::write(DOCS, format!("{head}{BEGIN}{table}{END}{tail}")).unwrap();
        return;
    }
    for (found, documented) in table.lines().zip(written.lines()) {
        assert_eq!(found, documented, "found, and documented in docs/reference/format/calls.md");
    }
    assert_eq!(table.lines().count(), written.lines().count(), "lines in docs/reference/format/calls.md");
}

/// This includes shard reads: the shard's own repository counts, not the one in the request.
#[tokio::test(start_paused = true)]
async fn an_administrator_of_one_repository_has_no_rights_in_another() {
    let (cluster, operator, world) = world().await;
    let id = RepoId([8; 16]);
    let name = "other".parse().unwrap();
    let record = RepoRecord { id, name, policy: Policy::default(), sealed_config: vec![], key_slots: vec![] };
    let request = wire::CreateRepositoryRequest { repo: Some(record.into()) };
    operator.again().catalogue.create_repository(request).await.unwrap();
    grant(&operator, "tenant", Role::Admin, Some(id)).await;
    let tenant = cluster.client("tenant", 0);
    operator.again().open_session(world.repo, SessionId([77; 16])).await;
    for call in calls().iter().filter(|call| !call.starts_with("Recovery/")) {
        let refused = is_refused(&tenant, call, &world).await;
        assert_eq!(refused, !ANYWHERE.contains(&call.as_str()), "{call}");
    }
    let seen =
        channel::access(tenant.connection.clone()).list_clients(wire::ListClientsRequest {}).await.unwrap();
    let seen: Vec<_> = seen.into_inner().clients.into_iter().map(|it| (it.client, it.cluster)).collect();
    assert_eq!(seen, [("tenant".to_string(), String::new())], "who has a role in its own");
    let forged = wire::ShardRef { repo: raw(id.as_bytes()), ..world.shard.clone() };
    assert!(is_refused(&tenant, "Shards/Get", &World { shard: forged, ..world }).await);
    let own =
        World { repo: id, shard: wire::ShardRef::default(), cluster: farshore_core::id::ClusterId([5; 16]) };
    for call in ["Catalogue/OpenSession", "Catalogue/ListSnapshots", "Catalogue/ChangeRepository: set trash"]
    {
        assert!(!is_refused(&tenant, call, &own).await, "{call} in its own");
    }
}

/// It applies on every node, including to open connections and sessions.
#[tokio::test(start_paused = true)]
async fn a_revocation_works_at_once_and_everywhere() {
    let (mut cluster, operator, world) = world().await;
    grant(&operator, "laptop", Role::Backup, None).await;
    let laptops = [0, 1, 2, 3].map(|at| cluster.client("laptop", at));
    let calls =
        ["Catalogue/ListSnapshots", "Catalogue/CommitSnapshot", "Catalogue/GetTopology", "Admin/Status"];
    for (laptop, call) in laptops.iter().flat_map(|laptop| calls.map(|call| (laptop, call))) {
        assert!(!is_refused(laptop, call, &world).await, "{call}");
    }
    let request = wire::RevokeRequest { client: "laptop".into(), ..Default::default() };
    let reply = channel::access(operator.connection.clone()).revoke(request).await.unwrap().into_inner();
    assert_eq!((reply.count, reply.behind), (1, vec![]));
    for (laptop, call) in laptops.iter().flat_map(|laptop| calls.map(|call| (laptop, call))) {
        assert!(is_refused(laptop, call, &world).await, "{call}");
    }
    let renew = wire::RenewSessionRequest { session: raw(SESSION.as_bytes()) };
    assert!(refused(laptops[2].again().catalogue.renew_session(renew).await));
    let last = wire::RevokeRequest { client: "operator".into(), ..Default::default() };
    assert!(
        refused(channel::access(operator.connection.clone()).revoke(last).await),
        "the last administrator must stay"
    );

    // A node without a quorum cannot know of newer grants, so it reports "no quorum" and not
    // "denied".
    (0..3).for_each(|at| cluster.crash(at));
    let cut_off = laptops[3].again().catalogue.get_topology(wire::GetTopologyRequest {}).await;
    assert!(matches!(cut_off.map_err(ApiError::from_status), Err(ApiError::NoQuorum(_))));
}
