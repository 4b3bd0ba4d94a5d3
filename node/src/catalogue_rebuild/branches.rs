//! Finds the histories in the stores that differ from a catalogue's own.
//!
//! A history forks when a cluster continues from an old copy, or is recovered without the stores
//! that have its newest exports. Neither the era nor the log index says which side the operator
//! wants, so the catalogues are loaded and compared.

use super::FoundStripes;
use super::chain::{Chain, Export, chain_to};
use super::inventory::Source;
use super::load::{Unusable, load_from};
use crate::catalogue::history::{Claim, Extra};
use crate::catalogue::{Catalogue, CatalogueError, View};
use crate::kv::scratch;
use farshore_core::id::StripeId;
use farshore_core::limits::{BRANCH_BYTES_MAX, BRANCH_SNAPSHOTS_LISTED, BRANCHES_MAX, UNEXPLAINED_KEEP_MS};
use farshore_core::units::rfc3339;
use std::collections::BTreeSet;

/// Exports that a catalogue cannot explain, and that are on one history.
pub(crate) struct Branch {
    /// The newest of them.
    pub tip: Export,
    pub exports: Vec<Export>,
    /// Leads to the tip.
    pub chain: Chain,
    /// `None` if it is too large to load beside the catalogue.
    pub compared: Option<Compared>,
    /// Whether continuing from it instead of our catalogue loses nothing.
    supersedes: bool,
}

/// A branch's catalogue, and how it differs from ours.
pub(crate) struct Compared {
    pub view: View,
    pub theirs: Extra,
    pub ours: Extra,
}

impl Branch {
    /// Whether giving it up may lose something that was acknowledged.
    pub(crate) fn is_fork(&self) -> bool {
        self.compared.as_ref().is_none_or(|compared| compared.theirs.has_acknowledged())
    }

    /// Whether it has everything that our catalogue has acknowledged.
    pub(crate) fn includes_ours(&self) -> bool {
        self.compared.as_ref().is_some_and(|compared| !compared.ours.has_acknowledged())
    }

    pub(crate) fn stripes(&self) -> BTreeSet<StripeId> {
        self.exports.iter().flat_map(|export| export.parts.clone()).collect()
    }

    /// What only this branch has.
    pub(crate) fn describe(&self) -> Description {
        Description::of(&self.tip, self.compared.as_ref().map(|compared| &compared.theirs))
    }
}

/// One side of a fork, for the operator.
pub(crate) struct Description {
    pub summary: String,
    pub snapshots: Vec<String>,
}

impl Description {
    fn of(tip: &Export, extra: Option<&Extra>) -> Self {
        let plural = |count: u64, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let contents = match extra {
            Some(extra) => format!(
                "has {} and {} of its own",
                plural(extra.snapshots.len() as u64, "snapshot"),
                plural(extra.changes, "other change")
            ),
            None => format!("has {} in all", plural(tip.snapshots, "snapshot")),
        };
        let newest =
            extra.into_iter().flat_map(|extra| extra.snapshots.iter().rev()).take(BRANCH_SNAPSHOTS_LISTED);
        Description {
            summary: format!("history {}, last changed {}, {contents}", tip.id.short(), rfc3339(tip.time_ms)),
            snapshots: newest
                .map(|s| format!("{} of {} in repository {}", s.id.short(), rfc3339(s.committed_ms), s.repo))
                .collect(),
        }
    }
}

/// Describes each side of a fork in a line. `tip` is our own newest export.
pub(crate) fn describe_fork(tip: &Export, forks: &[Branch]) -> Vec<String> {
    let ours = forks.first().map(|fork| Description::of(tip, fork.compared.as_ref().map(|c| &c.ours)));
    let line = |Description { summary, snapshots }| {
        if snapshots.is_empty() { summary } else { format!("{summary} ({})", snapshots.join(", ")) }
    };
    ours.into_iter().chain(forks.iter().map(Branch::describe)).map(line).collect()
}

/// The exports that were found, and where to read them.
#[derive(Clone, Copy)]
pub(crate) struct Found<'a> {
    pub source: Source<'a>,
    pub exports: &'a [Export],
    pub stripes: &'a FoundStripes,
}

impl Found<'_> {
    /// The branches that are forks of `ours`, which was loaded from `chain`.
    pub(crate) async fn forks(self, ours: &View, chain: &Chain) -> Result<Vec<Branch>, CatalogueError> {
        let era = chain.last(self.exports).era;
        let mut branches = self.branches(ours, Some(chain)).await?;
        // A large catalogue has unrecorded exports in its own era all the time.
        branches.retain(|branch| branch.is_fork() && (branch.compared.is_some() || branch.tip.era != era));
        // Once its hold has ended, a recovered cluster may have deleted packs of the fork.
        let held_until_ms = u64::from(era) * 1_000 + UNEXPLAINED_KEEP_MS;
        let is_held = ours.time_ms() < held_until_ms && !ours.has_claimed(Claim::Era(era))?;
        for branch in &mut branches {
            branch.supersedes = branch.includes_ours() && (is_held || branch.tip.era >= era);
        }
        Ok(branches)
    }

    /// Groups the exports that `ours` cannot explain into branches, newest first. Leaves out those
    /// from which no catalogue can be loaded.
    pub(crate) async fn branches(
        self,
        ours: &View,
        chain: Option<&Chain>,
    ) -> Result<Vec<Branch>, CatalogueError> {
        let mut left: Vec<usize> = (0..self.exports.len()).collect();
        left.sort_by_key(|at| self.exports[*at].end());
        self.take_explained(&mut left, Some(ours), chain)?;
        let mut branches = Vec::new();
        let mut loads = 0;
        while loads < BRANCHES_MAX
            && let Some(tip) = left.pop()
        {
            let Some(chain) = chain_to(self.exports, tip) else { continue };
            let mut compared = None;
            if self.bytes_of(&chain) <= BRANCH_BYTES_MAX {
                loads += 1;
                let Ok(view) = self.load(None, &chain).await? else { continue };
                compared = Some(Compared { theirs: view.beyond(ours)?, ours: ours.beyond(&view)?, view });
            }
            left.push(tip);
            let exports = self.take_explained(&mut left, compared.as_ref().map(|c| &c.view), Some(&chain))?;
            branches.push(Branch {
                tip: self.exports[tip].clone(),
                exports,
                chain,
                compared,
                supersedes: false,
            });
        }
        Ok(branches)
    }

    /// Loads a chain `into` a catalogue, or into a temporary one that it fits into.
    pub(super) async fn load(
        self,
        into: Option<&Catalogue>,
        chain: &Chain,
    ) -> Result<Result<View, Unusable>, CatalogueError> {
        let temporary;
        let catalogue = match into {
            Some(catalogue) => catalogue,
            None => {
                temporary = Catalogue::open(scratch::open(self.bytes_of(chain))?)?;
                &temporary
            }
        };
        match load_from(self.source, catalogue, self.exports, self.stripes, chain).await? {
            Ok(()) => catalogue.view().map(Ok),
            Err((export, why)) => {
                tracing::warn!(%export, why, "an export cannot be loaded");
                Ok(Err((export, why)))
            }
        }
    }

    /// Which of `forks` to continue from, or `None` for our own history. `wanted` is the operator's
    /// choice. Without one, a single fork wins if it lacks nothing of ours.
    pub(super) fn select(self, forks: &[Branch], wanted: Option<&str>) -> Result<Option<usize>, String> {
        let Some(wanted) = wanted else {
            return Ok(matches!(forks, [only] if only.supersedes).then_some(0));
        };
        let is_wanted = |export: &Export| export.id.short().eq_ignore_ascii_case(wanted.trim());
        if !self.exports.iter().any(is_wanted) {
            return Err(format!(
                "these stores have no history {wanted:?}; leave out --history to list theirs"
            ));
        }
        Ok(forks.iter().position(|fork| fork.exports.iter().any(is_wanted)))
    }

    pub(crate) fn bytes_of(self, chain: &Chain) -> u64 {
        let parts = chain.members().flat_map(|at| &self.exports[at].parts);
        parts.filter_map(|stripe| self.stripes.get(stripe)).map(|found| found.info.pack_len).sum()
    }

    /// Removes from `left` the exports that are in `chain`, or that `view` records or claims.
    fn take_explained(
        self,
        left: &mut Vec<usize>,
        view: Option<&View>,
        chain: Option<&Chain>,
    ) -> Result<Vec<Export>, CatalogueError> {
        let recorded = view.map(View::exported_stripes).transpose()?.unwrap_or_default();
        let members: BTreeSet<usize> = chain.into_iter().flat_map(Chain::members).collect();
        let mut explained = Vec::new();
        for at in std::mem::take(left) {
            let first = self.exports[at].parts[0];
            let is_claimed = view.map_or(Ok(false), |view| view.has_claimed(Claim::Stripe(first)))?;
            if is_claimed || recorded.contains(&first) || members.contains(&at) {
                explained.push(self.exports[at].clone());
            } else {
                left.push(at);
            }
        }
        Ok(explained)
    }
}
