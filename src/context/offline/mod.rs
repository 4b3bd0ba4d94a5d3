//! `--store`: opens a repository from the stores themselves, while no cluster runs.

pub(crate) mod as_of;
mod catalogue;

use crate::args::Global;
use crate::context::store::{self, Store};
use crate::exit::{self, Exit};
use crate::output::terminal;
use crate::output::text::count;
use catalogue::ExportedCatalogue;
use farshore_client::Client;
use farshore_core::host::real;
use farshore_core::id::{NodeId, PackNo, RepoId, ShardId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::NodeRecord;
use farshore_core::transfer::Scheduler;
use farshore_node::offline::as_of::PastStore;
use farshore_node::offline::{self, Forks, NodeDir, Offline, OfflineError, Shortfall, find_nodes};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a command waits for a store before it says so.
const SILENT_WAIT: std::time::Duration = std::time::Duration::from_secs(15);

/// What a command reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Only the catalogue, which far fewer stores suffice for.
    Catalogue,
    /// Directories or files of snapshots.
    Data,
}

/// Builds a read-only client for repository `name` on the stores of `--store`.
pub async fn connect(global: &Global, name: &str, need: Need) -> Result<Client, Exit> {
    let stores = given_stores(global)?;
    let connected = connect_to(&stores, global, name, need).await;
    if !matches!(connected, Ok((_, true))) {
        as_of::suggest(&stores, global).await;
    }
    Ok(connected?.0)
}

/// The stores of `--store`, the cheapest to read first.
pub(crate) fn given_stores(global: &Global) -> Result<Vec<Store>, Exit> {
    let stores = global.stores.iter().map(|text| Ok(store::parse(text)?.1));
    let mut stores = stores.collect::<Result<Vec<Store>, Exit>>()?;
    stores.sort_by_cached_key(Store::read_price);
    Ok(stores)
}

/// Loads the catalogue. Also returns the read price of each node directory.
async fn load(stores: &[Store], global: &Global) -> Result<(StoredCluster, Vec<u64>), Exit> {
    let Some(at_ms) = as_of::time(global)? else {
        let (nodes, prices) = reachable_nodes(stores, global).await?.into_iter().unzip();
        return Ok((StoredCluster::open(nodes, global).await?, prices));
    };
    let (positions, past) = as_of::open_reachable(stores, Some(at_ms), global).await?;
    let prices =
        positions.iter().zip(&past).flat_map(|(at, past)| vec![stores[*at].read_price(); past.nodes.len()]);
    Ok((StoredCluster::open_as_of(&past, global).await?, prices.collect()))
}

/// Also returns whether the repository has snapshots, and all its packs.
async fn connect_to(
    stores: &[Store],
    global: &Global,
    name: &str,
    need: Need,
) -> Result<(Client, bool), Exit> {
    let (mut stored, prices) = load(stores, global).await?;
    if !stored.forks.described.is_empty() {
        let advice =
            "these stores hold several histories, and the snapshots of all are shown; --history ID reads one";
        terminal::warn(global, advice);
        stored.forks.described.iter().for_each(|line| terminal::warn(global, line));
    }
    let forks = std::mem::take(&mut stored.forks.views);
    let repo = stored.offline.view.repo_by_name(name).map_err(Exit::failure)?;
    let repo = repo.ok_or_else(|| stored.no_repository(name))?;
    let mut is_whole =
        !stored.offline.view.snapshots(repo.id, None, 1, false).map_err(Exit::failure)?.rows.is_empty();
    if let Some((shortfall, advice)) = stored.shortfall(Some(repo.id))? {
        if need == Need::Data && shortfall.unreadable == shortfall.packs && forks.is_empty() {
            return Err(Exit::code(exit::UNAVAILABLE, advice));
        }
        terminal::warn(global, &advice);
        is_whole = false;
    }
    let prices = prices_by_node(&stored.offline, repo.id, &prices)?;
    let Offline { cluster, view, shards, .. } = stored.offline;
    Scheduler::of_process().outlast_outages();
    let catalogue = ExportedCatalogue { cluster, view, forks, shards: shards.clone() };
    Ok((
        Client::from_parts(real::client_host(), Arc::new(catalogue), shards).with_read_prices(prices),
        is_whole,
    ))
}

/// Gives each node the read price of the directory that its shards are found in.
fn prices_by_node(offline: &Offline, repo: RepoId, prices: &[u64]) -> Result<BTreeMap<NodeId, u64>, Exit> {
    let (mut by_node, mut next) = (BTreeMap::new(), Some(PackNo(0)));
    while let Some(from) = next {
        let page = offline.view.packs(repo, from, PAGE_ROWS_MAX).map_err(Exit::failure)?;
        for stripe in page.rows.iter().map(|pack| &pack.stripe) {
            let price = |index| Some(prices[offline.shards.source_of(ShardId { stripe: stripe.id, index })?]);
            by_node.extend(
                stripe.shards.iter().zip(0..).filter_map(|(shard, index)| shard.node.zip(price(index))),
            );
        }
        next = page.next;
    }
    Ok(by_node)
}

/// A mount may hang, or its disk may only be slow to start.
async fn warn_of_wait(store: &Store, global: &Global) -> std::convert::Infallible {
    tokio::time::sleep(SILENT_WAIT).await;
    terminal::warn(global, &format!("waiting for {store}; if it hangs, run this command without it"));
    std::future::pending().await
}

/// The nodes of the stores that can be read, with their read prices. The others get a warning, since
/// the rest may suffice.
async fn reachable_nodes(stores: &[Store], global: &Global) -> Result<Vec<(NodeDir, u64)>, Exit> {
    let (mut nodes, mut failures) = (Vec::new(), Vec::new());
    let surveys = stores.iter().map(async |store| {
        let disk = store.open().await?;
        let survey = tokio::select! {
            biased;
            survey = offline::survey(&*disk) => survey,
            never = warn_of_wait(store, global) => match never {},
        };
        Ok::<_, Exit>((survey.map_err(|why| unreadable(store, &why))?, disk))
    });
    for (store, found) in stores.iter().zip(join_all(surveys).await) {
        let Ok((survey, disk)) = found.map_err(|exit| failures.push(exit.message)) else { continue };
        failures.extend(
            survey
                .unreadable
                .iter()
                .map(|(dir, why)| format!("cannot read the folder {dir} of {store}: {why}")),
        );
        failures.extend((survey.nodes.is_empty() && survey.unreadable.is_empty()).then(|| no_shards(store)));
        let node =
            |prefix| (NodeDir { store: store.to_string(), disk: disk.clone(), prefix }, store.read_price());
        nodes.extend(survey.nodes.into_iter().map(node));
    }
    report_failures(&failures, nodes.is_empty(), global)?;
    Ok(nodes)
}

fn report_failures(failures: &[String], is_fatal: bool, global: &Global) -> Result<(), Exit> {
    if is_fatal {
        return Err(Exit::code(exit::UNAVAILABLE, format!("no store can be used: {}", failures.join("; "))));
    }
    failures.iter().for_each(|why| terminal::warn(global, &format!("{why}; continuing without it")));
    Ok(())
}

fn no_shards(store: &Store) -> String {
    format!("{store} does not exist or holds no shards")
}

fn unreadable(store: &Store, why: &std::io::Error) -> Exit {
    // The error of a remote store starts with its name.
    let name = if store.is_directory() { format!("{store}: ") } else { String::new() };
    Exit::failure(format!("cannot read {name}{why}"))
}

/// The node directories in a store.
pub async fn nodes_of(store: &Store) -> Result<Vec<NodeDir>, Exit> {
    let disk = store.open().await?;
    let prefixes = find_nodes(disk.as_ref()).await.map_err(|why| unreadable(store, &why))?;
    let node = |prefix| NodeDir { store: store.to_string(), disk: disk.clone(), prefix };
    Ok(prefixes.into_iter().map(node).collect())
}

/// A cluster as some of its stores describe it.
pub struct StoredCluster {
    pub offline: Offline,
    pub forks: Forks,
    /// Whether the stores are those of `up`, which hold all nodes of a region.
    by_region: bool,
}

impl StoredCluster {
    /// Loads the catalogue, and warns of anything that could not be read.
    pub async fn open(nodes: Vec<NodeDir>, global: &Global) -> Result<Self, Exit> {
        let by_region = nodes.iter().any(|node| !node.prefix.is_empty());
        Self::of(offline::open_history(nodes, global.history.clone()).await, by_region, global)
    }

    /// Like [`StoredCluster::open`], for stores as of some time.
    pub(crate) async fn open_as_of(stores: &[PastStore], global: &Global) -> Result<Self, Exit> {
        let by_region = stores.iter().flat_map(|store| &store.nodes).any(|node| !node.prefix.is_empty());
        match offline::as_of::open(stores, global.history.clone()).await {
            Err(OfflineError::NoExport) => Err(as_of::too_early()),
            Err(few @ OfflineError::TooFew { .. }) => Err(Exit::code(
                exit::UNAVAILABLE,
                format!("{few}; or its versions of that time have expired"),
            )),
            opened => Self::of(opened, by_region, global),
        }
    }

    fn of(
        opened: Result<(Offline, Forks), OfflineError>,
        by_region: bool,
        global: &Global,
    ) -> Result<Self, Exit> {
        let (offline, forks) = opened.map_err(|error| match error {
            OfflineError::NoExport | OfflineError::TooFew { .. } => Exit::code(exit::UNAVAILABLE, error),
            _ => Exit::failure(error),
        })?;
        offline.doubts.iter().for_each(|doubt| terminal::warn(global, doubt));
        Ok(StoredCluster { offline, forks, by_region })
    }

    /// If some packs cannot be read: how many, and a sentence on the stores that are needed.
    pub fn shortfall(&self, repo: Option<RepoId>) -> Result<Option<(Shortfall, String)>, Exit> {
        let store_of = |node: &NodeRecord| {
            if self.by_region {
                node.region.to_string()
            } else {
                format!("node {} in {}", node.name, node.region)
            }
        };
        let found = self.offline.shortfall(repo, store_of).map_err(Exit::failure)?;
        let candidates = Vec::from_iter(found.candidates.iter().map(String::as_str)).join(", ");
        let remedy = match found.needed {
            0 => "no other store has their shards".into(),
            1 => format!("1 more store is needed, out of: {candidates}"),
            needed => format!("{needed} more stores are needed, out of: {candidates}"),
        };
        let packs = count(found.packs, "pack");
        let advice = format!("{} of {packs} cannot be read from these stores; {remedy}", found.unreadable);
        Ok((found.unreadable > 0).then_some((found, advice)))
    }

    /// The first few repositories, for a user who has to remember a name.
    pub fn repositories(&self) -> Vec<String> {
        let repos = self.offline.view.repos(None, 20).map(|page| page.rows).unwrap_or_default();
        repos.iter().map(|repo| repo.name.to_string()).collect()
    }

    fn no_repository(&self, name: &str) -> Exit {
        let known = self.repositories();
        let known = if known.is_empty() { "none".into() } else { known.join(", ") };
        Exit::code(
            exit::NO_REPOSITORY,
            format!("these stores have no repository {name:?}; they have: {known}"),
        )
    }
}
