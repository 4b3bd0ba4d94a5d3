//! Creates repositories.

use super::{Client, NewKey, Repository, parse_name};
use crate::crypto::{KdfParams, MasterKey, Secret, SlotKind, SlotNote};
use crate::error::{Error, Result};
use crate::format::RepoConfig;
use crate::format::config::Settings;
use crate::local;
use farshore_core::catalogue::RepoRecord;
use farshore_core::host::random;
use farshore_core::id::RepoId;
use farshore_core::level::{
    FEATURE_LEVEL, LEVEL_CONFIRMED_RUNS, LEVEL_KEYS, LEVEL_LIVE_PARTS, LEVEL_OPERATIONS,
};
use farshore_core::policy::{Policy, widest_default};

/// The settings of a new repository. The default is that of `farshore init`.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct CreateOptions {
    policy: Option<Policy>,
    kdf: KdfParams,
    config: RepoConfig,
}

impl CreateOptions {
    /// Sets the losses to survive. By default it is the most that the nodes allow, also as they change.
    pub fn policy(self, policy: Policy) -> Self {
        CreateOptions { policy: Some(policy), ..self }
    }

    /// Sets the cost of hashing a passphrase.
    pub fn kdf(self, kdf: KdfParams) -> Self {
        CreateOptions { kdf, ..self }
    }

    /// Sets the sizes of chunks and packs, and the compression.
    pub fn config(self, config: RepoConfig) -> Self {
        CreateOptions { config, ..self }
    }
}

impl Client {
    /// Opens a repository, and first [creates](Self::create) it with `options` if it does not exist.
    pub async fn open_or_create(
        &self,
        name: &str,
        secret: impl Into<Secret>,
        options: CreateOptions,
    ) -> Result<Repository> {
        let secret = secret.into();
        let sealed = match self.find_repository(name).await {
            Err(Error::RepositoryMissing(_)) if secret.is_empty() => {
                return Err(Error::Invalid("the passphrase is empty".into()));
            }
            Err(Error::RepositoryMissing(_)) => match self.create(name, secret.clone(), options).await {
                // Another program was faster.
                Err(Error::RepositoryExists(_)) => self.find_repository(name).await?,
                created => return created,
            },
            found => found?,
        };
        self.unlock_with(sealed, secret).await
    }

    /// Creates a repository with a passphrase or another [`Secret`]. If the cluster cannot meet the policy,
    /// the error names the closest one that it can.
    pub async fn create(
        &self,
        name: &str,
        secret: impl Into<Secret>,
        options: CreateOptions,
    ) -> Result<Repository> {
        let CreateOptions { policy: requested, kdf, mut config } = options;
        let note = SlotNote {
            user: local::user_name(),
            host: local::host_name(),
            created_ms: self.0.host.clock.now_ms(),
        };
        let key = NewKey { secret: secret.into(), kdf, note };
        // If the nodes are not upgraded yet, clients may not be either, so the repository uses the
        // formats of their time.
        let level = self.status().await.map_or(FEATURE_LEVEL, |status| status.feature_level);
        if level < LEVEL_LIVE_PARTS {
            config.bundle_bytes = 0;
        }
        let policy = requested.unwrap_or(widest_default(&self.topology().await?.nodes));
        let settings = Settings { config, has_patches: level >= LEVEL_CONFIRMED_RUNS };
        let repository = self.create_with_settings(name, policy, &key, settings, level < LEVEL_KEYS).await?;
        // Ask for the level again, since a new cluster may have raised it meanwhile.
        if let (None, Some(direct)) = (requested, &self.0.direct)
            && (level >= LEVEL_OPERATIONS || self.status().await?.feature_level >= LEVEL_OPERATIONS)
        {
            direct.operator.use_default_policy(repository.id()).await.map_err(|why| {
                Error::Invalid(format!(
                    "repository {name} was created, but its policy may not follow the topology: {why}; run \
                     `farshore policy --survive default`"
                ))
            })?;
        }
        Ok(repository)
    }

    /// Creates a repository. Fails if the cluster cannot meet the policy; the error names the
    /// closest policy that it can meet.
    pub async fn create_repository(
        &self,
        name: &str,
        policy: Policy,
        passphrase: &str,
        kdf: KdfParams,
    ) -> Result<Repository> {
        self.create_repository_as(name, policy, passphrase, kdf, RepoConfig::default()).await
    }

    /// Creates a repository with custom settings.
    pub async fn create_repository_as(
        &self,
        name: &str,
        policy: Policy,
        passphrase: &str,
        kdf: KdfParams,
        config: RepoConfig,
    ) -> Result<Repository> {
        let note =
            SlotNote { user: String::new(), host: String::new(), created_ms: self.0.host.clock.now_ms() };
        let key = NewKey { secret: Secret::passphrase(passphrase), kdf, note };
        self.create_repository_with(name, policy, &key, config, false).await
    }

    /// Creates a repository with any kind of key. With `for_old`, it uses only formats that clients
    /// before feature level 5 can read: their slot for a passphrase, no padding, bundles or patches.
    pub async fn create_repository_with(
        &self,
        name: &str,
        policy: Policy,
        key: &NewKey,
        config: RepoConfig,
        for_old: bool,
    ) -> Result<Repository> {
        self.create_with_settings(name, policy, key, Settings { config, has_patches: !for_old }, for_old)
            .await
    }

    async fn create_with_settings(
        &self,
        name: &str,
        policy: Policy,
        key: &NewKey,
        Settings { config, has_patches }: Settings,
        for_old: bool,
    ) -> Result<Repository> {
        let name = parse_name(name)?;
        if !config.is_sound() {
            return Err(Error::Invalid(format!("the repository's settings are out of range: {config:?}")));
        }
        match self.0.api.get_repository(&name).await {
            Err(Error::RepositoryMissing(_)) => {}
            Ok(_) => return Err(Error::RepositoryExists(name.to_string())),
            Err(other) => return Err(other),
        }
        self.scheme_for(&policy).await?;
        let entropy = self.0.host.entropy.clone();
        let id = RepoId(random(entropy.as_ref()));
        let master = MasterKey::new(entropy.as_ref());
        let keys = master.keys(id);
        let (slot, unlocked) = match key.secret.kind() {
            SlotKind::Passphrase if for_old => self.old_slot(id, &master, key).await?,
            _ => self.new_slot(id, &master, &master, key).await?,
        };
        let config = if for_old { RepoConfig { padded: false, bundle_bytes: 0, ..config } } else { config };
        let sealed_config = Settings { config, has_patches }.seal(&keys, entropy.as_ref());
        let record = RepoRecord { id, name, policy, sealed_config, key_slots: vec![slot] };
        let record = self.0.api.create_repository(record).await?;
        Ok(Repository::new(self, record, unlocked, keys, config))
    }
}
