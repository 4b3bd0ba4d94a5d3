//! The leader writes the passing of time to the log, so that it outlasts restarts and elections.

use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::worker::WorkFailed;
use farshore_core::catalogue::Command;
use farshore_core::limits::CLOCK_TICK_MS;
use tokio::time::Instant;

/// Clocks that differ by less than this agree.
const SKEW_MS: u64 = 60_000;

/// Ticks while the log is idle, and takes a jump back once the clocks have been corrected.
pub(super) async fn keep_time(ctx: &NodeContext) -> Result<(), WorkFailed> {
    let view = ctx.view()?;
    let consensus = &ctx.consensus;
    let time_ms = view.time_ms();
    let witnessed_ms = view.witnessed_ms()?;
    // A clock that is behind even witnessed time is itself wrong.
    let is_correction = |clock_ms: &u64| (witnessed_ms..time_ms).contains(&clock_ms.saturating_add(SKEW_MS));
    if let Some(to_ms) = consensus.clock_ceiling_ms().filter(is_correction) {
        tracing::warn!(from_ms = time_ms, to_ms, "the clock was corrected; catalogue time follows it back");
        consensus.propose_leading(Command::CorrectTime { to_ms }).await?;
    } else if consensus.clock_ms().is_some_and(|now_ms| now_ms.saturating_sub(time_ms) >= CLOCK_TICK_MS) {
        consensus.propose_leading(Command::Tick).await?;
    }
    Ok(())
}

/// Records how much of their grace periods the unreachable nodes have used.
pub(super) async fn record_grace(
    ctx: &NodeContext,
    health: &FailureDetector,
    now: Instant,
) -> Result<(), WorkFailed> {
    let view = ctx.view()?;
    if let Some(used_ms) = health.grace_to_record(&view.nodes()?, &view.grace_used_ms()?, now) {
        ctx.consensus.propose_leading(Command::RecordGrace { used_ms }).await?;
    }
    Ok(())
}
