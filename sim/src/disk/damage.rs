//! Disk fault injection: power loss, dropped syncs, garbled writes, bit rot, wiping, truncation,
//! swapped files, and a separate shard volume that is detached for a while.

use super::{Ops, SHARDS_DIR, SimDisk, State};
use crate::event;
use crate::medium::{DISK_BYTES, EIO};
use bytes::Bytes;
use farshore_core::shard::SHARD_HEADER_BYTES;
use std::collections::BTreeSet;

/// Linux's ENOENT: no such file or directory.
const ENOENT: i32 = 2;

impl State {
    /// Flips the first byte after a shard's header in a shard or probe that has just been written, if the disk garbles.
    pub(super) fn garble(&mut self, name: &str) {
        self.garbled.remove(name);
        if !self.is_garbling || !(name.ends_with(".shard") || name == "shards/probe") {
            return;
        }
        let Ok(inode) = self.files.find(name) else { return };
        if inode.bytes.len() > SHARD_HEADER_BYTES {
            self.garbled.insert(name.into(), Bytes::copy_from_slice(&inode.bytes));
            for bytes in [&mut inode.bytes, &mut inode.synced] {
                bytes.get_mut(SHARD_HEADER_BYTES).into_iter().for_each(|byte| *byte ^= 0xff);
            }
        }
    }
}

impl SimDisk {
    /// Starts or ends the garbling of new files on the shard volume.
    pub(crate) fn set_garbling(&self, is_garbling: bool) {
        self.lock().is_garbling = is_garbling;
        event!(self.world, self.label, "disk garbles new files: {is_garbling}");
    }
    pub(crate) fn is_garbling(&self) -> bool {
        self.lock().is_garbling
    }
    /// What was last written under this name, if the disk has garbled it.
    pub(crate) fn before_garbling(&self, name: &str) -> Option<Bytes> {
        self.lock().garbled.get(name).cloned()
    }
    /// Simulates a power loss.
    pub fn crash(&self) {
        let mut guard = self.lock();
        let State { files, rng, .. } = &mut *guard;
        let torn = files.crash(rng);
        self.medium().set_files(files.free_unlinked());
        drop(guard);
        event!(self.world, self.label, "disk lost power, {torn} files torn");
    }
    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.files = super::Files::default();
        self.medium().set_files(0);
        drop(state);
        event!(self.world, self.label, "disk is wiped");
    }
    /// Detaches the shard volume. With `cut` it is unplugged, and every call on it fails with EIO.
    /// Otherwise it is unmounted: its files are not found, and none can be created.
    pub fn detach(&self, cut: bool) {
        let mut state = self.lock();
        if cut {
            state.files.revert(SHARDS_DIR);
            state.detached = Some(EIO);
        } else {
            // Unmounting flushes first.
            state.files.settle();
            state.detached = Some(ENOENT);
        }
        drop(state);
        event!(self.world, self.label, "the disk with the shards is away, its line cut: {cut}");
    }
    /// Makes these files absent until they are revealed or written again.
    pub(crate) fn hide(&self, names: &BTreeSet<String>) {
        self.lock().hidden.extend(names.iter().cloned());
    }
    pub(crate) fn reveal(&self, names: &BTreeSet<String>) {
        self.lock().hidden.retain(|name| !names.contains(name));
    }
    /// Makes renames to these names fail, as if directories were in the way. An empty set ends the fault.
    pub fn set_blocked(&self, names: BTreeSet<String>) {
        self.lock().blocked = names;
    }
    /// Reattaches the shard volume.
    pub fn attach(&self) {
        self.lock().detached = None;
        event!(self.world, self.label, "the disk with the shards is back");
    }
    /// Makes syncs of names with these prefixes succeed without effect. An empty list ends the
    /// fault. The affected data stays volatile until its next real sync or [`SimDisk::settle`].
    pub fn set_lying(&self, prefixes: &[&str]) {
        self.lock().drops_syncs = prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
        event!(self.world, self.label, "disk lies about {prefixes:?}");
    }
    /// Makes all visible data durable, like background writeback on an idle disk.
    pub fn settle(&self) {
        self.lock().files.settle();
        event!(self.world, self.label, "disk has settled");
    }

    /// Picks a random file that `which` accepts and that has at least `len_min` bytes. Returns its
    /// inode number and name.
    fn pick(&self, state: &mut State, which: impl Fn(&str) -> bool, len_min: usize) -> Option<(u64, String)> {
        let State { files, rng, .. } = state;
        let fits = |id| files.inodes.get(id).is_some_and(|inode| inode.bytes.len() >= len_min);
        let admitted: Vec<_> = files.names.iter().filter(|(name, id)| which(name) && fits(id)).collect();
        let (name, id) = *admitted.get(rng.below(admitted.len() as u64) as usize)?;
        Some((*id, name.clone()))
    }

    /// Flips one bit in a random file that `which` accepts. Returns the file's name.
    pub fn rot(&self, which: impl Fn(&str) -> bool) -> Option<String> {
        let mut guard = self.lock();
        let (id, name) = self.pick(&mut guard, which, 1)?;
        let State { files, rng, .. } = &mut *guard;
        let inode = files.inodes.get_mut(&id)?;
        let bit = rng.below(inode.bytes.len() as u64 * 8);
        let at = (bit / 8) as usize;
        inode.bytes[at] ^= 1 << (bit % 8);
        if let Some(byte) = inode.synced.get_mut(at) {
            *byte ^= 1 << (bit % 8);
        }
        drop(guard);
        event!(self.world, self.label, "disk rots bit {bit} of {name}");
        Some(name)
    }

    /// Truncates a random file that `which` accepts by at least one byte. Returns the file's name.
    pub fn truncate(&self, which: impl Fn(&str) -> bool) -> Option<String> {
        let mut guard = self.lock();
        let (id, name) = self.pick(&mut guard, which, 1)?;
        let State { files, rng, .. } = &mut *guard;
        let inode = files.inodes.get_mut(&id)?;
        let len = rng.below(inode.bytes.len() as u64) as usize;
        inode.bytes.truncate(len);
        inode.synced.truncate(len);
        self.medium().set_files(files.free_unlinked());
        drop(guard);
        event!(self.world, self.label, "disk cuts {name} to {len} bytes");
        Some(name)
    }

    /// Swaps the contents of two random files that `which` accepts. Returns their names.
    pub fn swap(&self, which: impl Fn(&str) -> bool) -> Option<(String, String)> {
        let mut guard = self.lock();
        let (one, first) = self.pick(&mut guard, &which, 0)?;
        let (two, second) = self.pick(&mut guard, |name| name != first && which(name), 0)?;
        let files = &mut guard.files;
        let a = files.inodes.remove(&one)?;
        let b = files.inodes.remove(&two)?;
        files.inodes.insert(one, b);
        files.inodes.insert(two, a);
        drop(guard);
        event!(self.world, self.label, "disk swaps {first} and {second}");
        Some((first, second))
    }

    /// Uses up all free space, as another process might.
    pub fn fill(&self) {
        self.medium().fill();
    }
    /// Restores the default capacity.
    pub fn unfill(&self) {
        self.set_capacity(DISK_BYTES);
    }
    /// Makes the disk smaller or larger.
    pub fn set_capacity(&self, bytes: u64) {
        self.medium().set_capacity(bytes);
    }
    /// Multiplies the latency of every call, including those of the machine's stores. 1 is normal.
    pub fn set_slow(&self, factor: u64) {
        self.medium().set_slow(factor);
    }
    /// Limits how fast each file is written.
    #[cfg(test)]
    pub(crate) fn set_write_speed(&self, bytes_per_ms: u64) {
        self.lock().bytes_per_ms = Some(bytes_per_ms);
    }
    /// Fails the n-th matching call from now once with EIO; 1 is the next call. Syncs of the
    /// machine's stores count too. After a failed sync, later ones succeed, but the data it covered
    /// never becomes durable.
    pub fn fail_call(&self, n: u64, ops: Ops) {
        self.medium().fail_call(n, ops);
    }
    /// Fails matching calls with EIO at this rate, in parts per million. 0 ends the fault.
    pub fn fail_rate(&self, ppm: u64, ops: Ops) {
        self.medium().fail_rate(ppm, ops);
    }
}
