//! Invariant 8: locks hold. `run/retention.rs` tests the locks themselves. This file checks
//! catalogue time, on which they depend. It runs ahead only if a majority of the voters' clocks
//! does. Its witnessed part, by which locks expire, never decreases and follows no long jump.
//!
//! A cold migration also locks the whole cluster: while it runs, no session opens and no snapshot
//! is committed.

use super::leases::snapshots;
use super::{Invariant, Scene};
use crate::clock::now_ms;
use farshore_core::id::{RepoId, SessionId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::Region;
use farshore_node::catalogue::View;
use std::collections::{BTreeMap, BTreeSet};

/// Checks catalogue time and the write freeze of cold migrations.
#[derive(Default)]
pub struct Locked {
    /// Witnessed time by applied index.
    times: BTreeMap<u64, u64>,
    applied: u64,
    frozen: Frozen,
}

/// The sessions and snapshots that exist during a write freeze.
#[derive(Default)]
struct Frozen {
    /// Cold migrations, by region and start time.
    migrations: BTreeSet<(Region, u64)>,
    sessions: BTreeSet<SessionId>,
    snapshots: BTreeSet<(RepoId, SnapshotId)>,
}

impl Frozen {
    fn of(view: &View) -> Result<Self, String> {
        let mut now = Frozen::default();
        let rows = view.migrations().map_err(|e| e.to_string())?;
        now.migrations.extend(rows.into_iter().filter(|m| m.cold).map(|m| (m.from, m.since_ms)));
        if now.migrations.is_empty() {
            return Ok(now);
        }
        let mut after = None;
        loop {
            let page = view.sessions(after, PAGE_ROWS_MAX).map_err(|e| e.to_string())?;
            now.sessions.extend(page.rows.iter().map(|session| session.id));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        // Include the trash, because undelete is allowed during a freeze.
        now.snapshots.extend(snapshots(view)?);
        for repo in view.repos(None, PAGE_ROWS_MAX).map_err(|e| e.to_string())?.rows {
            let trash = view.trash(repo.id, None, PAGE_ROWS_MAX).map_err(|e| e.to_string())?;
            now.snapshots.extend(trash.rows.iter().map(|snapshot| (repo.id, snapshot.id)));
        }
        Ok(now)
    }

    /// Checks that nothing was added since the last check, if one migration ran throughout.
    fn check(&self, now: &Frozen) -> Result<u64, String> {
        let Some((region, _)) = self.migrations.intersection(&now.migrations).next() else { return Ok(0) };
        if let Some(session) = now.sessions.difference(&self.sessions).next() {
            return Err(format!(
                "region {region} is in a cold migration, but session {session} was opened meanwhile"
            ));
        }
        if let Some((_, snapshot)) = now.snapshots.difference(&self.snapshots).next() {
            return Err(format!(
                "region {region} is in a cold migration, but snapshot {snapshot} was recorded meanwhile"
            ));
        }
        Ok(1)
    }
}

/// Most that witnessed time may be ahead. Each jump vouches for a few days of the jumps before it.
const WITNESSED_AHEAD_MS: u64 = 30 * 86_400_000;

/// Most indexes whose time is remembered.
const TIMES_KEPT: usize = 20_000;

impl Invariant for Locked {
    fn name(&self) -> &'static str {
        "locked"
    }
    fn statement(&self) -> &'static str {
        "only an administrator's override of a governance lock removes a locked snapshot or shortens its lock; witnessed time never runs backwards"
    }
    fn rewind(&mut self) {
        *self = Self::default();
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        let mut facts = 0;
        if scene.view.applied() > self.applied {
            let now = Frozen::of(scene.view)?;
            facts += self.frozen.check(&now)?;
            (self.applied, self.frozen) = (scene.view.applied(), now);
        }
        for at in 0..scene.cluster.machines.len() {
            let Some(view) = scene.cluster.node(at).and_then(|node| node.view().ok()) else { continue };
            let applied = view.applied();
            let time = view.time_ms();
            facts += 1;
            let now = now_ms(&scene.cluster.world);
            if scene.cluster.time_is_right() && time > now {
                return Err(format!(
                    "catalogue time is {} ms ahead although most clocks are correct",
                    time - now
                ));
            }
            let time = view.witnessed_ms().map_err(|e| e.to_string())?;
            if time > now + WITNESSED_AHEAD_MS {
                return Err(format!("locks expire {} ms early after a clock jump", time - now));
            }
            let earlier = self.times.range(..=applied).next_back().filter(|(_, before)| **before > time);
            let later = self.times.range(applied..).next().filter(|(_, after)| **after < time);
            if let Some((other, theirs)) = earlier.or(later) {
                return Err(format!("witnessed time is {time} at index {applied} and {theirs} at {other}"));
            }
            self.times.insert(applied, time);
        }
        while self.times.len() > TIMES_KEPT {
            self.times.pop_first();
        }
        Ok(facts)
    }
}
