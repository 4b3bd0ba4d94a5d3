//! The listing pass of a check: finds the shards that the catalogue records and the stores lack.

use super::Context;
use super::report::{BadShard, Trouble};
use crate::api::StoreListing;
use crate::error::Result;
use crate::progress::{Event, Progress};
use farshore_core::catalogue::PackRecord;
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeState};
use std::collections::{BTreeMap, BTreeSet};

/// The name and listing of each storage node.
pub(super) struct Listings(BTreeMap<NodeId, (Name, StoreListing)>);

impl Listings {
    /// Has every store listed, and names those that were not.
    pub(super) async fn take(context: &Context, progress: &dyn Progress) -> Result<Self> {
        let listings = context.api.list_stores(context.ring.keys().repo()).await?;
        let mut unlisted = BTreeSet::new();
        for (node, listing) in listings.iter().filter(|(node, _)| node.state != NodeState::Retired) {
            let why = match listing {
                StoreListing::Listed(_) => continue,
                StoreListing::Failed(why) => why,
            };
            tracing::info!(node = %node.name, %why, "a node did not list its store");
            unlisted.insert(node.region.to_string());
        }
        for label in unlisted {
            let text =
                format!("the files in {label} could not all be listed; see farshore status, or add -v");
            progress.event(Event::Notice { text: &text });
        }
        Ok(Listings(listings.into_iter().map(|(node, listing)| (node.id, (node.name, listing))).collect()))
    }

    /// The shards of a pack that have a holder, but were not seen in its store.
    pub(super) fn unseen(&self, pack: &PackRecord) -> Vec<BadShard> {
        let unseen = (0u8..).zip(&pack.stripe.shards).filter_map(|(index, shard)| {
            let (name, listing) = self.0.get(&shard.node?)?;
            let (trouble, why) = match listing {
                StoreListing::Listed(missing) if missing.get(&pack.no)? >> index & 1 == 1 => {
                    (Trouble::Missing, "its file is absent or incomplete")
                }
                StoreListing::Failed(why) => (Trouble::Unreachable, why.as_str()),
                _ => return None,
            };
            Some(BadShard { index, node: name.to_string(), why: why.into(), trouble })
        });
        unseen.collect()
    }
}
