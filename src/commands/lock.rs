//! `farshore lock`: sets and lists retention locks, which the cluster enforces.

use crate::args::{Global, LockArgs, LockModeArg};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::others;
use crate::output::json::{self, Id};
use crate::output::snapshot::LockJson;
use crate::output::zone;
use farshore_client::Repository;
use farshore_client::list::Filter;
use farshore_core::catalogue::{Lock, LockMode, RepoLock};
use farshore_core::id::SnapshotId;
use farshore_core::units::{parse_date, parse_lock_duration, rfc3339};
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore lock`.
pub async fn run(args: LockArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let mode = match args.mode {
        LockModeArg::Governance => LockMode::Governance,
        LockModeArg::Compliance => LockMode::Compliance,
    };
    let for_ms = args.for_time.as_deref().map(parse_lock_duration).transpose();
    let for_ms =
        for_ms.map_err(|e| Exit::failure(format!("--for: {e}")))?.map(|time| time.as_millis() as u64);
    let parse_until = |text: &str| parse_date(text.trim()).or_else(|_| zone::parse_time(text));
    let until_ms = args.until.as_deref().map(parse_until).transpose();
    let until_ms = until_ms.map_err(|e| Exit::failure(format!("--until: {e}")))?;
    let is_change = for_ms.is_some() || until_ms.is_some() || args.lift;
    match (args.snapshots.is_empty(), is_change) {
        (true, false) => {}
        (false, false) => {
            return Err(Exit::failure("no duration specified: give --for 30d or --until 2030-01-31"));
        }
        (true, true) => {
            if until_ms.is_some() {
                return Err(Exit::failure(
                    "--until cannot be used for a repository lock, which holds each snapshot for a time after its commit: give --for 30d, or name snapshots",
                ));
            }
            repository.lock(for_ms.map(|for_ms| RepoLock { mode, for_ms }), args.bypass_governance).await?;
            let flags = format!("--lock {}", args.for_time.as_deref().unwrap_or("none"));
            others::note_change(repository.client(), repository.name().as_str(), &flags, global).await;
        }
        (false, true) => {
            let (_, now_ms) = repository.settings().await?;
            if until_ms.is_some_and(|until_ms| until_ms <= now_ms) {
                return Err(Exit::failure(
                    "--until is in the past (a date means the start of that day), so nothing would be locked; use --lift to remove a lock",
                ));
            }
            let until_ms = until_ms.or(for_ms.map(|ms| now_ms.saturating_add(ms))).unwrap_or(0);
            let all = repository.list(&Filter::default()).await?;
            let ids = args.snapshots.iter().map(|name| all.id_of(name));
            for id in ids.collect::<Result<Vec<SnapshotId>, _>>()? {
                repository.lock_snapshot(id, Lock { mode, until_ms }, args.bypass_governance).await?;
            }
        }
    }
    show(&repository, global).await
}

/// Prints the current locks.
async fn show(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let (settings, now_ms) = repository.expiry_settings().await?;
    let all = repository.list(&Filter::default()).await?;
    let unreadable = all.unreadable.iter().map(|s| (s.id, s.marks));
    let marks = all.snapshots.iter().map(|s| (s.id, s.marks)).chain(unreadable);
    let own = |lock: Option<Lock>| lock.filter(|lock| lock.holds(now_ms));
    let locks: Vec<_> = marks.filter_map(|(id, marks)| Some((id, own(marks.lock)?))).collect();
    if global.json {
        let repository = settings
            .lock
            .map(|lock| RepositoryLock { mode: lock.mode.as_str(), seconds: lock.for_ms / 1_000 });
        let snapshots = locks.iter().map(|(id, lock)| SnapshotLock { id: Id::new(id), lock: (*lock).into() });
        json::print(&Locks { repository, snapshots: snapshots.collect() });
        return Ok(exit::OK);
    }
    if global.quiet {
        return Ok(exit::OK);
    }
    match settings.lock {
        None => println!("the repository has no default lock"),
        Some(lock) => println!(
            "every snapshot is locked in {} mode for {} after its commit",
            lock.mode.as_str(),
            span(lock.for_ms)
        ),
    }
    for (id, lock) in locks {
        println!(
            "snapshot {} is locked in {} mode until {}",
            id.short(),
            lock.mode.as_str(),
            rfc3339(lock.until_ms)
        );
    }
    Ok(exit::OK)
}

/// Formats a duration in the largest unit that divides it exactly.
fn span(ms: u64) -> String {
    let seconds = ms / 1_000;
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    match units.into_iter().find(|(unit, _)| seconds.is_multiple_of(*unit)) {
        Some((unit, word)) => format!("{} {word}", seconds / unit),
        None => format!("{seconds} seconds"),
    }
}

/// The current locks.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "locks")]
struct Locks {
    /// The lock that applies to every snapshot; null if there is none.
    repository: Option<RepositoryLock>,
    /// The snapshots that have their own lock.
    snapshots: Vec<SnapshotLock>,
}

/// A lock on every snapshot of a repository.
#[derive(Serialize, JsonSchema)]
struct RepositoryLock {
    /// The lock mode.
    #[schemars(extend("enum" = ["governance", "compliance"]))]
    mode: &'static str,
    /// Seconds for which a snapshot is locked after its commit.
    seconds: u64,
}

/// A lock on one snapshot.
#[derive(Serialize, JsonSchema)]
struct SnapshotLock {
    /// The snapshot's id.
    id: Id,
    #[serde(flatten)]
    lock: LockJson,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("lock", "One line with the current locks.", &[tagged::<Locks>()]);
    }
}
