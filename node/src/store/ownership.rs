//! Ownership markers, which tie the shards to a data directory.
//!
//! One marker is stored with the shards and a copy in the data directory. Comparing them detects an
//! unmounted disk, another node's disk, and a store that a clone of this machine has used. That
//! check comes before any shard is treated as lost or as garbage.

use super::index::Index;
use super::{StoreError, file_name, is_damage};
use farshore_core::host::{Disk, DiskFull, Entropy, Host, random};
use farshore_core::id::sum_parts;
use farshore_core::limits::OWNERSHIP_LEASE_MS;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The marker stored with the shards. It distinguishes an empty shard directory from an absent one.
pub(super) const HERE_FILE: &str = "shards/here";
/// The data directory's copy of the marker.
const PLACE_FILE: &str = "place";
/// The prefix of a marker. The markers of earlier releases consist of this alone.
pub(super) const HERE: &[u8] = b"farshore shards\n";
/// Prefix, token, count and checksum.
const MARKER_BYTES: usize = HERE.len() + 16 + 8 + 8;

/// How many indexed shards to look for on disk when the markers are inconclusive.
const SAMPLED_SHARDS: usize = 16;

/// Identifies one shard directory or bucket prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Marker {
    /// Generated randomly on first use.
    token: [u8; 16],
    /// Increases while the node runs. A clone of the machine has an outdated count.
    count: u64,
}

impl Marker {
    fn encode(self) -> Vec<u8> {
        let mut bytes = [HERE, &self.token, &self.count.to_be_bytes()].concat();
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    }

    fn fingerprint(self) -> u64 {
        u64::from_be_bytes(checksum(&self.encode()))
    }

    /// Returns `None` for an operator's empty marker and for the marker of an earlier release.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, sum) = bytes.split_last_chunk::<8>()?;
        let (token, count) = body.strip_prefix(HERE)?.split_first_chunk::<16>()?;
        let count = u64::from_be_bytes(count.try_into().ok()?);
        (checksum(body) == *sum).then_some(Marker { token: *token, count })
    }
}

fn checksum(body: &[u8]) -> [u8; 8] {
    sum_parts(&[b"farshore place", body])
}

/// The marker stored with the shards (`here`) and the data directory's copy (`own`).
struct Markers {
    here: Option<Marker>,
    own: Option<Marker>,
}

impl Markers {
    async fn read(disk: &dyn Disk) -> io::Result<Self> {
        Ok(Markers { here: read(disk, HERE_FILE).await?, own: read(disk, PLACE_FILE).await? })
    }

    /// How far the marker with the shards is ahead of our copy, if it is ours.
    fn lead(&self) -> u64 {
        let ours = self.here.zip(self.own).filter(|(here, own)| here.token == own.token);
        ours.map_or(0, |(here, own)| here.count.saturating_sub(own.count))
    }

    /// Returns the marker if both agree, and fails if they conflict. Returns `None` if either is
    /// absent, or if our copy is behind by one: a power loss may have undone the last write.
    fn agreed(&self) -> Result<Option<Marker>, StoreError> {
        let Some((here, own)) = self.here.zip(self.own) else { return Ok(None) };
        match here.count.saturating_sub(own.count) {
            0 if here.token == own.token => Ok(Some(own)),
            1 if here.token == own.token => Ok(None),
            _ => Err(StoreError::Strange),
        }
    }
}

async fn read(disk: &dyn Disk, name: &str) -> io::Result<Option<Marker>> {
    match disk.open(name, MARKER_BYTES).await {
        // One bad sector must not keep a node with a million good shards from starting.
        Err(why) if is_damage(&why) => Ok(None),
        found => Ok(found?.and_then(|(_, bytes)| Marker::decode(&bytes))),
    }
}

/// Whether the shards below `prefix` in `store` are those of the node with this data directory.
/// `None` if that node has never used a store.
pub async fn is_store_of(data_dir: &dyn Disk, store: &dyn Disk, prefix: &str) -> io::Result<Option<bool>> {
    let own = read(data_dir, PLACE_FILE).await?;
    let here = read(store, &format!("{prefix}{HERE_FILE}")).await?;
    Ok(own.map(|own| here.is_some_and(|here| here.token == own.token)))
}

/// Writes the data directory's copy first, so that the marker with the shards is never ahead.
/// Returns false if a disk is full.
async fn write(disk: &dyn Disk, marker: Marker) -> Result<bool, StoreError> {
    let bytes = marker.encode();
    for name in [PLACE_FILE, HERE_FILE] {
        match disk.replace_slot(name, &bytes).await {
            Ok(()) => {}
            // A full disk must not prevent startup.
            Err(why) if DiskFull::is(&why) => return Ok(false),
            Err(why) => return Err(io::Error::new(why.kind(), format!("write `{name}`: {why}")).into()),
        }
    }
    Ok(true)
}

/// Fails if the shard directory is not the one that the index describes: refusing to start is
/// better than reporting every shard as lost. Returns whether the markers agree.
pub(super) async fn check_not_vanished(host: &Host, index: &Index) -> Result<bool, StoreError> {
    let disk = host.disk.as_ref();
    let markers = Markers::read(disk).await?;
    // An old copy of the data directory on the node's own disk may catch up; the exports tell
    // whether it can. A bucket may still be in use by the machine that was copied.
    if markers.lead() > 0 && disk.can_be_unmounted(HERE_FILE) {
        return Ok(false);
    }
    if markers.agreed()?.is_some() {
        return Ok(true);
    }
    let is_ours = match markers.here {
        // Disks can be swapped between nodes. Buckets cannot, because they have an `owner` object.
        Some(_) => !disk.can_be_unmounted(HERE_FILE),
        // An operator's marker is empty. A legacy marker is the same on every disk and proves
        // nothing.
        None => disk.len(HERE_FILE).await?.is_some_and(|len| len != HERE.len() as u64),
    };
    if !is_ours {
        let known = index.list(None, SAMPLED_SHARDS)?;
        let mut found = 0;
        for (id, _) in &known {
            found += usize::from(disk.len(&file_name(*id)).await?.is_some());
        }
        if found * 2 < known.len() {
            return Err(StoreError::Vanished);
        }
    }
    Ok(false)
}

/// Writes both markers once the storage is known to be ours. A new data directory adopts the marker
/// that it finds.
pub(super) async fn claim(host: &Host) -> Result<(), StoreError> {
    let disk = host.disk.as_ref();
    let markers = Markers::read(disk).await?;
    // An unreadable marker may become readable again, and would then conflict with a fresh one.
    if markers.here.or(markers.own).is_none()
        && (has_marker(disk, HERE_FILE).await? || has_marker(disk, PLACE_FILE).await?)
    {
        return match disk.len(HERE_FILE).await? {
            Some(_) => Ok(()),
            None => Err(io::Error::other("`place` is unreadable, and the shards' disk may be away").into()),
        };
    }
    let fresh = || Marker { token: random(host.entropy.as_ref()), count: 0 };
    write(disk, markers.here.or(markers.own).unwrap_or_else(fresh)).await.map(drop)
}

/// Whether a file holds a valid marker or is unreadable.
async fn has_marker(disk: &dyn Disk, name: &str) -> io::Result<bool> {
    match disk.open(name, MARKER_BYTES).await {
        Err(why) if is_damage(&why) => Ok(true),
        found => Ok(found?.is_some_and(|(_, bytes)| Marker::decode(&bytes).is_some())),
    }
}

/// Fails if the markers conflict, which means that the shards are another node's.
pub(super) async fn check(disk: &dyn Disk) -> Result<(), StoreError> {
    Markers::read(disk).await?.agreed().map(drop)
}

/// Like [`check`], but also fails if another copy of this node has advanced the marker just once.
pub(super) async fn check_not_behind(disk: &dyn Disk) -> Result<(), StoreError> {
    let markers = Markers::read(disk).await?;
    if markers.lead() > 0 { Err(StoreError::Strange) } else { markers.agreed().map(drop) }
}

/// Whether a later copy of this data directory has used the store.
pub(crate) async fn is_ahead(disk: &dyn Disk) -> io::Result<bool> {
    Ok(Markers::read(disk).await?.lead() > 1)
}

/// The checksum of the data directory's marker.
pub(super) async fn fingerprint(disk: &dyn Disk) -> io::Result<Option<u64>> {
    Ok(read(disk, PLACE_FILE).await?.map(Marker::fingerprint))
}

/// Whether no node has changed the store since its marker had this [`fingerprint`]. Each advances the marker
/// before it does.
pub(super) async fn is_unchanged(disk: &dyn Disk, since: u64) -> io::Result<bool> {
    let Markers { here, own } = Markers::read(disk).await?;
    Ok(here == own && own.map(Marker::fingerprint) == Some(since))
}

/// Replaces the marker, which fences off the node that has used these shards so far. Returns once
/// that node, if it still runs, can no longer add or delete a shard. In a store that refuses writes, it is
/// fenced off like an old clone, by the first write that succeeds.
pub(crate) async fn take_ownership(host: &Host) -> Result<(), StoreError> {
    let disk = host.disk.as_ref();
    let written = write(disk, Marker { token: random(host.entropy.as_ref()), count: 0 }).await;
    let is_refused = written.as_ref().map_or(!disk.can_be_unmounted(HERE_FILE), |is_written| !is_written);
    if is_refused && let Some(old) = read(disk, HERE_FILE).await? {
        // The time is far above any count, and above that of an earlier recovery.
        let count = host.clock.now_ms().max(old.count.saturating_add(2));
        return Ok(disk.replace_slot(PLACE_FILE, &Marker { count, ..old }.encode()).await?);
    }
    written?;
    tokio::time::sleep(Duration::from_millis(2 * OWNERSHIP_LEASE_MS)).await;
    Ok(())
}

/// Like [`take_ownership`], for the node below `prefix` in a store, and without a successor.
pub(crate) async fn fence(store: &dyn Disk, prefix: &str, entropy: &dyn Entropy) -> io::Result<()> {
    let marker = Marker { token: random(entropy), count: 0 };
    // The old marker is not read, because ransomware may have encrypted it with a key of its own.
    let mut file = store.create(&format!("{prefix}{HERE_FILE}")).await?;
    file.append(marker.encode().into()).await?;
    file.sync().await?;
    tokio::time::sleep(Duration::from_millis(2 * OWNERSHIP_LEASE_MS)).await;
    Ok(())
}

/// The right to add and delete shards. It lasts [`OWNERSHIP_LEASE_MS`] from the last check of the markers.
#[derive(Default)]
pub(super) struct Lease {
    /// Wall-clock time, because the monotonic clock stops while the machine sleeps.
    checked_ms: AtomicU64,
    /// Whether this run has advanced the marker. It is locked while that happens.
    has_advanced: tokio::sync::Mutex<bool>,
}

impl Lease {
    /// Increments the marker's count.
    pub(super) async fn renew(&self, host: &Host) -> Result<(), StoreError> {
        let mut has_advanced = self.has_advanced.lock().await;
        *has_advanced |= advance(host, Markers::read(host.disk.as_ref()).await?).await?;
        Ok(())
    }

    /// Like [`Self::check`], before a shard is added or deleted. See [`is_unchanged`].
    pub(super) async fn begin_change(&self, host: &Host) -> Result<(), StoreError> {
        let is_directory = host.disk.can_be_unmounted(HERE_FILE);
        let mut has_advanced = self.has_advanced.lock().await;
        if is_directory && !*has_advanced {
            // The change itself shows whether the disk works. A directory also has its times, and a listing in
            // each run.
            let markers = Markers::read(host.disk.as_ref()).await?;
            *has_advanced = matches!(advance(host, markers).await, Ok(true));
        }
        if is_directory || *has_advanced {
            drop(has_advanced);
            return self.check(host).await;
        }
        let now_ms = host.clock.now_ms();
        let markers = Markers::read(host.disk.as_ref()).await?;
        if markers.lead() > 0 {
            return Err(StoreError::Strange);
        }
        *has_advanced = advance(host, markers).await?;
        self.checked_ms.store(now_ms, Ordering::Relaxed);
        Ok(())
    }

    /// Makes the next change advance the marker again. Returns false if it is being advanced.
    pub(super) fn reset(&self) -> bool {
        self.has_advanced.try_lock().map(|mut has_advanced| *has_advanced = false).is_ok()
    }

    /// Fails if another node has taken over the shards.
    pub(super) async fn check(&self, host: &Host) -> Result<(), StoreError> {
        let now_ms = host.clock.now_ms();
        if now_ms.abs_diff(self.checked_ms.load(Ordering::Relaxed)) >= OWNERSHIP_LEASE_MS {
            check(host.disk.as_ref()).await?;
            self.checked_ms.store(now_ms, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Returns whether the marker with the shards has changed.
async fn advance(host: &Host, markers: Markers) -> Result<bool, StoreError> {
    match markers.agreed()? {
        Some(marker) => {
            write(host.disk.as_ref(), Marker { count: marker.count.saturating_add(1), ..marker }).await
        }
        None => Ok(false),
    }
}

/// Makes the node take over its bucket at the next start, even if the bucket's marker is ahead of
/// this data directory. Does nothing for a local disk.
pub(crate) async fn reset_ownership(disk: &dyn Disk) -> io::Result<()> {
    if disk.can_be_unmounted(HERE_FILE) { Ok(()) } else { disk.remove(PLACE_FILE).await }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Fixtures;

    #[test]
    fn the_marker_fixture_decodes_and_every_flipped_byte_is_noticed() {
        let marker = Marker { token: [7; 16], count: 9 };
        let mut fixtures = Fixtures::of("place");
        let bytes = fixtures.kept("mark", &marker.encode());
        fixtures.end();
        assert_eq!((Marker::decode(&bytes), bytes.len()), (Some(marker), MARKER_BYTES));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Marker::decode(&damaged), None, "byte {at}");
            assert_eq!(Marker::decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
