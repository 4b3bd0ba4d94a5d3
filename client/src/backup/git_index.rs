//! Reads the tracked paths from git's index (gitformat-index(5), versions 2 to 4).
//!
//! A backup does not run git: a repository's configuration can make git run any program, and root backs up
//! the repositories of all users.

use farshore_core::limits::GIT_INDEX_BYTES_MAX;

/// The times, the owner, the mode and the size of an entry.
const STAT_BYTES: usize = 40;
const HAS_MORE_FLAGS: u16 = 0x4000;
const LENGTH_MASK: u16 = 0xfff;

#[derive(Default)]
pub(super) struct GitIndex {
    /// Relative to the work tree. That of a sparse directory has no slash at its end.
    pub paths: Vec<Vec<u8>>,
    /// For a split index, the hash of the shared one that has the other paths.
    pub shared: Option<Vec<u8>>,
}

impl GitIndex {
    /// `None` if it is damaged, too large or of an unknown version. It does not say whether it uses SHA-1 or
    /// SHA-256, but only one of them fits its lengths.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        [20, 32].into_iter().find_map(|hash_len| parse_with(bytes, hash_len))
    }
}

fn parse_with(bytes: &[u8], hash_len: usize) -> Option<GitIndex> {
    let mut rest = bytes.get(..bytes.len().checked_sub(hash_len)?)?.strip_prefix(b"DIRC")?;
    let version = u32::from_be_bytes(take(&mut rest)?);
    if !(2..=4).contains(&version) {
        return None;
    }
    let mut index = GitIndex::default();
    let mut path = Vec::new();
    let mut room = GIT_INDEX_BYTES_MAX;
    for _ in 0..u32::from_be_bytes(take(&mut rest)?) {
        read_entry(&mut rest, version, hash_len, &mut path)?;
        room = room.checked_sub(path.len())?;
        index.paths.push(path.strip_suffix(b"/").unwrap_or(&path).to_vec());
    }
    while !rest.is_empty() {
        let signature: [u8; 4] = take(&mut rest)?;
        let len = u32::from_be_bytes(take(&mut rest)?) as usize;
        let extension = rest.split_off(..len)?;
        match &signature {
            b"link" => index.shared = Some(extension.get(..hash_len)?.to_vec()),
            b"sdir" | [b'A'..=b'Z', ..] => {}
            // Any other extension changes the meaning of the entries.
            _ => return None,
        }
    }
    index.shared.take_if(|hash| hash.iter().all(|byte| *byte == 0));
    Some(index)
}

/// Replaces the `path` of the previous entry with that of the next.
fn read_entry(rest: &mut &[u8], version: u32, hash_len: usize, path: &mut Vec<u8>) -> Option<()> {
    let before = rest.len();
    rest.split_off(..STAT_BYTES + hash_len)?;
    let flags = u16::from_be_bytes(take(rest)?);
    if flags & HAS_MORE_FLAGS != 0 {
        take::<2>(rest)?;
    }
    let kept = if version == 4 { path.len().checked_sub(take_varint(rest)?)? } else { 0 };
    path.truncate(kept);
    let len = rest.iter().position(|byte| *byte == 0)?;
    path.extend_from_slice(rest.split_off(..len)?);
    let padding = if version == 4 { 1 } else { 8 - (before - rest.len()) % 8 };
    rest.split_off(..padding)?;
    (usize::from(flags & LENGTH_MASK) == path.len().min(LENGTH_MASK.into())).then_some(())
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_varint(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0usize;
    loop {
        let [byte] = take(rest)?;
        value = value.checked_add(usize::from(byte & 0x7f))?;
        if byte < 0x80 {
            return Some(value);
        }
        value = value.checked_add(1)?.checked_mul(0x80)?;
    }
}
