//! Reads a cluster's stores while no node runs. It needs no key and writes nothing to them.
//!
//! [`open`] lists the shards, finds the catalogue's exports among them, and loads the newest.

pub mod as_of;

mod shortfall;

pub mod outline;

mod search;

pub(crate) mod chunk_index;

pub mod loader;

mod cache;

pub mod manifest;

mod shards;

pub mod discover;

pub use discover::{NodeDir, Survey, clusters_in, find_nodes, survey};
pub use shards::StoredShards;
pub use shortfall::Shortfall;

use crate::catalogue::{CatalogueError, View};
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::{Export, choose};
use crate::catalogue_rebuild::inventory::Assembled;
use crate::catalogue_rebuild::newest::{self, Others};
use crate::catalogue_rebuild::preloaded::Preloaded;
use crate::catalogue_rebuild::{FoundStripes, skipped_exports};
use cache::{Cache, Cached};
use chunk_index::{ChunkIndex, load_outline};
use farshore_core::health::NodeHealth;
use farshore_core::id::{ClusterId, ExportId, StripeId};
use futures_util::future::{BoxFuture, OptionFuture};
use loader::Loader;
use outline::Outline;
use search::Search;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why the stores cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The stores hold no shard of an export.
    #[error("these stores hold no export of a catalogue; give other stores of the cluster")]
    NoExport,
    /// The stores belong to different clusters.
    #[error("these stores belong to different clusters, {0} and {1}; give those of one")]
    Mixed(ClusterId, ClusterId),
    /// No export has enough shards.
    #[error(
        "these stores are too few to read the list of backups of cluster {cluster}; give more of its stores"
    )]
    TooFew {
        /// The cluster that the shards belong to.
        cluster: ClusterId,
        /// The least number of further nodes.
        more: usize,
    },
    /// The history that was asked for is not there, or cannot be read.
    #[error("{0}")]
    History(String),
    /// The catalogue cannot be loaded.
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
}

/// A cluster as its stores describe it.
pub struct Offline {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The catalogue as of the newest readable export.
    pub view: View,
    /// The shards that were found.
    pub shards: Arc<StoredShards>,
    /// Reasons why a more recent catalogue or some shards may have been missed.
    pub doubts: Vec<String>,
}

impl Offline {
    /// Whether the stripe is a pack or an export of this catalogue.
    fn needs(&self, stripe: StripeId) -> Result<bool, CatalogueError> {
        Ok(self.shards.exported.contains(&stripe) || self.view.has_pack_in(stripe)?)
    }
}

impl From<&Offline> for Preloaded {
    fn from(offline: &Offline) -> Self {
        Preloaded::new(offline.view.clone(), offline.shards.known.clone())
    }
}

/// The histories that the stores hold beside the one that was opened.
#[derive(Default)]
pub struct Forks {
    /// A line on each history, the opened one first. Empty if there is no other.
    pub described: Vec<String>,
    /// The catalogues of the others, except for very large ones.
    pub views: Vec<View>,
}

/// Loads the newest catalogue that can be read from the shards of these nodes. Other histories are
/// described among the doubts.
pub fn open(nodes: Vec<NodeDir>) -> BoxFuture<'static, Result<Offline, OfflineError>> {
    Box::pin(async move {
        let (mut offline, forks) = open_history(nodes, None).await?;
        offline.doubts.extend(forks.described);
        Ok(offline)
    })
}

/// Like [`open`], for the history with this id. Without an id, also returns the other histories.
fn open_history(
    nodes: Vec<NodeDir>,
    history: Option<String>,
) -> BoxFuture<'static, Result<(Offline, Forks), OfflineError>> {
    Loader::default().open(nodes, history)
}

/// Drops the stripes of exports that must not be loaded, and may return a warning.
type Select = Box<dyn Fn(&mut FoundStripes) -> Option<String> + Send + Sync>;

async fn open_among(
    nodes: Vec<NodeDir>,
    history: Option<String>,
    select: Select,
    loader: Loader,
) -> Result<(Offline, Forks), OfflineError> {
    let (offline, forks, _) = open_as(nodes, history, select, loader, false).await?;
    Ok((offline, forks))
}

/// With `wants_outline`, the view may be only an outline. It then comes with what completes it.
async fn open_as(
    nodes: Vec<NodeDir>,
    history: Option<String>,
    select: Select,
    loader: Loader,
    wants_outline: bool,
) -> Result<(Offline, Forks, Option<Outline>), OfflineError> {
    let (mut search, mut doubts) = Search::begin(nodes, loader).await;
    search.wants_outline = wants_outline;
    let mut cached = search.inspect_likely().await;
    let mut loaded = loop {
        let loaded = match load(&search, &select, cached.take()).await {
            Err(OfflineError::Catalogue(failed)) => return Err(failed.into()),
            loaded => loaded,
        };
        if !search.inspect_unexplained(loaded.as_ref().ok().map(|loaded| &loaded.newest.view)).await? {
            break loaded?;
        }
    };
    doubts.extend(
        (search.unread > 0)
            .then(|| format!("{} pieces of stored data have no readable header", search.unread)),
    );
    doubts.append(&mut loaded.doubts);
    let Loaded { cluster, stripes, exports, newest, index, .. } = loaded;
    let newest_chain = newest.chain.clone();
    let found = Found { source: search.source(cluster), exports: &exports, stripes: &stripes };
    let parts = Vec::from_iter(newest.chain.members().flat_map(|at| &exports[at].parts).copied());
    let selected = found.select_history(None, newest, history.as_deref()).await?;
    let (newest::Loaded { view, chain }, Others { described, views }) =
        selected.map_err(OfflineError::History)?;
    let mut shards = search.shards;
    shards.release_kept();
    shards.exported = view.exported_stripes()?;
    shards.exported.extend(parts);
    shards.known.parts = stripes.iter().map(|(stripe, found)| (*stripe, found.info)).collect();
    shards.known.exports = exports.into_iter().filter(|export| export.complete.is_ok()).collect();
    let shards = Arc::new(shards);
    // Any other history was loaded whole.
    let index = if chain == newest_chain { index } else { None };
    let outline = index.map(|index| Outline {
        cluster,
        view: view.clone(),
        index,
        shards: shards.clone(),
        stripes,
        cache: search.loader.cache,
        report: search.loader.report,
        health: NodeHealth::new(),
        whole: Default::default(),
    });
    Ok((Offline { cluster, view, shards, doubts }, Forks { described, views }, outline))
}

/// A catalogue, and the exports that it was chosen from.
struct Loaded {
    cluster: ClusterId,
    stripes: FoundStripes,
    exports: Vec<Export>,
    newest: newest::Loaded,
    /// Set if that is an outline.
    index: Option<ChunkIndex>,
    doubts: Vec<String>,
}

/// Loads the newest catalogue among the exports that were found so far.
async fn load(search: &Search, select: &Select, cached: Option<Cached>) -> Result<Loaded, OfflineError> {
    let mut stripes = search.found.clone();
    let mut doubts = Vec::from_iter(select(&mut stripes));
    let cluster = only_cluster(&stripes)?;
    let Assembled { exports, unread, gone } = search.assemble(cluster, &stripes).await;
    let found = Found { source: search.source(cluster), exports: &exports, stripes: &stripes };
    let mut unusable = BTreeMap::new();
    let outline = if search.wants_outline && cached.is_none() { try_outline(found).await } else { None };
    let (newest, index) = match outline {
        Some((newest, index)) => (Some(newest), Some(index)),
        None => (load_whole(search.loader.cache.as_ref(), found, cached, &mut unusable).await?, None),
    };
    let Some(newest) = newest else {
        let lacking =
            stripes.values().map(|stripe| stripe.info.scheme.k().saturating_sub(stripe.shards.len()));
        return Err(OfflineError::TooFew { cluster, more: lacking.min().unwrap_or(0).max(1) });
    };
    doubts.extend(skipped_exports(&exports, &newest.chain, &unusable).0);
    if let unread @ 1.. = unread + gone {
        doubts.push(format!("{unread} parts of exports cannot be read from these stores, and may be newer"));
    }
    Ok(Loaded { cluster, stripes, exports, newest, index, doubts })
}

async fn try_outline(found: Found<'_>) -> Option<(newest::Loaded, ChunkIndex)> {
    let chain = choose(found.exports, &BTreeMap::new())?;
    let loaded = load_outline(found, &chain).await;
    let (view, index) = loaded.inspect_err(|why| tracing::info!(%why, "loading the whole catalogue")).ok()?;
    Some((newest::Loaded { view, chain }, index))
}

/// Loads the newest chain that can be loaded, through the cache if possible.
async fn load_whole(
    cache: Option<&Cache>,
    found: Found<'_>,
    cached: Option<Cached>,
    unusable: &mut BTreeMap<ExportId, String>,
) -> Result<Option<newest::Loaded>, CatalogueError> {
    match OptionFuture::from(cache.map(|cache| cache.load(found, cached))).await.flatten() {
        Some(loaded) => Ok(Some(loaded)),
        None => found.load_newest(None, unusable, |_| ()).await,
    }
}

fn only_cluster(stripes: &FoundStripes) -> Result<ClusterId, OfflineError> {
    let mut clusters: BTreeSet<ClusterId> = stripes.values().map(|stripe| stripe.info.cluster).collect();
    match (clusters.pop_first(), clusters.pop_first()) {
        (None, _) => Err(OfflineError::NoExport),
        (Some(one), Some(other)) => Err(OfflineError::Mixed(one, other)),
        (Some(one), None) => Ok(one),
    }
}
