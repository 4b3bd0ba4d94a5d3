//! The invariants of docs/guarantees.md, one per file. The checks observe
//! machines, disks and replicas from outside. They query the product only to learn what it claims.

pub mod agree;
pub mod blind;
pub mod bounded;
mod budgeted;
pub mod copy_before_condemn;
pub mod delete_last;
pub mod durable;
pub mod granted;
pub mod heals;
mod leases;
pub mod locked;
pub(crate) mod restorable;
pub mod spread;
pub mod verified;
pub mod whole;

use crate::agent::Promise;
use crate::cluster::{Cluster, Violation};
use crate::coverage::Tallies;
use crate::oracle::Oracle;
use farshore_core::catalogue::PackRecord;
use farshore_node::catalogue::View;
use std::sync::Arc;

/// The occasion on which invariants are checked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Moment {
    /// Several times per virtual second, for cheap checks.
    Step,
    /// Once per virtual second.
    Second,
    /// A snapshot was just acknowledged. It is the last of [`Scene::promises`].
    Acknowledged,
    /// The faults have stopped and the cluster reports that it has healed.
    End,
}

/// The state that an invariant may inspect.
pub struct Scene<'a> {
    /// The occasion of this check.
    pub moment: Moment,
    /// Virtual time in microseconds.
    pub now_us: u64,
    /// Machines and their nodes.
    pub cluster: &'a Cluster,
    /// The real state of the disks.
    pub truth: &'a mut Oracle,
    /// The newest catalogue state seen on any replica in this run.
    pub view: &'a View,
    /// All packs in `view`.
    pub packs: &'a [PackRecord],
    /// The acknowledged snapshots that must be restorable.
    pub promises: &'a [Arc<Promise>],
}

/// A guarantee and its check.
pub trait Invariant {
    /// The short name that prefixes the invariant's violations.
    fn name(&self) -> &'static str;
    /// The guarantee in one sentence.
    fn statement(&self) -> &'static str;
    /// Checks the invariant. Returns the number of facts compared, which is 0 if nothing applies at
    /// this moment.
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String>;
    /// Forgets what it knows of the log, which continues from an earlier entry after a recovery.
    fn rewind(&mut self) {}
}

/// All invariants but `restorable`, which needs calls to the cluster.
pub fn all() -> Vec<Box<dyn Invariant + Send>> {
    vec![
        Box::new(durable::Durable::default()),
        Box::new(spread::Spread::default()),
        Box::new(verified::Verified::default()),
        Box::new(agree::Agree::default()),
        Box::new(delete_last::DeleteLast::default()),
        Box::new(copy_before_condemn::CopyBeforeCondemn::default()),
        Box::new(whole::Whole),
        Box::new(locked::Locked::default()),
        Box::new(blind::Blind::default()),
        Box::new(granted::Granted),
        Box::new(bounded::Bounded),
        Box::new(budgeted::Budgeted::default()),
        Box::new(heals::Heals),
    ]
}

/// Checks every invariant and returns the first violation.
pub fn check_all(
    invariants: &mut [Box<dyn Invariant + Send>],
    scene: &mut Scene<'_>,
    tallies: &mut Tallies,
) -> Result<(), Violation> {
    for invariant in invariants {
        let facts = invariant.check(scene).map_err(|what| format!("{}: {what}", invariant.name()))?;
        *tallies.checks.entry(invariant.name().into()).or_default() += facts;
    }
    Ok(())
}
