//! Formats the entries of a snapshot. JSON fields follow restic.

use crate::args::EntryFormat;
use crate::output::terminal::display_path;
use crate::output::{text, zone};
use farshore_client::files::FileTime;
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_core::units::{Bytes, date_time};
use serde_json::{Value, json};

/// The last component of a path.
pub fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}

fn kind(node: &Node) -> (char, &'static str) {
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

fn file_time(time: FileTime) -> String {
    format!("{}.{:09}Z", date_time(time.secs, 'T'), time.nanos)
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
    let (time, size) = (zone::signed_time(m.mtime.secs), size(&entry.node));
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

/// An entry with restic's field names.
pub fn entry_json(entry: &ListedEntry) -> Value {
    let (letter, word) = kind(&entry.node);
    let m = &entry.meta;
    let name = file_name(&entry.path);
    let target = if let Node::Symlink { target } = &entry.node { display_path(target) } else { String::new() };
    json!({
        "name": display_path(name), "type": word, "path": display_path(&entry.path), "uid": m.uid, "gid": m.gid, "user": m.user,
        "group": m.group, "size": size(&entry.node), "mode": go_mode(&entry.node, m.mode),
        "permissions": text::permissions(letter, m.mode), "mtime": file_time(m.mtime), "ctime": file_time(m.ctime),
        "atime": file_time(m.atime.unwrap_or(m.mtime)), "inode": m.ino, "device_id": m.dev, "links": m.nlink,
        "linktarget": target, "inconsistent": entry.inconsistent,
        "message_type": "node", "struct_type": "node",
    })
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

/// An entry as part of another message.
pub fn found_json(entry: &ListedEntry) -> Value {
    let mut value = entry_json(entry);
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| name != "message_type" && name != "struct_type");
    }
    value
}
