//! Tells the patch stage which file the read stage begins, because a piece names its file only at the end.

use super::scan::Reread;
use crate::format::Node;
use tokio::sync::mpsc::UnboundedSender;

/// Queues the path of each file that may get patches, and `None` for any other. The pieces that wait bound its queue.
pub(super) struct Announcer {
    pub files: UnboundedSender<Option<Vec<u8>>>,
    pub bytes_min: u64,
}

impl Announcer {
    /// The other names of a hard link repeat the ids of its chunks, so those must be stored whole.
    pub fn file(&self, path: &[u8], file: &Reread) {
        let was_large = |node: &Node| matches!(node, Node::File { size, .. } if *size >= self.bytes_min);
        let is_patched =
            file.stat.meta.nlink <= 1 && file.was.as_ref().is_some_and(|was| was_large(&was.node));
        let _ = self.files.send(is_patched.then(|| path.into()));
    }

    pub fn disk(&self, path: &[u8]) {
        let _ = self.files.send(Some(path.into()));
    }
}
