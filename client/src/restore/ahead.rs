//! Work on the next window while the current one is written, so that the link does not idle between
//! windows. It assumes that the next window needs all of its chunks, as the current one did.

use super::Window;
use crate::error::Result;
use crate::fetch::{ChunkReader, DataPlan, Patches, Reading, Turn};
use farshore_core::id::ChunkId;
use std::sync::Arc;

/// A window's patched chunks, and the reads that were planned for it in advance, if any.
pub(super) struct Ahead(Patches, Option<Planned>);

struct Planned {
    chunks: Vec<ChunkId>,
    plan: DataPlan,
    reading: Reading,
}

impl Ahead {
    pub(crate) fn nothing((window, patches): (Window, Patches)) -> (Window, Self) {
        (window, Ahead(patches, None))
    }

    /// Locates a window's chunks, and starts their download after the current one.
    pub async fn start(
        reader: &Arc<ChunkReader>,
        (window, patches): (Window, Patches),
        current: Turn,
    ) -> (Window, Self) {
        let chunks = window.chunks();
        // After an error, the chunks are located again when they are needed.
        let Ok(plan) = reader.plan_data(&chunks, &patches).await else {
            return (window, Ahead(patches, None));
        };
        let reading = reader.start_data(plan.clone(), Some(current));
        (window, Ahead(patches, Some(Planned { chunks, plan, reading })))
    }

    /// The plan for the chunks that the window really needs, and their download if it is running.
    pub(crate) async fn resolve(
        self,
        reader: &ChunkReader,
        wanted: &[ChunkId],
    ) -> Result<(DataPlan, Option<Reading>)> {
        match self.1.filter(|planned| planned.chunks == wanted) {
            Some(Planned { plan, reading, .. }) => Ok((plan, Some(reading))),
            None => Ok((reader.plan_data(wanted, &self.0).await?, None)),
        }
    }
}
