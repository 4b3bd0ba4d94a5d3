//! A cluster's machines as one fleet. A machine is a client with a role in the repository of its name.
#![expect(missing_docs, reason = "the names say it")]

pub mod admission;
pub mod change;
pub mod reports;
pub mod settings;

#[cfg(test)]
mod tests;

use super::Client;
use crate::error::{Error, Result};
use crate::transport::jobs::KnownJob;
use bytes::Bytes;
use farshore_core::id::RepoId;
use farshore_core::topology::Name;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use settings::{Setting, Settings};
use std::collections::BTreeMap;

/// What the catalogue knows of all machines and jobs.
#[derive(Clone, Default)]
pub struct Fleet {
    /// All jobs, also those in repositories that are no machine's.
    pub jobs: Vec<KnownJob>,
    /// By name. Empty below feature level 15.
    pub machines: BTreeMap<String, Machine>,
    /// What a new machine gets.
    pub settings: Settings,
    reported: BTreeMap<(RepoId, String), Reported>,
}

#[derive(Clone)]
pub struct Machine {
    pub name: Name,
    pub repo: RepoId,
    pub settings: Settings,
    /// With parity. `None` before its first backup at feature level 15.
    pub stored_bytes: Option<u64>,
    /// Whether it has neither a job nor a good snapshot.
    pub lacks_backup: bool,
    /// The short id of a recent snapshot that looks encrypted.
    pub encrypted_snapshot: Option<String>,
    pub admitted_ago_ms: Option<u64>,
    /// The age of its last good snapshot, if it has no job.
    pub unscheduled_ago_ms: Option<u64>,
    /// Whether its role is one in the whole cluster, which lets it forget.
    has_cluster_role: bool,
    /// The part of its quota that is no setting of the fleet.
    sessions: Option<u32>,
}

/// What the machine of a job has said of it. Nodes can read this, so it has only words from fixed lists.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Reported {
    /// Health codes.
    pub codes: Vec<String>,
    /// Why the last run has failed; empty if it has not.
    pub cause: String,
}

impl Fleet {
    pub async fn load(client: &Client) -> Result<Self> {
        let (jobs, fleet) =
            tokio::try_join!(biased; client.operator()?.jobs(None), Self::without_jobs(client))?;
        Ok(Fleet { jobs, ..fleet })
    }

    pub async fn without_jobs(client: &Client) -> Result<Self> {
        let mut fleet = Fleet::default();
        let mut next = Some(wire::ListMachinesRequest::default());
        while let Some(request) = next {
            let page = client.operator()?.machines(request.clone()).await?;
            next = fleet.add_page(&request, page).map_err(|why| Error::Protocol(why.to_string()))?;
        }
        Ok(fleet)
    }

    /// For a caller that may list only these jobs.
    pub fn of_jobs(jobs: Vec<KnownJob>) -> Self {
        Fleet { jobs, ..Fleet::default() }
    }

    /// Takes the reply to `request`, and returns the request for the next page.
    pub fn add_page(
        &mut self,
        request: &wire::ListMachinesRequest,
        page: wire::ListMachinesReply,
    ) -> Result<Option<wire::ListMachinesRequest>, ApiError> {
        self.settings = Settings::of_entries(&page.settings)?;
        for row in page.machines {
            self.machines.insert(row.name.clone(), Machine::of_row(row)?);
        }
        for wire::JobFindings { repo, job, codes, cause, .. } in page.findings {
            self.reported.insert((RepoId::from_slice(&repo)?, job), Reported { codes, cause });
        }
        let mut next = request.clone();
        next.after = page.next;
        // A cursor that does not advance would loop forever.
        Ok((next.after > request.after).then_some(next))
    }

    /// `None` if nothing is wrong there, or its machine has not said.
    pub fn reported(&self, known: &KnownJob) -> Option<&Reported> {
        self.reported.get(&(known.repo, known.job.name.to_string()))
    }

    /// The settings in which a machine differs from the fleet.
    pub fn differences<'a>(&'a self, machine: &'a Machine) -> impl Iterator<Item = &'a Setting> {
        machine.settings.iter().filter(|own| !self.settings.has(own))
    }
}

impl Machine {
    fn of_row(row: wire::Machine) -> Result<Self, ApiError> {
        let quota = farshore_core::catalogue::Quota::from(row.quota.unwrap_or_default());
        let role = row.role.parse().map_err(|_| ApiError::Invalid(format!("{:?} is no role", row.role)))?;
        Ok(Machine {
            name: row.name.parse()?,
            repo: RepoId::from_slice(&row.repo)?,
            settings: Settings::default().with([
                Setting::Survive(row.policy.map(TryInto::try_into).transpose()?),
                Setting::Retention(row.retention),
                Setting::Lock(row.lock.map(Into::into)),
                Setting::Quota(quota.bytes),
                Setting::DailyQuota(quota.daily_bytes),
                Setting::Role(role),
            ]),
            stored_bytes: row.stored_bytes,
            lacks_backup: row.lacks_backup,
            encrypted_snapshot: Some(row.encrypted_snapshot).filter(|id| !id.is_empty()),
            admitted_ago_ms: row.admitted_ago_ms,
            unscheduled_ago_ms: row.unscheduled_ago_ms,
            has_cluster_role: row.has_cluster_role,
            sessions: quota.sessions,
        })
    }
}

fn repo_bytes(repo: RepoId) -> Bytes {
    Bytes::copy_from_slice(repo.as_bytes())
}
