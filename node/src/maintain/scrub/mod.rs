//! Scrubs shards to find bit rot before the data is needed. Re-reads every shard within the scrub
//! period, and compares the catalogue with the local index. Corrupt and missing shards become
//! suspects.

pub mod catalogue;
pub mod suspects;

use crate::maintain::Shared;
use crate::store::{Entry, StoreError};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Condemned, EXPORT_REPO, PackRecord};
use farshore_core::id::{NodeId, PackNo, ShardHash, ShardId};
use farshore_core::limits::{PAGE_ROWS_MAX, SCRUB_NAMED_MAX};
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Progress of a scrub pass.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Shards checked so far.
    pub checked: u64,
    /// Shards stored when the pass began.
    pub total: u64,
    /// Corrupt shards, excluding catalogue exports.
    pub bad: u64,
    /// Shards recorded on this node but not stored.
    pub missing: u64,
    /// Size of the checked files in bytes.
    pub bytes: u64,
    /// Whether the pass has finished.
    pub done: bool,
    /// The first corrupt or missing shards.
    pub named: Vec<(ShardId, Fault)>,
}

/// What is wrong with a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Stored, but corrupt.
    Bad,
    /// Recorded on this node, but not stored.
    Missing,
}

impl Progress {
    fn name(&mut self, shard: ShardId, fault: Fault) {
        if self.named.len() < SCRUB_NAMED_MAX {
            self.named.push((shard, fault));
        }
    }
}

/// Runs one unthrottled pass for an operator, reporting progress on the way.
pub async fn pass(shared: &Shared, mut tell: impl FnMut(Progress)) -> Result<Progress, WorkFailed> {
    let mut progress = Progress { total: shared.store.stats().shards, ..Progress::default() };
    let mut after = None;
    loop {
        let page = shared.store.list(after, PAGE_ROWS_MAX)?;
        for (shard, entry) in &page {
            progress.checked += 1;
            progress.bytes += entry.file_len;
            let whole = look(shared, *shard, entry.hash).await?;
            // Shards of exports are never rebuilt: exports are highly redundant and rewritten
            // daily. Condemned copies do not matter either.
            let copy = Condemned { node: shared.own.id, shard: *shard };
            if !whole && entry.repo != EXPORT_REPO && !shared.view()?.is_condemned(copy)? {
                progress.bad += 1;
                progress.name(*shard, Fault::Bad);
            }
            if progress.checked.is_multiple_of(TELL_EVERY) {
                tell(Progress { named: Vec::new(), ..progress });
            }
        }
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
    }
    progress.missing = find_missing(shared, |shard| progress.name(shard, Fault::Missing)).await?;
    progress.done = true;
    Ok(progress)
}

/// Shards between two progress reports.
const TELL_EVERY: u64 = 16;

/// Re-reads one shard. Returns false, and marks it as a suspect, if it is corrupt. Missing shards
/// are left to [`find_missing`].
async fn look(shared: &Shared, shard: ShardId, hash: ShardHash) -> Result<bool, WorkFailed> {
    match shared.store.verify(shard, hash).await {
        Ok(()) | Err(StoreError::Missing(_)) => Ok(true),
        Err(StoreError::Corrupt(..)) => {
            shared.reports.suspect(shard);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Compares the catalogue with the local index. Each shard that is recorded here but not stored
/// becomes a suspect and is passed to `on_missing`. Re-reading shards cannot find entries that the
/// index has lost.
pub async fn find_missing(shared: &Shared, mut tell: impl FnMut(ShardId)) -> Result<u64, WorkFailed> {
    let mut missing = 0;
    let mut from = PackNo(0);
    loop {
        // There may be millions of packs, so yield between pages.
        tokio::task::yield_now().await;
        let view = shared.view()?;
        let page = view.packs_held_by(shared.own.id, from, PAGE_ROWS_MAX)?;
        for (no, _) in &page.rows {
            let Some(pack) = view.pack(*no)? else { continue };
            for (shard, hash) in recorded_at(&pack, shared.own.id) {
                if shared.store.entry(shard)?.is_none_or(|entry| entry.hash != hash) {
                    missing += 1;
                    tell(shard);
                    shared.reports.suspect(shard);
                }
            }
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok(missing),
        }
    }
}

/// The shards of a pack that are recorded on `node`, with their expected hashes.
fn recorded_at(pack: &PackRecord, node: NodeId) -> impl Iterator<Item = (ShardId, ShardHash)> {
    let stripe = pack.stripe.id;
    let held = pack.stripe.shards.iter().zip(0u8..).filter(move |(shard, _)| shard.node == Some(node));
    held.map(move |(shard, index)| (ShardId { stripe, index }, shard.hash))
}

/// How much of this node's data has been scrubbed recently.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Standing {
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

impl Standing {
    fn note(&mut self, entry: &Entry, since_ms: u64, now_ms: u64) {
        self.shards += 1;
        self.bytes += entry.file_len;
        self.bad += u64::from(entry.bad && entry.repo != EXPORT_REPO);
        let verified_ms = verified_ms(entry, now_ms);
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

/// When a shard was last verified. A time in the future comes from a wrong clock and counts as
/// never.
fn verified_ms(entry: &Entry, now_ms: u64) -> u64 {
    if entry.last_verified_ms > now_ms { 0 } else { entry.last_verified_ms }
}

/// Computes the status from the index without reading shards. It therefore survives restarts.
pub async fn standing(shared: &Shared) -> Result<Standing, WorkFailed> {
    let period_ms = shared.scrub_period()?.as_millis() as u64;
    let now_ms = shared.host.clock.now_ms();
    let since_ms = now_ms.saturating_sub(period_ms);
    let (mut standing, mut after) = (Standing::default(), None);
    loop {
        let page = shared.store.list(after, PAGE_ROWS_MAX)?;
        page.iter().for_each(|(_, entry)| standing.note(entry, since_ms, now_ms));
        let Some((last, _)) = page.last() else { return Ok(standing) };
        after = Some(*last);
        tokio::task::yield_now().await;
    }
}

/// The throttled background scrub, one shard per step.
///
/// A pass skips shards verified in the last half of the period, takes three eighths of the period,
/// and is followed by a pause of at most one eighth. So every shard is read within the period, and
/// a restart resumes where the scrub stopped.
pub struct Scrub {
    shared: Arc<Shared>,
    after: Option<ShardId>,
    compared: bool,
}

/// The first shard of a page that is due for verification, and the new cursor.
type NextDue = (Option<(ShardId, Entry)>, Option<ShardId>);

fn next_due(page: Vec<(ShardId, Entry)>, since_ms: u64, now_ms: u64) -> NextDue {
    let last = page.last().map(|(shard, _)| *shard);
    let due = page.into_iter().find(|(_, entry)| verified_ms(entry, now_ms) < since_ms.max(1));
    let last = due.as_ref().map(|(shard, _)| *shard).or(last);
    (due, last)
}

impl Scrub {
    /// Starts with [`find_missing`], because the index may have been rebuilt at startup.
    pub fn new(shared: Arc<Shared>) -> Self {
        Scrub { shared, after: None, compared: false }
    }
}

/// Longest pause between two shards or two passes.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Shortest pause between two shards, which leaves disk time for other work.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The pause after reading one of `shards` shards. The read time `took` is deducted; on a large
/// store it can exceed the time available per shard.
fn pause(period: Duration, shards: u64, took: Duration) -> Duration {
    let each = period * 3 / 8 / shards.clamp(1, u64::from(u32::MAX)) as u32;
    each.saturating_sub(took).clamp(PAUSE_MIN, PAUSE_MAX)
}

#[async_trait]
impl Worker for Scrub {
    fn name(&self) -> &'static str {
        "scrub"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.shared.view()?.upkeep()?.scrub_paused {
            return Ok(Pace::Throttled(self.shared.timing.maintain_every));
        }
        if !self.compared {
            if self.shared.view()?.cluster().is_none() {
                return Ok(Pace::Throttled(self.shared.timing.heartbeat));
            }
            // A machine that was rolled back has a stale replica.
            self.shared.consensus.read_index().await?;
            let missing = find_missing(&self.shared, |_| {}).await?;
            if missing > 0 {
                tracing::warn!(missing, "shards are recorded here and not here");
            }
            self.compared = true;
        }
        let period = self.shared.scrub_period()?;
        let half_ms = period.as_millis() as u64 / 2;
        let page = self.shared.store.list(self.after, PAGE_ROWS_MAX)?;
        let now_ms = self.shared.host.clock.now_ms();
        let (due, last) = next_due(page, now_ms.saturating_sub(half_ms), now_ms);
        let Some(last) = last else {
            *self = Scrub::new(self.shared.clone());
            return Ok(Pace::Throttled(PAUSE_MAX.min(period / 8)));
        };
        self.after = Some(last);
        let Some((shard, entry)) = due else { return Ok(Pace::Busy) };
        let began = Instant::now();
        if !look(&self.shared, shard, entry.hash).await? {
            tracing::warn!(%shard, "scrub found a bad shard");
        }
        Ok(Pace::Throttled(pause(period, self.shared.store.stats().shards, began.elapsed())))
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE_MAX).await;
    }
}

/// The worker that rechecks suspects and reports bad shards to the catalogue.
pub struct Report {
    shared: Arc<Shared>,
    /// Round-robin cursor, so that an unresolved suspect does not block the others.
    last: Option<ShardId>,
    /// For each suspect that failed a check: consecutive failures and the time of the next check.
    /// Bounded by the number of suspects.
    doubts: BTreeMap<ShardId, (u8, Instant)>,
    /// The count of dropped suspects when [`find_missing`] last ran here.
    dropped: u64,
}

/// Consecutive failed checks before a shard is reported. A transient disk error must not cost good
/// shards, because a reported shard is deleted.
const LOOKS: u8 = 3;
const LOOK_AGAIN: Duration = Duration::from_millis(1_500);

impl Report {
    pub fn new(shared: Arc<Shared>) -> Self {
        Report { shared, last: None, doubts: BTreeMap::new(), dropped: 0 }
    }
}

impl Report {
    /// Deletes a corrupt shard that the catalogue does not record here, which every scrub would
    /// otherwise find again. A shard that an upload or a rebuild may still record is left alone.
    async fn clear_away(&self, shard: ShardId) -> Result<(), WorkFailed> {
        let shared = &self.shared;
        // The recovered catalogue may be replaced by one that records the shard. The next scrub
        // retries.
        if shared.rests_after_recovery() {
            return Ok(());
        }
        let Some(entry) = shared.store.entry(shard)?.filter(|entry| entry.bad) else { return Ok(()) };
        // After a transient disk error the shard reads correctly and is marked good again.
        if look(shared, shard, entry.hash).await? {
            return Ok(());
        }
        let held = shared.store.hold([shard]).await;
        // Hold the shard before confirming, as the sweep does, so that one stored again from now on
        // survives.
        if !shared.store.entry(shard)?.is_some_and(|entry| entry.bad) {
            return Ok(());
        }
        let view = shared.confirmed_view().await?;
        // An open session may still commit the shard, and the file may become readable again.
        if view.counts().sessions > 0 {
            return Ok(());
        }
        if let Some(pack) = view.pack_of_stripe(shard.stripe)? {
            let recorded = recorded_at(&pack, shared.own.id).any(|(id, _)| id == shard);
            // A rebuild may be about to record it.
            if recorded || view.is_under_target(pack.no)? {
                return Ok(());
            }
        }
        tracing::warn!(%shard, "delete a spoilt shard that the catalogue does not know here");
        Ok(shared.store.remove(held).await.failed?)
    }
}

#[async_trait]
impl Worker for Report {
    fn name(&self) -> &'static str {
        "report"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let shared = &self.shared;
        let Some(shard) = shared.reports.next(self.last) else {
            let dropped = shared.reports.dropped();
            if dropped == self.dropped {
                return Ok(Pace::Idle);
            }
            // The queue overflowed, as after a lost disk. Find the dropped suspects again.
            find_missing(shared, |_| {}).await?;
            self.dropped = dropped;
            return Ok(Pace::Busy);
        };
        self.last = Some(shard);
        if self.doubts.get(&shard).is_some_and(|(_, again)| Instant::now() < *again) {
            let pause = LOOK_AGAIN / u32::try_from(shared.reports.len()).unwrap_or(u32::MAX).max(1);
            return Ok(Pace::Throttled(pause.clamp(PAUSE_MIN, LOOK_AGAIN / 4)));
        }
        let pack = shared.confirmed_view().await?.pack_of_stripe(shard.stripe)?;
        let recorded = pack.and_then(|pack| {
            let (_, hash) = recorded_at(&pack, shared.own.id).find(|(id, _)| *id == shard)?;
            Some((pack.no, hash))
        });
        if recorded.is_none() && !mutant(Mutant::SpoiltStays) {
            self.clear_away(shard).await?;
        }
        if let Some((pack, hash)) = recorded {
            match shared.store.verify(shard, hash).await {
                // The fault was transient.
                Ok(()) => {}
                Err(why @ (StoreError::Missing(_) | StoreError::Corrupt(..))) => {
                    // If the whole disk has failed, do not report shards one by one.
                    shared.store.check_disk().await?;
                    let (looks, again) = self.doubts.entry(shard).or_insert((0, Instant::now()));
                    (*looks, *again) = (*looks + 1, Instant::now() + LOOK_AGAIN);
                    if *looks < LOOKS && !mutant(Mutant::GiveUpAtOnce) {
                        return Ok(Pace::Busy);
                    }
                    tracing::warn!(%shard, pack = pack.0, %why, "tell the catalogue that a shard is bad");
                    shared
                        .propose(Command::ShardBad { pack, index: shard.index, node: shared.own.id })
                        .await?;
                    shared.reports.found_bad();
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.doubts.remove(&shard);
        shared.reports.settled(shard);
        Ok(Pace::Busy)
    }

    async fn wait(&mut self) {
        self.shared.reports.arrived().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{PackKind, ShardRecord, StripeRecord};
    use farshore_core::erasure::Scheme;
    use farshore_core::id::{Ordinal, PackId, RepoId, StripeId};

    #[test]
    fn what_was_checked_lately_is_passed_over_and_the_pass_goes_on_behind_it() {
        let shard = |index| ShardId { stripe: StripeId([1; 16]), index };
        let page = |times: &[u64]| -> Vec<(ShardId, Entry)> {
            let entry = |at| Entry { last_verified_ms: at, ..Entry::unreadable(1) };
            (0u8..).zip(times).map(|(index, at)| (shard(index), entry(*at))).collect()
        };
        let due = |times: &[u64], since| {
            let (due, last) = next_due(page(times), since, 1_000);
            (due.map(|(shard, _)| shard.index), last.map(|shard| shard.index))
        };
        assert_eq!(due(&[100, 90, 100], 95), (Some(1), Some(1)));
        assert_eq!(due(&[100, 100], 95), (None, Some(1)));
        assert_eq!(due(&[], 95), (None, None));
        assert_eq!(due(&[5, 0], 0), (Some(1), Some(1)), "never checked is always due");
        assert_eq!(due(&[100, 2_000], 95), (Some(1), Some(1)), "so is what a wrong clock has dated ahead");
    }

    /// Without deducting read time, a tenth of a 100 TB store would be verified late.
    #[test]
    fn reading_is_part_of_the_time_for_a_shard() {
        let (day, ms) = (Duration::from_secs(86_400), Duration::from_millis);
        assert_eq!(pause(day * 8, 2_592_000, ms(40)), ms(60));
        assert_eq!(pause(day * 8, 2_592_000, ms(400)), PAUSE_MIN);
        assert_eq!(pause(day * 8, 0, ms(40)), PAUSE_MAX);
    }

    #[test]
    fn only_own_shards_are_compared() {
        let holders = [Some(NodeId(1)), None, Some(NodeId(2)), Some(NodeId(1))];
        let shards = holders.map(|node| ShardRecord { node, hash: ShardHash([0; 32]) });
        let stripe = StripeRecord {
            id: StripeId([7; 16]),
            scheme: Scheme::new(2, 2, 2).unwrap(),
            shard_len: 64,
            generation: 0,
            shards: shards.to_vec(),
        };
        let pack = PackRecord {
            no: PackNo(0),
            id: PackId([0; 32]),
            repo: RepoId([0; 16]),
            kind: PackKind::Data,
            len: 100,
            chunks: 1,
            first_ordinal: Ordinal(0),
            stripe,
        };
        let indexes: Vec<u8> = recorded_at(&pack, NodeId(1)).map(|(s, _)| s.index).collect();
        assert_eq!(indexes, [0, 3]);
        assert_eq!(recorded_at(&pack, NodeId(3)).count(), 0);
    }
}
