//! Tells whether any snapshot needs the lost packs. After a repair only the trash does, which is no error.

use super::packs::PackFacts;
use super::{Context, Report, snapshots};
use crate::error::Result;
use crate::format::ChunkSource;
use crate::progress::{Event, Progress};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::ChunkId;
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// Walks the snapshots, and takes the packs that lack shards out of the report if none needs a lost pack.
pub(super) async fn check(
    context: &Context,
    facts: &PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<()> {
    let trees = Arc::new(Recorder { trees: context.trees.clone(), read: Mutex::default() });
    let recording = Context { trees: trees.clone(), ..context.clone() };
    let needs_repair = snapshots::check(&recording, facts, report, progress).await?;
    if needs_repair || report.unreadable == 0 || !report.broken.is_empty() {
        return Ok(());
    }
    // A tree chunk in a lost pack may be readable, but has no redundancy.
    let read = Vec::from_iter(std::mem::take(&mut *trees.read.lock().expect("lock poisoned")));
    for ids in read.chunks(LOOKUP_CHUNKS_MAX) {
        let located = context.api.locate(context.ring.keys().repo(), ids).await?;
        if located.packs.keys().any(|no| facts.lost.contains_key(no)) {
            return Ok(());
        }
    }
    let lost = std::mem::take(&mut report.unreadable);
    report.under_target -= lost;
    report.damaged.retain(|pack| pack.readable || pack.shards.is_empty());
    let text = format!("unreadable pieces of data that no snapshot outside the trash needs: {lost}");
    progress.event(Event::Notice { text: &text });
    Ok(())
}

/// Records which tree chunks are read.
struct Recorder {
    trees: Arc<dyn ChunkSource>,
    read: Mutex<BTreeSet<ChunkId>>,
}

#[async_trait]
impl ChunkSource for Recorder {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        self.read.lock().expect("lock poisoned").insert(*id);
        self.trees.chunk(id).await
    }

    fn expect(&self, ids: Vec<ChunkId>) {
        self.trees.expect(ids);
    }
}
