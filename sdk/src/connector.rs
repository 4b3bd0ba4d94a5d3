//! Connects as the `farshore` command does.

use crate::assessment::Assessment;
use crate::error::{Error, ErrorKind, Result};
use crate::health::Health;
use crate::home::{self, Defaults};
use crate::on_demand::{self, Hold, Starter};
use crate::process::warn;
use crate::{known_nodes, local_cluster};
use farshore_bucket::environment::Environment;
use farshore_client::cache::Cache;
use farshore_client::client::{Freshness, SealedRepository};
use farshore_client::{Client, ConnectOptions, Repository, Secret};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::ClusterId;
use farshore_proto::tls::days_left;
use std::path::PathBuf;
use std::sync::Arc;

/// A certificate that expires in fewer days than this causes a warning.
const EXPIRY_WARNING_DAYS: u64 = 30;

/// Says which cluster and repository to use, and connects to them.
///
/// A cluster that `farshore setup` made on this machine runs only while it is needed. Connecting starts
/// it, and it keeps running for as long as the [`Client`] or one of its repositories lives.
///
/// ```no_run
/// # async fn example() -> farshore_sdk::Result<()> {
/// let connector = farshore_sdk::Connector::from_env()?;
/// println!("{}", connector.health().await?.summary);
/// let photos = connector.repository("photos").open("its passphrase").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Connector {
    profile: PathBuf,
    repository: Option<String>,
    key_file: Option<PathBuf>,
    program: Option<PathBuf>,
    cache: Option<Cache>,
    freshness: Freshness,
    starts_cluster: bool,
    warns_of_expiry: bool,
}

impl Connector {
    /// The cluster and the repository that the command would use without flags: those of `FARSHORE_PROFILE`
    /// and `FARSHORE_REPOSITORY`, or else those of `farshore setup` or `farshore join`. It shares the
    /// command's cache.
    pub fn from_env() -> Result<Self> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let given = variable("FARSHORE_PROFILE").map(PathBuf::from);
        let defaults = if given.is_none() { Defaults::load()? } else { None };
        let profile = given.as_deref().or(defaults.as_ref().map(|defaults| &*defaults.profile));
        let mut connector = Self::new(home::require_profile(profile, defaults.is_some())?);
        if let Some(Defaults { repository, key_file, .. }) = defaults {
            (connector.repository, connector.key_file) = (Some(repository), key_file);
        }
        connector.cache =
            variable("FARSHORE_CACHE_DIR").map(PathBuf::from).or_else(home::cache_dir).map(Cache::new);
        Ok(match variable("FARSHORE_REPOSITORY") {
            Some(name) => connector.repository(name.to_string_lossy()),
            None => connector,
        })
    }

    /// The cluster of this profile file, without a repository or a cache.
    pub fn new(profile: impl Into<PathBuf>) -> Self {
        Connector {
            profile: profile.into(),
            repository: None,
            key_file: None,
            program: None,
            cache: None,
            freshness: Freshness::Confirmed,
            starts_cluster: true,
            warns_of_expiry: true,
        }
    }

    /// Chooses the repository.
    pub fn repository(self, name: impl Into<String>) -> Self {
        let repository = Some(name.into());
        Connector {
            key_file: if repository == self.repository { self.key_file } else { None },
            repository,
            ..self
        }
    }

    /// Gives the path of the `farshore` program that starts the cluster, if it is not on the `PATH`.
    pub fn program(self, path: impl Into<PathBuf>) -> Self {
        // The cluster starts in another directory.
        let path = path.into();
        Connector { program: Some(std::path::absolute(&path).unwrap_or(path)), ..self }
    }

    /// Sets whether connecting starts a cluster that runs on demand. By default it does.
    pub fn start_cluster(self, starts_cluster: bool) -> Self {
        Connector { starts_cluster, ..self }
    }

    /// Chooses the local cache of directories, or none.
    pub fn cache(self, cache: Option<Cache>) -> Self {
        Connector { cache, ..self }
    }

    /// Sets whether reads need a quorum. By default they do.
    pub fn freshness(self, freshness: Freshness) -> Self {
        Connector { freshness, ..self }
    }

    /// Sets whether a certificate that expires within a month causes a warning. By default it does.
    pub fn warn_of_expiry(self, warns_of_expiry: bool) -> Self {
        Connector { warns_of_expiry, ..self }
    }

    /// Connects to the cluster.
    pub async fn connect(&self) -> Result<Client> {
        let (hold, cluster, options) = self.prepare().await?;
        let client = options.connect().await.map_err(|why| self.explain(why.into()))?;
        Ok(self.adopt(client, cluster, hold))
    }

    /// Connects and finds the repository in one round trip, so that a wrong name shows before a prompt.
    pub async fn find(&self) -> Result<(Client, SealedRepository)> {
        // A mistyped profile also hides the default repository, and is then the cause.
        let name = home::require_repository(self.repository.as_deref()).map_err(|why| {
            farshore_client::local::profile(&self.profile).map_or_else(Error::from, |_| why)
        })?;
        let (hold, cluster, options) = self.prepare().await?;
        let (client, sealed) = options.find(name).await.map_err(|why| self.explain(why.into()))?;
        Ok((self.adopt(client, cluster, hold), sealed))
    }

    /// Connects and opens the repository with a passphrase or another [`Secret`]. It reads from the
    /// stores that cost least.
    pub async fn open(&self, secret: impl Into<Secret>) -> Result<Repository> {
        let secret = secret.into();
        let (client, sealed) = self.find().await?;
        client.warm_up();
        // Prices need a quorum, and no read depends on them.
        let client = match self.freshness {
            Freshness::Confirmed => client.preferring_cheap_stores().await.unwrap_or(client),
            _ => client,
        };
        Ok(client.unlock_with(sealed, secret).await?)
    }

    /// Asks whether the data is safe, as `farshore status` does. It needs no passphrase.
    pub async fn health(&self) -> Result<Health> {
        let client = self.connect().await?;
        let all = Assessment::load(&client, Some(&self.profile), self.repository.as_deref()).await?;
        match all.last_backup_ms {
            Err(missing) if missing.kind() == ErrorKind::RepositoryMissing => Err(missing),
            _ => Ok(all.judge([&all.of_cluster[..], &all.of_machine, &all.questions].concat(), true)),
        }
    }

    async fn prepare(&self) -> Result<(Option<Hold>, ClusterId, ConnectOptions)> {
        let dir = local_cluster::up(Some(&self.profile));
        let hold = match dir.filter(|dir| self.starts_cluster && on_demand::is_enabled(dir)) {
            Some(dir) => {
                let program = self.program.clone().unwrap_or("farshore".into());
                on_demand::hold(dir, Starter { program, env: Environment::of_process() }).await?
            }
            None => None,
        };
        // A start may have rewritten the profile.
        let (mut profile, host) = farshore_client::local::profile_and_host(&self.profile)?;
        known_nodes::recall(&mut profile);
        if self.warns_of_expiry
            && let Ok(Some(days @ ..EXPIRY_WARNING_DAYS)) =
                days_left(&profile.credentials(), SystemClock.now_ms())
        {
            warn(&format!("the certificate of this machine expires in {days} days; see farshore doctor"));
        }
        Ok((hold, profile.cluster, ConnectOptions::new(profile).host(host).freshness(self.freshness)))
    }

    fn adopt(&self, mut client: Client, cluster: ClusterId, hold: Option<Hold>) -> Client {
        known_nodes::remember(cluster, &client);
        if let Some(cache) = &self.cache {
            client = client.with_cache(cache.clone());
        }
        hold.map_or(client.clone(), |hold| client.keeping(Arc::new(hold)))
    }

    /// A stopped `up` is no fault of the network.
    fn explain(&self, error: Error) -> Error {
        let stopped = local_cluster::stopped(Some(&self.profile));
        stopped.filter(|_| error.kind() == ErrorKind::Unavailable).unwrap_or(error)
    }
}
