//! Summarises how much of this node's data has been scrubbed, from the shard index.

use crate::maintain::context::NodeContext;
use crate::maintain::scrub::exports::lost_export_shards;
use crate::store::Entry;
use crate::worker::WorkFailed;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::limits::PAGE_ROWS_MAX;

/// How much of this node's data has been scrubbed recently.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ScrubStatus {
    /// Number of stored shards.
    pub shards: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Shards fully verified within the scrub period.
    pub verified: u64,
    /// Their size in bytes.
    pub verified_bytes: u64,
    /// Shards never verified since they were indexed.
    pub never: u64,
    /// The oldest verification time of any shard, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// Shards known to be corrupt, excluding catalogue exports.
    pub bad: u64,
}

impl ScrubStatus {
    fn note(&mut self, entry: &Entry, since_ms: u64, now_ms: u64) {
        self.shards += 1;
        self.bytes += entry.file_len;
        self.bad += u64::from(entry.bad && entry.repo != EXPORT_REPO);
        let verified_ms = entry.verified_ms(now_ms);
        match verified_ms {
            0 => self.never += 1,
            at => self.oldest_ms = Some(self.oldest_ms.map_or(at, |oldest| oldest.min(at))),
        }
        if verified_ms >= since_ms.max(1) {
            self.verified += 1;
            self.verified_bytes += entry.file_len;
        }
    }
}

/// Computes the status from the index without reading shards. It therefore survives restarts.
pub(crate) async fn scrub_status(ctx: &NodeContext) -> Result<ScrubStatus, WorkFailed> {
    let period_ms = ctx.scrub_period()?.as_millis() as u64;
    let now_ms = ctx.host.clock.now_ms();
    let since_ms = now_ms.saturating_sub(period_ms);
    let mut status = ScrubStatus::default();
    let mut after = None;
    loop {
        let page = ctx.store.list(after, PAGE_ROWS_MAX)?;
        page.iter().for_each(|(_, entry)| status.note(entry, since_ms, now_ms));
        let Some((last, _)) = page.last() else { return Ok(status) };
        after = Some(*last);
        tokio::task::yield_now().await;
    }
}

/// Recomputes the time since which every shard has been written or read in full.
pub(super) async fn update_last_full_read(ctx: &NodeContext) -> Result<(), WorkFailed> {
    ctx.store.findings().set_read_ms(ctx.store.summarize().await?.read_ms);
    Ok(())
}

/// What this node has observed of its store. Times are Unix milliseconds on this node's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Observations {
    /// When the store was last listed.
    pub listed_ms: u64,
    /// Since when every shard has been written or read in full. `None` if one never was.
    pub read_ms: Option<u64>,
    /// Missing and corrupt shards that the catalogue still counts as good.
    pub missing: u64,
}

/// Makes no request to the store.
pub(crate) fn observations(ctx: &NodeContext) -> Result<Observations, WorkFailed> {
    let findings = ctx.store.findings();
    let missing = lost_export_shards(ctx, &ctx.view()?)?.len() + findings.unreported().len();
    Ok(Observations {
        listed_ms: ctx.store.listed_ms()?,
        read_ms: findings.read_ms(),
        missing: missing as u64,
    })
}
