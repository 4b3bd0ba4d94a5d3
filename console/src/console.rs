//! What the console keeps between requests: its connection, its repository and its tasks.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::failure::{Failure, Result};
use crate::input::{profile, secret};
use crate::jobs::control::Notes;
use crate::tasks::Tasks;
use farshore_client::list::{LATEST, pick};
use farshore_client::{Client, Repository, Secret, Snapshot};
use farshore_sdk::home::Defaults;
use farshore_sdk::store::Store;
use farshore_sdk::{local_cluster, on_demand};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{OnceCell, watch};

/// A secret, and other interpretations of its source.
type Secrets = (Secret, Vec<Secret>);

/// What the user has typed for later requests. No page shows its secrets.
#[derive(Default)]
pub(crate) struct Typed {
    pub repository: Option<String>,
    pub passphrase: Option<String>,
    /// Another machine's repository, whose snapshots are shown in place of the own. Jobs never use it.
    pub browsed: Option<String>,
    /// The passphrase for a setup or a recovery, which may be wrong.
    pub candidate: Option<String>,
    /// The tested stores for a setup and for a recovery, each with its argument for `setup`.
    pub stores: [Vec<(String, Store)>; 2],
}

pub(crate) struct Console {
    pub global: Global,
    pub tasks: Arc<Tasks>,
    pub typed: watch::Sender<Typed>,
    /// The last setup that had ended when this was created.
    setup: Option<u64>,
    /// [`Typed::browsed`] when this was created.
    pub browsed: Option<String>,
    /// What the user should know about the job that was saved last.
    pub job_notes: watch::Sender<Notes>,
    /// From the flags or the environment.
    secrets: Option<Secrets>,
    client: OnceCell<Client>,
    repository: OnceCell<Repository>,
    /// The last listing, oldest first. Browsing within a snapshot needs no new one.
    listing: watch::Sender<Arc<[Snapshot]>>,
    /// The newest snapshot of each series in it.
    pub heads: watch::Sender<Vec<Snapshot>>,
}

impl Console {
    /// Reads the local files that the flags name, so that a mistake in them is reported at once.
    pub(crate) fn new(global: &Global) -> std::result::Result<Self, Exit> {
        let secrets = secret::is_given(global).then(|| secret::candidates(global)).transpose()?;
        let console = Self::of(global.clone(), secrets, Arc::default());
        if global.stores.is_empty() && console.is_set_up() {
            profile::read_profile(global)?;
        }
        Ok(console)
    }

    fn of(global: Global, secrets: Option<Secrets>, tasks: Arc<Tasks>) -> Self {
        Console {
            global,
            setup: tasks.last_ended_setup(),
            browsed: None,
            tasks,
            typed: watch::Sender::default(),
            job_notes: watch::Sender::default(),
            secrets,
            client: OnceCell::new(),
            repository: OnceCell::new(),
            listing: watch::Sender::default(),
            heads: watch::Sender::default(),
        }
    }

    /// A successor that connects again, with the user's present defaults.
    pub(crate) fn disconnected(&self) -> Self {
        let mut global = self.global.clone();
        if (global.profile.is_none() || global.is_default_profile)
            && let Ok(Some(defaults)) = Defaults::load()
        {
            if !global.given.iter().any(|given| given.long.starts_with("repo")) {
                global.repo = None;
            }
            profile::apply_defaults(defaults, &mut global);
        }
        let new = Self::of(global, self.secrets.clone(), self.tasks.clone());
        let browsed = self.typed.borrow().browsed.clone();
        Console { browsed, typed: self.typed.clone(), job_notes: self.job_notes.clone(), ..new }
    }

    /// Whether a setup may have changed the cluster's addresses or keys, or another repository is wanted.
    pub(crate) fn is_outdated(&self) -> bool {
        self.setup != self.tasks.last_ended_setup() || self.browsed != self.typed.borrow().browsed
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.client.initialized()
    }

    pub(crate) fn is_set_up(&self) -> bool {
        let is_there =
            |profile: &Path| !self.global.is_default_profile || !matches!(profile.try_exists(), Ok(false));
        !self.global.stores.is_empty() || self.global.profile().is_some_and(is_there)
    }

    /// The directory of the cluster, if that is the one that a plain `farshore setup` changes.
    pub(crate) fn own_cluster(&self) -> Option<PathBuf> {
        let is_default = |dir: &PathBuf| local_cluster::default_dir().is_ok_and(|default| default == *dir);
        let dir = local_cluster::up(self.global.profile()).filter(is_default)?;
        (on_demand::is_enabled(&dir) && self.check_writable().is_ok()).then_some(dir)
    }

    pub(crate) fn check_writable(&self) -> Result<()> {
        if !self.global.stores.is_empty() || self.global.stale {
            return Err(Failure::invalid("with --store or --stale the console only reads"));
        }
        Ok(())
    }

    /// The flags, with any repository and passphrase that were typed in place of theirs.
    pub(crate) fn with_typed(&self) -> Global {
        let typed = self.typed.borrow();
        let logged_in = |passphrase| self.with_login(typed.repository.clone(), passphrase);
        typed.passphrase.clone().map_or_else(|| self.global.clone(), logged_in)
    }

    pub(crate) fn with_login(&self, repository: Option<String>, passphrase: String) -> Global {
        let global = self.global.clone();
        Global {
            repo: repository.or(global.repo),
            password: Some(passphrase),
            password_file: None,
            password_command: None,
            key_file: None,
            recovery_key_file: None,
            ..global
        }
    }

    /// The connection. A failed attempt is repeated by the next call.
    pub(crate) async fn client(&self) -> Result<&Client> {
        Ok(self.client.get_or_try_init(|| Box::pin(profile::connect(&self.global))).await?)
    }

    /// The repository, which is opened on first use if a name and a secret were given.
    pub(crate) async fn repository(&self) -> Result<&Repository> {
        // That finds the name of their only repository.
        if !self.global.stores.is_empty() {
            self.client().await?;
        }
        let global = self.with_typed();
        match (self.browsed.as_deref().map_or_else(|| profile::repo_name(&global), Ok), self.secrets()) {
            (Ok(name), Some(secrets)) => self.unlock(name, secrets).await,
            _ => self.repository.get().ok_or_else(|| Failure::locked("")),
        }
    }

    fn secrets(&self) -> Option<Secrets> {
        self.typed.borrow().passphrase.as_deref().map(interpretations).or_else(|| self.secrets.clone())
    }

    /// Opens a machine's repository for one request.
    pub(crate) async fn repository_of(&self, name: &str) -> Result<Repository> {
        let secrets = self.secrets().ok_or_else(|| Failure::locked(""))?;
        let client = self.client().await?;
        let sealed = client.find_repository(name).await?;
        Ok(profile::unlock_with(secrets, |secret| client.unlock_with(sealed.clone(), secret)).await?)
    }

    /// The name of the repository, once it is open.
    pub(crate) fn opened(&self) -> Option<&str> {
        self.repository.get().map(|repository| repository.name().as_str())
    }

    /// Opens a repository with a typed passphrase and remembers both, unless one is open.
    pub(crate) async fn log_in(&self, name: &str, passphrase: &str) -> Result<()> {
        if self.opened().is_none() {
            self.unlock(name, interpretations(passphrase)).await?;
            self.typed.send_modify(|typed| {
                if typed.browsed.as_deref() != Some(name) {
                    typed.repository = Some(name.into());
                    typed.browsed = None;
                }
                typed.passphrase = Some(passphrase.into());
            });
        }
        Ok(())
    }

    async fn unlock(&self, name: &str, secrets: Secrets) -> Result<&Repository> {
        let open = async {
            let client = self.client().await?;
            let sealed = client.find_repository(name).await.map_err(|e| locked_or_down(e.into()))?;
            let unlock = |secret| client.unlock_with(sealed.clone(), secret);
            profile::unlock_with(secrets, unlock).await.map_err(locked_or_down)
        };
        self.repository.get_or_try_init(|| open).await
    }

    /// Lists the snapshots, oldest first.
    pub(crate) async fn snapshots(&self) -> Result<Arc<[Snapshot]>> {
        let index = self.repository().await?.snapshot_index().await?;
        let listing: Arc<[Snapshot]> = index.snapshots().into();
        self.heads.send_replace(index.heads().iter().map(|head| head.snapshot.clone()).collect());
        self.listing.send_replace(listing.clone());
        Ok(listing)
    }

    /// The last listing, which contains every snapshot that [`Self::snapshot`] has returned from it.
    pub(crate) fn last_listing(&self) -> Arc<[Snapshot]> {
        self.listing.borrow().clone()
    }

    /// Resolves an id, an id prefix, or the latest snapshot if `name` is empty.
    pub(crate) async fn snapshot(&self, name: &str) -> Result<Snapshot> {
        let name = if name.is_empty() { LATEST } else { name };
        match pick(&self.last_listing(), name) {
            Ok(known) if name != LATEST => Ok(known.clone()),
            _ => match pick(&self.snapshots().await?, name) {
                // No listing has the departures.
                Err(_) if name != LATEST => {
                    Ok(self.repository().await?.resolve(name.as_bytes(), &Default::default()).await?.0)
                }
                found => Ok(found?.clone()),
            },
        }
    }
}

/// A pasted passphrase may bring spaces that its file did not count.
fn interpretations(typed: &str) -> Secrets {
    let trimmed = Some(typed.trim()).filter(|trimmed| *trimmed != typed).map(Secret::passphrase);
    (Secret::passphrase(typed), Vec::from_iter(trimmed))
}

fn locked_or_down(exit: Exit) -> Failure {
    if exit.code == exit::UNAVAILABLE { exit.into() } else { Failure::locked(exit.message) }
}
