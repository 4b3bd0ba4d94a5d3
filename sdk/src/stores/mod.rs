//! Opens a repository from the stores themselves, while no cluster runs.
#![expect(missing_docs, reason = "the names say it")]

use farshore_core::topology::Region;
mod cluster;

pub mod as_of;
mod catalogue;
pub mod machines;
mod survey;

pub use cluster::{Need, StoredCluster};
pub use survey::nodes_of;

use crate::activity;
use crate::error::{Error, Result};
use crate::process::warn;
use crate::store::{self, Store};
use farshore_client::cache::Cache;
use farshore_client::{Client, Repository, Secret};
use farshore_core::host::real;
use farshore_core::transfer::Scheduler;
use farshore_node::offline::loader::Loader;
use std::collections::BTreeSet;
use std::ffi::OsStr;

/// Some stores of a cluster, read without it: the disaster path of `farshore --store`.
///
/// It needs no running node and nothing of the cluster's directory, and it writes nothing. A store that is
/// gone causes a [warning](crate::process::on_warning), since the others may suffice.
///
/// ```no_run
/// # async fn example() -> farshore_sdk::Result<()> {
/// use farshore_sdk::{Restore, Stores};
///
/// let repository = Stores::new(["s3://bucket/x", "/mnt/nas/x"])?.open("main", "its passphrase").await?;
/// Restore::new(&repository, &repository.latest().await?, "/tmp/back").run().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Stores {
    /// The cheapest to read comes first.
    stores: Vec<Store>,
    as_of_ms: Option<u64>,
    history: Option<String>,
    /// The stores as they were given, if a machine is chosen.
    shared: Option<Vec<Store>>,
    loader: Loader,
}

impl Stores {
    /// Parses directories, buckets' URLs and remotes of rclone, each with any options.
    pub fn new(addresses: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<Self> {
        let stores =
            addresses.into_iter().map(|address| Ok(store::parse(store::to_text(address.as_ref())?)?.1));
        let mut stores = stores.collect::<Result<Vec<Store>>>()?;
        stores.sort_by_cached_key(Store::read_price);
        Ok(Stores::of(stores))
    }

    /// Reads versioned S3 buckets as they were at a time, in Unix milliseconds.
    pub fn as_of(self, unix_ms: u64) -> Self {
        Stores { as_of_ms: Some(unix_ms), ..self }
    }

    /// Reads one of the machines that share the stores, by the name that `farshore setup --machine` was given.
    pub fn machine(self, name: impl AsRef<str>) -> Self {
        let stores = self.stores.iter().map(|store| machines::part_of(store, name.as_ref())).collect();
        Stores { stores, shared: Some(self.stores), ..self }
    }

    /// Reads only one history, if the stores hold several.
    pub fn history(self, id: impl Into<String>) -> Self {
        Stores { history: Some(id.into()), ..self }
    }

    /// Opens a repository for reading, with a passphrase or another [`Secret`]. If too few stores work,
    /// the error says which others would help.
    pub async fn open(&self, name: &str, secret: impl Into<Secret>) -> Result<Repository> {
        let secret = secret.into();
        let (client, _) = self.connect(Some(name), Need::Data).await?;
        Ok(client.unlock_with(client.find_repository(name).await?, secret).await?)
    }

    /// A read-only client for one repository, and its name. Without a name, the stores must have only one.
    pub async fn connect(&self, name: Option<&str>, need: Need) -> Result<(Client, String)> {
        let (loaded, sharing) = futures_util::future::join(self.load(need), self.sharing_machines()).await;
        if sharing.iter().any(|name| name != machines::TOP) {
            let choice = machines::describe_choice(&sharing);
            if loaded.is_err() && !sharing.contains(machines::TOP) {
                return Err(Error::unavailable(machines::describe_folders(&sharing)));
            }
            warn(&format!("reading the first of the machines that share these stores; {choice}"));
        }
        if let Some(shared) = self.shared.as_ref()
            && loaded.is_err()
            && self.as_of_ms.is_none()
        {
            machines::check_exists(shared, &self.stores).await.map_err(Error::unavailable)?;
        }
        let connected = loaded.and_then(|(stored, sources)| {
            let name = name.map_or_else(|| stored.only_repository(), |name| Ok(name.into()))?;
            let prices = Vec::from_iter(sources.iter().map(|at| self.stores[*at].read_price()));
            Ok((stored.into_client(real::client_host(), &name, need, &prices)?, name))
        });
        if self.as_of_ms.is_none() && !matches!(connected, Ok(((_, true), _))) {
            as_of::suggest(&self.stores).await;
        }
        let ((client, _), name) = connected?;
        Scheduler::of_process().outlast_outages();
        Ok((client, name))
    }

    /// Keeps the catalogue in `cache`, which lists and removes it like a repository with the cluster's id.
    pub fn with_cache(self, cache: &Cache, max_bytes: u64) -> Self {
        let [dir, _] = cache.own_dirs();
        Stores { loader: self.loader.with_cache(dir, max_bytes), ..self }
    }

    /// Takes stores that are parsed already.
    pub fn of(stores: Vec<Store>) -> Self {
        Stores { stores, as_of_ms: None, history: None, shared: None, loader: Loader::new(activity::report) }
    }

    /// The label that the catalogue gives each store; `None` if it has none of the catalogue's shards.
    pub async fn labels(&self) -> Result<Vec<Option<Region>>> {
        let (stored, sources) = self.load(Need::Catalogue).await?;
        let mut labels = vec![None; self.stores.len()];
        for (dir, label) in stored.labels()? {
            labels[sources[dir]] = Some(label);
        }
        Ok(labels)
    }

    pub fn list(&self) -> &[Store] {
        &self.stores
    }

    /// The machines to choose from, unless one is chosen.
    async fn sharing_machines(&self) -> BTreeSet<String> {
        machines::list_all(if self.shared.is_some() { &[] } else { &self.stores }).await
    }

    /// Loads the catalogue. Also returns the position of the store of each node directory.
    async fn load(&self, need: Need) -> Result<(StoredCluster, Vec<usize>)> {
        let stores = &self.stores;
        let history = self.history.clone();
        if self.as_of_ms.is_none() {
            let (nodes, sources) = survey::reachable_nodes(stores).await?.into_iter().unzip();
            let stored = if need == Need::Data || history.is_some() {
                StoredCluster::load(self.loader.clone(), nodes, history).await?
            } else {
                StoredCluster::load_outline(self.loader.clone(), nodes).await?
            };
            return Ok((stored, sources));
        }
        let (positions, past) = as_of::open_reachable(stores, self.as_of_ms).await?;
        let sources =
            positions.iter().zip(&past).flat_map(|(at, past)| vec![*at; past.nodes.len()]).collect();
        Ok((StoredCluster::load_as_of(self.loader.clone(), &past, history).await?, sources))
    }
}
