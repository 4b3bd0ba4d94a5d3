//! Whose shards these are. A mark lies beside them, and the node's own directory has a copy of it: so a disk that is not
//! mounted, one of another node, and a bucket in which a copy of this machine has gone on are noticed before a shard is called
//! lost, or garbage.

use super::get::is_damage;
use super::index::Index;
use super::{StoreError, file_name};
use farshore_core::host::{Disk, DiskFull, Host, random};
use farshore_core::id::sum_parts;
use std::io;

/// Lies beside the shards, and so tells a directory without shards from one that is not there.
pub(super) const HERE_FILE: &str = "shards/here";
/// What was last written there, in the node's own directory.
const PLACE_FILE: &str = "place";
/// How a mark begins. Those of earlier releases end here.
pub(super) const HERE: &[u8] = b"farshore shards\n";
/// Start, token, count, checksum.
const MARK_BYTES: usize = HERE.len() + 16 + 8 + 8;

/// Shards whose files are looked for where the marks do not say whose place it is.
const LOOKED_FOR: usize = 16;

/// What tells one place from all others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    /// Drawn when the place was new.
    token: [u8; 16],
    /// Rises while the node works in a bucket. A copy of its machine knows only how far it was then.
    count: u64,
}

impl Mark {
    fn encode(self) -> Vec<u8> {
        let mut bytes = [HERE, &self.token, &self.count.to_be_bytes()].concat();
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    }

    /// None of an operator's mark, which is empty, nor of that of an earlier release.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, sum) = bytes.split_last_chunk::<8>()?;
        let (token, count) = body.strip_prefix(HERE)?.split_first_chunk::<16>()?;
        let count = u64::from_be_bytes(count.try_into().ok()?);
        (checksum(body) == *sum).then_some(Mark { token: *token, count })
    }
}

fn checksum(body: &[u8]) -> [u8; 8] {
    sum_parts(&[b"farshore place", body])
}

/// The mark beside the shards, and the one in the node's own directory.
struct Marks {
    here: Option<Mark>,
    own: Option<Mark>,
}

impl Marks {
    async fn read(disk: &dyn Disk) -> io::Result<Self> {
        Ok(Marks { here: read(disk, HERE_FILE).await?, own: read(disk, PLACE_FILE).await? })
    }

    /// What both say; fails if the shards are not those that this directory left. `None` if one of them says nothing, or ours
    /// is behind by one: a disk may have lost the last word with the power.
    fn agreed(&self) -> Result<Option<Mark>, StoreError> {
        let Some((here, own)) = self.here.zip(self.own) else { return Ok(None) };
        match here.count.saturating_sub(own.count) {
            0 if here.token == own.token => Ok(Some(own)),
            1 if here.token == own.token => Ok(None),
            _ => Err(StoreError::Strange),
        }
    }
}

async fn read(disk: &dyn Disk, name: &str) -> io::Result<Option<Mark>> {
    match disk.open(name, MARK_BYTES).await {
        // One bad sector must not keep a node with a million good shards from starting.
        Err(why) if is_damage(&why) => Ok(None),
        found => Ok(found?.and_then(|(_, bytes)| Mark::decode(&bytes))),
    }
}

/// In our own directory first: what lies beside the shards is never ahead of it.
async fn write(disk: &dyn Disk, mark: Mark) -> Result<(), StoreError> {
    let bytes = mark.encode();
    for name in [PLACE_FILE, HERE_FILE] {
        match disk.write_slot(name, 0, &bytes).await {
            Ok(()) => {}
            // That keeps nobody from starting.
            Err(why) if DiskFull::is(&why) => return Ok(()),
            Err(why) => return Err(io::Error::new(why.kind(), format!("write `{name}`: {why}")).into()),
        }
    }
    Ok(())
}

/// An index full of shards and a place that is not theirs, whatever else may lie in it: better not to start than to report
/// them all lost. Whether the marks agree.
pub(super) async fn check_not_vanished(host: &Host, index: &Index) -> Result<bool, StoreError> {
    let disk = host.disk.as_ref();
    let marks = Marks::read(disk).await?;
    if marks.agreed()?.is_some() {
        return Ok(true);
    }
    let is_ours = match marks.here {
        // Another node's disk may have come in the place of ours, but no other's bucket: that says whose it is.
        Some(_) => !disk.can_be_unmounted(HERE_FILE),
        // An operator's word is empty. What earlier releases wrote is the same on every disk.
        None => disk.len(HERE_FILE).await?.is_some_and(|len| len != HERE.len() as u64),
    };
    if !is_ours {
        let (known, mut found) = (index.list(None, LOOKED_FOR)?, 0);
        for (id, _) in &known {
            found += usize::from(disk.len(&file_name(*id)).await?.is_some());
        }
        if found * 2 < known.len() {
            return Err(StoreError::Vanished);
        }
    }
    Ok(false)
}

/// Marks a place that was found to be ours. A data directory that is new takes over what is there.
pub(super) async fn take(host: &Host) -> Result<(), StoreError> {
    let disk = host.disk.as_ref();
    let marks = Marks::read(disk).await?;
    // A mark that exists and could not be read may be readable again, and would contradict a fresh one.
    if marks.here.or(marks.own).is_none()
        && disk.len(HERE_FILE).await?.is_some()
        && (has_mark(disk, HERE_FILE).await? || has_mark(disk, PLACE_FILE).await?)
    {
        return Ok(());
    }
    let fresh = || Mark { token: random(host.entropy.as_ref()), count: 0 };
    write(disk, marks.here.or(marks.own).unwrap_or_else(fresh)).await
}

/// Whether a file is unreadable, or holds a mark after all.
async fn has_mark(disk: &dyn Disk, name: &str) -> io::Result<bool> {
    match disk.open(name, MARK_BYTES).await {
        Err(why) if is_damage(&why) => Ok(true),
        found => Ok(found?.is_some_and(|(_, bytes)| Mark::decode(&bytes).is_some())),
    }
}

/// Fails if the shards of another node have come in the place of ours.
pub(super) async fn check(disk: &dyn Disk) -> Result<(), StoreError> {
    Marks::read(disk).await?.agreed().map(drop)
}

/// Says in a bucket that we still work there.
pub(super) async fn keep(disk: &dyn Disk) -> Result<(), StoreError> {
    if disk.can_be_unmounted(HERE_FILE) {
        return Ok(());
    }
    match Marks::read(disk).await?.agreed()? {
        Some(mark) => write(disk, Mark { count: mark.count.saturating_add(1), ..mark }).await,
        None => Ok(()),
    }
}

/// Has a node take over its bucket at the next start, however far that has gone on without this data directory. A disk stays
/// whose it is.
pub async fn forget_place(disk: &dyn Disk) -> io::Result<()> {
    if disk.can_be_unmounted(HERE_FILE) { Ok(()) } else { disk.remove(PLACE_FILE).await }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Fixtures;

    #[test]
    fn a_mark_is_read_as_ever_and_every_flipped_byte_is_noticed() {
        let (mark, mut fixtures) = (Mark { token: [7; 16], count: 9 }, Fixtures::of("place"));
        let bytes = fixtures.kept("mark", &mark.encode());
        fixtures.end();
        assert_eq!((Mark::decode(&bytes), bytes.len()), (Some(mark), MARK_BYTES));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Mark::decode(&damaged), None, "byte {at}");
            assert_eq!(Mark::decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
