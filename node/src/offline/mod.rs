//! Reads a cluster's stores while no node runs. It needs no key and writes nothing.
//!
//! [`open`] lists the shards, reads one header of each stripe to find the catalogue's exports, and
//! loads the newest of those into memory.

pub mod as_of;

mod shortfall;

mod shards;

mod discover;

pub use discover::{NodeDir, clusters_in, find_nodes};
pub use shards::StoredShards;
pub use shortfall::Shortfall;

use crate::catalogue::{Catalogue, CatalogueError, View};
use crate::catalogue_rebuild::branches::{Branch, Found, describe_fork};
use crate::catalogue_rebuild::chain::{Chain, choose};
use crate::catalogue_rebuild::inventory::{Source, assemble_from};
use crate::catalogue_rebuild::load::load_from;
use crate::catalogue_rebuild::{FoundStripes, skipped_exports};
use crate::kv::memory::MemoryKv;
use farshore_core::health::NodeHealth;
use farshore_core::id::{ClusterId, StripeId};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why the stores cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// The stores hold no shard of an export.
    #[error("these stores hold no export of a catalogue; give other stores of the cluster")]
    NoExport,
    /// The stores belong to different clusters.
    #[error("these stores belong to different clusters, {0} and {1}; give those of one")]
    Mixed(ClusterId, ClusterId),
    /// No export has enough shards.
    #[error(
        "the catalogue of cluster {cluster} cannot be read from these stores: give the shards of at least \
         {more} more of its nodes, whichever they are"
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
        Ok(self.shards.exported.contains(&stripe) || self.view.pack_of_stripe(stripe)?.is_some())
    }
}

/// The histories that the stores hold beside the one that was opened.
#[derive(Default)]
#[non_exhaustive]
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
pub fn open_history(
    nodes: Vec<NodeDir>,
    history: Option<String>,
) -> BoxFuture<'static, Result<(Offline, Forks), OfflineError>> {
    Box::pin(open_among(nodes, history, Box::new(|_| None)))
}

/// Drops the stripes of exports that must not be loaded, and may return a warning.
type Select = Box<dyn FnOnce(&mut FoundStripes) -> Option<String> + Send>;

async fn open_among(
    nodes: Vec<NodeDir>,
    history: Option<String>,
    select: Select,
) -> Result<(Offline, Forks), OfflineError> {
    let (mut shards, mut doubts) = StoredShards::list(nodes).await;
    let (mut stripes, unread) = shards.find_exports().await;
    doubts.extend(select(&mut stripes));
    doubts.extend((unread > 0).then(|| format!("{unread} stripes have no readable shard header")));
    let cluster = only_cluster(&stripes)?;
    let source = Source { cluster, io: &shards, health: &NodeHealth::new() };
    let assembled = assemble_from(source, &stripes, 0).await;
    let found = Found { source, exports: &assembled.exports, stripes: &stripes };
    let (view, chain) = load_newest(found, &mut doubts).await?;
    let unread = assembled.unread + assembled.gone;
    doubts
        .extend((unread > 0).then(|| {
            format!("{unread} parts of exports cannot be read from these stores, and may be newer")
        }));
    let (view, forks) = select_history(found, view, &chain, history.as_deref()).await?;
    shards.exported = view.exported_stripes()?;
    shards.exported.extend(chain.members().flat_map(|at| &assembled.exports[at].parts));
    Ok((Offline { cluster, view, shards: Arc::new(shards), doubts }, forks))
}

/// Chooses between the `newest` catalogue, loaded from `chain`, and its forks.
async fn select_history(
    found: Found<'_>,
    newest: View,
    chain: &Chain,
    wanted: Option<&str>,
) -> Result<(View, Forks), OfflineError> {
    let mut forks = found.forks(&newest, chain).await?;
    let view =
        match found.select(&forks, wanted).map_err(OfflineError::History)?.map(|at| forks.swap_remove(at)) {
            Some(Branch { compared: Some(compared), .. }) => compared.view,
            Some(Branch { chain, tip, .. }) => {
                drop(newest);
                let unreadable =
                    || OfflineError::History(format!("history {} cannot be read", tip.id.short()));
                found.load(&chain).await?.ok_or_else(unreadable)?
            }
            None if wanted.is_some() => newest,
            None => {
                let described = describe_fork(chain.last(found.exports), &forks);
                let views = forks.into_iter().filter_map(|fork| Some(fork.compared?.view)).collect();
                return Ok((newest, Forks { described, views }));
            }
        };
    Ok((view, Forks::default()))
}

fn only_cluster(stripes: &FoundStripes) -> Result<ClusterId, OfflineError> {
    let mut clusters: BTreeSet<ClusterId> = stripes.values().map(|stripe| stripe.info.cluster).collect();
    match (clusters.pop_first(), clusters.pop_first()) {
        (None, _) => Err(OfflineError::NoExport),
        (Some(one), Some(other)) => Err(OfflineError::Mixed(one, other)),
        (Some(one), None) => Ok(one),
    }
}

/// Tries the chains of exports, newest first, until one loads.
async fn load_newest(found: Found<'_>, doubts: &mut Vec<String>) -> Result<(View, Chain), OfflineError> {
    let Found { source, exports, stripes } = found;
    let mut unusable = BTreeMap::new();
    while let Some(chain) = choose(exports, &unusable) {
        let catalogue = Catalogue::open(Arc::new(MemoryKv::new()))?;
        match load_from(source, &catalogue, exports, stripes, &chain).await? {
            Err((export, why)) => drop(unusable.insert(export, why)),
            Ok(()) => {
                doubts.extend(skipped_exports(exports, &chain, &unusable).0);
                return Ok((catalogue.view()?, chain));
            }
        }
    }
    let lacking = stripes.values().map(|stripe| stripe.info.scheme.k().saturating_sub(stripe.shards.len()));
    Err(OfflineError::TooFew { cluster: source.cluster, more: lacking.min().unwrap_or(0).max(1) })
}
