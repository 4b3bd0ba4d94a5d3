//! Creates repositories.

use super::{Client, NewKey, Repository, parse_name};
use crate::crypto::{KdfParams, MasterKey, Secret, SlotNote};
use crate::error::{Error, Result};
use crate::format::RepoConfig;
use crate::local;
use farshore_core::catalogue::RepoRecord;
use farshore_core::host::random;
use farshore_core::id::RepoId;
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
        let CreateOptions { policy: requested, kdf, config } = options;
        let note = SlotNote {
            user: local::user_name(),
            host: local::host_name(),
            created_ms: self.0.host.clock.now_ms(),
        };
        let key = NewKey { secret: secret.into(), kdf, note };
        let policy = requested.unwrap_or(widest_default(&self.topology().await?.nodes));
        let repository = self.create_with_key(name, policy, &key, config).await?;
        if let (None, Some(direct)) = (requested, &self.0.direct) {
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
        self.create_with_key(name, policy, &key, config).await
    }

    async fn create_with_key(
        &self,
        name: &str,
        policy: Policy,
        key: &NewKey,
        config: RepoConfig,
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
        let (slot, unlocked) = self.new_slot(id, &master, &master, key).await?;
        let sealed_config = config.seal(&keys, entropy.as_ref());
        let record = RepoRecord { id, name, policy, sealed_config, key_slots: vec![slot] };
        let record = self.0.api.create_repository(record).await?;
        Ok(Repository::new(self, record, unlocked, keys, config))
    }
}
