//! Walks the source depth first and in name order, alongside the parent snapshot's tree. It detects
//! unchanged files from their metadata and reads no contents. One page of each open directory is
//! held in memory.

use super::parent::{ParentSnapshot, Trust, is_same};
use super::report::Report;
use super::rules::{Inherited, Rules};
use crate::error::{Error, Result};
use crate::files::own::Sightings;
use crate::files::source::join;
use crate::files::{FileKind, Listed, Listing, Meta, Source, Stat};
use crate::format::tree::name_is_sound;
use crate::format::{ChunkSource, DirIter, Entry, Node};
use crate::pattern::{self, PatternList};
use crate::progress::Event;
use farshore_core::id::ChunkId;
use farshore_core::limits::TREE_DEPTH_MAX;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::io;
use std::sync::Arc;
use std::vec::IntoIter;
use tokio::sync::mpsc::Sender;

/// A file as the scan found it, with all that is needed to read it.
#[derive(Clone, Debug)]
pub struct Reread {
    /// Last component of its path.
    pub name: Vec<u8>,
    /// Its metadata at the time of the scan.
    pub stat: Stat,
    /// The entry of the same name in the parent snapshot, if any.
    pub was: Option<Entry>,
}

/// The output of the scan, in tree order.
#[derive(Debug)]
pub enum Step {
    /// A directory begins.
    Enter {
        /// The directory's name, empty for the root.
        name: Vec<u8>,
        /// The directory's attributes.
        meta: Meta,
        /// Its attributes and top tree node in the parent snapshot.
        was: Option<Box<(Meta, ChunkId)>>,
    },
    /// The current directory ends.
    Leave,
    /// A symbolic link, pipe, socket or device.
    Other(Entry),
    /// A file whose metadata is unchanged since the parent snapshot.
    Same {
        /// Absolute path.
        path: Vec<u8>,
        /// The parent's contents with the current attributes.
        entry: Entry,
        /// Used to read the file if one of its chunks no longer exists.
        reread: Box<Reread>,
    },
    /// An unchanged file whose chunks all exist.
    Kept {
        /// Absolute path.
        path: Vec<u8>,
        /// Its finished entry.
        entry: Entry,
    },
    /// A file to read.
    Read {
        /// Absolute path.
        path: Vec<u8>,
        /// The file as the scan found it.
        reread: Box<Reread>,
    },
}

/// The requested paths as a tree. In an ancestor of a requested path, only the names that lead to
/// it are visited.
#[derive(Default)]
struct Wanted {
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

/// A cursor over the parent snapshot's version of the directory being walked.
struct ParentCursor {
    entries: DirIter,
    ahead: Option<Entry>,
}

impl ParentCursor {
    /// Finds the parent's entry of this name. Names must be passed in ascending order.
    async fn find(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        loop {
            match &self.ahead {
                Some(entry) if entry.name.as_slice() > name => return Ok(None),
                Some(entry) if entry.name == name => return Ok(self.ahead.take()),
                _ => self.ahead = self.entries.next().await?,
            }
            if self.ahead.is_none() {
                return Ok(None);
            }
        }
    }
}

enum Names {
    /// In an ancestor of requested paths: only the names that lead to them.
    Wanted(btree_map::IntoIter<Vec<u8>, Wanted>),
    /// Inside a requested path: the listing, its current page, and the explicitly requested names.
    Listing(Box<dyn Listing>, IntoIter<Listed>, BTreeMap<Vec<u8>, Wanted>),
}

struct OpenDir {
    path: Vec<u8>,
    names: Names,
    parent: Option<ParentCursor>,
    /// The ignore rules for this directory's entries.
    inherited: Inherited,
    /// The device of this directory's file system.
    dev: u64,
    /// Depth of the nearest requested path. Patterns that match only there or above it exclude
    /// nothing.
    target_depth: usize,
}

/// A directory about to be entered.
struct PendingDir {
    name: Vec<u8>,
    path: Vec<u8>,
    meta: Meta,
    /// The same directory in the parent snapshot. The root has no entry, and so no attributes.
    was: Option<(Option<Meta>, ChunkId)>,
    wanted: Wanted,
    /// The ignore rules of the enclosing directory.
    outer: Inherited,
    target_depth: usize,
}

/// The scan stage.
pub struct Scan<'a> {
    /// The file tree to walk.
    pub source: &'a dyn Source,
    /// Reads the parent snapshot's tree.
    pub chunks: Arc<dyn ChunkSource>,
    /// The parent snapshot, if any.
    pub base: Option<&'a ParentSnapshot>,
    /// Which metadata must match for a file to count as unchanged.
    pub trust: Trust,
    /// The exclusion rules.
    pub rules: &'a Rules,
    /// The files are disk images, whose timestamps do not show whether they changed.
    pub image: bool,
    /// The backup's statistics and problems.
    pub report: &'a Report,
    /// Receives the steps.
    pub out: Sender<Step>,
}

impl Scan<'_> {
    /// Walks the given absolute paths. Fails only if `stat` fails for all of them.
    pub async fn run(self, paths: &[Vec<u8>]) -> Result<()> {
        self.require_any(paths).await?;
        let (excludes, mut own) = (self.rules.excludes(), Sightings::default());
        let mut open: Vec<OpenDir> = Vec::new();
        self.enter_root(Wanted::of(paths), &mut open).await;
        while let Some(top) = open.last_mut() {
            match self.next_name(top).await {
                Some((listed, asked)) => self.visit(listed, asked, &excludes, &mut own, &mut open).await,
                None => {
                    open.pop();
                    self.send(Step::Leave).await;
                }
            }
        }
        if let Some(own) = own.describe() {
            self.report.event(Event::Notice { text: &format!("leaving out {own}") });
        }
        self.report.event(Event::ScanDone);
        Ok(())
    }

    /// Fails if none of the paths exists.
    async fn require_any(&self, paths: &[Vec<u8>]) -> Result<()> {
        let mut outcome = Ok(());
        for path in paths {
            let Err(error) = self.source.stat(path).await else { return Ok(()) };
            outcome = Err(Error::local(format!("stat {}", String::from_utf8_lossy(path)), error));
        }
        outcome
    }

    async fn send(&self, step: Step) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(step).await;
    }

    async fn enter_root(&self, wanted: Wanted, open: &mut Vec<OpenDir>) {
        let meta = match self.source.stat(b"/").await {
            Ok(stat) => stat.meta,
            Err(error) => {
                self.report.unreadable(b"/", &error);
                Meta::default()
            }
        };
        let root = self.base.map(|base| base.info.root);
        let entered = PendingDir {
            name: Vec::new(),
            path: b"/".to_vec(),
            meta,
            was: root.map(|root| (None, root)),
            wanted,
            outer: Inherited::default(),
            target_depth: 0,
        };
        self.enter(entered, open).await;
    }

    /// The next entry of a directory, with the requested paths at or below it.
    async fn next_name(&self, open: &mut OpenDir) -> Option<(Listed, Wanted)> {
        match &mut open.names {
            Names::Wanted(names) => {
                let (name, asked) = names.next()?;
                let stat = self.source.stat(&join(&open.path, &name)).await;
                Some((Listed { name, stat }, asked))
            }
            Names::Listing(listing, page, asked) => loop {
                if let Some(listed) = page.next() {
                    let asked = asked.remove(&listed.name).unwrap_or_default();
                    return Some((listed, asked));
                }
                match listing.next().await {
                    Ok(next) if next.is_empty() => {
                        for name in std::mem::take(asked).into_keys() {
                            let path = join(&open.path, &name);
                            let why = match self.source.stat(&path).await {
                                // Entries must be emitted in name order, so it is too late to add
                                // this one.
                                Ok(_) => io::Error::other("its directory does not list it: name it alone"),
                                Err(error) => error,
                            };
                            self.report.unreadable(&path, &why);
                        }
                        return None;
                    }
                    Ok(next) => *page = next.into_iter(),
                    Err(error) => {
                        self.report.unreadable(&open.path, &error);
                        return None;
                    }
                }
            },
        }
    }

    async fn visit(
        &self,
        listed: Listed,
        asked: Wanted,
        excludes: &PatternList,
        own: &mut Sightings,
        open: &mut Vec<OpenDir>,
    ) {
        let Listed { name, stat } = listed;
        let Wanted { whole: is_target, below } = asked;
        // Readers refuse trees that are deeper than this.
        let (depth, too_deep) = (open.len(), open.len() >= TREE_DEPTH_MAX);
        let top = open.last_mut().expect("the caller has just read a name from it");
        let path = join(&top.path, &name);
        // A requested path is never excluded. An excluded directory is still traversed if it leads
        // to one.
        let in_target = matches!(top.names, Names::Listing(..));
        let mut whole = is_target || (in_target && !is_excluded(excludes, &path, top.target_depth));
        if whole && !is_target && self.source.is_own(&path, depth - top.target_depth).await {
            own.add(&path);
            whole = false;
        }
        let attribute_error = self.source.take_attribute_error(&path);
        if !whole && below.is_empty() {
            return;
        }
        let stat = match stat {
            Ok(_) if !name_is_sound(&name) => Err(io::Error::other("its name cannot be stored")),
            Ok(stat) if too_deep && stat.kind == FileKind::Dir => {
                Err(io::Error::other("directories are nested too deeply"))
            }
            Ok(stat) if !below.is_empty() && stat.kind != FileKind::Dir => {
                let why = io::Error::other("a path to back up leads through it, but it is not a directory");
                if whole {
                    self.report.unreadable(&path, &why);
                    Ok(stat)
                } else {
                    Err(why)
                }
            }
            other => other,
        };
        let stat = match stat {
            Ok(stat) => stat,
            Err(error) => {
                self.report.unreadable(&path, &error);
                return;
            }
        };
        let left_out = whole && !is_target && self.rules.leave_out(&path, &stat, &top.inherited);
        // A requested path may be on any file system, but its contents must stay on that one.
        let elsewhere = !is_target && self.rules.one_file_system && stat.meta.dev != top.dev;
        let elsewhere = elsewhere && whole && !left_out && self.is_boundary(&path, &stat).await;
        let is_dir = stat.kind == FileKind::Dir;
        if (left_out && below.is_empty()) || ((left_out || elsewhere) && !is_dir) {
            return;
        }
        // Ancestors of a requested path need only search permission, so their attribute errors are
        // ignored.
        if let Some(error) = attribute_error.filter(|_| whole && !left_out && !elsewhere) {
            self.report.unreadable(&path, &error);
        }
        let was = self.was(top, &name).await;
        match stat.kind {
            FileKind::Dir => {
                let was = was.and_then(|e| match e.node {
                    Node::Dir { root } => Some((Some(e.meta), root)),
                    _ => None,
                });
                let wanted = Wanted { whole: whole && !left_out && !elsewhere, below };
                let outer = if is_target { Inherited::default() } else { top.inherited.clone() };
                let target_depth = if is_target { depth } else { top.target_depth };
                self.enter(
                    PendingDir { name, path, meta: stat.meta, was, wanted, outer, target_depth },
                    open,
                )
                .await;
            }
            FileKind::File { .. } => self.file(path, name, stat, was).await,
            _ => {
                self.report.found(&stat);
                self.send(Step::Other(other_entry(name, stat))).await;
            }
        }
    }

    /// Whether another file system begins at an entry whose device differs from its directory's. On
    /// an overlay, a file reports the device of its layer although nothing is mounted there.
    async fn is_boundary(&self, path: &[u8], stat: &Stat) -> bool {
        let (is_dir, is_mounted) = (stat.kind == FileKind::Dir, self.source.is_mount_point(path).await);
        if is_dir && !is_mounted {
            let path = String::from_utf8_lossy(path);
            let text = format!("{path} is saved empty: it is a subvolume, and --one-file-system was given");
            self.report.event(Event::Notice { text: &text });
        }
        is_dir || is_mounted
    }

    /// The parent snapshot's entry of this name. An unreadable parent slows the backup but does not
    /// fail it.
    async fn was(&self, top: &mut OpenDir, name: &[u8]) -> Option<Entry> {
        match top.parent.as_mut()?.find(name).await {
            Ok(entry) => entry,
            Err(error) => {
                let text = format!(
                    "a directory of the parent snapshot is unreadable, so its files are read again: {error}"
                );
                self.report.event(Event::Notice { text: &text });
                top.parent = None;
                None
            }
        }
    }

    async fn enter(&self, entered: PendingDir, open: &mut Vec<OpenDir>) {
        let PendingDir { name, path, meta, was, wanted, outer, target_depth } = entered;
        let parent = was
            .as_ref()
            .map(|(_, root)| ParentCursor { entries: DirIter::new(self.chunks.clone(), *root), ahead: None });
        let was = was.and_then(|(meta, root)| Some(Box::new((meta?, root))));
        let dev = meta.dev;
        self.send(Step::Enter { name, meta, was }).await;
        let (names, inherited) = if wanted.whole {
            (self.names(&path, wanted.below).await, self.inherit(&path, outer).await)
        } else {
            (Names::Wanted(wanted.below.into_iter()), outer)
        };
        open.push(OpenDir { path, names, parent, inherited, dev, target_depth });
    }

    /// The names to visit in a directory that is backed up whole, unless a marker file excludes
    /// them. Requested names are visited even if the directory cannot be listed.
    async fn names(&self, path: &[u8], mut asked: BTreeMap<Vec<u8>, Wanted>) -> Names {
        let marker = self.rules.find_marker(self.source, path).await;
        if let Some(marker) = marker.map_err(|error| self.report_unusable_rules(&error)).ok().flatten() {
            asked.entry(marker).or_default().whole = true;
            return Names::Wanted(asked.into_iter());
        }
        match self.source.list(path).await {
            Ok(listing) => Names::Listing(listing, Vec::new().into_iter(), asked),
            Err(error) => {
                self.report.unreadable(path, &error);
                Names::Wanted(asked.into_iter())
            }
        }
    }

    /// Adds the directory's ignore files to the inherited rules. Unreadable ones exclude nothing.
    async fn inherit(&self, path: &[u8], outer: Inherited) -> Inherited {
        let inherited = self.rules.inherit(self.source, path, &outer).await;
        inherited.map_err(|error| self.report_unusable_rules(&error)).unwrap_or(outer)
    }

    fn report_unusable_rules(&self, error: &Error) {
        self.report.event(Event::Notice {
            text: &format!(
                "ignoring an unusable marker or ignore file, so nothing is left out by it: {error}"
            ),
        });
    }

    async fn file(&self, path: Vec<u8>, name: Vec<u8>, stat: Stat, was: Option<Entry>) {
        self.report.found(&stat);
        let is_object = self.source.holds_objects();
        let same = !self.image
            && !self.source.is_inconsistent(&path)
            && self.base.zip(was.as_ref()).zip(stat.fingerprint()).is_some_and(|((base, was), now)| {
                // An ETag shows a change however soon after the last scan it happened.
                let has_etag = is_object && now.ino != 0 && self.trust.inode;
                let scan_ms =
                    if has_etag { (0, 0) } else { (base.info.scan_start_ms, base.info.scan_end_ms) };
                is_same(&now, was, scan_ms, self.trust)
            });
        let mut reread = Box::new(Reread { name, stat, was });
        if let Some(was) = reread.was.as_ref().filter(|_| same && is_object) {
            reread.stat.meta.xattrs.clone_from(&was.meta.xattrs);
        }
        let step = match reread.was.clone() {
            Some(was) if same => Step::Same { path, entry: kept_entry(&reread, was), reread },
            _ => Step::Read { path, reread },
        };
        self.send(step).await;
    }
}

/// The entry of an unchanged file: its current name and attributes with the parent's contents.
pub fn kept_entry(now: &Reread, was: Entry) -> Entry {
    Entry { name: now.name.clone(), node: was.node, meta: now.stat.meta.clone(), inconsistent: false }
}

fn is_excluded(excludes: &PatternList, path: &[u8], target_depth: usize) -> bool {
    !excludes.is_empty()
        && excludes.matches_below(&pattern::names(path).collect::<Vec<_>>(), target_depth + 1)
}

fn other_entry(name: Vec<u8>, stat: Stat) -> Entry {
    let node = match stat.kind {
        FileKind::Symlink { target } => Node::Symlink { target },
        FileKind::Fifo => Node::Fifo,
        FileKind::CharDev { rdev } => Node::CharDev { rdev },
        FileKind::BlockDev { rdev } => Node::BlockDev { rdev },
        FileKind::Socket | FileKind::File { .. } | FileKind::Dir => Node::Socket,
    };
    Entry { name, node, meta: stat.meta, inconsistent: false }
}
