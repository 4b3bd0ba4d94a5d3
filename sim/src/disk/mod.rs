//! The simulated `Disk`: in-memory files that outlive their process.
//!
//! File contents survive a power loss if they were synced, and names if their directory was. A
//! random part of the unsynced state survives too. Fault injection is in `damage`; I/O errors and
//! capacity are in [`crate::medium`].

mod damage;

mod image;

mod files;

#[cfg(test)]
mod tests;

pub(crate) use image::DiskImage;

use crate::calls::{Call, Ticket};
use crate::entropy::Rng;
use crate::event;
use crate::medium::{Medium, Ops};
use crate::world::World;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, DiskFile, Space};
use farshore_node::disk::SHARDS_DIR;
use farshore_node::store::TEMP_DIR;
use files::Files;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// The latency range of an ordinary operation.
const OPERATION_US: (u64, u64) = (20, 400);
/// The latency range of a sync.
const SYNC_US: (u64, u64) = (200, 4_000);
/// The number of removed and of renamed files remembered for invariant checks. The oldest are
/// dropped.
const RECENT_NAMES_MAX: usize = 4_096;

/// The disk of one process. Clones share its state.
#[derive(Clone)]
pub struct SimDisk {
    world: World,
    label: u64,
    medium: Medium,
    state: Arc<Mutex<State>>,
}

struct State {
    files: Files,
    /// Syncs of names with these prefixes succeed without effect.
    drops_syncs: Vec<String>,
    /// Whether new files of the shard volume get a wrong byte.
    is_garbling: bool,
    /// What was written to each file that got one.
    garbled: BTreeMap<String, Bytes>,
    /// While the shard volume is detached, the errno of every call on it.
    detached: Option<i32>,
    /// Files that processes do not find for the moment.
    hidden: BTreeSet<String>,
    /// Names that no file can be given.
    blocked: BTreeSet<String>,
    removed: VecDeque<String>,
    named: VecDeque<String>,
    /// When each file was last read, in virtual microseconds.
    read_us: BTreeMap<String, u64>,
    /// How fast files are written, if that is limited.
    bytes_per_ms: Option<u64>,
    rng: Rng,
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new(world: World, label: u64) -> Self {
        let state = State {
            files: Files::default(),
            drops_syncs: Vec::new(),
            is_garbling: false,
            garbled: BTreeMap::new(),
            detached: None,
            hidden: BTreeSet::new(),
            blocked: BTreeSet::new(),
            removed: VecDeque::new(),
            named: VecDeque::new(),
            read_us: BTreeMap::new(),
            bytes_per_ms: None,
            rng: Rng::new(world.seed() ^ label << 8, 0x4449),
        };
        let medium = Medium::new(world.clone(), label);
        SimDisk { world, label, medium, state: Arc::new(Mutex::new(state)) }
    }
    /// The underlying device, whose capacity, latency and errors the machine's stores share.
    pub fn medium(&self) -> &Medium {
        &self.medium
    }
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Names of all files with this prefix, for checks.
    pub fn names(&self, prefix: &str) -> Vec<String> {
        self.lock().files.names.keys().filter(|name| name.starts_with(prefix)).cloned().collect()
    }
    /// The contents that a process would read, for checks.
    pub fn visible(&self, name: &str) -> Option<Bytes> {
        let state = self.lock();
        let inode = state.files.names.get(name).and_then(|id| state.files.inodes.get(id))?;
        Some(Bytes::copy_from_slice(&inode.bytes))
    }
    /// The contents guaranteed to survive a power loss now, for checks. Both the name and the bytes
    /// must be synced.
    pub fn durable(&self, name: &str) -> Option<Bytes> {
        let state = self.lock();
        let inode = state.files.durable_names.get(name).and_then(|id| state.files.inodes.get(id))?;
        Some(Bytes::copy_from_slice(&inode.synced))
    }
    /// Returns the names removed since the previous call.
    pub fn take_removed(&self) -> Vec<String> {
        self.lock().removed.drain(..).collect()
    }
    /// Returns the targets of renames since the previous call.
    pub fn take_named(&self) -> Vec<String> {
        self.lock().named.drain(..).collect()
    }

    /// When a file was last read, in virtual microseconds, for checks.
    pub fn last_read_us(&self, name: &str) -> Option<u64> {
        self.lock().read_us.get(name).copied()
    }

    /// Starts a call on this file or directory: counts it, waits out its latency and injects
    /// errors.
    async fn begin(&self, name: &str, call: Call, op: Ops, range: (u64, u64)) -> io::Result<Ticket> {
        let ticket = self.world.enter(self.label, call).await;
        tokio::time::sleep(self.medium.time(range)).await;
        match self.inject_error(op, name) {
            Ok(()) => Ok(ticket),
            Err(error) => self.end(ticket, Err(error)).await,
        }
    }
    /// Completes a call.
    async fn end<T>(&self, ticket: Ticket, result: io::Result<T>) -> io::Result<T> {
        self.world.leave(self.label, ticket).await;
        result
    }
    fn is_stopped(&self) -> bool {
        self.world.calls().is_closed(self.label)
    }
    /// Returns the injected error for this call, if any.
    fn inject_error(&self, op: Ops, name: &str) -> io::Result<()> {
        self.medium.inject_error(op)?;
        self.lock().check_attached(name)
    }
}

/// The sorted entries of a directory, given all files by their full names.
fn entries_of<T>(files: &BTreeMap<String, T>, dir: &str, shows: impl Fn(&str) -> bool) -> Vec<String> {
    let prefix = if dir.is_empty() { String::new() } else { format!("{dir}/") };
    let names = files.range(prefix.clone()..).map(|(name, _)| name).filter(|name| shows(name));
    let below = names.map_while(|name| name.strip_prefix(&prefix)?.split_inclusive('/').next());
    below.collect::<BTreeSet<_>>().into_iter().map(String::from).collect()
}

/// Maps `NotFound` to `Ok(None)`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn remember(recent: &mut VecDeque<String>, name: &str) {
    if recent.len() == RECENT_NAMES_MAX {
        recent.pop_front();
    }
    recent.push_back(name.into());
}

impl State {
    fn note_read(&mut self, name: &str, now_us: u64) {
        match self.read_us.get_mut(name) {
            Some(last) => *last = now_us,
            None => drop(self.read_us.insert(name.into(), now_us)),
        }
    }
    /// Fails if this file or directory is hidden or on a detached volume.
    fn check_attached(&self, name: &str) -> io::Result<()> {
        if self.detached.is_none() && self.hidden.contains(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let error = if name.split('/').next() == Some(SHARDS_DIR) { self.detached } else { None };
        error.map_or(Ok(()), |error| Err(io::Error::from_raw_os_error(error)))
    }
    fn drops_sync_of(&self, name: &str) -> bool {
        self.drops_syncs.iter().any(|prefix| name.starts_with(prefix.as_str()))
    }
}

#[async_trait]
impl Disk for SimDisk {
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let ticket = self.begin(name, Call::Create, Ops::Write, OPERATION_US).await?;
        let inode = {
            let mut state = self.lock();
            let inode = state.files.make(name);
            state.files.open(inode);
            inode
        };
        let file: Box<dyn DiskFile> = Box::new(SimFile { disk: self.clone(), name: name.into(), inode });
        self.end(ticket, Ok(file)).await
    }
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        let ticket = self.begin(name, Call::Read, Ops::Read, OPERATION_US).await?;
        let read = {
            let mut state = self.lock();
            state.note_read(name, self.world.now_us());
            state.files.find(name).map(|inode| {
                let start = (offset.min(inode.bytes.len() as u64)) as usize;
                let end = start.saturating_add(len).min(inode.bytes.len());
                Bytes::copy_from_slice(&inode.bytes[start..end])
            })
        };
        self.end(ticket, read).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        let begun = self.begin(name, Call::Len, Ops::Read, OPERATION_US).await;
        let Some(ticket) = found(begun)? else { return Ok(None) };
        let len = self.lock().files.find(name).ok().map(|inode| inode.bytes.len() as u64);
        self.end(ticket, Ok(len)).await
    }
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if !self.is_stopped() && self.lock().check_attached(name).is_ok() {
            let mut state = self.lock();
            // Only growth needs free space.
            let len = state.files.find(name).map_or(0, |inode| inode.bytes.len());
            self.medium.grow_files((offset as usize + bytes.len()).saturating_sub(len) as u64)?;
            state.files.write_slot(name, offset as usize, bytes);
        }
        // A power loss at this call interrupts the write: the slot is old, new or torn.
        let ticket = self.world.enter(self.label, Call::WriteSlot).await;
        tokio::time::sleep(self.medium.time(SYNC_US)).await;
        let synced = self.sync_inode(name, None);
        self.end(ticket, synced).await
    }
    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let ticket = self.begin(from, Call::Rename, Ops::Write, OPERATION_US).await?;
        let renamed = {
            let mut state = self.lock();
            let renamed = match state.blocked.contains(to) {
                true => Err(io::ErrorKind::IsADirectory.into()),
                false => state.files.rename(from, to),
            };
            if renamed.is_ok() {
                state.hidden.remove(to);
                state.garble(to);
                remember(&mut state.named, to);
                event!(self.world, self.label, "disk names {to}");
            }
            renamed
        };
        self.end(ticket, renamed).await
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        let begun = self.begin(name, Call::Remove, Ops::Write, OPERATION_US).await;
        let Some(ticket) = found(begun)? else { return Ok(()) };
        {
            let mut state = self.lock();
            state.read_us.remove(name);
            if state.files.names.remove(name).is_some() {
                remember(&mut state.removed, name);
                event!(self.world, self.label, "disk removes {name}");
            }
        }
        self.end(ticket, Ok(())).await
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let ticket = self.world.enter(self.label, Call::SyncDir).await;
        // A sync covers the state at its start, not at its end.
        let covered = self.lock().files.begin_sync_dir(dir);
        tokio::time::sleep(self.medium.time(SYNC_US)).await;
        let injected = self.inject_error(Ops::Sync, dir);
        if injected.is_ok() {
            let mut state = self.lock();
            if state.drops_sync_of(&format!("{dir}/")) {
                event!(self.world, self.label, "disk lies: {dir}/ is not synced");
            } else {
                state.files.end_sync_dir(dir, covered);
                self.medium.set_files(state.files.free_unlinked());
            }
        }
        self.end(ticket, found(injected).map(|_| ())).await
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let begun = self.begin(dir, Call::List, Ops::Read, OPERATION_US).await;
        let Some(ticket) = found(begun)? else { return Ok(Vec::new()) };
        let entries = {
            let state = self.lock();
            entries_of(&state.files.names, dir, |name| !state.hidden.contains(name))
        };
        self.end(ticket, Ok(entries)).await
    }
    async fn space(&self) -> io::Result<Space> {
        let ticket = self.world.enter(self.label, Call::Space).await;
        let (total, free) = self.medium.space();
        self.end(ticket, Ok(Space { total, free })).await
    }
}

impl SimDisk {
    /// Syncs a file, subject to injected errors and dropped syncs. `inode` is set if the caller has
    /// the file open.
    fn sync_inode(&self, name: &str, inode: Option<u64>) -> io::Result<()> {
        let injected = self.inject_error(Ops::Sync, name);
        let mut guard = self.lock();
        let dropped = guard.drops_sync_of(name);
        let state = &mut *guard;
        let inode = match inode {
            Some(id) => state.files.inodes.get_mut(&id).ok_or(io::ErrorKind::NotFound)?,
            None => state.files.find(name)?,
        };
        match injected {
            // The kernel does not retry these bytes, even if later syncs succeed.
            Err(error) => {
                inode.drop_dirty();
                Err(error)
            }
            Ok(()) if dropped => {
                event!(self.world, self.label, "disk lies: {name} is not synced");
                Ok(())
            }
            Ok(()) => {
                inode.sync();
                Ok(())
            }
        }
    }
}

struct SimFile {
    disk: SimDisk,
    /// The name at creation. Files are synced before they are renamed, so it stays valid.
    name: String,
    inode: u64,
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.disk.lock().files.close(self.inode);
    }
}

#[async_trait]
impl DiskFile for SimFile {
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let label = self.disk.label;
        self.disk.world.taint().watch(&bytes, || format!("what p{label} writes to {}", self.name));
        let ticket = self.disk.begin(&self.name, Call::Append, Ops::Write, OPERATION_US).await?;
        let speed = self.disk.lock().bytes_per_ms;
        if let Some(speed) = speed {
            tokio::time::sleep(std::time::Duration::from_millis(bytes.len() as u64 / speed)).await;
        }
        let appended = self.disk.medium.grow_files(bytes.len() as u64).and_then(|()| {
            let mut state = self.disk.lock();
            let inode = state.files.inodes.get_mut(&self.inode).ok_or(io::ErrorKind::NotFound)?;
            inode.bytes.extend_from_slice(&bytes);
            Ok(())
        });
        self.disk.end(ticket, appended).await
    }
    async fn sync(&mut self) -> io::Result<()> {
        let ticket = self.disk.world.enter(self.disk.label, Call::Sync).await;
        tokio::time::sleep(self.disk.medium.time(SYNC_US)).await;
        let synced = self.disk.sync_inode(&self.name, Some(self.inode));
        // A temp file is garbled when it gets its name.
        if synced.is_ok() && !self.name.starts_with(TEMP_DIR) {
            self.disk.lock().garble(&self.name);
        }
        self.disk.end(ticket, synced).await
    }
}
