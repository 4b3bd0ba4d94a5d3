//! Batches and pipelines the catalogue lookups of a stage, so that it does not wait a round trip for
//! each batch.

use crate::error::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::{Instant, sleep_until};

/// The least time from one lookup to the next, unless that is full or urgent.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Limits of a stage's lookups.
pub(crate) struct Batching {
    /// Most items per lookup.
    pub items_max: usize,
    /// Most lookups in flight.
    pub in_flight: usize,
}

impl Batching {
    /// Passes batches of `input` to `look_up`, and sends the items that it returns to `out`, in
    /// order.
    ///
    /// A small lookup costs both sides about as much as a large one. While one is in flight or
    /// has only just begun, the next therefore starts only if its batch is full or `is_urgent`. The
    /// longer the round trip, the more batches fill up, so the lookups in flight follow the link.
    pub(crate) async fn run<T, F: Future<Output = Result<Vec<T>>>>(
        &self,
        mut input: Receiver<T>,
        is_urgent: impl Fn(&[T]) -> bool,
        look_up: impl Fn(Vec<T>) -> F,
        out: &Sender<T>,
    ) -> Result<()> {
        let mut lookups = FuturesOrdered::new();
        let mut batch = Vec::new();
        let mut open = true;
        let mut next_at = Instant::now();
        loop {
            let is_idle = lookups.is_empty() && Instant::now() >= next_at;
            let is_due = is_idle || !open || batch.len() == self.items_max || is_urgent(&batch);
            if is_due && !batch.is_empty() && lookups.len() < self.in_flight {
                lookups.push_back(look_up(std::mem::take(&mut batch)));
                next_at = Instant::now() + INTERVAL_MIN;
            }
            let is_waiting = lookups.is_empty() && !batch.is_empty();
            let space = self.items_max - batch.len();
            tokio::select! {
                biased;
                Some(done) = lookups.next() => {
                    for item in done? {
                        // A closed channel means that a later stage failed. Its error ends this
                        // stage too.
                        let _ = out.send(item).await;
                    }
                }
                count = input.recv_many(&mut batch, space), if open && space > 0 => open = count > 0,
                () = sleep_until(next_at), if is_waiting => {}
                else => return Ok(()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn round_trips_overlap_and_order_is_kept() {
        let (into, input) = mpsc::channel(3);
        let (out, mut done) = mpsc::channel(100);
        let produce = async move {
            for item in 0..100 {
                into.send(item).await.unwrap();
            }
        };
        let look_up = async |batch: Vec<u32>| {
            sleep(Duration::from_secs(1)).await;
            Ok(batch)
        };
        let batching = Batching { items_max: 10, in_flight: 4 };
        let began = Instant::now();
        tokio::join!(produce, batching.run(input, |_| false, look_up, &out)).1.unwrap();
        assert_eq!(began.elapsed(), Duration::from_secs(3), "eleven batches, four at a time");
        let mut items = Vec::new();
        done.recv_many(&mut items, 100).await;
        assert!(items.into_iter().eq(0..100));
    }
}
