//! Extends the locks and deletes the expired versions of one page of a listing.

use super::LockWorker;
use crate::catalogue::View;
use crate::disk::bucket::OWNER;
use crate::store::object_locks::{LockNote, is_tombstone};
use crate::store::{SHARDS_DIR, id_of_path};
use crate::worker::WorkFailed;
use farshore_bucket::lock_period::LockPeriod;
use farshore_bucket::versioned::{PROBE_PREFIX, Version, Versions};
use farshore_core::catalogue::ShardRecord;
use farshore_core::id::{ShardId, StripeId};
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeSet;

/// Names that are handled concurrently.
const NAMES_IN_FLIGHT: usize = 16;

/// The result for some names.
#[derive(Default)]
pub(super) struct Outcome {
    /// The earliest end of a needed lock. 0 if one is missing or unknown.
    pub until_ms: Option<u64>,
    /// Why a lock was not extended.
    pub error: Option<String>,
    pub has_postponed: bool,
    /// The size of the old versions that stay, although they are not needed.
    pub old_bytes: u64,
}

impl Outcome {
    fn locked(until_ms: u64, error: Option<String>) -> Self {
        Outcome { until_ms: Some(until_ms), error, ..Outcome::default() }
    }

    pub(crate) fn merge(self, other: Outcome) -> Self {
        Outcome {
            until_ms: self.until_ms.into_iter().chain(other.until_ms).min(),
            error: self.error.or(other.error),
            has_postponed: self.has_postponed || other.has_postponed,
            old_bytes: self.old_bytes + other.old_bytes,
        }
    }
}

/// Which versions of a shard are needed.
#[derive(PartialEq)]
enum Needed {
    /// The current version is the shard.
    Current,
    /// The shard was hidden or overwritten behind the node's back, and is not repaired yet.
    All,
    None,
}

pub(super) struct Page<'a> {
    worker: &'a LockWorker,
    view: View,
    exported: BTreeSet<StripeId>,
    now_ms: u64,
    first_pass_ms: u64,
    /// The end of the locks that are set now. `None` with `lock=off`.
    target_ms: Option<u64>,
    may_delete: bool,
}

impl<'a> Page<'a> {
    pub(crate) fn new(worker: &'a LockWorker, may_delete: bool) -> Result<Self, WorkFailed> {
        let view = worker.ctx.view()?;
        let now_ms = worker.bucket.now_ms()?;
        let target_ms = worker.bucket.lock_until_ms()?;
        let first_pass_ms = worker.ctx.store.object_locks.first_pass_ms(now_ms)?;
        Ok(Page {
            first_pass_ms,
            worker,
            exported: view.exported_stripes()?,
            view,
            now_ms,
            target_ms,
            may_delete,
        })
    }

    /// A failure for one name does not stop the others.
    pub(crate) async fn maintain(&self, names: Versions) -> Outcome {
        let each = stream::iter(names)
            .map(|(name, versions)| async move { self.maintain_name(&name, &versions).await });
        let mut each = each.buffer_unordered(NAMES_IN_FLIGHT);
        // This also covers the shards that are uploaded until the next pass.
        let mut outcome = Outcome { until_ms: self.target_ms, ..Outcome::default() };
        while let Some(result) = each.next().await {
            outcome = outcome.merge(result.unwrap_or_else(|why| Outcome::locked(0, Some(why.0))));
        }
        outcome
    }

    async fn maintain_name(&self, name: &str, versions: &[Version]) -> Result<Outcome, WorkFailed> {
        let Some((shard, current)) = id_of_path(name).zip(versions.last()) else {
            let is_ours = name == OWNER
                || name.starts_with(PROBE_PREFIX)
                || name.split_once('/').is_some_and(|(dir, _)| dir == SHARDS_DIR);
            return Ok(self.expire(name, if is_ours { versions } else { &[] }, &[]).await);
        };
        let needed = self.needed(shard, current, versions).await?;
        let kept = match needed {
            Needed::Current if current.is_null() && self.target_ms.is_some() => {
                return self.lock_copy(shard, name, current).await;
            }
            Needed::Current => self.kept(shard, current, versions)?,
            Needed::All => versions.iter().filter(|version| version.size.is_some()).collect(),
            Needed::None => Vec::new(),
        };
        let mut outcome = Outcome::default();
        for version in &kept {
            let is_kept = needed == Needed::Current || self.is_kept(shard, version)?;
            outcome = outcome.merge(self.lock(shard, name, version, self.target_ms, is_kept).await?);
        }
        Ok(if needed == Needed::All {
            outcome
        } else {
            outcome.merge(self.expire(name, versions, &kept).await)
        })
    }

    /// A replacement that reads well today may be encrypted with an attacker's key, so the original
    /// stays too. Only the copies of a rollback, which precede the first pass, stand alone.
    fn kept<'v>(
        &self,
        shard: ShardId,
        current: &'v Version,
        versions: &'v [Version],
    ) -> Result<Vec<&'v Version>, WorkFailed> {
        let older =
            || versions[..versions.len() - 1].iter().filter(|old| old.size == current.size && !old.is_null());
        let mut kept = Vec::new();
        for old in older() {
            kept.extend(self.is_kept(shard, old)?.then_some(old));
        }
        if kept.is_empty() && current.created_ms > self.first_pass_ms {
            kept.extend(older().next());
        }
        Ok([kept, vec![current]].concat())
    }

    fn is_kept(&self, shard: ShardId, version: &Version) -> Result<bool, WorkFailed> {
        Ok(self.worker.ctx.store.object_locks.get(shard, version)?.is_some_and(|note| note.is_kept))
    }

    async fn needed(
        &self,
        shard: ShardId,
        current: &Version,
        versions: &[Version],
    ) -> Result<Needed, WorkFailed> {
        let LockWorker { ctx, reports, .. } = self.worker;
        let record = self.record_of(shard)?;
        if let Some(entry) = ctx.store.entry(shard)?.filter(|entry| !entry.bad && current.size.is_some()) {
            let is_overwritten = versions.iter().any(|old| old.size.is_some() && !old.has_bytes_of(current));
            // Otherwise junk of the right length would be locked, while the shard's own lock ran out.
            let is_intact = !is_overwritten
                || self.is_kept(shard, current)?
                || ctx.store.verify(shard, record.map_or(entry.hash, |record| record.hash)).await.is_ok();
            if is_intact {
                return Ok(Needed::Current);
            }
        } else if !self.exported.contains(&shard.stripe)
            && record.is_none_or(|record| record.node.is_some_and(|node| node != ctx.own.id))
        {
            return Ok(Needed::None);
        }
        reports.suspect(shard);
        Ok(Needed::All)
    }

    fn record_of(&self, shard: ShardId) -> Result<Option<ShardRecord>, WorkFailed> {
        let pack = self.view.pack_of_stripe(shard.stripe)?;
        Ok(pack.and_then(|pack| pack.stripe.shards.into_iter().nth(shard.index.into())))
    }

    /// Locks a version until `target_ms`, and notes the result.
    async fn lock(
        &self,
        shard: ShardId,
        name: &str,
        version: &Version,
        target_ms: Option<u64>,
        is_kept: bool,
    ) -> Result<Outcome, WorkFailed> {
        let notes = &self.worker.ctx.store.object_locks;
        let noted = notes.get(shard, version)?;
        let noted_ms = noted.map(|note| note.until_ms);
        let outcome = self.extend(name, version, noted_ms, target_ms).await?;
        let note = LockNote { until_ms: outcome.until_ms.or(noted_ms).unwrap_or(0), is_kept };
        if noted != Some(note) {
            notes.set(shard, version, note)?;
        }
        Ok(outcome)
    }

    /// SeaweedFS accepts a lock for an object from before versioning, and then deletes it all the
    /// same. No test can show that without the risk of losing a shard, so a copy is locked instead.
    async fn lock_copy(&self, shard: ShardId, name: &str, null: &Version) -> Result<Outcome, WorkFailed> {
        let LockWorker { ctx, bucket, .. } = self.worker;
        let _held = ctx.store.hold([shard]).await;
        if ctx.store.entry(shard)?.is_none() {
            return Ok(Outcome::default());
        }
        if bucket.versions_of(name).await?.last() == Some(null) {
            bucket.copy(name, null).await?;
        }
        let copy = bucket.versions_of(name).await?.pop().filter(|copy| !copy.is_null());
        self.extend(
            name,
            &copy.ok_or(WorkFailed("the bucket is not versioned".into()))?,
            None,
            self.target_ms,
        )
        .await
    }

    /// Extends a lock if it is due. Its end is read from the server unless it is `noted`.
    async fn extend(
        &self,
        name: &str,
        version: &Version,
        noted: Option<u64>,
        target_ms: Option<u64>,
    ) -> Result<Outcome, WorkFailed> {
        let (bucket, Some(target_ms)) = (&self.worker.bucket, target_ms) else {
            return Ok(Outcome::default());
        };
        let until_ms = match noted {
            Some(until_ms) => until_ms,
            None => bucket.retention(name, &version.id).await?,
        };
        if until_ms >= target_ms {
            return Ok(Outcome::locked(until_ms, None));
        }
        let Err(why) = bucket.set_retention(name, &version.id, target_ms).await else {
            return Ok(Outcome::locked(target_ms, None));
        };
        // Somebody else may have set a longer lock.
        let until_ms = bucket.retention(name, &version.id).await.unwrap_or(until_ms);
        Ok(Outcome::locked(until_ms, (until_ms < target_ms).then(|| why.to_string())))
    }

    /// Handles the old versions that are not `kept`.
    async fn expire(&self, name: &str, versions: &[Version], kept: &[&Version]) -> Outcome {
        let (expired, recent) = versions.split_at(count_expired(versions, self.worker.period, self.now_ms));
        let expired: Vec<&Version> = expired.iter().filter(|version| !kept.contains(version)).collect();
        let old = versions.iter().rev().skip(1).filter(|version| !kept.contains(version));
        let mut old_bytes = old.filter_map(|version| version.size).sum();
        let deleted =
            if self.may_delete { self.delete(name, &expired, &mut old_bytes).await } else { Ok(()) };
        if let Err(error) = self.lock_recent(name, recent, kept).await.and(deleted) {
            tracing::info!(%error, name, "old versions are left for the next pass");
        }
        Outcome { has_postponed: !self.may_delete && !expired.is_empty(), old_bytes, ..Outcome::default() }
    }

    /// A version that became garbage just after a downtime has missed its last extensions.
    async fn lock_recent(
        &self,
        name: &str,
        versions: &[Version],
        kept: &[&Version],
    ) -> Result<(), WorkFailed> {
        let Some((shard, target_ms)) = id_of_path(name).zip(self.target_ms) else { return Ok(()) };
        for (old, next) in versions.iter().zip(versions.iter().skip(1)) {
            if old.size.is_some() && !kept.contains(&old) {
                let until_ms = self.worker.period.until_ms(next.created_ms).min(target_ms);
                self.lock(shard, name, old, Some(until_ms), false).await?;
            }
        }
        Ok(())
    }

    /// Deletes from the oldest up, so that no hidden version becomes current. Their sizes leave `old_bytes`.
    async fn delete(&self, name: &str, versions: &[&Version], old_bytes: &mut u64) -> Result<(), WorkFailed> {
        let LockWorker { ctx, bucket, .. } = self.worker;
        let shard = id_of_path(name);
        for (at, version) in versions.iter().enumerate() {
            ctx.store.check_may_delete().await?;
            if !bucket.delete(name, &version.id).await? {
                // A planted export may have a longer lock than the tombstone that hides it.
                if let Some((shard, tombstone)) =
                    shard.zip(versions[at + 1..].iter().rfind(|above| is_tombstone(above)))
                {
                    self.lock(shard, name, tombstone, self.target_ms, false).await?;
                }
                break;
            }
            *old_bytes -= version.size.unwrap_or(0);
            shard.map_or(Ok(()), |shard| ctx.store.object_locks.forget(shard, version))?;
        }
        Ok(())
    }
}

/// How many of the oldest versions and markers no state within the period needs. The null version
/// is never locked.
fn count_expired(versions: &[Version], period: LockPeriod, now_ms: u64) -> usize {
    let is_expired = |(at, version): &(usize, &Version)| {
        let has_ended = |next: &Version| version.is_null() || period.until_ms(next.created_ms) <= now_ms;
        version.size.is_none() || versions.get(at + 1).is_some_and(has_ended)
    };
    versions.iter().enumerate().take_while(is_expired).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;

    #[test]
    fn a_version_expires_a_period_after_it_was_replaced_and_its_marker_with_it() {
        let versions = [(0, Some(1)), (100, None), (120, Some(1)), (150, Some(1))].map(|(day, size)| {
            let mut version = Version::default();
            (version.created_ms, version.size) = (day * DAY, size);
            version
        });
        let period = "30d".to_owned().try_into().unwrap();
        assert_eq!(
            [139, 140, 189, 190, 999].map(|day| count_expired(&versions, period, day * DAY)),
            [0, 2, 2, 3, 3]
        );
    }
}
