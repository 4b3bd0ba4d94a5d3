//! Tells a file that only grows, as a log does, from one that is also changed in place, as a database is.
//!
//! A file that changed while it was read is read again. It only grew if the second read starts with all
//! the bytes of the first.

use crate::crypto::RepoKeys;
use crate::format::ContentChunk;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;

/// A file with more chunks is not compared. Their list takes a few MiB.
const CHUNKS_MAX: usize = 65_536;

/// Compares the chunks of two reads of one file.
#[derive(Default)]
pub(super) struct Growth {
    first: Vec<ContentChunk>,
    /// How many of those the second read has repeated; `None` during the first.
    repeated: Option<usize>,
    is_disproved: bool,
}

impl Growth {
    pub(crate) fn begin_second_read(&mut self) {
        self.repeated = Some(0);
    }

    /// Takes the next chunk of the current read.
    pub fn chunk(&mut self, keys: &RepoKeys, id: ChunkId, plain: &[u8]) {
        let Some(repeated) = &mut self.repeated else {
            if self.first.len() < CHUNKS_MAX {
                return self.first.push(ContentChunk { id, len: plain.len() as u32 });
            }
            return self.give_up();
        };
        if self.is_disproved {
            return;
        }
        let Some(was) = self.first.get(*repeated) else { return };
        *repeated += 1;
        // The last chunk ended with the file, and now goes on.
        let start = if *repeated == self.first.len() { plain.get(..was.len as usize) } else { None };
        self.is_disproved =
            id != was.id && start.is_none_or(|start| keys.chunk_id(PackKind::Data, start) != was.id);
    }

    /// For a part of the file that cannot be compared.
    pub(crate) fn give_up(&mut self) {
        self.is_disproved = true;
    }

    pub(crate) fn has_same_start(&self) -> bool {
        !self.is_disproved && self.repeated == Some(self.first.len())
    }
}
