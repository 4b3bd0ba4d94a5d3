//! Decides which snapshot each path comes from.
//!
//! A path is part of the machine if the newest snapshot of a series asks for it. It then comes from the newest
//! snapshot that looked at it, of whatever series. All lists here are newest first.
//!
//! - Snapshots count by when they began, since a slow one may end after a later one.
//! - What a newer snapshot excludes comes back only if a job that still exists covers it, or if a manual backup
//!   has named that folder.
//! - A removed job is restored where no newer snapshot covers its place, and so is a path that a job has dropped
//!   under an earlier release. The list of snapshots marks both.
//! - A job's `before` hook may create or mount its path. Another snapshot that has no data there has not
//!   seen a deletion.
//! - Hard links between files from different snapshots become copies.
//! - Streams and virtual disks have no place in the tree, so each series of them is restored by itself.
//!   If two have one name, the older goes into a directory named after its snapshot.

use super::jobs::RecordedJob;
use super::layer::overlaps_in_time;
use super::layer::{Cause, Layer, Lost, Role, View};
use super::{Saved, SnapshotIndex};
use crate::format::scope::SourceKind;
use crate::paths::PathMap;
use farshore_core::retention::BackupResult;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Splits a machine's snapshots into those that share paths: all of files, and each series of dumps.
pub(super) fn split<'a>(all: &[&'a Saved]) -> Vec<Vec<&'a Saved>> {
    let mut stacks = BTreeMap::<_, Vec<&Saved>>::new();
    for saved in all {
        stacks.entry(saved.is_dump().then(|| saved.series())).or_default().push(saved);
    }
    stacks.values_mut().for_each(|stack| stack.sort_by_key(|one| Reverse(one.began_ms())));
    stacks.into_values().collect()
}

/// The snapshots of a series that are the last with some path, each with such a path.
pub(super) fn last_with_a_path<'a>(
    series: impl IntoIterator<Item = &'a Saved>,
) -> Vec<(&'a Saved, &'a [u8])> {
    let mut covered = PathMap::of([]);
    let uncovered = |saved: &'a Saved| {
        let path = saved.info().paths.iter().find(|path| covered.holder(path).is_none())?;
        covered.0.extend(PathMap::of(&saved.info().paths).0);
        Some((saved, &path[..]))
    };
    series.into_iter().filter_map(uncovered).collect()
}

pub(super) fn by_series<'a>(all: &[&'a Saved]) -> Vec<Vec<&'a Saved>> {
    let mut series = BTreeMap::<_, Vec<&Saved>>::new();
    all.iter().for_each(|saved| series.entry(saved.series()).or_default().push(saved));
    series.into_values().collect()
}

impl SnapshotIndex {
    /// The role of a series' newest snapshot. A job is retired once the record of its file lacks it.
    pub(super) fn role(&self, head: &Saved) -> Role {
        let Some(job) = head.job() else { return Role::Manual };
        let Some(own) = &head.record else { return Role::Job };
        let is_related =
            |one: &&Saved| one.machine == head.machine && (head.owner.is_none() || one.owner == head.owner);
        let mut records = self.saved.iter().rev().filter(is_related).filter_map(|one| one.record.as_ref());
        let newest = records.find(|record| (&record.user, &record.file) == (&own.user, &own.file));
        if newest.unwrap_or(own).job(job).is_some() { Role::Job } else { Role::Retired }
    }

    /// The layers of snapshots that share paths, without those that a newer one hides in full.
    pub(super) fn layers<'a>(&self, all: &[&'a Saved], lost: &Lost) -> Vec<Layer<'a>> {
        let mut roles = BTreeMap::new();
        for series in by_series(all) {
            let head = series[0];
            if head.scope.kind == SourceKind::Files && !head.scope.origin.is_listed {
                let dropped = last_with_a_path(series).into_iter().filter(|(one, _)| !one.is_tracked());
                roles.extend(dropped.map(|(one, _)| (one.snapshot.id, Role::Retired)));
            } else if head.scope.origin.is_listed {
                // A wildcard matches nothing on a disk that is away, which fails the run.
                let good = series.iter().find(|one| one.info().result() != BackupResult::Failed);
                roles.extend(good.map(|one| (one.snapshot.id, Role::LastGood)));
            }
            roles.insert(head.snapshot.id, self.role(head));
        }
        let role = |saved: &Saved| roles.get(&saved.snapshot.id).copied().unwrap_or(Role::Earlier);
        let mut layers =
            Vec::from_iter(all.iter().enumerate().map(|(age, one)| Layer::new(one, age, role(one), lost)));
        presume(&mut layers);
        layers.dedup_by(|old, new| is_hidden(old, new));
        layers
    }
}

fn is_hidden(old: &Layer, new: &Layer) -> bool {
    old.role == Role::Earlier
        && old.presumed.is_empty()
        && new.presumed.is_empty()
        && old.has_same_rules_below(new, b"/")
        && old.gaps == new.gaps
        && (new.unlisted.0.is_empty() || new.saved.has_audited(old.saved))
        && old.saved.scope.fillers == new.saved.scope.fillers
        && old.saved.stream_tags() == new.saved.stream_tags()
        && !overlaps_in_time(new, old)
}

/// Where a snapshot lacks the path of another job, it may have excluded that without a record, or the job's hook
/// may create it. It may also not know of a mount that an older snapshot has recorded.
fn presume(layers: &mut [Layer]) {
    let mut mounts = BTreeMap::new();
    let mut jobs: Vec<&Saved> = Vec::new();
    for layer in layers.iter_mut().rev() {
        let saved = layer.saved;
        let is_apart = |job: &&&Saved| {
            saved.scope.exclusions.is_none() || job.recorded_job().is_some_and(RecordedJob::prepares_paths)
        };
        for path in jobs.iter().filter(is_apart).flat_map(|job| &job.info().paths) {
            if !layer.sources.0.contains_key(path) {
                layer.presume(path, None);
            }
        }
        let is_unknown = |path: &[u8]| saved.scope.mounts.iter().all(|mount| mount.path != path);
        // The backup that has compared a snapshot has asked about its mounts.
        if layer.role != Role::Earlier || !saved.lineage.is_compared {
            mounts.extend(saved.scope.mounts.iter().map(|mount| (&mount.path, mount.amount[0] > 0)));
        }
        for (path, _) in mounts.iter().filter(|(path, has_files)| **has_files && is_unknown(path)) {
            layer.presume(path, Some("nothing was mounted there"));
        }
        jobs.extend((layer.role == Role::Job).then_some(saved));
    }
}

/// The decision for one path.
pub(super) struct Choice<'a> {
    /// The newest snapshots of the series that have a say there.
    pub heads: Vec<&'a Layer<'a>>,
    /// The first of these that has the path supplies it.
    pub candidates: Vec<&'a Layer<'a>>,
    /// The newest that looked there, if the path is asked for.
    pub witness: Option<&'a Layer<'a>>,
}

impl<'a> Choice<'a> {
    pub fn at(layers: &[&'a Layer<'a>], path: &[u8]) -> Self {
        let heads = heads_at(layers, path);
        if !heads.iter().any(|head| head.view(path).is_asked()) {
            return Choice { candidates: heads.clone(), heads, witness: None };
        }
        let mut choice = Choice { heads, candidates: Vec::new(), witness: None };
        let mut stray = None;
        for layer in layers {
            match layer.view(path) {
                View::Gap(Cause::Absent) => stray = stray.or(Some(*layer)),
                View::Gap(_) => choice.candidates.push(layer),
                View::Seen => {
                    choice.witness = Some(layer);
                    break;
                }
                _ => choice.candidates.extend(layer.leads_below(path).then_some(layer)),
            }
        }
        choice.candidates.extend(choice.witness);
        // It may have left the path out without a record, so another job that saves it has a say.
        if let Some(witness) = choice.witness.filter(|witness| witness.unlisted.holder(path).is_some()) {
            let saves = |head: &&Layer| {
                head.age > witness.age && head.role == Role::Job && head.view(path) == View::Seen
            };
            choice.candidates.extend(choice.heads.iter().copied().filter(saves).take(1));
        }
        choice.candidates.extend(stray);
        choice
    }

    /// Whether the series ask for other paths below `dir` than this layer looked at.
    pub(crate) fn has_other_rules(&self, layer: &Layer, dir: &[u8]) -> bool {
        let narrows = |head: &&Layer| {
            (head.age < layer.age || layer.role == Role::Earlier)
                && head.may_exclude_below(dir)
                && !head.has_same_rules_below(layer, dir)
        };
        leaves_to_others(&self.heads, layer, dir) || self.heads.iter().any(narrows)
    }
}

/// Whether a layer may exclude something below `dir` that one of the `heads` asks for.
pub(super) fn leaves_to_others(heads: &[&Layer], layer: &Layer, dir: &[u8]) -> bool {
    let may_ask = |head: &&&Layer| {
        head.role == Role::Job || head.age < layer.age || layer.role == Role::Earlier || head.leads_below(dir)
    };
    let differs = |head: &&Layer| {
        !head.has_same_rules_below(layer, dir) && (head.leads_below(dir) || head.view(dir).is_asked())
    };
    heads.iter().filter(may_ask).any(differs) && layer.may_exclude_below(dir)
}

/// The snapshots that together have looked at all that is asked for in `dir`, as far as any has.
pub(super) fn witnesses<'a>(layers: &[&'a Layer<'a>], dir: &[u8]) -> Vec<&'a Layer<'a>> {
    let mut heads = heads_at(layers, dir);
    let mut found: Vec<&Layer> = Vec::new();
    for layer in layers {
        let is_seen = layer.view(dir) == View::Seen;
        let repeats = |newer: &&Layer| newer.has_same_rules_below(layer, dir);
        let has_part = || layer.sources.below(dir).any(|source| layer.view(source) == View::Seen);
        if (is_seen || has_part()) && !found.iter().any(repeats) {
            found.push(layer);
            heads.retain(|head| !is_seen || leaves_to_others(&[head], layer, dir));
            if is_seen && heads.is_empty() {
                break;
            }
        }
    }
    found
}

/// What a newer snapshot excludes, only a job that still exists asks for, or a manual backup that has named it.
fn heads_at<'a>(layers: &[&'a Layer<'a>], path: &[u8]) -> Vec<&'a Layer<'a>> {
    let mut heads = Vec::new();
    let mut excluding: Vec<&Layer> = Vec::new();
    for head in layers.iter().filter(|layer| layer.role != Role::Earlier) {
        let view = head.view(path);
        let is_left_to_it = |newer: &&Layer| {
            head.role == Role::Manual
                && head.sources.holder(path).is_none_or(|source| newer.view(source) == View::Excluded)
        };
        if view != View::Outside && (head.role == Role::Job || excluding.iter().all(is_left_to_it)) {
            heads.push(*head);
            excluding.extend((view == View::Excluded).then_some(head));
        }
    }
    heads
}

/// A gap that no newer snapshot has closed.
pub(super) struct OpenGap<'a> {
    pub layer: &'a Layer<'a>,
    pub path: &'a [u8],
    pub cause: Cause,
    pub why: &'a str,
}

/// The open gaps, each path once. Those of a snapshot that fills another's gap are among them.
pub(super) fn open_gaps<'a>(layers: &[&'a Layer<'a>]) -> Vec<OpenGap<'a>> {
    let mut seen = BTreeSet::new();
    let mut open = Vec::new();
    for (at, layer) in layers.iter().enumerate() {
        for (path, cause, why) in layer.listed_gaps() {
            let key = (path, cause == Cause::Lost);
            if seen.contains(&key) || matches!(layer.view(path), View::Excluded | View::Outside) {
                continue;
            }
            let has_looked = |newer: &&&Layer| {
                newer.view(path) == View::Seen && !(newer.gaps.has_below(path) && cause == Cause::Lost)
            };
            let newer = || layers[..at].iter().filter(has_looked);
            if newer().any(|newer| newer.has_same_rules_below(layer, path)) {
                continue;
            }
            seen.insert(key);
            // A newer snapshot may have excluded a part of it that a series asks for.
            let still_asks = |head: &&Layer| {
                (head.view(path).is_asked() || head.age == layer.age)
                    && newer().all(|newer| leaves_to_others(&[head], newer, path))
            };
            if heads_at(layers, path).iter().any(still_asks) {
                open.push(OpenGap { layer, path, cause, why });
            }
        }
    }
    open
}
