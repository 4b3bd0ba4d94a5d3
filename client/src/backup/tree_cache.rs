//! The local tree cache of a put-only client, which cannot read its snapshots back from the
//! cluster.
//!
//! It stores the tree chunks of the last snapshot and of its unsettled questions, and the next backup
//! compares with them. If it is lost or damaged, files are read again and deduplicated, and that
//! snapshot stays.
//!
//! ```text
//! `FarList` 1 | sealed tree chunks | rows: chunk id 32, offset 8, length 4 | snapshot id 32
//! | sealed description | number of rows 4 | length of the description 4
//! | checksum 16 of everything after the chunks
//! ```

use super::parent::ParentSnapshot;
use crate::cache::PUT_ONLY_DIR;
use crate::crypto::{PutKeys, RepoKeys, checksum};
use crate::error::{Error, Result};
use crate::files::{FileTime, Meta, ReadAt, RealTarget, RelPath, Target, TargetFile, WriteMode};
use crate::format::scope::Scope;
use crate::format::{
    ChunkSource, Compression, Content, ContentIter, DirIter, NewChunk, Sealer, SnapshotInfo, unseal,
};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::{Host, compute, random};
use farshore_core::id::{ChunkId, RepoId, SnapshotId, hex};
use farshore_core::limits::{CHUNK_BYTES_MAX, SNAPSHOT_SEALED_BYTES_MAX};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file's magic number. The last byte is the format version.
const HEAD: [u8; 8] = *b"FarList\x01";
const ROW_BYTES: usize = 32 + 8 + 4;
const TRAILER_BYTES: usize = 4 + 4 + 16;
/// Maximum tree chunks per cache. There is about one per directory, and each takes about 60 bytes
/// of memory.
const ROWS_MAX: usize = 4 << 20;
/// Bytes of plaintext to seal and write at a time.
const BATCH_BYTES: usize = 1 << 20;

/// The tree cache of one job, or else for one host and set of paths.
pub struct TreeCache {
    host: Host,
    keys: RepoKeys,
    /// The cache file's directory and name. `None` if there is no usable cache directory.
    location: Option<(RealTarget, RelPath)>,
    last: Option<(ParentSnapshot, ChunkFile)>,
}

impl TreeCache {
    /// Loads the last backup's tree cache from the cache directory. If there is no usable one, also
    /// returns the reason.
    pub async fn open(
        host: Host,
        keys: &PutKeys,
        repo: RepoId,
        group: &[u8; 16],
        cache: Option<&Path>,
    ) -> (Self, Option<String>) {
        Self::open_first(host, keys, repo, cache.map(|dir| (dir, *group)).as_slice()).await
    }

    /// Like [`Self::open`], with the first of these directories and names that has a cache. The new one gets the
    /// first place.
    pub(crate) async fn open_first(
        host: Host,
        keys: &PutKeys,
        repo: RepoId,
        places: &[(&Path, [u8; 16])],
    ) -> (Self, Option<String>) {
        let mut list = TreeCache { host, keys: keys.local(repo), location: None, last: None };
        if places.is_empty() {
            return (
                list,
                Some("there is no cache directory for the list of unchanged files; set --cache-dir and leave out --no-cache".into()),
            );
        }
        let mut loaded = Ok(false);
        for (dir, name) in places {
            if matches!(loaded, Ok(false)) {
                loaded = list.load(dir, repo, name).await;
            }
        }
        let why = match loaded {
            Ok(true) => None,
            Ok(false) => Some("there is no list of an earlier run on this machine".into()),
            Err(error) => Some(format!("the list of the last run cannot be used: {error}")),
        };
        (list, why)
    }

    /// The directory that holds all tree caches.
    pub fn dir(cache: &Path) -> PathBuf {
        cache.join(PUT_ONLY_DIR)
    }

    async fn load(&mut self, cache: &Path, repo: RepoId, name: &[u8; 16]) -> Result<bool> {
        let failed = |e| Error::local(format!("open directory {}", cache.display()), e);
        // Use the fixed temporary name, so that the next backup replaces the leftover of a killed
        // one. Concurrent backups invalidate each other's cache, which only costs extra reading.
        let how = WriteMode { keep_begun: true, ..WriteMode::default() };
        let dir = RealTarget::open(&self.host, cache, how).await.map_err(failed)?;
        let mut path = RelPath::root();
        for part in [PUT_ONLY_DIR, &repo.to_string()] {
            path = path.join(part.as_bytes()).expect("it is a plain name");
            dir.make_dir(&path).await.map_err(failed)?;
        }
        let path = path.join(hex(name).as_bytes()).expect("it is a plain name");
        let last = self.read(&dir, &path).await;
        // Set the location even if the old cache is damaged, so that it gets replaced.
        self.location.get_or_insert((dir, path));
        self.last = last?;
        Ok(self.last.is_some())
    }

    /// The last backup's snapshot, to use as the parent.
    pub(crate) fn base(&self) -> Option<ParentSnapshot> {
        self.last.as_ref().map(|(base, _)| base.clone())
    }

    async fn read(&self, dir: &RealTarget, path: &RelPath) -> Result<Option<(ParentSnapshot, ChunkFile)>> {
        let failed = |e| Error::local("read it", e);
        let existing = dir.look(std::slice::from_ref(path)).await.pop();
        let existing = existing.unwrap_or(Ok(None)).map_err(failed)?;
        let Some(len) = existing.and_then(|existing| existing.file) else { return Ok(None) };
        let file = dir.open_file(path).await.map_err(failed)?;
        let reader = file.clone();
        let tail = compute(&*self.host.compute, move || read_tail(&*reader, len)).await.map_err(failed)?;
        let Tail { places, snapshot, sealed } =
            tail.ok_or_else(|| Error::corrupt("it", "its end is damaged"))?;
        let (info, _, scope) = SnapshotInfo::open_with_scope(&self.keys, &snapshot, &sealed)?;
        let chunk_file = ChunkFile { host: self.host.clone(), keys: self.keys.clone(), places, file };
        Ok(Some((ParentSnapshot { id: snapshot, info, scope }, chunk_file)))
    }

    /// Starts writing a new cache, if there is a cache directory. It replaces the old one when it
    /// is finished.
    pub(crate) async fn begin(self: &Arc<Self>) -> io::Result<Option<TreeCacheWriter>> {
        let Some((dir, path)) = &self.location else { return Ok(None) };
        let mut file = dir.begin_file(path, 0).await?;
        file.write(vec![(0, Bytes::from_static(&HEAD))]).await?;
        Ok(Some(TreeCacheWriter {
            host: self.host.clone(),
            keys: self.keys.clone(),
            last: self.clone(),
            file,
            len: HEAD.len() as u64,
            places: BTreeMap::new(),
            waiting: Vec::new(),
            waiting_bytes: 0,
            failed: None,
        }))
    }
}

#[async_trait]
impl ChunkSource for TreeCache {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        match &self.last {
            Some((_, chunk_file)) => chunk_file.chunk(id).await,
            None => Err(absent(id)),
        }
    }
}

fn absent(id: &ChunkId) -> Error {
    Error::corrupt("the list of the last run", format!("it lacks tree chunk {}", id.short()))
}

/// A file of sealed tree chunks, with the offset and length of each.
struct ChunkFile {
    host: Host,
    keys: RepoKeys,
    places: BTreeMap<ChunkId, (u64, u32)>,
    file: Arc<dyn ReadAt>,
}

#[async_trait]
impl ChunkSource for ChunkFile {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        let (offset, len) = *self.places.get(id).ok_or_else(|| absent(id))?;
        let id = *id;
        let file = self.file.clone();
        let keys = self.keys.clone();
        let open = move || {
            let sealed = file
                .read_at(offset, len as usize)
                .map_err(|e| Error::local("read the list of the last run", e))?;
            unseal(&keys, PackKind::Tree, &id, &sealed)
        };
        compute(&*self.host.compute, open).await
    }
}

/// The chunk index and snapshot description at the end of a cache file.
pub struct Tail {
    places: BTreeMap<ChunkId, (u64, u32)>,
    snapshot: SnapshotId,
    sealed: Vec<u8>,
}

/// Reads the end of a cache file. Returns `None` if it is damaged.
pub fn read_tail(file: &dyn ReadAt, len: u64) -> io::Result<Option<Tail>> {
    let Some(end) = len.checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
    let trailer = file.read_at(end, TRAILER_BYTES)?;
    let number = |at: usize| trailer.get(at..)?.first_chunk().copied().map(u32::from_le_bytes);
    let Some((rows, info)) = number(0).zip(number(4)) else { return Ok(None) };
    let rows = rows as usize;
    let info = info as usize;
    if rows > ROWS_MAX || info > SNAPSHOT_SEALED_BYTES_MAX {
        return Ok(None);
    }
    let Some(start) = end.checked_sub((rows * ROW_BYTES + 32 + info) as u64) else { return Ok(None) };
    let bytes = file.read_at(start, (end - start) as usize)?;
    let head = file.read_at(0, HEAD.len())?;
    Ok(parse_tail(&head, &bytes, &trailer, rows, start))
}

fn parse_tail(head: &[u8], bytes: &[u8], trailer: &[u8], rows: usize, chunks_end: u64) -> Option<Tail> {
    let (numbers, sum) = trailer.split_at_checked(8)?;
    if head != HEAD || checksum(&[bytes, numbers]) != *sum {
        return None;
    }
    let (table, rest) = bytes.split_at_checked(rows * ROW_BYTES)?;
    let mut places = BTreeMap::new();
    for row in table.as_chunks::<ROW_BYTES>().0 {
        let (id, row) = row.split_first_chunk()?;
        let (offset, len) = row.split_first_chunk()?;
        let offset = u64::from_le_bytes(*offset);
        let len = u32::from_le_bytes(len.try_into().ok()?);
        let fits = len as usize <= CHUNK_BYTES_MAX && offset.checked_add(len.into())? <= chunks_end;
        places.insert(ChunkId(*id), fits.then_some((offset, len))?);
    }
    let (snapshot, sealed) = rest.split_first_chunk()?;
    Some(Tail { places, snapshot: SnapshotId(*snapshot), sealed: sealed.to_vec() })
}

/// A tree cache being written. Its errors do not fail the backup; [`Self::finish`] reports them.
pub struct TreeCacheWriter {
    host: Host,
    keys: RepoKeys,
    last: Arc<TreeCache>,
    file: Box<dyn TargetFile>,
    len: u64,
    places: BTreeMap<ChunkId, (u64, u32)>,
    waiting: Vec<NewChunk>,
    waiting_bytes: usize,
    failed: Option<io::Error>,
}

impl TreeCacheWriter {
    /// Adds a tree chunk of the new snapshot.
    pub(crate) async fn add(&mut self, chunk: &NewChunk) {
        if self.failed.is_some() || self.places.contains_key(&chunk.id) {
            return;
        }
        // A placeholder until the chunk is written.
        self.places.insert(chunk.id, (0, 0));
        self.waiting_bytes += chunk.plain.len();
        self.waiting.push(chunk.clone());
        if self.places.len() > ROWS_MAX {
            self.failed = Some(io::Error::other("too many directories for the tree cache"));
        } else if self.waiting_bytes >= BATCH_BYTES {
            self.write_waiting().await;
        }
    }

    /// Copies the chunk list of an unchanged file from the old cache, because the pipeline does not
    /// rebuild it.
    pub async fn keep(&mut self, content: &Content) {
        if let Err(error) = self.copy(content).await {
            tracing::debug!(%error, "a file will be read again by the next run");
        }
    }

    /// Copies the directories of another tree from the old cache.
    pub(super) async fn keep_tree(&mut self, root: ChunkId) -> Result<()> {
        let mut dirs = vec![root];
        while let Some(dir) = dirs.pop() {
            let mut entries = DirIter::new(self.last.clone(), dir);
            while let Some(entry) = entries.next().await? {
                dirs.extend(entry.node.dir());
            }
            self.copy_nodes(entries.into_visited()).await?;
        }
        Ok(())
    }

    async fn copy_nodes(&mut self, ids: Vec<ChunkId>) -> Result<()> {
        for id in ids {
            let plain = self.last.chunk(&id).await?;
            self.add(&NewChunk { id, kind: PackKind::Tree, plain }).await;
        }
        Ok(())
    }

    async fn copy(&mut self, content: &Content) -> Result<()> {
        let mut chunks = ContentIter::new(self.last.clone(), content);
        loop {
            let next = chunks.next().await?;
            self.copy_nodes(chunks.take_visited()).await?;
            if next.is_none() {
                return Ok(());
            }
        }
    }

    async fn write_waiting(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        let keys = self.keys.clone();
        self.waiting_bytes = 0;
        let salts: Vec<[u8; 16]> = waiting.iter().map(|_| random(&*self.host.entropy)).collect();
        let seal = move || {
            let mut sealer = Sealer::new(Compression::Level(1));
            let seal = |(chunk, salt): (NewChunk, _)| {
                (chunk.id, sealer.seal(&keys, chunk.kind, &chunk.id, &chunk.plain, salt))
            };
            waiting.into_iter().zip(salts).map(seal).collect::<Vec<_>>()
        };
        let mut bytes = Vec::new();
        for (id, sealed) in compute(&*self.host.compute, seal).await {
            self.places.insert(id, (self.len + bytes.len() as u64, sealed.len() as u32));
            bytes.extend_from_slice(&sealed);
        }
        self.append(bytes).await;
    }

    async fn append(&mut self, bytes: Vec<u8>) {
        let len = bytes.len() as u64;
        match self.file.write(vec![(self.len, bytes.into())]).await {
            Ok(()) => self.len += len,
            Err(error) => self.failed = Some(error),
        }
    }

    /// Returns a reader for the trees written so far. Drop it before [`Self::finish`].
    pub(crate) async fn trees(&mut self) -> Option<Arc<dyn ChunkSource>> {
        self.write_waiting().await;
        let host = self.host.clone();
        let keys = self.keys.clone();
        if self.failed.is_some() {
            return None;
        }
        let file = self.file.written()?;
        Some(Arc::new(ChunkFile { host, keys, places: self.places.clone(), file }))
    }

    /// Writes the index and replaces the old cache.
    pub(super) async fn finish_with(
        mut self,
        snapshot: &SnapshotId,
        info: &SnapshotInfo,
        scope: &Scope,
    ) -> Result<()> {
        self.write_waiting().await;
        let mut tail = Vec::with_capacity(self.places.len() * ROW_BYTES);
        for (id, (offset, len)) in &self.places {
            tail.extend_from_slice(id.as_bytes());
            tail.extend_from_slice(&offset.to_le_bytes());
            tail.extend_from_slice(&len.to_le_bytes());
        }
        let sealed = info.seal_with(None, scope, &self.keys, snapshot, &*self.host.entropy)?;
        tail.extend_from_slice(snapshot.as_bytes());
        tail.extend_from_slice(&sealed);
        let numbers = [self.places.len() as u32, sealed.len() as u32].map(u32::to_le_bytes).concat();
        let sum = checksum(&[&tail, &numbers]);
        tail.extend_from_slice(&numbers);
        tail.extend_from_slice(&sum);
        self.append(tail).await;
        let failed = |e| Error::local("write it", e);
        if let Some(error) = self.failed {
            return Err(failed(error));
        }
        let now = FileTime::from_ms(self.host.clock.now_ms() as i64);
        let meta = Meta { mode: 0o600, mtime: now, ..Meta::default() };
        self.file.finish(&meta).await.map(drop).map_err(failed)
    }
}

#[cfg(test)]
mod tests;
