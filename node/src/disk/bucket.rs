//! A [`Disk`] backed by a bucket, an SFTP server or one of rclone's remotes, below a prefix that one node owns.
//!
//! Object writes are atomic, and an object is durable once it is visible. Provider errors are
//! interpreted conservatively: an object counts as absent only while the `owner` object is
//! readable, and no other failure implies anything about the object.

use super::provider::{BucketOptions, Connection, Listing, Place, connect};
use super::requests::Requests;
use super::upload::Upload;
use super::versions::Versions;
use super::{SHARDS_DIR, check_name, is_shard_dir};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_bucket::environment::Environment;
use farshore_bucket::failure;
use farshore_bucket::remote::{Remote, ShardOptions};
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::host::{Disk, DiskFile, Space};
use farshore_core::limits::{
    BUCKET_CLAIM_MS_MAX, BUCKET_READ_BYTES, BUCKET_SLOT_BYTES_MAX, BUCKET_SPACE_BYTES, ERROR_TEXT_BYTES_MAX,
};
use farshore_core::transfer::{Direction, Queue, Request};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode,
    PutOptions,
};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The object that names the prefix's owner. It is outside the shard directories.
pub(crate) const OWNER: &str = "owner";

/// Directories that are listed at once, where each takes a request.
const DIRS_IN_FLIGHT: usize = 16;

/// The prefix belongs to another node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ForeignOwner(String);

/// A bucket prefix that this node owns.
#[derive(Clone)]
pub struct BucketDisk {
    requests: Arc<Requests>,
    listing: Listing,
    versions: Option<Arc<Versions>>,
    versioned: Option<Arc<VersionedBucket>>,
    part_bytes: usize,
    class: Option<String>,
    place: Place,
    /// Empty if the prefix is used without a claim.
    owner: String,
}

impl BucketDisk {
    /// Connects, then claims the prefix for `owner` or checks an existing claim.
    pub async fn open(options: &BucketOptions, owner: String) -> io::Result<Self> {
        Self::unclaimed(options, &Environment::of_process()).await?.claimed_by(owner).await
    }

    /// Connects without claiming the prefix or checking its owner. Sends no request.
    async fn unclaimed(options: &BucketOptions, env: &Environment) -> io::Result<Self> {
        Self::connect(&Remote::Bucket(options.clone(), ShardOptions::default()), env).await
    }

    /// Like [`BucketDisk::unclaimed`], for any remote store.
    pub async fn connect(remote: &Remote, env: &Environment) -> io::Result<Self> {
        let place = Place::from(remote);
        let failed = |error| io::Error::other(format!("{}: {}", place.name, one_line(&error)));
        Ok(Self::new(connect(remote, env).await.map_err(failed)?, place))
    }

    /// Like [`BucketDisk::unclaimed`], for a simulated bucket that takes each object in one request.
    pub fn over(store: Arc<dyn ObjectStore>, queue: Queue) -> Self {
        let place = Place { name: store.to_string(), prefix: String::new() };
        Self::new(Connection { part_bytes: usize::MAX, queue, ..Connection::to(store) }, place)
    }

    /// Makes `owner` the owner of the prefix. The previous owner can no longer start.
    pub async fn take_over(&self, owner: String) -> io::Result<()> {
        self.put(OWNER, owner.into()).await
    }

    /// Writes a small object in the class of data shards, which shows whether the server has that class.
    pub async fn put_like_data(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let key = self.key(name)?;
        let options = self.data_attributes().into();
        self.put_small(&key, bytes, options).await.map_err(|e| self.to_io_error(e))
    }

    /// The versions and locks of the same prefix, if it is in S3.
    pub fn versioned(&self) -> Option<Arc<VersionedBucket>> {
        self.versioned.clone()
    }

    /// The bucket, if this file gets a lock. Only shards do: the other files are rewritten all day.
    fn locking(&self, name: &str) -> Option<&VersionedBucket> {
        let locks = |bucket: &&VersionedBucket| bucket.active_period().is_some();
        if name.ends_with(".shard") { self.versioned.as_deref().filter(locks) } else { None }
    }

    fn data_attributes(&self) -> Attributes {
        self.class.iter().map(|class| (Attribute::StorageClass, class.clone())).collect()
    }

    fn new(connection: Connection, place: Place) -> Self {
        let Connection { store, versions, versioned, part_bytes, class, listing, queue } = connection;
        let name = place.name.clone();
        let probed = format!("{}/{OWNER}", place.prefix).into();
        let requests = Arc::new(Requests { store, queue, name, probed, ownership_in_doubt: false.into() });
        requests.queue.scheduler().add_probe(Arc::<Requests>::downgrade(&requests));
        BucketDisk {
            requests,
            listing,
            versions: versions.map(Arc::new),
            versioned,
            part_bytes,
            class,
            place,
            owner: String::new(),
        }
    }

    /// Bounds the concurrent requests of this process to the whole store, if a bound is given.
    #[must_use]
    pub fn with_connections(self, connections: Option<usize>) -> Self {
        connections.inspect(|connections| self.requests.queue.set_connections(*connections));
        self
    }

    fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.requests.store
    }

    async fn put_small(&self, key: &Path, bytes: Bytes, options: PutOptions) -> Result<(), Error> {
        self.change(self.store().put_opts(key, bytes.into(), options)).await.map(drop)
    }

    async fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.put_small(&self.key(name)?, bytes, PutOptions::default()).await.map_err(|e| self.to_io_error(e))
    }

    /// Deletes or overwrites. That does not wait for the line: the store may have another owner by then.
    async fn change<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let slot = self.requests.queue.admit(Request::Control).await;
        self.requests.send_once(&slot, request).await
    }

    async fn get(
        &self,
        request: Request,
        key: &Path,
        options: GetOptions,
    ) -> Result<(ObjectMeta, Bytes), Error> {
        let get = || async {
            let found = self.store().get_opts(key, options.clone()).await?;
            self.note_version(&found.meta);
            Ok((found.meta.clone(), found.bytes().await?))
        };
        self.requests.send(request, &|| Box::pin(get())).await
    }

    /// Claims the prefix for `owner`, or checks an existing claim.
    pub async fn claimed_by(self, owner: String) -> io::Result<Self> {
        let disk = BucketDisk { owner, ..self };
        match disk.read_owner().await {
            Ok(Some(found)) if found == disk.owner => return Ok(disk),
            Err(why) if why.kind() != ErrorKind::PermissionDenied => return Err(why),
            _ => {}
        }
        let began = Instant::now();
        // This also tests the list permission, without which S3 does not answer "not found".
        let there = disk.list("").await?;
        if disk.read_owner().await?.is_none() {
            if let Some(name) = there.first() {
                return Err(disk.fail(
                    ErrorKind::AlreadyExists,
                    &format!(
                        "holds `{name}` but no `{OWNER}`: if the data is this node's, create an object `{OWNER}` containing `{}`",
                        disk.owner
                    ),
                ));
            }
            disk.put_owner().await?;
            // Without conditional PUT the last claim wins, so wait for a competing claim to arrive.
            tokio::time::sleep((began.elapsed() * 4).min(Duration::from_millis(BUCKET_CLAIM_MS_MAX))).await;
        }
        disk.check_owner().await?;
        Ok(disk)
    }

    /// Writes the `owner` object. If two nodes race, the first wins where the provider supports
    /// conditional PUT.
    async fn put_owner(&self) -> io::Result<()> {
        let key = self.key(OWNER)?;
        let payload = || self.owner.clone().into();
        match self.put_small(&key, payload(), PutMode::Create.into()).await {
            Ok(_) => Ok(()),
            // Servers without conditional PUT refuse it in different ways: Backblaze B2 with 501, and some
            // as if the object existed. Any other cause fails the plain PUT as well.
            Err(_) if self.read_owner().await?.is_some() => Ok(()),
            Err(_) => self.put(OWNER, payload()).await,
        }
    }

    fn note_version(&self, meta: &ObjectMeta) {
        self.versioned.iter().for_each(|bucket| bucket.note_version(meta.version.as_deref()));
    }

    async fn read_owner(&self) -> io::Result<Option<String>> {
        match self.get(Request::Control, &self.key(OWNER)?, GetOptions::default()).await {
            Ok((_, bytes)) => Ok(Some(String::from_utf8_lossy(&bytes).trim().into())),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(e) => Err(self.to_io_error(e)),
        }
    }

    /// Checks that the bucket exists and that the prefix is ours. This runs before an object is
    /// treated as absent, because a deleted or replaced bucket also answers "not found".
    async fn check_owner(&self) -> io::Result<()> {
        if self.owner.is_empty() {
            return Ok(());
        }
        let found = self.read_owner().await;
        let is_ours = matches!(&found, Ok(Some(found)) if *found == self.owner);
        self.requests.ownership_in_doubt.store(!is_ours, Ordering::Relaxed);
        match found? {
            Some(_) if is_ours => Ok(()),
            Some(found) => {
                let why = format!("{} belongs to {found}, and this is {}", self.place.name, self.owner);
                Err(io::Error::new(ErrorKind::PermissionDenied, ForeignOwner(why)))
            }
            None => Err(self.fail(ErrorKind::Other, &format!("is gone, or its `{OWNER}` object is missing"))),
        }
    }

    fn fail(&self, kind: ErrorKind, why: &str) -> io::Error {
        io::Error::new(kind, format!("{} {why}", self.place.name))
    }

    fn to_io_error(&self, error: Error) -> io::Error {
        self.requests.to_io_error(error)
    }

    /// The object key for a file name.
    fn key(&self, name: &str) -> io::Result<Path> {
        check_name(name)?;
        let prefix = if self.place.prefix.is_empty() { None } else { Some(self.place.prefix.as_str()) };
        let whole = prefix.into_iter().chain([name]).collect::<Vec<_>>().join("/");
        Path::parse(whole).map_err(|e| io::Error::new(ErrorKind::InvalidInput, e))
    }

    async fn head(&self, name: &str) -> io::Result<Option<ObjectMeta>> {
        let key = self.key(name)?;
        match self
            .requests
            .send(Request::Control, &|| Box::pin(self.store().head(&key)))
            .await
            .inspect(|meta| self.note_version(meta))
        {
            Ok(meta) => Ok(Some(meta)),
            Err(Error::NotFound { .. }) => self.check_owner().await.map(|()| None),
            Err(e) => Err(self.to_io_error(e)),
        }
    }

    /// Fetches an object's metadata and a range of its bytes.
    async fn fetch(&self, name: &str, offset: u64, len: usize) -> io::Result<Option<(ObjectMeta, Bytes)>> {
        let key = self.key(name)?;
        // An empty or overflowing range cannot be requested.
        let end = offset.checked_add(len as u64).filter(|end| *end > offset);
        let Some(end) = end else { return Ok(self.head(name).await?.map(|meta| (meta, Bytes::new()))) };
        let range = GetOptions { range: Some(GetRange::Bounded(offset..end)), ..GetOptions::default() };
        let request = if name.ends_with(".shard") {
            Request::Shard(Direction::Down, len as u64)
        } else {
            Request::Control
        };
        match self.get(request, &key, range).await {
            Ok(got) => Ok(Some(got)),
            Err(Error::NotFound { .. }) => self.check_owner().await.map(|()| None),
            // A range that starts past the end is rejected, and each provider words that
            // differently.
            Err(e) if is_refusal(&e) => match self.head(name).await {
                Ok(Some(meta)) if offset >= meta.size => Ok(Some((meta, Bytes::new()))),
                _ => Err(self.to_io_error(e)),
            },
            Err(e) => Err(self.to_io_error(e)),
        }
    }

    async fn entries(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        let prefix = match (dir, self.place.prefix.as_str()) {
            ("", "") => None,
            ("", prefix) => Some(Path::parse(prefix).map_err(|e| self.to_io_error(e.into()))?),
            (dir, _) => Some(self.key(dir)?),
        };
        let found = match self
            .requests
            .send(Request::Listing, &|| self.store().list_with_delimiter(prefix.as_ref()))
            .await
        {
            // An absent directory lists as empty, so this error is about the bucket itself.
            Err(Error::NotFound { .. }) => {
                return Err(io::Error::other(format!("{}: it does not exist", self.place.name)));
            }
            found => found.map_err(|e| self.to_io_error(e))?,
        };
        // "Create folder" in a provider's console writes an object with the directory's own name.
        let below =
            |path: &Path| path.filename().filter(|_| Some(path) != prefix.as_ref()).map(str::to_owned);
        let dirs = found.common_prefixes.iter().filter_map(|path| Some((below(path)? + "/", None)));
        let files = found.objects.iter().filter_map(|meta| Some((below(&meta.location)?, Some(meta.size))));
        let mut entries: Vec<_> =
            dirs.chain(files).filter(|(name, _)| !(dir.is_empty() && name == OWNER)).collect();
        entries.sort();
        Ok(entries)
    }

    /// Lists each directory in its turn. rclone would list them one by one, or exceed the connections.
    async fn walk(&self, top: &str) -> io::Result<Vec<(String, u64)>> {
        let mut dirs = vec![top.to_owned()];
        let mut files = Vec::new();
        let is_of_shards = top.rsplit('/').next() == Some(SHARDS_DIR);
        while !dirs.is_empty() {
            let list = |dir: String| async move { self.entries(&dir).await.map(|entries| (dir, entries)) };
            let mut listed =
                stream::iter(std::mem::take(&mut dirs)).map(list).buffer_unordered(DIRS_IN_FLIGHT);
            while let Some((dir, entries)) = listed.try_next().await? {
                for (name, len) in entries {
                    let path = format!("{dir}/{}", name.trim_end_matches('/'));
                    match len {
                        Some(len) => files.push((path, len)),
                        // A foreign folder among the shards may be huge or unreadable.
                        None if is_of_shards && (dir != top || !is_shard_dir(&name)) => {}
                        None => dirs.push(path),
                    }
                }
            }
        }
        Ok(files)
    }
}

#[async_trait]
impl Disk for BucketDisk {
    /// The object appears when the file is synced.
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let key = self.key(name)?;
        let lock = self.locking(name).map(VersionedBucket::lock_extensions).transpose()?.unwrap_or_default();
        let options =
            PutOptions { attributes: self.data_attributes(), extensions: lock, ..PutOptions::default() };
        let requests = self.requests.clone();
        let part_bytes = self.part_bytes;
        Ok(Box::new(Upload { requests, key, options, part_bytes, pieces: Vec::new(), slot: None }))
    }

    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        match self.fetch(name, offset, len).await? {
            Some((_, bytes)) => Ok(bytes),
            None => Err(io::Error::new(ErrorKind::NotFound, format!("no object {name}"))),
        }
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.head(name).await?.map(|meta| meta.size))
    }
    /// Objects are immutable, so this reads, modifies and rewrites the whole object.
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > BUCKET_SLOT_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::InvalidInput, format!("{name} is too large for a slot")));
        }
        let old = self.fetch(name, 0, BUCKET_SLOT_BYTES_MAX as usize).await?;
        let (version, mut slot) = old.map_or((None, vec![]), |(meta, bytes)| (meta.version, bytes.to_vec()));
        slot.resize(slot.len().max(end as usize), 0);
        slot[offset as usize..end as usize].copy_from_slice(bytes);
        let key = self.key(name)?;
        self.put(name, slot.into()).await?;
        if let Some((versions, version)) = self.versions.as_ref().zip(version)
            && let Err(error) = self.change(versions.delete_replaced(&key, &version)).await
        {
            tracing::debug!(%error, name, "an old version stays in the bucket");
        }
        Ok(())
    }
    /// In a versioned bucket, the read finds the version to delete.
    async fn replace_slot(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if self.versioned.as_ref().is_some_and(|bucket| bucket.has_versions()) {
            self.write_slot(name, 0, bytes).await
        } else {
            self.put(name, Bytes::copy_from_slice(bytes)).await
        }
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        match self.store().copy(&self.key(from)?, &self.key(to)?).await {
            Ok(()) => self.remove(from).await,
            Err(Error::NotFound { .. }) => {
                self.check_owner().await?;
                Err(io::Error::new(ErrorKind::NotFound, format!("no object {from}")))
            }
            Err(e) => Err(self.to_io_error(e)),
        }
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        let key = self.key(name)?;
        // A locked shard only gets a delete marker. `maintain::object_lock` deletes it later.
        if let Some(versions) = &self.versions
            && self.locking(name).is_none()
            && self.change(versions.delete_all(&key)).await.map_err(|e| self.to_io_error(e))?
        {
            // A deleted bucket also answers "not found".
            return self.check_owner().await;
        }
        match self.change(self.store().delete(&key)).await {
            Err(Error::NotFound { .. }) => self.check_owner().await,
            removed => removed.map_err(|e| self.to_io_error(e)),
        }
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        if dir.is_empty() { Ok(()) } else { check_name(dir) }
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(self.entries(dir).await?.into_iter().map(|(name, _)| name).collect())
    }
    /// A bucket reports no size. The node's capacity is the only limit.
    async fn space(&self) -> io::Result<Space> {
        // A bucket that is emptied in key order loses `owner` first and the marker that heartbeats
        // check last. Its node must not count as up in between.
        if self.requests.ownership_in_doubt.load(Ordering::Relaxed) {
            self.check_owner().await?;
        }
        Ok(Space { total: BUCKET_SPACE_BYTES, free: BUCKET_SPACE_BYTES })
    }
    async fn filled(&self, dir: &str) -> io::Result<Option<BTreeSet<String>>> {
        Ok(Some(self.list(dir).await?.into_iter().filter(|name| name.ends_with('/')).collect()))
    }
    async fn list_sized(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        self.entries(dir).await
    }
    async fn list_recursive(&self, dir: &str) -> io::Result<Option<Vec<(String, u64)>>> {
        if !self.listing.is_recursive().await.map_err(|e| self.to_io_error(e))? {
            return self.walk(dir).await.map(Some);
        }
        let prefix = self.key(dir)?;
        let file = |meta: ObjectMeta| {
            let below =
                meta.location.as_ref().strip_prefix(prefix.as_ref()).filter(|below| !below.is_empty());
            std::future::ready(Ok(below.map(|below| (format!("{dir}{below}"), meta.size))))
        };
        let list = || self.store().list(Some(&prefix)).try_filter_map(file).try_collect();
        self.requests
            .send(Request::Listing, &|| Box::pin(list()))
            .await
            .map(Some)
            .map_err(|e| self.to_io_error(e))
    }

    async fn open(&self, name: &str, len: usize) -> io::Result<Option<(u64, Bytes)>> {
        Ok(self.fetch(name, 0, len).await?.map(|(meta, bytes)| (meta.size, bytes)))
    }
    fn queue(&self) -> Option<Queue> {
        Some(self.requests.queue.clone())
    }

    fn stride(&self, _name: &str) -> usize {
        BUCKET_READ_BYTES
    }
    fn can_be_unmounted(&self, _name: &str) -> bool {
        false
    }
}

/// The start of an error's text on one line. The full text may be a whole page.
fn one_line(error: &impl ToString) -> String {
    error
        .to_string()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(ERROR_TEXT_BYTES_MAX)
        .collect()
}

/// Whether the server rejected the request, as opposed to a transport failure.
fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Generic { .. }) && !failure::is_unavailable(error)
}

#[cfg(test)]
pub(crate) mod tests;
