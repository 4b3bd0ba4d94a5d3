//! A file system in memory, with the system calls that change it, as the source of a backup.

use crate::world::is_in;
use async_trait::async_trait;
use farshore_client::files::{FileKind, FileTime, Fingerprint, Listed, Listing, Meta, Opened, Source, Stat};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

pub const TOP: &str = "/top";

#[derive(Clone, Debug)]
pub enum Data {
    Text(&'static str),
    /// So many bytes that no other version has.
    Filler(u64),
    Link(String),
}

#[derive(Clone, Debug)]
struct File {
    /// Each write gives a later one, which is also the inode and the mtime in seconds.
    version: u64,
    changed_ms: u64,
    data: Data,
}

impl File {
    fn size(&self) -> u64 {
        if let Data::Filler(size) = self.data { size } else { self.bytes().len() as u64 }
    }

    fn bytes(&self) -> Vec<u8> {
        match self.data {
            Data::Filler(size) => format!("{}\n", self.version).bytes().cycle().take(size as usize).collect(),
            Data::Text(text) => format!("{text}\n# {}", self.version).into(),
            Data::Link(_) => Vec::new(),
        }
    }
}

/// A directory exists while it has a file or a mount.
#[derive(Clone, Default)]
pub struct Disks {
    /// By their volumes and paths.
    files: BTreeMap<(u64, String), File>,
    /// Volume 0 is mounted everywhere else.
    pub mounts: BTreeMap<String, u64>,
    pub unreadable: BTreeSet<String>,
    pub now_ms: u64,
    versions: u64,
}

impl Disks {
    fn volume_of(&self, path: &str) -> u64 {
        self.mounts.iter().rfind(|(point, _)| is_in(path, point)).map_or(0, |(_, volume)| *volume)
    }

    fn get(&self, path: &str) -> Option<&File> {
        self.files.get(&(self.volume_of(path), path.into()))
    }

    fn below(&self, dir: &str) -> impl Iterator<Item = &str> {
        let volume = self.volume_of(dir);
        let dir = format!("{dir}/");
        let files = self.files.range((volume, dir.clone())..(volume, format!("{}0", &dir[..dir.len() - 1])));
        let points = self.mounts.keys().filter(move |point| point.starts_with(&dir));
        files.map(|((_, path), _)| path).chain(points).map(String::as_str)
    }

    pub fn unlink(&mut self, path: &str) {
        self.take(path);
    }

    /// Removes a file or a tree of one volume, and returns its files by the rest of their paths.
    fn take(&mut self, path: &str) -> Vec<(String, File)> {
        let volume = self.volume_of(path);
        let taken = self.files.extract_if(.., |(own, inner), _| *own == volume && is_in(inner, path));
        taken.map(|((_, inner), file)| (inner[path.len()..].into(), file)).collect()
    }

    /// Replaces whatever is in the way, as `rm -r`, `mkdir -p` and `creat` would.
    fn put(&mut self, path: &str, file: File) {
        if self.mounts.keys().any(|point| is_in(point, path)) {
            return;
        }
        let volume = self.volume_of(path);
        self.files.retain(|(own, other), _| *own != volume || !is_in(other, path) && !is_in(path, other));
        self.files.insert((volume, path.into()), File { changed_ms: self.now_ms, ..file });
    }

    pub fn write(&mut self, path: &str, data: Data) {
        self.versions += 1;
        self.put(path, File { version: self.versions, changed_ms: 0, data });
    }

    pub fn rename(&mut self, from: &str, to: &str) {
        for (rest, file) in self.take(from) {
            self.put(&format!("{to}{rest}"), file);
        }
    }

    fn describe(&self, path: &str) -> io::Result<Stat> {
        let mut meta = Meta { mode: 0o755, nlink: 1, dev: self.volume_of(path), ..Meta::default() };
        let is_dir = is_in(TOP, path.trim_end_matches('/'))
            || self.mounts.contains_key(path)
            || self.below(path).next().is_some();
        let Some(file) = self.get(path).filter(|_| !is_dir) else {
            return is_dir.then_some(Stat { kind: FileKind::Dir, meta }).ok_or(ErrorKind::NotFound.into());
        };
        meta.ino = file.version;
        meta.mtime = FileTime { secs: file.version as i64, nanos: 0 };
        meta.ctime = FileTime::from_ms(file.changed_ms as i64);
        let kind = match &file.data {
            Data::Link(target) => FileKind::Symlink { target: target.clone().into() },
            _ => FileKind::File { size: file.size() },
        };
        Ok(Stat { kind, meta })
    }

    fn check(&self, path: &str) -> io::Result<()> {
        let is_shut = self.unreadable.iter().any(|shut| is_in(path, shut));
        if is_shut { Err(ErrorKind::PermissionDenied.into()) } else { Ok(()) }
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
    async fn is_mount_point(&self, path: &[u8]) -> bool {
        self.mounts.contains_key(text(path))
    }

    async fn mounts_below(&self, path: &[u8]) -> Vec<Vec<u8>> {
        let below = self.mounts.keys().filter(|point| is_in(point, text(path)));
        below.map(|point| point[path.len()..].trim_start_matches('/').into()).collect()
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        self.describe(text(path))
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let dir = text(path).trim_end_matches('/');
        self.describe(text(path))?;
        self.check(dir)?;
        let names = self.below(dir).filter_map(|path| path[dir.len()..].split('/').nth(1));
        let listed = |name: &str| Listed { name: name.into(), stat: self.describe(&format!("{dir}/{name}")) };
        Ok(Box::new(Page(BTreeSet::from_iter(names).into_iter().map(listed).collect())))
    }

    async fn open(&self, path: &[u8], _: usize) -> io::Result<Opened> {
        let file = self.get(text(path)).ok_or(ErrorKind::NotFound)?;
        self.check(text(path))?;
        let seen = Fingerprint::of(file.size(), &self.describe(text(path))?.meta);
        Ok(Opened { head: file.bytes().into(), seen, rest: None })
    }

    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        let path = text(path);
        let mut ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let followed = ends.find_map(|end| match &self.get(&path[..end])?.data {
            Data::Link(target) => Some(format!("{target}{}", &path[end..])),
            _ => None,
        });
        self.open(followed.as_deref().unwrap_or(path).as_bytes(), want).await
    }
}
