//! Works out a snapshot's scope, and notices mounts that have gone.

use super::collapse::is_collapsed;
use super::parent::{self, ParentSnapshot};
use super::{Extras, Options, Run};
use crate::error::Result;
use crate::files::source::join;
use crate::format::SnapshotInfo;
use crate::format::scope::{Exclusions, Mount, Origin, Scope, SourceKind};
use crate::format::snapshot::COLLAPSED_TAG;
use crate::paths::PathMap;
use crate::progress::Event;
use crate::snapshot_index::{Saved, SnapshotIndex, excludes_below, job_of, machine_of};
use crate::system::System;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::retention::BackupResult;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// More sources are not examined one by one.
const SOURCES_MAX: usize = 64;
const MOUNTS_MAX: usize = 256;
/// With more gaps, a filler is recorded for the whole snapshot.
const FILLED_PATHS_MAX: usize = 200;
const ACL_NAMES_MAX: usize = 4_096;
const FILLERS_MAX: usize = 400;

/// What a backup knows before it reads its source.
#[derive(Default)]
pub(super) struct Coverage {
    scope: Scope,
    /// The newest snapshot of the same paths.
    previous: Option<(SnapshotInfo, Scope)>,
    /// The snapshots that its size is compared with, newest first.
    earlier: Vec<SnapshotInfo>,
    mounted: BTreeSet<Vec<u8>>,
    is_copy: bool,
}

impl Coverage {
    /// Has the report count what is saved below each mount point and source.
    pub async fn begin(
        run: &Run<'_>,
        group: [u8; 16],
        base: Option<(&ParentSnapshot, Scope)>,
        extras: Extras<'_>,
    ) -> Result<Self> {
        let Run { ctx, options, .. } = run;
        if extras.copied.is_some() || ctx.source.is_snapshot() {
            let scope = extras.copied.cloned().unwrap_or_default();
            return Ok(Coverage { scope, is_copy: true, ..Coverage::default() });
        }
        let mut previous = base.map(|(base, scope)| (base.info.clone(), scope));
        if options.kind != SnapshotKind::Incremental {
            let options = Options {
                kind: SnapshotKind::Incremental,
                parent: Options::default().parent,
                ..(*options).clone()
            };
            let (choice, scope) = parent::choose_as_of(ctx, &options, group, u64::MAX).await?;
            previous = choice.base.map(|base| (base.info, scope));
        }
        let scope = Scope {
            origin: extras.origin.cloned().unwrap_or_default(),
            kind: if ctx.source.is_stream() || extras.disks.is_some() {
                SourceKind::Dump
            } else {
                SourceKind::Files
            },
            accepted: extras.accepted.into(),
            ..Scope::default()
        };
        let mut coverage = Coverage { scope, previous, ..Coverage::default() };
        let known = coverage.look_back(run).await?;
        if coverage.scope.kind == SourceKind::Files {
            coverage.find_mounts(run, known).await;
        }
        let sources = run.targets.iter().filter(|_| run.targets.len() <= SOURCES_MAX);
        run.report.watch(coverage.scope.mounts.iter().map(|mount| &mount.path).chain(sources));
        Ok(coverage)
    }

    /// Finds the earlier snapshots, and returns the known mounts. Mostly the previous snapshot tells both.
    async fn look_back(&mut self, Run { ctx, options, .. }: &Run<'_>) -> Result<Vec<Mount>> {
        let origin = &self.scope.origin;
        let previous = self.previous.as_ref().filter(|(info, _)| info.host == options.host_name);
        let own = previous.filter(|(_, was)| was.origin.job == origin.job || ctx.own_list.is_some());
        let mounts = own.map(|(_, was)| was.mounts.clone());
        self.earlier.extend(previous.map(|(info, _)| info.clone()));
        let is_whole =
            own.is_some_and(|(info, _)| info.result() != BackupResult::Failed && info.unreadable.is_empty());
        if is_whole || ctx.own_list.is_some() {
            return Ok(mounts.unwrap_or_default());
        }
        let machine = origin.installation.as_ref().map_or(machine_of(&options.host_name), |own| &own.machine);
        let index = SnapshotIndex::load(&*ctx.catalogue, &ctx.keys).await?;
        let is_own = |one: &&Saved| match &origin.job {
            Some((id, _)) => one.job() == Some(id),
            None => one.snapshot.info.paths == options.paths,
        };
        let series = Vec::from_iter(
            index.of_machine(machine).into_iter().filter(is_own).map(|one| one.snapshot.info.clone()),
        );
        if !series.is_empty() {
            self.earlier = series;
        }
        Ok(mounts.unwrap_or_else(|| index.mounts(machine)))
    }

    async fn find_mounts(&mut self, run: &Run<'_>, known: Vec<Mount>) {
        self.mounted = mounted(run).await;
        let new = self.mounted.iter().map(|path| Mount { path: path.clone(), ..Mount::default() });
        let all = BTreeMap::from_iter(new.chain(known).map(|mount| (mount.path.clone(), mount)));
        let sources = PathMap::of(&run.options.paths);
        self.scope.mounts = all.into_values().filter(|mount| sources.holder(&mount.path).is_some()).collect();
        self.scope.mounts.sort_by_key(|mount| (mount.amount[0] == 0, !self.mounted.contains(&mount.path)));
        self.scope.mounts.truncate(MOUNTS_MAX);
    }

    /// Once the source is read, reports the mounts that have gone as gaps.
    pub async fn end(&mut self, run: &Run<'_>) {
        if self.is_copy {
            return;
        }
        let Run { options, report, targets, .. } = run;
        if !self.mounted.is_empty() {
            self.mounted = &mounted(run).await & &self.mounted;
        }
        let mut left_out = report.take_left_out();
        let left_out_map = PathMap::of(left_out.iter().flatten());
        let sources = PathMap::of(&options.paths);
        let excludes = std::cell::LazyCell::new(|| options.rules.excludes());
        self.scope.mounts.retain_mut(|mount| {
            let path = &mount.path.clone();
            let source = sources.holder(path).unwrap_or(path);
            let is_excluded = excludes_below(&excludes, source, path) || left_out_map.holder(path).is_some();
            let is_mounted = self.mounted.contains(path);
            // A mounted disk would be left out, so its empty mount point says nothing either.
            let is_beyond = options.rules.one_file_system
                && source != path
                && mount.amount[0] > 0
                && report.amount(path)[0] == 0;
            left_out.iter_mut().filter(|_| is_beyond && !is_excluded).for_each(|all| all.push(path.clone()));
            if is_excluded || is_beyond || is_mounted && report.has_gap_at(path) {
                // This backup has learnt nothing of it, and must not record it as empty.
                mount.is_gone = false;
                return mount.amount[0] > 0;
            }
            *mount = mount.after(is_mounted, report.amount(path));
            if mount.is_gone && !report.has_gap_at(path) {
                report.unreadable(path, &io::Error::other("the file system that was mounted there is gone"));
            }
            true
        });
        let is_empty = |path: &&Vec<u8>| report.amount(path)[1] == 0 && !self.scope.origin.may_be_empty;
        self.scope.empty_sources =
            (targets.len() <= SOURCES_MAX).then(|| targets.iter().filter(is_empty).cloned().collect());
        self.scope.exclusions =
            left_out.map(|paths| Exclusions { patterns: options.rules.patterns(), paths });
    }

    /// Records the system, and names the disks that the previous snapshot did not skip. Call it after `end`.
    pub fn add_system(&mut self, Run { report, .. }: &Run<'_>, system: &System) {
        let named = report
            .take_acl_accounts()
            .into_iter()
            .filter_map(|id| Some((id, system.accounts.get(&id)?.clone())));
        self.scope.system.acl_names = named.take(ACL_NAMES_MAX).collect();
        self.scope.system.layout.clone_from(&system.layout);
        let before = self.previous.as_ref().and_then(|(_, was)| was.exclusions.as_ref());
        for disk in &system.skipped {
            if before.is_none_or(|before| !before.paths.contains(disk)) {
                let path = String::from_utf8_lossy(disk);
                let text = &format!(
                    "{path} is NOT saved, because it is another file system; to save it, add it to the paths"
                );
                report.event(Event::Notice { text });
            }
            if let Some(now) = self.scope.exclusions.as_mut().filter(|now| !now.paths.contains(disk)) {
                now.paths.push(disk.clone());
            }
        }
    }

    /// Whether the parent can stand for this snapshot if their trees are equal. A job needs one of its own.
    pub fn is_unchanged(&self, parent: &SnapshotInfo) -> bool {
        let Scope { origin, mounts, system, .. } = &self.scope;
        self.previous.as_ref().is_none_or(|(info, was)| {
            let is_own =
                info == parent && Origin { sequence: origin.sequence, ..was.origin.clone() } == *origin;
            (origin.job.is_none() || is_own) && was.mounts == *mounts && was.system == *system
        })
    }

    /// Returns the scope, and tags a snapshot that has collapsed.
    pub async fn finish(self, run: &Run<'_>, info: &mut SnapshotInfo) -> Scope {
        let Coverage { mut scope, mut earlier, previous, .. } = self;
        if let Some((before, was)) = previous {
            scope.fillers = fillers(gaps(info, &scope), gaps(&before, &was), &was, before.time_ms);
        }
        // Unrelated dumps may have one name.
        earlier.retain(|old| {
            scope.kind == SourceKind::Files || (job_of(old), &old.host) == (job_of(info), &info.host)
        });
        if is_collapsed(run, &earlier, info, &scope).await {
            info.tags.push(COLLAPSED_TAG.into());
        }
        scope
    }
}

async fn mounted(run: &Run<'_>) -> BTreeSet<Vec<u8>> {
    let root = [b"/".to_vec()];
    let mut all = BTreeSet::new();
    for dir in if run.targets.len() <= SOURCES_MAX { run.targets } else { &root } {
        let found = run.ctx.source.mounts_below(dir).await;
        all.extend(found.iter().map(|rest| if rest.is_empty() { dir.clone() } else { join(dir, rest) }));
    }
    all
}

fn gaps(info: &SnapshotInfo, scope: &Scope) -> PathMap {
    let empty = scope.empty_sources.iter().flatten().filter(|_| info.result() == BackupResult::Failed);
    PathMap::of(info.unreadable.iter().map(|gap| &gap.path).chain(empty).chain(&scope.origin.unrestored))
}

/// An old gap keeps its filler, and the previous snapshot fills a new one.
fn fillers(gaps: PathMap, old_gaps: PathMap, was: &Scope, previous_ms: u64) -> Vec<(Vec<u8>, u64)> {
    let mut new = Vec::from_iter(gaps.0.keys().filter(|path| old_gaps.holder(path).is_none()).cloned());
    if new.len() > FILLED_PATHS_MAX {
        new = vec![b"/".into()];
    }
    let old = was.fillers.iter().filter(|(path, _)| gaps.overlaps(path)).cloned();
    old.chain(new.into_iter().map(|path| (path, previous_ms))).take(FILLERS_MAX).collect()
}
