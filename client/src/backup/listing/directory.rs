//! Lists directories page by page, and applies the exclusion rules to their entries.

use super::{Outcomes, Position};
use crate::backup::rules::Rule;
use crate::backup::rules::{Inherited, Rules};
use crate::error::Error;
use crate::files::mounts::Unexamined;
use crate::files::source::join;
use crate::files::{FileKind, Listed, Listing, Meta, Source, Stat};
use crate::format::tree::name_is_sound;
use crate::pattern::{self, PatternList};
use farshore_core::limits::TREE_DEPTH_MAX;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A page ends once this many names were looked at.
const PAGE_NAMES: usize = 512;
/// Requested names that are looked at concurrently.
const WANTED_AT_ONCE: usize = 32;

/// Consecutive entries of one directory.
pub(crate) struct Page {
    pub found: Vec<Found>,
    pub is_last: bool,
}

/// An entry to save, or something to report.
pub(crate) enum Found {
    Entry {
        name: Vec<u8>,
        path: Vec<u8>,
        stat: Stat,
    },
    Unreadable(Vec<u8>, io::Error),
    /// A part of Farshore's own stores or state, which is left out.
    Own(Vec<u8>),
    /// A pattern leaves it out.
    Excluded(Vec<u8>),
    /// A rule other than a pattern leaves it out, or its contents.
    LeftOut(Vec<u8>, Rule),
    Notice(String),
}

/// What yields one page.
pub(super) enum Work {
    /// The root's own entry.
    Root(Wanted),
    /// The first page of a directory.
    Open(Dir, Wanted),
    /// A further page.
    Continue(Dir, Names),
}

impl Work {
    pub(crate) fn root(paths: &[Vec<u8>]) -> Self {
        Work::Root(Wanted::of(paths))
    }
}

pub(super) enum Outcome {
    /// The page, and the work for its subdirectories and its successor.
    Listed(Page, Vec<(Position, Work)>),
    Deferred(Box<Work>),
}

/// The requested paths as a tree. In an ancestor of a requested path, only the names that lead to
/// it are visited.
#[derive(Default)]
pub(super) struct Wanted {
    /// Back up everything below this path, subject to the exclusion rules.
    whole: bool,
    /// Children that are visited regardless of the rules.
    below: BTreeMap<Vec<u8>, Wanted>,
}

impl Wanted {
    fn of(paths: &[Vec<u8>]) -> Self {
        let mut root = Wanted::default();
        for path in paths {
            let mut at = &mut root;
            for part in path.split(|byte| *byte == b'/').filter(|part| !part.is_empty()) {
                at = at.below.entry(part.to_vec()).or_default();
            }
            at.whole = true;
        }
        root
    }
}

/// The names of a directory that are still to visit.
pub(super) struct Names {
    /// `None` in an ancestor of requested paths, where only the names that lead to them are visited.
    listing: Option<Box<dyn Listing>>,
    asked: BTreeMap<Vec<u8>, Wanted>,
}

pub(super) struct Dir {
    path: Vec<u8>,
    position: Position,
    /// The subdirectories and pages that have a position so far.
    numbered: u64,
    /// The ignore rules for its entries. Until it is opened, those of the enclosing directory.
    inherited: Inherited,
    /// The device of its file system.
    dev: u64,
    /// Depth of the nearest requested path. Patterns that match only there or above it exclude
    /// nothing.
    target_depth: usize,
}

impl Dir {
    /// The depth of its entries.
    fn depth(&self) -> usize {
        self.position.len()
    }

    fn next_position(&mut self) -> Position {
        self.numbered += 1;
        [&self.position[..], &[self.numbered]].concat()
    }
}

/// A page in the making.
#[derive(Default)]
struct Draft {
    found: Vec<Found>,
    following: Vec<(Position, Work)>,
}

impl Draft {
    fn unreadable(&mut self, path: &[u8], error: io::Error) {
        self.found.push(Found::Unreadable(path.to_vec(), error));
    }

    fn unusable_rules(&mut self, error: &Error) {
        let text =
            format!("ignoring an unusable marker or ignore file, so nothing is left out by it: {error}");
        self.found.push(Found::Notice(text));
    }

    fn finish(self, is_last: bool) -> Outcome {
        Outcome::Listed(Page { found: self.found, is_last }, self.following)
    }
}

/// Work whose directory was searched for marker files.
struct Prepared {
    work: Work,
    draft: Draft,
    marker: Option<Vec<u8>>,
}

impl Prepared {
    /// The directory that must be listed, if any.
    fn to_list(&self) -> Option<&Vec<u8>> {
        match &self.work {
            Work::Open(dir, wanted) if wanted.whole && self.marker.is_none() => Some(&dir.path),
            _ => None,
        }
    }
}

pub(super) struct Lister {
    source: Arc<dyn Source>,
    excludes: PatternList,
    rules: Rules,
}

impl Lister {
    pub fn new(source: Arc<dyn Source>, rules: Rules) -> Self {
        Lister { source, excludes: rules.excludes(), rules }
    }

    /// Does a batch of work. If `is_needed`, its first piece is not deferred.
    pub async fn list(&self, batch: Vec<(Position, Work)>, is_needed: bool) -> Outcomes {
        let (positions, work): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let prepared = join_all(work.into_iter().map(|work| self.prepare(work))).await;
        let paths = Vec::from_iter(prepared.iter().filter_map(Prepared::to_list).cloned());
        let mut listings =
            if paths.is_empty() { Vec::new() } else { self.source.list_ahead(&paths).await }.into_iter();
        let mut pages = Vec::new();
        for (at, prepared) in prepared.into_iter().enumerate() {
            let listing = prepared.to_list().and_then(|_| listings.next()?);
            pages.push(self.finish(prepared, listing, is_needed && at == 0));
        }
        positions.into_iter().zip(join_all(pages).await).collect()
    }

    async fn prepare(&self, work: Work) -> Prepared {
        let mut prepared = Prepared { work, draft: Draft::default(), marker: None };
        if let Some(path) = prepared.to_list().cloned() {
            match self.rules.find_marker(&*self.source, &path).await {
                Ok(marker) => prepared.marker = marker,
                Err(error) => prepared.draft.unusable_rules(&error),
            }
        }
        prepared
    }

    async fn finish(
        &self,
        prepared: Prepared,
        mut listing: Option<Box<dyn Listing>>,
        is_needed: bool,
    ) -> Outcome {
        let is_unlisted = prepared.to_list().is_some() && listing.is_none();
        let Prepared { work, mut draft, marker } = prepared;
        let (mut dir, Wanted { whole, below: mut asked }) = match work {
            work if is_unlisted && !is_needed => return Outcome::Deferred(Box::new(work)),
            Work::Root(wanted) => return self.root(wanted).await,
            Work::Continue(dir, names) => return self.page(dir, names, draft).await,
            Work::Open(dir, wanted) => (dir, wanted),
        };
        // Requested names are visited even if the directory cannot be listed.
        if is_unlisted {
            listing =
                self.source.list(&dir.path).await.map_err(|error| draft.unreadable(&dir.path, error)).ok();
        }
        if let Some(marker) = marker {
            draft.found.push(Found::LeftOut(dir.path.clone(), Rule::Marker));
            asked.entry(marker).or_default().whole = true;
        }
        if whole {
            match self.rules.inherit(&*self.source, &dir.path, &dir.inherited).await {
                Ok(inherited) => dir.inherited = inherited,
                Err(error) => {
                    dir.inherited.stop_git();
                    draft.unusable_rules(&error);
                }
            }
        }
        self.page(dir, Names { listing, asked }, draft).await
    }

    async fn root(&self, wanted: Wanted) -> Outcome {
        let mut draft = Draft::default();
        let path = b"/".to_vec();
        let stat = self.source.stat(&path).await.map_err(|error| draft.unreadable(&path, error));
        let meta = stat.map_or_else(|()| Meta::default(), |stat| stat.meta);
        let inherited = Inherited::default();
        let dev = meta.dev;
        let dir = Dir { path: path.clone(), position: vec![0], numbered: 0, inherited, dev, target_depth: 0 };
        draft.following.push((dir.position.clone(), Work::Open(dir, wanted)));
        draft.found.push(Found::Entry { name: Vec::new(), path, stat: Stat { kind: FileKind::Dir, meta } });
        draft.finish(true)
    }

    async fn page(&self, mut dir: Dir, mut names: Names, mut draft: Draft) -> Outcome {
        let mut count = 0;
        let in_target = names.listing.is_some();
        while count < PAGE_NAMES {
            let listed = self.next_names(&dir.path, &mut names, &mut draft).await;
            if listed.is_empty() {
                return draft.finish(true);
            }
            count += listed.len();
            draft.found.reserve_exact(listed.len());
            for listed in listed {
                let asked = names.asked.remove(&listed.name).unwrap_or_default();
                self.visit(&mut dir, listed, asked, in_target, &mut draft).await;
            }
        }
        draft.following.push((dir.next_position(), Work::Continue(dir, names)));
        draft.finish(false)
    }

    /// Empty at the end of the directory.
    async fn next_names(&self, dir: &[u8], names: &mut Names, draft: &mut Draft) -> Vec<Listed> {
        let Some(listing) = &mut names.listing else {
            let wanted = Vec::from_iter(names.asked.keys().take(WANTED_AT_ONCE).cloned());
            return join_all(wanted.into_iter().map(|name| self.look_at(dir, name))).await;
        };
        match listing.next().await {
            Ok(page) if !page.is_empty() => return page,
            Err(error) => draft.unreadable(dir, error),
            Ok(_) => {
                for name in std::mem::take(&mut names.asked).into_keys() {
                    let Listed { name, stat } = self.look_at(dir, name).await;
                    // Entries must be in name order, so it is too late to add this one.
                    let unlisted = || io::Error::other("its directory does not list it: name it alone");
                    draft.unreadable(&join(dir, &name), stat.err().unwrap_or_else(unlisted));
                }
            }
        }
        Vec::new()
    }

    async fn look_at(&self, dir: &[u8], name: Vec<u8>) -> Listed {
        Listed { stat: self.source.stat(&join(dir, &name)).await, name }
    }

    async fn visit(&self, dir: &mut Dir, listed: Listed, asked: Wanted, in_target: bool, draft: &mut Draft) {
        let Listed { name, mut stat } = listed;
        let Wanted { whole: is_target, below } = asked;
        let path = join(&dir.path, &name);
        let depth = dir.depth();
        // A requested path is never excluded. An excluded directory is still traversed if it leads
        // to one.
        let mut whole = is_target || (in_target && !is_excluded(&self.excludes, &path, dir.target_depth));
        if in_target && !whole && below.is_empty() {
            draft.found.push(Found::Excluded(path.clone()));
        }
        let mut is_skipped = false;
        let is_kernel = Unexamined::of(&stat).is_some_and(|mount| mount.is_kernel);
        if let Some(mount) = Unexamined::of(&stat)
            && (whole || !below.is_empty())
        {
            is_skipped = !is_target
                && (mount.is_kernel
                    || self.rules.one_file_system && mount.is_boundary
                    || self.rules.leave_out(&path, &mount.placeholder, &dir.inherited));
            stat = if is_skipped && below.is_empty() {
                Ok(mount.placeholder)
            } else {
                self.source.stat(&path).await
            };
        }
        if whole && !is_target && !is_skipped && self.source.is_own(&path, depth - dir.target_depth).await {
            draft.found.push(Found::Own(path.clone()));
            whole = false;
        }
        let attribute_error = self.source.take_attribute_error(&path);
        if !whole && below.is_empty() {
            return;
        }
        let stat = match stat {
            Ok(_) if !name_is_sound(&name) => Err(io::Error::other("its name cannot be stored")),
            // Readers refuse deeper trees.
            Ok(stat) if depth >= TREE_DEPTH_MAX && stat.kind == FileKind::Dir => {
                Err(io::Error::other("directories are nested too deeply"))
            }
            Ok(stat) if !below.is_empty() && stat.kind != FileKind::Dir => {
                let why = io::Error::other("a path to back up leads through it, but it is not a directory");
                if whole {
                    draft.unreadable(&path, why);
                    Ok(stat)
                } else {
                    Err(why)
                }
            }
            other => other,
        };
        let Ok(stat) = stat.map_err(|error| draft.unreadable(&path, error)) else { return };
        let left_out = whole && !is_target && self.rules.leave_out(&path, &stat, &dir.inherited);
        // A requested path may be on any file system, but its contents must stay on that one.
        let elsewhere = !is_target && self.rules.one_file_system && stat.meta.dev != dir.dev;
        let elsewhere =
            is_skipped || elsewhere && whole && !left_out && self.is_boundary(&path, &stat, draft).await;
        let is_dir = stat.kind == FileKind::Dir;
        if left_out || elsewhere {
            let rule = match left_out {
                _ if is_kernel => Rule::Kernel,
                true if self.rules.is_too_large(&stat) => Rule::Size,
                true => Rule::IgnoreFile(dir.inherited.ignore_file(&path, is_dir)),
                false => Rule::Boundary,
            };
            draft.found.push(Found::LeftOut(path.clone(), rule));
        }
        if (left_out && below.is_empty()) || ((left_out || elsewhere) && !is_dir) {
            return;
        }
        let whole = whole && !left_out && !elsewhere;
        // Ancestors of a requested path need only search permission, so their attribute errors are
        // ignored.
        if let Some(error) = attribute_error
            && whole
        {
            draft.unreadable(&path, error);
        }
        if is_dir {
            let position = dir.next_position();
            let dev = stat.meta.dev;
            let inherited = if is_target { dir.inherited.restart() } else { dir.inherited.clone() };
            let target_depth = if is_target { depth } else { dir.target_depth };
            let inner = Dir { path: path.clone(), position, numbered: 0, inherited, dev, target_depth };
            draft.following.push((inner.position.clone(), Work::Open(inner, Wanted { whole, below })));
        }
        draft.found.push(Found::Entry { name, path, stat });
    }

    /// Whether another file system begins at an entry whose device differs from its directory's. On
    /// an overlay, a file reports the device of its layer although nothing is mounted there.
    async fn is_boundary(&self, path: &[u8], stat: &Stat, draft: &mut Draft) -> bool {
        let is_dir = stat.kind == FileKind::Dir;
        let is_mounted = self.source.is_mount_point(path).await;
        if is_dir && !is_mounted {
            let path = String::from_utf8_lossy(path);
            let text = format!("{path} is saved empty: it is a subvolume, and --one-file-system was given");
            draft.found.push(Found::Notice(text));
        }
        is_dir || is_mounted
    }
}

fn is_excluded(excludes: &PatternList, path: &[u8], target_depth: usize) -> bool {
    !excludes.is_empty()
        && excludes.matches_below(&pattern::names(path).collect::<Vec<_>>(), target_depth + 1)
}
