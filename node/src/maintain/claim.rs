//! Keeps the shards that the cluster is writing, of a pack or an export, from being collected as orphans.
//!
//! A claim lasts one term from before the first upload, and each renewal adds a term. A node counts from when
//! it first sees a shard, adds a margin, and confirms the number of renewals with a linearizable read.

use crate::catalogue::history::Claim;
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Orphan, ShardRecord};
use farshore_core::id::{ShardId, StripeId};
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The stripes of one upload, each with the number of its renewals.
#[derive(Default)]
pub(crate) struct Claims(Mutex<Vec<(StripeId, u32)>>);

impl Claims {
    /// Must precede the stripe's upload. One that is added during [`Self::hold`] needs a margin of half a term.
    pub(crate) async fn add(&self, ctx: &NodeContext, stripe: StripeId) -> Result<(), WorkFailed> {
        ctx.propose_leading(Claim::command([Claim::Stripe(stripe)])).await?;
        self.stripes().push((stripe, 0));
        Ok(())
    }

    pub(crate) fn count(&self) -> usize {
        self.stripes().len()
    }

    /// Renews the claims for as long as the `upload` takes. That ends by itself once it makes no progress.
    pub(crate) async fn hold<T>(
        &self,
        ctx: &NodeContext,
        term: Duration,
        upload: impl Future<Output = T>,
    ) -> Result<T, WorkFailed> {
        self.hold_until(ctx, term, Instant::now() + term, upload).await
    }

    /// Claims a stripe during the `upload` of another node, which starts as soon as that sees the claim.
    pub(crate) async fn hold_one<T>(
        ctx: &NodeContext,
        stripe: StripeId,
        term: Duration,
        upload: impl Future<Output = T>,
    ) -> Result<T, WorkFailed> {
        let claims = Claims::default();
        let until = Instant::now() + term;
        claims.add(ctx, stripe).await?;
        claims.hold_until(ctx, term, until, upload).await
    }

    async fn hold_until<T>(
        &self,
        ctx: &NodeContext,
        term: Duration,
        mut until: Instant,
        upload: impl Future<Output = T>,
    ) -> Result<T, WorkFailed> {
        let uploaded = tokio::select! {
            biased;
            uploaded = upload => uploaded,
            Err(why) = self.renew(ctx, term, &mut until) => return Err(why),
        };
        // The catalogue forgets the first claim before it forgets any renewal.
        let is_known = match self.stripes().first() {
            Some((stripe, 1..)) => ctx.view()?.has_claimed(Claim::Stripe(*stripe))?,
            _ => true,
        };
        if is_known && Instant::now() < until { Ok(uploaded) } else { Err(expired()) }
    }

    async fn renew(
        &self,
        ctx: &NodeContext,
        term: Duration,
        until: &mut Instant,
    ) -> Result<Infallible, WorkFailed> {
        loop {
            sleep_until(*until - term / 4).await;
            let renewals = Claim::command(self.stripes().iter_mut().map(|(stripe, count)| {
                *count += 1;
                Claim::Renewal(*stripe, *count)
            }));
            timeout_at(*until, ctx.propose_leading(renewals)).await.map_err(|_| expired())??;
            // A timeout does not fire if the process was paused until the reply had come.
            if Instant::now() >= *until {
                return Err(expired());
            }
            *until += term;
        }
    }

    fn stripes(&self) -> MutexGuard<'_, Vec<(StripeId, u32)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn expired() -> WorkFailed {
    WorkFailed("the nodes took too long to store the new shards".into())
}

/// Condemns the shards of a pack that will never be committed.
pub(super) async fn abandon(
    ctx: &NodeContext,
    stripe: StripeId,
    shards: &[ShardRecord],
) -> Result<(), WorkFailed> {
    for (shard, index) in shards.iter().zip(0..=u8::MAX) {
        let Some(node) = shard.node else { continue };
        let copies = vec![Orphan { shard: ShardId { stripe, index }, session: None, seen: 0 }];
        ctx.propose_leading(Command::CondemnOrphans { node, copies }).await?;
    }
    Ok(())
}
