//! The settings that the fleet has for all its machines. The list of members holds them as JSON.
#![expect(missing_docs, reason = "the names say it")]

use super::super::Client;
use crate::error::{Error, Result};
use farshore_core::catalogue::command::FLEET_PREFIX;
use farshore_core::catalogue::{RepoLock, Role};
use farshore_core::id::RepoId;
use farshore_core::policy::Policy;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One setting with its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Setting {
    /// `None` follows the topology.
    Survive(Option<Policy>),
    /// The text of a retention policy.
    Retention(Option<String>),
    Lock(Option<RepoLock>),
    /// Bytes with parity.
    Quota(Option<u64>),
    DailyQuota(Option<u64>),
    Role(Role),
}

impl Setting {
    pub fn key(&self) -> &'static str {
        match self {
            Setting::Survive(_) => "survive",
            Setting::Retention(_) => "retention",
            Setting::Lock(_) => "lock",
            Setting::Quota(_) => "quota",
            Setting::DailyQuota(_) => "daily-quota",
            Setting::Role(_) => "role",
        }
    }
}

/// A value for each setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings([Setting; 6]);

impl Default for Settings {
    fn default() -> Self {
        use Setting::{DailyQuota, Lock, Quota, Retention, Survive};
        Settings([
            Survive(None),
            Retention(None),
            Lock(None),
            Quota(None),
            DailyQuota(None),
            Setting::Role(Role::Backup),
        ])
    }
}

impl Settings {
    /// Those of the fleet.
    pub async fn load(client: &Client) -> Result<Self> {
        let request = wire::ListMachinesRequest { only_settings: true, ..Default::default() };
        let entries = client.operator()?.machines(request).await?.settings;
        Self::of_entries(&entries).map_err(|why| Error::Protocol(why.to_string()))
    }

    /// Settings of a later release are left out.
    pub(super) fn of_entries(entries: &BTreeMap<String, String>) -> Result<Self, ApiError> {
        let defaults = Settings::default();
        let stored = defaults.iter().filter_map(|setting| entries.get(&entry_key(setting)));
        let stored: Result<Vec<Setting>, _> = stored.map(|text| serde_json::from_str(text)).collect();
        Ok(defaults.with(stored.map_err(|why| ApiError::Invalid(format!("the fleet's settings: {why}")))?))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Setting> {
        self.0.iter()
    }

    pub fn has(&self, setting: &Setting) -> bool {
        self.0.contains(setting)
    }

    /// The value of the same setting.
    pub fn like(&self, other: &Setting) -> &Setting {
        self.iter().find(|own| own.key() == other.key()).expect("each setting has a value")
    }

    #[must_use]
    pub fn with(mut self, changes: impl IntoIterator<Item = Setting>) -> Self {
        for new in changes {
            self.0.iter_mut().filter(|old| old.key() == new.key()).for_each(|old| *old = new.clone());
        }
        self
    }

    pub fn has_retention(&self) -> bool {
        !self.has(&Setting::Retention(None))
    }
}

fn entry_key(setting: &Setting) -> String {
    format!("{FLEET_PREFIX}{}", setting.key())
}

/// Makes these the fleet's values.
pub(super) async fn store(client: &Client, settings: &[Setting]) -> Result<()> {
    let request = wire::ChangeMembersRequest {
        entries: settings
            .iter()
            .map(|setting| (entry_key(setting), serde_json::json!(setting).to_string()))
            .collect(),
        ..Default::default()
    };
    client.operator()?.change_members(request).await.map(drop)
}

/// Whether the cluster applies retention to a repository. It needs no key.
pub async fn has_retention(client: &Client, repo: RepoId) -> Result<bool> {
    Ok(client.catalogue().settings(repo).await?.0.retention.is_some())
}
