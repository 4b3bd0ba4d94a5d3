//! Receiving a shard. It is written to a temp file while its block checksums are computed, and gets
//! its final name only once its hash matches and its data is durable.

use super::index::{self, Entry};
use super::refusals::{Garbled, Operation, is_final};
use super::space::Reservation;
use super::{ShardStore, StoreError, TEMP_DIR, file_name, run_to_completion};
use bytes::Bytes;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::host::{DiskFile, DiskFull, Host, publish, task};
use farshore_core::id::{SessionId, ShardHash, ShardId};
use farshore_core::limits::EXPORT_HEADROOM_BYTES;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::shard::{ShardHeader, ShardSums, SumBuilder, file_len};
use farshore_core::transfer::Tracker;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// An upload in progress. Dropping it removes the temp file and releases the reserved space.
pub struct Put {
    store: Arc<ShardStore>,
    header: ShardHeader,
    session: Option<SessionId>,
    received: u64,
    tracker: Arc<Tracker>,
    /// `None` if the store already has this shard. The payload is then discarded.
    upload: Option<Upload>,
}

/// The temp file and the checksums computed so far.
struct Upload {
    file: Box<dyn DiskFile>,
    sums: SumBuilder,
    temp: Temp,
}

/// A temp file's name and space reservation. Dropping it removes the file, then releases the space.
struct Temp {
    host: Host,
    name: String,
    reservation: Option<Reservation>,
}

impl Drop for Temp {
    fn drop(&mut self) {
        let Some(reservation) = self.reservation.take() else { return };
        // Without a runtime the process is ending, and the next start removes the file.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let host = self.host.clone();
        let name = std::mem::take(&mut self.name);
        task::spawn(async move {
            if let Err(why) = host.disk.remove(&name).await {
                tracing::warn!(%why, name, "cannot remove a temp file; the next start removes it");
            }
            drop(reservation);
        });
    }
}

impl ShardStore {
    /// Starts an upload: validates the header and reserves space. `session` is `None` for repair.
    /// Concurrent puts of one shard are allowed; each is atomic, and the last one wins.
    pub async fn begin_put(
        self: &Arc<Self>,
        header: ShardHeader,
        session: Option<SessionId>,
    ) -> Result<Put, StoreError> {
        header.check().map_err(|e| StoreError::Refused(e.to_string()))?;
        if header.cluster != self.cluster {
            return Err(StoreError::Refused(format!("the shard belongs to cluster {}", header.cluster)));
        }
        if self.host.disk.queue().is_some_and(|queue| queue.is_given_up()) {
            return Err(std::io::Error::other("the store does not answer").into());
        }
        self.history.check_writable().await?;
        let upload = match self.intact_entry(&header)? {
            Some(_) => None,
            None => Some(self.note_write(self.begin_upload(&header).await)?),
        };
        Ok(Put { store: self.clone(), header, session, received: 0, tracker: Tracker::current(), upload })
    }

    /// The entry of this shard if an intact copy is stored. An intact shard is never replaced by
    /// one with a different hash.
    fn intact_entry(&self, header: &ShardHeader) -> Result<Option<Entry>, StoreError> {
        match self.index.get(header.id)?.filter(|entry| !entry.bad) {
            Some(entry) if entry.hash != header.hash => {
                Err(StoreError::Refused(format!("shard {} is already stored with another hash", header.id)))
            }
            held => Ok(held),
        }
    }

    /// Whether the same backup has uploaded this shard to a remote store. Its retry then costs no traffic.
    fn is_uploaded(&self, header: &ShardHeader, session: Option<SessionId>) -> Result<bool, StoreError> {
        Ok(self
            .intact_entry(header)?
            .is_some_and(|entry| self.is_in_bucket() && session.is_some() && entry.session == session))
    }

    /// Verifies a stored copy of this shard and returns its hash as a receipt. `None` if it is
    /// absent or corrupt.
    pub(crate) async fn verify_existing(
        self: &Arc<Self>,
        header: &ShardHeader,
    ) -> Result<Option<ShardHash>, StoreError> {
        // A copy that was found absent or corrupt may be good by now, so any other is verified.
        self.intact_entry(header)?;
        match finish_duplicate(self, header.clone(), None).await {
            Ok(hash) => Ok(Some(hash)),
            // A copy that merely cannot be read would not be replaced, so a rebuild would be in vain.
            Err(StoreError::Raced(_)) if self.intact_entry(header)?.is_none() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn begin_upload(&self, header: &ShardHeader) -> Result<Upload, StoreError> {
        // On an unmounted disk, the put would recreate the directory on the wrong file system.
        self.check_mounted().await?;
        match self.lease.begin_change(&self.host).await {
            Err(StoreError::Io(error)) => return Err(self.failed_write(0, error).await),
            begun => begun?,
        }
        // A corrupt copy is replaced, so its space counts as free. Otherwise it could block its own
        // repair.
        let corrupt = self.index.get(header.id)?.filter(|_| !mutant(Mutant::CorruptTakesSpace));
        let extra = match corrupt {
            // Exports may have filled the store beyond its capacity.
            Some(entry) => entry.file_len + EXPORT_HEADROOM_BYTES,
            None if header.repo == EXPORT_REPO => EXPORT_HEADROOM_BYTES,
            None => 0,
        };
        let free = self.host.disk.space().await.map_err(full)?.free;
        let free = free.saturating_add(extra).saturating_sub(self.options.reserve).min(free);
        let capacity = self.options.capacity.saturating_add(extra);
        let reservation = self.account.reserve(file_len(header.payload_len), capacity, free)?;
        let number = self.next_temp.fetch_add(1, Ordering::Relaxed);
        let name = format!("{TEMP_DIR}/{}-{number}", header.id);
        let temp = Temp { host: self.host.clone(), name, reservation: Some(reservation) };
        let mut file = match self.host.disk.create(&temp.name).await {
            Err(error) if !self.is_in_bucket() && is_final(&error) => {
                return Err(self.failed_write(0, error).await);
            }
            created => created.map_err(full)?,
        };
        file.append(Bytes::copy_from_slice(&header.encode())).await.map_err(full)?;
        Ok(Upload { file, sums: SumBuilder::new(), temp })
    }

    /// Records that the store has failed a write of `len` bytes. Senders do not repeat one that it has refused.
    async fn failed_write(&self, len: u64, error: std::io::Error) -> StoreError {
        match self.note_failure(Operation::Write(len), &error).await {
            Ok(true) if is_final(&error) => StoreError::Refused(error.to_string()),
            _ => full(error),
        }
    }
}

/// Maps a disk that fills up despite the reservation to [`StoreError::Full`].
fn full(error: std::io::Error) -> StoreError {
    if DiskFull::is(&error) { StoreError::Full { need: 1, left: 0 } } else { StoreError::Io(error) }
}

impl Put {
    /// Appends to the payload. After an error or a cancellation, the put must be dropped.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.received = self.received.saturating_add(bytes.len() as u64);
        if self.received > self.header.payload_len {
            return Err(StoreError::Refused(format!(
                "more than the {} bytes announced",
                self.header.payload_len
            )));
        }
        let Some(upload) = &mut self.upload else { return Ok(()) };
        // Hashing a frame takes less time than handing it to another thread.
        upload.sums.update(&bytes);
        match upload.file.append(bytes).await {
            // The temp file of a bucket is on the local disk.
            Err(error) if !self.store.is_in_bucket() => {
                Err(self.store.failed_write(file_len(self.header.payload_len), error).await)
            }
            appended => appended.map_err(full),
        }
    }

    /// Verifies length and hash, durably publishes the shard and returns its hash as the receipt.
    /// Cancel-safe: the work runs to completion.
    pub async fn finish(self) -> Result<ShardHash, StoreError> {
        if self.received != self.header.payload_len {
            let have = self.received;
            let need = self.header.payload_len;
            return Err(StoreError::Refused(format!("received {have} of the {need} announced bytes")));
        }
        run_to_completion(self.tracker.clone().follow(async move {
            match self.upload {
                Some(upload) => {
                    self.store.note_write(finish_upload(&self.store, self.header, self.session, upload).await)
                }
                None => finish_duplicate(&self.store, self.header, self.session).await,
            }
        }))
        .await
    }
}

async fn finish_upload(
    store: &Arc<ShardStore>,
    header: ShardHeader,
    session: Option<SessionId>,
    upload: Upload,
) -> Result<ShardHash, StoreError> {
    let Upload { mut file, sums, mut temp } = upload;
    let sums: ShardSums = sums.finish();
    let id = header.id;
    let hash = sums.root(id);
    if hash != header.hash && !mutant(Mutant::KeepUnchecked) {
        return Err(StoreError::WrongHash(id));
    }
    file.append(sums.encode().into()).await.map_err(full)?;

    let lock = store.lock_of(id);
    let held = lock.lock().await;
    if store.is_uploaded(&header, session)? {
        return Ok(hash);
    }
    let old = store.index.get(id)?;
    let begun = Instant::now();
    let published = publish(store.host.disk.as_ref(), file, &temp.name, &file_name(id)).await;
    store.record_latency(header.payload_len, begun);
    let entry = Entry::of(&header, session, store.host.clock.now_ms());
    if let Err(error) = published {
        index_half_published(store, id, entry, old.is_some()).await;
        return Err(store.failed_write(file_len(header.payload_len), error).await);
    }
    // The temp file is gone now, and the reserved space counts as used.
    let reservation = temp.reservation.take();
    store.account.replace(old.map(|old| old.file_len), Some(entry.file_len));
    drop(reservation);
    store.index.write(vec![index::set(id, &entry)])?;
    store.index.flush().await?;
    drop(held);
    // A store that garbles writes acknowledges them all.
    if store.refused().writes.is_some()
        && matches!(store.verify(id, hash).await, Err(StoreError::Corrupt(..)))
    {
        return Err(StoreError::Refused(Garbled.to_string()));
    }
    store.note_stored(entry.file_len).await?;
    Ok(hash)
}

/// Indexes as bad a shard that was renamed but may not survive a power loss. It was never
/// acknowledged, and without an entry it would waste space until the next start.
async fn index_half_published(store: &ShardStore, id: ShardId, entry: Entry, known: bool) {
    if known || !matches!(store.host.disk.len(&file_name(id)).await, Ok(Some(_))) {
        return;
    }
    store.account.replace(None, Some(entry.file_len));
    let noted = store.index.write(vec![index::set(id, &Entry { bad: true, ..entry })]);
    if let Err(error) = noted {
        tracing::warn!(%id, %error, "cannot index a half-published shard; the next start indexes it");
    }
}

/// Finishes the put of a shard that was already stored. A receipt promises that the shard is intact
/// now, so it is verified again.
async fn finish_duplicate(
    store: &Arc<ShardStore>,
    header: ShardHeader,
    session: Option<SessionId>,
) -> Result<ShardHash, StoreError> {
    let id = header.id;
    if !store.is_uploaded(&header, session)? {
        store.verify(id, header.hash).await.map_err(|_| StoreError::Raced(id))?;
    }
    let lock = store.lock_of(id);
    let _held = lock.lock().await;
    let mut entry = store.intact_entry(&header)?.ok_or(StoreError::Raced(id))?;
    // Repair has no session and must not clear the shard's.
    if session.is_some() && entry.session != session {
        entry.session = session;
        store.index.write(vec![index::set(id, &entry)])?;
        store.index.flush().await?;
    }
    Ok(header.hash)
}
