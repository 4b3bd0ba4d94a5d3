//! Finds the small packs that compaction should merge. Every backup ends in one or two, and reading one from
//! remote stores takes k requests however small it is. After a year, they would be most of a restore's.

use crate::catalogue::{PackUse, View};
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::PackKind;
use farshore_core::limits::COMMIT_CHUNKS;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// The shards of a smaller pack arrive in less than a round trip.
const SMALL_BYTES: u64 = 1 << 20;
/// With no more chunks, several packs fit into one commit, so merging always reduces their number.
const SMALL_CHUNKS: u64 = COMMIT_CHUNKS as u64 / 8;
/// Fewer small packs of one kind are not worth a copy.
const MERGED_MIN: usize = 64;
/// How long the answer holds whether any store is remote.
const ASKED_EVERY: Duration = Duration::from_secs(3_600);

pub(super) fn is_small(pack: &PackUse) -> bool {
    pack.len < SMALL_BYTES && pack.live <= SMALL_CHUNKS
}

/// The small packs of each kind that has enough of them.
pub(super) fn worth_merging(small: Vec<PackUse>) -> Vec<PackUse> {
    let (trees, data): (Vec<_>, Vec<_>) = small.into_iter().partition(|pack| pack.kind == PackKind::Tree);
    [data, trees].into_iter().filter(|packs| packs.len() >= MERGED_MIN).flatten().collect()
}

/// Whether a node has a remote store, and when the nodes were asked.
#[derive(Default)]
pub(super) struct RemoteStores(Option<(bool, Instant)>);

impl RemoteStores {
    pub(crate) async fn exist(&mut self, ctx: &NodeContext, view: &View) -> Result<bool, WorkFailed> {
        if let Some((exist, asked)) = self.0
            && asked.elapsed() < ASKED_EVERY
        {
            return Ok(exist);
        }
        let mut others = view.nodes()?;
        others.retain(|node| node.takes_shards() && node.id != ctx.own.id);
        let facts = join_all(others.iter().map(|node| ctx.facts_of(node.id))).await;
        let exist = ctx.store.is_in_bucket() || facts.iter().flatten().any(|facts| facts.is_remote);
        // A node that has not answered may be the remote one.
        if exist || facts.iter().all(Option::is_some) {
            self.0 = Some((exist, Instant::now()));
        }
        Ok(exist)
    }
}

#[test]
fn only_a_kind_with_many_small_packs_is_merged() {
    let pack = |kind| PackUse {
        no: Default::default(),
        kind,
        len: 100_000,
        chunks: 1,
        live: 1,
        condemned: None,
        weak: false,
        other_code: false,
    };
    let data = vec![pack(PackKind::Data); MERGED_MIN];
    assert_eq!(worth_merging([vec![pack(PackKind::Tree); MERGED_MIN - 1], data.clone()].concat()), data);
    assert!(is_small(&data[0]) && !is_small(&PackUse { live: SMALL_CHUNKS + 1, ..data[0] }));
}
