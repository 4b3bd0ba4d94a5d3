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

/// The verified bytes of each shard. Reads of one stripe take turns at the lock, or both would download the
/// same rows. Its holder waits only for the stores, never for its own consumer.
type Received = Arc<tokio::sync::Mutex<Vec<Extents>>>;

struct Stripe {
    id: StripeId,
    /// The bytes of its pack that have not been asked for.
    unread: u64,
    received: Received,
}

/// A pack's table and padding are never asked for, and are usually less than one such part of it.
const UNUSED_PARTS: u64 = 64;

/// The partly read stripes whose reads began last.
#[derive(Default)]
pub struct RecentStripes(Mutex<VecDeque<Stripe>>);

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
        let mut received = self.begin_read(pack, ranges).lock_owned().await;
        let mut pool = Pool::new(io, &pack.stripe, pack.repo, prefer, health);
        pool.swap_received(&mut received);
        let bytes = read_ranges(&mut pool, &pack.stripe, pack.len, ranges).await;
        if pool.avoids_shards() {
            pool.swap_received(&mut received);
        }
        Ok(Gathered { bytes: bytes?, bad: pool.into_bad() })
    }

    fn begin_read(&self, pack: &PackRecord, ranges: &[PackRange]) -> Received {
        let mut recent = self.0.lock().expect("lock poisoned");
        let id = pack.stripe.id;
        let known = recent.iter().position(|stripe| stripe.id == id).and_then(|at| recent.remove(at));
        let (unread, received) =
            known.map_or((pack.len, Received::default()), |known| (known.unread, known.received));
        let unread = ranges.iter().fold(unread, |unread, range| unread.saturating_sub(range.len));
        if unread > pack.len / UNUSED_PARTS {
            recent.push_front(Stripe { id, unread, received: received.clone() });
            recent.truncate(RECENT_STRIPES);
        }
        received
    }
}
