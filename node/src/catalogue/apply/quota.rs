//! Repository quotas. Usage changes when a pack is committed, condemned or revived, and limits are
//! enforced on client commits. Usage counts shard bytes rather than pack bytes, because the client
//! chooses the erasure scheme.

use super::super::error::CatalogueError;
use super::super::grants::role_of_machine;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop};
use farshore_core::catalogue::{OverQuota, PackRecord, Quota, QuotaUse, Refusal, Reply, RepoRecord};
use farshore_core::id::RepoId;
use farshore_core::level::LEVEL_MEMBERS;
use farshore_core::limits::SESSIONS_OPEN_MAX;
use farshore_core::units::DAY_MS;

/// Packs read per page when computing usage.
const PAGE: usize = 1_000;
/// A repository may hold at most this many sessions for each slot that remains free.
const SHARE: u64 = 3;

pub(super) fn set(tx: &mut Tx, repo: RepoId, quota: Quota) -> Outcome {
    if !tx.has::<Repos>(&repo)? {
        return Err(Refusal::NoRepo.into());
    }
    let known = tx.get::<Quotas>(&repo)?;
    if quota.is_none() && !is_machine(tx, repo)? {
        if known.is_some() {
            tx.remove::<Quotas>(&repo)?;
        }
        return Ok(Reply::Done);
    }
    let of = match known {
        Some(known) => QuotaUse { quota, ..known },
        None => QuotaUse { quota, bytes: compute_usage(tx, repo)?, ..QuotaUse::default() },
    };
    tx.put::<Quotas>(&repo, &of)?;
    Ok(Reply::Done)
}

/// Counts a machine's usage from now on, also without a quota.
pub(super) fn track_machine(tx: &mut Tx, repo: RepoId) -> Result<(), Stop> {
    if !tx.has::<Quotas>(&repo)? && is_machine(tx, repo)? {
        set(tx, repo, Quota::default())?;
    }
    Ok(())
}

fn is_machine(tx: &Tx, repo: RepoId) -> Result<bool, CatalogueError> {
    if tx.state.level < LEVEL_MEMBERS || tx.state.rows_of(Clients::TABLE) == 0 {
        return Ok(false);
    }
    tx.get::<Repos>(&repo)?.map_or(Ok(false), |repo| Ok(role_of_machine(tx, &repo)?.is_some()))
}

/// Computes usage from scratch. The cost grows with the repository, but is paid only once.
fn compute_usage(tx: &Tx, repo: RepoId) -> Result<u64, CatalogueError> {
    let mut bytes = 0;
    let mut span = Span::within(&repo);
    loop {
        let rows = tx.scan::<OrdinalPacks>(&span, PAGE)?;
        let Some((last, _)) = rows.last() else { return Ok(bytes) };
        span = span.beyond(last);
        for (_, no) in &rows {
            if !tx.has::<CondemnedPacks>(&(repo, *no))? {
                let pack = tx
                    .get::<Packs>(no)?
                    .ok_or(CatalogueError::Torn("an ordinal refers to a missing pack"))?;
                bytes += stored_bytes(&pack);
            }
        }
    }
}

fn stored_bytes(pack: &PackRecord) -> u64 {
    pack.stripe.shard_len.saturating_mul(pack.stripe.scheme.n() as u64)
}

/// Charges a new or revived pack.
pub(super) fn add(tx: &mut Tx, pack: &PackRecord) -> Result<(), CatalogueError> {
    let Some(of) = tx.get::<Quotas>(&pack.repo)? else { return Ok(()) };
    tx.put::<Quotas>(&pack.repo, &QuotaUse { bytes: of.bytes.saturating_add(stored_bytes(pack)), ..of })
}

/// Refunds a condemned pack, so that it does not count beside its re-encoded or compacted
/// replacement.
pub(super) fn remove(tx: &mut Tx, pack: &PackRecord) -> Result<(), CatalogueError> {
    let Some(of) = tx.get::<Quotas>(&pack.repo)? else { return Ok(()) };
    tx.put::<Quotas>(&pack.repo, &QuotaUse { bytes: of.bytes.saturating_sub(stored_bytes(pack)), ..of })
}

/// Current usage in bytes, or `None` if that is not tracked.
pub(super) fn usage(tx: &Tx, repo: RepoId) -> Result<Option<u64>, CatalogueError> {
    Ok(tx.get::<Quotas>(&repo)?.map(|of| of.bytes))
}

/// Checks the bytes added since `before` against the quota and adds them to the daily total. A
/// commit that adds nothing passes even if the repository is over a lowered limit.
pub(super) fn check_added(tx: &mut Tx, repo: &RepoRecord, before: Option<u64>) -> Result<(), Stop> {
    let (Some(before), Some(mut of)) = (before, tx.get::<Quotas>(&repo.id)?) else { return Ok(()) };
    let added = of.bytes.saturating_sub(before);
    if added == 0 {
        return Ok(());
    }
    let now_ms = tx.state.time_ms;
    (of.day_bytes, of.day) = (of.today(now_ms).saturating_add(added), now_ms / DAY_MS);
    let over = |max: Option<u64>, used: u64| max.filter(|max| used > *max);
    let over = over(of.quota.bytes, of.bytes)
        .map(OverQuota::Bytes)
        .or_else(|| over(of.quota.daily_bytes, of.day_bytes).map(OverQuota::DailyBytes));
    if let Some(over) = over {
        return Err(Refusal::OverQuota(repo.name.clone(), over).into());
    }
    tx.put::<Quotas>(&repo.id, &of)?;
    Ok(())
}

/// Checks revived packs against the total quota. The daily limit applies only to uploads.
pub(super) fn check_revived(tx: &Tx, repo: &RepoRecord, before: Option<u64>) -> Result<(), Stop> {
    let (Some(before), Some(of)) = (before, tx.get::<Quotas>(&repo.id)?) else { return Ok(()) };
    match of.quota.bytes.filter(|max| of.bytes > before && of.bytes > *max) {
        Some(max) => Err(Refusal::OverQuota(repo.name.clone(), OverQuota::Bytes(max)).into()),
        None => Ok(()),
    }
}

/// Refuses a new session beyond the repository's quota or fair share. The share keeps one
/// repository's clients from blocking all other backups.
pub(super) fn check_session(tx: &Tx, repo: RepoId) -> Result<(), Stop> {
    let taken = tx.state.rows_of(Sessions::TABLE);
    let quota = tx.get::<Quotas>(&repo)?.and_then(|of| of.quota.sessions).map_or(u64::MAX, u64::from);
    let share = match tx.state.rows_of(Repos::TABLE) {
        1 => u64::MAX,
        _ => SHARE * SESSIONS_OPEN_MAX.saturating_sub(taken),
    };
    let most = quota.min(share);
    // Fast path: even the cluster-wide count is below this repository's limit.
    if taken < most {
        return Ok(());
    }
    let open = tx.scan::<Sessions>(&Span::all(), SESSIONS_OPEN_MAX as usize)?;
    let own = open.iter().filter(|(_, session)| session.repo == repo).count() as u64;
    if own < most {
        return Ok(());
    }
    let name = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?.name;
    Err(Refusal::OverQuota(name, OverQuota::Sessions(own as u32)).into())
}
