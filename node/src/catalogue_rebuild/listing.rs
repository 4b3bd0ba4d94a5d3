//! Merges the shard lists of many nodes, stripe by stripe. Every node lists its shards in the same
//! order, so only one page per node is held in memory.

use super::retry::with_retries;
use async_trait::async_trait;
use farshore_core::id::{NodeId, PackId, RepoId, ShardHash, ShardId, StripeId};
use farshore_core::limits::{HEADERS_READ_MAX, LISTED_BUFFERED_MAX, LISTED_SHARDS_MAX};
use farshore_core::shard::{PackInfo, ShardHeader};
use std::collections::{BTreeMap, VecDeque};

/// A shard in a node's index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    /// The shard's id.
    pub id: ShardId,
    /// Repository it belongs to.
    pub repo: RepoId,
    /// The pack that its stripe encodes.
    pub pack: PackId,
    /// Root hash over its payload.
    pub hash: ShardHash,
}

/// A source of shard lists: the network in production, a map in unit tests.
#[async_trait]
pub(crate) trait Listing: Send + Sync {
    /// Returns up to `limit` shards after `after` in ascending order, and the cursor for the next
    /// page. The cursor is `None` at the end.
    async fn page(
        &self,
        node: NodeId,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<(Vec<Listed>, Option<ShardId>), String>;
    /// The headers of some shards; those that cannot be read are left out.
    async fn headers(&self, node: NodeId, shards: &[ShardId]) -> Result<Vec<ShardHeader>, String>;
}

/// The nodes that list shards of one stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ListedStripe {
    /// Repository it belongs to.
    pub repo: RepoId,
    /// The pack that the stripe encodes.
    pub pack: PackId,
    /// For each shard index, the nodes that list the shard and the hash that each reports.
    pub shards: BTreeMap<u8, Vec<(ShardHash, NodeId)>>,
}

/// The listed stripes, by id.
pub(crate) type ListedStripes = BTreeMap<StripeId, ListedStripe>;

/// An iterator over the stripes on a set of nodes.
pub(crate) struct Walk<'a> {
    listing: &'a dyn Listing,
    cursors: Vec<Cursor>,
    limit: usize,
}

struct Cursor {
    node: NodeId,
    rows: VecDeque<Listed>,
    after: Option<ShardId>,
    ended: bool,
    failed: Option<String>,
}

impl<'a> Walk<'a> {
    /// Starts at the first stripe.
    pub(crate) fn new(listing: &'a dyn Listing, nodes: &[NodeId]) -> Self {
        let limit = (LISTED_BUFFERED_MAX / nodes.len().max(1)).clamp(1, LISTED_SHARDS_MAX);
        let cursor = |node: &NodeId| {
            let (rows, after, failed) = Default::default();
            Cursor { node: *node, rows, after, ended: false, failed }
        };
        Walk { listing, cursors: nodes.iter().map(cursor).collect(), limit }
    }

    /// The next stripe of which any node has a shard.
    pub(crate) async fn next(&mut self) -> Option<(StripeId, ListedStripe)> {
        self.fill().await;
        let first = self.cursors.iter().filter_map(|cursor| cursor.rows.front()).min_by_key(|row| row.id)?;
        let stripe = first.id.stripe;
        let mut listed = ListedStripe { repo: first.repo, pack: first.pack, shards: BTreeMap::new() };
        loop {
            for cursor in &mut self.cursors {
                while let Some(row) = cursor.rows.front().copied().filter(|row| row.id.stripe == stripe) {
                    cursor.rows.pop_front();
                    // The stripe id is derived from these two, so a row that disagrees is not one
                    // of its shards.
                    if (row.repo, row.pack) == (listed.repo, listed.pack) {
                        listed.shards.entry(row.id.index).or_default().push((row.hash, cursor.node));
                    }
                }
            }
            // A node's shards of one stripe may span two pages.
            if !self.fill().await {
                return Some((stripe, listed));
            }
        }
    }

    /// Whether `node` has listed all of its shards up to the current stripe.
    pub(crate) fn lists(&self, node: NodeId) -> bool {
        self.cursors.iter().any(|cursor| cursor.node == node && cursor.failed.is_none())
    }

    /// Nodes that stopped answering, with the reason.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.cursors.iter().filter_map(|cursor| Some((cursor.node, cursor.failed.as_deref()?)))
    }

    /// Fetches the next page for every node whose page is used up. Returns false if there is no
    /// such node.
    async fn fill(&mut self) -> bool {
        let empty = self.cursors.iter_mut().filter(|cursor| cursor.rows.is_empty() && !cursor.ended);
        let filled = empty.map(|cursor| cursor.fill(self.listing, self.limit));
        !futures_util::future::join_all(filled).await.is_empty()
    }
}

impl Cursor {
    async fn fill(&mut self, listing: &dyn Listing, limit: usize) {
        while self.rows.is_empty() && !self.ended {
            let node = self.node;
            let after = self.after;
            let page = with_retries(|| listing.page(node, after, limit)).await;
            if let Err(why) = page.and_then(|(rows, next)| self.take(rows, next, limit)) {
                (self.failed, self.ended) = (Some(why), true);
                self.rows.clear();
            }
        }
    }

    fn take(&mut self, rows: Vec<Listed>, next: Option<ShardId>, limit: usize) -> Result<(), String> {
        if rows.len() > limit {
            return Err("it lists more shards than were asked for".into());
        }
        let mut last = self.after;
        for row in &rows {
            if last.is_some_and(|last| row.id <= last) {
                return Err("its list is out of order".into());
            }
            last = Some(row.id);
        }
        if next.is_some_and(|next| last.is_some_and(|last| next < last) || Some(next) == self.after) {
            return Err("its list cursor does not advance".into());
        }
        (self.after, self.ended) = (next, next.is_none());
        self.rows = rows.into();
        Ok(())
    }
}

/// Reads one matching header for each stripe. Omits stripes for which no node returns one.
pub(crate) async fn headers(
    listing: &dyn Listing,
    listed_stripes: &ListedStripes,
) -> BTreeMap<StripeId, ShardHeader> {
    let mut found = BTreeMap::<StripeId, ShardHeader>::new();
    for turn in 0..HEADER_TURNS_MAX {
        let mut asked = BTreeMap::<NodeId, Vec<ShardId>>::new();
        for (stripe, listed) in listed_stripes.iter().filter(|(stripe, _)| !found.contains_key(stripe)) {
            let mut claims =
                listed.shards.iter().flat_map(|(index, claims)| claims.iter().map(move |c| (*index, c.1)));
            if let Some((index, node)) = claims.nth(turn) {
                asked.entry(node).or_default().push(ShardId { stripe: *stripe, index });
            }
        }
        if asked.is_empty() {
            return found;
        }
        let asked = asked.iter().map(|(node, shards)| read_headers(listing, *node, shards));
        for header in futures_util::future::join_all(asked).await.into_iter().flatten() {
            let fits = |listed: &ListedStripe| (listed.repo, listed.pack) == (header.repo, header.pack);
            if listed_stripes.get(&header.id.stripe).is_some_and(fits)
                && info_of(&header).stripe() == header.id.stripe
            {
                found.insert(header.id.stripe, header);
            }
        }
    }
    found
}

/// The pack that a shard's stripe encodes.
pub(crate) fn info_of(header: &ShardHeader) -> PackInfo {
    let ShardHeader { cluster, repo, pack, pack_len, scheme, .. } = *header;
    PackInfo { cluster, repo, pack, pack_len, scheme }
}

/// Maximum number of a stripe's shards that are tried in turn for a header.
const HEADER_TURNS_MAX: usize = 8;

async fn read_headers(listing: &dyn Listing, node: NodeId, shards: &[ShardId]) -> Vec<ShardHeader> {
    let mut read = Vec::with_capacity(shards.len());
    for shards in shards.chunks(HEADERS_READ_MAX) {
        match with_retries(|| listing.headers(node, shards)).await {
            Ok(headers) => read.extend(headers),
            Err(why) => {
                tracing::warn!(%node, why, "read headers of shards");
                break;
            }
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::super::testkit::Map;
    use super::*;
    use farshore_core::erasure::Scheme;
    use farshore_core::id::ClusterId;

    fn info(pack: u8) -> PackInfo {
        PackInfo {
            cluster: ClusterId([1; 16]),
            repo: RepoId([2; 16]),
            pack: PackId([pack; 32]),
            pack_len: 1_000,
            scheme: Scheme::new(4, 2, 2).unwrap(),
        }
    }

    /// Node 1 has every shard. Node 2 has only the first shard of each stripe.
    fn map() -> Map {
        let mut map = Map::default();
        for pack in 0..20 {
            (0..6).for_each(|index| map.hold(1, &info(pack), index, ShardHash([index; 32])));
            map.hold(2, &info(pack), 0, ShardHash([0; 32]));
        }
        map
    }

    #[tokio::test(start_paused = true)]
    async fn each_stripe_is_listed_once_with_all_holders_across_pages() {
        let map = map();
        *map.transient_failures.lock().unwrap() = 2;
        let nodes = map.nodes();
        let mut walk = Walk::new(&map, &nodes);
        let mut listed_stripes = ListedStripes::new();
        while let Some((stripe, listed)) = walk.next().await {
            assert_eq!(listed.shards.len(), 6);
            assert_eq!((listed.shards[&0].len(), listed.shards[&1].len()), (2, 1));
            assert!(listed_stripes.last_key_value().is_none_or(|(last, _)| *last < stripe));
            listed_stripes.insert(stripe, listed);
        }
        assert_eq!((listed_stripes.len(), walk.failures().count()), (20, 0));
        let headers = headers(&map, &listed_stripes).await;
        assert!(headers.iter().all(|(stripe, header)| info_of(header).stripe() == *stripe));
        let read = map.headers_read.load(std::sync::atomic::Ordering::Relaxed);
        assert_eq!((headers.len(), read), (20, 20), "one header a stripe, not one a shard");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_node_is_reported_and_its_list_is_incomplete() {
        let mut map = map();
        map.dead.insert(NodeId(2));
        let nodes = map.nodes();
        let mut walk = Walk::new(&map, &nodes);
        let mut count = 0;
        while walk.next().await.is_some() {
            assert!(walk.lists(NodeId(1)) && !walk.lists(NodeId(2)));
            count += 1;
        }
        assert_eq!(count, 20);
        assert_eq!(walk.failures().collect::<Vec<_>>(), [(NodeId(2), "dead")]);
    }
}
