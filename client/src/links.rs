//! Which names of a walk are further names of something that was met before: of a file, but also of a link or a device.

use crate::crypto::checksum;
use crate::files::{Meta, RelPath};
use crate::format::Node;
use crate::format::nodes::encode;
use std::collections::BTreeMap;

/// What inode a file is, and how many of its names are still to come.
struct FirstName {
    path: RelPath,
    left: u64,
}

/// Device, inode, and a checksum of contents and attributes. The numbers alone prove nothing: an
/// inode may be reused during a backup, and FUSE and network file systems make them up.
type Identity = (u64, u64, [u8; 16]);

/// First names of files with several. An inode leaves when all its names were met, so this grows only
/// with links that point out of what is walked.
#[derive(Default)]
pub struct Links {
    by_inode: BTreeMap<Identity, FirstName>,
}

impl Links {
    /// The first name of this inode if it was met before as the same thing; notes it otherwise.
    pub fn first_name(&mut self, path: &RelPath, meta: &Meta, node: &Node) -> Option<RelPath> {
        if !has_names(meta, node) {
            return None;
        }
        let attributes = encode(&(meta.mode, meta.uid, meta.gid, meta.mtime));
        let inode = (meta.dev, meta.ino, checksum(&[&encode(node), &attributes]));
        let Some(first) = self.by_inode.get_mut(&inode) else {
            self.by_inode.insert(inode, FirstName { path: path.clone(), left: meta.nlink - 1 });
            return None;
        };
        let path = first.path.clone();
        first.left -= 1;
        if first.left == 0 {
            self.by_inode.remove(&inode);
        }
        Some(path)
    }
}

/// Whether other names may stand for the same inode. Those that count for a directory are its own.
pub fn has_names(meta: &Meta, node: &Node) -> bool {
    meta.nlink > 1 && !matches!(node, Node::Dir { .. })
}
