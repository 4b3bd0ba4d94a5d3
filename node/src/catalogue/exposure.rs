//! Compares snapshots by the losses that they survive. One that was saved while a store was away must not
//! replace one that the absent store helps to restore.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::read::Read;
use super::stored_live;
use super::tables::LiveSets;
use super::view::View;
use farshore_core::catalogue::{PackRecord, SnapshotRecord};
use farshore_core::id::{NodeId, PackNo, RepoId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::mutant::{Defect, defect};
use farshore_core::topology::{NodeRecord, NodeState};
use std::cmp::Reverse;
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
        let (mut stronger, mut kept) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        if exposure.0.is_empty() {
            return Ok(stronger);
        }
        for (date_ms, SnapshotRecord { id, group, .. }) in self.newest_first(repo, leaving)? {
            let (fatal, newer) = (exposure.of(&self.live_of(repo, id)?), kept.entry(group).or_default());
            if leaving.contains(&id) {
                let Some(domain) = only_survivor_of(date_ms, &fatal, newer) else { continue };
                stronger.insert(id, domain.to_owned());
            }
            newer.push((date_ms, fatal));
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
        let (mut exposure, mut nodes) = (Exposure::default(), self.nodes()?);
        let policy = self.repo(repo)?.map(|repo| repo.policy).filter(|policy| policy.names_domains());
        let Some(policy) = policy else { return Ok(exposure) };
        nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
        let domain_of: fn(&NodeRecord) -> &str =
            if policy.providers > 0 { |node| node.region.provider() } else { |node| node.region.as_str() };
        for domain in BTreeSet::from_iter(nodes.iter().map(domain_of)) {
            let others = nodes.iter().filter(|node| domain_of(node) != domain).map(|node| node.id).collect();
            let lost = self.degraded_beyond(repo, &others)?;
            if !lost.is_empty() && !defect(Defect::DropStronger) {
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
            let (readable, mut next) = (self.readable_chunks(repo, nodes)?, Some(None));
            while let Some(after) = next {
                let page = self.snapshots(repo, after, PAGE_ROWS_MAX, false)?;
                for row in page.rows.iter().filter(|row| !row.label.partial) {
                    let restores = groups.entry((repo, row.group)).or_default();
                    *restores = *restores || self.live_of(repo, row.id)?.without(&readable).is_empty();
                }
                next = page.next.map(Some);
            }
        }
        Ok(groups.into_values().all(|restores| restores))
    }

    /// The `leaving` snapshots and the listed ones of their groups, with their dates.
    fn newest_first(
        &self,
        repo: RepoId,
        leaving: &BTreeSet<SnapshotId>,
    ) -> Result<Vec<(u64, SnapshotRecord)>, CatalogueError> {
        let mut all = Vec::new();
        for is_trash in [false, true] {
            let mut next = Some(None);
            while let Some(after) = next {
                let page = if is_trash {
                    self.trash(repo, after, PAGE_ROWS_MAX)?
                } else {
                    self.snapshots(repo, after, PAGE_ROWS_MAX, false)?
                };
                let counts =
                    |row: &SnapshotRecord| !row.label.partial && (!is_trash || leaving.contains(&row.id));
                for row in page.rows.into_iter().filter(counts) {
                    all.push((self.date_of(&row)?, SnapshotRecord { sealed: Vec::new(), ..row }));
                }
                next = page.next.map(Some);
            }
        }
        let groups = BTreeSet::from_iter(
            all.iter().filter(|(_, row)| leaving.contains(&row.id)).map(|(_, row)| row.group),
        );
        all.retain(|(_, row)| groups.contains(&row.group));
        all.sort_by_key(|(date_ms, row)| (Reverse(*date_ms), leaving.contains(&row.id)));
        Ok(all)
    }

    fn live_of(&self, repo: RepoId, id: SnapshotId) -> Result<LiveSet, CatalogueError> {
        stored_live::of_snapshot(self, repo, &self.get::<LiveSets>(&(repo, id))?.unwrap_or_default())
    }
}

/// A loss that a snapshot survives and its successors do not. Those are its rewrites, which have its date,
/// or else all `newer` snapshots.
fn only_survivor_of<'a>(date_ms: u64, fatal: &Fatal<'_>, newer: &[(u64, Fatal<'a>)]) -> Option<&'a str> {
    let successors = &newer[newer.iter().position(|(ms, _)| *ms == date_ms).unwrap_or(0)..];
    let is_fatal_to_all = |domain: &&str| successors.iter().all(|(_, fatal)| fatal.contains(*domain));
    successors.first()?.1.iter().copied().filter(|domain| !fatal.contains(*domain)).find(is_fatal_to_all)
}
