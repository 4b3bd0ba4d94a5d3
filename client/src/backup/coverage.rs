//! Works out a snapshot's scope, and the gaps that no error shows: mounts that have gone, and withheld paths.

use super::audit::{Audit, Claim, Earlier};
use super::collapse::is_collapsed;
use super::parent::{self, ParentSnapshot};
use super::volumes::{SOURCES_MAX, Volumes};
use super::{Extras, JobRun, Options, Rules, Run};
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::files::source::join;
use crate::format::scope::{Exclusions, Mount, Origin, Scope, SourceKind};
use crate::format::snapshot::COLLAPSED_TAG;
use crate::format::{ChunkSource, SnapshotInfo};
use crate::paths::{PathMap, ancestors, is_within};
use crate::progress::Event;
use crate::snapshot_index::{Saved, SnapshotIndex, excludes_below, job_of, machine_of};
use crate::system::System;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::ChunkId;
use farshore_core::retention::BackupResult;
use farshore_core::retention::lineage::Stream;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MOUNTS_MAX: usize = 256;
/// With more gaps, a filler is recorded for the whole snapshot.
const FILLED_PATHS_MAX: usize = 200;
const ACL_NAMES_MAX: usize = 4_096;
/// With more, each filler is recorded for the whole snapshot.
const FILLERS_MAX: usize = 400;

/// What a backup knows before it reads its source.
#[derive(Default)]
pub(super) struct Coverage {
    scope: Scope,
    /// The newest snapshot of the same paths.
    previous: Option<Earlier>,
    /// The job's own newest snapshot.
    last_run: Option<Earlier>,
    /// The snapshots that this one needs, by their own times. `None` if this key cannot look for them.
    fillers: Option<BTreeMap<u64, Earlier>>,
    /// Whether the user has given up what the last run has withheld.
    is_given_up: bool,
    /// The snapshots that its size is compared with, newest first.
    earlier: Vec<SnapshotInfo>,
    mounted: BTreeSet<Vec<u8>>,
    merged_volumes: BTreeSet<u64>,
    is_copy: bool,
    /// Whether a put-only key lacks the list of the job's last snapshot.
    starts_chain: bool,
}

impl Coverage {
    /// Has the report count what is saved below each mount point and source.
    pub(crate) async fn begin(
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
        let earlier = |ParentSnapshot { id, info }, scope| Earlier { id, info, scope };
        let mut previous = base.map(|(base, scope)| earlier(base.clone(), scope));
        if options.kind != SnapshotKind::Incremental {
            let options = Options {
                kind: SnapshotKind::Incremental,
                parent: Options::default().parent,
                ..(*options).clone()
            };
            let (choice, scope) = parent::choose_as_of(ctx, &options, group, u64::MAX).await?;
            previous = choice.base.map(|base| earlier(base, scope));
        }
        let scope = Scope {
            origin: extras.origin.cloned().unwrap_or_default(),
            kind: if ctx.source.is_stream() || extras.disks.is_some() {
                SourceKind::Dump
            } else {
                SourceKind::Files
            },
            accepted: extras.accepted.into(),
            command: ctx.source.is_stream().then(|| hash_command(&ctx.keys, extras.command)),
            ..Scope::default()
        };
        let mut coverage = Coverage { scope, previous, ..Coverage::default() };
        let known = coverage.look_back(run).await?;
        let given_up = extras.job_run.and_then(|own| own.given_up);
        coverage.is_given_up = coverage.last_run.as_ref().is_some_and(|last| Some(last.id) == given_up);
        if coverage.scope.kind == SourceKind::Files {
            coverage.find_mounts(run, known).await;
        }
        let sources = if run.targets.len() <= SOURCES_MAX { run.targets } else { &[] };
        run.report.watch(coverage.scope.mounts.iter().map(|mount| &mount.path).chain(sources));
        Ok(coverage)
    }

    /// Finds the earlier snapshots, and returns the known mounts. For a manual backup, the previous snapshot
    /// mostly tells both.
    async fn look_back(&mut self, Run { ctx, options, .. }: &Run<'_>) -> Result<Vec<Mount>> {
        let origin = &self.scope.origin;
        let previous = self.previous.as_ref().filter(|one| one.info.host == options.host_name);
        let own = previous.filter(|one| one.scope.origin.job == origin.job || ctx.own_list.is_some());
        let mounts = own.map(|one| one.scope.mounts.clone());
        self.earlier.extend(previous.map(|one| one.info.clone()));
        if ctx.own_list.is_some() {
            self.last_run = if origin.job.is_some() { own.cloned() } else { None };
            return Ok(mounts.unwrap_or_default());
        }
        let is_whole = own
            .is_some_and(|one| one.info.result() != BackupResult::Failed && one.info.unreadable.is_empty());
        if is_whole && origin.job.is_none() {
            return Ok(mounts.unwrap_or_default());
        }
        let machine = origin.installation.as_ref().map_or(machine_of(&options.host_name), |own| &own.machine);
        let index = SnapshotIndex::load(&*ctx.catalogue, &ctx.keys).await?;
        let all = index.of_machine(machine);
        let is_own = |one: &&Saved| match &origin.job {
            Some((id, _)) => one.job() == Some(id),
            None => one.snapshot.info.paths == options.paths,
        };
        let series = Vec::from_iter(all.iter().copied().filter(is_own));
        if !series.is_empty() {
            self.earlier = series.iter().map(|one| one.snapshot.info.clone()).collect();
        }
        let is_clones = |one: &Saved| {
            let pair = one.installation().zip(origin.installation.as_ref());
            pair.is_some_and(|(its, own)| its.id != own.id && !own.continues.contains(&its.id))
        };
        let earlier = |one: &Saved| Earlier {
            id: one.snapshot.id,
            info: one.snapshot.info.clone(),
            scope: one.scope.clone(),
        };
        let has_same_source =
            |one: &Saved| self.scope.kind == SourceKind::Files || one.snapshot.info.host == options.host_name;
        let last_run =
            series.iter().find(|one| origin.job.is_some() && !is_clones(one) && has_same_source(one));
        let needed =
            BTreeSet::from_iter(last_run.iter().flat_map(|last| &last.scope.fillers).map(|(_, ms)| *ms));
        let fillers = all.iter().rev().filter(|one| needed.contains(&one.snapshot.info.time_ms));
        self.fillers = Some(fillers.map(|one| (one.snapshot.info.time_ms, earlier(one))).collect());
        self.last_run = last_run.map(|last| earlier(last));
        Ok(mounts.unwrap_or_else(|| index.mounts(machine)))
    }

    /// The snapshot whose gaps and file systems this one continues.
    fn predecessor(&self) -> Option<&Earlier> {
        self.last_run.as_ref().or(self.previous.as_ref())
    }

    async fn find_mounts(&mut self, run: &Run<'_>, mut known: Vec<Mount>) {
        if self.is_given_up {
            known.iter_mut().filter(|mount| mount.is_gone).for_each(|mount| mount.amount = [0; 2]);
        }
        self.mounted = mounted(run).await;
        let new = self.mounted.iter().map(|path| Mount { path: path.clone(), ..Mount::default() });
        let all = BTreeMap::from_iter(new.chain(known).map(|mount| (mount.path.clone(), mount)));
        let sources = PathMap::of(&run.options.paths);
        self.scope.mounts = all.into_values().filter(|mount| sources.holder(&mount.path).is_some()).collect();
        self.scope.mounts.sort_by_key(|mount| (mount.amount[0] == 0, !self.mounted.contains(&mount.path)));
        self.scope.mounts.truncate(MOUNTS_MAX);
    }

    /// Once the source is read, records its file systems, and reports the mounts that have gone as gaps.
    pub(crate) async fn end(&mut self, run: &Run<'_>) {
        if self.is_copy {
            return;
        }
        let Run { ctx, options, report, targets, .. } = run;
        if !self.mounted.is_empty() {
            self.mounted = &mounted(run).await & &self.mounted;
        }
        let Volumes { ids: volumes, merged } = if self.scope.kind == SourceKind::Files {
            Volumes::of(&*ctx.source, targets, &self.mounted).await
        } else {
            Volumes::default()
        };
        self.merged_volumes = merged;
        let [mut left_out, unlisted] = report.list_left_out();
        let sources = PathMap::of(&options.paths);
        let excludes = std::cell::LazyCell::new(|| options.rules.excludes());
        self.scope.mounts.retain_mut(|mount| {
            let path = &mount.path.clone();
            let source = sources.holder(path).unwrap_or(path);
            let is_excluded = excludes_below(&excludes, source, path)
                || ancestors(path).any(|dir| report.rule_at(dir).is_some());
            let is_mounted = self.mounted.contains(path);
            // A mounted disk would be left out, so its empty mount point says nothing either.
            let is_beyond = options.rules.one_file_system
                && source != path
                && mount.amount[0] > 0
                && report.amount(path)[0] == 0;
            if is_beyond && !is_excluded {
                left_out.push(path.clone());
            }
            if is_excluded || is_beyond || is_mounted && report.has_gap_at(path) {
                // This backup has learnt nothing of it, and must not record it as empty.
                mount.is_gone = false;
                return mount.amount[0] > 0;
            }
            *mount = mount.after(is_mounted, report.amount(path));
            if mount.is_gone && !report.has_gap_at(path) {
                report.withheld(path, "the file system that was mounted there is gone");
            }
            true
        });
        let is_empty = |path: &&Vec<u8>| report.amount(path)[1] == 0 && !self.scope.origin.may_be_empty;
        self.scope.empty_sources =
            (targets.len() <= SOURCES_MAX).then(|| targets.iter().filter(is_empty).cloned().collect());
        self.scope.exclusions = Some(Exclusions { patterns: options.rules.patterns(), paths: left_out });
        self.scope.evidence.unlisted = unlisted;
        self.scope.evidence.volumes = volumes;
    }

    /// Whether this is a job's backup of files, which must account for what the job had.
    pub(crate) fn needs_audit(&self) -> bool {
        !self.is_copy && self.scope.origin.job.is_some() && self.scope.kind == SourceKind::Files
    }

    /// Reports what the job had, and now leaves out without the user's word. Call it after `end`.
    pub(crate) async fn audit(
        &mut self,
        run: &Run<'_>,
        job_run: &JobRun,
        root: ChunkId,
        trees: Arc<dyn ChunkSource>,
    ) {
        let rules = &run.options.rules;
        self.scope.evidence.rules = rules.fingerprints(&job_run.exclude_files);
        let listed_ms = self.last_run.as_ref().map(|last| last.info.time_ms);
        let is_outdated = job_run.last_snapshot_ms > listed_ms;
        self.starts_chain = self.fillers.is_none() && (listed_ms.is_none() || is_outdated);
        if self.starts_chain && is_outdated {
            run.report.unaudited();
        }
        let Some(last) = &self.last_run else {
            self.scope.evidence.is_from_start = self.fillers.is_some();
            return;
        };
        let was_withheld = PathMap::of(&last.scope.evidence.withheld);
        let older = last.scope.fillers.iter().filter_map(|filler @ (path, time_ms)| {
            // A snapshot that the user has forgotten needs no account.
            let snapshot = self.fillers.as_ref().map_or(Some(None), |all| all.get(time_ms).map(Some))?;
            let now = self.scope.evidence.volumes_digest(path);
            Some(Claim {
                path,
                time_ms: *time_ms,
                snapshot,
                was_withheld: was_withheld.overlaps(path),
                is_on_other_volume: path != b"/"
                    && last.volumes_of(filler).is_some_and(|was| Some(was) != now),
            })
        });
        let is_gone =
            |path: &[u8]| last.scope.mounts.iter().any(|mount| mount.is_gone && is_within(path, &mount.path));
        let older = older.filter(|claim| !(self.is_given_up && (claim.was_withheld || is_gone(claim.path))));
        let newest = Claim {
            path: b"/",
            time_ms: last.info.time_ms,
            snapshot: Some(last),
            was_withheld: false,
            is_on_other_volume: false,
        };
        let own = job_run.own_excludes.clone().map(|exclude| Rules { exclude, ..Rules::default() });
        let audit = Audit {
            run,
            scope: &self.scope,
            root,
            trees,
            sources: PathMap::of(run.targets),
            gaps: run.report.gaps(),
            merged_volumes: &self.merged_volumes,
            own_excludes: own.as_ref().unwrap_or(rules).excludes(),
            excludes: rules.excludes(),
        };
        let outcome = audit.run(&Vec::from_iter(older.chain([newest]))).await;
        // The tree cache of a put-only key may be that of another job with the same paths.
        if last
            .scope
            .origin
            .job
            .as_ref()
            .is_none_or(|(id, _)| self.scope.origin.job.as_ref().is_some_and(|own| own.0 == *id))
        {
            self.scope.evidence.audited_since_ms =
                last.scope.evidence.audited_since_ms.or(Some(last.info.time_ms));
            self.scope.evidence.is_from_start = last.scope.evidence.is_from_start;
        }
        for (path, rule) in outcome.withheld {
            run.report.withheld(&path, rule.describe());
            self.scope.evidence.withheld.push(path);
        }
        self.scope.fillers = outcome.needs;
    }

    /// Records the system, and names the disks that the previous snapshot did not skip. Call it after `end`.
    pub(crate) fn add_system(&mut self, Run { report, .. }: &Run<'_>, system: &System) {
        let named = report
            .take_acl_accounts()
            .into_iter()
            .filter_map(|id| Some((id, system.accounts.get(&id)?.clone())));
        self.scope.system.acl_names = named.take(ACL_NAMES_MAX).collect();
        self.scope.system.layout.clone_from(&system.layout);
        let before = self.previous.as_ref().and_then(|was| was.scope.exclusions.as_ref());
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
    pub(crate) fn is_unchanged(&self, parent: &SnapshotInfo) -> bool {
        let Scope { origin, mounts, system, evidence, .. } = &self.scope;
        self.previous.as_ref().is_none_or(|Earlier { info, scope: was, .. }| {
            let is_own =
                info == parent && Origin { sequence: origin.sequence, ..was.origin.clone() } == *origin;
            let has_same_rules =
                was.evidence.rules == evidence.rules && was.evidence.withheld == evidence.withheld;
            (origin.job.is_none() || is_own && has_same_rules)
                && was.mounts == *mounts
                && was.system == *system
        })
    }

    /// Returns the scope, and tags a snapshot that has collapsed.
    pub(crate) async fn finish(self, run: &Run<'_>, info: &mut SnapshotInfo) -> Scope {
        let of_gaps = self.predecessor().map(|last| fillers(gaps(info, &self.scope), last));
        let is_audited = self.needs_audit();
        let Coverage { mut scope, mut earlier, last_run, fillers: readable, starts_chain, .. } = self;
        let mut all = BTreeSet::from_iter(
            std::mem::take(&mut scope.fillers).into_iter().chain(of_gaps.into_iter().flatten()),
        );
        if all.len() > FILLERS_MAX {
            all = all.into_iter().map(|(_, time_ms)| (b"/".into(), time_ms)).collect();
        }
        scope.fillers = all.into_iter().collect();
        scope.fillers.sort_by_key(|(_, time_ms)| *time_ms);
        scope.evidence.chain_ms = match &last_run {
            _ if starts_chain => Some(info.time_ms),
            last => last.as_ref().and_then(|last| last.scope.evidence.chain_ms),
        };
        if let (Some(last), None) = (last_run, readable) {
            scope.evidence.filler_volumes =
                scope.fillers.iter().map(|filler| last.volumes_of(filler)).collect();
        }
        if is_audited {
            scope.evidence.audited_since_ms.get_or_insert(info.time_ms);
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

/// A command may contain a password, so only a keyed hash of it is stored. No host has that name.
fn hash_command(keys: &RepoKeys, command: &[u8]) -> u64 {
    Stream::truncate(u128::from_be_bytes(keys.group("\0command", &[command.into()])))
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

/// The gaps at which a backup could not look.
fn gaps(info: &SnapshotInfo, scope: &Scope) -> PathMap {
    let empty = scope.empty_sources.iter().flatten().filter(|_| info.result() == BackupResult::Failed);
    let unread =
        info.unreadable.iter().map(|gap| &gap.path).filter(|path| !scope.evidence.withheld.contains(path));
    PathMap::of(unread.chain(empty).chain(&scope.origin.unrestored))
}

/// An old gap keeps its filler, and the previous snapshot fills a new one.
fn fillers(gaps: PathMap, previous: &Earlier) -> Vec<(Vec<u8>, u64)> {
    let old_gaps = self::gaps(&previous.info, &previous.scope);
    let old = Vec::from_iter(previous.scope.fillers.iter().filter(|(path, _)| gaps.overlaps(path)).cloned());
    let mut new = Vec::from_iter(gaps.0.keys().filter(|path| old_gaps.holder(path).is_none()).cloned());
    if new.len() > FILLED_PATHS_MAX {
        new = vec![b"/".into()];
    }
    old.into_iter().chain(new.into_iter().map(|path| (path, previous.info.time_ms))).collect()
}
