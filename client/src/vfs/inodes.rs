//! The reference-counted inode table. An inode number is a hash of the inode's location, so it
//! stays the same after the inode is forgotten and looked up again.

use crate::crypto::checksum;
use crate::files::RelPath;
use crate::format::Entry;
use crate::format::nodes::encode;
use crate::hardlinks::may_have_links;
use crate::list::Snapshot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Inode number of the root directory.
pub const ROOT: u64 = 1;

/// The kind of an inode.
#[derive(Clone, Debug)]
pub(crate) enum InodeKind {
    /// A virtual directory above the snapshots.
    VirtualDir(RelPath),
    /// A symlink to the newest snapshot in the same directory.
    Latest(Vec<u8>),
    /// The root of a snapshot.
    Snapshot(Arc<Snapshot>),
    /// An entry inside a snapshot.
    Entry(Box<Entry>),
}

/// An inode.
#[derive(Clone, Debug)]
pub(crate) struct Inode {
    /// Inode number; assigned at the first reference.
    pub ino: u64,
    /// The directory it was found in.
    pub parent: u64,
    pub kind: InodeKind,
    /// Unique hash of the inode's location.
    key: [u8; 16],
    /// Key of the root of the snapshot it is in.
    top: [u8; 16],
}

impl Inode {
    fn root() -> Self {
        Inode {
            ino: ROOT,
            parent: ROOT,
            kind: InodeKind::VirtualDir(RelPath::root()),
            key: [0; 16],
            top: [0; 16],
        }
    }

    /// Creates a virtual directory, a `latest` link or a snapshot's root.
    pub(crate) fn above(parent: &Inode, name: &[u8], kind: InodeKind) -> Self {
        let key = match &kind {
            // A name can later refer to another snapshot, which needs different inodes.
            InodeKind::Snapshot(snapshot) => checksum(&[snapshot.id.as_bytes(), &parent.key, name]),
            _ => checksum(&[b"name", &parent.key, name]),
        };
        Inode { ino: 0, parent: parent.ino, kind, key, top: key }
    }

    /// Creates the inode for an entry of this directory. Hard links share one inode.
    pub(crate) fn entry(&self, entry: Entry) -> Inode {
        let key = if may_have_links(&entry.meta, &entry.node) {
            let dev = entry.meta.dev.to_le_bytes();
            let ino = entry.meta.ino.to_le_bytes();
            // Include the contents, because an inode number can be reused during a backup.
            checksum(&[b"file", &self.top, &dev, &ino, &encode(&entry.node)])
        } else {
            checksum(&[b"name", &self.key, &entry.name])
        };
        Inode { ino: 0, parent: self.ino, kind: InodeKind::Entry(Box::new(entry)), key, top: self.top }
    }
}

/// The inodes that are currently referenced.
pub(crate) struct Inodes {
    by_number: BTreeMap<u64, (Arc<Inode>, u64)>,
}

impl Default for Inodes {
    fn default() -> Self {
        // The kernel never looks up the root, so it starts with one reference.
        Inodes { by_number: BTreeMap::from([(ROOT, (Arc::new(Inode::root()), 1))]) }
    }
}

impl Inodes {
    /// Returns the inode with this number.
    pub(crate) fn get(&self, ino: u64) -> Option<Arc<Inode>> {
        self.by_number.get(&ino).map(|(inode, _)| inode.clone())
    }

    /// Returns an inode's number, whether or not it is referenced.
    pub(crate) fn number(&self, inode: &Inode) -> u64 {
        let (first, _) = inode.key.split_first_chunk::<8>().expect("sixteen bytes begin with eight");
        // The kernel treats inode 0 as invalid.
        let mut number = u64::from_le_bytes(*first).max(ROOT + 1);
        while self.by_number.get(&number).is_some_and(|(other, _)| other.key != inode.key) {
            number = number.wrapping_add(1).max(ROOT + 1);
        }
        number
    }

    /// Adds a reference.
    pub(crate) fn refer(&mut self, mut inode: Inode) -> Arc<Inode> {
        inode.ino = self.number(&inode);
        let (known, references) =
            self.by_number.entry(inode.ino).or_insert_with(|| (Arc::new(inode.clone()), 0));
        *references += 1;
        // The target of `latest` changes over time.
        if let InodeKind::Latest(_) = inode.kind {
            *known = Arc::new(inode);
        }
        known.clone()
    }

    /// Drops references, and removes the inode when none remain.
    pub(crate) fn forget(&mut self, ino: u64, references: u64) {
        if ino == ROOT {
            return;
        }
        if let Some((_, left)) = self.by_number.get_mut(&ino) {
            *left = left.saturating_sub(references);
            if *left == 0 {
                self.by_number.remove(&ino);
            }
        }
    }

    /// Returns the numbers of all referenced inodes.
    #[cfg(test)]
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.by_number.keys().copied()
    }
}
