//! Works out the last state of a machine: what each snapshot supplies, and what the user must know.

use super::account::Account;
use super::gaps::torn;
use super::layer::{Layer, Lost, Role, View};
use super::merge::{Failure, Merge, failure, has_data, node_at};
use super::remarks::{self, Remark, RemarkKind};
use super::stack::{open_gaps, split};
use super::{Overlay, Saved, SnapshotIndex, machine_of};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::format::ChunkSource;
use crate::list::{Filter, Snapshot};
use crate::paths::{PathMap, overlap};
use crate::select::Select;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::{ChunkId, SnapshotId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Which state to restore.
#[derive(Clone, Default)]
pub struct Wanted {
    /// It must leave one machine. A host may be any name that the machine has had, or `NAME@INSTALLATION`.
    pub filter: Filter,
    /// Only the snapshots that began before this time count.
    pub before_ms: Option<u64>,
    /// Moves that no snapshot may have recorded yet.
    pub moves: Vec<super::jobs::HomeMove>,
    /// Whether the files that have left without a question come back too.
    pub with_deleted: bool,
    pub(crate) lost: Lost,
}

/// What one snapshot supplies.
#[derive(Clone)]
pub struct Part {
    /// The snapshot, with the root of this part.
    pub snapshot: Snapshot,
    /// What the snapshot is to its machine.
    pub role: Role,
    /// Whether that is all of the snapshot.
    pub is_entire: bool,
    /// Whether it is a dump with the name of another part, and so needs a directory of its own.
    pub is_diverted: bool,
    /// Whether it is a stream or a virtual disk, and so has no place of its own.
    pub is_dump: bool,
    date_ms: u64,
}

/// The state of a machine.
#[derive(Default)]
pub struct LastState {
    /// The machine's name.
    pub machine: String,
    /// Oldest first. No two have the same file, unless one is diverted.
    pub parts: Vec<Part>,
    /// All parts but the dumps, as one snapshot.
    pub files: Option<Snapshot>,
    /// The most serious come first.
    pub remarks: Vec<Remark>,
    /// How many files have left the machine's jobs, and are kept but not part of this state.
    pub deleted_files: u64,
    /// The tree nodes that are in no store.
    pub nodes: Arc<BTreeMap<ChunkId, Bytes>>,
    /// The paths of each job, by its machine and its id.
    jobs: BTreeMap<(String, String), Vec<Vec<u8>>>,
    /// Whether no filter has left out a snapshot of the machine.
    is_unfiltered: bool,
}

impl LastState {
    /// Whether no other restore could give more of a job, which now has these paths.
    pub fn is_settled(&self, machine: &str, job: &str, paths: &[Vec<u8>]) -> bool {
        let saved = self.jobs.get(&(machine.into(), job.into()));
        let concerns = |remark: &Remark| {
            remark.is_unsettled
                && paths.iter().chain(saved.into_iter().flatten()).any(|path| overlap(path, &remark.path))
        };
        (saved.is_some() || self.is_unfiltered && self.machine == machine)
            && !self.remarks.iter().any(concerns)
    }

    fn finish(&mut self) {
        self.remarks.sort_by_key(|remark| (!remark.is_fault(), remark.kind, remark.path.clone()));
        self.remarks.dedup();
        self.parts.sort_by_key(|part| part.date_ms);
        let mut taken = PathMap::of(self.files.iter().flat_map(|files| &files.info.paths));
        for dump in self.parts.iter_mut().rev().filter(|part| part.is_dump) {
            dump.is_diverted = dump.snapshot.info.paths.iter().any(|path| taken.0.contains_key(path));
            taken.0.extend(PathMap::of(&dump.snapshot.info.paths).0);
        }
    }
}

/// Stored trees, with the nodes of a merge in front of them.
pub(crate) struct Merged(pub Arc<BTreeMap<ChunkId, Bytes>>, pub Arc<dyn ChunkSource>);

#[async_trait]
impl ChunkSource for Merged {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        match self.0.get(id) {
            Some(node) => Ok(node.clone()),
            None => self.1.chunk(id).await,
        }
    }

    fn expect(&self, mut ids: Vec<ChunkId>) {
        ids.retain(|id| !self.0.contains_key(id));
        self.1.expect(ids);
    }
}

impl LastState {
    /// Reads the trees of its parts.
    pub fn trees(&self, stored: Arc<dyn ChunkSource>) -> Arc<dyn ChunkSource> {
        Arc::new(Merged(self.nodes.clone(), stored))
    }
}

impl Saved {
    /// Tells its machine from others with that name.
    pub(super) fn qualified_machine(&self) -> Option<String> {
        Some(format!("{}@{:010x}", self.machine, self.owner?))
    }
}

impl SnapshotIndex {
    /// The snapshots that pass a filter, newest first.
    fn select(&self, filter: &Filter) -> Vec<&Saved> {
        self.select_from(&self.saved, filter)
    }

    fn select_from<'a>(&self, list: &'a [Saved], filter: &Filter) -> Vec<&'a Saved> {
        let present_name = |host: &String| {
            let is_present = self.saved.iter().any(|one| one.machine == *host);
            let renamed = self.saved.iter().rfind(|one| !is_present && machine_of(&one.info().host) == host);
            renamed.map_or(host, |one| &one.machine).clone()
        };
        let hosts = Vec::from_iter(filter.hosts.iter().map(present_name));
        let is_named = |one: &Saved, host: &String| match host.rsplit_once('@') {
            _ if one.machine == *host || host.contains(':') && one.info().host == *host => true,
            Some((machine, _)) => one.qualified_machine().map_or(one.machine == machine, |own| own == *host),
            None => false,
        };
        let rest = Filter { hosts: Vec::new(), ..filter.clone() };
        let all = list.iter().rev().filter(|one| rest.admits(one.info()));
        all.filter(|one| hosts.is_empty() || hosts.iter().any(|host| is_named(one, host))).collect()
    }

    /// The machines that have a snapshot which passes a filter.
    pub fn machines(&self, filter: &Filter) -> BTreeSet<&str> {
        self.select(filter).into_iter().map(|one| &*one.machine).collect()
    }

    /// Earlier releases left the recovered jobs of a machine under its old name, and gave new ones the new name.
    /// Jobs that name a host on purpose may have the same paths as the machine, and then stay apart.
    fn add_recovered_jobs<'a>(&'a self, all: &mut Vec<&'a Saved>) {
        let Some(record) =
            all.iter().find_map(|one| one.record.as_ref().filter(|record| record.host == one.machine))
        else {
            return;
        };
        let own = PathMap::of(all.iter().filter(|one| one.job().is_some()).flat_map(|one| &one.info().paths));
        let is_listed = |one: &&Saved| {
            let job = one.job().and_then(|id| record.job(id));
            job.is_some_and(|job| {
                job.host() == Some(&one.info().host)
                    && !job.paths.iter().any(|path| own.overlaps(path.as_bytes()))
            })
        };
        all.extend(self.saved.iter().rev().filter(|one| one.machine != record.host).filter(is_listed));
        all.sort_by_key(|one| std::cmp::Reverse(one.date_ms));
    }

    /// Plans the restore of a machine. What turns out to be unreadable is noted in `wanted`.
    pub async fn last_state(
        &self,
        wanted: &mut Wanted,
        trees: &Arc<dyn ChunkSource>,
        keys: &RepoKeys,
    ) -> Result<LastState> {
        let mut index = Cow::Borrowed(self);
        if let Some(before_ms) = wanted.before_ms {
            index.to_mut().saved.retain(|one| one.began_ms() < before_ms);
        }
        let machine = match Vec::from_iter(index.machines(&wanted.filter))[..] {
            [] if !self.machines(&wanted.filter).is_empty() => {
                return Err(Error::Invalid("no snapshot matches: all are from after that time".into()));
            }
            [] => {
                let known = Vec::from_iter(self.machines(&Filter::default())).join(", ");
                let hint = if known.is_empty() { "" } else { "; the machines are: " };
                return Err(Error::Invalid(format!(
                    "no snapshot matches, so there is nothing to restore{hint}{known}"
                )));
            }
            [only] => only,
            ref all => {
                return Err(Error::Invalid(format!(
                    "several machines have backups here; choose one with --host: {}",
                    all.join(", ")
                )));
            }
        };
        let mut state = LastState { machine: machine.into(), ..LastState::default() };
        let mut all = index.select(&wanted.filter);
        let Filter { tags, paths, hosts } = &wanted.filter;
        state.is_unfiltered =
            tags.is_empty() && paths.is_empty() && !hosts.iter().any(|host| host.contains(':'));
        if state.is_unfiltered {
            index.add_recovered_jobs(&mut all);
            if wanted.before_ms.is_none() {
                state.remarks.extend(index.of_absent(&all));
            }
        }
        state.remarks.extend(remarks::of_namesakes(&all));
        for stack in split(&all) {
            // Each failure hides a path that was read, so this ends.
            while let Err(Failure { at, error }) =
                state.add(&stack, index.layers(&stack, &wanted.lost), trees, keys).await
            {
                let Some((id, path)) = at else { return Err(error) };
                wanted.lost.entry(id).or_default().push(path);
            }
        }
        let mut departures = self.select_from(&self.departures, &wanted.filter);
        departures
            .retain(|one| one.machine == machine && wanted.before_ms.is_none_or(|ms| one.began_ms() < ms));
        state.add_departures(&departures, &all, wanted, trees, keys).await?;
        if let Some(before_ms) = wanted.before_ms {
            let now =
                Vec::from_iter(self.select(&wanted.filter).into_iter().filter(|one| one.machine == machine));
            state.remarks.extend(remarks::of_later(&all, &now));
            for part in &state.parts {
                state.remarks.extend(remarks::of_clock(part.snapshot.id, &now, before_ms));
            }
        }
        state.finish();
        Ok(state)
    }

    /// Notes that a path of a snapshot is unreadable, and with it the same contents in those before it.
    pub(crate) async fn note_lost(
        &self,
        wanted: &mut Wanted,
        id: SnapshotId,
        path: &[u8],
        trees: &dyn ChunkSource,
    ) {
        let mut all = self.select(&wanted.filter);
        all.drain(..all.iter().position(|one| one.snapshot.id == id).unwrap_or(all.len()));
        all.retain(|one| one.info().paths.iter().any(|source| overlap(source, path)));
        wanted.lost.entry(id).or_default().push(path.into());
        let mut lost = None;
        for one in all {
            let node = node_at(trees, one.info().root, path).await.ok();
            if node != *lost.get_or_insert(node.clone()) {
                return;
            }
            wanted.lost.entry(one.snapshot.id).or_default().push(path.into());
        }
    }
}

impl LastState {
    /// Adds the snapshots that share paths. After a failure, only nodes were added.
    async fn add(
        &mut self,
        stack: &[&Saved],
        mut layers: Vec<Layer<'_>>,
        trees: &Arc<dyn ChunkSource>,
        keys: &RepoKeys,
    ) -> Result<(), Failure> {
        test_presumptions(&mut layers, trees).await?;
        let layers = Vec::from_iter(&layers);
        let mut merge =
            Merge { trees, keys, nodes: Arc::make_mut(&mut self.nodes), replaced_links: Vec::new() };
        let roots = merge.run(&layers).await?;
        for (id, path) in merge.replaced_links {
            let text = "this symbolic link becomes a directory, because a job's path leads through it; \
                move its files to the link's target, and make the link again";
            self.remarks.push(Remark::new(RemarkKind::Missing, &path, id, text.into()));
        }
        let parts =
            Vec::from_iter(layers.iter().filter_map(|layer| Some((*layer, *roots.get(&Some(layer.age))?))));
        let trees = self.trees(trees.clone());
        for gap in open_gaps(&layers) {
            let filler = filler(&parts, gap.layer, gap.path, &*trees).await;
            self.remarks.extend(remarks::of_gap(&gap, filler, &layers, &*trees).await);
        }
        for (layer, root) in &parts {
            self.remarks.extend(remarks::of_used(stack, layer));
            self.remarks.extend(torn(layer, &trees, b"/", *root, &Select::default().compile()).await);
            let mut part = Part::new(layer.saved, layer.role, *root);
            part.is_entire = is_entire(layer, *root, &*trees).await;
            self.parts.push(part);
        }
        let used = Vec::from_iter(parts.iter().map(|(layer, _)| *layer));
        let account =
            Account { stack, trees: &trees, restored: roots.get(&None).copied(), listed: BTreeSet::new() };
        let left_out = Box::pin(account.run(&layers)).await?;
        let mut unused = remarks::of_unused(stack, &layers, &used);
        unused.retain(|unused| left_out.iter().all(|remark| remark.snapshot != unused.snapshot));
        // An older snapshot has that path, so it is not missing.
        let is_listed =
            |gap: &Remark| !gap.is_unsettled && left_out.iter().any(|remark| remark.path == gap.path);
        self.remarks.retain(|gap| gap.kind != RemarkKind::Missing || !is_listed(gap));
        self.remarks.extend(left_out.into_iter().chain(unused));
        self.jobs.extend(
            stack
                .iter()
                .rev()
                .filter_map(|one| Some(((one.machine.clone(), one.job()?.into()), one.info().paths.clone()))),
        );
        if let Some(root) = roots.get(&None)
            && !stack[0].is_dump()
        {
            let files = self.files.insert(Part::new(layers[0].saved, layers[0].role, *root).snapshot);
            files.info.paths = used.iter().flat_map(|layer| layer.saved.info().paths.clone()).collect();
        }
        Ok(())
    }

    /// Adds the files of the departures with an unsettled question, or of all, as one part. Newest first.
    async fn add_departures(
        &mut self,
        departures: &[&Saved],
        all: &[&Saved],
        wanted: &Wanted,
        trees: &Arc<dyn ChunkSource>,
        keys: &RepoKeys,
    ) -> Result<()> {
        let (asked, others): (Vec<&Saved>, Vec<&Saved>) =
            departures.iter().partition(|one| one.lineage.is_unsettled());
        let is_known = |new: &Remark| {
            self.remarks
                .iter()
                .any(|old| old.kind == new.kind && old.path == new.path && old.is_fault() >= new.is_fault())
        };
        let remarks = Vec::from_iter(
            asked.iter().flat_map(|one| remarks::of_question(one, all)).filter(|new| !is_known(new)),
        );
        self.remarks.extend(remarks);
        if !wanted.with_deleted {
            self.deleted_files =
                farshore_core::units::total(others.iter().map(|one| one.info().stats.files_new));
        }
        let used = if wanted.with_deleted { departures } else { &asked };
        let Some(newest) = used.first() else { return Ok(()) };
        let present = self.files.as_ref().map(|files| files.info.root);
        let mut overlay = Overlay::new(self.trees(trees.clone()), keys, present, wanted.with_deleted).await?;
        let roots = overlay.add(&Vec::from_iter(used.iter().map(|one| &one.snapshot))).await?;
        Arc::make_mut(&mut self.nodes).append(&mut overlay.nodes);
        let unread = overlay.unread.into_iter().map(|(id, path, why)| (id, path, why.to_string()));
        let lost = wanted.lost.get(&newest.snapshot.id).into_iter().flatten();
        let lost =
            lost.map(|path| (newest.snapshot.id, path.clone(), "the stores cannot supply it now".into()));
        self.remarks.extend(
            unread.chain(lost).map(|(id, path, why)| Remark::new(RemarkKind::Missing, &path, id, why)),
        );
        let Some([whole, added]) = roots else { return Ok(()) };
        let mut part = Part::new(newest, Role::Departed, added);
        part.snapshot.info.stats.total_bytes = overlay.bytes;
        part.is_dump = false;
        // It comes first, so that the other parts set the attributes of the directories.
        part.date_ms = 0;
        self.files.get_or_insert_with(|| part.snapshot.clone()).info.root = whole;
        self.parts.push(part);
        Ok(())
    }
}

impl Part {
    fn new(saved: &Saved, role: Role, root: ChunkId) -> Self {
        let mut snapshot = saved.snapshot.clone();
        snapshot.info.root = root;
        // The remarks name the gaps.
        snapshot.info.unreadable.clear();
        snapshot.info.stats.unreadable = 0;
        Part {
            snapshot,
            role,
            is_entire: false,
            is_diverted: false,
            is_dump: saved.is_dump(),
            date_ms: saved.date_ms,
        }
    }
}

/// The directories above the sources have the times of the newest snapshot, so they do not count.
async fn is_entire(layer: &Layer<'_>, root: ChunkId, trees: &dyn ChunkSource) -> bool {
    let info = layer.saved.info();
    for path in &info.paths {
        if root != info.root
            && node_at(trees, root, path).await.ok() != node_at(trees, info.root, path).await.ok()
        {
            return false;
        }
    }
    true
}

async fn test_presumptions(layers: &mut [Layer<'_>], trees: &Arc<dyn ChunkSource>) -> Result<(), Failure> {
    for at in 0..layers.len() {
        for path in std::mem::take(&mut layers[at].presumed) {
            let is_hidden = layers[..at]
                .iter()
                .any(|newer| newer.view(&path) == View::Seen && !newer.gaps.has_below(&path));
            let layer = &mut layers[at];
            if is_hidden
                || has_data(trees, layer.saved.info().root, &path)
                    .await
                    .map_err(|error| failure(layer, &path, error))?
            {
                layer.refute(&path);
            }
        }
    }
    Ok(())
}

/// The newest part that has something at the path of a gap, and is older than that.
async fn filler<'a>(
    parts: &[(&'a Layer<'a>, ChunkId)],
    gap: &Layer<'_>,
    path: &[u8],
    trees: &dyn ChunkSource,
) -> Option<&'a Layer<'a>> {
    for (layer, root) in parts {
        if layer.age > gap.age && matches!(node_at(trees, *root, path).await, Ok(Some(_))) {
            return Some(layer);
        }
    }
    None
}
