//! Compares the listed source with the parent snapshot's tree, depth first and in name order. It
//! detects unchanged files from their metadata and reads no contents.

use super::listing::{Found, Page, Pages};
use super::parent::{ParentSnapshot, Trust, is_same};
use super::report::Report;
use crate::backup::rules::Rule;
use crate::error::{Error, Result};
use crate::files::own::Sightings;
use crate::files::{FileKind, Meta, Source, Stat};
use crate::format::{ChunkSource, Content, DirIter, Entry, Node};
use crate::progress::Event;
use farshore_core::id::{ChunkId, Ordinal};
use std::io;
use std::sync::Arc;
use std::vec::IntoIter;
use tokio::sync::mpsc::Sender;

/// Steps per group of items. A channel costs more for each message than comparing a file does.
pub(super) const GROUP_STEPS: usize = 256;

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
pub(crate) enum Step {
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
    /// A symbolic link, pipe, socket or device, or a directory that is reused whole.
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

/// The chunks that something needs, with their ordinals; `None` unless all are known to exist.
pub(super) type Proof = Option<Vec<(ChunkId, Ordinal)>>;

/// One or more steps. What equals the parent snapshot is kept apart, so that it can be reused whole.
#[expect(clippy::large_enum_variant, reason = "bounded channels hold them")]
pub(crate) enum Item {
    Step(Step),
    /// Consecutive entries that equal the parent's in every field, with their paths. None is a
    /// directory, or a file with an indirect chunk list.
    Identical(Vec<(Vec<u8>, Entry)>, Proof),
    /// The end of a directory whose listing equals the parent's, with its tree nodes there.
    LeaveIdentical(Vec<ChunkId>, Proof),
}

impl Item {
    pub(super) fn steps(&self) -> usize {
        if let Item::Identical(entries, _) = self { entries.len() } else { 1 }
    }

    /// The steps that it stands for. Its files are not confirmed.
    pub(crate) fn into_steps(self) -> Vec<Step> {
        let step = |(path, entry): (Vec<u8>, Entry)| match entry.node {
            Node::File { .. } => {
                let stat = Stat { kind: entry.node.kind(), meta: entry.meta.clone() };
                let reread = Box::new(Reread { name: entry.name.clone(), stat, was: Some(entry.clone()) });
                Step::Same { path, entry, reread }
            }
            _ => Step::Other(entry),
        };
        match self {
            Item::Step(step) => vec![step],
            Item::Identical(entries, _) => entries.into_iter().map(step).collect(),
            Item::LeaveIdentical(..) => vec![Step::Leave],
        }
    }
}

/// A cursor over the parent snapshot's version of the directory being walked.
struct ParentCursor {
    entries: DirIter,
    ahead: Option<Entry>,
    /// It has an entry that the source lacks.
    has_skipped: bool,
}

impl ParentCursor {
    /// Finds the parent's entry of this name. Names must be passed in ascending order.
    async fn find(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        loop {
            match &self.ahead {
                Some(entry) if entry.name.as_slice() > name => return Ok(None),
                Some(entry) if entry.name == name => return Ok(self.ahead.take()),
                passed => {
                    self.has_skipped |= passed.is_some();
                    self.ahead = self.entries.next().await?;
                }
            }
            if self.ahead.is_none() {
                return Ok(None);
            }
        }
    }

    /// The directory's tree nodes, if all its entries were found.
    async fn nodes_if_exhausted(mut self) -> Option<Vec<ChunkId>> {
        let is_exhausted =
            !self.has_skipped && self.ahead.is_none() && self.entries.next().await.ok()?.is_none();
        is_exhausted.then(|| self.entries.into_visited())
    }
}

struct OpenDir {
    page: IntoIter<Found>,
    is_last_page: bool,
    parent: Option<ParentCursor>,
    /// All its entries so far equal the parent's, and so do those below them.
    is_identical: bool,
}

/// The scan stage.
pub(crate) struct Comparison<'a> {
    pub source: &'a dyn Source,
    /// Reads the parent snapshot's tree.
    pub chunks: Arc<dyn ChunkSource>,
    pub base: Option<&'a ParentSnapshot>,
    pub trust: Trust,
    /// The files are disk images, whose timestamps do not show whether they changed.
    pub image: bool,
    pub report: &'a Report,
}

impl Comparison<'_> {
    /// Walks the pages of the given absolute paths. Fails only if `stat` fails for all of them.
    pub async fn run(self, paths: &[Vec<u8>], mut pages: Pages, out: Sender<Vec<Item>>) -> Result<()> {
        self.require_any(paths).await?;
        let mut own = Sightings::default();
        let mut items = Vec::new();
        let mut steps = 0;
        let mut has_entry = false;
        let mut has_excluded = false;
        let above_root =
            OpenDir { page: Vec::new().into_iter(), is_last_page: false, parent: None, is_identical: false };
        let mut open = vec![above_root];
        while let Some(top) = open.last_mut() {
            let found = top.page.next();
            if let Some(Found::Entry { stat, .. }) = &found {
                self.report.note_acls(&stat.meta);
                has_entry |= stat.kind != FileKind::Dir;
            }
            has_excluded |= matches!(found, Some(Found::Excluded(_) | Found::LeftOut(..)));
            match found {
                Some(Found::Entry { name, stat, .. }) if stat.kind == FileKind::Dir => {
                    let inner = self.enter(top, name, stat.meta, &mut items).await;
                    open.push(inner);
                }
                Some(Found::Entry { name, path, stat }) => {
                    self.visit(top, name, path, stat, &mut items).await
                }
                Some(Found::Unreadable(path, error)) => self.report.unreadable(&path, &error),
                Some(Found::Own(path)) => {
                    own.add(&path);
                    self.report.left_out(path, Rule::Own);
                }
                Some(Found::LeftOut(path, rule)) => self.report.left_out(path, rule),
                Some(Found::Excluded(_)) => {}
                Some(Found::Notice(text)) => self.report.event(Event::Notice { text: &text }),
                None if top.is_last_page => items.extend(leave(&mut open).await),
                None => {
                    let ended = || Error::Invalid("the listing ended before its root directory did".into());
                    let Page { found, is_last } = pages.next().await.ok_or_else(ended)?;
                    (top.page, top.is_last_page) = (found.into_iter(), is_last);
                }
            }
            steps += 1;
            if steps % GROUP_STEPS == 0 || open.is_empty() {
                // A closed channel means that a later stage failed. Its error ends this stage too.
                let _ = out.send(std::mem::take(&mut items)).await;
            }
        }
        if let Some(own) = own.describe() {
            self.report.event(Event::Notice { text: &format!("leaving out {own}") });
        }
        if has_excluded && !has_entry && !self.source.is_snapshot() {
            let why = io::Error::other("everything in it is excluded");
            paths.iter().for_each(|path| self.report.unreadable(path, &why));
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

    async fn enter(&self, top: &mut OpenDir, name: Vec<u8>, meta: Meta, items: &mut Vec<Item>) -> OpenDir {
        let was = self.was(top, &name).await.and_then(|was| match was.node {
            Node::Dir { root } => Some(Box::new((was.meta, root))),
            _ => None,
        });
        top.is_identical &= was.as_ref().is_some_and(|was| was.0 == meta);
        // The root has no entry.
        let root = if name.is_empty() {
            self.base.map(|base| base.info.root)
        } else {
            was.as_ref().map(|was| was.1)
        };
        let cursor = |root| ParentCursor {
            entries: DirIter::new(self.chunks.clone(), root),
            ahead: None,
            has_skipped: false,
        };
        items.push(Item::Step(Step::Enter { name, meta, was }));
        OpenDir {
            page: Vec::new().into_iter(),
            is_last_page: false,
            parent: root.map(cursor),
            is_identical: true,
        }
    }

    /// Handles an entry that is not a directory.
    async fn visit(
        &self,
        top: &mut OpenDir,
        name: Vec<u8>,
        path: Vec<u8>,
        mut stat: Stat,
        items: &mut Vec<Item>,
    ) {
        self.report.found(&stat);
        let was = self.was(top, &name).await;
        let same = was.as_ref().is_some_and(|was| self.has_same_contents(&path, &stat, was));
        if let Some(was) = was.as_ref()
            && same
            && self.source.holds_objects()
        {
            stat.meta.xattrs.clone_from(&was.meta.xattrs);
        }
        let step = match was {
            Some(was) if same && was.meta == stat.meta && !has_indirect_list(&was) => {
                return match items.last_mut() {
                    Some(Item::Identical(entries, _)) => entries.push((path, was)),
                    _ => items.push(Item::Identical(vec![(path, was)], None)),
                };
            }
            _ if stat.fingerprint().is_none() => Step::Other(other_entry(name, stat)),
            Some(was) if same => {
                let reread = Box::new(Reread { name, stat, was: Some(was.clone()) });
                Step::Same { path, entry: kept_entry(&reread, was), reread }
            }
            was => Step::Read { path, reread: Box::new(Reread { name, stat, was }) },
        };
        top.is_identical = false;
        items.push(Item::Step(step));
    }

    fn has_same_contents(&self, path: &[u8], stat: &Stat, was: &Entry) -> bool {
        let Some(now) = stat.fingerprint() else { return stat.kind == was.node.kind() && !was.inconsistent };
        !self.image
            && !self.source.is_inconsistent(path)
            && self.base.is_some_and(|base| {
                // An ETag shows a change however soon after the last scan it happened.
                let has_etag = self.source.holds_objects() && now.ino != 0 && self.trust.inode;
                let scan_ms =
                    if has_etag { (0, 0) } else { (base.info.scan_start_ms, base.info.scan_end_ms) };
                is_same(&now, was, scan_ms, self.trust)
            })
    }
}

/// Ends the innermost directory. What lies above the root has no step.
async fn leave(open: &mut Vec<OpenDir>) -> Option<Item> {
    let dir = open.pop()?;
    let outer = open.last_mut()?;
    let nodes = match dir.parent.filter(|_| dir.is_identical) {
        Some(parent) => parent.nodes_if_exhausted().await,
        None => None,
    };
    outer.is_identical &= nodes.is_some();
    Some(nodes.map_or(Item::Step(Step::Leave), |nodes| Item::LeaveIdentical(nodes, None)))
}

fn has_indirect_list(entry: &Entry) -> bool {
    matches!(entry.node, Node::File { content: Content::List { .. }, .. })
}

/// The entry of an unchanged file: its current name and attributes with the parent's contents.
fn kept_entry(now: &Reread, was: Entry) -> Entry {
    Entry { name: now.name.clone(), node: was.node, meta: now.stat.meta.clone(), inconsistent: false }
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
