//! A [`Source`] that presents buckets as directories. It lists them once; after that only objects
//! that are read cost a request.

use super::attributes::xattrs_of;
use super::index::{Index, Record, look_up};
use super::names::{SELF, key_of};
use super::url::ObjectUrl;
use crate::error::{Error, Result};
use crate::files::{
    FileKind, FileTime, Fingerprint, Listed, Listing, Meta, Opened, Source, SourceFile, Stat, Xattr,
};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use farshore_bucket::environment::Environment;
use farshore_bucket::objects::{Bucket, Object, unsaved};
use farshore_core::host::task;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::os;
use futures_util::future::join_all;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use tokio::sync::{OnceCell, Semaphore, oneshot};

/// Objects that are opened at once.
const OPENS_IN_FLIGHT: usize = 48;
/// Bytes of the first request for an object. Several objects are opened ahead of their turn.
const FIRST_BYTES: u64 = 2 << 20;
/// The rest of a large object is read in ranges of this size, several at once.
const RANGE_BYTES: u64 = 8 << 20;
const RANGES_IN_FLIGHT: usize = 4;

/// The objects below some URLs, as the files `/SCHEME/BUCKET/KEY`.
pub(crate) struct BucketSource {
    roots: Vec<Root>,
    opens: Semaphore,
    /// What opening each object has revealed, until the backup takes it.
    opened: Mutex<BTreeMap<Vec<u8>, Revealed>>,
    unsaved: Mutex<BTreeMap<String, u64>>,
}

/// The size and attributes of an object, as a read returned them.
type Revealed = (u64, Vec<Xattr>);

struct Root {
    url: ObjectUrl,
    path: String,
    bucket: Bucket,
    index: OnceCell<Result<Arc<Index>, String>>,
}

impl BucketSource {
    /// Finds the credentials for each URL. The buckets are listed when the backup starts.
    pub(crate) async fn connect(urls: &[ObjectUrl], env: &Environment) -> Result<Self> {
        let mut roots = Vec::new();
        for url in urls {
            let is_rival =
                |other: &&ObjectUrl| other.access != url.access && is_within(&url.path(), &other.path());
            if let Some(other) = urls.iter().find(is_rival) {
                return Err(Error::Invalid(format!(
                    "{url} and {other} have different options, but would share a path; back them up separately"
                )));
            }
            let bucket = url.connect(env).await?;
            roots.push(Root { url: url.clone(), path: url.path(), bucket, index: OnceCell::new() });
        }
        // A URL inside another is served from the outer one's listing.
        roots.sort_by_key(|root| root.path.len());
        Ok(BucketSource {
            roots,
            opens: Semaphore::new(OPENS_IN_FLIGHT),
            opened: Mutex::default(),
            unsaved: Mutex::default(),
        })
    }

    /// What the objects that were read have and a snapshot cannot keep, such as `tags`, with the
    /// number of those objects.
    pub(crate) fn unsaved(&self) -> BTreeMap<String, u64> {
        self.unsaved.lock().expect("lock poisoned").clone()
    }

    fn root_of<'a>(&self, path: &'a [u8]) -> io::Result<(&Root, &'a str)> {
        let path = std::str::from_utf8(path).map_err(|_| ErrorKind::NotFound)?;
        let root = self.roots.iter().find(|root| is_within(path, &root.path));
        Ok((root.ok_or(ErrorKind::NotFound)?, path))
    }

    /// Reads the start of an object. One that is probably small is asked for whole, because an
    /// empty one has no range.
    async fn start(&self, path: &[u8], want: usize, is_small: bool) -> io::Result<(Opened, Vec<Xattr>)> {
        let (root, path) = self.root_of(path)?;
        let below = path.get(root.url.bucket_path().len() + 1..).ok_or(ErrorKind::NotFound)?;
        let key = key_of(below).ok_or(ErrorKind::NotFound)?;
        let bucket = &root.bucket;
        let _permit = self.opens.acquire().await.map_err(io::Error::other)?;
        let first = FIRST_BYTES.max(want as u64);
        let (Object { size, etag, headers }, bytes) = read_listed(bucket, &key, first, is_small).await?;
        for what in headers.keys().filter_map(|name| unsaved(name)) {
            *self.unsaved.lock().expect("lock poisoned").entry(what.into()).or_default() += 1;
        }
        let mut file = ObjectFile::new(bucket.clone(), key, etag, size, bytes);
        let head = file.read(want).await?;
        let seen = file.fingerprint().await?;
        let rest = (head.len() >= want).then(|| Box::new(file) as Box<dyn SourceFile>);
        Ok((Opened { head, seen, rest }, xattrs_of(headers)))
    }

    async fn open_and_note(&self, path: &[u8], want: usize, is_small: bool) -> io::Result<Opened> {
        let (opened, xattrs) = self.start(path, want, is_small).await?;
        self.opened.lock().expect("lock poisoned").insert(path.to_vec(), (opened.seen.size, xattrs));
        Ok(opened)
    }

    /// Whether the listing has an object at this path that is smaller than `len`.
    async fn is_smaller(&self, path: &[u8], len: usize) -> io::Result<bool> {
        match self.stat(path).await?.kind {
            FileKind::File { size } => Ok(size < len as u64),
            _ => Err(io::Error::other("it is not an object")),
        }
    }
}

impl Root {
    async fn index(&self) -> io::Result<&Arc<Index>> {
        let list =
            async || Index::list(&self.bucket, &self.url).await.map(Arc::new).map_err(|why| why.to_string());
        let listed = self.index.get_or_init(list).await.as_ref();
        listed.map_err(|why| io::Error::other(format!("cannot list {}: {why}", self.url)))
    }
}

/// Reads the first `len` bytes of an object. It counts as deleted only if a new listing agrees.
async fn read_listed(bucket: &Bucket, key: &str, len: u64, is_small: bool) -> io::Result<(Object, Bytes)> {
    for _ in 0..2 {
        let whole = if is_small { Some(bucket.read_small(key, len).await) } else { None };
        let read = match whole {
            Some(Ok((object, bytes))) if object.size == bytes.len() as u64 => Ok((object, bytes)),
            Some(Err(error)) => Err(error),
            _ => bucket.read(key, 0..len, None).await,
        };
        let is_missing = read.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if !is_missing || look_up(bucket, key).await.map_err(io::Error::other)?.is_none() {
            return read;
        }
    }
    Err(io::Error::other("it is listed, but the server answers that it does not exist"))
}

fn is_within(path: &str, dir: &str) -> bool {
    path.strip_prefix(dir.trim_end_matches('/')).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Objects have no owner, so they get the user who backs them up.
fn stat(kind: FileKind, modified: i64, ino: u64) -> Stat {
    let uid = os::user_id();
    let gid = os::group_id();
    let mode = if kind == FileKind::Dir { 0o755 } else { 0o644 };
    let time = FileTime { secs: modified, nanos: 0 };
    Stat { kind, meta: Meta { mode, uid, gid, mtime: time, ctime: time, ino, nlink: 1, ..Meta::default() } }
}

fn file_stat(record: &Record) -> Stat {
    stat(FileKind::File { size: record.size }, record.modified, record.inode)
}

#[async_trait]
impl Source for BucketSource {
    fn holds_objects(&self) -> bool {
        true
    }

    fn complete_stat(&self, path: &[u8], stat: &mut Stat) {
        if let Some((size, xattrs)) = self.opened.lock().expect("lock poisoned").remove(path) {
            (stat.kind, stat.meta.xattrs) = (FileKind::File { size }, xattrs);
        }
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        let Ok((root, path)) = self.root_of(path) else {
            let is_above =
                self.roots.iter().any(|root| is_within(&root.path, &String::from_utf8_lossy(path)));
            return if is_above { Ok(stat(FileKind::Dir, 0, 0)) } else { Err(ErrorKind::NotFound.into()) };
        };
        let index = root.index().await?;
        let mut reader = index.reader();
        let own = path.strip_suffix(&format!("/{SELF}"));
        // A directory has the time of its first object.
        if let Some(first) = reader.below(path, 0..index.len())?.next() {
            return Ok(stat(FileKind::Dir, reader.get(first)?.modified, 0));
        }
        match reader.find(own.unwrap_or(path))? {
            Some((_, record)) => Ok(file_stat(&record)),
            None if path == root.url.bucket_path() => Ok(stat(FileKind::Dir, 0, 0)),
            None => Err(io::Error::new(ErrorKind::NotFound, "no object has this prefix")),
        }
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let (root, dir) = self.root_of(path)?;
        let index = root.index().await?.clone();
        let mut reader = index.reader();
        let left = reader.below(dir, 0..index.len())?;
        // An object of the directory's own name sorts directly before its contents.
        let before = left.start.checked_sub(1).map(|at| reader.get(at).cloned()).transpose()?;
        let own = before.filter(|record| record.path() == dir).map(|record| file_stat(&record));
        Ok(Box::new(Directory { dir: dir.into(), left, own, index }))
    }

    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        Ok(self.start(path, want, self.is_smaller(path, want).await?).await?.0)
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.open_and_note(path, want, self.is_smaller(path, want).await?).await
    }

    async fn open_all(&self, paths: &[Vec<u8>], want: usize) -> Vec<io::Result<Opened>> {
        join_all(paths.iter().map(|path| self.open_and_note(path, want, true))).await
    }
}

/// The entries of a directory.
struct Directory {
    index: Arc<Index>,
    dir: String,
    /// The objects below it that are not listed yet.
    left: Range<usize>,
    /// The object of the directory's own name, until its turn.
    own: Option<Stat>,
}

#[async_trait]
impl Listing for Directory {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        let mut reader = self.index.reader();
        let mut page = Vec::new();
        let own = |stat: Stat| Listed { name: SELF.into(), stat: Ok(stat) };
        while page.len() + 1 < PAGE_ROWS_MAX && !self.left.is_empty() {
            let record = reader.get(self.left.start)?.clone();
            let path = record.path();
            let name = path[self.dir.len() + 1..].split('/').next().unwrap_or_default();
            let below = reader.below(&path[..self.dir.len() + 1 + name.len()], self.left.clone())?;
            self.left.start = below.end;
            let stat = if below.is_empty() {
                file_stat(&record)
            } else {
                stat(FileKind::Dir, reader.get(below.start)?.modified, 0)
            };
            page.extend(self.own.take_if(|_| name > SELF).map(own));
            page.push(Listed { name: name.into(), stat: Ok(stat) });
        }
        page.extend(self.own.take_if(|_| page.is_empty()).map(own));
        Ok(page)
    }
}

/// A range that a task is fetching. Dropping it ends the task.
type Fetching = futures_util::future::BoxFuture<'static, io::Result<Bytes>>;

/// One version of an object, read from start to end.
struct ObjectFile {
    bucket: Bucket,
    key: String,
    etag: Option<String>,
    size: u64,
    /// Fetched and not read yet.
    buffer: Bytes,
    fetching: FuturesOrdered<Fetching>,
    /// The end of the last range that was asked for.
    asked: u64,
}

impl ObjectFile {
    fn new(bucket: Bucket, key: String, etag: Option<String>, size: u64, buffer: Bytes) -> Self {
        ObjectFile {
            bucket,
            key,
            etag,
            size,
            asked: buffer.len() as u64,
            buffer,
            fetching: FuturesOrdered::new(),
        }
    }

    /// Refills the buffer. It stays empty at the end.
    async fn refill(&mut self) -> io::Result<()> {
        while self.fetching.len() < RANGES_IN_FLIGHT && self.asked < self.size {
            let range = self.asked..self.size.min(self.asked + RANGE_BYTES);
            self.asked = range.end;
            let bucket = self.bucket.clone();
            let key = self.key.clone();
            let etag = self.etag.clone();
            let (send, receive) = oneshot::channel();
            let task = task::Owned::spawn(async move {
                // The receiver is gone if the backup was cancelled.
                let _ = send.send(bucket.read(&key, range, etag).await);
            });
            let fetched = async move {
                let _task = task;
                Ok(receive.await.map_err(io::Error::other)??.1)
            };
            self.fetching.push_back(fetched.boxed());
        }
        self.buffer = self.fetching.next().await.transpose()?.unwrap_or_default();
        Ok(())
    }
}

#[async_trait]
impl SourceFile for ObjectFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        let is_last = self.asked == self.size && self.fetching.is_empty();
        if self.buffer.len() >= want || is_last {
            // A copy, because a small body is a slice of the connection's large buffer.
            return Ok(Bytes::copy_from_slice(&self.buffer.split_to(want.min(self.buffer.len()))));
        }
        let mut bytes = BytesMut::with_capacity(want);
        loop {
            bytes.extend_from_slice(&self.buffer.split_to(self.buffer.len().min(want - bytes.len())));
            if bytes.len() < want {
                self.refill().await?;
            }
            if bytes.len() == want || self.buffer.is_empty() {
                return Ok(bytes.freeze());
            }
        }
    }

    /// Only the size is meaningful: the reads are pinned to one version.
    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        Ok(Fingerprint::of(self.size, &Meta::default()))
    }
}
