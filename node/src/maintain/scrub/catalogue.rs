//! Scrubs this node's catalogue replica: reads every row from disk, verifying checksums, and
//! compares the rows with the replica's state hash. Otherwise bit rot in cold rows would go
//! unnoticed until this is the only copy. The store records any damage (`kv/record.rs`) and the
//! node stops. The next start discards the replica and resyncs it.

use crate::catalogue::{ImageWriter, StateHash};
use crate::maintain::context::NodeContext;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use std::sync::Arc;
use tokio::time::Instant;

/// The pause after a page is this multiple of its read time, so the scrub takes about a tenth of a
/// core.
const READ_PAUSE_FACTOR: u32 = 10;

/// The worker that scrubs the replica. Each start of the node begins a new pass.
pub(crate) struct CatalogueScrubber {
    ctx: Arc<NodeContext>,
    pass: Option<ImageWriter>,
    hash: StateHash,
}

impl CatalogueScrubber {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        CatalogueScrubber { ctx, pass: None, hash: StateHash::default() }
    }

    fn end(&mut self, pass: &ImageWriter) {
        if self.hash == pass.state_hash() {
            tracing::debug!(rows = pass.rows(), applied = pass.applied(), "replica verified");
            return;
        }
        let what = format!("its rows add up to {} and not to {}", self.hash, pass.state_hash());
        // A bug would cause the same mismatch on every replica, so the leader's is not discarded.
        if self.ctx.leading().is_some() {
            tracing::error!(
                what,
                applied = pass.applied(),
                "the leader's catalogue does not match its state hash"
            );
        } else {
            self.ctx.consensus.catalogue().note_damage(what);
        }
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "proof";

#[async_trait]
impl Worker for CatalogueScrubber {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.ctx.view()?.cluster().is_none() {
            return Ok(Pace::Throttled(self.ctx.timing.maintain_every));
        }
        let mut pass = match self.pass.take() {
            Some(pass) => pass,
            None => {
                self.hash = StateHash::default();
                ImageWriter::begin(self.ctx.consensus.catalogue())?
            }
        };
        let began = Instant::now();
        let Some(page) = pass.next_page()? else {
            self.end(&pass);
            return Ok(Pace::Idle);
        };
        self.hash = pass.add_up(self.hash, &page)?;
        self.pass = Some(pass);
        Ok(Pace::Throttled(began.elapsed() * READ_PAUSE_FACTOR))
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.prove_every).await;
    }
}
