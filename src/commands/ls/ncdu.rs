//! `ls --ncdu`: the export format of ncdu (<https://dev.yorhel.nl/ncdu/jsonfmt>). A directory is an
//! array of its own description and its entries.

use crate::output::entry::{file_name, size};
use crate::output::snapshot::SnapshotJson;
use crate::output::terminal::display_path;
use crate::output::{json, stdout};
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use serde::Serialize;
use serde_json::Value;

/// Disk usage is not recorded, so it is estimated by rounding the size up to whole sectors.
const SECTOR_BYTES: u64 = 512;

#[derive(Serialize)]
struct Item {
    name: String,
    asize: u64,
    dsize: u64,
    dev: u64,
    ino: u64,
    nlink: u64,
    notreg: bool,
    uid: u32,
    gid: u32,
    mode: u32,
    mtime: i64,
}

/// A directory of which only the name is known.
#[derive(Serialize)]
struct UnlistedDir {
    name: String,
}

/// An export being written.
pub struct Ncdu {
    /// Names of the directories whose arrays are open, outermost first.
    open: Vec<Vec<u8>>,
}

impl Ncdu {
    /// Writes the header, with the snapshot as its metadata.
    pub fn begin(snapshot: &SnapshotJson) -> Self {
        stdout::write(format_args!("[1, 2, {}, [{}", json::to_value(snapshot), unlisted_dir(b"/")));
        Ncdu { open: Vec::new() }
    }

    /// Writes an entry. Entries come depth first.
    pub fn entry(&mut self, entry: &ListedEntry) {
        let mut parents: Vec<&[u8]> = entry.path.split(|byte| *byte == b'/').skip(1).collect();
        parents.pop();
        let shared = self.open.iter().zip(&parents).take_while(|(open, parent)| open == *parent).count();
        self.close_to(shared);
        // A listing of a path starts below directories that were not listed.
        for parent in &parents[shared..] {
            self.open_dir(parent, &unlisted_dir(parent));
        }
        match entry.node {
            Node::Dir { .. } => self.open_dir(file_name(&entry.path), &item(entry)),
            _ => _ = stdout::write(format_args!(",\n{}", item(entry))),
        }
    }

    /// Closes every array.
    pub fn end(mut self) {
        self.close_to(0);
        stdout::write("\n]\n]\n");
    }

    fn open_dir(&mut self, name: &[u8], description: &Value) {
        stdout::write(format_args!(",\n[{description}"));
        self.open.push(name.to_vec());
    }

    fn close_to(&mut self, depth: usize) {
        stdout::write("]".repeat(self.open.drain(depth..).len()));
    }
}

fn item(entry: &ListedEntry) -> Value {
    let meta = &entry.meta;
    let asize = size(&entry.node);
    json::to_value(&Item {
        name: display_path(file_name(&entry.path)),
        asize,
        dsize: asize.div_ceil(SECTOR_BYTES).saturating_mul(SECTOR_BYTES),
        dev: meta.dev,
        ino: meta.ino,
        nlink: meta.nlink,
        notreg: !matches!(entry.node, Node::File { .. } | Node::Dir { .. }),
        uid: meta.uid,
        gid: meta.gid,
        mode: meta.mode,
        // ncdu refuses a negative time.
        mtime: meta.mtime.secs.max(0),
    })
}

fn unlisted_dir(name: &[u8]) -> Value {
    json::to_value(&UnlistedDir { name: display_path(name) })
}
