//! Finds the snapshots that a backup must compare, and the questions that it must check.

use crate::api::Dates;
use crate::backup::parent::{ParentChoice, ParentSnapshot};
use crate::backup::{JobRun, Parent, Run};
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::format::scope::{Asked, Scope, SourceKind};
use crate::list::Snapshot;
use crate::paths::PathMap;
use crate::snapshot_index::{Saved, SnapshotIndex, machine_of};
use farshore_core::catalogue::{SnapshotKind, SnapshotLabel};
use farshore_core::id::SnapshotId;
use farshore_core::retention::Answer;
use farshore_core::retention::lineage::Lineage;
use std::collections::{BTreeMap, BTreeSet};

/// A label has space for the keys of this many compared snapshots. Further ones wait for the next backup.
const FOLLOWED_MAX: usize = 16;

/// An earlier snapshot, or a part of one.
pub(super) struct Predecessor {
    pub id: SnapshotId,
    pub info: SnapshotInfo,
    /// The paths to compare.
    pub tops: Vec<Vec<u8>>,
    pub mounts: Vec<Vec<u8>>,
    /// The paths for which an earlier release has held it, although they could be read.
    pub withheld: PathMap,
    /// What an earlier release has held to fill its gaps. `None` if this key cannot read that.
    pub fillers: Option<Vec<Predecessor>>,
}

impl Predecessor {
    /// `all` are the snapshots of its machine, newest first, if this key can list them.
    fn new(saved: &Saved, all: Option<&[&Saved]>) -> Self {
        let Scope { mounts, evidence, .. } = &saved.scope;
        let gone = mounts.iter().filter(|mount| mount.is_gone).map(|mount| &mount.path);
        let withheld = PathMap::of(gone.chain(&evidence.withheld));
        let mut tops = BTreeMap::<u64, Vec<Vec<u8>>>::new();
        for (path, time_ms) in saved.fillers(all.unwrap_or_default()) {
            tops.entry(time_ms).or_default().push(path);
        }
        let filler = |one: &&Saved| {
            let tops = tops.get(&one.snapshot.info.time_ms)?.clone();
            Some(Predecessor { tops, withheld: withheld.clone(), ..Predecessor::whole(one) })
        };
        let fillers = all.map(|all| all.iter().filter_map(filler).collect());
        Predecessor { fillers: fillers.or(tops.is_empty().then(Vec::new)), ..Predecessor::whole(saved) }
    }

    fn whole(Saved { snapshot, scope, .. }: &Saved) -> Self {
        let mounts = scope.mounts.iter().filter(|mount| mount.amount[0] > 0 && !mount.is_gone);
        Predecessor {
            id: snapshot.id,
            info: snapshot.info.clone(),
            tops: vec![b"/".into()],
            mounts: mounts.map(|mount| mount.path.clone()).collect(),
            withheld: PathMap::default(),
            fillers: None,
        }
    }
}

/// What a series has before a backup of it reads its source.
#[derive(Default)]
pub(in crate::backup) struct Predecessors {
    /// The newest snapshot, and then the others that no backup has compared.
    pub(super) uncompared: Vec<Predecessor>,
    /// Those that one has compared without marking them, because the cluster was at a lower feature level.
    pub(super) followed: Vec<SnapshotId>,
    /// The unsettled questions, each with whether the user has accepted it.
    pub(super) questions: Vec<(Asked, bool)>,
    pub(super) is_unaudited: bool,
}

impl Predecessors {
    pub async fn load(run: &Run<'_>, scope: &Scope, parent: &ParentChoice, job_run: &JobRun) -> Result<Self> {
        let Run { ctx, options, .. } = run;
        let own = |base: ParentSnapshot| Some(saved(run, base)).filter(|one| is_of_series(run, scope, one));
        if let Some(list) = &ctx.own_list {
            return Self::of_list(run, list.base().and_then(own), job_run).await;
        }
        // For a manual backup the parent mostly tells all, which spares a list of the whole repository.
        let newest = parent.base.clone().and_then(own);
        let is_plain = parent.base.is_none()
            || newest.as_ref().is_some_and(|one| one.scope.questions.as_ref().is_some_and(Vec::is_empty));
        let is_newest =
            options.kind == SnapshotKind::Incremental && options.parent == Parent::Newest(Default::default());
        let is_alone =
            parent.uncompared.iter().all(|id| newest.as_ref().is_some_and(|one| one.snapshot.id == *id));
        if scope.origin.job.is_none() && is_newest && is_plain && is_alone {
            let uncompared = Vec::from_iter(newest.map(|one| Predecessor::new(&one, None)));
            return Ok(Predecessors { uncompared, ..Predecessors::default() });
        }
        Ok(Self::of_index(run, scope, &SnapshotIndex::load(&*ctx.catalogue, &ctx.keys).await?))
    }

    fn of_index(run: &Run<'_>, scope: &Scope, index: &SnapshotIndex) -> Self {
        let host = machine_of(&run.options.host_name);
        let machine = scope.origin.installation.as_ref().map_or(host, |own| &own.machine);
        let all = index.of_machine(machine);
        let series = Vec::from_iter(index.saved.iter().rev().filter(|one| is_of_series(run, scope, one)));
        let followed = BTreeSet::from_iter(series.iter().flat_map(|one| &one.lineage.follows));
        let mut chains = BTreeSet::new();
        let ends = Vec::from_iter(series.iter().filter(|one| chains.insert(one.lineage.chain)));
        let mut earlier = Predecessors::default();
        earlier.uncompared.extend(ends.first().map(|newest| Predecessor::new(newest, Some(&all))));
        for one in ends.iter().skip(1).rev().filter(|one| !one.lineage.is_compared).take(FOLLOWED_MAX - 1) {
            if followed.contains(&Lineage::key_of(&one.snapshot.id.0)) {
                earlier.followed.push(one.snapshot.id);
            } else {
                earlier.uncompared.push(Predecessor::new(one, Some(&all)));
            }
        }
        for Saved { snapshot, lineage, .. } in
            index.departures.iter().filter(|one| is_of_series(run, scope, one))
        {
            let Snapshot { id, info, .. } = snapshot;
            let stats = &info.stats;
            let files = stats.total_files.saturating_add(stats.others);
            let bytes = stats.total_bytes;
            let asked =
                |question| Asked { id: *id, question, root: info.root, files, bytes, lacking: Vec::new() };
            earlier.add(lineage.question.map(asked), lineage);
        }
        earlier
    }

    /// A put-only key knows its last snapshot from its local list, and asks the nodes for the labels of questions.
    async fn of_list(Run { ctx, .. }: &Run<'_>, last: Option<Saved>, job_run: &JobRun) -> Result<Self> {
        let mut earlier = Predecessors {
            uncompared: last.iter().map(|one| Predecessor::new(one, None)).collect(),
            is_unaudited: job_run.last_snapshot_ms > last.as_ref().map(|one| one.snapshot.info.time_ms),
            ..Predecessors::default()
        };
        for asked in last.and_then(|one| one.scope.questions).unwrap_or_default() {
            let tags = ctx.catalogue.probe_snapshot(ctx.repo.id, asked.id).await?.unwrap_or_default().tags;
            earlier.add(Some(asked), &SnapshotLabel { tags, ..SnapshotLabel::default() }.lineage());
        }
        Ok(earlier)
    }

    fn add(&mut self, asked: Option<Asked>, label: &Lineage) {
        if let Some(asked) = asked
            && label.is_unsettled()
        {
            self.questions.push((asked, matches!(label.answer, Some((Answer::Accepted, _)))));
        }
    }
}

fn saved(Run { ctx, .. }: &Run<'_>, ParentSnapshot { id, info, scope }: ParentSnapshot) -> Saved {
    let group = ctx.keys.group(&info.host, &info.paths);
    Saved::new(
        Snapshot { id, committed_ms: 0, group, marks: Default::default(), info },
        scope,
        &Dates::default(),
    )
}

/// Whether a snapshot is of the job of the backup with this scope, or else a manual one of the same source.
fn is_of_series(Run { options, .. }: &Run<'_>, scope: &Scope, one: &Saved) -> bool {
    let info = &one.snapshot.info;
    let is_of_host = info.host == options.host_name;
    let Some((job, _)) = &scope.origin.job else {
        let is_unnamed = scope.stream(&options.paths).is_some_and(|stream| stream.is_unnamed);
        return one.job().is_none()
            && is_of_host
            && BTreeSet::from_iter(&info.paths) == BTreeSet::from_iter(&options.paths)
            && one.scope.command == scope.command
            && (!is_unnamed
                || BTreeSet::from_iter(&info.group_tags()) == BTreeSet::from_iter(&options.tags));
    };
    let own = scope.origin.installation.as_ref();
    let is_clones = one
        .installation()
        .zip(own)
        .is_some_and(|(its, own)| its.id != own.id && !own.continues.contains(&its.id));
    one.job() == Some(job)
        && one.machine == own.map_or(machine_of(&options.host_name), |own| &own.machine)
        && !is_clones
        && (scope.kind == SourceKind::Files || is_of_host)
}
