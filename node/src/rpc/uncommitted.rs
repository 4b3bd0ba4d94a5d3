//! Limits the uncommitted data that each client may store on this node. Quotas count only committed
//! packs, so a client could otherwise fill the node with shards that it never commits. The counts
//! are in memory and reset on restart.

use farshore_core::id::ShardId;
use farshore_core::limits::{SHARD_BLOCK_BYTES, UNCOMMITTED_BYTES_MAX};
use farshore_core::units::Bytes;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Mutex, MutexGuard};

/// Uploads rechecked for each new one, so that committed uploads leave faster than new ones arrive.
const RECHECKS: usize = 16;

/// The uncommitted uploads of each client.
#[derive(Default)]
pub(crate) struct Uncommitted(Mutex<BTreeMap<Caller, Uploads>>);

#[derive(Default)]
struct Uploads {
    lens: BTreeMap<ShardId, u64>,
    /// The sum of `lens`.
    bytes: u64,
    /// Round-robin cursor for rechecks.
    cursor: Option<ShardId>,
}

impl Uncommitted {
    /// Records a stored shard. A repeated upload counts once, and uploads by nodes do not count.
    pub(crate) fn add(&self, caller: Caller, shard: ShardId, len: u64) {
        if matches!(caller, Caller::Client(_)) {
            self.callers().entry(caller).or_default().add(shard, len);
        }
    }

    /// Denies a caller that has reached the limit. `is_orphan` tells whether a shard is still
    /// stored and uncommitted.
    pub(crate) fn check(
        &self,
        caller: &Caller,
        is_orphan: impl Fn(ShardId) -> Result<bool, ApiError>,
    ) -> Result<(), ApiError> {
        if matches!(caller, Caller::Node(_)) {
            return Ok(());
        }
        let mut settled = Vec::new();
        // Recheck without the lock, so that other uploads can proceed.
        for (owner, shard) in self.due(caller) {
            if !is_orphan(shard)? {
                settled.push((owner, shard));
            }
        }
        let mut callers = self.callers();
        for (owner, shard) in settled {
            if let Some(uploads) = callers.get_mut(&owner) {
                uploads.forget(shard);
            }
        }
        callers.retain(|_, uploads| !uploads.lens.is_empty());
        let bytes = callers.get(caller).map_or(0, |uploads| uploads.bytes);
        if bytes < UNCOMMITTED_BYTES_MAX {
            return Ok(());
        }
        // As with a quota, the client tries other nodes and shows this message if none accepts the
        // shard.
        let bytes = Bytes(bytes);
        Err(ApiError::Denied(format!(
            "{caller} has stored {bytes} on this node that no backup has committed; uploads resume once they are committed \
         or deleted"
        )))
    }

    /// The uploads to recheck next: some of this caller's and some of another's.
    fn due(&self, caller: &Caller) -> Vec<(Caller, ShardId)> {
        let mut callers = self.callers();
        // A client that never returns would keep its entries, so each caller also rechecks the next
        // one's.
        let after = callers.range::<Caller, _>((Excluded(caller), Unbounded)).next();
        let next = after.or_else(|| callers.first_key_value()).map(|(next, _)| next.clone());
        let mut due = Vec::new();
        for owner in next.iter().filter(|next| *next != caller).chain([caller]) {
            if let Some(uploads) = callers.get_mut(owner) {
                due.extend(uploads.due().into_iter().map(|shard| (owner.clone(), shard)));
            }
        }
        due
    }

    fn callers(&self) -> MutexGuard<'_, BTreeMap<Caller, Uploads>> {
        self.0.lock().expect("lock poisoned")
    }
}

impl Uploads {
    fn add(&mut self, shard: ShardId, len: u64) {
        // Even the smallest shard costs a file and an entry here.
        let len = len.max(SHARD_BLOCK_BYTES as u64);
        let before = self.lens.insert(shard, len).unwrap_or(0);
        self.bytes = self.bytes + len - before;
    }

    /// The next uploads to recheck, round-robin.
    fn due(&mut self) -> Vec<ShardId> {
        let after = self.cursor.map_or(Unbounded, Excluded);
        let in_turn = self.lens.range((after, Unbounded)).chain(&self.lens).map(|(shard, _)| *shard);
        let due: Vec<_> = in_turn.take(RECHECKS.min(self.lens.len())).collect();
        self.cursor = due.last().copied();
        due
    }

    fn forget(&mut self, shard: ShardId) {
        self.bytes -= self.lens.remove(&shard).unwrap_or(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::{NodeId, StripeId};
    use std::cell::Cell;

    const LEN: u64 = UNCOMMITTED_BYTES_MAX / 64;

    fn client(name: impl ToString) -> Caller {
        Caller::Client(name.to_string())
    }
    fn shard(n: u64, index: u8) -> ShardId {
        let mut stripe = [0; StripeId::LEN];
        stripe[..8].copy_from_slice(&n.to_be_bytes());
        ShardId { stripe: StripeId(stripe), index }
    }

    #[test]
    fn who_commits_nothing_is_refused_and_who_commits_is_not() {
        let uploads = Uncommitted::default();
        let thief = client("thief");
        let honest = client("honest");
        // The thief's shards have index 1 and are never committed.
        let swept = Cell::new(false);
        let is_orphan = |shard: ShardId| Ok(shard.index == 1 && !swept.get());
        let mut taken = 0;
        for n in 0..1_000 {
            uploads.check(&honest, is_orphan).unwrap();
            uploads.add(honest.clone(), shard(n, 0), LEN);
            match uploads.check(&thief, is_orphan) {
                Ok(()) => {
                    // A client retries if the connection breaks before the reply.
                    (0..3).for_each(|_| uploads.add(thief.clone(), shard(n, 1), LEN));
                    taken += LEN;
                }
                Err(why) => assert!(matches!(&why, ApiError::Denied(text) if text.contains("client thief"))),
            }
        }
        assert_eq!(taken, UNCOMMITTED_BYTES_MAX);
        let node = Caller::Node(NodeId(1));
        uploads.add(node.clone(), shard(0, 1), u64::MAX);
        uploads.check(&node, |_| unreachable!("uploads of nodes are not tracked")).unwrap();
        swept.set(true);
        uploads.check(&thief, is_orphan).expect("some of it was deleted");
    }

    #[test]
    fn a_recheck_does_not_block_other_callers() {
        let uploads = Uncommitted::default();
        (0..3).for_each(|n| uploads.add(client("slow"), shard(n, 0), 1));
        let rechecks = Cell::new(0);
        let is_orphan = |_| {
            rechecks.set(rechecks.get() + 1);
            Ok(uploads.0.try_lock().is_ok())
        };
        uploads.check(&client("slow"), is_orphan).unwrap();
        assert_eq!((rechecks.get(), uploads.callers()[&client("slow")].lens.len()), (3, 3));
    }

    #[test]
    fn nothing_is_kept_of_clients_that_are_gone_and_little_of_small_shards() {
        let uploads = Uncommitted::default();
        (0..100).for_each(|n| uploads.add(client(n), shard(n, 0), 1));
        assert_eq!(uploads.callers()[&client(7)].bytes, SHARD_BLOCK_BYTES as u64);
        for _ in 0..100 {
            uploads.check(&client(50), |_| Ok(false)).unwrap();
        }
        assert!(uploads.callers().is_empty());
    }
}
