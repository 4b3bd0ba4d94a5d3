//! The shard store of one node: files below `shards/`, and an index of them.
//!
//! - `put`: reserve space → temp file → verify hash → publish → index → acknowledge.
//! - `get`: verify the header, the checksums and each block before returning it.
//! - `presence`: look for shards without reading them.
//! - `listing`: match the index to the files while the node runs.
//! - `attachment`: run without the store until it is there.
//! - `reconcile`: match the index to the files at startup, unless it is known to be complete.
//! - `probe`, `standing`: decide whether the store is up, and whether it may change.
//! - `refusals`, `compactions`: remember what has failed, so that it is reported and backs off.
//! - `ownership`: check that the disk or bucket belongs to this node.
//!
//! Only background maintenance deletes shards; see [`ShardStore::remove`].

mod put;

mod get;

mod presence;

mod listing;

mod findings;

mod probe;

mod refusals;

pub(crate) mod compactions;

mod backoff;

mod trackers;

pub(crate) mod standing;

pub(crate) mod orphans;

pub(crate) mod object_locks;

pub(crate) mod attachment;

pub mod reconcile;

mod summary;

mod ownership;

mod expected;

pub mod index;

mod space;

mod latency;

pub(crate) mod uploads;

pub(crate) mod old_versions;

#[cfg(test)]
mod tests;

#[cfg(test)]
mod testkit;

pub use crate::disk::SHARDS_DIR;
pub(crate) use expected::Expected;
pub(crate) use get::Reader;
pub(crate) use get::runs_of;
pub use index::Entry;
pub(crate) use listing::id_of_path;
pub use orphans::Unexplained;
pub use ownership::is_store_of;
pub(crate) use ownership::{fence, is_ahead};
pub(crate) use ownership::{reset_ownership, take_ownership};
pub use put::Put;
pub use reconcile::ReconcileReport;
pub use space::Stats;

use crate::kv::record::Records;
use attachment::{Attachment, Audit};
use farshore_core::host::{DiskFull, Host, KvError, KvRole, dir_of, task};
use farshore_core::id::{ClusterId, ShardHash, ShardId};
use farshore_core::limits::{PAGE_ROWS_MAX, READERS_AHEAD_MAX, READS_IN_FLIGHT_MAX, SMALL_TRANSFER_BYTES};
use farshore_core::os;
use farshore_core::peer::ShardError;
use index::Index;
use latency::DiskLatency;
use ownership::{HERE, HERE_FILE, Lease, check_not_vanished};
use refusals::{Operation, Refusals};
use serde::Serialize;
use serde::de::DeserializeOwned;
use space::Account;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{Semaphore, watch};

/// Space limits of the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreOptions {
    /// Bytes offered for shard files.
    pub capacity: u64,
    /// Bytes of the file system that stay free for the catalogue, the index and logs, regardless of
    /// `capacity`.
    pub reserve: u64,
}

/// Why a call on the store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Not enough free space. The put was refused.
    #[error("not enough free space: {need} bytes needed, {left} available")]
    Full {
        /// Bytes the shard needs.
        need: u64,
        /// Bytes available.
        left: u64,
    },
    /// The shard is not stored on this node.
    #[error("shard {0} is not here")]
    Missing(ShardId),
    /// The shard does not match its recorded hash. It counts as missing.
    #[error("shard {0} is corrupt: {1}")]
    Corrupt(ShardId, String),
    /// The request is invalid; a retry cannot succeed.
    #[error("refused: {0}")]
    Refused(String),
    /// The received payload does not match the hash in its header.
    #[error("the payload of shard {0} does not have the hash in its header")]
    WrongHash(ShardId),
    /// The shard changed during the call; a retry may succeed.
    #[error("shard {0} was removed or found corrupt during a repeated put; retry it")]
    Raced(ShardId),
    /// The disk failed.
    #[error("storage failed: {0}")]
    Io(#[from] io::Error),
    /// The shard directory is absent or is not the one that the index describes, so the state of
    /// every shard is unknown.
    #[error(
        "the store's directory has vanished: check that its disk is mounted. If the disk is \
         permanently lost, create an empty file `{HERE_FILE}`, and its data will be rebuilt"
    )]
    Vanished,
    /// The shards belong to another node, or a clone of this data directory has used the bucket
    /// since.
    #[error(
        "the stored files do not match this data directory: if disks were swapped, swap them back; if this is a \
         clone of a running machine, or a recovered cluster has taken them over, stop it; \
         if the machine was rolled back, see docs/cluster/outages.md"
    )]
    Strange,
    /// The index failed. A restart rebuilds it if necessary.
    #[error("shard index failed: {0}")]
    Index(#[from] KvError),
}

impl StoreError {
    /// Converts to the error that remote callers see.
    pub(crate) fn on_node(self, node: farshore_core::id::NodeId) -> ShardError {
        let text = self.to_string();
        match self {
            StoreError::Full { .. } => ShardError::Full(node, text),
            StoreError::Missing(id) => ShardError::Missing(node, id),
            StoreError::Corrupt(id, what) => ShardError::Corrupt(node, id, what),
            StoreError::Refused(why) => ShardError::Refused(node, why),
            StoreError::WrongHash(_) => ShardError::Refused(node, text),
            StoreError::Raced(_)
            | StoreError::Io(_)
            | StoreError::Index(_)
            | StoreError::Vanished
            | StoreError::Strange => ShardError::Unreachable(node, text),
        }
    }
}

/// Whether a read error means damaged media, as opposed to a lack of resources in the process.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || os::is_media_error(error)
}

/// Exclusive locks on a set of shards; see [`ShardStore::hold`].
pub(crate) struct Held(Vec<(ShardId, tokio::sync::OwnedMutexGuard<()>)>);

impl Held {
    /// Releases the locks of the shards that `keep` rejects.
    pub(crate) fn retain(&mut self, keep: impl Fn(ShardId) -> bool) {
        self.0.retain(|(id, _)| keep(*id));
    }
}

/// The shard store of one node.
pub struct ShardStore {
    host: Host,
    cluster: ClusterId,
    options: StoreOptions,
    index: Index,
    account: Account,
    lease: Lease,
    write_failed: AtomicBool,
    pub(crate) attachment: watch::Sender<Attachment>,
    pub(crate) history: standing::HistoryState,
    pub(crate) orphans: orphans::OrphanNotes,
    pub(crate) object_locks: object_locks::ObjectLocks,
    /// Per-shard locks that serialize publishing, removing and marking.
    locks: Mutex<BTreeMap<ShardId, Arc<tokio::sync::Mutex<()>>>>,
    /// Recent disk latency.
    latency: DiskLatency,
    pub(crate) uploads: uploads::UploadRates,
    /// The free bytes on the disk at the last heartbeat, unless the store has failed.
    pub(crate) free: Mutex<Option<u64>>,
    /// Counter for unique temp file names.
    next_temp: AtomicU64,
    /// Limits the readers with a read-ahead buffer, because a slow reader keeps its buffer in
    /// memory.
    read_ahead: Arc<Semaphore>,
    /// Limits concurrent disk reads.
    reads: Semaphore,
    findings: findings::Findings,
    pub(crate) trackers: trackers::Trackers,
    refusals: Refusals,
    pub(crate) compactions: compactions::Compactions,
}

impl ShardStore {
    /// Opens the store and reconciles its index with its files.
    ///
    /// An unreadable index is discarded and rebuilt from the files, which loses only the session
    /// ids. An index that fails because the disk is full is intact and is kept.
    pub async fn open(
        host: &Host,
        cluster: ClusterId,
        options: StoreOptions,
    ) -> Result<(Arc<Self>, ReconcileReport), StoreError> {
        Self::open_with(host, cluster, options, false).await.map(|(store, audit)| (store, audit.report))
    }

    /// Like [`ShardStore::open`]. A store that `may_be_away` is left detached if it is.
    pub(crate) async fn open_with(
        host: &Host,
        cluster: ClusterId,
        options: StoreOptions,
        may_be_away: bool,
    ) -> Result<(Arc<Self>, Audit), StoreError> {
        Self::open_expecting(host, cluster, options, may_be_away, &Expected::default()).await
    }

    /// Like [`ShardStore::open_with`]. It reads few headers of the shards that are `expected`.
    pub(crate) async fn open_expecting(
        host: &Host,
        cluster: ClusterId,
        options: StoreOptions,
        may_be_away: bool,
        expected: &Expected,
    ) -> Result<(Arc<Self>, Audit), StoreError> {
        let open = || open_index(host, cluster, may_be_away, expected);
        let (index, refusals, attachment, audit) = match open().await {
            Err(StoreError::Index(why)) if !matches!(why, KvError::InUse | KvError::Full(_)) => {
                tracing::warn!(%why, "shard index is unreadable and is rebuilt from the shard files");
                host.kv.discard(KvRole::Index).await?;
                let (index, refusals, attachment, mut audit) = open().await?;
                audit.report.rebuilt = true;
                (index, refusals, attachment, audit)
            }
            other => other?,
        };
        let (attachment, gate) = watch::channel(attachment);
        let store = ShardStore {
            host: Host { disk: attachment::gate(host.disk.clone(), gate), ..host.clone() },
            attachment,
            cluster,
            options,
            orphans: orphans::OrphanNotes::new(index.records.clone()),
            object_locks: object_locks::ObjectLocks::new(index.records.clone()),
            refusals,
            compactions: compactions::Compactions::new(index.clone()),
            index,
            write_failed: AtomicBool::default(),
            history: standing::HistoryState::default(),
            account: Account::new(audit.report.shards, audit.report.used),
            lease: Lease::default(),
            trackers: trackers::Trackers::default(),
            locks: Mutex::default(),
            latency: DiskLatency::default(),
            uploads: uploads::UploadRates::default(),
            free: Mutex::default(),
            next_temp: AtomicU64::new(0),
            read_ahead: Arc::new(Semaphore::new(READERS_AHEAD_MAX)),
            reads: Semaphore::new(READS_IN_FLIGHT_MAX),
            findings: findings::Findings::new(host.clock.now_ms()),
        };
        Ok((Arc::new(store), audit))
    }

    /// Fails if the shard directory is absent, or another disk is in its place. Either makes every shard
    /// look missing although none is lost.
    async fn check_present(&self) -> Result<(), StoreError> {
        self.host.disk.len(HERE_FILE).await?.ok_or(StoreError::Vanished)?;
        // A bucket's marker is left to its lease, because each request costs money.
        if self.is_in_bucket() { Ok(()) } else { ownership::check(self.host.disk.as_ref()).await }
    }

    /// Whether the shards are in a bucket.
    pub(crate) fn is_in_bucket(&self) -> bool {
        !self.host.disk.can_be_unmounted(HERE_FILE)
    }

    /// Like [`ShardStore::check_present`], but skips buckets: they cannot be unmounted, and each
    /// request costs money.
    pub(crate) async fn check_mounted(&self) -> Result<(), StoreError> {
        if self.is_in_bucket() { Ok(()) } else { self.check_present().await }
    }

    /// Advances the ownership marker. This fences off older clones of the machine: of two running
    /// clones one notices, and on a bucket it no longer starts. Only one task may call this.
    pub async fn renew_ownership(&self) -> Result<(), StoreError> {
        match self.note_write(self.lease.renew(&self.host).await) {
            Err(StoreError::Io(why)) => self.require_refusal(Operation::Write(0), why).await,
            renewed => renewed,
        }
    }

    /// Like [`ShardStore::check_present`], but also checks that the disk is this node's and has not
    /// failed. A foreign or failed disk is no evidence that individual shards are lost.
    pub async fn check_disk(&self) -> Result<(), StoreError> {
        self.check_present().await?;
        // A bucket that refuses writes still serves its shards.
        if self.is_in_bucket() {
            return ownership::check(self.host.disk.as_ref()).await;
        }
        // Write one byte only. The full prefix would turn an operator's empty marker into the
        // marker of an earlier release.
        match self.host.disk.write_slot(HERE_FILE, 0, &HERE[..1]).await {
            Err(why) if !DiskFull::is(&why) => self.require_refusal(Operation::Write(0), why).await,
            _ => Ok(()),
        }
    }

    /// Shard count, used space and reserved space.
    pub fn stats(&self) -> Stats {
        self.account.stats()
    }

    /// Bytes written minus bytes freed since it was opened. A version that its bucket keeps is not freed.
    pub(crate) fn growth(&self) -> i64 {
        self.account.growth()
    }

    /// Median recent disk latency per MiB (per call for smaller calls), or `None` if there are too
    /// few recent samples.
    pub(crate) fn disk_latency(&self) -> Option<std::time::Duration> {
        self.latency.median()
    }

    /// While shards share the line, the time of a request says nothing about a remote store.
    fn record_latency(&self, bytes: u64, begun: tokio::time::Instant) {
        if self.host.disk.queue().is_none_or(|queue| bytes <= SMALL_TRANSFER_BYTES && !queue.is_busy()) {
            self.latency.record(bytes, begun);
        }
    }

    /// Resolves with the reason once the index has failed, or the store is ahead of this node. A
    /// node that kept running would look healthy but refuse every shard.
    pub(crate) async fn failed(&self) -> String {
        tokio::select! {
            biased;
            why = self.index.failed() => format!("the shard index failed: {why}"),
            why = self.history.stopped() => why,
        }
    }

    /// Keeps a note of the node's in the index, which may lose it at any time.
    pub(crate) async fn save_note(&self, key: &[u8], note: &impl Serialize) -> Result<(), StoreError> {
        self.index.save(key, note)?;
        Ok(self.index.flush().await?)
    }

    pub(crate) fn load_note<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, StoreError> {
        Ok(self.index.load(key)?)
    }

    /// The index entry of a shard.
    pub fn entry(&self, id: ShardId) -> Result<Option<Entry>, StoreError> {
        Ok(self.index.get(id)?)
    }

    /// Up to `limit` shards after `after`, ordered by stripe and index. At most [`PAGE_ROWS_MAX`].
    pub fn list(&self, after: Option<ShardId>, limit: usize) -> Result<Vec<(ShardId, Entry)>, StoreError> {
        Ok(self.index.list(after, limit.min(PAGE_ROWS_MAX))?)
    }

    /// Durably removes shards. Idempotent and cancel-safe: once started, it runs to completion.
    ///
    /// Only the sweeper may call this, for shards that the catalogue condemns at a confirmed log
    /// index. A failure on one shard does not stop the others; the last error is returned.
    pub(crate) async fn remove(self: &Arc<Self>, held: Held) -> Removed {
        let store = self.clone();
        let removing = run_to_completion(async move {
            let mut removed = Removed::default();
            for (tried, (id, lock)) in held.0.into_iter().enumerate() {
                if tried >= REFUSED_DELETES_MAX
                    && removed.shards.is_empty()
                    && store.refused().deletes.is_some()
                {
                    break;
                }
                match store.remove_one(id).await {
                    Ok(()) => removed.shards.push(id),
                    Err(error) => removed.failed = Err(error),
                }
                drop(lock);
            }
            if removed.failed.is_ok() && !removed.shards.is_empty() {
                removed.failed = store.note_deleted().await;
            }
            Ok(removed)
        });
        removing.await.unwrap_or_else(|error| Removed { failed: Err(error), ..Removed::default() })
    }

    /// Fails unless the store is present and this node's, and the catalogue explains its exports.
    pub(crate) async fn check_may_delete(&self) -> Result<(), StoreError> {
        self.history.check_deletable()?;
        self.check_mounted().await?;
        if !self.is_in_bucket() {
            return self.lease.begin_change(&self.host).await;
        }
        // A full bucket may refuse even the marker, and can only be emptied without advancing it.
        if !self.refuses_short_writes() {
            match self.lease.begin_change(&self.host).await {
                Err(StoreError::Io(why)) => self.require_refusal(Operation::Write(0), why).await?,
                begun => return begun,
            }
        }
        ownership::check_not_behind(self.host.disk.as_ref()).await
    }

    async fn remove_one(&self, id: ShardId) -> Result<(), StoreError> {
        let name = file_name(id);
        // On an unmounted disk the removal does nothing, and the file returns with the disk. Check
        // before and after, because the disk may come or go in between.
        self.check_may_delete().await?;
        // Remove the file first. The next start notices an entry without a file, but would re-index
        // a file without an entry.
        self.delete_file(&name).await?;
        self.host.disk.sync_dir(dir_of(&name)).await?;
        self.check_mounted().await?;
        self.count_old_version(self.entry(id)?.map_or(0, |entry| entry.file_len))?;
        self.drop_entry(id)
    }

    /// Locks shards, whether or not they exist. Puts of these shards block until the result is
    /// dropped.
    ///
    /// A caller that removes shards must lock them *before* it asks whether they are condemned.
    /// Otherwise it could act on a stale answer and remove a copy that was acknowledged in between.
    pub(crate) async fn hold(&self, ids: impl IntoIterator<Item = ShardId>) -> Held {
        // Lock in ascending order to avoid deadlock.
        let mut held = vec![];
        for id in ids.into_iter().collect::<BTreeSet<_>>() {
            held.push((id, self.lock_of(id).lock_owned().await));
        }
        Held(held)
    }

    /// Drops the index entry of a shard whose file is gone. The caller holds its lock.
    fn drop_entry(&self, id: ShardId) -> Result<(), StoreError> {
        if let Some(entry) = self.index.get(id)? {
            self.index.write(vec![index::forget(id)])?;
            self.account.replace(Some(entry.file_len), None);
        }
        Ok(())
    }

    /// Records the result of a full verification or a failed read, unless the shard has been
    /// replaced since.
    async fn mark(&self, id: ShardId, hash: ShardHash, bad: bool) -> Result<(), StoreError> {
        let lock = self.lock_of(id);
        let _held = lock.lock().await;
        let Some(mut entry) = self.index.get(id)?.filter(|entry| entry.hash == hash) else { return Ok(()) };
        if entry.bad && !bad {
            // A put whose directory sync failed leaves an intact file under a name that is not
            // durable yet.
            self.host.disk.sync_dir(dir_of(&file_name(id))).await?;
        }
        if !bad {
            entry.last_verified_ms = self.host.clock.now_ms();
        }
        entry.bad = bad;
        // Not flushed: if a crash loses this, the next verification finds it again.
        Ok(self.index.write(vec![index::set(id, &entry)])?)
    }

    fn lock_of(&self, id: ShardId) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        if locks.len() >= LOCK_TABLE_PRUNE_AT {
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        }
        locks.entry(id).or_default().clone()
    }
}

/// The outcome of [`ShardStore::remove`].
#[derive(Debug)]
pub(crate) struct Removed {
    /// The shards that were durably removed.
    pub shards: Vec<ShardId>,
    /// The last error, if any shard could not be removed.
    pub failed: Result<(), StoreError>,
}

impl Default for Removed {
    fn default() -> Self {
        Removed { shards: Vec::new(), failed: Ok(()) }
    }
}

/// The deletions that one call tries in a store that refuses them all.
const REFUSED_DELETES_MAX: usize = 4;
/// Unused locks are dropped once the lock table has this many entries.
const LOCK_TABLE_PRUNE_AT: usize = 1024;

async fn open_index(
    host: &Host,
    cluster: ClusterId,
    may_be_away: bool,
    expected: &Expected,
) -> Result<(Index, Refusals, Attachment, Audit), StoreError> {
    let index = Index::new(Records::new(host.kv.open(KvRole::Index).await?));
    let refusals = Refusals::load(&index)?;
    let (attachment, audit) = if may_be_away {
        attachment::attach_if_present(host, cluster, &index).await?
    } else {
        // A recovery does not rely on the index of a directory.
        summary::Summary::take(&index).await?;
        (Attachment::Attached, attachment::claim_and_reconcile(host, cluster, &index, expected, || {}).await?)
    };
    Ok((index, refusals, attachment, audit))
}

/// Runs `steps` to completion even if the caller is cancelled. The steps are short and finite, so
/// the task needs no owner.
async fn run_to_completion<T: Send + 'static>(
    steps: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> Result<T, StoreError> {
    task::spawn(steps).await.unwrap_or_else(|e| Err(StoreError::Io(io::Error::other(e))))
}

/// The directory of temp files. It is emptied at every start.
pub const TEMP_DIR: &str = "shards/tmp";

/// Directory of all shards whose stripe begins with this byte.
fn shard_dir(first: u8) -> String {
    format!("shards/{first:02x}")
}

/// The path of a shard's file, relative to the data directory.
pub fn file_name(id: ShardId) -> String {
    format!("{}/{id}.shard", shard_dir(id.stripe.0[0]))
}

/// Parses a shard file name. Accepts only the canonical spelling.
pub(crate) fn id_of_name(name: &str) -> Option<ShardId> {
    let (stripe, index) = name.strip_suffix(".shard")?.split_once('-')?;
    let id = ShardId { stripe: stripe.parse().ok()?, index: index.parse().ok()? };
    (format!("{id}.shard") == name).then_some(id)
}
