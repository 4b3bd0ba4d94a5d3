//! Serves FUSE requests from a [`View`]. Each request runs in its own task, so a slow node blocks
//! only the requests that need it.

use farshore_client::error::{Error, Result};
use farshore_client::files::{FileKind, FileTime};
use farshore_client::vfs::{Attr, Listing, View};
use farshore_core::limits::{VIEW_AHEAD_BYTES, VIEW_CACHE_BYTES};
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyXattr, Request,
};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;

/// Cache lifetime of entries that can change: new snapshots appear, and `latest` moves.
const MUTABLE_TTL: Duration = Duration::from_secs(1);

/// Cache lifetime of entries that never change.
const IMMUTABLE_TTL: Duration = Duration::from_secs(3_600);

/// Reads still count as sequential within this distance, because the kernel issues several
/// read-ahead requests at once.
const SEQUENTIAL_SLACK_BYTES: u64 = 1 << 20;

/// How many readers get prefetching. The cache must hold each one's prefetched and most recently
/// read data.
const PREFETCHING_READERS_MAX: usize = VIEW_CACHE_BYTES / (2 * VIEW_AHEAD_BYTES as usize);

const BLOCK_BYTES: u64 = 512;

/// The FUSE file system.
pub struct Fs(Arc<State>, Handle);

struct State {
    view: Arc<View>,
    /// Open directory listings, by handle.
    listings: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<Listing>>>>,
    /// The end offset of each open file's last read, by handle.
    read_to: Mutex<BTreeMap<u64, u64>>,
    next_handle: AtomicU64,
}

impl Fs {
    /// Creates a file system whose requests run on `runtime`.
    pub fn new(view: Arc<View>, runtime: Handle) -> Self {
        let state = State {
            view,
            listings: Mutex::default(),
            read_to: Mutex::default(),
            next_handle: AtomicU64::new(1),
        };
        Fs(Arc::new(state), runtime)
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, spawn: impl FnOnce(Arc<State>) -> F) {
        self.1.spawn(spawn(self.0.clone()));
    }
}

impl State {
    fn handle(&self) -> u64 {
        self.next_handle.fetch_add(1, Ordering::Relaxed)
    }

    fn listings(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<tokio::sync::Mutex<Listing>>>> {
        self.listings.lock().expect("lock poisoned")
    }

    fn read_to(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.read_to.lock().expect("lock poisoned")
    }

    /// Records a read and returns whether to prefetch: only sequential readers qualify. The first
    /// read does not count, because many programs read only a file's header.
    fn is_sequential(&self, handle: u64, offset: u64, len: u64) -> bool {
        let mut all = self.read_to();
        let Some(to) = all.get_mut(&handle) else { return false };
        let is_sequential = *to > 0 && offset.abs_diff(*to) <= SEQUENTIAL_SLACK_BYTES;
        let end = offset.saturating_add(len);
        *to = if is_sequential { end.max(*to) } else { end };
        // Prefers the newest handles, because a file that has long been open may be idle.
        is_sequential
            && all
                .iter()
                .rev()
                .filter(|(_, to)| **to > 0)
                .take(PREFETCHING_READERS_MAX)
                .any(|(of, _)| *of == handle)
    }

    /// Passes entries from `offset` on to `add` until the reply is full. `.` and `..` come first.
    async fn list(
        &self,
        handle: FileHandle,
        offset: u64,
        refer: bool,
        mut add: impl FnMut(u64, &OsStr, DirEntry<'_>) -> bool,
    ) -> Result<()> {
        let listing = self.listings().get(&handle.0).cloned();
        let Some(listing) = listing else { return Err(Error::Invalid("this directory is not open".into())) };
        let mut listing = listing.lock().await;
        let (own, parent) = listing.dots();
        for (at, name, ino) in [(0, ".", own), (1, "..", parent)] {
            if offset <= at && add(at + 1, OsStr::new(name), DirEntry::Dot(ino)) {
                return Ok(());
            }
        }
        self.view.seek(&mut listing, offset.saturating_sub(2)).await?;
        while let Some(next) = self.view.peek(&mut listing).await? {
            if add(listing.given() + 3, OsStr::from_bytes(&next.name), DirEntry::Entry(&next.attr)) {
                break;
            }
            self.view.take(&mut listing, refer);
        }
        Ok(())
    }
}

enum DirEntry<'a> {
    Dot(u64),
    Entry(&'a Attr),
}

impl Filesystem for Fs {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // READDIRPLUS returns attributes with the names. An older kernel looks up each entry
        // instead.
        let _ = config.add_capabilities(InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_READDIRPLUS_AUTO);
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.as_bytes().to_vec();
        self.spawn(async move |state| match state.view.lookup(parent.0, &name).await {
            Ok(Some(attr)) => reply.entry(&cache_ttl(&attr), &file_attr(&attr), Generation(0)),
            Ok(None) => reply.error(Errno::ENOENT),
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn forget(&self, _: &Request, ino: INodeNo, references: u64) {
        self.0.view.forget(ino.0, references);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.0.view.attr(ino.0) {
            Ok(attr) => reply.attr(&cache_ttl(&attr), &file_attr(&attr)),
            Err(error) => reply.error(errno(&error)),
        }
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match self.0.view.attr(ino.0) {
            Ok(Attr { kind: FileKind::Symlink { target }, .. }) => reply.data(&target),
            Ok(_) => reply.error(Errno::EINVAL),
            Err(error) => reply.error(errno(&error)),
        }
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let handle = self.0.handle();
        self.0.read_to().insert(handle, 0);
        // Contents never change, so the kernel's page cache stays valid.
        reply.opened(FileHandle(handle), FopenFlags::FOPEN_KEEP_CACHE);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let ahead = self.0.is_sequential(handle.0, offset, len.into());
        self.spawn(async move |state| match state.view.read(ino.0, offset, len.into(), ahead).await {
            Ok(pieces) => reply.data(&pieces.concat()),
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.0.read_to().remove(&handle.0);
        reply.ok();
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.spawn(async move |state| match state.view.open_dir(ino.0).await {
            Ok(listing) => {
                let handle = state.handle();
                state.listings().insert(handle, Arc::new(tokio::sync::Mutex::new(listing)));
                reply.opened(FileHandle(handle), FopenFlags::empty());
            }
            Err(error) => reply.error(errno(&error)),
        });
    }

    fn readdir(&self, _: &Request, _: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        self.spawn(async move |state| {
            let add = |next: u64, name: &OsStr, given: DirEntry<'_>| match given {
                DirEntry::Dot(ino) => reply.add(INodeNo(ino), next, FileType::Directory, name),
                DirEntry::Entry(attr) => reply.add(INodeNo(attr.ino), next, file_type(&attr.kind), name),
            };
            match state.list(handle, offset, false, add).await {
                Ok(()) => reply.ok(),
                Err(error) => reply.error(errno(&error)),
            }
        });
    }

    fn readdirplus(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        self.spawn(async move |state| {
            let mut named = Vec::new();
            let add = |next: u64, name: &OsStr, given: DirEntry<'_>| {
                let (attr, ttl) = match given {
                    // The kernel uses only the inode number and type of `.` and `..`.
                    DirEntry::Dot(ino) => (dot(ino), MUTABLE_TTL),
                    DirEntry::Entry(attr) => (file_attr(attr), cache_ttl(attr)),
                };
                let full = reply.add(next, name, &ttl, &attr, Generation(0));
                if !full && matches!(given, DirEntry::Entry(_)) {
                    named.push(attr.ino.0);
                }
                full
            };
            match state.list(handle, offset, true, add).await {
                Ok(()) => reply.ok(),
                Err(error) => {
                    // The kernel never receives these entries, so their references are released
                    // here.
                    named.into_iter().for_each(|ino| state.view.forget(ino, 1));
                    reply.error(errno(&error));
                }
            }
        });
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.0.listings().remove(&handle.0);
        reply.ok();
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        match self.0.view.xattrs(ino.0) {
            Ok(all) => match all.iter().find(|(known, _)| known == name.as_bytes()) {
                Some((_, value)) => reply_xattr(value, size, reply),
                None => reply.error(Errno::NO_XATTR),
            },
            Err(error) => reply.error(errno(&error)),
        }
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        match self.0.view.xattrs(ino.0) {
            Ok(all) => {
                let names: Vec<u8> = all.into_iter().flat_map(|(name, _)| [name, vec![0]].concat()).collect();
                reply_xattr(&names, size, reply);
            }
            Err(error) => reply.error(errno(&error)),
        }
    }
}

/// Replies with the bytes if they fit in the caller's buffer. A buffer size of 0 asks for their
/// length.
fn reply_xattr(bytes: &[u8], capacity: u32, reply: ReplyXattr) {
    match (u32::try_from(bytes.len()), capacity) {
        (Ok(len), 0) => reply.size(len),
        (Ok(len), capacity) if len <= capacity => reply.data(bytes),
        _ => reply.error(Errno::ERANGE),
    }
}

/// Logs the error, because the kernel can pass on only an errno.
fn errno(error: &Error) -> Errno {
    eprintln!("farshore: {error}");
    Errno::EIO
}

fn file_type(kind: &FileKind) -> FileType {
    match kind {
        FileKind::File { .. } => FileType::RegularFile,
        FileKind::Dir => FileType::Directory,
        FileKind::Symlink { .. } => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        FileKind::CharDev { .. } => FileType::CharDevice,
        FileKind::BlockDev { .. } => FileType::BlockDevice,
    }
}

/// Encodes a device number in the kernel's 32-bit format.
fn device(kind: &FileKind) -> u32 {
    let (FileKind::CharDev { rdev } | FileKind::BlockDev { rdev }) = kind else { return 0 };
    let major = rustix::fs::major(*rdev);
    let minor = rustix::fs::minor(*rdev);
    (minor & 0xff) | (major << 8) | ((minor & !0xff) << 12)
}

fn system_time(time: FileTime) -> SystemTime {
    let whole = Duration::from_secs(time.secs.unsigned_abs());
    let at = match time.secs {
        0.. => SystemTime::UNIX_EPOCH.checked_add(whole),
        _ => SystemTime::UNIX_EPOCH.checked_sub(whole),
    };
    let at = at.and_then(|at| at.checked_add(Duration::from_nanos(time.nanos.into())));
    at.unwrap_or(SystemTime::UNIX_EPOCH)
}

fn file_attr(attr: &Attr) -> FileAttr {
    let size = attr.size();
    FileAttr {
        ino: INodeNo(attr.ino),
        size,
        blocks: size.div_ceil(BLOCK_BYTES),
        atime: system_time(attr.atime),
        mtime: system_time(attr.mtime),
        ctime: system_time(attr.ctime),
        crtime: SystemTime::UNIX_EPOCH,
        kind: file_type(&attr.kind),
        perm: (attr.mode & 0o7777) as u16,
        nlink: u32::try_from(attr.nlink).unwrap_or(u32::MAX),
        uid: attr.uid,
        gid: attr.gid,
        rdev: device(&attr.kind),
        blksize: 4_096,
        flags: 0,
    }
}

fn cache_ttl(attr: &Attr) -> Duration {
    if attr.settled { IMMUTABLE_TTL } else { MUTABLE_TTL }
}

fn dot(ino: u64) -> FileAttr {
    let kind = FileKind::Dir;
    let time = FileTime::default();
    let mtime = time;
    let ctime = time;
    let atime = time;
    file_attr(&Attr { ino, kind, mode: 0o555, uid: 0, gid: 0, nlink: 1, mtime, ctime, atime, settled: false })
}
