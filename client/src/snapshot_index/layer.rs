//! What one snapshot knows of a path, by its description alone.

use super::{Saved, SnapshotIndex};
use crate::format::path_list::summary_root;
use crate::format::scope::SourceKind;
use crate::format::snapshot::ACCEPTED_TAG;
use crate::paths::{PathMap, ancestors};
use crate::pattern::{Pattern, PatternList, names};
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use std::collections::BTreeMap;
use std::sync::OnceLock;

const EMPTY_SOURCE: &str = "it gave no data, and the run failed";

/// The paths of each snapshot that the stores cannot supply.
pub(crate) type Lost = BTreeMap<SnapshotId, Vec<Vec<u8>>>;

/// What a snapshot is to its machine today.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The newest of a job that still exists.
    Job,
    /// The newest manual backup of its paths.
    Manual,
    /// The newest of a job that was removed, or the last with a path that its job has dropped.
    Retired,
    /// The last good run of a list, whose later runs have failed and may lack some of its paths.
    LastGood,
    /// Any other. It supplies only what one of those asks for.
    Earlier,
    /// It stands for the departures that supply files.
    Departed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    /// It looked there, so what it lacks did not exist.
    Seen,
    /// It should have looked there, and could not.
    Gap(Cause),
    Excluded,
    /// It has only what leads to its sources.
    Above,
    Outside,
}

impl View {
    pub(crate) fn is_asked(self) -> bool {
        matches!(self, View::Seen | View::Gap(_))
    }
}

/// The cause of a gap. Of nested ones, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// What the snapshot does have there is right.
    Unread,
    /// A disk was away. What the snapshot has there counts only where the disk had nothing.
    Absent,
    /// A recovered machine had not got its files back, so nothing there counts.
    Unrestored,
    /// The stores cannot supply it.
    Lost,
}

pub(super) struct Layer<'a> {
    pub saved: &'a Saved,
    /// The newest has 0.
    pub age: usize,
    pub role: Role,
    pub sources: PathMap,
    /// The directory of a list of paths that was too long to record.
    summary: Option<&'a [u8]>,
    pub patterns: Vec<Pattern>,
    compiled: OnceLock<[PatternList; 2]>,
    pub left_out: PathMap,
    /// The directories in which it has left out more than it lists. What it lacks there may exist.
    pub unlisted: PathMap,
    /// The gaps that its rules have caused.
    withheld: PathMap,
    pub gaps: PathMap<(Cause, &'a str)>,
    /// The gaps and left-out paths that are such only if the snapshot has no data there.
    pub presumed: Vec<Vec<u8>>,
}

/// Whether a backup of `source` with these patterns never reaches `path`.
pub(crate) fn excludes_below(patterns: &PatternList, source: &[u8], path: &[u8]) -> bool {
    if patterns.is_empty() {
        return false;
    }
    let parts = Vec::from_iter(names(path));
    let depth = names(source).count() + 1;
    let first = if patterns.has_negation() { depth } else { depth.max(parts.len()) };
    (first..=parts.len()).any(|len| patterns.matches_below(&parts[..len], depth))
}

impl<'a> Layer<'a> {
    pub fn new(saved: &'a Saved, age: usize, role: Role, lost: &Lost) -> Self {
        let info = saved.info();
        let of_job = || Some(saved.recorded_job()?.excludes());
        let mut layer = Layer {
            saved,
            age,
            role,
            sources: PathMap::of(info.paths.iter().filter(|path| summary_root(path).is_none())),
            summary: info.paths.iter().find_map(|path| summary_root(path)),
            patterns: saved.scope.patterns().map(<[Pattern]>::to_vec).or_else(of_job).unwrap_or_default(),
            compiled: OnceLock::new(),
            left_out: PathMap::of(saved.scope.exclusions.iter().flat_map(|all| &all.paths)),
            unlisted: match (saved.scope.kind, &saved.scope.exclusions) {
                // Level 13 recorded no exclusions if there were too many.
                (SourceKind::Files, None) => PathMap::of(&info.paths),
                _ => PathMap::of(&saved.scope.evidence.unlisted),
            },
            withheld: PathMap::of(&saved.scope.evidence.withheld),
            gaps: gaps(saved, lost),
            presumed: Vec::new(),
        };
        if info.result() == BackupResult::Failed && saved.scope.empty_sources.is_none() {
            info.paths.iter().for_each(|path| layer.presume(path, Some(EMPTY_SOURCE)));
        }
        layer
    }

    /// Takes what it lacks under an open question for gaps. In a stack, the question's departure supplies that.
    pub fn with_questions(mut self) -> Self {
        for asked in self.saved.scope.questions.iter().flatten() {
            for path in &asked.lacking {
                self.gaps.0.entry(path.clone()).or_insert((Cause::Unread, asked.question.describe()));
                self.withheld.0.insert(path.clone(), ());
            }
        }
        self
    }

    pub fn id(&self) -> SnapshotId {
        self.saved.snapshot.id
    }

    /// Takes a path for a gap with this reason, or else for excluded, until [`Self::refute`].
    pub(crate) fn presume(&mut self, path: &[u8], gap: Option<&'a str>) {
        if self.view(path) == View::Seen {
            self.presumed.push(path.into());
            match gap {
                Some(why) => _ = self.gaps.0.insert(path.into(), (Cause::Absent, why)),
                None => _ = self.left_out.0.insert(path.into(), ()),
            }
        }
    }

    pub(crate) fn refute(&mut self, path: &[u8]) {
        self.gaps.0.remove(path);
        self.left_out.0.remove(path);
    }

    /// Its excludes, and the accepted paths.
    fn compiled(&self) -> &[PatternList; 2] {
        self.compiled.get_or_init(|| [&self.patterns, &self.saved.scope.accepted].map(PatternList::new))
    }

    pub(crate) fn view(&self, path: &[u8]) -> View {
        let Some(source) = self.sources.holder(path) else {
            return match self.cause(path) {
                _ if self.leads_below(path) => View::Above,
                // A directory in which the wildcards of a list could not be expanded.
                Some(Cause::Unread) if self.saved.scope.origin.is_listed => View::Gap(Cause::Unread),
                _ => View::Outside,
            };
        };
        // A source is saved whatever the rules say of the directories above it.
        let is_left_out = self.left_out.holder(path).is_some_and(|dir| dir.len() >= source.len());
        if (is_left_out || self.excludes_by_pattern(path)) && self.withheld.holder(path).is_none() {
            return View::Excluded;
        }
        self.cause(path).map_or(View::Seen, View::Gap)
    }

    pub(crate) fn excludes_by_pattern(&self, path: &[u8]) -> bool {
        self.sources.holder(path).is_some_and(|source| excludes_below(&self.compiled()[0], source, path))
    }

    pub(crate) fn cause(&self, path: &[u8]) -> Option<Cause> {
        self.gaps.holder(path)?;
        ancestors(path).filter_map(|dir| Some(self.gaps.0.get(dir)?.0)).max()
    }

    /// Whether its tree must not be used at this path.
    pub(crate) fn is_void(&self, path: &[u8]) -> bool {
        self.cause(path) >= Some(Cause::Unrestored)
    }

    /// Whether it may have a source below this path.
    pub(crate) fn leads_below(&self, path: &[u8]) -> bool {
        self.sources.has_below(path) || self.summary.is_some_and(|dir| crate::paths::overlap(dir, path))
    }

    pub(crate) fn may_exclude_below(&self, dir: &[u8]) -> bool {
        self.left_out.has_below(dir) || self.unlisted.overlaps(dir) || self.may_match_below(dir)
    }

    pub(crate) fn may_match_below(&self, dir: &[u8]) -> bool {
        self.compiled()[0].may_match_within(&Vec::from_iter(names(dir)))
    }

    pub(crate) fn has_same_rules_below(&self, other: &Layer, dir: &[u8]) -> bool {
        self.patterns == other.patterns
            && self.sources.holder(dir) == other.sources.holder(dir)
            && self.sources.below(dir).eq(other.sources.below(dir))
            && self.left_out.below(dir).eq(other.left_out.below(dir))
            && self.unlisted.overlaps(dir) == other.unlisted.overlaps(dir)
    }

    /// Its gaps with their causes and reasons. One above its sources stands for those.
    pub(crate) fn listed_gaps(&self) -> impl Iterator<Item = (&[u8], Cause, &str)> {
        self.gaps.0.iter().flat_map(|(path, (cause, why))| {
            let is_above = self.view(path) == View::Above && self.summary.is_none();
            let paths = if is_above { self.sources.below(path).collect() } else { vec![&path[..]] };
            paths.into_iter().map(move |path| (path, *cause, *why))
        })
    }

    /// Whether the user allows this path to be unreadable or changing.
    pub(crate) fn accepts(&self, path: &[u8]) -> bool {
        let accepts_all = || self.saved.info().tags.iter().any(|tag| tag == ACCEPTED_TAG);
        let accepted = &self.compiled()[1];
        if accepted.is_empty() { accepts_all() } else { accepted.matches(&Vec::from_iter(names(path))) }
    }
}

impl SnapshotIndex {
    /// Tells the paths that a snapshot may lack although they existed: its backup left them out, or could not look.
    pub(crate) fn unseen_by(&self, id: SnapshotId) -> impl Fn(&[u8]) -> bool + Sync {
        let layer = self.get(id).map(|saved| Layer::new(saved, 0, Role::Earlier, &Lost::new()));
        let layer = layer.map(Layer::with_questions);
        move |path| {
            layer
                .as_ref()
                .is_some_and(|layer| layer.view(path) != View::Seen || layer.unlisted.holder(path).is_some())
        }
    }
}

fn gaps<'a>(saved: &'a Saved, lost: &Lost) -> PathMap<(Cause, &'a str)> {
    let info = saved.info();
    let scope = &saved.scope;
    let mut gaps = BTreeMap::new();
    let mut add = |paths: &mut dyn Iterator<Item = &Vec<u8>>, cause, why| {
        gaps.extend(paths.map(|path| (path.clone(), (cause, why))));
    };
    if info.has_unlisted_gaps() {
        add(&mut info.paths.iter(), Cause::Unread, "too many paths in it were unreadable to list them");
    }
    // A stream that gave nothing leaves a file without data, which may be compressed.
    let is_stream = scope.kind == SourceKind::Dump || saved.is_dump() && info.stats.total_bytes == 0;
    let cause = if is_stream { Cause::Absent } else { Cause::Unread };
    info.unreadable.iter().for_each(|gap| add(&mut [&gap.path].into_iter(), cause, &gap.why));
    if info.result() == BackupResult::Failed {
        let was_read = |path: &&Vec<u8>| info.unreadable.iter().all(|gap| gap.path != **path);
        add(&mut scope.empty_sources.iter().flatten().filter(was_read), Cause::Absent, EMPTY_SOURCE);
    }
    let mut gone = scope.mounts.iter().filter(|mount| mount.is_gone).map(|mount| &mount.path);
    add(&mut gone, Cause::Absent, "nothing was mounted there");
    add(
        &mut scope.origin.unrestored.iter(),
        Cause::Unrestored,
        "it was saved after a recovery, before its files were back",
    );
    add(
        &mut lost.get(&saved.snapshot.id).into_iter().flatten(),
        Cause::Lost,
        "the stores cannot supply it now",
    );
    PathMap(gaps)
}

/// Whether a backup began before an earlier one had ended.
pub(super) fn overlaps_in_time(later: &Layer, layer: &Layer) -> bool {
    let are_live = [later, layer].iter().all(|one| one.saved.scope.kind == SourceKind::Files);
    are_live && later.saved.began_ms() < layer.saved.ended_ms() && !later.saved.is_rewrite_of(layer.saved)
}
