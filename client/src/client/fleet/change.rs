//! Changes a setting for all machines, or for some.
//!
//! A machine follows the fleet in a setting while it has the fleet's value. The machines are changed first and the
//! fleet last, so a change that was interrupted finds its remaining machines when it is repeated.
#![expect(missing_docs, reason = "the names say it")]

use super::super::Client;
use super::settings::{self, Setting, Settings};
use super::{Fleet, Machine, repo_bytes};
use crate::error::{Error, Result};
use farshore_core::catalogue::{LockMode, Quota, RepoChange};
use farshore_core::erasure::Scheme;
use farshore_core::id::RepoId;
use farshore_core::policy::{Policy, widest_default};
use farshore_core::topology::Name;
use farshore_proto::wire;
use futures_util::{StreamExt, TryStreamExt, stream};

/// Machines that are previewed or changed at once.
const AT_ONCE: usize = 8;

#[derive(Clone, Default)]
pub struct Change {
    pub settings: Vec<Setting>,
    /// If there are any, only these machines change, and the fleet does not.
    pub only: Vec<Name>,
    /// Whether machines that differ from the fleet change too.
    pub overrides: bool,
    /// Whether a governance lock may be shortened.
    pub bypasses_governance: bool,
}

/// What a change would do.
pub struct Plan {
    pub steps: Vec<Step>,
    /// The machines that keep another value.
    pub kept: Vec<(Name, Setting, Kept)>,
    /// The number of machines that were considered.
    pub machines: usize,
    /// The fleet's settings before the change.
    pub before: Settings,
    change: Change,
    target: Option<Target>,
}

/// The change of one machine.
pub struct Step {
    pub machine: Machine,
    pub settings: Vec<Setting>,
    /// Before erasure coding.
    pub recode_bytes: u64,
    /// The snapshots that retention would move to the trash, now or once the lock lets them go.
    pub forgotten_snapshots: u64,
}

/// Why a machine keeps its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kept {
    /// It was given its own.
    Differs,
    /// Nobody can weaken its compliance lock.
    Compliance,
    /// Its role in the whole cluster outweighs that in its repository.
    ClusterRole,
}

/// A durability policy, and its scheme on today's nodes.
#[derive(Clone, Copy)]
pub(super) struct Target(Policy, Scheme);

impl Target {
    /// Fails if the nodes cannot meet the policy among these settings.
    pub async fn of(client: &Client, settings: &[Setting]) -> Result<Option<Self>> {
        let survive = settings
            .iter()
            .find_map(|one| if let Setting::Survive(policy) = one { Some(*policy) } else { None });
        let policy = match survive {
            None => return Ok(None),
            Some(Some(policy)) => policy,
            Some(None) => widest_default(&client.topology().await?.nodes),
        };
        Ok(Some(Target(policy, client.scheme_for(&policy).await?)))
    }
}

impl Change {
    /// Changes nothing.
    pub async fn plan(self, client: &Client) -> Result<Plan> {
        let target = Target::of(client, &self.settings).await?;
        let fleet = Fleet::without_jobs(client).await?;
        let mut plan = Plan { target, ..self.choose(&fleet.settings, &fleet)? };
        let previews = stream::iter(&mut plan.steps).map(Ok);
        previews.try_for_each_concurrent(AT_ONCE, |step| step.preview(client, target)).await?;
        Ok(plan)
    }

    /// Chooses the machines that change from the fleet's settings `before`.
    pub(super) fn choose(&self, before: &Settings, fleet: &Fleet) -> Result<Plan> {
        if let Some(name) = self.only.iter().find(|name| !fleet.machines.contains_key(name.as_str())) {
            return Err(Error::Invalid(format!("there is no machine {name}; `farshore status` lists them")));
        }
        let before = before.clone();
        let mut plan = Plan {
            steps: Vec::new(),
            kept: Vec::new(),
            machines: 0,
            before,
            change: self.clone(),
            target: None,
        };
        for machine in
            fleet.machines.values().filter(|one| self.only.is_empty() || self.only.contains(&one.name))
        {
            let mut settings = Vec::new();
            for new in self.settings.iter().filter(|new| !machine.settings.has(new)) {
                let old = machine.settings.like(new);
                match self.obstacle(machine, old, new, &plan.before)? {
                    Some(why) => plan.kept.push((machine.name.clone(), old.clone(), why)),
                    None => settings.push(new.clone()),
                }
            }
            let step = Step { machine: machine.clone(), settings, recode_bytes: 0, forgotten_snapshots: 0 };
            plan.steps.extend((!step.settings.is_empty()).then_some(step));
            plan.machines += 1;
        }
        Ok(plan)
    }

    fn obstacle(
        &self,
        machine: &Machine,
        old: &Setting,
        new: &Setting,
        before: &Settings,
    ) -> Result<Option<Kept>> {
        if machine.has_cluster_role && matches!(new, Setting::Role(_)) {
            return Ok(Some(Kept::ClusterRole));
        } else if !before.has(old) && !self.overrides && self.only.is_empty() {
            return Ok(Some(Kept::Differs));
        }
        let (Setting::Lock(Some(old)), Setting::Lock(new)) = (old, new) else { return Ok(None) };
        match old.mode {
            _ if new.is_some_and(|new| new.covers(old)) => Ok(None),
            LockMode::Compliance => Ok(Some(Kept::Compliance)),
            LockMode::Governance if self.bypasses_governance => Ok(None),
            LockMode::Governance => Err(Error::Refused(format!(
                "this would weaken the lock of {}, so nothing was changed; add --bypass-governance if you mean that",
                machine.name
            ))),
        }
    }
}

impl Plan {
    /// Whether the fleet's own settings change.
    pub fn changes_fleet(&self) -> bool {
        self.change.only.is_empty() && !self.change.settings.iter().all(|new| self.before.has(new))
    }

    /// Carries it out, and calls `on_step` after each machine. Returns how many have changed.
    pub async fn apply(&self, client: &Client, on_step: impl Fn()) -> Result<usize> {
        self.take(client, &self.steps, &on_step).await?;
        if !self.changes_fleet() {
            return Ok(self.steps.len());
        }
        settings::store(client, &self.change.settings).await?;
        // These were invited meanwhile. No preview has covered one that has backups already.
        let mut late = self.change.choose(&self.before, &Fleet::without_jobs(client).await?)?.steps;
        for step in &mut late {
            step.preview(client, self.target).await?;
        }
        late.retain(|step| step.forgotten_snapshots == 0);
        self.take(client, &late, &on_step).await?;
        Ok(self.steps.len() + late.len())
    }

    async fn take(&self, client: &Client, steps: &[Step], on_step: &impl Fn()) -> Result<()> {
        let take = async |Step { machine, settings, .. }: &Step| {
            let to = Destination { name: &machine.name, repo: machine.repo, sessions: machine.sessions };
            let all = machine.settings.clone().with(settings.clone());
            to.set(client, settings, &all, self.target, self.change.bypasses_governance)
                .await
                .inspect(|()| on_step())
        };
        stream::iter(steps).map(Ok).try_for_each_concurrent(AT_ONCE, take).await
    }
}

impl Step {
    /// A shorter lock lets go of snapshots that the present retention has only been waiting for.
    fn may_forget(&self) -> bool {
        self.settings.iter().any(|new| match (self.machine.settings.like(new), new) {
            (Setting::Lock(Some(old)), Setting::Lock(new)) => new.is_none_or(|new| new.for_ms < old.for_ms),
            _ => matches!(new, Setting::Retention(_)),
        })
    }

    async fn preview(&mut self, client: &Client, target: Option<Target>) -> Result<()> {
        let mut request = wire::PreviewSettingsRequest::default();
        for setting in &self.settings {
            match (setting, target) {
                (Setting::Survive(_), Some(Target(policy, scheme))) => {
                    request.policy = Some(policy.into());
                    request.scheme = Some(scheme.into());
                }
                (Setting::Retention(_) | Setting::Lock(_), _) if self.may_forget() => {
                    let all = self.machine.settings.clone().with(self.settings.clone());
                    if let Setting::Retention(text) = all.like(&Setting::Retention(None)) {
                        request.retention.clone_from(text);
                    }
                }
                _ => {}
            }
        }
        if request != wire::PreviewSettingsRequest::default() {
            request.repo = repo_bytes(self.machine.repo);
            let reply = client.operator()?.preview_settings(request).await?;
            self.recode_bytes = reply.recode_bytes;
            self.forgotten_snapshots = reply.forgotten_snapshots;
        }
        Ok(())
    }
}

/// The repository of a machine.
pub(super) struct Destination<'a> {
    pub name: &'a Name,
    pub repo: RepoId,
    pub sessions: Option<u32>,
}

impl Destination<'_> {
    /// Gives it the `changed` settings, which are among `all` that it is to have.
    pub(crate) async fn set(
        &self,
        client: &Client,
        changed: &[Setting],
        all: &Settings,
        target: Option<Target>,
        bypass: bool,
    ) -> Result<()> {
        let repo = self.repo;
        let change = async |change| client.catalogue().change_repository(repo, change).await.map(drop);
        // A lock comes before the retention that it may hold back, and the role last.
        let order = |setting: &&Setting| {
            (matches!(setting, Setting::Role(_)), matches!(setting, Setting::Retention(_)))
        };
        let mut changed = Vec::from_iter(changed);
        changed.sort_by_key(order);
        for setting in changed {
            match setting {
                Setting::Survive(chosen) => {
                    let Target(policy, scheme) = target.expect("a policy was planned");
                    change(RepoChange::SetPolicy { policy, scheme }).await?;
                    if chosen.is_none() {
                        client.operator()?.use_default_policy(repo).await?;
                    }
                }
                Setting::Retention(policy) => {
                    change(RepoChange::SetRetention { policy: policy.clone() }).await?
                }
                Setting::Lock(lock) => change(RepoChange::Lock { lock: *lock, bypass }).await?,
                Setting::Quota(_) | Setting::DailyQuota(_) => {
                    change(RepoChange::SetQuota { quota: self.quota(all) }).await?
                }
                Setting::Role(role) => _ = client.operator()?.grant(self.name, *role, Some(repo)).await?,
            }
        }
        Ok(())
    }

    fn quota(&self, settings: &Settings) -> Quota {
        settings.iter().fold(Quota { sessions: self.sessions, ..Quota::default() }, |quota, setting| {
            match setting {
                Setting::Quota(bytes) => Quota { bytes: *bytes, ..quota },
                Setting::DailyQuota(bytes) => Quota { daily_bytes: *bytes, ..quota },
                _ => quota,
            }
        })
    }
}
