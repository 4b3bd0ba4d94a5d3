//! A snapshot as the source of a backup, for copies and repairs.

use crate::client::Repository;
use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, Patches};
use crate::files::source::{Listed, Listing, Opened, Source, SourceFile, join};
use crate::files::{FileKind, FileTime, Fingerprint, Meta, RelPath, Stat, is_zero};
use crate::format::tree::lookup;
use crate::format::{ChunkSource, Content, ContentIter, DirIter, Entry, Node, Placed};
use crate::list::{Snapshot, Spot, find};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use farshore_core::id::{ChunkId, PackNo, SnapshotId};
use farshore_core::limits::{FALLBACK_CHUNKS_MAX, LOOKUP_CHUNKS_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

/// Read-ahead per file, in bytes.
const READ_AHEAD_BYTES: u64 = 16 << 20;
/// Directory entries per listing page.
const LIST_PAGE: usize = 256;

/// A snapshot presented as a backup source.
pub(crate) struct SnapshotSource {
    /// Packs with too few shards. Some of their chunks may still be readable.
    pub lost: BTreeSet<PackNo>,
    trees: Arc<dyn ChunkSource>,
    reader: Arc<ChunkReader>,
    snapshot: Snapshot,
    abort: Abort,
    marked: Arc<Marked>,
}

/// The files listed so far that changed while the original was being backed up.
#[derive(Default)]
struct Marked(Mutex<BTreeSet<Vec<u8>>>);

impl Marked {
    fn paths(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Aborts the copy when the source cluster is unreachable or refuses us. The backup would otherwise
/// treat the error as an unreadable path and continue.
#[derive(Clone)]
struct Abort(mpsc::Sender<Arc<Error>>);

impl Abort {
    /// Converts a per-path error to an I/O error. On a cluster-wide error, signals the abort and
    /// never returns.
    async fn check<T>(&self, answer: Result<T, impl Into<Arc<Error>>>) -> io::Result<T> {
        let error: Arc<Error> = match answer {
            Ok(value) => return Ok(value),
            Err(error) => error.into(),
        };
        if error.is_of_data() {
            return Err(io::Error::other(error.to_string()));
        }
        // The first error is enough to abort.
        let _ = self.0.try_send(error);
        std::future::pending().await
    }
}

/// The receiving end of [`Abort`].
pub(crate) struct Failures(SnapshotId, mpsc::Receiver<Arc<Error>>);

impl Failures {
    /// Runs the work that reads the source, and ends it at the first cluster-wide error.
    pub async fn watch<T>(mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            Some(why) = self.1.recv() => Err(Error::at(&format!("snapshot {}", self.0.short()), why)),
            done = Box::pin(work) => done,
        }
    }
}

impl SnapshotSource {
    pub fn new(from: &Repository, snapshot: &Snapshot) -> (Self, Failures) {
        let (abort, failures) = mpsc::channel(1);
        let source = SnapshotSource {
            lost: BTreeSet::new(),
            trees: from.trees(),
            reader: from.reader(),
            snapshot: snapshot.clone(),
            abort: Abort(abort),
            marked: Arc::default(),
        };
        (source, Failures(snapshot.id, failures))
    }

    /// Reads a file's chunks that are in lost packs, so that the rest is not downloaded in vain.
    async fn try_lost_chunks(&self, content: &Content) -> Result<(), Arc<Error>> {
        let mut chunks = ContentIter::new(self.trees.clone(), content);
        loop {
            // For each stored chunk, one chunk of the file that needs it.
            let mut users = BTreeMap::new();
            let mut patches = Patches::default();
            while users.len() < LOOKUP_CHUNKS_MAX
                && let Some(placed) = chunks.next().await?
            {
                patches.note(&chunks);
                users.extend(chunks.stored().iter().map(|stored| (stored.id, placed.stored().id)));
            }
            if users.is_empty() {
                return Ok(());
            }
            let ids = Vec::from_iter(users.keys().copied());
            let mut fetches = self.reader.plan(&ids).await?.fetches;
            fetches.retain(|fetch| self.lost.contains(&fetch.pack));
            for fetch in fetches {
                let ids: Vec<ChunkId> = fetch.chunks().map(|chunk| users[&chunk.id]).collect();
                for some in ids.chunks(FALLBACK_CHUNKS_MAX) {
                    let read = self.reader.read_data(some, &patches).await?;
                    read.into_iter().try_for_each(|(_, read)| read.map(drop))?;
                }
            }
        }
    }

    async fn dir(&self, path: &[u8]) -> io::Result<ChunkId> {
        match self.abort.check(find(self.trees.as_ref(), &self.snapshot, path).await).await? {
            Spot::Dir(root) => Ok(root),
            Spot::Entry(_) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    async fn entry(&self, path: &[u8]) -> io::Result<Entry> {
        let path = RelPath::from_path(path).map_err(io::Error::other)?;
        let (dir, name) = path.split().ok_or(io::ErrorKind::IsADirectory)?;
        let root = self.dir(dir.as_bytes()).await?;
        let entry = self.abort.check(lookup(self.trees.as_ref(), root, name).await).await?;
        entry.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Opens a file and returns it with the chunks that cover its first `want` bytes.
    async fn begin(&self, path: &[u8], want: usize) -> io::Result<(SnapshotFile, Vec<Placed>)> {
        let entry = self.entry(path).await?;
        let Node::File { size, content } = &entry.node else {
            return Err(io::Error::other("it is not a regular file"));
        };
        if entry.inconsistent {
            self.marked.paths().insert(path.to_vec());
        }
        if *size > READ_AHEAD_BYTES && !self.lost.is_empty() {
            self.abort.check(self.try_lost_chunks(content).await).await?;
        }
        let mut file = SnapshotFile {
            chunks: ContentIter::new(self.trees.clone(), content),
            reader: self.reader.clone(),
            pending: BytesMut::new(),
            zero_chunk: None,
            held: None,
            patches: Patches::default(),
            seen: Fingerprint::of(*size, &entry.meta),
            abort: self.abort.clone(),
        };
        let first = file.places(want as u64).await?;
        Ok((file, first))
    }
}

fn stat(entry: &Entry) -> Stat {
    Stat { kind: entry.node.kind(), meta: entry.meta.clone() }
}

#[async_trait]
impl Source for SnapshotSource {
    fn is_snapshot(&self) -> bool {
        true
    }

    fn is_inconsistent(&self, path: &[u8]) -> bool {
        self.marked.paths().contains(path)
    }

    /// A snapshot does not record what kind of file system it was made from.
    async fn has_unique_inodes(&self, _: &[u8]) -> bool {
        false
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        if path == b"/" {
            // A snapshot has no entry for its root.
            let time = FileTime::from_ms(self.snapshot.info.time_ms as i64);
            let meta = Meta { mode: 0o755, mtime: time, ctime: time, ..Meta::default() };
            return Ok(Stat { kind: FileKind::Dir, meta });
        }
        self.entry(path).await.map(|entry| stat(&entry))
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let entries = DirIter::new(self.trees.clone(), self.dir(path).await?);
        Ok(Box::new(SnapshotListing {
            dir: path.to_vec(),
            entries,
            abort: self.abort.clone(),
            marked: self.marked.clone(),
        }))
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        let mut opened = self.open_all(&[path.to_vec()], want).await;
        opened.pop().unwrap_or_else(|| Err(io::ErrorKind::NotFound.into()))
    }

    /// Fetches all files with one read plan, because a directory's small files are adjacent in
    /// packs.
    async fn open_all(&self, paths: &[Vec<u8>], want: usize) -> Vec<io::Result<Opened>> {
        let mut begun = Vec::with_capacity(paths.len());
        for path in paths {
            begun.push(self.begin(path, want).await);
        }
        let mut patches = Patches::default();
        begun.iter_mut().flatten().for_each(|(file, _)| patches.append(&mut file.patches));
        let places = begun.iter().flatten().flat_map(|(_, places)| places);
        let ids: Vec<ChunkId> = places.map(|place| place.stored().id).collect();
        let read = match self.abort.check(self.reader.read_data(&ids, &patches).await).await {
            Ok(read) => read,
            Err(error) => {
                let why = error.to_string();
                return paths.iter().map(|_| Err(io::Error::other(why.clone()))).collect();
            }
        };
        let read: BTreeMap<ChunkId, _> = read.into_iter().collect();
        let mut opened = Vec::with_capacity(paths.len());
        for begun in begun {
            opened.push(match begun {
                Ok((file, places)) => file.opened(&places, &read, want).await,
                Err(error) => Err(error),
            });
        }
        opened
    }
}

struct SnapshotListing {
    dir: Vec<u8>,
    entries: DirIter,
    abort: Abort,
    marked: Arc<Marked>,
}

#[async_trait]
impl Listing for SnapshotListing {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        let mut page = Vec::with_capacity(LIST_PAGE);
        while page.len() < LIST_PAGE {
            let Some(entry) = self.abort.check(self.entries.next().await).await? else { break };
            if entry.inconsistent {
                self.marked.paths().insert(join(&self.dir, &entry.name));
            }
            let stat = Ok(stat(&entry));
            page.push(Listed { name: entry.name, stat });
        }
        Ok(page)
    }
}

type Read = BTreeMap<ChunkId, Result<Bytes, Arc<Error>>>;

struct SnapshotFile {
    chunks: ContentIter,
    reader: Arc<ChunkReader>,
    pending: BytesMut,
    /// The last chunk that was all zeros. Further uses of it are a hole.
    zero_chunk: Option<ChunkId>,
    /// The chunk after a hole, taken from `chunks` but not read yet.
    held: Option<Placed>,
    /// The patched ones among the chunks that are read next.
    patches: Patches,
    seen: Fingerprint,
    abort: Abort,
}

impl SnapshotFile {
    async fn next_place(&mut self) -> io::Result<Option<Placed>> {
        match self.held.take() {
            None => self.abort.check(self.chunks.next_within(self.seen.size).await).await,
            held => Ok(held),
        }
    }

    /// Returns the next chunks, covering at least `bytes` unless the file ends.
    async fn places(&mut self, bytes: u64) -> io::Result<Vec<Placed>> {
        let mut places = Vec::new();
        let mut sum = 0;
        while sum < bytes {
            let Some(placed) = self.next_place().await? else { break };
            sum += u64::from(placed.len);
            self.patches.note(&self.chunks);
            places.push(placed);
        }
        Ok(places)
    }

    async fn take(&mut self, places: &[Placed], read: &Read) -> io::Result<()> {
        for place in places {
            let came = read
                .get(&place.stored().id)
                .ok_or_else(|| io::Error::other("one of its chunks was not fetched"))?;
            let bytes = self.abort.check(came.clone()).await?;
            let bytes = place.extract(&bytes).map_err(io::Error::other)?;
            if is_zero(&bytes) {
                self.zero_chunk = Some(place.id);
            }
            self.pending.extend_from_slice(&bytes);
        }
        Ok(())
    }

    async fn opened(mut self, places: &[Placed], read: &Read, want: usize) -> io::Result<Opened> {
        self.take(places, read).await?;
        let head = self.pending.split_to(want.min(self.pending.len())).freeze();
        let seen = self.seen;
        // A short head tells the caller that the file has ended.
        let rest = (head.len() == want).then(|| Box::new(self) as Box<dyn SourceFile>);
        Ok(Opened { head, seen, rest })
    }
}

#[async_trait]
impl SourceFile for SnapshotFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        while self.pending.len() < want {
            let places = self.places(READ_AHEAD_BYTES).await?;
            if places.is_empty() {
                break;
            }
            let ids: Vec<ChunkId> = places.iter().map(|place| place.stored().id).collect();
            let patches = std::mem::take(&mut self.patches);
            let read = self.abort.check(self.reader.read_data(&ids, &patches).await).await?;
            self.take(&places, &read.into_iter().collect()).await?;
        }
        Ok(self.pending.split_to(want.min(self.pending.len())).freeze())
    }
    async fn skip_hole(&mut self, max: u64) -> io::Result<u64> {
        if max == 0 || self.zero_chunk.is_none() || !is_zero(&self.pending) {
            return Ok(0);
        }
        let mut len = self.pending.split().len() as u64;
        loop {
            match self.next_place().await? {
                Some(placed) if Some(placed.id) == self.zero_chunk => len += u64::from(placed.len),
                other => {
                    self.held = other;
                    return Ok(len);
                }
            }
        }
    }
    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        Ok(self.seen)
    }
}
