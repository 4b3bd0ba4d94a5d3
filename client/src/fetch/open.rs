//! Decrypts and verifies fetched chunks in parallel. Each job opens a few, so that a pack's plaintext
//! is never in memory as a whole.

use super::plan::{FetchRange, PackFetch};
use super::{ChunkReader, Fetched, Sink};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::Opener;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::compute;
use farshore_core::limits::FETCH_OPEN_BYTES;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

/// The chunks of a batch that no job has taken yet.
type Queue = Mutex<VecDeque<Fetched>>;

impl ChunkReader {
    /// Opens the chunks of a batch and sends them on. Those that `bytes` lack get the error `short`.
    pub(super) async fn deliver(
        &self,
        kind: PackKind,
        fetch: &PackFetch,
        bytes: Vec<Bytes>,
        short: Error,
        out: &Sink,
    ) {
        let short = Arc::new(short);
        let ranges = fetch.ranges.iter().zip(bytes);
        let sealed =
            Arc::new(Queue::new(ranges.flat_map(|(range, bytes)| cut(range, &bytes, &short)).collect()));
        let mut jobs = FuturesUnordered::new();
        let jobs_max = Budget::of(self.processors()).jobs();
        loop {
            let left = lock(&sealed).len();
            jobs.extend((jobs.len()..jobs_max.min(left)).map(|_| self.open_some(kind, sealed.clone())));
            let Some((tried, opened)) = jobs.next().await else { return };
            let mut errors = opened.iter().filter_map(|(_, opened)| opened.as_ref().err());
            if let Some(later) = errors.find(|error| matches!(***error, Error::LaterKeys { .. }))
                && self.learn_for(later).await
            {
                lock(&sealed).extend(tried);
            } else if !opened.is_empty() {
                // The receiver is gone only if this task is being cancelled.
                let _ = out.send(opened).await;
            }
        }
    }

    /// Takes chunks from the queue and opens them. Returns them as they were, and as plaintext.
    async fn open_some(&self, kind: PackKind, sealed: Arc<Queue>) -> (Vec<Fetched>, Vec<Fetched>) {
        let keys = self.keys.clone();
        let openers = self.openers.clone();
        let open = move |opener: &mut Opener| {
            let mut tried = Vec::new();
            let mut opened = Vec::new();
            let mut bytes = 0;
            while bytes < FETCH_OPEN_BYTES {
                let Some((id, chunk)) = lock(&sealed).pop_front() else { break };
                let plain =
                    chunk.clone().and_then(|chunk| opener.open(&keys, kind, &id, &chunk).map_err(Arc::new));
                bytes += plain.as_ref().map_or(0, Bytes::len);
                tried.push((id, chunk));
                opened.push((id, plain));
            }
            (tried, opened)
        };
        compute(self.processors(), move || openers.lend(Opener::new, open)).await
    }
}

fn lock(queue: &Queue) -> MutexGuard<'_, VecDeque<Fetched>> {
    queue.lock().expect("lock poisoned")
}

/// The sealed chunks in the bytes of a range.
fn cut(range: &FetchRange, bytes: &Bytes, short: &Arc<Error>) -> Vec<Fetched> {
    let chunks = range.chunks.iter().map(|chunk| {
        let from = (chunk.offset - range.offset) as usize;
        let to = from + chunk.len as usize;
        (chunk.id, if to <= bytes.len() { Ok(bytes.slice(from..to)) } else { Err(short.clone()) })
    });
    chunks.collect()
}
