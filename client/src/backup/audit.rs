//! Accounts for the files that a job had, and that its new snapshot lacks.
//!
//! Such a file was *deleted* only if this backup looked at its place, on the same file system, and would have
//! saved it. Its namesake on another file system is no new version of it. It was *given up* if the user has since changed the job's rule that leaves it out. Any other is
//! *withheld*: it becomes a gap, and the snapshot that has it stays. Each run repeats this for the snapshots that
//! the run before it still needed.

use super::Run;
use super::rules::Inherited;
use crate::error::Result;
use crate::files::source::join;
use crate::files::{FileKind, Stat};
use crate::format::scope::{Evidence, Rule, Scope};
use crate::format::tree::is_same_node;
use crate::format::{ChunkSource, Entry, Node, SnapshotInfo};
use crate::paths::{BoundedPaths, PathMap, ancestors, is_within, overlap};
use crate::pattern::PatternList;
use crate::snapshot_index::excludes_below;
use crate::walk::{differences, entry_at, measure};
use farshore_core::id::{ChunkId, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

/// Space in a scope for the withheld paths. Beyond it, directories stand for what is in them.
const WITHHELD_BYTES_MAX: usize = 8 << 10;

/// An earlier snapshot of the job.
#[derive(Clone)]
pub(super) struct Earlier {
    pub id: SnapshotId,
    pub info: SnapshotInfo,
    pub scope: Scope,
}

impl Earlier {
    /// The digest of the file systems at a path, in this snapshot or in one of its fillers.
    pub(crate) fn volumes_of(&self, filler: &(Vec<u8>, u64)) -> Option<u64> {
        let Scope { fillers, evidence, .. } = &self.scope;
        match fillers.iter().position(|own| own == filler) {
            Some(at) => *evidence.filler_volumes.get(at)?,
            None if filler.1 == self.info.time_ms => evidence.volumes_digest(&filler.0),
            // Several paths were merged, and no file system passes for theirs.
            None => Some(0),
        }
    }
}

/// A part of an earlier snapshot that the new one must account for.
pub(super) struct Claim<'a> {
    pub path: &'a [u8],
    /// The snapshot's own time.
    pub time_ms: u64,
    /// `None` if this key cannot read it.
    pub snapshot: Option<&'a Earlier>,
    /// Whether the previous snapshot has withheld this path.
    pub was_withheld: bool,
    /// Whether other file systems are known to be there now, although the snapshot cannot be read.
    pub is_on_other_volume: bool,
}

/// What the new snapshot does not account for.
#[derive(Default)]
pub(super) struct Outcome {
    pub withheld: Vec<(Vec<u8>, Rule)>,
    /// The own times of the snapshots that must stay, each with a path.
    pub needs: Vec<(Vec<u8>, u64)>,
}

/// The old and the new id of the file system at a path.
type VolumeChange = (u64, u64);

/// What was found in one earlier snapshot.
#[derive(Default)]
struct Findings {
    withheld: BTreeMap<(Rule, Option<VolumeChange>), BoundedPaths>,
    /// An entry has kept its inode and its ctime, so only the id of these file systems has changed.
    continued: BTreeSet<VolumeChange>,
}

pub(super) struct Audit<'a> {
    pub run: &'a Run<'a>,
    pub scope: &'a Scope,
    pub root: ChunkId,
    pub trees: Arc<dyn ChunkSource>,
    pub sources: PathMap,
    /// The paths that could not be read. They have fillers in any case.
    pub gaps: PathMap,
    /// The ids that stand for several file systems, so that one entry cannot vouch for all.
    pub merged_volumes: &'a BTreeSet<u64>,
    /// The patterns that the job itself has, and all with those of its exclude files.
    pub own_excludes: PatternList,
    pub excludes: PatternList,
}

impl Audit<'_> {
    pub async fn run(&self, claims: &[Claim<'_>]) -> Outcome {
        let mut outcome = Outcome::default();
        let mut found = Vec::new();
        for claim in claims {
            let compared = match claim.snapshot {
                Some(old) => self.compare(claim, old).await.ok(),
                None => None,
            };
            match compared {
                Some(all) => found.extend(all.into_iter().map(|(path, rule)| (path, rule, claim.time_ms))),
                None if self.is_beyond_doubt(claim).await => {}
                None if claim.is_on_other_volume => {
                    found.push((claim.path.into(), Rule::Volume, claim.time_ms))
                }
                None if claim.was_withheld => found.push((claim.path.into(), Rule::Unknown, claim.time_ms)),
                // The next run tries again.
                None => outcome.needs.push((claim.path.into(), claim.time_ms)),
            }
        }
        let mut all = BoundedPaths::default();
        found.iter().for_each(|(path, ..)| all.add(path.clone(), WITHHELD_BYTES_MAX));
        for gap in all.outermost() {
            let within = Vec::from_iter(found.iter().filter(|(path, ..)| is_within(path, &gap)));
            let times = BTreeSet::from_iter(within.iter().map(|(.., time_ms)| *time_ms));
            outcome.needs.extend(times.into_iter().map(|time_ms| (gap.clone(), time_ms)));
            outcome.withheld.extend(within.first().map(|(_, rule, _)| (gap, *rule)));
        }
        outcome
    }

    /// Whether a claim is settled although its tree cannot be read.
    async fn is_beyond_doubt(
        &self,
        Claim { path, was_withheld, is_on_other_volume, .. }: &Claim<'_>,
    ) -> bool {
        if self.is_excluded(&self.own_excludes, path) || self.gaps.holder(path).is_some() {
            return true;
        }
        let is_back = matches!(entry_at(&*self.trees, self.root, path).await, Ok(Some(_)));
        let may_omit = self.run.report.may_omit(path) || self.is_excluded(&self.excludes, path);
        *path != b"/" && !is_on_other_volume && !may_omit && (is_back || !was_withheld)
    }

    /// The withheld paths of one claim.
    async fn compare(&self, claim: &Claim<'_>, old: &Earlier) -> Result<Vec<(Vec<u8>, Rule)>> {
        let old_trees = &self.run.ctx.chunks;
        let old_excludes =
            old.scope.exclusions.as_ref().map(|all| PatternList::new(&all.patterns)).unwrap_or_default();
        let mut findings = Findings::default();
        let was = entry_at(&**old_trees, old.info.root, claim.path).await?;
        let now = entry_at(&*self.trees, self.root, claim.path).await?;
        let mut open = Vec::from_iter(was.map(|was| (claim.path.to_vec(), was, now)));
        while let Some((path, was, now)) = open.pop() {
            // A list can name what a pattern excludes. Then the pattern is no decision on it.
            let was_exempt = || self.scope.origin.is_listed && self.is_excluded(&old_excludes, &path);
            if self.gaps.holder(&path).is_some()
                || self.is_excluded(&self.own_excludes, &path) && !was_exempt()
            {
                continue;
            }
            let change = self.volume_change(old, &path).await;
            if now.as_ref().is_some_and(|now| is_same_inode(&was, now)) && !self.is_top(old, &path) {
                findings.continued.extend(change.filter(|(_, id)| !self.merged_volumes.contains(id)));
            }
            let rule = match self.fate(claim, old, &path, &was, now.as_ref()).await {
                Fate::Saved => continue,
                Fate::Open(was, now) => {
                    let inner = differences((old_trees, was), (&self.trees, now), change.is_some()).await?;
                    open.extend(inner.into_iter().map(|(was, now)| (join(&path, &was.name), was, now)));
                    continue;
                }
                Fate::Absent | Fate::Namesake(_) if change.is_none() => continue,
                Fate::Namesake(now)
                    if is_same_node((&**old_trees, &was.node), (&*self.trees, now)).await? =>
                {
                    continue;
                }
                Fate::Absent | Fate::Namesake(_) => Rule::Volume,
                Fate::LeftOut(rule) if self.scope.evidence.has_tightened(rule, &old.scope.evidence) => {
                    continue;
                }
                Fate::LeftOut(rule) => rule,
            };
            if measure(old_trees, &was.node, 1).await?.files > 0 {
                let key = (rule, if rule == Rule::Volume { change } else { None });
                findings.withheld.entry(key).or_default().add(path, WITHHELD_BYTES_MAX);
            }
        }
        let Findings { mut withheld, continued } = findings;
        withheld.retain(|(_, change), _| change.is_none_or(|change| !continued.contains(&change)));
        let paths =
            |((rule, _), all): (_, BoundedPaths)| all.outermost().into_iter().map(move |path| (path, rule));
        Ok(withheld.into_iter().flat_map(paths).collect())
    }

    /// What has become of an entry.
    async fn fate<'e>(
        &self,
        claim: &Claim<'_>,
        old: &Earlier,
        path: &[u8],
        was: &Entry,
        now: Option<&'e Entry>,
    ) -> Fate<'e> {
        let Some(source) = self.sources.holder(path) else {
            return self.fate_outside(old, path, was, now).await;
        };
        let rule = ancestors(path)
            .take_while(|dir| dir.len() >= source.len())
            .find_map(|dir| self.run.report.rule_at(dir));
        match (&was.node, now.map(|now| &now.node), rule) {
            // It may lead to another source, or have a marker that is saved.
            (Node::Dir { root }, Some(Node::Dir { root: new }), _) if root == new => Fate::Saved,
            (Node::Dir { root }, Some(Node::Dir { root: new }), _) => Fate::Open(*root, Some(*new)),
            (Node::Dir { .. }, Some(Node::Symlink { target }), _) if self.leaves_sources(path, target) => {
                Fate::LeftOut(Rule::Link)
            }
            (Node::Dir { .. }, Some(_), _) => Fate::Absent,
            (_, Some(now), _) => Fate::Namesake(now),
            (_, None, Some(rule)) => Fate::LeftOut(rule),
            _ if self.is_excluded(&self.own_excludes, path) => Fate::LeftOut(Rule::List),
            _ if self.is_excluded(&self.excludes, path) => Fate::LeftOut(Rule::ExcludeFile),
            _ if claim.was_withheld && self.would_ignore(source, path, was).await => {
                Fate::LeftOut(Rule::IgnoreFile)
            }
            // A file system that was mounted below it has its own id.
            (Node::Dir { root }, ..) if old.scope.evidence.has_volume_below(path) => Fate::Open(*root, None),
            _ => Fate::Absent,
        }
    }

    /// A list drops a path without the user's word. Retention keeps the paths that the user has dropped.
    async fn fate_outside(
        &self,
        old: &Earlier,
        path: &[u8],
        was: &Entry,
        now: Option<&Entry>,
    ) -> Fate<'static> {
        let is_listed = self.scope.origin.is_listed;
        match (&was.node, now.map(|now| &now.node)) {
            (Node::Dir { root }, Some(Node::Dir { root: new })) => return Fate::Open(*root, Some(*new)),
            _ if !is_listed => return Fate::Saved,
            _ => {}
        }
        match (self.run.ctx.source.stat(path).await, &was.node) {
            (Err(error), _) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Fate::Absent
            }
            (_, Node::Dir { root }) if !old.info.paths.iter().any(|source| is_within(path, source)) => {
                Fate::Open(*root, None)
            }
            _ => Fate::LeftOut(Rule::List),
        }
    }

    fn is_excluded(&self, patterns: &PatternList, path: &[u8]) -> bool {
        let source = self.sources.holder(path);
        source.is_some_and(|source| !self.sources.has_below(path) && excludes_below(patterns, source, path))
    }

    /// Whether the ignore files would leave out an entry that is not there.
    async fn would_ignore(&self, source: &[u8], path: &[u8], was: &Entry) -> bool {
        let rules = &self.run.options.rules;
        let mut inherited = Inherited::default();
        let above = Vec::from_iter(ancestors(path).skip(1).take_while(|dir| dir.len() >= source.len()));
        for dir in above.into_iter().rev() {
            inherited = rules.inherit(&*self.run.ctx.source, dir, &inherited).await.unwrap_or(inherited);
        }
        let kind = if was.node.kind() == FileKind::Dir { FileKind::Dir } else { FileKind::File { size: 0 } };
        rules.leave_out(path, &Stat { kind, meta: was.meta.clone() }, &inherited)
    }

    /// Whether the link at `path` leads out of what the job saves, by its text alone.
    fn leaves_sources(&self, path: &[u8], target: &[u8]) -> bool {
        let mut place = if target.starts_with(b"/") { b"/".to_vec() } else { join(path, b"..") };
        place = farshore_core::os::normalize(&join(&place, target.strip_prefix(b"/").unwrap_or(target)));
        self.sources.holder(&place).is_none() || self.is_excluded(&self.excludes, &place)
    }

    /// A recovery is the user's word that the new file systems continue the old ones.
    async fn volume_change(&self, old: &Earlier, path: &[u8]) -> Option<VolumeChange> {
        if old.scope.origin.recovered_ms != self.scope.origin.recovered_ms {
            return None;
        }
        let was = old.scope.evidence.volume_at(path)?;
        let now = match self.scope.evidence.volume_at(path) {
            Some(now) => now,
            None if old.info.paths.iter().any(|source| overlap(source, path)) => {
                self.run.ctx.source.volume_id(path).await?
            }
            None => return None,
        };
        (was != now).then_some((was, now))
    }

    /// The roots of unrelated file systems can have the same inode number and time.
    fn is_top(&self, old: &Earlier, path: &[u8]) -> bool {
        [&old.scope.evidence, &self.scope.evidence].iter().any(|of: &&Evidence| of.volumes.contains_key(path))
    }
}

enum Fate<'a> {
    /// The new snapshot has it, or need not have it.
    Saved,
    /// The new snapshot has this under its name.
    Namesake(&'a Node),
    /// That depends on the entries of this directory: its old tree, and its new one.
    Open(ChunkId, Option<ChunkId>),
    /// The backup would have saved it, and did not find it.
    Absent,
    LeftOut(Rule),
}

fn is_same_inode(was: &Entry, now: &Entry) -> bool {
    was.meta.ctime != Default::default() && (was.meta.ino, was.meta.ctime) == (now.meta.ino, now.meta.ctime)
}
