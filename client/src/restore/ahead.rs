//! Work on the next window while the current one is written, so that the link does not idle between
//! windows. It assumes that the next window needs all of its chunks, as the current one did.

use super::Window;
use crate::error::Result;
use crate::fetch::{ChunkReader, FetchPlan, Reading, Turn};
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use std::sync::Arc;

/// The reads that were planned for a window in advance, if any.
#[derive(Default)]
pub struct Ahead(Option<Planned>);

struct Planned {
    chunks: Vec<ChunkId>,
    plan: FetchPlan,
    reading: Reading,
}

impl Ahead {
    /// Locates a window's chunks, and starts their download after the current one.
    pub async fn start(reader: &Arc<ChunkReader>, window: &Window, current: Turn) -> Self {
        let chunks = window.chunks();
        // After an error, the chunks are located again when they are needed.
        let Ok(plan) = reader.plan(&chunks).await else { return Ahead(None) };
        let reading = reader.start_after(PackKind::Data, plan.clone(), current);
        Ahead(Some(Planned { chunks, plan, reading }))
    }

    /// The plan for the chunks that the window really needs, and their download if it is running.
    pub async fn resolve(
        self,
        reader: &ChunkReader,
        wanted: &[ChunkId],
    ) -> Result<(FetchPlan, Option<Reading>)> {
        match self.0.filter(|planned| planned.chunks == wanted) {
            Some(Planned { plan, reading, .. }) => Ok((plan, Some(reading))),
            None => Ok((reader.plan(wanted).await?, None)),
        }
    }
}
