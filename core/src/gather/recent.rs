//! Keeps what the latest reads have received. Decoding a part of a pack downloads the same rows of k shards,
//! and a read of the rest of that pack would download them again.

use super::extents::Extents;
use super::pool::Pool;
use super::{GatherError, Gathered, PackRange, Prefer, check_record, read_ranges};
use crate::catalogue::PackRecord;
use crate::health::NodeHealth;
use crate::id::StripeId;
use crate::limits::RECENT_STRIPES;
use crate::peer::ShardIo;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// The verified bytes of each shard. Reads of one stripe take turns at the lock.
type Received = Arc<tokio::sync::Mutex<Vec<Extents>>>;

/// The stripes whose reads began last.
#[derive(Default)]
#[non_exhaustive]
pub struct RecentStripes(Mutex<VecDeque<(StripeId, Received)>>);

impl RecentStripes {
    /// Like [`super::gather_ranges`], but downloads nothing that a recent read has received.
    pub async fn gather(
        &self,
        io: &dyn ShardIo,
        pack: &PackRecord,
        ranges: &[PackRange],
        prefer: Prefer<'_>,
        health: &NodeHealth,
    ) -> Result<Gathered<Vec<Bytes>>, GatherError> {
        check_record(&pack.stripe, Some(pack.len))?;
        let mut received = self.entry(pack.stripe.id).lock_owned().await;
        let mut pool = Pool::new(io, &pack.stripe, pack.repo, prefer, health);
        pool.swap_received(&mut received);
        let bytes = read_ranges(&mut pool, &pack.stripe, pack.len, ranges).await;
        pool.swap_received(&mut received);
        Ok(Gathered { bytes: bytes?, bad: pool.into_bad() })
    }

    fn entry(&self, id: StripeId) -> Received {
        let mut recent = self.0.lock().expect("lock poisoned");
        let known = recent.iter().position(|(stripe, _)| *stripe == id).and_then(|at| recent.remove(at));
        let received = known.map(|(_, received)| received).unwrap_or_default();
        recent.push_front((id, received.clone()));
        recent.truncate(RECENT_STRIPES);
        received
    }
}
