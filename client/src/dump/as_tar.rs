//! Writes a tar archive: a ustar header per entry, preceded by a PAX header for fields that do not
//! fit. GNU tar, bsdtar and Python read this format. It preserves nanoseconds, long names, large
//! numbers and extended attributes.

use super::plan::Head;
use super::{Capabilities, Format};
use crate::files::{FileTime, Meta};
use crate::format::Node;
use bytes::Bytes;
use std::io;
use tar::{EntryType, Header};

/// Headers and contents are padded to whole blocks.
const BLOCK_BYTES: u64 = 512;
/// Largest number in an eight-byte octal field, whose last byte is NUL.
const SHORT_MAX: u64 = 0o7_777_777;
/// Largest number in a twelve-byte octal field.
const LONG_MAX: u64 = 0o77_777_777_777;
/// Longest user or group name in its NUL-terminated field.
const OWNER_BYTES_MAX: usize = 31;
/// Longest path or link target in its field.
const NAME_BYTES_MAX: usize = 100;

/// A tar encoder.
pub struct Tar {
    /// Bytes needed to pad the current file to a whole block.
    padding: usize,
}

impl Tar {
    /// Starts an empty archive.
    pub fn new() -> Self {
        Tar { padding: 0 }
    }
}

impl Format for Tar {
    fn capabilities(&self) -> Capabilities {
        Capabilities { links: true, specials: true }
    }

    fn begin(&mut self, head: &Head, output: &mut Vec<Bytes>) -> io::Result<()> {
        let (bytes, size) = headers(head);
        self.padding = ((BLOCK_BYTES - size % BLOCK_BYTES) % BLOCK_BYTES) as usize;
        output.push(bytes.into());
        Ok(())
    }

    fn data(&mut self, bytes: Bytes, output: &mut Vec<Bytes>) -> io::Result<()> {
        output.push(bytes);
        Ok(())
    }

    fn end(&mut self, output: &mut Vec<Bytes>) -> io::Result<()> {
        let padding = std::mem::take(&mut self.padding);
        if padding > 0 {
            output.push(vec![0; padding].into());
        }
        Ok(())
    }

    fn finish(&mut self, output: &mut Vec<Bytes>) -> io::Result<()> {
        output.push(vec![0; 2 * BLOCK_BYTES as usize].into());
        Ok(())
    }
}

/// Returns an entry's headers and the length of the contents that follow.
fn headers(head: &Head) -> (Vec<u8>, u64) {
    let meta = &head.entry.meta;
    let mut name = head.path.as_bytes().to_vec();
    if matches!(head.entry.node, Node::Dir { .. }) {
        name.push(b'/');
    }
    let linked = match (&head.link, &head.entry.node) {
        (Some(first), _) => first.as_bytes(),
        (None, Node::Symlink { target }) => target,
        (None, _) => &[],
    };
    let size = match &head.entry.node {
        Node::File { size, .. } if head.link.is_none() => *size,
        _ => 0,
    };
    let mut pax = Pax::default();
    let mut header = Header::new_ustar();
    header.set_entry_type(entry_type(head));
    header.set_mode(meta.mode & 0o7777);
    header.set_uid(pax.number("uid", u64::from(meta.uid), SHORT_MAX));
    header.set_gid(pax.number("gid", u64::from(meta.gid), SHORT_MAX));
    header.set_size(pax.number("size", size, LONG_MAX));
    header.set_mtime(pax.time("mtime", meta.mtime));
    if let Some(atime) = meta.atime {
        // The ustar header has no atime field.
        pax.add(b"atime", decimal(atime).as_bytes());
    }
    if let Node::CharDev { rdev } | Node::BlockDev { rdev } = head.entry.node {
        // The fields hold 21 bits, and Linux uses 12 and 20. Larger numbers from other systems are
        // truncated.
        let fits = |number: u32| number & SHORT_MAX as u32;
        let ustar = header.as_ustar_mut().expect("the header is ustar");
        // Snapshots have the device numbers of Linux.
        ustar.set_device_major(fits((rdev >> 32 & 0xffff_f000 | rdev >> 8 & 0xfff) as u32));
        ustar.set_device_minor(fits((rdev >> 12 & 0xffff_ff00 | rdev & 0xff) as u32));
    }
    pax.text("path", &name, NAME_BYTES_MAX);
    pax.text("linkpath", linked, NAME_BYTES_MAX);
    pax.text("uname", meta.user.as_bytes(), OWNER_BYTES_MAX);
    pax.text("gname", meta.group.as_bytes(), OWNER_BYTES_MAX);
    // A hard link shares the attributes of its target.
    if head.link.is_none() {
        xattrs(meta, &mut pax);
    }
    let ustar = header.as_ustar_mut().expect("the header is ustar");
    fill(&mut ustar.name, &name);
    fill(&mut ustar.linkname, linked);
    fill(&mut ustar.uname[..OWNER_BYTES_MAX], meta.user.as_bytes());
    fill(&mut ustar.gname[..OWNER_BYTES_MAX], meta.group.as_bytes());
    header.set_cksum();
    let mut bytes = pax.entry(&name);
    bytes.extend_from_slice(header.as_bytes());
    (bytes, size)
}

fn entry_type(head: &Head) -> EntryType {
    match &head.entry.node {
        _ if head.link.is_some() => EntryType::Link,
        Node::File { .. } => EntryType::Regular,
        Node::Dir { .. } => EntryType::Directory,
        Node::Symlink { .. } => EntryType::Symlink,
        Node::CharDev { .. } => EntryType::Char,
        Node::BlockDev { .. } => EntryType::Block,
        // The planner skips sockets.
        Node::Fifo | Node::Socket => EntryType::Fifo,
    }
}

/// Copies as much of the text as fits. The PAX header has all of it.
fn fill(field: &mut [u8], text: &[u8]) {
    let len = text.len().min(field.len());
    field[..len].copy_from_slice(&text[..len]);
}

fn xattrs(meta: &Meta, pax: &mut Pax) {
    for (name, value) in &meta.xattrs {
        // A record's key ends at its first `=`, so escape it as GNU tar does.
        let mut key = b"SCHILY.xattr.".to_vec();
        for byte in name {
            match byte {
                b'=' => key.extend_from_slice(b"%3D"),
                b'%' => key.extend_from_slice(b"%25"),
                _ => key.push(*byte),
            }
        }
        pax.add(&key, value);
        // GNU tar restores ACLs from these records. If asked to restore ACLs and it finds none, it
        // removes those that the extended attributes set.
        let list = match name.as_slice() {
            b"system.posix_acl_access" => "SCHILY.acl.access",
            b"system.posix_acl_default" => "SCHILY.acl.default",
            _ => continue,
        };
        if let Some(text) = access_list(value) {
            pax.add(list.as_bytes(), text.as_bytes());
        }
    }
}

/// Converts an ACL from the Linux binary format to POSIX text with numeric ids. Returns `None` for
/// an unknown format.
fn access_list(value: &[u8]) -> Option<String> {
    let (version, entries) = value.split_first_chunk::<4>()?;
    let (entries, []) = entries.as_chunks::<8>() else { return None };
    if u32::from_le_bytes(*version) != 2 {
        return None;
    }
    let line = |entry: &[u8; 8]| {
        let [tag, 0, rights, 0, a, b, c, d] = *entry else { return None };
        let id = u32::from_le_bytes([a, b, c, d]);
        let who = match tag {
            0x01 => "user:".into(),
            0x02 => format!("user:{id}"),
            0x04 => "group:".into(),
            0x08 => format!("group:{id}"),
            0x10 => "mask:".into(),
            0x20 => "other:".into(),
            _ => return None,
        };
        let right = |bit, letter| if rights & bit != 0 { letter } else { '-' };
        Some(format!("{who}:{}{}{}", right(4, 'r'), right(2, 'w'), right(1, 'x')))
    };
    let lines: Option<Vec<String>> = entries.iter().map(line).collect();
    lines.map(|lines| lines.join(","))
}

/// Formats a time as PAX does: decimal seconds, negative before 1970.
fn decimal(time: FileTime) -> String {
    let nanos = i128::from(time.secs) * 1_000_000_000 + i128::from(time.nanos);
    let sign = if nanos < 0 { "-" } else { "" };
    let secs = nanos.unsigned_abs() / 1_000_000_000;
    let nanos = nanos.unsigned_abs() % 1_000_000_000;
    match nanos {
        0 => format!("{sign}{secs}"),
        _ => format!("{sign}{secs}.{nanos:09}"),
    }
}

/// Records of a PAX header.
#[derive(Default)]
struct Pax {
    records: Vec<u8>,
    /// Some value is not UTF-8, which the header must declare.
    binary: bool,
}

impl Pax {
    /// Returns the value for a numeric ustar field. A number that is too large goes into a record,
    /// and the field is zero.
    fn number(&mut self, key: &str, number: u64, max: u64) -> u64 {
        if number <= max {
            return number;
        }
        self.add(key.as_bytes(), number.to_string().as_bytes());
        0
    }

    /// Returns the seconds for a ustar time field. Adds a record if the field cannot hold the exact
    /// time.
    fn time(&mut self, key: &str, time: FileTime) -> u64 {
        let secs = u64::try_from(time.secs).ok().filter(|secs| *secs <= LONG_MAX);
        if secs.is_none() || time.nanos > 0 {
            self.add(key.as_bytes(), decimal(time).as_bytes());
        }
        secs.unwrap_or(0)
    }

    /// Adds a record if the text is too long for its ustar field.
    fn text(&mut self, key: &str, text: &[u8], max: usize) {
        if text.len() > max {
            self.binary |= std::str::from_utf8(text).is_err();
            self.add(key.as_bytes(), text);
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.records.extend_from_slice(&record(key, value));
    }

    /// Encodes the PAX header. It is empty if there are no records.
    fn entry(self, name: &[u8]) -> Vec<u8> {
        let mut records = if self.binary { record(b"hdrcharset", b"BINARY") } else { Vec::new() };
        records.extend_from_slice(&self.records);
        if records.is_empty() {
            return records;
        }
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::XHeader);
        header.set_mode(0o644);
        header.set_size(records.len() as u64);
        // Readers without PAX support extract the header under this name.
        let last = name.rsplit(|b| *b == b'/').find(|part| !part.is_empty()).unwrap_or_default();
        let shown = [b"PaxHeaders/", last].concat();
        fill(&mut header.as_ustar_mut().expect("the header is ustar").name, &shown);
        header.set_cksum();
        let mut bytes = header.as_bytes().to_vec();
        bytes.extend_from_slice(&records);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES as usize), 0);
        bytes
    }
}

/// Encodes `LEN KEY=VALUE\n`, where the length includes its own digits.
fn record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + 3;
    let digits = |number: usize| number.to_string().len();
    let mut len = rest + digits(rest);
    // Adding the digits may itself add a digit.
    len = rest + digits(len);
    [len.to_string().as_bytes(), b" ", key, b"=", value, b"\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_counts_its_own_length() {
        for len in 0..1_200 {
            let output = record(b"path", &vec![b'x'; len]);
            let said: usize =
                std::str::from_utf8(&output).unwrap().split(' ').next().unwrap().parse().unwrap();
            assert_eq!(said, output.len());
        }
    }

    #[test]
    fn acls_are_converted_to_posix_text() {
        let entry = |tag: u8, rights: u8, id: u32| {
            let mut bytes = vec![tag, 0, rights, 0];
            bytes.extend(id.to_le_bytes());
            bytes
        };
        let all = [entry(1, 7, u32::MAX), entry(2, 6, 1_000), entry(4, 5, u32::MAX), entry(16, 4, u32::MAX)];
        let list = [&[2, 0, 0, 0][..], &all.concat()].concat();
        let text = "user::rwx,user:1000:rw-,group::r-x,mask::r--";
        assert_eq!(access_list(&list).as_deref(), Some(text));
        for bad in [&list[..3], &list[..9], &[3, 0, 0, 0], &[&list[..4], &entry(3, 7, 0)].concat()] {
            assert_eq!(access_list(bad), None);
        }
    }

    #[test]
    fn times_before_1970_are_negative_numbers() {
        for (secs, nanos, text) in [
            (5, 0, "5"),
            (5, 30, "5.000000030"),
            (-1, 0, "-1"),
            (-1, 500_000_000, "-0.500000000"),
            (-2, 250_000_000, "-1.750000000"),
        ] {
            assert_eq!(decimal(FileTime { secs, nanos }), text);
        }
    }
}
