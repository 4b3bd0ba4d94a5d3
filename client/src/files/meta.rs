//! File metadata. Names and values are raw bytes throughout.

use serde::{Deserialize, Serialize};

/// A file timestamp. It may be before 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct FileTime {
    /// Whole seconds since 1970-01-01 UTC.
    pub secs: i64,
    /// Nanoseconds, below 1,000,000,000.
    pub nanos: u32,
}

impl FileTime {
    /// Milliseconds since 1970-01-01 UTC, rounded down.
    pub fn as_ms(self) -> i64 {
        self.secs.saturating_mul(1_000).saturating_add(i64::from(self.nanos / 1_000_000))
    }
    /// Converts from milliseconds since 1970-01-01 UTC.
    pub fn from_ms(ms: i64) -> Self {
        FileTime { secs: ms.div_euclid(1_000), nanos: (ms.rem_euclid(1_000) * 1_000_000) as u32 }
    }
}

/// An extended attribute: name and value. ACLs and capabilities are attributes too.
pub type Xattr = (Vec<u8>, Vec<u8>);

/// The extended attribute with the capabilities of a program on Linux.
pub(crate) const CAPABILITY: &[u8] = b"security.capability";

/// The attributes stored for every entry of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Meta {
    /// Permission bits, including set-id and sticky (`0o7777`). The file type is in the node.
    pub mode: u32,
    /// Numeric user id of the owner.
    pub uid: u32,
    /// Numeric group id.
    pub gid: u32,
    /// Owner's name, empty if unknown.
    pub user: String,
    /// Group's name, empty if unknown.
    pub group: String,
    /// Last change of contents.
    pub mtime: FileTime,
    /// Last change of contents or attributes.
    pub ctime: FileTime,
    /// Last access. Stored only on request, because it changes every directory in every backup.
    pub atime: Option<FileTime>,
    /// Inode number.
    pub ino: u64,
    /// Device of the entry's file system.
    pub dev: u64,
    /// Number of hard links to the inode.
    pub nlink: u64,
    /// Extended attributes, sorted by name.
    pub xattrs: Vec<Xattr>,
}

impl Meta {
    /// For the output of a command, which has no attributes of its own and may be secret.
    pub(crate) fn of_stream(time_ms: i64) -> Self {
        let time = FileTime::from_ms(time_ms);
        Meta { mode: 0o600, mtime: time, ctime: time, nlink: 1, ..Meta::default() }
    }

    /// The mode with which a regular file comes back. Earlier releases have saved streams as readable by all.
    pub(crate) fn file_mode(&self) -> u32 {
        let stream = Meta::of_stream(self.mtime.as_ms());
        let mode = stream.mode;
        if *self == (Meta { mode: 0o644, ..stream }) { mode } else { self.mode }
    }

    /// For a directory whose own attributes are unknown.
    pub(crate) fn placeholder() -> Self {
        Meta { mode: 0o755, ..Meta::default() }
    }
}

/// The type of a file, with its type-specific data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileKind {
    /// A regular file.
    File {
        /// Length in bytes.
        size: u64,
    },
    /// A directory.
    Dir,
    /// A symbolic link.
    Symlink {
        /// The link's target.
        target: Vec<u8>,
    },
    /// A named pipe.
    Fifo,
    /// A Unix socket.
    Socket,
    /// A character device.
    CharDev {
        /// Device number.
        rdev: u64,
    },
    /// A block device.
    BlockDev {
        /// Device number.
        rdev: u64,
    },
}

/// The type and attributes of a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stat {
    /// The file type.
    pub kind: FileKind,
    /// The attributes.
    pub meta: Meta,
}

/// The metadata that shows whether a file has changed, without reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint {
    /// Length in bytes.
    pub size: u64,
    /// Last change of contents.
    pub mtime: FileTime,
    /// Last change of contents or attributes.
    pub ctime: FileTime,
    /// Inode number. A replacement file may have the same size and timestamps, but not the same
    /// inode while the old file exists.
    pub ino: u64,
}

impl Stat {
    /// The fingerprint of a regular file; `None` for anything else.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        match self.kind {
            FileKind::File { size } => Some(Fingerprint::of(size, &self.meta)),
            _ => None,
        }
    }
}

impl Fingerprint {
    /// The fingerprint of a file with this size and these attributes.
    pub fn of(size: u64, meta: &Meta) -> Self {
        Fingerprint { size, mtime: meta.mtime, ctime: meta.ctime, ino: meta.ino }
    }
}
