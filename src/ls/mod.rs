//! `farshore ls`, and how every command prints an entry. Flags and JSON fields follow restic.

mod ncdu;

use crate::args::{EntryFormat, Global, LsArgs, SortBy};
use crate::exit::{self, Exit};
use crate::paths::absolute;
use crate::print::{self, shown};
use crate::repository::{own_filter, snapshot_json};
use crate::{profile, stdout, zone};
use farshore_client::files::FileTime;
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_core::units::{Bytes, date_time};
use ncdu::Ncdu;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// `farshore ls`.
pub async fn run(args: LsArgs, global: &Global) -> Result<u8, Exit> {
    if args.ncdu && global.json {
        return Err(Exit::failure("--ncdu and --json are two output formats: give one of them"));
    }
    let repository = profile::open(global).await?;
    let filter = own_filter(args.filter, std::slice::from_ref(&args.snapshot))?;
    let (snapshot, base) = repository.resolve(args.snapshot.as_bytes(), &filter).await?;
    // PATH of `SNAP:PATH` is the root of what is asked for and of what is printed.
    let base = absolute(OsStr::from_bytes(&[b"/".as_slice(), &base.unwrap_or_default()].concat()))?;
    let base = base.strip_suffix(b"/").unwrap_or(&base);
    let mut roots: Vec<Vec<u8>> =
        args.paths.iter().map(|path| absolute(path.as_os_str())).collect::<Result<_, _>>()?;
    let recursive = args.recursive || roots.is_empty();
    if roots.is_empty() {
        roots.push(b"/".to_vec());
    }
    if global.json {
        let mut line = snapshot_json(&snapshot);
        line["message_type"] = "snapshot".into();
        line["struct_type"] = "snapshot".into();
        println!("{line}");
    }
    let mut ncdu = args.ncdu.then(|| Ncdu::begin(&snapshot_json(&snapshot)));
    let mut print = |entry: &ListedEntry| match &mut ncdu {
        Some(ncdu) => ncdu.entry(entry),
        None if global.json => _ = stdout::write(format_args!("{}\n", entry_json(entry))),
        None => _ = stdout::write(entry_text(entry, &args.format) + "\n"),
    };
    let (is_sorted, mut held) = (args.sort != SortBy::Name || args.reverse, Vec::new());
    for root in roots {
        let mut each = |mut entry: ListedEntry| {
            let below = entry.path.strip_prefix(base).filter(|below| !below.is_empty()).map(<[u8]>::to_vec);
            entry.path = below.unwrap_or(entry.path);
            if is_sorted { held.push(entry) } else { print(&entry) }
        };
        repository.ls(&snapshot, &[base, &root[..]].concat(), recursive, &mut each).await?;
    }
    sort(&mut held, args.sort, args.reverse);
    held.iter().for_each(print);
    ncdu.into_iter().for_each(Ncdu::end);
    Ok(exit::OK)
}

fn sort(entries: &mut [ListedEntry], by: SortBy, reverse: bool) {
    let atime = |entry: &ListedEntry| entry.meta.atime.unwrap_or(entry.meta.mtime);
    entries.sort_by(|a, b| match by {
        // They were listed in this order.
        SortBy::Name => std::cmp::Ordering::Equal,
        SortBy::Size => (size(&a.node), &a.path).cmp(&(size(&b.node), &b.path)),
        SortBy::Mtime => (a.meta.mtime, &a.path).cmp(&(b.meta.mtime, &b.path)),
        SortBy::Atime => (atime(a), &a.path).cmp(&(atime(b), &b.path)),
        SortBy::Ctime => (a.meta.ctime, &a.path).cmp(&(b.meta.ctime, &b.path)),
        SortBy::Extension => (extension(&a.path), &a.path).cmp(&(extension(&b.path), &b.path)),
    });
    if reverse {
        entries.reverse();
    }
}

fn extension(path: &[u8]) -> &[u8] {
    let name = file_name(path);
    name.iter().rposition(|byte| *byte == b'.').map_or(&[], |dot| &name[dot..])
}

fn file_name(path: &[u8]) -> &[u8] {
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

/// Length of a file; 0 for all others.
pub fn size(node: &Node) -> u64 {
    if let Node::File { size, .. } = node { *size } else { 0 }
}

/// An entry on one line.
pub fn entry_text(entry: &ListedEntry, format: &EntryFormat) -> String {
    let path = shown(&entry.path);
    if !format.long {
        return path;
    }
    let (letter, _) = kind(&entry.node);
    let m = &entry.meta;
    let target = match &entry.node {
        Node::Symlink { target } => format!(" -> {}", shown(target)),
        _ => String::new(),
    };
    let (time, size) = (zone::signed_time(m.mtime.secs), size(&entry.node));
    let size =
        if format.human_readable { format!("{:>11}", Bytes(size).to_string()) } else { size.to_string() };
    format!(
        "{} {:>5} {:>5} {:>10} {time} {path}{target}",
        print::permissions(letter, m.mode),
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
    let target = if let Node::Symlink { target } = &entry.node { shown(target) } else { String::new() };
    json!({
        "name": shown(name), "type": word, "path": shown(&entry.path), "uid": m.uid, "gid": m.gid, "user": m.user,
        "group": m.group, "size": size(&entry.node), "mode": go_mode(&entry.node, m.mode),
        "permissions": print::permissions(letter, m.mode), "mtime": file_time(m.mtime), "ctime": file_time(m.ctime),
        "atime": file_time(m.atime.unwrap_or(m.mtime)), "inode": m.ino, "device_id": m.dev, "links": m.nlink,
        "linktarget": target, "inconsistent": entry.inconsistent,
        "message_type": "node", "struct_type": "node",
    })
}

/// Kind and permissions as Go's `fs.FileMode` has them, which is what restic prints.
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
