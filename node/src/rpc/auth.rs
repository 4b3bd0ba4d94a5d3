//! Authorisation. Every handler consults one table of all routes. TLS authenticates the caller, and
//! the catalogue holds the grants of clients. A route that is not in the table is denied, as is a
//! request without a route.
//!
//! A call that becomes a command is authorised in `catalogue/grants.rs`, identically on every
//! replica. Denials there are recorded in the audit chain.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::denials::Denials;
use crate::maintain::export::awaited::is_awaited;
use crate::raft::Consensus;
use crate::rpc::export_wait::{Change, wait_for_export};
use crate::rpc::internal;
use farshore_core::catalogue::{Actor, Command, Reach, Refusal, Reply, Right};
use farshore_core::topology::Name;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::{serve, version};
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::Request;

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Who {
    /// Only nodes.
    Nodes,
    /// Clients with this right.
    Clients(Right),
    /// Clients with this right, and nodes, which forward calls or make their own.
    Both(Right),
    /// Clients with any grant. The resulting command determines the required right.
    Asked,
}

use Right::{Add, Forget, Govern, Inspect, Know, List, Operate, Read};
use Who::{Asked, Both, Clients, Nodes};

/// The rule for every route.
pub const RULES: &[(&str, Who)] = &[
    ("Catalogue/GetTopology", Clients(Know)),
    ("Catalogue/CreateRepository", Asked),
    ("Catalogue/GetRepository", Both(Know)),
    ("Catalogue/ListRepositories", Both(List)),
    ("Catalogue/OpenSession", Asked),
    ("Catalogue/RenewSession", Both(Add)),
    ("Catalogue/CloseSession", Asked),
    ("Catalogue/LookupChunks", Clients(Add)),
    ("Catalogue/CommitPacks", Asked),
    ("Catalogue/CommitSnapshot", Asked),
    ("Catalogue/CommitLivePart", Asked),
    ("Catalogue/ListSnapshots", Both(List)),
    ("Catalogue/LocateChunks", Clients(Read)),
    ("Catalogue/ListPacks", Clients(List)),
    ("Catalogue/ListStore", Clients(List)),
    ("Catalogue/ChangeRepository", Asked),
    ("Catalogue/GetSettings", Both(Know)),
    ("Catalogue/ReportJob", Asked),
    ("Catalogue/ListJobs", Both(List)),
    ("Catalogue/GetClock", Clients(Know)),
    ("Catalogue/ConfirmTime", Asked),
    ("Catalogue/UseDefaultPolicy", Asked),
    ("Shards/Put", Both(Add)),
    ("Shards/Get", Both(Read)),
    ("Shards/Verify", Both(Read)),
    ("Shards/Sum", Nodes),
    ("Shards/Build", Nodes),
    ("Admin/Status", Both(List)),
    ("Admin/Scrub", Clients(Operate)),
    ("Admin/CollectGarbage", Both(Forget)),
    ("Admin/PlanTopology", Clients(Inspect)),
    ("Admin/ApplyTopology", Clients(Operate)),
    ("Admin/ExportCatalogue", Both(Operate)),
    ("Admin/ListAudit", Clients(Inspect)),
    ("Admin/WhatIf", Both(Inspect)),
    ("Admin/ExplainNode", Both(Inspect)),
    ("Admin/ExplainStripe", Both(Inspect)),
    ("Admin/ScrubStatus", Clients(Inspect)),
    ("Admin/Migrate", Clients(Operate)),
    ("Admin/CancelMigration", Clients(Operate)),
    ("Admin/GetUpkeep", Clients(List)),
    ("Admin/SetUpkeep", Clients(Operate)),
    ("Admin/ListVerifications", Clients(Inspect)),
    ("Access/Grant", Asked),
    ("Access/Revoke", Asked),
    ("Access/ListClients", Both(Inspect)),
    ("Observer/GetFacts", Both(List)),
    ("Observer/GetNodeFacts", Nodes),
    ("Observer/ListUnwritable", Clients(Know)),
    ("Observer/ProbeSnapshot", Clients(Add)),
    ("Observer/ProbeShards", Nodes),
    ("Observer/ReportOutage", Nodes),
    ("Observer/GetTransfer", Both(List)),
    ("Observer/PlanRecoding", Clients(Inspect)),
    ("Observer/ListLastBackups", Clients(List)),
    ("Rewrite/ListDates", Clients(List)),
    ("Rewrite/CommitRevision", Asked),
    ("Rewrite/CompactAll", Both(Govern)),
    ("Rewrite/CheckRemoval", Clients(List)),
    ("Rewrite/FindRemnants", Clients(Govern)),
    ("Members/ListMembers", Clients(Operate)),
    ("Members/ChangeMembers", Asked),
    ("Members/GetTrust", Clients(Operate)),
    ("Members/ListMachines", Both(List)),
    ("Members/PreviewSettings", Clients(Govern)),
    ("Members/ReportFindings", Asked),
    ("Members/GetJobDetails", Clients(Read)),
    ("Compaction/CopyChunks", Nodes),
    ("Raft/Append", Nodes),
    ("Raft/Vote", Nodes),
    ("Raft/PreVote", Nodes),
    ("Raft/TransferLeader", Nodes),
    ("Raft/InstallSnapshot", Nodes),
    ("Raft/Propose", Nodes),
    ("Raft/ReadIndex", Nodes),
    ("Raft/Heartbeat", Nodes),
    ("Raft/GiveUpVote", Nodes),
    ("History/GetHistory", Both(Inspect)),
    ("History/DiscardHistory", Clients(Operate)),
    ("History/FlushExports", Nodes),
    ("History/ListShards", Nodes),
    ("History/ReadHeaders", Nodes),
    ("Recovery/Standing", Both(Operate)),
    ("Recovery/ListShards", Both(Operate)),
    ("Recovery/ReadHeaders", Both(Operate)),
    ("Recovery/Rebuild", Clients(Operate)),
    ("Recovery/Finish", Clients(Operate)),
];

/// Authorises calls against [`RULES`] and the catalogue's grants.
pub(crate) struct Gate {
    consensus: Option<Consensus>,
    /// The administrators in this node's configuration.
    admins: Vec<Name>,
    denials: Arc<Denials>,
    /// Held during the linearizable read that confirms a denial.
    confirming: Mutex<()>,
}

impl Gate {
    /// Creates the gate of a node that has a catalogue replica.
    pub(crate) fn new(ctx: &NodeContext) -> Self {
        let denials = ctx.denials.clone();
        let consensus = Some(ctx.consensus.clone());
        let admins = ctx.admins.clone();
        Gate { consensus, admins, denials, confirming: Mutex::default() }
    }

    /// Creates the gate of a node without a catalogue, which knows no grants. The configured
    /// `admins` may do everything. If there are none, every client may.
    pub(crate) fn without_catalogue(admins: &[Name]) -> Self {
        let admins = admins.to_vec();
        Gate { consensus: None, admins, denials: Arc::default(), confirming: Mutex::default() }
    }

    /// Authorises a request for the scope `reach`, and returns the caller.
    pub(crate) async fn allow<T>(&self, request: &Request<T>, reach: Reach) -> Result<Caller, ApiError> {
        let caller = caller(request)?;
        if let (Caller::Client(client), Some(consensus)) = (&caller, &self.consensus) {
            consensus.note_client_call();
            consensus.note_client_version(client, version::of_caller(request.metadata()));
        }
        let route = serve::route(request).unwrap_or_default();
        self.authorise(&caller, route, reach).await?;
        Ok(caller)
    }

    async fn authorise(&self, caller: &Caller, route: &str, reach: Reach) -> Result<(), ApiError> {
        let who = RULES.iter().find(|(known, _)| *known == route).map(|(_, who)| *who);
        match (caller, who) {
            (Caller::Node(_), Some(Nodes | Both(_))) => Ok(()),
            (Caller::Client(_), Some(Clients(right) | Both(right))) => self.check(caller, right, reach).await,
            (Caller::Client(_), Some(Asked)) => self.check(caller, Know, Reach::Anywhere).await,
            (caller, _) => {
                let why = format!("{caller} may not call {route}");
                tracing::warn!(%caller, route, "call refused");
                Err(ApiError::Denied(why))
            }
        }
    }

    /// Denies a client that lacks a right. Nodes are authorised by the table alone.
    pub(crate) async fn check(&self, caller: &Caller, right: Right, reach: Reach) -> Result<(), ApiError> {
        let Caller::Client(client) = caller else { return Ok(()) };
        let client: Name = client.parse()?;
        if self.lacks(&client, right, reach)?.is_none() {
            return Ok(());
        }
        // Clients treat a denial as final, and this replica may lag behind a grant, so confirm it.
        // Any client can trigger this read, so only one runs at a time, and none for rate-limited
        // clients.
        let _one = self.confirming.lock().await;
        if self.lacks(&client, right, reach)?.is_none() {
            // The previous holder of the lock brought the replica up to date.
            return Ok(());
        }
        if let Some(consensus) = self.consensus.as_ref()
            && !self.denials.is_rate_limited(&client)
        {
            consensus.read_index().await?;
        }
        let Some(refusal) = self.lacks(&client, right, reach)? else { return Ok(()) };
        self.denials.note(&client, &refusal);
        Err(refusal.into())
    }

    /// Proposes a command on behalf of the caller. A refusal is an error.
    pub(crate) async fn submit(
        &self,
        ctx: &NodeContext,
        caller: Caller,
        command: Command,
    ) -> Result<Reply, ApiError> {
        Ok(self.try_submit(ctx, caller, command).await??)
    }

    /// Like [`Gate::submit`], but returns a refusal for the caller to handle.
    pub(crate) async fn try_submit(
        &self,
        ctx: &NodeContext,
        caller: Caller,
        command: Command,
    ) -> Result<Result<Reply, Refusal>, ApiError> {
        ctx.check_floor().await?;
        let actor = actor(caller)?;
        if let Actor::Client(client) = &actor
            && self.denials.is_rate_limited(client)
            && let Some(refusal) =
                ctx.view().and_then(|view| view.refuses(&actor, &command)).map_err(internal)?
        {
            // Refuse locally: each denial by the leader would leave a permanent audit record.
            return Ok(Err(refusal));
        }
        let waits = ctx.timing.wait_for_export && is_awaited(&command);
        let change = Change::of(&command);
        match ctx.consensus.propose_as(actor, command).await? {
            Reply::Refused(refusal) => {
                if let Refusal::NotGranted { client, .. } = &refusal {
                    self.denials.note(client, &refusal);
                }
                Ok(Err(refusal))
            }
            reply if waits && !reply.is_refusal() => {
                wait_for_export(ctx, change, &reply).await.map(|()| Ok(reply))
            }
            reply => Ok(Ok(reply)),
        }
    }

    /// Returns the refusal if, by the local state, the client lacks the right.
    fn lacks(&self, client: &Name, right: Right, reach: Reach) -> Result<Option<Refusal>, ApiError> {
        match self.view()? {
            Some(view) => view.lacks(client, right, reach).map_err(internal),
            None if self.admins.is_empty() || self.admins.contains(client) => Ok(None),
            // During a recovery no node has the grants, so deny. Other calls can try another node.
            None if right == Operate => Err(ApiError::Denied(format!(
                "client {client} is not one of the administrators listed in `admins` in this node's configuration"
            ))),
            None => Err(ApiError::Unreachable(
                "this node has no catalogue and cannot tell what a client may do".into(),
            )),
        }
    }

    /// A view of the local replica, or `None` if there is none or it is still empty.
    fn view(&self) -> Result<Option<View>, ApiError> {
        let Some(consensus) = &self.consensus else { return Ok(None) };
        let view = consensus.catalogue().view().map_err(internal)?;
        Ok(Some(view).filter(|view| view.cluster().is_some()))
    }
}

/// The authenticated caller. A request without one did not come through the TLS listener.
fn caller<T>(request: &Request<T>) -> Result<Caller, ApiError> {
    serve::caller(request).cloned().ok_or_else(|| ApiError::Denied("caller is unknown".into()))
}

/// The caller as it appears in commands and audit records.
fn actor(caller: Caller) -> Result<Actor, ApiError> {
    match caller {
        Caller::Node(node) => Ok(Actor::Node(node)),
        // The name was already validated with the certificate.
        Caller::Client(name) => Ok(Actor::Client(name.parse()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::NodeId;
    use std::collections::BTreeSet;

    #[test]
    fn every_route_has_one_rule() {
        let ruled: BTreeSet<&str> = RULES.iter().map(|(route, _)| *route).collect();
        assert_eq!(ruled.len(), RULES.len(), "a route has two");
        assert_eq!(ruled, farshore_proto::ROUTES.iter().copied().collect());
    }

    #[tokio::test]
    async fn clients_never_reach_consensus_and_nodes_never_act_as_clients() {
        let gate = Gate::without_catalogue(&[]);
        let may =
            async |caller: Caller, route: &str| gate.authorise(&caller, route, Reach::Cluster).await.is_ok();
        let node = || Caller::Node(NodeId(1));
        let client = || Caller::Client("c".into());
        for (route, who) in RULES {
            assert_eq!(may(node(), route).await, matches!(who, Nodes | Both(_)), "{route}");
            assert_eq!(may(client(), route).await, *who != Nodes, "{route}");
        }
        assert!(!may(client(), "Catalogue/Unheard").await && !may(node(), "").await);
        assert!(caller(&Request::new(())).is_err(), "a request needs an identity");
    }

    #[tokio::test]
    async fn without_a_catalogue_the_configuration_says_who_is_an_administrator() {
        let gate = Gate::without_catalogue(&["ops".parse().unwrap()]);
        let may = async |name: &str, right: Right| {
            gate.check(&Caller::Client(name.into()), right, Reach::Cluster).await
        };
        assert!(may("ops", Operate).await.is_ok() && may("ops", Read).await.is_ok());
        assert!(matches!(may("laptop", Operate).await, Err(ApiError::Denied(_))));
        assert!(matches!(may("laptop", Read).await, Err(ApiError::Unreachable(_))), "another node may know");
    }
}
