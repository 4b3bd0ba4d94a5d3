//! The local file system as a [`Source`]. Every blocking call runs on `Compute`. Symbolic links are
//! followed only in the ancestors of requested paths, and opening never blocks on a pipe.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

mod attributes;
mod file;
mod listing;
mod threads;
pub(crate) mod view;

pub use super::syscalls::list_names;

use super::accounts::{AccountKind, Accounts};
use super::meta::{FileKind, FileTime, Fingerprint, Meta, Stat};
use super::mounts::MountTable;
use super::source::{Listing, Opened, Source};
use super::syscalls::{is_native, retry};
use super::{as_path, own};
use async_trait::async_trait;
use attributes::{AttributeErrors, xattrs};
use farshore_core::host::{Compute, compute};
use farshore_core::limits::{FILE_LEASE_WAIT_MS, SYMLINKS_MAX};
use farshore_core::os;
use file::{fingerprint, open_file, open_quietly};
use listing::Lister;
use rustix::fd::OwnedFd;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags};
use rustix::time::{ClockId, clock_gettime};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use threads::Threads;
use tokio::time::Instant;
use view::{Redirects, View};

/// Retry interval for opening a file that is under a lease.
const LEASE_POLL: Duration = Duration::from_millis(100);
/// Longest path that Linux accepts in one call, excluding the trailing NUL.
const PATH_BYTES_MAX: usize = 4_095;

/// The local file system.
pub struct RealSource {
    compute: Arc<Threads>,
    names: Arc<Names>,
    requested: Arc<Requested>,
    attribute_errors: Arc<AttributeErrors>,
}

impl RealSource {
    /// Creates the source. User and group names are read once from `/etc/passwd` and `/etc/group`;
    /// no other name service is used.
    pub fn new(compute: Arc<dyn Compute>) -> Self {
        let names = Names { accounts: Accounts::read("/"), atime: false };
        RealSource {
            compute: Arc::new(Threads::new(compute)),
            names: Arc::new(names),
            requested: Arc::default(),
            attribute_errors: Arc::default(),
        }
    }

    /// Also records access times.
    #[must_use]
    pub(crate) fn with_atime(mut self) -> Self {
        self.names = Arc::new(Names { atime: true, ..(*self.names).clone() });
        self
    }

    /// Follows symbolic links in the ancestors of these paths, and nowhere else.
    #[must_use]
    pub(crate) fn leading_to(mut self, paths: &[Vec<u8>]) -> Self {
        self.requested = Arc::new(Requested { paths: paths.to_vec(), ..Requested::default() });
        self
    }

    /// Treats these paths as disk images. Symbolic links are followed, and a block device is read
    /// like a regular file.
    #[must_use]
    fn with_images(mut self, paths: &[Vec<u8>]) -> Self {
        let now = clock_gettime(ClockId::Realtime);
        let device_mtime = FileTime { secs: now.tv_sec, nanos: now.tv_nsec as u32 };
        self.requested =
            Arc::new(Requested { paths: paths.to_vec(), images: true, device_mtime, ..Requested::default() });
        self
    }

    /// [`Self::with_images`] or [`Self::leading_to`], as a backup of these paths needs it.
    #[must_use]
    pub(crate) fn for_backup(self, paths: &[Vec<u8>], are_images: bool) -> Self {
        if are_images { self.with_images(paths) } else { self.leading_to(paths) }
    }

    /// A requested path without its permitted links. It blocks.
    pub(crate) fn resolve(&self, path: &[u8]) -> io::Result<PathBuf> {
        Ok(OsString::from_vec(self.requested.resolve(path)?).into())
    }

    /// Lists mount points as [`super::mounts::Unexamined`], and reads from snapshots. Call it before anything is read.
    pub(crate) fn set_mounts(&self, table: MountTable, redirects: Redirects) {
        assert!(self.requested.view.set(View::new(table, redirects)).is_ok(), "the source is in use");
    }

    fn lister(&self) -> Lister {
        let RealSource { compute, names, requested, attribute_errors } = self;
        Lister {
            threads: compute.clone(),
            names: names.clone(),
            requested: requested.clone(),
            attribute_errors: attribute_errors.clone(),
        }
    }

    /// Runs a blocking call on a path, after resolving the permitted links in it.
    async fn at<T: Send + 'static>(
        &self,
        path: &[u8],
        call: impl FnOnce(&[u8]) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let path = path.to_vec();
        let requested = self.requested.clone();
        compute(&*self.compute, move || call(&requested.resolve(&path)?)).await
    }

    /// Opens a file. If a file server holds a lease on it, the first attempt breaks the lease, and
    /// the server has until `deadline` to release it.
    async fn open_by(&self, path: &[u8], want: usize, deadline: Instant) -> io::Result<Opened> {
        loop {
            let path = path.to_vec();
            let on = self.compute.clone();
            let requested = self.requested.clone();
            let opened = compute(&*self.compute, move || open_file(&path, want, on, &requested)).await;
            if !is_leased(&opened) || Instant::now() >= deadline {
                return opened;
            }
            tokio::time::sleep(LEASE_POLL).await;
        }
    }
}

fn is_leased(opened: &io::Result<Opened>) -> bool {
    opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

fn lease_deadline() -> Instant {
    Instant::now() + Duration::from_millis(FILE_LEASE_WAIT_MS)
}

/// The requested paths, and the resolved symbolic links among their ancestors.
#[derive(Default)]
struct Requested {
    paths: Vec<Vec<u8>>,
    /// The paths are disk images, so a link in the last component is followed too.
    images: bool,
    /// The mtime to report for block devices. A device node's own mtime does not track writes, so a
    /// restored image of one snapshot would seem to match the next.
    device_mtime: FileTime,
    links: OnceLock<Links>,
    view: OnceLock<View>,
}

/// Each link's resolved target, or the reason why it is not followed.
type Links = BTreeMap<Vec<u8>, Result<Vec<u8>, String>>;

impl Requested {
    fn is_image(&self, path: &[u8]) -> bool {
        self.images && self.paths.iter().any(|requested| requested == path)
    }

    fn view(&self) -> &View {
        self.view.get_or_init(View::default)
    }

    /// Resolves the permitted links in a path.
    fn resolve(&self, path: &[u8]) -> io::Result<Vec<u8>> {
        let links = self.links.get_or_init(|| self.follow());
        let mut above = Path::new(OsStr::from_bytes(path)).ancestors();
        match above.find_map(|above| links.get_key_value(above.as_os_str().as_bytes())) {
            None => Ok(path.to_vec()),
            Some((link, Ok(to))) => Ok([&to[..], &path[link.len()..]].concat()),
            Some((_, Err(why))) => Err(io::Error::other(why.clone())),
        }
    }

    fn follow(&self) -> Links {
        let mut links = Links::new();
        let mut known = BTreeSet::new();
        for path in &self.paths {
            let above = Path::new(OsStr::from_bytes(path)).ancestors().skip(usize::from(!self.images));
            // Stop at the first known ancestor: a list may name a million files of one tree.
            for link in above.take_while(|path| known.insert(*path)).filter(|path| path.is_symlink()) {
                let to = without_links(link).map(|to| to.into_os_string().into_vec());
                links.insert(link.as_os_str().as_bytes().to_vec(), to.map_err(|error| error.to_string()));
            }
        }
        links
    }
}

/// Resolves a path, following only links owned by root or the current user. Otherwise another user
/// could make a backup by root read files that they may not read.
fn without_links(path: &Path) -> io::Result<PathBuf> {
    let mut whole = PathBuf::from("/");
    let mut links = 0;
    let mut left: Vec<OsString> = path.iter().rev().map(OsStr::to_owned).collect();
    while let Some(name) = left.pop() {
        if name == ".." {
            whole.pop();
            continue;
        }
        // An absolute link target restarts at the root.
        let next = whole.join(name);
        // Hold the link open, so that it cannot be swapped between the owner check and
        // `readlinkat`.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = rustix::fs::open(&next, flags, Mode::empty())?;
        let stat = rustix::fs::fstat(&found)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
            whole = next;
            continue;
        }
        links += 1;
        if links > SYMLINKS_MAX {
            return Err(rustix::io::Errno::LOOP.into());
        }
        if ![0, rustix::process::geteuid().as_raw()].contains(&stat.st_uid) {
            let link = next.display();
            return Err(io::Error::other(format!("{link} is another user's link: name what it leads to")));
        }
        let to = OsString::from_vec(rustix::fs::readlinkat(&found, "", Vec::new())?.into_bytes());
        left.extend(Path::new(&to).iter().rev().map(OsStr::to_owned));
    }
    Ok(whole)
}

/// User and group names and other settings for building a [`Meta`].
#[derive(Clone)]
struct Names {
    accounts: Accounts,
    atime: bool,
}

#[async_trait]
impl Source for RealSource {
    fn take_attribute_error(&self, path: &[u8]) -> Option<io::Error> {
        self.attribute_errors.take(path)
    }

    async fn has_unique_inodes(&self, path: &[u8]) -> bool {
        self.at(path, |path| Ok(is_native(open(path, OFlags::PATH)?))).await.unwrap_or(false)
    }

    async fn is_mount_point(&self, path: &[u8]) -> bool {
        // Kernels before 5.8 do not report mount roots. A file is then saved rather than excluded.
        let is_mounted = |path: &[u8]| {
            let seen =
                rustix::fs::statx(open(path, OFlags::PATH)?, "", AtFlags::EMPTY_PATH, StatxFlags::TYPE)?;
            let is_dir = FileType::from_raw_mode(seen.stx_mode.into()) == FileType::Directory;
            let is_known = seen.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT);
            Ok(if is_known { seen.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) } else { is_dir })
        };
        self.at(path, is_mounted).await.unwrap_or(false)
    }

    async fn mounts_below(&self, path: &[u8]) -> Vec<Vec<u8>> {
        let below = |path: &[u8]| {
            let dir = as_path(path).canonicalize()?;
            let table = MountTable::read()?;
            let points = table.iter().filter(|mount| !mount.is_transient()).map(|mount| &mount.point);
            Ok(points
                .filter_map(|point| Some(point.strip_prefix(&dir).ok()?.as_os_str().as_bytes().to_vec()))
                .collect())
        };
        self.at(path, below).await.unwrap_or_default()
    }

    async fn is_own(&self, path: &[u8], depth: usize) -> bool {
        let is_left_out = move |path: &[u8]| {
            let path = Path::new(OsStr::from_bytes(path));
            Ok(path.ancestors().nth(depth).is_some_and(|source| own::is_left_out(path, source)))
        };
        own::is_candidate(path) && self.at(path, is_left_out).await.unwrap_or(false)
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        let names = self.names.clone();
        let is_image = self.requested.is_image(path);
        let device_mtime = self.requested.device_mtime;
        let requested = self.requested.clone();
        let describe = move |path: &[u8]| {
            let (described, lost) = stat_path(&requested.view().to_stat(path.into()), &names)?;
            let described = requested.view().as_live(described, || path.into())?;
            if let (true, FileKind::BlockDev { .. }) = (is_image, &described.kind) {
                return Ok((image(described, &fingerprint(open_quietly(path)?, device_mtime)?), None));
            }
            Ok((described, lost))
        };
        let (described, lost) = self.at(path, describe).await?;
        self.attribute_errors.set(path, lost);
        Ok(described)
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        self.lister()
            .list(path.to_vec(), usize::MAX)
            .await?
            .ok_or_else(|| io::Error::other("it has too many entries"))
    }

    async fn list_ahead(&self, paths: &[Vec<u8>]) -> Vec<Option<Box<dyn Listing>>> {
        self.lister().list_small(paths).await
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.open_by(path, want, lease_deadline()).await
    }

    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        match self.open(path, want).await {
            Err(error) if rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::LOOP) => {
                let to = self.at(path, |path| without_links(Path::new(OsStr::from_bytes(path)))).await?;
                self.open(to.as_os_str().as_bytes(), want).await
            }
            opened => opened,
        }
    }

    async fn open_all(&self, paths: &[Vec<u8>], want: usize) -> Vec<io::Result<Opened>> {
        let batch = paths.to_vec();
        let on = self.compute.clone();
        let requested = self.requested.clone();
        let open = move |path: &Vec<u8>| open_file(path, want, on.clone(), &requested);
        let mut all: Vec<_> = compute(&*self.compute, move || batch.iter().map(open).collect()).await;
        let deadline = lease_deadline();
        for (opened, path) in all.iter_mut().zip(paths) {
            if is_leased(opened) {
                *opened = self.open_by(path, want, deadline).await;
            }
        }
        all
    }
}

/// An open directory. It stays valid if its path is later renamed or replaced.
struct OpenDir {
    fd: OwnedFd,
    path: Vec<u8>,
    /// A slower path through `/proc` that always leads to this directory. Without `/proc`, it
    /// equals `path`.
    proc_path: Vec<u8>,
}

impl OpenDir {
    fn new(path: &[u8]) -> io::Result<Self> {
        let fd = retry(|| open(path, OFlags::PATH | OFlags::DIRECTORY)).map_err(|error| match error {
            rustix::io::Errno::LOOP => io::Error::other("the way to it leads through a link"),
            other => other.into(),
        })?;
        let proc_path = format!("/proc/self/fd/{}", fd.as_raw_fd());
        let proc_path = if *HAS_PROC { proc_path.into_bytes() } else { path.to_vec() };
        Ok(OpenDir { fd, path: path.to_vec(), proc_path })
    }
}

static HAS_PROC: LazyLock<bool> = LazyLock::new(|| Path::new("/proc/self/fd").exists());

/// Kernels before 5.6 lack `openat2`, and some sandboxes block unknown system calls.
static HAS_OPENAT2: LazyLock<bool> = LazyLock::new(|| {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    rustix::fs::openat2(CWD, "/", flags, Mode::empty(), ResolveFlags::NO_SYMLINKS).is_ok()
});

/// Opens an absolute path without following any symbolic link, in any component. A user could
/// replace a directory with a link after it was listed. A backup by root would then save files that
/// the user may not read, or give the user's program the owner and mode of another.
fn open(path: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if *HAS_OPENAT2 && path.len() <= PATH_BYTES_MAX {
        return rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS);
    }
    // Open one component at a time. This also handles paths that are too long for one call.
    let on_the_way = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
    let last = names.next_back().unwrap_or(b".");
    let mut dir = rustix::fs::open("/", on_the_way, Mode::empty())?;
    for name in names {
        dir = rustix::fs::openat(&dir, name, on_the_way, Mode::empty())?;
    }
    rustix::fs::openat(&dir, last, flags, Mode::empty())
}

/// Like [`stat_entry`], for an absolute path.
fn stat_path(path: &[u8], names: &Names) -> io::Result<(Stat, Option<String>)> {
    let slash = path.iter().rposition(|byte| *byte == b'/');
    let (dir, name) = path.split_at(slash.map_or(0, |at| at + 1));
    // The root is its own parent.
    stat_entry(&OpenDir::new(dir)?, if name.is_empty() { b"." } else { name }, names)
}

/// Stats a directory entry. Also returns the reason if extended attributes are missing.
#[allow(clippy::useless_conversion, reason = "some processors count links in fewer bits")]
fn stat_entry(dir: &OpenDir, entry: &[u8], names: &Names) -> io::Result<(Stat, Option<String>)> {
    let stat = retry(|| rustix::fs::statat(&dir.fd, entry, AtFlags::SYMLINK_NOFOLLOW))?;
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => FileKind::File { size: stat.st_size as u64 },
        FileType::Directory => FileKind::Dir,
        FileType::Symlink => FileKind::Symlink {
            target: retry(|| rustix::fs::readlinkat(&dir.fd, entry, Vec::new()))?.into_bytes(),
        },
        FileType::Fifo => FileKind::Fifo,
        FileType::Socket => FileKind::Socket,
        FileType::CharacterDevice => FileKind::CharDev { rdev: stat.st_rdev },
        FileType::BlockDevice => FileKind::BlockDev { rdev: stat.st_rdev },
        FileType::Unknown => return Err(io::Error::other("it is of a kind this program does not know")),
    };
    let name = |kind, id| names.accounts.names.get(&(kind, id)).cloned().unwrap_or_default();
    let (xattrs, lost) = xattrs(dir, entry, stat.st_ino);
    let meta = Meta {
        mode: stat.st_mode & 0o7777,
        uid: stat.st_uid,
        gid: stat.st_gid,
        user: name(AccountKind::User, stat.st_uid),
        group: name(AccountKind::Group, stat.st_gid),
        mtime: FileTime { secs: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 },
        ctime: FileTime { secs: stat.st_ctime, nanos: stat.st_ctime_nsec as u32 },
        atime: names.atime.then_some(FileTime { secs: stat.st_atime, nanos: stat.st_atime_nsec as u32 }),
        ino: stat.st_ino,
        dev: stat.st_dev,
        nlink: u64::from(stat.st_nlink),
        xattrs,
    };
    Ok((Stat { kind, meta }, lost))
}

/// Presents a block device as a regular file, dropping the metadata that describes only the device
/// node.
fn image(device: Stat, seen: &Fingerprint) -> Stat {
    let meta = Meta { mtime: seen.mtime, ctime: seen.ctime, nlink: 1, xattrs: Vec::new(), ..device.meta };
    Stat { kind: FileKind::File { size: seen.size }, meta }
}

/// Makes a path absolute and removes `.`, `..` and doubled slashes lexically, as restic does.
/// Symbolic links are not resolved.
pub fn absolute(path: &OsStr) -> io::Result<Vec<u8>> {
    os::absolute(path.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::source::join;
    use crate::files::xattr::CAPABILITY;
    use farshore_core::host::real::Processors;
    use rustix::fs::XattrFlags;

    fn source() -> RealSource {
        RealSource::new(Arc::new(Processors::new()))
    }

    #[tokio::test]
    async fn lists_in_order_with_every_kind_and_reads_whole_or_in_part() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &[u8]| join(dir.path().as_os_str().as_bytes(), name);
        std::fs::write(OsStr::from_bytes(&path(b"b\xff")), vec![7; 300_000]).unwrap();
        std::os::unix::fs::symlink("b", OsStr::from_bytes(&path(b"a"))).unwrap();
        std::fs::create_dir(OsStr::from_bytes(&path(b"c"))).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, &*path(b"d"), FileType::Fifo, Mode::RUSR, 0).unwrap();

        let source = source();
        let mut listing = source.list(dir.path().as_os_str().as_bytes()).await.unwrap();
        let page = listing.next().await.unwrap();
        let kinds: Vec<_> =
            page.iter().map(|l| (l.name.clone(), l.stat.as_ref().unwrap().kind.clone())).collect();
        assert_eq!(
            kinds,
            [
                (b"a".to_vec(), FileKind::Symlink { target: b"b".to_vec() }),
                (b"b\xff".to_vec(), FileKind::File { size: 300_000 }),
                (b"c".to_vec(), FileKind::Dir),
                (b"d".to_vec(), FileKind::Fifo),
            ]
        );
        assert!(listing.next().await.unwrap().is_empty());

        let whole = source.open(&path(b"b\xff"), 1 << 20).await.unwrap();
        assert!(whole.rest.is_none() && whole.head.len() == 300_000 && whole.seen.size == 300_000);
        let mut part = source.open(&path(b"b\xff"), 100_000).await.unwrap();
        let rest = part.rest.as_mut().unwrap();
        assert_eq!(rest.read(150_000).await.unwrap().len(), 150_000);
        assert_eq!(rest.read(150_000).await.unwrap().len(), 50_000);
        assert!(rest.read(1).await.unwrap().is_empty());
        assert_eq!(rest.fingerprint().await.unwrap(), whole.seen);
        for not_a_file in [&b"a"[..], b"c", b"d", b"missing"] {
            assert!(source.open(&path(not_a_file), 10).await.is_err(), "{not_a_file:?}");
        }
    }

    /// A user who replaces a directory with a link must not make root back up files from elsewhere.
    #[tokio::test]
    async fn a_link_in_the_place_of_a_directory_leads_nowhere() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for (tree, leads) in [("own", "mine"), ("secret", "theirs")] {
            std::fs::create_dir_all(at(tree).join("inner")).unwrap();
            std::os::unix::fs::symlink(leads, at(tree).join("link")).unwrap();
            let file = at(tree).join("file");
            std::fs::write(&file, tree).unwrap();
            // Not every file system supports extended attributes.
            let _ = rustix::fs::setxattr(&file, "user.of", tree.as_bytes(), XattrFlags::empty());
        }
        let short = dir.path().as_os_str().as_bytes().to_vec();
        // A path too long for one call also exercises the fallback for old kernels.
        let long = [&short[..], "/.".repeat(PATH_BYTES_MAX / 2).as_bytes()].concat();
        let source = source();
        let mut listing = source.list(&join(&short, b"own")).await.unwrap();
        for prefix in [&short, &long] {
            assert_eq!(source.open(&join(prefix, b"own/file"), 10).await.unwrap().head, "own");
            assert_eq!(source.stat(&join(prefix, b"own/inner")).await.unwrap().kind, FileKind::Dir);
        }
        std::fs::rename(at("own"), at("away")).unwrap();
        std::os::unix::fs::symlink("secret", at("own")).unwrap();
        let page = listing.next().await.unwrap();
        let found = |name: &[u8]| page.iter().find(|l| l.name == name).unwrap().stat.as_ref().unwrap();
        assert_eq!(found(b"link").kind, FileKind::Symlink { target: b"mine".to_vec() });
        assert!(found(b"file").meta.xattrs.iter().all(|(_, value)| value != b"secret"));
        for prefix in [&short, &long] {
            assert!(source.open(&join(prefix, b"own/file"), 10).await.is_err());
            assert!(source.stat(&join(prefix, b"own/file")).await.is_err());
            assert!(source.list(&join(prefix, b"own/inner")).await.is_err());
        }
    }

    /// A user who swaps a privileged program with their own file must not gain its capabilities.
    #[test]
    fn a_capability_is_that_of_the_file_that_was_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("program");
        std::fs::write(&program, "").unwrap();
        // A revision 2 capability set with `CAP_CHOWN`.
        let value = [&[0, 0, 0, 2, 1][..], &[0; 15]].concat();
        if rustix::fs::setxattr(&program, CAPABILITY, &value, XattrFlags::empty()).is_err() {
            return crate::testing::skip("only root can give capabilities");
        }
        let ino = rustix::fs::stat(&program).unwrap().st_ino;
        let dir = OpenDir::new(dir.path().as_os_str().as_bytes()).unwrap();
        let capable = |ino| xattrs(&dir, b"program", ino).0.iter().any(|(name, _)| name == CAPABILITY);
        assert!(capable(ino) && !capable(ino + 1));
    }

    /// `/data` is often a link to another disk, and `/data/shop` must still be backed up as a
    /// directory.
    #[tokio::test]
    async fn links_are_followed_on_the_way_to_what_was_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).into_os_string().into_vec();
        std::fs::create_dir_all(dir.path().join("disk/data/shop")).unwrap();
        std::fs::write(dir.path().join("disk/data/shop/file"), "sold").unwrap();
        for (link, to) in
            [("data", "disk/inner"), ("disk/inner", "../disk/data"), ("disk/data/shop/link", "file")]
        {
            std::os::unix::fs::symlink(to, dir.path().join(link)).unwrap();
        }
        let source = source().leading_to(&[at("data/shop"), at("data/shop/link")]);
        assert_eq!(source.stat(&at("data")).await.unwrap().kind, FileKind::Dir);
        assert_eq!(source.open(&at("data/shop/file"), 10).await.unwrap().head, "sold");
        let link = FileKind::Symlink { target: b"file".to_vec() };
        assert_eq!(source.stat(&at("data/shop/link")).await.unwrap().kind, link, "it is what was asked for");
        assert!(source.open(&at("data/shop/link"), 10).await.is_err());
        let inner = FileKind::Symlink { target: b"../disk/data".to_vec() };
        assert_eq!(
            source.stat(&at("disk/inner")).await.unwrap().kind,
            inner,
            "not an ancestor of a requested path"
        );

        std::os::unix::fs::symlink("link", dir.path().join("disk/data/shop/volume")).unwrap();
        let images = || self::source().with_images(&[at("data/shop/volume")]);
        assert_eq!(images().open(&at("data/shop/volume"), 10).await.unwrap().head, "sold");
        if std::os::unix::fs::lchown(dir.path().join("disk/inner"), Some(1), None).is_err() {
            return crate::testing::skip("only root can change link owners");
        }
        let refused = images().stat(&at("data/shop/volume")).await.unwrap_err();
        assert!(refused.to_string().contains("another user's"), "{refused}");
    }

    #[test]
    fn paths_become_absolute_by_text() {
        let absolute = |text: &str| String::from_utf8(super::absolute(OsStr::new(text)).unwrap()).unwrap();
        assert_eq!(absolute("/a//b/./c/../d/"), "/a/b/d");
        assert_eq!(absolute("/../.."), "/");
        assert!(absolute("x").starts_with('/') && absolute("x").ends_with("/x"));
    }
}
