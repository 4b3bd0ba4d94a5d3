//! Tells the patch stage which file the read stage begins, because a piece names its file only at the end.

use super::scan::Reread;
use crate::files::FileKind;
use crate::format::Node;
use tokio::sync::mpsc::UnboundedSender;

/// Queues the path of each file that may get patches, and `None` for any other. The pieces that wait bound its queue.
pub(super) struct Announcer {
    pub files: UnboundedSender<Option<Vec<u8>>>,
    pub bytes_min: u64,
    /// Whether any large file may have an index to renew. There may be no parent to tell.
    pub renews: bool,
}

impl Announcer {
    /// The other names of a hard link repeat the ids of its chunks, so those must be stored whole.
    pub fn file(&self, path: &[u8], file: &Reread) {
        let was_large = |node: &Node| matches!(node, Node::File { size, .. } if *size >= self.bytes_min);
        // A stream has the size 0.
        let is_large =
            matches!(file.stat.kind, FileKind::File { size } if size == 0 || size >= self.bytes_min);
        let has_index = self.renews && is_large || file.was.as_ref().is_some_and(|was| was_large(&was.node));
        let is_patched = file.stat.meta.nlink <= 1 && has_index;
        let _ = self.files.send(is_patched.then(|| path.into()));
    }

    pub(crate) fn disk(&self, path: &[u8]) {
        let _ = self.files.send(Some(path.into()));
    }
}
