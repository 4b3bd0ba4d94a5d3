//! Finds the files of an earlier tree that the new one lacks, and says what has become of each.

use super::predecessors::Predecessor;
use crate::backup::rules::Rules;
use crate::backup::{JobRun, Run};
use crate::error::Result;
use crate::files::source::join;
use crate::format::scope::{Asked, Scope};
use crate::format::{ChunkSource, Entry, Node, SnapshotInfo};
use crate::paths::{BoundedPaths, PathMap, ancestors};
use crate::pattern::{PatternList, names};
use crate::snapshot_index::excludes_below;
use crate::walk::{Amount, Contents, Subtree, differences, entry_at, measure};
use farshore_core::id::{ChunkId, sum_parts};
use farshore_core::limits::SYMLINKS_MAX;
use farshore_core::retention::Question;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::mem::discriminant;
use std::sync::Arc;

/// What has become of a file. A wrong guess changes only whether the user is asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// Nothing shows that it still exists.
    Left,
    /// The new tree has it under another name.
    Renamed,
    /// The job's own patterns or paths leave it out.
    Excluded,
    /// It may still exist, but is not saved.
    Unsaved,
    /// The same, in a place that the user allows to be unreadable.
    Accepted,
    /// Its mount or its source is missing or empty.
    Missing,
    /// Its name is still saved, but it has shrunk to less than half, may be encrypted, or may be a namesake.
    Overwritten,
}

/// Some entries of an earlier tree.
#[derive(Default)]
pub(super) struct Files {
    /// The checksums of their paths, and of the directories above them.
    paths: BTreeSet<[u8; 8]>,
    pub amount: Amount,
    /// Those that were neither renamed nor overwritten.
    pub departed: Amount,
    /// The outermost paths of the files that were not renamed, each with its bytes and with the cause, if any.
    pub tops: BTreeMap<Vec<u8>, (u64, String)>,
}

impl Files {
    /// Whether a path is one of them, or leads to one.
    pub fn has(&self, path: &[u8]) -> bool {
        self.paths.contains(&sum_parts(&[path]))
    }

    /// Their paths in so many bytes. Beyond that, directories stand for what is in them.
    pub fn outermost(&self, bytes_max: usize) -> Vec<Vec<u8>> {
        let mut paths = BoundedPaths::default();
        self.tops.keys().for_each(|path| paths.add(path.clone(), bytes_max));
        paths.outermost()
    }
}

/// The entries that the new tree lacks, by their fate.
#[derive(Default)]
pub(super) struct Found(BTreeMap<Fate, Files>);

impl Found {
    fn add(&mut self, path: &[u8], node: &Node, (fate, top, why): Verdict<'_>) {
        let files = self.0.entry(fate).or_default();
        ancestors(path).all(|dir| files.paths.insert(sum_parts(&[dir])));
        let amount = Amount::of(node);
        files.amount += amount;
        if amount.files > 0 && fate != Fate::Renamed {
            files.departed += if fate == Fate::Overwritten { Amount::default() } else { amount };
            let (bytes, _) = files.tops.entry(top.into()).or_insert_with(|| (0, why.into()));
            *bytes = bytes.saturating_add(amount.bytes);
        }
    }

    pub fn amount(&self, fate: Fate) -> Amount {
        self.0.get(&fate).map_or_else(Amount::default, |files| files.amount)
    }

    pub fn take(&mut self, fates: &[Fate]) -> Files {
        let mut all = Files::default();
        for mut files in fates.iter().filter_map(|fate| self.0.remove(fate)) {
            all.paths.append(&mut files.paths);
            all.tops.append(&mut files.tops);
            all.amount += files.amount;
            all.departed += files.departed;
        }
        all
    }
}

/// A fate, the outermost path that it concerns, and its cause in words.
type Verdict<'a> = (Fate, &'a [u8], Cow<'a, str>);

/// How two trees differ.
#[derive(Default)]
struct Changes {
    /// The outermost entries that have left, each with whether a symbolic link has taken its place.
    gone: Vec<(Vec<u8>, Entry, bool)>,
    /// The outermost entries that are new or have changed.
    arrived: Vec<Entry>,
}

/// Which overwritten files count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overwritten {
    None,
    Shrunk,
    All,
}

/// The new tree, and what its backup knows of the paths that it lacks.
pub(super) struct Comparison<'a> {
    run: &'a Run<'a>,
    root: ChunkId,
    trees: Arc<dyn ChunkSource>,
    scope: &'a Scope,
    sources: PathMap,
    /// The paths that could not be read, with the errors.
    pub gaps: PathMap<&'a str>,
    /// The patterns that the job itself has, and all with those of its exclude files.
    own_excludes: PatternList,
    excludes: PatternList,
    accepted: PatternList,
}

impl<'a> Comparison<'a> {
    pub fn new(
        run: &'a Run<'a>,
        info: &'a SnapshotInfo,
        scope: &'a Scope,
        job_run: &JobRun,
        trees: Arc<dyn ChunkSource>,
    ) -> Self {
        let own = job_run.own_excludes.clone().map(|exclude| Rules { exclude, ..Rules::default() });
        Comparison {
            run,
            root: info.root,
            trees,
            scope,
            sources: PathMap::of(run.targets),
            gaps: PathMap(info.unreadable.iter().map(|gap| (gap.path.clone(), &*gap.why)).collect()),
            own_excludes: own.as_ref().unwrap_or(&run.options.rules).excludes(),
            excludes: run.options.rules.excludes(),
            accepted: PatternList::new(&scope.accepted),
        }
    }

    /// What has left an earlier snapshot. With `is_all`, every file that differs counts as overwritten.
    pub async fn with_snapshot(&self, old: &Predecessor, is_all: bool) -> Result<Found> {
        let overwritten = if is_all { Overwritten::All } else { Overwritten::Shrunk };
        let mut found = Found::default();
        let Changes { gone, arrived } =
            self.changes(old.info.root, &old.tops, overwritten, &mut found).await?;
        if gone.is_empty() {
            return Ok(found);
        }
        let mut renamed = Contents::default();
        for entry in arrived {
            renamed.add(&self.trees, entry).await?;
        }
        let missing = self.missing(old).await?;
        for (top, entry, is_link) in gone {
            let mut entries = Subtree::new(&self.run.ctx.chunks, &top, entry);
            while let Some((path, entry)) = entries.next().await? {
                let verdict = match (self.fate(&path, &top, is_link).await?, missing.holder(&path)) {
                    _ if renamed.has_file(&entry) => (Fate::Renamed, &top[..], "".into()),
                    ((Fate::Left | Fate::Unsaved, ..), _) if old.withheld.holder(&path).is_some() => {
                        (self.unsaved_or_accepted(&path), &top[..], "it is still left out".into())
                    }
                    ((Fate::Left, ..), Some(point)) => (Fate::Missing, point, missing.0[point].into()),
                    (verdict, _) => verdict,
                };
                found.add(&path, &entry.node, verdict);
            }
        }
        Ok(found)
    }

    /// The files of a question that have not returned.
    pub async fn with_question(&self, asked: &Asked) -> Result<Found> {
        let overwritten = match asked.question {
            Question::Unsaved | Question::Missing => Overwritten::None,
            Question::Collapsed => Overwritten::Shrunk,
            Question::Encrypted => Overwritten::All,
        };
        let mut found = Found::default();
        for (top, entry, is_link) in
            self.changes(asked.root, &[b"/".into()], overwritten, &mut found).await?.gone
        {
            let mut entries = Subtree::new(&self.run.ctx.chunks, &top, entry);
            while let Some((path, entry)) = entries.next().await? {
                found.add(&path, &entry.node, self.fate(&path, &top, is_link).await?);
            }
        }
        Ok(found)
    }

    /// Compares these parts of the tree at `old`. Overwritten files go to `found` at once.
    async fn changes(
        &self,
        old: ChunkId,
        tops: &[Vec<u8>],
        overwritten: Overwritten,
        found: &mut Found,
    ) -> Result<Changes> {
        let old_trees = &self.run.ctx.chunks;
        let mut changes = Changes::default();
        let mut open = Vec::new();
        for top in tops {
            let was = entry_at(&**old_trees, old, top).await?;
            open.push((top.clone(), was, entry_at(&*self.trees, self.root, top).await?));
        }
        while let Some((path, was, now)) = open.pop() {
            match (was.as_ref().map(|was| &was.node), now.as_ref().map(|now| &now.node)) {
                (Some(Node::Dir { root: old }), Some(Node::Dir { root: new })) => {
                    for (was, now) in differences((old_trees, *old), (&self.trees, *new)).await? {
                        let name = was.as_ref().or(now.as_ref()).map_or(&[][..], |entry| &entry.name);
                        open.push((join(&path, name), was, now));
                    }
                    continue;
                }
                (Some(old @ Node::File { size: before, .. }), Some(new @ Node::File { size, .. })) => {
                    let counts = match overwritten {
                        Overwritten::None => false,
                        Overwritten::Shrunk => *size < before / 2,
                        Overwritten::All => old.unbundled() != new.unbundled(),
                    };
                    if counts {
                        found.add(&path, old, (Fate::Overwritten, &path, "".into()));
                    }
                }
                (Some(old), Some(new)) if discriminant(old) == discriminant(new) => {}
                (_, new) => {
                    let is_link = matches!(new, Some(Node::Symlink { .. }));
                    changes.gone.extend(was.map(|was| (path, was, is_link)));
                }
            }
            changes.arrived.extend(now);
        }
        Ok(changes)
    }

    /// The mounts of an earlier snapshot and the sources that are missing or empty now, each with that in words.
    async fn missing(&self, old: &Predecessor) -> Result<PathMap<&'static str>> {
        let mut missing = PathMap::default();
        let mounts = old.mounts.iter().map(|path| (path, true));
        for (path, is_mount) in self.run.watched_sources().iter().map(|path| (path, false)).chain(mounts) {
            let is_empty = match entry_at(&*self.trees, self.root, path).await? {
                Some(entry) => measure(&self.trees, entry, 1).await?.files == 0,
                None => true,
            };
            if is_empty && !self.scope.origin.may_be_empty {
                missing.0.insert(
                    path.clone(),
                    if is_mount { "its mount is missing or empty" } else { "it is empty" },
                );
            } else if !is_empty && is_mount && self.scope.mounts.iter().all(|mount| mount.path != *path) {
                missing.0.insert(path.clone(), "nothing is mounted there");
            }
        }
        Ok(missing)
    }

    /// The fate of a path that the new tree lacks, as it does all below `top`.
    async fn fate<'p>(&'p self, path: &'p [u8], top: &'p [u8], is_link: bool) -> Result<Verdict<'p>> {
        let source = self.sources.holder(path);
        let is_excluded = |patterns| source.is_some_and(|source| excludes_below(patterns, source, path));
        if source.is_none() && !self.scope.origin.is_listed || is_excluded(&self.own_excludes) {
            return Ok((Fate::Excluded, top, "".into()));
        }
        if let Some(gap) = self.gaps.holder(path) {
            return Ok((self.unsaved_or_accepted(path), gap, self.gaps.0[gap].into()));
        }
        let dirs = ancestors(path).take_while(|dir| source.is_some_and(|source| dir.len() >= source.len()));
        let why = match dirs.into_iter().find_map(|dir| self.run.report.rule_at(dir)) {
            _ if is_link && !self.leads_into_tree(path).await? => {
                "a link to a place that is not saved has replaced it".into()
            }
            _ if is_link => return Ok((Fate::Left, top, "".into())),
            Some(rule) => rule.describe(),
            None if source.is_none() => "it has left the list of paths".into(),
            None if is_excluded(&self.excludes) => "an exclude file now leaves it out".into(),
            // It may be back already, as a lock file often is.
            None => return Ok((Fate::Left, top, "".into())),
        };
        let files = &self.run.ctx.source;
        let error =
            if is_link { files.open_following(path, 0).await.err() } else { files.stat(path).await.err() };
        let is_gone =
            error.is_some_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory));
        Ok(if is_gone { (Fate::Left, top, "".into()) } else { (self.unsaved_or_accepted(path), top, why) })
    }

    fn unsaved_or_accepted(&self, path: &[u8]) -> Fate {
        if self.accepted.matches(&Vec::from_iter(names(path))) { Fate::Accepted } else { Fate::Unsaved }
    }

    /// Whether the new tree has an entry at the end of the links in this path.
    async fn leads_into_tree(&self, path: &[u8]) -> Result<bool> {
        let mut left = Vec::from_iter(names(path).map(<[u8]>::to_vec));
        left.reverse();
        let mut at = b"/".to_vec();
        let mut links = 0..SYMLINKS_MAX;
        while let Some(name) = left.pop() {
            let next = farshore_core::os::normalize(&join(&at, &name));
            match entry_at(&*self.trees, self.root, &next).await?.map(|entry| entry.node) {
                Some(Node::Symlink { target }) if links.next().is_some() => {
                    at = if target.starts_with(b"/") { b"/".into() } else { at };
                    left.extend(target.rsplit(|byte| *byte == b'/').map(<[u8]>::to_vec));
                }
                Some(_) => at = next,
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}
