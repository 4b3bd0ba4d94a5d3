//! Says where a restore of a machine differs from its last state, and what it leaves out.

use super::holds::{Suspect, fork, suspect};
use super::layer::{Cause, Layer, Role, View};
use super::merge::node_at;
use super::stack::{Choice, OpenGap, by_series, last_with_a_path};
use super::{COMMIT_DELAY_MS_MAX, Saved, SnapshotIndex, machine_of, source_of};
use crate::format::path_list::summary_root;
use crate::format::scope::SourceKind;
use crate::format::{ChunkSource, Node};
use crate::paths::{PathMap, overlap};
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_core::units::Bytes;
use std::collections::BTreeSet;
use std::fmt;

/// What a [`Remark`] is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RemarkKind {
    /// The snapshot has collapsed, looks encrypted, is of a failed run, or may be another machine's.
    Suspect,
    /// No snapshot can supply the path.
    Missing,
    /// The newest snapshot cannot supply the path, so an older one does.
    Older,
    /// The file changed while it was read.
    Torn,
    /// A backup is not restored, because newer snapshots replace it.
    Unused,
    /// An older snapshot has files that are not restored, and that were neither deleted nor given up.
    LeftOut,
}

impl RemarkKind {
    /// The lower-case name.
    pub fn as_str(self) -> &'static str {
        ["suspect", "missing", "older", "torn", "unused", "left-out"][self as usize]
    }
}

/// Something to know about the restore of a machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remark {
    /// What it is about.
    pub kind: RemarkKind,
    /// The absolute path that it concerns, with everything below it.
    pub path: Vec<u8>,
    /// The snapshot that it concerns.
    pub snapshot: SnapshotId,
    /// The cause, in one line.
    pub text: String,
    /// Whether the user has accepted that this path is unreadable or changing, or no longer asks for it.
    pub is_accepted: bool,
    /// Whether another restore may give a better result, so that backups of the path should wait.
    pub(crate) is_unsettled: bool,
    /// Whether its text is an error that the restore has reported.
    pub(crate) was_reported: bool,
}

impl Remark {
    pub(crate) fn new(kind: RemarkKind, path: &[u8], snapshot: SnapshotId, text: String) -> Self {
        Remark {
            kind,
            path: path.into(),
            snapshot,
            text,
            is_accepted: false,
            is_unsettled: false,
            was_reported: false,
        }
    }

    pub(crate) fn unsettled(self) -> Self {
        Remark { is_unsettled: true, ..self }
    }

    /// Whether it means that the result is not the last state, whole.
    pub fn is_fault(&self) -> bool {
        self.kind != RemarkKind::Unused && !self.is_accepted
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let accepted = if self.is_accepted { " (accepted)" } else { "" };
        write!(f, "{}{accepted}: {}: {}", self.kind.as_str(), String::from_utf8_lossy(&self.path), self.text)
    }
}

/// One remark for each of a snapshot's paths.
fn about(kind: RemarkKind, saved: &Saved, text: &str) -> Vec<Remark> {
    let text = format!("snapshot {} {text}", saved.snapshot.id.short());
    let paths = saved.info().paths.iter().map(|path| summary_root(path).unwrap_or(path));
    paths.map(|path| Remark::new(kind, path, saved.snapshot.id, text.clone())).collect()
}

pub(super) async fn of_gap(
    gap: &OpenGap<'_>,
    filler: Option<&Layer<'_>>,
    layers: &[&Layer<'_>],
    trees: &dyn ChunkSource,
) -> Option<Remark> {
    let OpenGap { layer, path, cause, why } = *gap;
    let Choice { heads, witness, .. } = Choice::at(layers, path);
    // Only in a directory can a newer snapshot have left something to this one.
    if let Some(newer) = witness.filter(|one| one.age < layer.age)
        && let Ok(node) = node_at(trees, newer.saved.info().root, path).await
        && !matches!(node, Some(Node::Dir { .. }))
    {
        return None;
    }
    // A mistyped path, or one that was deleted and then dropped from its job.
    let is_given_up = cause == Cause::Unread
        && layer.age > 0
        && (filler.is_none() || layer.role == Role::Retired)
        && layer.sources.0.contains_key(path)
        && !heads.iter().any(|head| head.role == Role::Job && head.view(path).is_asked())
        && matches!(node_at(trees, layer.saved.info().root, path).await, Ok(None));
    let excuse = if is_given_up { "; no job asks for this path" } else { "" };
    let lack = format!("a gap in snapshot {}: {why}{excuse}", layer.id().short());
    let remark = match filler {
        Some(filler) => Remark::new(
            RemarkKind::Older,
            path,
            filler.id(),
            format!("from snapshot {}; {lack}", filler.id().short()),
        ),
        None => Remark::new(RemarkKind::Missing, path, layer.id(), lack),
    };
    let newest = layers.iter().find(|newer| matches!(newer.view(path), View::Gap(_))).unwrap_or(&layer);
    Some(Remark {
        is_accepted: is_given_up || cause <= Cause::Absent && newest.accepts(path),
        is_unsettled: cause == Cause::Lost,
        ..remark
    })
}

/// The doubts about a snapshot that supplies something.
pub(super) fn of_used(stack: &[&Saved], layer: &Layer) -> Vec<Remark> {
    let saved = layer.saved;
    let info = saved.info();
    let mut remarks = Vec::new();
    let has_questions = saved.scope.questions.as_ref().is_some_and(|all| !all.is_empty());
    let has_listed_cause = info.stats.unreadable > 0 || info.stats.inconsistent > 0 || has_questions;
    if info.result() == BackupResult::Failed || info.result() == BackupResult::Incomplete && !has_listed_cause
    {
        let text = format!(
            "is marked {}; for the state before it, add --before {}",
            if info.is_unconfirmed() { "unconfirmed" } else { info.result().as_str() },
            layer.id().short()
        );
        remarks.extend(about(RemarkKind::Suspect, saved, &text));
        remarks.retain(|remark| !matches!(layer.view(&remark.path), View::Gap(_)));
    }
    if layer.role == Role::LastGood
        && let Some(head) = stack.iter().find(|one| one.series() == saved.series())
    {
        let listed = PathMap::of(&head.info().paths);
        let older =
            about(RemarkKind::Older, saved, "supplies it, because later runs have failed and lack it");
        remarks.extend(older.into_iter().filter(|remark| listed.holder(&remark.path).is_none()));
    }
    if let Some(fork) = fork(stack, saved) {
        let text = format!(
            "is of a clone or an old image of the machine; for the state before it, add --before {}",
            fork.snapshot.id.short()
        );
        remarks.extend(about(RemarkKind::Suspect, fork, &text).into_iter().map(Remark::unsettled));
    }
    if let Some(Suspect { first, before }) = suspect(stack, saved) {
        let size = |one: &Saved| Bytes(one.info().stats.total_bytes);
        let what = match before.filter(|_| !first.info().looks_encrypted()) {
            Some(before) => format!("has shrunk from {} to {}", size(before), size(first)),
            None => "looks encrypted by ransomware".into(),
        };
        let text = format!("{what}; for the state before it, add --before {}", first.snapshot.id.short());
        remarks.extend(about(RemarkKind::Suspect, first, &text).into_iter().map(Remark::unsettled));
    }
    remarks
}

/// What the unsettled question of a departure means for a restore. `all` are the snapshots of its machine.
pub(super) fn of_question(departure: &Saved, all: &[&Saved]) -> Vec<Remark> {
    let Some(question) = departure.lineage.question else { return Vec::new() };
    let id = departure.snapshot.id;
    let what = question.describe();
    let next = format!("to give the earlier files up: farshore schedule drop {}", id.short());
    let mut remarks = if question.is_damage() {
        let first = all.iter().find(|one| one.info().scan_start_ms == departure.info().scan_start_ms);
        let first = first.map_or(id, |one| one.snapshot.id).short();
        let text = format!(
            "snapshot {first} has found that {what}; for the state before it, add --before {first}; {next}"
        );
        let paths = departure.info().paths.iter().map(|path| summary_root(path).unwrap_or(path));
        Vec::from_iter(paths.map(|path| Remark::new(RemarkKind::Suspect, path, id, text.clone()).unsettled()))
    } else {
        let text = format!("from before {} found that {what}; {next}", source_of(departure.info()));
        let paths = departure.scope.evidence.withheld.iter();
        Vec::from_iter(paths.map(|path| Remark::new(RemarkKind::Older, path, id, text.clone())))
    };
    for remark in remarks.iter_mut().filter(|_| departure.lineage.answer.is_some()) {
        remark.is_accepted = true;
        remark.is_unsettled = false;
    }
    remarks
}

/// Names the last snapshots of series and dropped paths that supply nothing.
pub(super) fn of_unused(stack: &[&Saved], layers: &[&Layer], used: &[&Layer]) -> Vec<Remark> {
    let is_known = |layer: &&&Layer| {
        layer.gaps.0.values().any(|(cause, _)| *cause == Cause::Lost)
            || layer.sources.0.keys().all(|path| matches!(layer.view(path), View::Gap(_)))
    };
    let known = BTreeSet::from_iter(layers.iter().filter(is_known).chain(used).map(|layer| layer.id()));
    let last = by_series(stack).into_iter().flat_map(last_with_a_path);
    let last = last.filter(|(saved, _)| !saved.is_tracked() || !saved.lineage.is_compared);
    let remark = |(saved, path): (&Saved, &[u8])| {
        let source = saved.job().map_or("a manual backup".into(), |_| source_of(saved.info()));
        let text = format!("snapshot {} ({source}) is superseded by newer ones", saved.snapshot.id.short());
        Remark::new(RemarkKind::Unused, path, saved.snapshot.id, text)
    };
    last.filter(|(saved, _)| !known.contains(&saved.snapshot.id)).map(remark).collect()
}

/// The jobs that may have existed at a past time, and have only later snapshots.
pub(super) fn of_later(then: &[&Saved], now: &[&Saved]) -> Vec<Remark> {
    let record = then.iter().find_map(|one| one.record.as_ref());
    let mut remarks = Vec::new();
    for oldest in by_series(now).iter().filter_map(|series| series.last()) {
        let Some(job) = oldest.job() else { continue };
        let has_existed = record.is_none_or(|record| record.job(job).is_some());
        if has_existed && !then.iter().any(|one| one.job() == Some(job)) {
            let id = oldest.snapshot.id.short();
            let text = format!(
                "is the oldest of {}, which has none from before that time; to get it: farshore restore {id} --target DIRECTORY",
                source_of(oldest.info())
            );
            remarks.extend(about(RemarkKind::Missing, oldest, &text));
        }
    }
    remarks
}

/// A snapshot from before a time by its date, although the machine's clock had passed that time by then. Either
/// may have been wrong. A clock that later backups have never caught up with was ahead.
pub(super) fn of_clock(id: SnapshotId, newest_first: &[&Saved], before_ms: u64) -> Vec<Remark> {
    let dated = Vec::from_iter(newest_first.iter().filter(|one| one.scope.kind != SourceKind::Unknown));
    let Some(at) = dated.iter().position(|one| one.snapshot.id == id) else { return Vec::new() };
    let passed_ms = before_ms.max(dated[at].date_ms.saturating_add(COMMIT_DELAY_MS_MAX));
    let reached_ms = dated.iter().take(2).map(|one| one.info().time_ms).max().unwrap_or(0);
    if !dated[at..].iter().any(|one| (passed_ms..=reached_ms).contains(&one.info().time_ms)) {
        return Vec::new();
    }
    let text = format!(
        "may be from after that time, because a clock was wrong; for the state before it, use --before {}",
        id.short()
    );
    about(RemarkKind::Suspect, dated[at], &text)
}

/// Two installations with one name have run the same job, or the same file of jobs on the same paths.
pub(super) fn of_namesakes(all: &[&Saved]) -> Vec<Remark> {
    let heads = Vec::from_iter(
        by_series(all).into_iter().map(|series| series[0]).filter(|head| head.job().is_some()),
    );
    let remarks = |head: &&Saved| {
        let file = |one: &Saved| one.record.as_ref().map(|record| (record.user.clone(), record.file.clone()));
        let is_rival = |other: &&&Saved| {
            other.owner.is_some()
                && other.owner != head.owner
                && other.date_ms < head.date_ms
                && file(other) == file(head)
                && other
                    .info()
                    .paths
                    .iter()
                    .any(|path| head.info().paths.iter().any(|own| overlap(own, path)))
        };
        let older = heads.iter().find(is_rival)?;
        let text = format!(
            "is of another installation than snapshot {}; choose the newer with --host {}, or the older with --host {}",
            older.snapshot.id.short(),
            head.qualified_machine()?,
            older.qualified_machine()?
        );
        Some(about(RemarkKind::Suspect, head, &text))
    };
    heads.iter().filter_map(remarks).flatten().map(Remark::unsettled).collect()
}

impl SnapshotIndex {
    /// The jobs and their paths that have no snapshot, and the newer snapshots that cannot be opened.
    pub(super) fn of_absent(&self, all: &[&Saved]) -> Vec<Remark> {
        let mut remarks = Vec::new();
        if let Some((newest, record)) = all.iter().find_map(|one| Some((one, one.record.as_ref()?))) {
            let repository = newest.recorded_job().and_then(|job| job.repository.as_ref());
            for job in record.all.iter().filter(|job| job.repository.as_ref() == repository) {
                let is_own = machine_of(job.host().unwrap_or(&record.host)) == newest.machine;
                let last = all.iter().find(|one| one.job().is_some_and(|id| job.has_id(id)));
                let (paths, lack) = match last {
                    _ if !is_own => continue,
                    Some(last) => (job.paths_outside(last), "has not run since it got this path"),
                    None => (
                        vec![job.paths.first().map_or(b"/".into(), |path| path.as_bytes().into())],
                        "has no snapshot from this installation",
                    ),
                };
                let text = format!("job {} {lack}", job.name);
                remarks.extend(
                    paths
                        .iter()
                        .map(|path| Remark::new(RemarkKind::Missing, path, newest.snapshot.id, text.clone())),
                );
            }
        }
        let newer =
            self.unreadable.iter().filter(|bad| all.first().is_none_or(|one| one.date_ms < bad.committed_ms));
        remarks.extend(newer.map(|bad| {
            Remark::new(
                RemarkKind::Suspect,
                b"/",
                bad.id,
                format!("a newer snapshot cannot be opened: {}", bad.why),
            )
        }));
        remarks
    }
}
