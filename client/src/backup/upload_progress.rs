//! Reports how much of a pack has reached the stores. On a slow line one pack takes minutes.

use crate::progress::{Event, Progress};
use farshore_core::limits::TRANSFER_POLL_MS;
use farshore_core::peer::ShardPut;
use farshore_core::transfer::Tracker;
use std::pin::pin;
use std::time::Duration;

pub(super) struct PackProgress<'a> {
    progress: &'a dyn Progress,
    pack_bytes: u64,
    /// The sums of the events so far. A second attempt is reported only once it gets further.
    bytes: u64,
    sent: u64,
}

impl<'a> PackProgress<'a> {
    pub fn new(progress: &'a dyn Progress, pack_bytes: u64) -> Self {
        PackProgress { progress, pack_bytes, bytes: 0, sent: 0 }
    }

    /// Runs the `upload` of these shards.
    pub(crate) async fn follow<T>(&mut self, shards: &[ShardPut], upload: impl Future<Output = T>) -> T {
        let tracker = Tracker::new(true);
        let total = shards.iter().map(|shard| shard.header.payload_len).sum();
        let mut upload = pin!(tracker.follow(upload));
        loop {
            let result = tokio::time::timeout(Duration::from_millis(TRANSFER_POLL_MS), &mut upload).await;
            self.report(tracker.bytes().min(total), total);
            if let Ok(done) = result {
                return done;
            }
        }
    }

    fn report(&mut self, so_far: u64, total: u64) {
        let bytes = (self.pack_bytes * so_far / total.max(1)).saturating_sub(self.bytes);
        let sent = so_far.saturating_sub(self.sent);
        (self.bytes, self.sent) = (self.bytes + bytes, self.sent + sent);
        if sent > 0 {
            self.progress.event(Event::Uploading { bytes, sent });
        }
    }
}
