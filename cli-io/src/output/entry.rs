//! Formats the entries of a snapshot. JSON fields follow restic.

use crate::args::EntryFormat;
use crate::output::json::Time;
use crate::output::terminal::display_path;
use crate::output::{text, zone};
use farshore_client::files::FileTime;
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_core::units::{Bytes, date_time};
use schemars::JsonSchema;
use serde::Serialize;

/// The last component of a path.
pub fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}

/// The letter that `ls -l` shows for an entry's type, and the type's name.
pub fn kind(node: &Node) -> (char, &'static str) {
    match node {
        Node::File { .. } => ('-', "file"),
        Node::Dir { .. } => ('d', "dir"),
        Node::Symlink { .. } => ('l', "symlink"),
        Node::Fifo => ('p', "fifo"),
        Node::Socket => ('s', "socket"),
        Node::CharDev { .. } => ('c', "chardev"),
        Node::BlockDev { .. } => ('b', "dev"),
    }
}

fn file_time(time: FileTime) -> Time {
    Time(format!("{}.{:09}Z", date_time(time.secs, 'T'), time.nanos))
}

/// The size of a file; 0 for other entries.
pub fn size(node: &Node) -> u64 {
    if let Node::File { size, .. } = node { *size } else { 0 }
}

/// Formats an entry as one line.
pub fn entry_text(entry: &ListedEntry, format: &EntryFormat) -> String {
    let path = display_path(&entry.path);
    if !format.long {
        return path;
    }
    let (letter, _) = kind(&entry.node);
    let m = &entry.meta;
    let target = match &entry.node {
        Node::Symlink { target } => format!(" -> {}", display_path(target)),
        _ => String::new(),
    };
    let time = zone::signed_time(m.mtime.secs);
    let size = size(&entry.node);
    let size =
        if format.human_readable { format!("{:>11}", Bytes(size).to_string()) } else { size.to_string() };
    format!(
        "{} {:>5} {:>5} {:>10} {time} {path}{target}",
        text::permissions(letter, m.mode),
        m.uid,
        m.gid,
        size
    )
}

/// A file, directory or other entry of a snapshot.
#[derive(Serialize, JsonSchema)]
pub struct EntryJson {
    /// The last component of the path.
    name: String,
    /// The type of entry; `dev` is a block device.
    #[schemars(extend("enum" = ["file", "dir", "symlink", "fifo", "socket", "chardev", "dev"]))]
    r#type: &'static str,
    /// Absolute path in the snapshot. Bytes that are not UTF-8 become U+FFFD.
    path: String,
    /// Numeric id of the owner.
    uid: u32,
    /// Numeric id of the group.
    gid: u32,
    /// Name of the owner; empty if unknown.
    user: String,
    /// Name of the group; empty if unknown.
    group: String,
    /// Size of a file in bytes; 0 for other entries.
    size: u64,
    /// Type and permissions as Go's fs.FileMode, as in restic. The lowest 9 bits are those of
    /// chmod.
    mode: u32,
    /// Type and permissions as `ls -l` prints them.
    permissions: String,
    /// When the contents last changed.
    mtime: Time,
    /// When the contents or metadata last changed.
    ctime: Time,
    /// When the entry was last read; equal to mtime unless the backup used --with-atime.
    atime: Time,
    /// Inode number.
    inode: u64,
    /// Id of the device that held the entry.
    device_id: u64,
    /// Number of hard links.
    links: u64,
    /// Target of a symbolic link; empty for other entries.
    linktarget: String,
    /// Whether the file changed while it was read, so that its contents may mix old and new data.
    inconsistent: bool,
}

impl From<&ListedEntry> for EntryJson {
    fn from(entry: &ListedEntry) -> Self {
        let (letter, r#type) = kind(&entry.node);
        let meta = &entry.meta;
        EntryJson {
            name: display_path(file_name(&entry.path)),
            r#type,
            path: display_path(&entry.path),
            uid: meta.uid,
            gid: meta.gid,
            user: meta.user.clone(),
            group: meta.group.clone(),
            size: size(&entry.node),
            mode: go_mode(&entry.node, meta.mode),
            permissions: text::permissions(letter, meta.mode),
            mtime: file_time(meta.mtime),
            ctime: file_time(meta.ctime),
            atime: file_time(meta.atime.unwrap_or(meta.mtime)),
            inode: meta.ino,
            device_id: meta.dev,
            links: meta.nlink,
            linktarget: match &entry.node {
                Node::Symlink { target } => display_path(target),
                _ => String::new(),
            },
            inconsistent: entry.inconsistent,
        }
    }
}

/// Encodes the type and permissions as Go's `fs.FileMode`, which restic prints.
fn go_mode(node: &Node, mode: u32) -> u32 {
    let kind = match node {
        Node::File { .. } => 0,
        Node::Dir { .. } => 1 << 31,
        Node::Symlink { .. } => 1 << 27,
        Node::BlockDev { .. } => 1 << 26,
        Node::CharDev { .. } => 1 << 26 | 1 << 21,
        Node::Fifo => 1 << 25,
        Node::Socket => 1 << 24,
    };
    let special = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
    let special = special.into_iter().filter(|(bit, _)| mode & bit != 0).map(|(_, go)| go);
    kind | (mode & 0o777) | special.sum::<u32>()
}
