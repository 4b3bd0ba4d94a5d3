//! The client and operator actions that run while messages are tampered with. Any of them may fail.

use super::harness::{Harness, IDENTITIES, LOG_ENTRIES, OWNER, POLICY};
use crate::runtime::{save, tree};
use farshore_client::check::{self, Subset};
use farshore_client::client::fleet::change;
use farshore_client::client::fleet::settings::Setting;
use farshore_client::client::fleet::{Fleet, admission, reports};
use farshore_client::client::members::{MemberList, trust_of_nodes};
use farshore_client::crypto::KdfParams;
use farshore_client::list::Filter;
use farshore_client::progress::Silent;
use farshore_client::retention::Keep;
use farshore_client::tag::TagChange;
use farshore_client::transport::recovery::{Order, Recovery};
use farshore_client::{Result, erase};
use farshore_core::catalogue::{JobReport, LinkBudget, Lock, LockMode, Quota, RepoLock, Role, Upkeep};
use farshore_core::id::{NodeId, SessionId};
use farshore_core::policy::Policy;
use farshore_core::topology::{Change, Name, NodeRecord, Region};
use farshore_node::raft::damage::note_damage;
use farshore_proto::{channel, wire};
use farshore_sim::clock::EPOCH_MS;
use farshore_sim::cluster::{is_shard, packs_of};
use farshore_sim::tree::{SimTarget, differences};
use std::sync::Arc;
use std::time::Duration;

const EMPTY_TRASH: erase::Options = erase::Options { dry_run: false, empty_trash: true };

/// A client may retry a tampered call for minutes, which covers no new code.
const ACTION_TIMEOUT: Duration = Duration::from_secs(15);

/// A short sequence of related calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Create,
    Backup,
    Renew,
    Restore,
    Check,
    Retain,
    Configure,
    Prune,
    Jobs,
    Access,
    Status,
    Scrub,
    Plan,
    Reshape,
    Export,
    Audit,
    Explain,
    Budget,
    Operate,
    Wait,
    Repair,
    CatchUp,
    Relearn,
    Recover,
    History,
    Rewrite,
    Members,
    Fleet,
    Recode,
}

impl Action {
    pub async fn run(self, harness: &mut Harness) {
        harness.actions += 1;
        let action = async {
            match self {
                Action::Create => harness.create().await,
                Action::Backup => harness.backup().await,
                Action::Renew => harness.renew().await,
                Action::Restore => harness.restore().await,
                Action::Check => harness.check().await,
                Action::Retain => harness.retain().await,
                Action::Configure => harness.configure().await,
                Action::Prune => harness.repository.prune(false).await.map(drop),
                Action::Jobs => harness.jobs().await,
                Action::Access => harness.access().await,
                Action::Status => harness.status().await,
                Action::Scrub => harness.scrub().await,
                Action::Plan => harness.plan().await,
                Action::Reshape => harness.reshape().await,
                Action::Export => harness.client.export_catalogue().await.map(drop),
                Action::Audit => harness.audit().await,
                Action::Explain => harness.explain().await,
                Action::Budget => harness.budget().await,
                Action::Operate => harness.operate().await,
                Action::Wait => harness.wait().await,
                Action::Repair => harness.repair().await,
                Action::CatchUp => harness.catch_up().await,
                Action::Relearn => harness.relearn().await,
                Action::History => harness.history().await,
                Action::Rewrite => harness.rewrite().await,
                Action::Members => harness.list_members().await,
                Action::Fleet => harness.fleet().await,
                Action::Recode => harness.recode().await,
                Action::Recover => harness.recover().await,
            }
        };
        let _ = tokio::time::timeout(ACTION_TIMEOUT, Box::pin(action)).await;
    }
}

fn name() -> Name {
    "other".parse().expect("a name")
}

fn regions() -> [Region; 2] {
    ["a/0", "a/1"].map(|region| region.parse().expect("a region"))
}

impl Harness {
    /// The node that the actions target. It is neither the leader nor the client's first endpoint.
    fn last(&self) -> NodeId {
        self.members[3].id()
    }

    async fn create(&self) -> Result<()> {
        let name = format!("r{}", self.actions);
        self.client.create_repository(&name, POLICY, OWNER, KdfParams::CHEAPEST).await.map(drop)
    }

    async fn backup(&self) -> Result<()> {
        save(&self.repository, tree(self.actions)).await
    }

    async fn operate(&self) -> Result<()> {
        let now_ms = self.client.clock().await?.map_or(0, |clock| clock.catalogue_ms);
        self.client.operator()?.confirm_time(now_ms).await?;
        self.client.operator()?.use_default_policy(self.repository.id()).await
    }

    async fn rewrite(&self) -> Result<()> {
        let (snapshot, _) = self.repository.resolve(b"latest", &Filter::default()).await?;
        let options = farshore_client::rewrite::Options {
            host: Some(format!("h{}", self.actions)),
            ..Default::default()
        };
        self.repository.rewrite(&snapshot, &options, Arc::new(Silent)).await?;
        self.repository.erase(EMPTY_TRASH, Arc::new(Silent)).await.map(drop)
    }

    async fn renew(&self) -> Result<()> {
        let mut api = None;
        drop(self.client.with_catalogue(|inner| api.insert(inner).clone()));
        let api = api.expect("the closure was called");
        let session = SessionId([self.actions; 16]);
        api.open_session(session, self.repository.id(), 0).await?;
        api.renew_session(session).await
    }

    async fn restore(&self) -> Result<()> {
        let target = SimTarget::default();
        let done = self.repository.restore(&self.snapshot, &Default::default(), &target, &Silent).await?;
        let wrong = differences(&tree(0), &target.tree());
        assert!(wrong.is_empty() || done.problems > 0, "a restore reported success despite {wrong:?}");
        Ok(())
    }

    async fn check(&self) -> Result<()> {
        self.repository.check(check::Options { read: Subset::All }, &Silent).await?;
        self.repository.stored().await?;
        self.repository.stored_for(std::slice::from_ref(&self.snapshot)).await.map(drop)
    }

    async fn retain(&self) -> Result<()> {
        let repository = &self.repository;
        let id = self.snapshot.id;
        let policy = "last=9 weekly=2 within=1y within-monthly=3m".parse().expect("a policy");
        let keep = Keep { policy, ..Keep::default() };
        repository.plan_forget(&keep, &Filter::default()).await?;
        repository.store_policy(Some(&keep)).await?;
        repository.stronger_than_successors(&[id]).await?;
        repository.forget(&[id], true).await?;
        repository.undelete(&[id]).await?;
        let lock = Lock { mode: LockMode::Governance, until_ms: EPOCH_MS + 60_000 };
        repository.lock_snapshot(id, lock, true).await
    }

    async fn configure(&self) -> Result<()> {
        let repository = &self.repository;
        let operator = self.client.operator()?;
        repository.set_policy(POLICY).await?;
        repository.tag(&repository.latest().await?, &TagChange::Set(vec![self.actions.to_string()])).await?;
        repository.lock(Some(RepoLock { mode: LockMode::Governance, for_ms: 1 }), true).await?;
        operator.set_quota(repository.id(), Quota { bytes: Some(1 << 30), ..Quota::default() }).await?;
        operator.repositories().await.map(drop)
    }

    async fn recode(&self) -> Result<()> {
        self.repository.set_policy(Policy { nodes: 1 + self.actions % 2, ..POLICY }).await?;
        self.repository.prune(false).await.map(drop)
    }

    async fn jobs(&self) -> Result<()> {
        let operator = self.client.operator()?;
        let repo = self.repository.id();
        let run = [self.actions; 16];
        for report in [
            JobReport::Begin { run, for_ms: 1_000, promised_ms: Some(1) },
            JobReport::Saved { run, snapshot: self.snapshot.id },
            JobReport::Drilled { passed: true, took_ms: 1 },
        ] {
            operator.report_job(repo, &name(), report).await?;
        }
        operator.jobs(Some(repo)).await.map(drop)
    }

    async fn access(&self) -> Result<()> {
        let operator = self.client.operator()?;
        let repo = Some(self.repository.id());
        operator.grant(&name(), Role::Backup, repo).await?;
        operator.clients().await?;
        operator.revoke(&name(), repo).await.map(drop)
    }

    async fn status(&self) -> Result<()> {
        crate::command::show(self.client.detailed_status().await?);
        Ok(())
    }

    async fn scrub(&self) -> Result<()> {
        self.client.scrub().await?;
        self.client.scrub_status(&[self.last()]).await.map(drop)
    }

    async fn plan(&self) -> Result<()> {
        let operator = self.client.operator()?;
        let [from, to] = regions();
        let like = self.client.topology().await?.nodes.pop();
        let added = like.map(|like| NodeRecord { id: NodeId(1), name: name(), ..like });
        operator.plan(&[Change::Drain(self.last())], added.as_slice()).await?;
        operator.plan_recoding(&[Change::Drain(self.last())], added.as_slice()).await?;
        operator.last_backups().await?;
        operator.plan_migration(&from, &to).await.map(drop)
    }

    async fn reshape(&self) -> Result<()> {
        let operator = self.client.operator()?;
        let [to, from] = regions();
        let mut epoch = self.client.status().await?.epoch;
        epoch = operator.apply(epoch, &[Change::Drain(self.last())], false, true).await.unwrap_or(epoch);
        epoch = operator.apply(epoch, &[Change::Keep(self.last())], false, false).await.unwrap_or(epoch);
        epoch = operator.migrate(epoch, &from, &to, false).await.unwrap_or(epoch);
        operator.cancel_migration(epoch, &from).await.map(drop)
    }

    async fn audit(&self) -> Result<()> {
        let operator = self.client.operator()?;
        let _ = operator.check_audit(None, drop).await?;
        operator.verifications().await.map(drop)
    }

    async fn explain(&self) -> Result<()> {
        let operator = self.client.operator()?;
        operator.what_if(&[self.last()], |_, _| ()).await?;
        operator.explain_node(self.last()).await?;
        let pack = self.members[0].node().and_then(|node| packs_of(&node.view().ok()?).ok()?.pop());
        operator
            .explain_stripe(&pack.map(|pack| pack.stripe.id.short()).unwrap_or_default(), true)
            .await
            .map(drop)
    }

    async fn budget(&self) -> Result<()> {
        let [from, to] = regions();
        let much = Some(1 << 30);
        let link = LinkBudget { from, to: to.clone(), bytes_s: much, bytes_day: much, micros_gib: 20_000 };
        let upkeep = Upkeep { links: vec![link], spend_micros_day: much, ..Upkeep::default() };
        self.client.operator()?.set_upkeep(upkeep).await?;
        self.client.near(&to).await.map(drop)
    }

    async fn wait(&self) -> Result<()> {
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.status().await?;
        self.explain().await
    }

    async fn repair(&self) -> Result<()> {
        self.budget().await?;
        let disk = &self.members[3].machine.disk;
        for shard in disk.names("shards/").iter().filter(|name| is_shard(name)) {
            disk.rot(|name| name == shard);
        }
        self.client.scrub().await?;
        self.wait().await?;
        self.wait().await
    }

    async fn catch_up(&mut self) -> Result<()> {
        self.members[3].kill();
        for ms in 0..LOG_ENTRIES {
            let _ = self.repository.set_trash(Some(EPOCH_MS / 1_000 + ms)).await;
        }
        self.members[3].start();
        self.wait().await
    }

    async fn relearn(&mut self) -> Result<()> {
        self.members[3].kill();
        note_damage(&self.members[3].machine.disk, "on purpose").await.expect("the disk has no faults");
        self.members[3].start();
        self.wait().await
    }

    /// Makes the operator's calls, and those of a node that compares its catalogue or stops.
    async fn history(&self) -> Result<()> {
        let _ = (self.client.histories().await, self.client.discard_history(None, true).await);
        let leader =
            self.members[3].node().and_then(|node| node.shared().peers.channel(self.members[0].id()));
        let Some(mut leader) = leader.map(channel::history) else { return Ok(()) };
        let _ = leader.flush_exports(wire::FlushExportsRequest::default()).await;
        let listed = leader.list_shards(wire::ListShardsRequest::default()).await;
        let ids = listed.into_iter().flat_map(|page| page.into_inner().shards).filter_map(|shard| shard.id);
        let _ = leader.read_headers(wire::ReadHeadersRequest { ids: ids.collect() }).await;
        Ok(())
    }

    async fn fleet(&self) -> Result<()> {
        let repo = self.repository.id();
        self.client.operator()?.report_job(repo, &name(), JobReport::Planned { promised_ms: None }).await?;
        let details = reports::seal_details(&(&self.repository).into(), &name(), "{}")?;
        reports::report(&self.client, repo, &name(), Default::default(), details).await?;
        reports::read_details(&self.repository, &name()).await?;
        self.client.operator()?.grant(&OWNER.parse().expect("a name"), Role::Admin, None).await?;
        admission::admit(&self.client, self.repository.name(), repo, None).await?;
        let change = change::Change {
            settings: vec![Setting::Retention(Some("last=9".into()))],
            ..Default::default()
        };
        change.plan(&self.client).await?;
        Fleet::load(&self.client).await.map(drop)
    }

    async fn list_members(&self) -> Result<()> {
        if let Some(list) = MemberList::read(&self.client).await? {
            list.change(Some(list.version.saturating_add(1)), [("a".into(), "b".into())].into()).await?;
        }
        trust_of_nodes(&self.client).await.map(drop)
    }

    /// Destroys every catalogue replica and runs a recovery. The cluster is unusable afterwards.
    async fn recover(&mut self) -> Result<()> {
        self.client.export_catalogue().await?;
        // Write packs that are newer than the export.
        self.backup().await?;
        for member in &mut self.members {
            member.kill();
            member.machine.lose_all_but_shards().await;
            member.rescue();
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        let recovery = Recovery::new(self.client.host(), &IDENTITIES.profile)?;
        let found: Vec<_> = recovery.probe().await.into_iter().filter_map(|(_, found)| found.ok()).collect();
        let Some(first) = found.first() else { return Ok(()) };
        recovery.rebuild(first, &found, Order { confirm: true, accept_less: true }, |_| ()).await?;
        recovery.finish(first).await
    }
}
