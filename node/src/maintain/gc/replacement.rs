//! Verifies the shards that make an old copy unnecessary, just before that copy is deleted. The
//! catalogue's record of them is no proof: they may have been damaged since they were last read.

use crate::maintain::context::NodeContext;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::FUTILE_READ_PAUSE_MAX_MS;
use farshore_core::peer::ShardIo;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A condemned copy whose shard has another holder.
pub(super) struct Replaced {
    pub shard: ShardId,
    pub pack: PackRecord,
    /// How many other shards must be good, besides the replacement.
    pub others: usize,
}

/// Verifies replacements, and remembers the failures so that they are not read in every pass.
#[derive(Default)]
pub(super) struct ReplacementVerifier {
    /// When to retry and the pause until then, by copy and stripe generation.
    retry_at: BTreeMap<(ShardId, u64), (Instant, Duration)>,
}

impl ReplacementVerifier {
    /// Whether the copy's stripe has failed recently and is unchanged.
    pub(crate) fn delays(&self, copy: &Replaced) -> bool {
        self.retry_at
            .get(&(copy.shard, copy.pack.stripe.generation))
            .is_some_and(|(at, _)| *at > Instant::now())
    }

    /// Returns the copies that may be deleted, each with the stripe generation that was verified.
    pub(crate) async fn verify(
        &mut self,
        ctx: &NodeContext,
        copies: &[Replaced],
        answers: &(impl Fn(NodeId) -> bool + Sync),
    ) -> BTreeMap<ShardId, u64> {
        let results = join_all(copies.iter().map(|copy| is_safe(ctx.shards.as_ref(), copy, answers))).await;
        let mut verified = BTreeMap::new();
        let least = ctx.timing.maintain_every;
        let most =
            least.max(ctx.timing.grace / GRACE_DIVISOR).min(Duration::from_millis(FUTILE_READ_PAUSE_MAX_MS));
        self.retry_at.retain(|_, (at, _)| at.elapsed() < most);
        for (copy, is_safe) in copies.iter().zip(results) {
            if is_safe {
                verified.insert(copy.shard, copy.pack.stripe.generation);
            } else {
                self.back_off((copy.shard, copy.pack.stripe.generation), least, most);
            }
        }
        verified
    }

    /// The first pause is short: just after a start, a holder may not be listening yet.
    fn back_off(&mut self, key: (ShardId, u64), least: Duration, most: Duration) {
        let pause = self.retry_at.get(&key).map_or(least, |(_, last)| *last * PAUSE_GROWTH).min(most);
        self.retry_at.insert(key, (Instant::now() + pause, pause));
    }
}

const PAUSE_GROWTH: u32 = 4;
/// A failed verification is retried at least this many times within a grace period.
const GRACE_DIVISOR: u32 = 16;

/// Has the holders re-read the replacement and enough other shards. A holder reports a bad shard
/// itself.
async fn is_safe(io: &dyn ShardIo, copy: &Replaced, answers: &(impl Fn(NodeId) -> bool + Sync)) -> bool {
    let Replaced { shard, pack, others } = copy;
    let is_good = |index: u8| async move {
        let holder = pack.stripe.shards.get(usize::from(index)).and_then(|record| record.node);
        match holder.filter(|node| answers(*node)).zip(pack.stripe.shard(pack.repo, index)) {
            Some((node, wanted)) => io.verify(node, wanted).await.is_ok(),
            None => false,
        }
    };
    if !is_good(shard.index).await {
        return false;
    }
    let mut untried: Vec<u8> =
        (0..pack.stripe.shards.len() as u8).filter(|index| *index != shard.index).collect();
    let mut needed = *others;
    while (1..=untried.len()).contains(&needed) {
        let results = join_all(untried.drain(..needed).map(is_good)).await;
        needed = results.iter().filter(|is_good| !**is_good).count();
    }
    needed == 0
}

#[test]
fn a_failed_verification_is_soon_repeated_and_then_rarely() {
    let key = (ShardId { stripe: "00".repeat(16).parse().unwrap(), index: 0 }, 0);
    let mut verifier = ReplacementVerifier::default();
    let pauses = [(); 7].map(|()| {
        verifier.back_off(key, Duration::from_secs(2), Duration::from_secs(3_600));
        verifier.retry_at[&key].1.as_secs()
    });
    assert_eq!(pauses, [2, 8, 32, 128, 512, 2_048, 3_600]);
}
