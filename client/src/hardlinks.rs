//! Detects hard links during a tree walk. Symlinks and device nodes can be hard-linked too.

use crate::crypto::checksum;
use crate::files::{Meta, RelPath};
use crate::format::Node;
use crate::format::nodes::encode;
use std::collections::BTreeMap;

/// The first path of an inode, and the number of its links not seen yet.
struct FirstName {
    path: RelPath,
    left: u64,
}

/// Device, inode, and a checksum of contents and attributes. The numbers alone prove nothing: an
/// inode may be reused during a backup, and FUSE and network file systems make them up.
type Identity = (u64, u64, [u8; 16]);

/// Tracks inodes with several links. An entry is removed once all its links were seen, so only
/// links that lead outside the walked tree accumulate.
#[derive(Default)]
pub struct HardLinks {
    by_inode: BTreeMap<Identity, FirstName>,
}

impl HardLinks {
    /// Returns the first path of this inode if it was seen before; otherwise records it.
    pub(crate) fn first_name(&mut self, path: &RelPath, meta: &Meta, node: &Node) -> Option<RelPath> {
        if !may_have_links(meta, node) {
            return None;
        }
        let attributes = encode(&(meta.mode, meta.uid, meta.gid, meta.mtime));
        let inode = (meta.dev, meta.ino, checksum(&[&encode(&node.unbundled()), &attributes]));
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

/// Returns whether an entry may have other hard links. A directory's link count does not indicate
/// any.
pub(crate) fn may_have_links(meta: &Meta, node: &Node) -> bool {
    meta.nlink > 1 && !matches!(node, Node::Dir { .. })
}
