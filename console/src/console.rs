//! What the console keeps between requests: its connection, its repository and its tasks.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::failure::{Failure, Result};
use crate::input::{profile, secret};
use crate::jobs::control::Notes;
use crate::tasks::Tasks;
use farshore_client::list::{LATEST, pick};
use farshore_client::{Client, Repository, Secret, Snapshot};
use std::sync::Arc;
use tokio::sync::{OnceCell, watch};

/// A secret, and other interpretations of its source.
type Secrets = (Secret, Vec<Secret>);

pub struct Console {
    pub global: Global,
    pub tasks: Tasks,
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
    pub fn new(global: &Global) -> std::result::Result<Self, Exit> {
        if global.stores.is_empty() {
            profile::read_profile(global)?;
        }
        Ok(Console {
            global: global.clone(),
            tasks: Tasks::default(),
            job_notes: watch::Sender::default(),
            secrets: secret::is_given(global).then(|| secret::candidates(global)).transpose()?,
            client: OnceCell::new(),
            repository: OnceCell::new(),
            listing: watch::Sender::default(),
            heads: watch::Sender::default(),
        })
    }

    /// The connection. A failed attempt is repeated by the next call.
    pub async fn client(&self) -> Result<&Client> {
        Ok(self.client.get_or_try_init(|| Box::pin(profile::connect(&self.global))).await?)
    }

    /// The repository, which is opened on first use if a name and a secret were given.
    pub async fn repository(&self) -> Result<&Repository> {
        // That finds the name of their only repository.
        if !self.global.stores.is_empty() {
            self.client().await?;
        }
        match (profile::repo_name(&self.global), &self.secrets) {
            (Ok(name), Some(secrets)) => self.unlock(name, secrets.clone()).await,
            _ => self.repository.get().ok_or_else(|| Failure::locked("")),
        }
    }

    /// The name of the repository, once it is open.
    pub fn opened(&self) -> Option<&str> {
        self.repository.get().map(|repository| repository.name().as_str())
    }

    /// Opens a repository, unless one is open.
    pub async fn unlock(&self, name: &str, secrets: Secrets) -> Result<&Repository> {
        let open = async {
            let client = self.client().await?;
            let sealed = client.find_repository(name).await.map_err(|e| locked_or_down(e.into()))?;
            let unlock = |secret| client.unlock_with(sealed.clone(), secret);
            profile::unlock_with(secrets, unlock).await.map_err(locked_or_down)
        };
        self.repository.get_or_try_init(|| open).await
    }

    /// Lists the snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Arc<[Snapshot]>> {
        let history = self.repository().await?.history().await?;
        let listing: Arc<[Snapshot]> = history.snapshots().into();
        self.heads.send_replace(history.heads().iter().map(|head| head.snapshot.clone()).collect());
        self.listing.send_replace(listing.clone());
        Ok(listing)
    }

    /// The last listing, which contains every snapshot that [`Self::snapshot`] has returned from it.
    pub fn last_listing(&self) -> Arc<[Snapshot]> {
        self.listing.borrow().clone()
    }

    /// Resolves an id, an id prefix, or the latest snapshot if `name` is empty.
    pub async fn snapshot(&self, name: &str) -> Result<Snapshot> {
        let name = if name.is_empty() { LATEST } else { name };
        match pick(&self.last_listing(), name) {
            Ok(known) if name != LATEST => Ok(known.clone()),
            _ => Ok(pick(&self.snapshots().await?, name)?.clone()),
        }
    }
}

fn locked_or_down(exit: Exit) -> Failure {
    if exit.code == exit::UNAVAILABLE { exit.into() } else { Failure::locked(exit.message) }
}
