//! Loads the catalogue from node directories, and makes a client of it.
#![expect(missing_docs, reason = "the names say it")]

use super::as_of;
use super::catalogue::ExportedCatalogue;
use crate::activity;
use crate::error::{Error, ErrorKind};
use crate::process::warn;
use crate::text::ago;
use farshore_client::Client;
use farshore_core::host::{Host, WallClock, real::SystemClock};
use farshore_core::id::{NodeId, PackNo, RepoId, ShardId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_node::offline::as_of::PastStore;
use farshore_node::offline::loader::Loader;
use farshore_node::offline::outline::Outline;
use farshore_node::offline::{Forks, NodeDir, Offline, OfflineError, Shortfall};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a client will read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Only the catalogue, which far fewer stores suffice for.
    Catalogue,
    /// Directories or files of snapshots.
    Data,
    /// Probably only one directory or file, which needs only a part of a large catalogue.
    Path,
}

/// A cluster as some of its stores describe it.
pub struct StoredCluster {
    pub offline: Offline,
    pub forks: Forks,
    /// Whether the stores are those of `up`, which hold all nodes of a region.
    by_region: bool,
    /// Set if the view of `offline` is only an outline.
    outline: Option<Outline>,
}

impl StoredCluster {
    /// Loads the catalogue, and warns of anything that could not be read.
    pub async fn open(nodes: Vec<NodeDir>, history: Option<String>) -> Result<Self, Error> {
        Self::load(Loader::new(activity::report), nodes, history).await
    }

    pub(super) async fn load(
        loader: Loader,
        nodes: Vec<NodeDir>,
        history: Option<String>,
    ) -> Result<Self, Error> {
        let by_region = nodes.iter().any(|node| !node.prefix.is_empty());
        Self::of(activity::during(loader.open(nodes, history)).await, by_region)
    }

    pub(super) async fn load_outline(loader: Loader, nodes: Vec<NodeDir>) -> Result<Self, Error> {
        let by_region = nodes.iter().any(|node| !node.prefix.is_empty());
        match activity::during(loader.open_outline(nodes)).await {
            Ok((offline, forks, outline)) => {
                Ok(StoredCluster { outline, ..Self::of(Ok((offline, forks)), by_region)? })
            }
            Err(error) => Self::of(Err(error), by_region),
        }
    }

    /// Like [`StoredCluster::open`], for stores as of some time.
    pub(crate) async fn open_as_of(stores: &[PastStore], history: Option<String>) -> Result<Self, Error> {
        Self::load_as_of(Loader::new(activity::report), stores, history).await
    }

    pub(super) async fn load_as_of(
        loader: Loader,
        stores: &[PastStore],
        history: Option<String>,
    ) -> Result<Self, Error> {
        let by_region = stores.iter().flat_map(|store| &store.nodes).any(|node| !node.prefix.is_empty());
        match activity::during(loader.open_as_of(stores, history)).await {
            Err(OfflineError::NoExport) => Err(as_of::too_early()),
            Err(few @ OfflineError::TooFew { .. }) => {
                Err(Error::unavailable(format!("{few}; or its versions of that time have expired")))
            }
            opened => Self::of(opened, by_region),
        }
    }

    fn of(opened: Result<(Offline, Forks), OfflineError>, by_region: bool) -> Result<Self, Error> {
        let (offline, forks) = opened.map_err(|error| match error {
            OfflineError::NoExport | OfflineError::TooFew { .. } => Error::unavailable(error),
            _ => Error::failure(error),
        })?;
        offline.doubts.iter().for_each(|doubt| warn(doubt));
        Ok(StoredCluster { offline, forks, by_region, outline: None })
    }

    /// A read-only client for one repository, and whether that has snapshots and all its packs. `prices` has
    /// the read price of each node directory, or is empty.
    pub fn into_client(
        mut self,
        host: Host,
        name: &str,
        need: Need,
        prices: &[u64],
    ) -> Result<(Client, bool), Error> {
        if !self.forks.described.is_empty() {
            warn(
                "these stores hold several histories, and the snapshots of all are shown; --history ID reads one",
            );
            self.forks.described.iter().for_each(|line| warn(line));
        }
        let forks = std::mem::take(&mut self.forks.views);
        let repo = self.offline.view.repo_by_name(name).map_err(Error::failure)?;
        let repo = repo.ok_or_else(|| self.no_repository(name))?;
        let mut is_whole =
            !self.offline.view.snapshots(repo.id, None, 1, false).map_err(Error::failure)?.rows.is_empty();
        if let Some((shortfall, advice)) = self.shortfall(Some(repo.id))? {
            if need != Need::Catalogue && shortfall.unreadable == shortfall.packs && forks.is_empty() {
                return Err(Error::unavailable(advice));
            }
            warn(&if forks.is_empty() { advice } else { format!("in one of the histories, {advice}") });
            is_whole = false;
        }
        self.warn_of_absent_stores()?;
        let prices = prices_by_node(&self.offline, repo.id, prices)?;
        let Offline { cluster, view, shards, .. } = self.offline;
        let catalogue =
            ExportedCatalogue { cluster, view, outline: self.outline, forks, shards: shards.clone() };
        Ok((Client::from_parts(host, Arc::new(catalogue), shards).with_read_prices(prices), is_whole))
    }

    /// A client for the catalogue alone, for example to test a secret.
    pub(crate) fn into_catalogue_client(self, host: Host) -> Client {
        let Offline { cluster, view, shards, .. } = self.offline;
        let catalogue = ExportedCatalogue {
            cluster,
            view,
            outline: self.outline,
            forks: Vec::new(),
            shards: shards.clone(),
        };
        Client::from_parts(host, Arc::new(catalogue), shards)
    }

    /// If some packs cannot be read: how many, and a sentence on the stores that are needed.
    pub(crate) fn shortfall(&self, repo: Option<RepoId>) -> Result<Option<(Shortfall, String)>, Error> {
        let found = self.offline.shortfall(repo, |node| self.store_of(node)).map_err(Error::failure)?;
        let candidates = Vec::from_iter(found.candidates.iter().map(String::as_str)).join(", ");
        let remedy = match found.needed {
            0 => "no other store has it".into(),
            1 => format!("1 more store is needed, out of: {candidates}"),
            needed => format!("{needed} more stores are needed, out of: {candidates}"),
        };
        let extent = if found.unreadable == found.packs { "the data" } else { "some data" };
        let mut advice = format!("{extent} cannot be read from these stores; {remedy}");
        if found.unreadable == 0 {
            return Ok(None);
        }
        let [given, absent] = self.given_and_absent()?;
        let incomplete = Vec::from_iter(&(&found.candidates & &given) - &absent);
        if !incomplete.is_empty() {
            advice += &format!("; files are missing from the given copy of {}", incomplete.join(", "));
        }
        Ok(Some((found, advice)))
    }

    fn store_of(&self, node: &NodeRecord) -> String {
        if self.by_region {
            node.region.to_string()
        } else {
            format!("node {} in {}", node.name, node.region)
        }
    }

    /// The stores with a node that was given, and those with one that was not. Retired ones are in neither.
    fn given_and_absent(&self) -> Result<[BTreeSet<String>; 2], Error> {
        let absent = self.offline.absent_nodes().map_err(Error::failure)?;
        let mut given = self.offline.view.nodes().map_err(Error::failure)?;
        given.retain(|node| node.state != NodeState::Retired && !node.is_witness() && !absent.contains(node));
        Ok([given, absent].map(|nodes| BTreeSet::from_iter(nodes.iter().map(|node| self.store_of(node)))))
    }

    /// Half of the stores may have taken backups while the given ones were away.
    fn warn_of_absent_stores(&self) -> Result<(), Error> {
        let [given, absent] = self.given_and_absent()?;
        let absent = Vec::from_iter(&absent - &given);
        if !given.is_empty() && absent.len() >= given.len() {
            let age = ago(SystemClock.now_ms().saturating_sub(self.offline.view.time_ms()));
            warn(&format!(
                "these stores were last written {age}; newer backups may be in {}",
                absent.join(", ")
            ));
        }
        Ok(())
    }

    /// The first few repositories, for a user who has to remember a name.
    pub(crate) fn repositories(&self) -> Vec<String> {
        let repos = self.offline.view.repos(None, 20).map(|page| page.rows).unwrap_or_default();
        repos.iter().map(|repo| repo.name.to_string()).collect()
    }

    pub(super) fn only_repository(&self) -> Result<String, Error> {
        match &self.repositories()[..] {
            [only] => Ok(only.clone()),
            [] => {
                Err(Error::code(ErrorKind::RepositoryMissing.exit_code(), "these stores have no repository"))
            }
            all => Err(Error::failure(format!(
                "these stores have several repositories; choose one with -r: {}",
                all.join(", ")
            ))),
        }
    }

    /// The region of each node directory, by its position, as its shards of exports and packs show it.
    pub(super) fn labels(&self) -> Result<BTreeMap<usize, Region>, Error> {
        let Offline { view, shards, .. } = &self.offline;
        let nodes = view.nodes().map_err(Error::failure)?;
        let exports = view.exports().map_err(Error::failure)?;
        let packs = view.all_packs(PackNo(0), PAGE_ROWS_MAX).map_err(Error::failure)?.rows;
        let parts = exports.iter().flat_map(|export| &export.parts).map(|part| (part.stripe(), &part.shards));
        let mut labels = BTreeMap::new();
        for (stripe, records) in parts.chain(packs.iter().map(|pack| (pack.stripe.id, &pack.stripe.shards))) {
            for (record, index) in records.iter().zip(0..) {
                let node = nodes.iter().find(|node| Some(node.id) == record.node);
                // A shard that has moved may still have a copy in its old store.
                if let Some((dir, node)) = shards.source_of(ShardId { stripe, index }).zip(node) {
                    labels.entry(dir).or_insert_with(Vec::new).push(&node.region);
                }
            }
        }
        let most_common = |mut regions: Vec<&Region>| {
            regions.sort();
            regions.chunk_by(|a, b| a == b).max_by_key(|same| same.len()).map(|same| same[0].clone())
        };
        Ok(labels.into_iter().filter_map(|(dir, regions)| Some((dir, most_common(regions)?))).collect())
    }

    fn no_repository(&self, name: &str) -> Error {
        let known = self.repositories();
        let known = if known.is_empty() { "none".into() } else { known.join(", ") + ". Choose with -r NAME" };
        Error::code(
            ErrorKind::RepositoryMissing.exit_code(),
            format!("these stores have no repository {name:?}; they have: {known}"),
        )
    }
}

/// Gives each node the read price of the directory that its shards are found in.
fn prices_by_node(offline: &Offline, repo: RepoId, prices: &[u64]) -> Result<BTreeMap<NodeId, u64>, Error> {
    let mut by_node = BTreeMap::new();
    let mut seen_dirs = BTreeSet::new();
    let mut next = Some(PackNo(0));
    while let Some(from) = next
        && seen_dirs.len().min(by_node.len()) < prices.len()
    {
        let page = offline.view.all_packs(from, PAGE_ROWS_MAX).map_err(Error::failure)?;
        for stripe in page.rows.iter().filter(|pack| pack.repo == repo).map(|pack| &pack.stripe) {
            for (shard, index) in stripe.shards.iter().zip(0..) {
                let Some(dir) = offline.shards.source_of(ShardId { stripe: stripe.id, index }) else {
                    continue;
                };
                seen_dirs.insert(dir);
                by_node.extend(shard.node.zip(prices.get(dir).copied()));
            }
        }
        next = page.next;
    }
    Ok(by_node)
}
