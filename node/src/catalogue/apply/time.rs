//! Advances catalogue time, and confirms or corrects its jumps. `catalogue/clock.rs` has the rules.

use super::super::clock::Clock;
use super::super::error::CatalogueError;
use super::super::read::{Read, clock_of};
use super::super::tables::*;
use super::super::tx::Tx;
use farshore_core::catalogue::{JobRecord, Reply, RepoSettings, SnapshotRecord};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{CLOCK_CONFIRM_WITHIN_MS, PAGE_ROWS_MAX};
use farshore_core::mutant::{Mutant, mutant};

/// Takes a log entry's timestamp. This holds even if its command is refused.
pub(super) fn advance(tx: &mut Tx, stamp_ms: u64) -> Result<(), CatalogueError> {
    let before_ms = tx.state.time_ms;
    tx.state.time_ms = if mutant(Mutant::TimeBackwards) { stamp_ms } else { stamp_ms.max(before_ms) };
    if before_ms > 0 && stamp_ms > before_ms {
        update(tx, |clock| clock.advance(stamp_ms - before_ms))?;
        tx.finish_step();
    }
    Ok(())
}

/// The time by which locks and the trash expire.
pub(super) fn witnessed_ms(tx: &Tx) -> Result<u64, CatalogueError> {
    Ok(tx.state.time_ms.saturating_sub(clock_of(tx, &tx.state)?.unconfirmed_ms()))
}

pub(super) fn note_recovery(tx: &mut Tx, era: u32) -> Result<(), CatalogueError> {
    let now_ms = tx.state.time_ms;
    update(tx, |clock| clock.recovered = Some((era, now_ms)))
}

pub(super) fn confirm(tx: &mut Tx, now_ms: u64) -> Result<Reply, CatalogueError> {
    let catalogue_ms = tx.state.time_ms;
    if catalogue_ms.abs_diff(now_ms) > CLOCK_CONFIRM_WITHIN_MS {
        return Ok(Reply::TimeDiffers { catalogue_ms });
    }
    update(tx, Clock::confirm)?;
    Ok(Reply::Done)
}

/// Moves catalogue time back, with the dates that would otherwise lie in the future: such a
/// snapshot would stay the latest, and such a job would never be due. No lock's own date changes.
pub(super) fn correct(tx: &mut Tx, to_ms: u64) -> Result<(), CatalogueError> {
    let from_ms = tx.state.time_ms;
    let by_ms = update(tx, |clock| clock.take_back(from_ms.saturating_sub(to_ms)))?;
    if by_ms == 0 {
        return Ok(());
    }
    let shift = Shift { to_ms: from_ms - by_ms, by_ms };
    tx.state.time_ms = shift.to_ms;
    update(tx, |clock| shift.apply(clock.recovered.as_mut().map(|(_, at_ms)| at_ms)))?;
    for_each::<Settings>(tx, Span::all(), |tx, repo, settings| redate_snapshots(tx, repo, settings, shift))?;
    for_each::<Marks>(tx, Span::all(), |tx, key, mut marks| {
        shift.apply(marks.forgotten_ms.iter_mut().chain(&mut marks.verified_ms));
        tx.put::<Marks>(&key, &marks)
    })?;
    for_each::<Jobs>(tx, Span::all(), |tx, key, job| tx.put::<Jobs>(&key, &redate_job(job, shift)))
}

/// A correction of catalogue time.
#[derive(Clone, Copy)]
struct Shift {
    to_ms: u64,
    by_ms: u64,
}

impl Shift {
    /// Moves those of the dates that lie in the future.
    fn apply<'a>(self, dates: impl IntoIterator<Item = &'a mut u64>) {
        for date in dates.into_iter().filter(|date| **date > self.to_ms) {
            *date = date.saturating_sub(self.by_ms);
        }
    }
}

/// Re-dates a repository's snapshots, including those in the trash, and keeps their order.
fn redate_snapshots(
    tx: &mut Tx,
    repo: RepoId,
    settings: RepoSettings,
    shift: Shift,
) -> Result<(), CatalogueError> {
    if settings.last_committed_ms <= shift.to_ms {
        return Ok(());
    }
    let mut future = Vec::new();
    let mut last_ms = 0;
    let mut note = |_: &mut Tx, key: (RepoId, SnapshotId), row: SnapshotRecord| {
        if row.committed_ms > shift.to_ms {
            future.push((row.committed_ms, key));
        } else {
            last_ms = row.committed_ms.max(last_ms);
        }
        Ok(())
    };
    for_each::<Snapshots>(tx, Span::within(&repo), &mut note)?;
    for_each::<Trash>(tx, Span::within(&repo), &mut note)?;
    future.sort_unstable();
    for (was_ms, key) in future {
        last_ms = was_ms.saturating_sub(shift.by_ms).max(last_ms.saturating_add(1));
        if let Some(row) = tx.get::<Snapshots>(&key)? {
            tx.put::<Snapshots>(&key, &SnapshotRecord { committed_ms: last_ms, ..row })?;
        } else if let Some(row) = tx.get::<Trash>(&key)? {
            tx.put::<Trash>(&key, &SnapshotRecord { committed_ms: last_ms, ..row })?;
        }
    }
    tx.put::<Settings>(&repo, &RepoSettings { last_committed_ms: last_ms, ..settings })
}

fn redate_job(mut job: JobRecord, shift: Shift) -> JobRecord {
    shift.apply([&mut job.since_ms]);
    shift.apply(job.run.as_mut().map(|run| &mut run.until_ms));
    shift.apply(job.saved.as_mut().map(|saved| &mut saved.at_ms));
    shift.apply(job.failed.as_mut().map(|failed| &mut failed.at_ms));
    shift.apply(job.drill.as_mut().map(|drill| &mut drill.at_ms));
    job
}

/// Visits the rows of a span, page by page.
fn for_each<R: Rows>(
    tx: &mut Tx,
    mut span: Span,
    mut visit: impl FnMut(&mut Tx, R::Key, R::Value) -> Result<(), CatalogueError>,
) -> Result<(), CatalogueError> {
    loop {
        let page = tx.scan::<R>(&span, PAGE_ROWS_MAX)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        span = span.beyond(last);
        page.into_iter().try_for_each(|(key, value)| visit(tx, key, value))?;
    }
}

/// Changes the clock's row, if the feature level has one.
fn update<T>(tx: &mut Tx, change: impl FnOnce(&mut Clock) -> T) -> Result<T, CatalogueError> {
    let before = clock_of(tx, &tx.state)?;
    let mut clock = before.clone();
    let result = change(&mut clock);
    if clock != before && tx.state.level >= Clocks::LEVEL {
        tx.put::<Clocks>(&IntentKey, &clock)?;
    }
    Ok(result)
}
