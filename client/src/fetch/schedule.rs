//! Runs the batches of a fetch plan concurrently, as many as the link needs and memory allows.

use super::assemble::Assembler;
use super::fallback::Fallback;
use super::{ChunkReader, FetchPlan, Fetched, Sink};
use crate::budget::Budget;
use farshore_core::catalogue::PackKind;
use farshore_core::gather::RecentStripes;
use farshore_core::host::task::Owned;
use farshore_core::limits::{
    FETCH_BATCH_BYTES, FETCHES_IN_FLIGHT, FETCHES_IN_FLIGHT_MAX, FETCHING_BYTES_MAX,
};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Groups of opened chunks that wait for the reader, so that it has work while the next pack is read.
const OPENED_WAITING: usize = 2;

/// A running fetch. Dropping it cancels the reads.
pub struct Reading {
    receive: mpsc::Receiver<Vec<Fetched>>,
    turn: Turn,
    /// Wrapped, because the released type is unwind-safe.
    pub(super) assembler: AssertUnwindSafe<Option<Assembler>>,
    /// Only for the chunks of files.
    pub(super) fallback: AssertUnwindSafe<Option<Fallback>>,
    _task: Owned,
}

impl Reading {
    /// Waits for the next chunks. Returns `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Fetched>> {
        let Some(fallback) = &mut *self.fallback else { return self.receive.recv().await };
        loop {
            if let Some(retried) = fallback.next().await {
                return Some(retried);
            }
            let mut fetched = match &mut *self.assembler {
                Some(assembler) => assembler.next(&mut self.receive).await?,
                None => self.receive.recv().await?,
            };
            fallback.take(&mut fetched);
            if !fetched.is_empty() {
                return Some(fetched);
            }
        }
    }

    /// Lets another fetch take over the budget that this one frees; see
    /// [`ChunkReader::start_after`].
    pub(crate) fn turn(&self) -> Turn {
        self.turn.clone()
    }
}

/// The bytes that a fetch has in flight, once it has started its last batch, and its latest downloads.
#[derive(Clone)]
pub(crate) struct Turn(watch::Receiver<Option<u64>>, Arc<RecentStripes>);

impl Turn {
    /// `None` while the fetch still has batches to start.
    fn held(&mut self) -> Option<u64> {
        if self.0.has_changed().is_err() { Some(0) } else { *self.0.borrow_and_update() }
    }
}

impl ChunkReader {
    /// Starts executing a plan, several packs at a time. Chunks arrive in any order, and the plan's
    /// missing chunks are not reported. Dropping the result cancels the reads.
    pub fn start(self: &Arc<Self>, kind: PackKind, plan: FetchPlan) -> Reading {
        self.start_after(kind, plan, Turn(watch::channel(Some(0)).1, Arc::default()))
    }

    /// Like [`Self::start`], but shares the budget with an earlier fetch, which goes first. The link
    /// then stays busy while that one ends.
    pub(crate) fn start_after(self: &Arc<Self>, kind: PackKind, plan: FetchPlan, earlier: Turn) -> Reading {
        let (send, receive) = mpsc::channel(OPENED_WAITING);
        let (held, turn) = watch::channel(None);
        let reader = self.clone();
        let turn = Turn(turn, earlier.1.clone());
        let task = Owned::spawn(async move { reader.fetch_all(kind, plan, earlier, held, &send).await });
        Reading {
            receive,
            turn,
            assembler: AssertUnwindSafe(None),
            fallback: AssertUnwindSafe(None),
            _task: task,
        }
    }

    async fn fetch_all(
        &self,
        kind: PackKind,
        plan: FetchPlan,
        mut earlier: Turn,
        held: watch::Sender<Option<u64>>,
        out: &Sink,
    ) {
        let FetchPlan { packs, fetches, .. } = plan;
        let recent = earlier.1.clone();
        let mut running = FuturesUnordered::new();
        let mut bytes = 0;
        for fetch in fetches {
            let pack = packs.get(&fetch.pack);
            let len = fetch.bytes();
            while !earlier.held().is_some_and(|before| self.may_start(len, running.len(), before + bytes)) {
                tokio::select! {
                    biased;
                    Some(freed) = running.next() => bytes -= freed,
                    Ok(()) = earlier.0.changed() => {}
                    else => {}
                }
            }
            bytes += len;
            running.push(self.fetch(kind, pack, fetch, &recent, out).map(move |()| len));
        }
        held.send_replace(Some(bytes));
        while let Some(freed) = running.next().await {
            bytes -= freed;
            held.send_replace(Some(bytes));
        }
    }

    /// Whether a batch of `len` bytes may join the batches and bytes in flight. A longer link needs
    /// more of both, and more processors need more bytes.
    fn may_start(&self, len: u64, batches: usize, bytes: u64) -> bool {
        let link = self.health.link();
        let batches_max =
            FETCHES_IN_FLIGHT_MAX.min(FETCHES_IN_FLIGHT + link.round_trip().as_millis() as usize);
        let for_processors = Budget::of(self.processors()).extra_packs() as u64;
        let extra = link.extra_batches(FETCH_BATCH_BYTES).max(for_processors);
        let bytes_max = FETCHING_BYTES_MAX + extra * FETCH_BATCH_BYTES;
        bytes == 0 || (batches < batches_max && bytes + len <= bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Planter;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_fetch_waits_until_the_earlier_one_leaves_room() {
        let mut p = Planter::new(1 << 20).await;
        let id = p.chunk(PackKind::Data, b"later").await;
        p.flush_all().await;
        let reader = p.repository().await.reader();
        let (held, earlier) = watch::channel(None);
        let mut reading = reader.start_after(
            PackKind::Data,
            reader.plan(&[id]).await.unwrap(),
            Turn(earlier, Arc::default()),
        );
        for still in [None, Some(FETCHING_BYTES_MAX * 10)] {
            held.send_replace(still);
            assert!(tokio::time::timeout(Duration::from_millis(50), reading.next()).await.is_err());
        }
        held.send_replace(Some(1));
        assert_eq!(reading.next().await.unwrap()[0].1.as_ref().unwrap(), "later");
    }
}
