//! A read-only virtual file system over a live repository: what `farshore mount` shows, independent
//! of FUSE.
//!
//! The top levels list snapshots by time, id, host and tag, and each snapshot's tree lies below.
//! Data is read on demand, and memory is bounded by the chunk cache and the referenced inodes.

pub(crate) mod chunks;
mod inodes;
mod layout;
mod template;

#[cfg(test)]
mod tests;

pub use template::{BadTemplate, TimeTemplate};

use crate::api::CatalogueApi;
use crate::error::{Error, Result};
use crate::fetch::ChunkReader;
use crate::files::{FileKind, FileTime, Meta, Xattr};
use crate::format::tree::lookup;
use crate::format::{ChunkSource, DirIter, Node};
use crate::keyring::KeyRing;
use crate::list::{self, Filter, Snapshot};
use bytes::Bytes;
use chunks::ChunkCache;
use farshore_core::limits::{VIEW_AHEAD_BYTES, VIEW_RELIST_MS};
use inodes::{Inode, InodeKind, Inodes};
use layout::{Layout, Place};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::{Duration, Instant};

pub use inodes::ROOT;

/// What to show and how.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// The snapshots to show.
    pub filter: Filter,
    /// Template for the names of snapshot directories.
    pub template: TimeTemplate,
    /// User and group that own the virtual directories.
    pub owner: (u32, u32),
    /// Reports root as the owner of everything.
    pub owner_root: bool,
}

/// The attributes of an inode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attr {
    /// Inode number. It is stable for the lifetime of the view.
    pub ino: u64,
    /// File type.
    pub kind: FileKind,
    /// Permission bits with set-id and sticky.
    pub mode: u32,
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Hard links to it.
    pub nlink: u64,
    /// Last change of contents.
    pub mtime: FileTime,
    /// Last change of contents or attributes.
    pub ctime: FileTime,
    /// Last read.
    pub atime: FileTime,
    /// Whether it is inside a snapshot and therefore immutable.
    pub settled: bool,
}

impl Attr {
    /// Length in bytes.
    pub fn size(&self) -> u64 {
        match &self.kind {
            FileKind::File { size } => *size,
            FileKind::Symlink { target } => target.len() as u64,
            _ => 0,
        }
    }
}

/// A virtual file system over a repository. Share it behind an `Arc`.
pub struct View {
    api: Arc<dyn CatalogueApi>,
    ring: Arc<KeyRing>,
    chunks: Arc<ChunkCache>,
    options: Options,
    inodes: Mutex<Inodes>,
    /// The cached directory layout and the time when it was loaded.
    layout: tokio::sync::Mutex<Option<(Arc<Layout>, Instant)>>,
}

impl View {
    /// Creates a view that reads tree chunks through `trees`.
    pub fn new(
        api: Arc<dyn CatalogueApi>,
        ring: Arc<KeyRing>,
        reader: Arc<ChunkReader>,
        trees: Arc<dyn ChunkSource>,
        options: Options,
    ) -> Self {
        let chunks = Arc::new(ChunkCache::new(reader, trees));
        View { api, ring, chunks, options, inodes: Mutex::default(), layout: tokio::sync::Mutex::default() }
    }

    /// Looks up a name in a directory. A hit adds one reference to the inode.
    pub async fn lookup(&self, parent: u64, name: &[u8]) -> Result<Option<Attr>> {
        let parent = self.inode(parent)?;
        let found = self.child(&parent, name).await?;
        Ok(found.map(|child| self.refer(child)))
    }

    /// Drops references. An inode without any is removed.
    pub fn forget(&self, ino: u64, references: u64) {
        self.inodes().forget(ino, references);
    }

    /// Returns an inode's attributes.
    pub fn attr(&self, ino: u64) -> Result<Attr> {
        let inode = self.inode(ino)?;
        Ok(self.attr_of(ino, &inode))
    }

    /// Extended attributes of an inode, sorted by name.
    pub fn xattrs(&self, ino: u64) -> Result<Vec<Xattr>> {
        Ok(match &self.inode(ino)?.kind {
            InodeKind::Entry(entry) => entry.meta.xattrs.clone(),
            _ => Vec::new(),
        })
    }

    /// Opens a directory for listing.
    pub async fn open_dir(&self, ino: u64) -> Result<Listing> {
        let inode = self.inode(ino)?;
        let names = match &inode.kind {
            InodeKind::VirtualDir(path) => {
                let layout = self.layout().await?;
                let dir = layout.dir(path).ok_or_else(gone)?;
                let names: Vec<Vec<u8>> = dir.keys().cloned().collect();
                Names::VirtualDir { names: names.into_iter() }
            }
            _ => Names::Tree(Box::new(DirIter::new(self.chunks.clone(), directory(&inode)?))),
        };
        Ok(Listing { ino, inode, names, peeked: None, given: 0 })
    }

    /// Returns the next entry of a listing, or `None` at the end. The same entry is returned until
    /// it is [taken](View::take), so none is lost when the caller's buffer is full.
    pub async fn peek(&self, listing: &mut Listing) -> Result<Option<Listed>> {
        while listing.peeked.is_none() {
            let child = match &mut listing.names {
                Names::VirtualDir { names } => {
                    let Some(name) = names.next() else { return Ok(None) };
                    // The snapshot may have been forgotten since the directory was opened.
                    self.child(&listing.inode, &name).await?.map(|child| (name, child))
                }
                Names::Tree(entries) => {
                    let Some(entry) = entries.next().await? else { return Ok(None) };
                    Some((entry.name.clone(), listing.inode.entry(entry)))
                }
            };
            listing.peeked = child.map(|(name, child)| Peeked { name, child });
        }
        Ok(listing.peeked.as_ref().map(|peeked| {
            let ino = self.inodes().number(&peeked.child);
            Listed { name: peeked.name.clone(), attr: self.attr_of(ino, &peeked.child) }
        }))
    }

    /// Advances past the entry last returned by `peek`. `refer` adds a reference to its inode.
    pub fn take(&self, listing: &mut Listing, refer: bool) {
        if let Some(peeked) = listing.peeked.take() {
            listing.given += 1;
            if refer {
                self.refer(peeked.child);
            }
        }
    }

    /// Moves to the position after `given` entries. Seeking backwards restarts the listing.
    pub async fn seek(&self, listing: &mut Listing, given: u64) -> Result<()> {
        if listing.given > given {
            *listing = self.open_dir(listing.ino).await?;
        }
        while listing.given < given && self.peek(listing).await?.is_some() {
            self.take(listing, false);
        }
        Ok(())
    }

    /// Reads a byte range of a file, in pieces. The result is short only at the end of the file.
    /// Set `ahead` for sequential reads, to enable read-ahead.
    pub async fn read(&self, ino: u64, offset: u64, len: u64, ahead: bool) -> Result<Vec<Bytes>> {
        let inode = self.inode(ino)?;
        let InodeKind::Entry(entry) = &inode.kind else { return Err(not_a("file")) };
        let Node::File { size, content } = &entry.node else { return Err(not_a("file")) };
        let end = offset.saturating_add(len).min(*size);
        if offset >= end {
            return Ok(Vec::new());
        }
        let to = if ahead { end.saturating_add(VIEW_AHEAD_BYTES).min(*size) } else { end };
        self.chunks.read(content, *size, offset..end, to).await
    }

    fn inodes(&self) -> MutexGuard<'_, Inodes> {
        self.inodes.lock().expect("lock poisoned")
    }

    fn inode(&self, ino: u64) -> Result<Arc<Inode>> {
        self.inodes().get(ino).ok_or_else(gone)
    }

    fn refer(&self, child: Inode) -> Attr {
        let inode = self.inodes().refer(child);
        self.attr_of(inode.ino, &inode)
    }

    async fn child(&self, parent: &Inode, name: &[u8]) -> Result<Option<Inode>> {
        if let InodeKind::VirtualDir(path) = &parent.kind {
            let layout = self.layout().await?;
            let place = layout.dir(path).and_then(|dir| dir.get(name));
            return Ok(place.map(|place| match place {
                Place::VirtualDir(path) => Inode::above(parent, name, InodeKind::VirtualDir(path.clone())),
                Place::Latest(target) => Inode::above(parent, name, InodeKind::Latest(target.clone())),
                Place::Snapshot(snapshot) => {
                    Inode::above(parent, name, InodeKind::Snapshot(snapshot.clone()))
                }
            }));
        }
        let entry = lookup(self.chunks.as_ref(), directory(parent)?, name).await?;
        Ok(entry.map(|entry| parent.entry(entry)))
    }

    /// Returns the directory layout, reloading it when it is stale. Concurrent callers share one
    /// reload.
    async fn layout(&self) -> Result<Arc<Layout>> {
        let mut kept = self.layout.lock().await;
        if let Some((layout, since)) = &*kept
            && since.elapsed() < Duration::from_millis(VIEW_RELIST_MS)
        {
            return Ok(layout.clone());
        }
        let api = self.api.as_ref();
        let filter = &self.options.filter;
        let listed = list::snapshots(api, &self.ring, filter).await;
        let layout = match (listed, &*kept) {
            (Ok(listing), _) => Arc::new(Layout::new(listing.snapshots, &self.options.template)),
            // Serve the stale layout while the cluster is unreachable.
            (Err(error), Some((layout, _))) => {
                tracing::warn!(%error, "list snapshots");
                layout.clone()
            }
            (Err(error), None) => return Err(error),
        };
        *kept = Some((layout.clone(), Instant::now()));
        Ok(layout)
    }

    fn attr_of(&self, ino: u64, inode: &Inode) -> Attr {
        let (uid, gid) = self.options.owner;
        let plain = |kind: FileKind, mode: u32, at: FileTime| Attr {
            ino,
            kind,
            mode,
            uid,
            gid,
            nlink: 1,
            mtime: at,
            ctime: at,
            atime: at,
            settled: false,
        };
        let of = |snapshot: &Snapshot| FileTime::from_ms(snapshot.info.time_ms as i64);
        let mut attr = match &inode.kind {
            InodeKind::VirtualDir(_) => plain(FileKind::Dir, 0o555, FileTime::default()),
            InodeKind::Latest(target) => {
                plain(FileKind::Symlink { target: target.clone() }, 0o777, FileTime::default())
            }
            InodeKind::Snapshot(snapshot) => plain(FileKind::Dir, 0o555, of(snapshot)),
            InodeKind::Entry(entry) => {
                let Meta { mode, uid, gid, nlink, mtime, ctime, atime, .. } = entry.meta;
                let kind = entry.node.kind();
                let atime = atime.unwrap_or(mtime);
                Attr { ino, kind, mode, uid, gid, nlink, mtime, ctime, atime, settled: true }
            }
        };
        if self.options.owner_root {
            (attr.uid, attr.gid) = (0, 0);
        }
        attr
    }
}

/// An open directory listing. It holds one tree leaf in memory.
pub struct Listing {
    ino: u64,
    inode: Arc<Inode>,
    names: Names,
    peeked: Option<Peeked>,
    given: u64,
}

impl Listing {
    /// Returns the number of entries taken so far.
    pub fn given(&self) -> u64 {
        self.given
    }
    /// Returns the inode numbers of `.` and `..`.
    pub fn dots(&self) -> (u64, u64) {
        (self.ino, self.inode.parent)
    }
}

enum Names {
    VirtualDir { names: std::vec::IntoIter<Vec<u8>> },
    Tree(Box<DirIter>),
}

struct Peeked {
    name: Vec<u8>,
    child: Inode,
}

/// A directory entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// File name.
    pub name: Vec<u8>,
    /// Attributes of its inode.
    pub attr: Attr,
}

fn directory(inode: &Inode) -> Result<farshore_core::id::ChunkId> {
    match &inode.kind {
        InodeKind::Snapshot(snapshot) => Ok(snapshot.info.root),
        InodeKind::Entry(entry) => match entry.node {
            Node::Dir { root } => Ok(root),
            _ => Err(not_a("directory")),
        },
        _ => Err(not_a("directory")),
    }
}

fn gone() -> Error {
    Error::Invalid("unknown inode".into())
}

fn not_a(what: &str) -> Error {
    Error::Invalid(format!("not a {what}"))
}
