//! A local directory as a [`Target`]. It uses only `*at` calls and opens each path component with
//! `O_NOFOLLOW`, so that no symbolic link in the target, existing or just restored, can redirect a
//! write. Blocking calls run on `Compute`.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

mod aside;
mod file;
mod groups;
mod owners;
mod preview;

pub use super::target_options::{TargetOptions, WriteMode, XattrFilter};

use super::accounts::{Accounts, is_acl};
use super::meta::{FileKind, FileTime, Meta, Xattr};
use super::own;
use super::syscalls::{names, reopen_dir, without_atime};
use super::target::{ExistingEntry, MetaOutcome, ReadAt, RelPath, Target, TargetFile, WholeFile};
use super::xattr::{self, unwanted};
use crate::wording::shell_quoted;
use async_trait::async_trait;
use farshore_core::host::{Compute, Entropy, Host, compute, random};
use farshore_core::id::{hex, sum_parts};
use farshore_core::limits::TREE_DEPTH_MAX;
use file::{NewFile, OpenFile, OpenForReading, RealFile};
use groups::Order;
use rustix::fs::{
    self, AtFlags, FileType, Mode, OFlags, StatxFlags, Timespec, Timestamps, UTIME_OMIT, XattrFlags,
};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Maximum cached directory handles. They save walking down from the root for each file.
const DIRS_OPEN_MAX: usize = 128;
/// The mode of a new directory until it gets its own. The sticky bit tells the next restore that nobody has
/// made it private on purpose.
const UNFINISHED_DIR_MODE: u32 = 0o1700;

/// A directory to restore into. Cheap to clone.
#[derive(Clone)]
pub struct RealTarget {
    root: Arc<Root>,
    compute: Arc<dyn Compute>,
}

struct Root {
    fd: Arc<OwnedFd>,
    /// Without symbolic links. Nothing is written through it.
    path: PathBuf,
    /// Open directories by path.
    dirs: Mutex<BTreeMap<RelPath, Arc<OwnedFd>>>,
    /// A random part of temporary names, so that concurrent restores into one directory do not
    /// collide.
    run: String,
    next: AtomicU64,
    /// The machine's boot time in Unix seconds, by its current clock.
    booted_secs: i64,
    /// Whether the process may change file owners.
    privileged: bool,
    /// Whether a dry run would have set the root's mode, which makes it writable.
    would_set_mode: AtomicBool,
    how: WriteMode,
    options: TargetOptions,
    /// Notices that have not been delivered yet.
    notices: Mutex<Vec<String>>,
    /// The users and groups that count in the target.
    accounts: Accounts,
    /// On a case-insensitive file system, the paths used by this restore. Case sensitivity is
    /// probed at the first write, because read-only users such as a dry run must not create files.
    claimed: OnceLock<Option<Claimed>>,
}

/// Maps the hash of a lowercased path to the hash of the spelling that claimed it.
type Claimed = Mutex<BTreeMap<[u8; 8], [u8; 8]>>;

impl RealTarget {
    /// Opens the directory, creating it and its parents if needed. Symbolic links in `path` itself
    /// are followed, because the operator chose it.
    pub async fn open(host: &Host, path: &Path, how: WriteMode) -> io::Result<Self> {
        Self::open_with(host, path, how, TargetOptions::default()).await
    }

    /// Like [`Self::open`], with further options.
    pub(crate) async fn open_with(
        host: &Host,
        path: &Path,
        how: WriteMode,
        options: TargetOptions,
    ) -> io::Result<Self> {
        let path = path.to_path_buf();
        let run = run_name(host.entropy.as_ref());
        let root = compute(host.compute.as_ref(), move || {
            std::fs::create_dir_all(&path)?;
            let fd = open_dir(|flags| fs::open(&path, flags, Mode::empty()))?;
            io::Result::Ok(Root {
                fd: Arc::new(fd),
                accounts: how.accounts(&path),
                // That fails below a directory that this user cannot search.
                path: path.canonicalize().unwrap_or(path),
                dirs: Mutex::default(),
                run,
                next: AtomicU64::new(0),
                booted_secs: clock_gettime(ClockId::Realtime).tv_sec
                    - clock_gettime(ClockId::Boottime).tv_sec,
                privileged: rustix::process::geteuid().is_root(),
                would_set_mode: AtomicBool::new(false),
                how,
                options,
                notices: Mutex::default(),
                claimed: OnceLock::new(),
            })
        })
        .await?;
        Ok(RealTarget { root: Arc::new(root), compute: host.compute.clone() })
    }

    /// Simulates a reboot after everything written so far.
    #[cfg(test)]
    pub(crate) fn after_reboot(mut self) -> Self {
        Arc::get_mut(&mut self.root).expect("the target is not shared yet").booted_secs = i64::MAX - 1;
        self
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Arc<Root>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let root = self.root.clone();
        compute(self.compute.as_ref(), move || job(&root)).await
    }
}

/// Opens a directory for reading, or with search permission alone, which is all that the ancestors
/// of restored files need.
fn open_dir(open: impl Fn(OFlags) -> rustix::io::Result<OwnedFd>) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    match open(flags | OFlags::RDONLY) {
        Err(rustix::io::Errno::ACCESS) => open(flags | OFlags::PATH),
        opened => opened,
    }
}

fn run_name(entropy: &dyn Entropy) -> String {
    hex(&random::<6>(entropy))
}

#[async_trait]
impl Target for RealTarget {
    async fn make_dir(&self, path: &RelPath) -> io::Result<()> {
        let path = path.clone();
        self.run(move |root| root.make_dir(&path)).await
    }
    async fn make_dirs(&self, paths: Vec<RelPath>) -> Vec<io::Result<()>> {
        let paths = paths.into_iter().map(|path| (path, ())).collect();
        self.for_each(paths, Order::ParentsFirst, |root, path, ()| root.make_dir(path)).await
    }
    async fn begin_file(&self, path: &RelPath, size: u64) -> io::Result<Box<dyn TargetFile>> {
        let path = path.clone();
        let file = self.run(move |root| OpenFile::begin(root.clone(), &path, size)).await?;
        Ok(Box::new(RealFile { file: Arc::new(file), compute: self.compute.clone() }))
    }
    async fn begun_file(&self, path: &RelPath, size: u64) -> io::Result<Option<Box<dyn TargetFile>>> {
        let path = path.clone();
        let file = self.run(move |root| OpenFile::begun(root.clone(), &path, size)).await?;
        let real = |file| {
            Box::new(RealFile { file: Arc::new(file), compute: self.compute.clone() }) as Box<dyn TargetFile>
        };
        Ok(file.map(real))
    }
    async fn look(&self, paths: &[RelPath]) -> Vec<io::Result<Option<ExistingEntry>>> {
        // Of two spellings of one name, the first in the snapshot wins. Each call reports its own
        // collision.
        paths.iter().for_each(|path| drop(self.root.check_case_collision(path)));
        let paths = paths.iter().map(|path| (path.clone(), ())).collect();
        self.for_each(paths, Order::ParentsFirst, |root, path, ()| root.look(path)).await
    }
    async fn open_file(&self, path: &RelPath) -> io::Result<Arc<dyn ReadAt>> {
        let path = path.clone();
        self.run(move |root| Ok(Arc::new(OpenForReading(root.open_file(&path)?)) as Arc<dyn ReadAt>)).await
    }
    async fn set_file_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let path = path.clone();
        let meta = meta.clone();
        self.run(move |root| {
            root.claim(&path)?;
            let file = match root.open_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    root.open_unreadable(&path)?
                }
                opened => opened?,
            };
            if root.may_set_meta(&file, &meta)? {
                Ok(root.file_meta(&file, &meta))
            } else {
                Err(io::Error::other("it has other hard links, whose attributes would change too"))
            }
        })
        .await
    }
    async fn may_set_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<bool> {
        let path = path.clone();
        let meta = meta.clone();
        self.run(move |root| root.may_set_meta(&root.open_file(&path)?, &meta)).await
    }
    async fn names(&self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        let dir = dir.clone();
        self.run(move |root| Ok(names(&*root.dir(&dir)?)?)).await
    }
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<bool> {
        let dir = dir.clone();
        self.run(move |root| Ok(mount(&*root.dir(&dir)?)? != mount(&*root.fd)?)).await
    }
    async fn is_protected(&self, path: &RelPath) -> io::Result<bool> {
        match path.as_bytes() {
            b"" => self.run(|root| own::is_within_own(&root.path)).await,
            path if own::is_candidate(path) => {
                let path = self.root.path.join(OsStr::from_bytes(path));
                self.run(move |_| own::is_protected(&path)).await
            }
            _ => Ok(false),
        }
    }
    async fn remove(&self, path: &RelPath) -> io::Result<()> {
        let path = path.clone();
        self.run(move |root| {
            let (dir, name) = root.place(&path)?;
            // Cached handles may refer to directories that are being removed.
            root.dirs.lock().expect("lock poisoned").clear();
            remove(&*dir, &name, mount(&*dir)?, 0)
        })
        .await
    }
    async fn set_aside(&self, path: &RelPath, to: &RelPath, leaves: bool) -> io::Result<()> {
        let path = path.clone();
        let to = to.clone();
        self.run(move |root| root.set_aside(&path, &to, leaves)).await
    }
    async fn read_link(&self, path: &RelPath) -> io::Result<Vec<u8>> {
        let path = path.clone();
        self.run(move |root| {
            let (dir, name) = root.place(&path)?;
            Ok(fs::readlinkat(&*dir, &name[..], Vec::new())?.into_bytes())
        })
        .await
    }
    async fn symlink(&self, path: &RelPath, to: &[u8], meta: &Meta) -> io::Result<MetaOutcome> {
        let path = path.clone();
        let link = (to.to_vec(), meta.clone());
        self.run(move |root| root.symlink(&path, link)).await
    }
    async fn symlinks(&self, links: Vec<(RelPath, (Vec<u8>, Meta))>) -> Vec<io::Result<MetaOutcome>> {
        // Of two spellings of one name, the first in the snapshot wins.
        links.iter().for_each(|(path, _)| drop(self.root.check_case_collision(path)));
        self.for_each(links, Order::ParentsFirst, Root::symlink).await
    }
    async fn hard_link(&self, first: &RelPath, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let first = first.clone();
        let path = path.clone();
        let meta = meta.clone();
        self.run(move |root| {
            let (from, name) = root.place(&first)?;
            let linked = root.replace(&path, |dir, temp| {
                fs::linkat(&*from, OsStr::from_bytes(&name), dir, temp, AtFlags::empty())?;
                Ok(MetaOutcome::default())
            });
            match linked {
                Err(error) if is_link_impossible(&error) => copy(root, &first, &path, &meta, error),
                linked => linked,
            }
        })
        .await
    }
    async fn special(&self, path: &RelPath, kind: &FileKind, meta: &Meta) -> io::Result<MetaOutcome> {
        let (file_type, rdev) = match kind {
            FileKind::Fifo => (FileType::Fifo, 0),
            FileKind::Socket => (FileType::Socket, 0),
            FileKind::CharDev { rdev } => (FileType::CharacterDevice, *rdev),
            FileKind::BlockDev { rdev } => (FileType::BlockDevice, *rdev),
            FileKind::File { .. } | FileKind::Dir | FileKind::Symlink { .. } => {
                return Err(io::Error::other("not a special file"));
            }
        };
        let path = path.clone();
        let meta = meta.clone();
        self.run(move |root| {
            root.replace(&path, |dir, temp| {
                fs::mknodat(dir, temp, file_type, Mode::from_raw_mode(0o600), rdev)?;
                Ok(root.link_meta(dir, temp, &meta, true))
            })
        })
        .await
    }
    async fn set_dir_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let path = path.clone();
        let meta = meta.clone();
        self.run(move |root| root.set_dir_meta(&path, meta)).await
    }
    async fn set_dirs_meta(&self, dirs: Vec<(RelPath, Meta)>) -> Vec<io::Result<MetaOutcome>> {
        self.for_each(dirs, Order::ParentsLast, Root::set_dir_meta).await
    }
    async fn check_writes(&self, paths: Vec<RelPath>) -> Vec<io::Result<()>> {
        let root = self.root.clone();
        compute(self.compute.as_ref(), move || paths.iter().map(|path| root.check_write(path)).collect())
            .await
    }
    fn take_notices(&self) -> Vec<String> {
        std::mem::take(&mut self.root.notices.lock().expect("lock poisoned"))
    }
    async fn write_files(&self, files: Vec<WholeFile>) -> Vec<io::Result<MetaOutcome>> {
        let root = self.root.clone();
        compute(self.compute.as_ref(), move || file::write_all(&root, &files)).await
    }
}

impl Root {
    /// Opens the directory at a path. Fails if any component is not a directory, in particular if
    /// it is a symbolic link.
    fn dir(&self, path: &RelPath) -> io::Result<Arc<OwnedFd>> {
        if path.as_bytes().is_empty() {
            return Ok(self.fd.clone());
        }
        self.check_case_collision(path)?;
        if let Some(fd) = self.dirs.lock().expect("lock poisoned").get(path) {
            return Ok(fd.clone());
        }
        let (parent, name) = self.place(path)?;
        let opened =
            open_dir(|flags| fs::openat(&*parent, &name[..], flags | OFlags::NOFOLLOW, Mode::empty()));
        let fd = Arc::new(opened.map_err(|error| self.explain_link(path, error.into()))?);
        let mut dirs = self.dirs.lock().expect("lock poisoned");
        if dirs.len() >= DIRS_OPEN_MAX {
            dirs.clear();
        }
        dirs.insert(path.clone(), fd.clone());
        Ok(fd)
    }

    /// Says how to restore a directory whose place a link to another has taken.
    fn explain_link(&self, path: &RelPath, error: io::Error) -> io::Error {
        let path = super::as_path(path.as_bytes());
        let link = self.path.join(path);
        let is_link = error.kind() == io::ErrorKind::NotADirectory && link.is_dir();
        if !is_link {
            return error;
        }
        let Some(spec) = self.options.spec.as_ref() else { return error };
        let command =
            format!("farshore restore {} --target {}", shell_quoted(&spec.join(path)), shell_quoted(&link));
        io::Error::new(
            error.kind(),
            format!(
                "a symbolic link is in the way of a directory: move it elsewhere, or restore through it with: {command}"
            ),
        )
    }

    /// Returns the open parent directory of a path, and its last component.
    fn place(&self, path: &RelPath) -> io::Result<(Arc<OwnedFd>, Vec<u8>)> {
        let (parent, name) = path.split().ok_or_else(|| io::Error::from(io::ErrorKind::IsADirectory))?;
        Ok((self.dir(&parent)?, self.options.shared.name_of(path, name)))
    }

    fn look(&self, path: &RelPath) -> io::Result<Option<ExistingEntry>> {
        // On a case-insensitive file system, the existing file may belong to another entry and must
        // not be replaced.
        self.check_case_collision(path)?;
        let is_root = *path == RelPath::root();
        let stat = if is_root {
            fs::fstat(&*self.fd).map_err(io::Error::from)
        } else {
            self.place(path)
                .and_then(|(dir, name)| Ok(fs::statat(&*dir, &name[..], AtFlags::SYMLINK_NOFOLLOW)?))
        };
        match stat {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
            Ok(stat) => {
                let kind = FileType::from_raw_mode(stat.st_mode);
                let is_file = kind == FileType::RegularFile;
                let is_unfinished =
                    kind == FileType::Directory && stat.st_mode & 0o1777 == UNFINISHED_DIR_MODE;
                let is_new = is_unfinished || is_root && self.options.is_new;
                Ok(Some(ExistingEntry {
                    file: is_file.then_some(stat.st_size as u64),
                    is_dir: kind == FileType::Directory,
                    is_symlink: kind == FileType::Symlink,
                    mode: if is_new { 0o777 } else { stat.st_mode & 0o777 },
                    inode: stat.st_ino,
                    shared: is_file && stat.st_nlink > 1,
                    mtime: FileTime { secs: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 },
                    // Allow a second of slack, because both clocks were truncated to seconds.
                    this_boot: stat.st_ctime > self.booted_secs + 1,
                }))
            }
        }
    }

    /// Opens the regular file at a path. Does not block if a pipe has replaced it.
    fn open_file(&self, path: &RelPath) -> io::Result<OwnedFd> {
        let (dir, name) = self.place(path)?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
        let fd =
            without_atime(flags, |flags| fs::openat(&*dir, OsStr::from_bytes(&name), flags, Mode::empty()))?;
        match FileType::from_raw_mode(fs::fstat(&fd)?.st_mode) {
            FileType::RegularFile => Ok(fd),
            _ => Err(io::Error::other("it is not a regular file")),
        }
    }

    /// Opens a file that its owner may not read, like `/etc/shadow` on some systems, by adding read
    /// permission. The caller must set the file's mode afterwards.
    fn open_unreadable(&self, path: &RelPath) -> io::Result<OwnedFd> {
        let (dir, name) = self.place(path)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = fs::openat(&*dir, OsStr::from_bytes(&name), flags, Mode::empty())?;
        let stat = fs::fstat(&fd)?;
        if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_nlink == 1 {
            let mode = Mode::from_raw_mode(stat.st_mode) | Mode::RUSR;
            fs::chmod(format!("/proc/self/fd/{}", fd.as_raw_fd()), mode)?;
        }
        self.open_file(path)
    }

    /// Claims a path before writing to it. The first call probes whether the file system is
    /// case-insensitive.
    fn claim(&self, path: &RelPath) -> io::Result<()> {
        let upper = |_: &OwnedFd, name: &str| fs::statat(&*self.fd, name.to_uppercase(), AtFlags::empty());
        self.claimed.get_or_init(|| self.probe(&self.fd, upper).map(|_| Claimed::default()));
        self.check_case_collision(path)
    }

    /// On a case-insensitive file system, rejects a path that collides with another path of this
    /// restore. Otherwise one file would replace the other, or `--delete` would empty the other
    /// directory. The first spelling seen wins, whether or not it was written.
    fn check_case_collision(&self, path: &RelPath) -> io::Result<()> {
        let Some(Some(claimed)) = self.claimed.get() else { return Ok(()) };
        let path = path.as_bytes();
        let low = match std::str::from_utf8(path) {
            Ok(text) => text.to_lowercase().into_bytes(),
            Err(_) => path.to_ascii_lowercase(),
        };
        let own = sum_parts(&[path]);
        let low = sum_parts(&[&low]);
        let first = *claimed.lock().expect("lock poisoned").entry(low).or_insert(own);
        if first == own {
            Ok(())
        } else {
            Err(io::Error::other("the file system is case-insensitive, and another entry has the same name"))
        }
    }

    /// Creates a temporary file in a directory to probe the file system. Returns `None` if the
    /// probe fails. The directory's mtime is preserved, because the restore may not set it later.
    fn probe<T>(
        &self,
        dir: &OwnedFd,
        ask: impl FnOnce(&OwnedFd, &str) -> rustix::io::Result<T>,
    ) -> Option<T> {
        let temp = self.temp_name();
        let was = fs::fstat(dir).ok()?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let made = fs::openat(dir, temp.as_str(), flags, Mode::from_raw_mode(0o600)).ok()?;
        let answer = ask(&made, &temp).ok();
        let _ = fs::unlinkat(dir, temp.as_str(), AtFlags::empty());
        let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
        let last_modification = Timespec { tv_sec: was.st_mtime, tv_nsec: was.st_mtime_nsec as i64 };
        let _ = fs::futimens(dir, &Timestamps { last_access, last_modification });
        answer
    }

    fn make_dir(&self, path: &RelPath) -> io::Result<()> {
        if path.as_bytes().is_empty() {
            return Ok(());
        }
        self.claim(path)?;
        let (parent, name) = self.place(path)?;
        match fs::mkdirat(&*parent, &name[..], Mode::from_raw_mode(UNFINISHED_DIR_MODE)) {
            Err(rustix::io::Errno::EXIST) => {}
            other => other?,
        }
        // Opening it proves that it is a directory and not a link. An earlier restore may have
        // given it a restrictive mode.
        grant_owner_access(&*self.dir(path)?)
    }

    fn set_dir_meta(&self, path: &RelPath, mut meta: Meta) -> io::Result<MetaOutcome> {
        let dir = self.dir(path)?;
        // A mount point that the backup has not examined says nothing of what is mounted there now.
        if meta == (Meta { mode: meta.mode, ..Meta::placeholder() })
            && self.place(path).is_ok_and(|(parent, _)| mount(&*parent).ok() != mount(&*dir).ok())
        {
            return Ok(MetaOutcome::default());
        }
        // Keep the root writable for the next restore: `make_dir` unlocks only the directories
        // below it.
        if *path == RelPath::root() && !self.privileged {
            meta.mode |= 0o700;
        }
        let mut kept = MetaOutcome::default();
        if fs::fcntl_getfl(&*dir)?.contains(OFlags::PATH) {
            let set = reopen_dir(&*dir).map(|dir| kept = self.file_meta(&dir, &meta));
            kept.note("mode and times", set);
        } else {
            kept = self.file_meta(&dir, &meta);
        }
        if !kept.lost.is_empty() && self.is_foreign_and_as_saved(&dir, &meta) {
            kept.lost.clear();
        }
        Ok(kept)
    }

    /// Whether a directory is another user's, like `/home`, and already has its saved owner and mode.
    /// That this user cannot change it is then harmless, unless it lacks a saved ACL.
    fn is_foreign_and_as_saved(&self, dir: &OwnedFd, meta: &Meta) -> bool {
        !self.privileged
            && !self.xattrs(meta).any(is_acl)
            && fs::fstat(dir).is_ok_and(|stat| {
                stat.st_uid != rustix::process::geteuid().as_raw()
                    && (stat.st_uid, stat.st_gid) == self.numbers(meta)
                    && stat.st_mode & 0o7777 == meta.mode & 0o7777
            })
    }

    fn symlink(&self, path: &RelPath, (to, meta): (Vec<u8>, Meta)) -> io::Result<MetaOutcome> {
        self.replace(path, |dir, temp| {
            fs::symlinkat(OsStr::from_bytes(&to), dir, temp)?;
            Ok(self.link_meta(dir, temp, &meta, false))
        })
    }

    fn temp_name(&self) -> String {
        format!(".farshore-{}-{}.tmp", self.run, self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Creates an entry under a temporary name and renames it into place, replacing any existing
    /// one.
    fn replace(
        &self,
        path: &RelPath,
        make: impl FnOnce(BorrowedFd<'_>, &str) -> io::Result<MetaOutcome>,
    ) -> io::Result<MetaOutcome> {
        self.claim(path)?;
        let (dir, name) = self.place(path)?;
        let temp = self.temp_name();
        let result = make(dir.as_fd(), &temp).and_then(|kept| {
            fs::renameat(&*dir, temp.as_str(), &*dir, OsStr::from_bytes(&name))?;
            Ok(kept)
        });
        // Unlink after success too: renaming one hard link onto another link to the same file does
        // nothing and keeps both.
        let _ = fs::unlinkat(&*dir, temp.as_str(), AtFlags::empty());
        result
    }

    /// Whether setting these attributes affects no other file. An existing hard link may belong to
    /// an unrelated file: deduplication tools link identical files, and a user with write access
    /// can link a file that they want to own. A file with several links therefore qualifies only if
    /// the snapshot has it hard-linked too, and its owner and mode already match.
    fn may_set_meta(&self, file: &OwnedFd, meta: &Meta) -> io::Result<bool> {
        let stat = fs::fstat(file)?;
        let owner = self.numbers(meta);
        let mode = MetaOutcome::default().mode(owner, self.safe_mode(meta), || Ok(stat));
        let same = Mode::from_raw_mode(stat.st_mode) == mode
            && (!self.privileged || (stat.st_uid, stat.st_gid) == owner);
        Ok(stat.st_nlink == 1 || (meta.nlink > 1 && same))
    }

    /// Sets the attributes of an open file or directory. The order matters:
    /// - Changing the owner clears set-id bits and capabilities.
    /// - User attributes need write permission, which the mode may remove.
    /// - Setting the mode rewrites the mask of an ACL.
    /// - Timestamps come last, so that no later step changes mtime.
    fn file_meta(&self, fd: &OwnedFd, meta: &Meta) -> MetaOutcome {
        self.new_file_meta(fd, meta, None)
    }

    /// Like [`Self::file_meta`], without the calls that `new` shows to be needless.
    fn new_file_meta(&self, fd: &OwnedFd, meta: &Meta, new: Option<NewFile>) -> MetaOutcome {
        let mut kept = MetaOutcome::default();
        if self.privileged && new.is_none_or(|new| new.owner != self.numbers(meta)) {
            kept.note("owner", self.owner(meta).and_then(|(uid, gid)| fs::fchown(fd, uid, gid)));
        }
        let had = match new {
            Some(NewFile { inherits_xattrs: false, .. }) => Vec::new(),
            _ => kept.xattr_list(xattr::list(|buffer| fs::flistxattr(fd, buffer))),
        };
        for name in unwanted(&had, meta).filter(|name| self.restores_xattr(name)) {
            kept.note_xattr(name, fs::fremovexattr(fd, OsStr::from_bytes(name)));
        }
        let (lists, plain): (Vec<&Xattr>, Vec<&Xattr>) = self.xattrs(meta).partition(|xattr| is_acl(xattr));
        let set = |xattr: &Xattr| {
            fs::fsetxattr(fd, OsStr::from_bytes(&xattr.0), &self.local_value(xattr), XattrFlags::empty())
        };
        plain.into_iter().for_each(|x| kept.note_xattr(&x.0, set(x)));
        let mode = kept.mode(self.numbers(meta), self.safe_mode(meta), || fs::fstat(fd));
        kept.note("mode", fs::fchmod(fd, mode));
        lists.into_iter().for_each(|x| kept.note_xattr(&x.0, set(x)));
        kept.note("times", fs::futimens(fd, &times(meta)));
        kept
    }

    /// Sets the attributes of a symbolic link or special file by name. Opening a device or pipe
    /// could block or have side effects.
    fn link_meta(&self, dir: BorrowedFd<'_>, name: &str, meta: &Meta, special: bool) -> MetaOutcome {
        let mut kept = MetaOutcome::default();
        let nofollow = AtFlags::SYMLINK_NOFOLLOW;
        if self.privileged {
            let set = self.owner(meta).and_then(|(uid, gid)| fs::chownat(dir, name, uid, gid, nofollow));
            kept.note("owner", set);
        }
        let path = format!("/proc/self/fd/{}/{name}", dir.as_raw_fd());
        // Listing fails without /proc. The entry was just created, so assume there is nothing to
        // remove.
        let had = xattr::list(|buffer| fs::llistxattr(&path, buffer)).unwrap_or_default();
        for name in unwanted(&had, meta).filter(|name| self.restores_xattr(name)) {
            kept.note_xattr(name, fs::lremovexattr(&path, OsStr::from_bytes(name)));
        }
        for xattr @ (name, _) in self.xattrs(meta) {
            let set =
                fs::lsetxattr(&path, OsStr::from_bytes(name), &self.local_value(xattr), XattrFlags::empty());
            kept.note_xattr(name, set);
        }
        if special {
            let set = special_mode(&mut kept, dir, name, self.numbers(meta), self.safe_mode(meta));
            kept.note("mode", set);
        }
        kept.note("times", fs::utimensat(dir, name, &times(meta), nofollow));
        kept
    }
}

impl Root {
    fn restores_xattr(&self, name: &[u8]) -> bool {
        self.options.xattr_filter.as_ref().is_none_or(|admits| admits(name))
    }

    /// The extended attributes of an entry that are to be restored.
    fn xattrs<'a>(&self, meta: &'a Meta) -> impl Iterator<Item = &'a Xattr> {
        meta.xattrs.iter().filter(|(name, _)| self.restores_xattr(name))
    }
}

/// Identifies a mounted file system by device and mount id. The mount id distinguishes bind mounts
/// of the same device.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mount(u64, Option<u64>);

fn mount(dir: impl AsFd) -> io::Result<Mount> {
    let seen = fs::statx(&dir, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID);
    // Kernels before 5.8 do not report the mount id.
    let known =
        seen.ok().filter(|seen| StatxFlags::from_bits_retain(seen.stx_mask).contains(StatxFlags::MNT_ID));
    Ok(Mount(fs::fstat(dir)?.st_dev, known.map(|seen| seen.stx_mnt_id)))
}

/// Removes a directory entry recursively, staying on the mount `on`. Holds one directory open per
/// level and follows no links.
fn remove(dir: impl AsFd, name: &[u8], on: Mount, depth: usize) -> io::Result<()> {
    let shown = OsStr::from_bytes(name);
    match fs::unlinkat(&dir, shown, AtFlags::empty()) {
        Ok(()) => return Ok(()),
        Err(rustix::io::Errno::ISDIR | rustix::io::Errno::PERM) => {}
        Err(error) => return Err(error.into()),
    }
    if depth >= TREE_DEPTH_MAX {
        return Err(io::Error::other("directories are nested too deeply"));
    }
    let inner = open_dir(|flags| fs::openat(&dir, shown, flags | OFlags::NOFOLLOW, Mode::empty()))?;
    if mount(&inner)? != on {
        return Err(io::Error::other("another file system is mounted there"));
    }
    grant_owner_access(&inner)?;
    for name in names(&inner)? {
        remove(&inner, &name, on, depth + 1)?;
    }
    Ok(fs::unlinkat(&dir, shown, AtFlags::REMOVEDIR)?)
}

/// Gives the owner full access to a directory, which is needed to create or remove entries in it.
fn grant_owner_access(dir: &OwnedFd) -> io::Result<()> {
    let mode = Mode::from_raw_mode(fs::fstat(dir)?.st_mode);
    if !mode.contains(Mode::RWXU) {
        // This fails for another user's directory. The operation that follows then reports the
        // error.
        let by_path = |_| fs::chmod(format!("/proc/self/fd/{}", dir.as_raw_fd()), mode | Mode::RWXU);
        let _ = fs::fchmod(dir, mode | Mode::RWXU).or_else(by_path);
    }
    Ok(())
}

/// Whether the error means that a hard link is impossible: across file systems, unsupported, or too
/// many links.
fn is_link_impossible(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::XDEV | Errno::MLINK | Errno::PERM | Errno::OPNOTSUPP))
}

/// Copies a finished file where a hard link is impossible. Returns the error `why` if the source is
/// not a readable regular file.
fn copy(
    root: &Arc<Root>,
    first: &RelPath,
    path: &RelPath,
    meta: &Meta,
    why: io::Error,
) -> io::Result<MetaOutcome> {
    let Ok(from) = root.open_file(first) else { return Err(why) };
    let size = fs::fstat(&from)?.st_size as u64;
    let copy = OpenFile::begin(root.clone(), path, size)?;
    copy.copy_from(&from, size)?;
    let mut kept = copy.finish(meta)?;
    kept.lost.push(format!("it is a copy of {first}, not a hard link: {why}"));
    Ok(kept)
}

/// Sets the mode through a handle, because `chmod` by name would follow a link that has replaced
/// the file.
fn special_mode(
    kept: &mut MetaOutcome,
    dir: BorrowedFd<'_>,
    name: &str,
    owner: (u32, u32),
    mode: u32,
) -> rustix::io::Result<()> {
    let fd = fs::openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    let stat = fs::fstat(&fd)?;
    if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
        return Err(rustix::io::Errno::LOOP);
    }
    let mode = kept.mode(owner, mode, || Ok(stat));
    fs::chmod(format!("/proc/self/fd/{}", fd.as_raw_fd()), mode)
}

fn times(meta: &Meta) -> Timestamps {
    let spec = |t: FileTime| Timespec { tv_sec: t.secs, tv_nsec: i64::from(t.nanos.min(999_999_999)) };
    Timestamps { last_access: spec(meta.atime.unwrap_or(meta.mtime)), last_modification: spec(meta.mtime) }
}

impl MetaOutcome {
    /// The permission bits to set on the file described by `stat`. A set-id bit is dropped unless
    /// the file has the recorded user or group, so that one user's program never runs as another
    /// user.
    fn mode(
        &mut self,
        owner: (u32, u32),
        mode: u32,
        stat: impl FnOnce() -> rustix::io::Result<fs::Stat>,
    ) -> Mode {
        let stat = (mode & 0o6000 != 0).then(stat).and_then(Result::ok);
        let (uid, gid) = stat.map_or((None, None), |stat| (Some(stat.st_uid), Some(stat.st_gid)));
        let user = if uid == Some(owner.0) { 0 } else { 0o4000 };
        let group = if gid == Some(owner.1) { 0 } else { 0o2000 };
        let left_out = mode & (user | group);
        if left_out != 0 {
            self.lost.push("set-id bits: it belongs to another user or group here".into());
        }
        Mode::from_raw_mode(mode & 0o7777 & !left_out)
    }
    fn note(&mut self, what: &str, result: rustix::io::Result<()>) {
        if let Err(error) = result {
            self.lost.push(format!("{what}: {}", io::Error::from(error)));
        }
    }
    fn xattr_list(&mut self, listed: rustix::io::Result<Vec<u8>>) -> Vec<u8> {
        self.note("old xattrs were not removed", listed.as_ref().map(drop).map_err(|error| *error));
        listed.unwrap_or_default()
    }
    fn note_xattr(&mut self, name: &[u8], result: rustix::io::Result<()>) {
        if let Err(error) = result {
            let name = String::from_utf8_lossy(name);
            self.lost.push(format!("xattr {name}: {}", io::Error::from(error)));
        }
    }
}

#[cfg(test)]
mod tests;
