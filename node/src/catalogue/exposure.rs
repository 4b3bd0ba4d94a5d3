//! Compares snapshots by the losses that they survive. One that was saved while a store was away must not
//! replace one that the absent store helps to restore.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::view::View;
use farshore_core::catalogue::{PackRecord, SnapshotRecord};
use farshore_core::id::{NodeId, PackNo, RepoId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::retention::lineage::{Succession, has_failed};
use farshore_core::topology::{NodeRecord, NodeState};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The chunks that would be lost with each provider or region whose loss the policy names.
#[derive(Default)]
struct Exposure(BTreeMap<String, LiveSet>);

/// The providers or regions that a snapshot cannot do without.
type Fatal<'a> = BTreeSet<&'a str>;

impl Exposure {
    fn of(&self, live: &LiveSet) -> Fatal<'_> {
        self.0.iter().filter(|(_, lost)| lost.intersects(live)).map(|(domain, _)| domain.as_str()).collect()
    }
}

impl View {
    /// Those of the `leaving` snapshots that survive a loss which none of their successors survives, each
    /// with such a provider or region. A snapshot that nothing succeeds can always go.
    pub(crate) fn stronger_than_successors(
        &self,
        repo: RepoId,
        leaving: &BTreeSet<SnapshotId>,
    ) -> Result<BTreeMap<SnapshotId, String>, CatalogueError> {
        let exposure = if leaving.is_empty() { Exposure::default() } else { self.exposure(repo)? };
        let mut stronger = BTreeMap::new();
        if exposure.0.is_empty() {
            return Ok(stronger);
        }
        let mut all = self.labels(repo, false, |_| true)?;
        all.extend(self.labels(repo, true, |row| leaving.contains(&row.id))?);
        all.sort_by_key(|row| (Reverse(row.committed_ms), leaving.contains(&row.id)));
        let all = Succession::new(all);
        let mut kept = Vec::new();
        let mut fatal = BTreeMap::new();
        for (at, row) in all.candidates.iter().enumerate() {
            if leaving.contains(&row.id) {
                let successors = all.successors(at, &kept);
                for other in successors.iter().chain([&at]) {
                    if let Entry::Vacant(unknown) = fatal.entry(*other) {
                        unknown.insert(exposure.of(&self.live_of(repo, all.candidates[*other].id)?));
                    }
                }
                let shared = successors.iter().map(|new| fatal[new].clone()).reduce(|a, b| &a & &b);
                let Some(domain) = (&shared.unwrap_or_default() - &fatal[&at]).pop_first() else { continue };
                stronger.insert(row.id, domain.to_owned());
            }
            kept.push(at);
        }
        Ok(stronger)
    }

    /// A provider or region whose loss the listed snapshot `old` survives, and its revision `new` does not.
    pub(crate) fn weakened_by(
        &self,
        old: SnapshotId,
        new: &SnapshotRecord,
    ) -> Result<Option<String>, CatalogueError> {
        let exposure = self.exposure(new.repo)?;
        let Some(old) = self.snapshot(new.repo, old)?.filter(|_| !exposure.0.is_empty()) else {
            return Ok(None);
        };
        let new = match self.live_set(new) {
            // The commit refuses a live set that is malformed or lacks parts.
            Err(CatalogueError::Torn(_)) => return Ok(None),
            live => exposure.of(&live?),
        };
        Ok(new.difference(&exposure.of(&self.live_set(&old)?)).next().map(|domain| domain.to_string()))
    }

    /// Calls `is_wanted` with the packs that are listed as degraded, until it returns true.
    pub(crate) fn any_degraded(
        &self,
        mut is_wanted: impl FnMut(&PackRecord) -> Result<bool, CatalogueError>,
    ) -> Result<bool, CatalogueError> {
        let mut next = Some(PackNo(0));
        while let Some(from) = next {
            let page = self.under_target(from, PAGE_ROWS_MAX)?;
            for no in page.rows {
                if self.pack(no)?.as_ref().map_or(Ok(false), &mut is_wanted)? {
                    return Ok(true);
                }
            }
            next = page.next;
        }
        Ok(false)
    }

    /// A lost store counts until it is removed, because it may be in a drawer.
    fn exposure(&self, repo: RepoId) -> Result<Exposure, CatalogueError> {
        let mut exposure = Exposure::default();
        let mut nodes = self.nodes()?;
        let policy = self.repo(repo)?.map(|repo| repo.policy).filter(|policy| policy.names_domains());
        let Some(policy) = policy else { return Ok(exposure) };
        nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
        let domain_of: fn(&NodeRecord) -> &str =
            if policy.providers > 0 { |node| node.region.provider() } else { |node| node.region.as_str() };
        for domain in BTreeSet::from_iter(nodes.iter().map(domain_of)) {
            let others = nodes.iter().filter(|node| domain_of(node) != domain).map(|node| node.id).collect();
            let lost = self.degraded_beyond(repo, &others)?;
            if !lost.is_empty() && !mutant(Mutant::DropStronger) {
                exposure.0.insert(domain.into(), lost);
            }
        }
        Ok(exposure)
    }

    /// The chunks of degraded packs that these nodes cannot supply.
    fn degraded_beyond(&self, repo: RepoId, nodes: &BTreeSet<NodeId>) -> Result<LiveSet, CatalogueError> {
        let mut lost = LiveSet::default();
        self.any_degraded(|pack| {
            if pack.repo == repo && !self.is_readable(pack, nodes)? {
                lost.put(&self.ordinals_of(pack)?);
            }
            Ok(false)
        })?;
        Ok(if self.has_duplicates() { lost.without(&self.readable_chunks(repo, nodes)?) } else { lost })
    }

    /// Whether these nodes can restore a snapshot of every group.
    pub(crate) fn restores_every_group(&self, nodes: &BTreeSet<NodeId>) -> Result<bool, CatalogueError> {
        let mut groups = BTreeMap::<_, bool>::new();
        for repo in self.policies()?.into_keys() {
            let readable = self.readable_chunks(repo, nodes)?;
            for row in self.labels(repo, false, |row| !has_failed(&row.label.tags))? {
                let restores = groups.entry((repo, row.group)).or_default();
                *restores = *restores || self.live_of(repo, row.id)?.without(&readable).is_empty();
            }
        }
        Ok(groups.into_values().all(|restores| restores))
    }
}
