//! Decides which chunks of a disk must be read, and whether its bitmap can be trusted.

use super::Disk;
use crate::backup::Context;
use crate::error::Result;
use crate::format::{Content, ContentIter, Entry, Node, Placed};
use crate::nbd::NbdClient;
use farshore_core::catalogue::PackKind;
use roaring::RoaringBitmap;
use std::io;

/// Why all data of a disk is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message describes it")]
pub enum FullRead {
    #[error("a full backup was asked for")]
    Forced,
    #[error("no parent snapshot has this disk")]
    NoParent,
    #[error("no bitmap is known to have recorded all changes since the parent snapshot")]
    NoBitmap,
    #[error("the server does not offer the bitmap")]
    NotExported,
    #[error("its bitmap is inconsistent, as after a crash of QEMU")]
    Inconsistent,
    #[error("its bitmap is disabled or in use")]
    NotRecording,
    #[error("its size has changed")]
    Resized,
    #[error("the parent snapshot has it in other chunks, or cannot be read")]
    OtherChunks,
    #[error("a chunk that the bitmap calls clean has changed")]
    Contradicted,
    #[error(
        "its bitmap may belong to a backing file; if it is sure to cover every write, give --trust-bitmap"
    )]
    UnknownOwner,
}

/// What to read of one disk. Chunks are numbered from 0.
pub(super) struct Plan {
    pub nbd: NbdClient,
    /// The chunks that may hold anything but zeros.
    pub data: RoaringBitmap,
    /// The parent's version, if a bitmap claims to know the changes since.
    pub changes: Option<Changes>,
    /// If this is set, the bitmap is only checked.
    pub full_read: Option<FullRead>,
    pub bytes_read: u64,
}

pub(super) struct Changes {
    pub parent: Content,
    pub dirty: RoaringBitmap,
}

impl Plan {
    /// `was` is the disk's entry in the parent snapshot.
    pub async fn make(ctx: &Context, disk: &Disk, was: Option<&Entry>, is_forced: bool) -> io::Result<Plan> {
        let bitmap = was
            .ok_or(FullRead::NoParent)
            .and_then(|was| disk.bitmaps.get(&was.meta.ino).cloned().ok_or(FullRead::NoBitmap)?);
        let mut nbd = NbdClient::connect(&disk.url, bitmap.as_deref().ok()).await?;
        let chunk_bytes = ctx.config.chunks.max;
        // QEMU looks at the copy-before-write overlay and then at the live disk, so a discard in between
        // can hide data. By the second time the overlay has that data.
        let data = nbd.data_blocks(chunk_bytes).await? | nbd.data_blocks(chunk_bytes).await?;
        let changes = match (bitmap, was.map(|was| &was.node), nbd.dirty_blocks(chunk_bytes).await?) {
            (Err(why), ..) => Err(why),
            (_, _, None) => Err(FullRead::NotExported),
            (_, Some(Node::File { size, content }), Some(dirty)) if *size == nbd.size => {
                Ok(Changes { parent: content.clone(), dirty })
            }
            _ => Err(FullRead::Resized),
        };
        let full_read = is_forced.then_some(FullRead::Forced).or(changes.as_ref().err().copied());
        let mut plan = Plan { nbd, data, changes: changes.ok(), full_read, bytes_read: 0 };
        plan.test_bitmap(ctx).await?;
        Ok(plan)
    }

    /// Reads the last clean chunk that had data. A disk that was shrunk and grown back has a clean bitmap,
    /// and if that has cleared any clean chunk, it has changed this one.
    async fn test_bitmap(&mut self, ctx: &Context) -> io::Result<()> {
        let Some(changes) = &self.changes else { return Ok(()) };
        match changes.last_clean_data(ctx, self.nbd.size).await {
            Err(why) => (self.changes, self.full_read) = (None, self.full_read.or(Some(why))),
            Ok(Some(chunk)) if self.full_read.is_none() => {
                let bytes = self.nbd.read(chunk.offset, chunk.len).await?;
                self.bytes_read += u64::from(chunk.len);
                self.full_read =
                    (ctx.keys.chunk_id(PackKind::Data, &bytes) != chunk.id).then_some(FullRead::Contradicted);
            }
            Ok(_) => {}
        }
        Ok(())
    }
}

impl Changes {
    /// Fails unless the parent has fixed chunks, which a copy from another repository does not.
    async fn last_clean_data(&self, ctx: &Context, size: u64) -> Result<Option<Placed>, FullRead> {
        let chunk_bytes = u64::from(ctx.config.chunks.max);
        let zeros = [chunk_bytes, size % chunk_bytes]
            .map(|len| ctx.keys.chunk_id(PackKind::Data, &vec![0; len as usize]));
        let mut chunks = ContentIter::new(ctx.chunks.clone(), &self.parent);
        let mut last = None;
        while let Some(chunk) = chunks.next_within(size).await.map_err(|_| FullRead::OtherChunks)? {
            if chunk.bundle.is_some() || u64::from(chunk.len) != chunk_bytes.min(size - chunk.offset) {
                return Err(FullRead::OtherChunks);
            }
            if !zeros.contains(&chunk.id) && !self.dirty.contains((chunk.offset / chunk_bytes) as u32) {
                last = Some(chunk);
            }
        }
        Ok(last)
    }
}
