//! The user's disks, and the source through which a backup reads them.

use crate::world::is_in;
use async_trait::async_trait;
use farshore_client::files::{FileKind, FileTime, Fingerprint, Listed, Listing, Meta, Opened, Source, Stat};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tokio::sync::Barrier;

pub const MOUNT: &str = "/top/a/disk";
pub const DIRS: [&str; 6] = ["/top", "/top/a", "/top/a/sub", "/top/a/sub/deep", MOUNT, "/top/b"];
/// Larger files are left out by the jobs that have a limit.
pub const SIZE_LIMIT: u64 = 50;

#[derive(Clone, Debug, PartialEq)]
pub struct File {
    /// It stays while the file lives.
    pub ino: u64,
    /// Each write gives a later one, which is also the mtime in seconds.
    pub version: u64,
    pub changed_ms: u64,
    pub text: String,
}

/// Volume 0 has all directories. The others can be mounted on one of them.
#[derive(Clone, Default)]
pub struct Disks {
    pub files: BTreeMap<(u64, String), File>,
    pub mounted: u64,
    /// A bind mount has the device of volume 0.
    pub is_bound: bool,
    pub unreadable: Option<&'static str>,
    /// Each boot renumbers the devices, and with them the ids of some file systems.
    pub boots: u64,
    /// It has a tree without the directories above its paths, as restic's of a relative path has.
    pub is_import: bool,
    /// A backup meets another task there twice, once it has read all files.
    pub pause: Option<Arc<Barrier>>,
}

impl Disks {
    pub fn volume_of(&self, path: &str) -> u64 {
        if is_in(path, MOUNT) { self.mounted } else { 0 }
    }

    pub fn get(&self, path: &str) -> Option<&File> {
        self.files.get(&(self.volume_of(path), path.into()))
    }

    pub fn visible(&self) -> impl Iterator<Item = (&str, &File)> {
        let all = self.files.iter().filter(|((volume, path), _)| *volume == self.volume_of(path));
        all.map(|((_, path), file)| (path.as_str(), file))
    }

    pub fn is_alive(&self, ino: u64) -> bool {
        self.files.values().any(|file| file.ino == ino)
    }

    pub fn crosses(&self, source: &str, path: &str) -> bool {
        !self.is_bound && self.volume_of(source) != self.volume_of(path)
    }

    fn describe(&self, path: &str) -> io::Result<Stat> {
        let volume = if self.is_bound { 0 } else { self.volume_of(path) };
        let mut meta = Meta { mode: 0o755, nlink: 1, dev: 100 * self.boots + volume, ..Meta::default() };
        meta.uid = rustix::process::geteuid().as_raw();
        meta.gid = rustix::process::getegid().as_raw();
        let Some(file) = self.get(path) else {
            let is_dir =
                path == "/" || !self.is_import && DIRS[..2].iter().chain(&[MOUNT]).any(|dir| *dir == path);
            let is_dir = is_dir || self.visible().any(|(inner, _)| is_in(inner, path));
            return is_dir.then_some(Stat { kind: FileKind::Dir, meta }).ok_or(ErrorKind::NotFound.into());
        };
        meta.ino = file.ino;
        meta.mtime = FileTime { secs: file.version as i64, nanos: 0 };
        meta.ctime = FileTime::from_ms(file.changed_ms as i64);
        Ok(Stat { kind: FileKind::File { size: file.text.len() as u64 }, meta })
    }

    fn check(&self, path: &str) -> io::Result<()> {
        match self.unreadable {
            Some(shut) if is_in(path, shut) => Err(ErrorKind::PermissionDenied.into()),
            _ => Ok(()),
        }
    }
}

fn text(path: &[u8]) -> &str {
    std::str::from_utf8(path).unwrap()
}

struct Page(Vec<Listed>);

#[async_trait]
impl Listing for Page {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        Ok(std::mem::take(&mut self.0))
    }
}

#[async_trait]
impl Source for Disks {
    fn is_snapshot(&self) -> bool {
        self.is_import
    }

    async fn is_mount_point(&self, path: &[u8]) -> bool {
        self.mounted > 0 && text(path) == MOUNT
    }

    async fn mounts_below(&self, path: &[u8]) -> Vec<Vec<u8>> {
        let rest = if self.mounted > 0 { MOUNT.strip_prefix(text(path)) } else { None };
        rest.map(|rest| rest.trim_start_matches('/').into()).into_iter().collect()
    }

    async fn volume_id(&self, path: &[u8]) -> Option<u64> {
        if let Some(pause) = &self.pause
            && text(path) == DIRS[0]
        {
            pause.wait().await;
            pause.wait().await;
        }
        Some(match self.volume_of(text(path)) {
            1 => 100 * self.boots + 1,
            volume => volume,
        })
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        self.describe(text(path))
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let dir = text(path).trim_end_matches('/');
        self.describe(text(path))?;
        self.check(dir)?;
        let paths = self.visible().map(|(path, _)| path).chain(DIRS.into_iter().filter(|_| !self.is_import));
        let names =
            paths.filter(|path| is_in(path, dir)).filter_map(|path| path[dir.len()..].split('/').nth(1));
        let listed = |name: &str| {
            Some(Listed { name: name.into(), stat: Ok(self.describe(&format!("{dir}/{name}")).ok()?) })
        };
        Ok(Box::new(Page(BTreeSet::from_iter(names).into_iter().filter_map(listed).collect())))
    }

    async fn open(&self, path: &[u8], _: usize) -> io::Result<Opened> {
        let file = self.get(text(path)).ok_or(ErrorKind::NotFound)?;
        self.check(text(path))?;
        let seen = Fingerprint::of(file.text.len() as u64, &self.describe(text(path))?.meta);
        Ok(Opened { head: file.text.clone().into(), seen, rest: None })
    }
}
