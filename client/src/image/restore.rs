//! Makes a disk equal to an image: compare → fetch → write. Only chunks that differ are fetched, and only
//! their differing blocks are written, so running it again resumes it.

use super::format::{HEAD_BYTES, container_of};
use super::{BlockTarget, Image};
use crate::error::{Error, Result};
use crate::fetch::{Patches, unknown};
use crate::format::{ContentIter, Placed};
use crate::progress::Event;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::compute;
use farshore_core::limits::CHUNK_BYTES_MAX;
use std::collections::BTreeMap;

/// Bytes of differing chunks per batch. One batch is fetched while the next is compared.
const BATCH_BYTES: u64 = 32 << 20;
/// The unit of writing, which is qcow2's default cluster size.
const BLOCK_BYTES: usize = 64 << 10;

/// What a restore to a disk has found and done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// Bytes of the chunks that differed.
    pub bytes_differing: u64,
    /// Bytes written.
    pub bytes_written: u64,
}

/// Chunks that differ, with the target's bytes in their place.
#[derive(Default)]
struct Batch {
    chunks: Vec<(Placed, Bytes)>,
    patches: Patches,
}

impl Image {
    /// Writes the image to the start of a disk, and flushes it. A dry run only compares them. Fails
    /// before any write if the disk is smaller, or if only one of them is in a format such as qcow2; see
    /// [`BlockTarget::ignore_format`]. After an error the disk is partly old.
    pub async fn restore(&self, target: &mut BlockTarget, dry_run: bool) -> Result<Written> {
        if target.size < self.size {
            let name = &target.name;
            let has = target.size;
            let needs = self.size;
            return Err(Error::Invalid(format!(
                "{name} is smaller than the image, and was not changed: it has {has} of {needs} bytes"
            )));
        }
        if target.checks_format && self.size > 0 {
            self.check_format(target).await?;
        }
        let mut chunks = ContentIter::new(self.cache.clone(), &self.content);
        let mut done = Written::default();
        let mut batch = self.compare(&mut chunks, target).await?;
        while !batch.chunks.is_empty() {
            done.bytes_differing += batch.chunks.iter().map(|(chunk, _)| u64::from(chunk.len)).sum::<u64>();
            if dry_run {
                batch.chunks.clear();
            }
            let (fetched, next) = tokio::try_join!(self.fetch(&batch), self.compare(&mut chunks, target))?;
            for ((chunk, old), new) in std::mem::replace(&mut batch, next).chunks.into_iter().zip(fetched) {
                done.bytes_written += write_differences(target, chunk.offset, &old, &new).await?;
            }
        }
        target.flush().await.map(|()| done)
    }

    /// A guest cannot use a qcow2 file that is written to its disk, nor QEMU a raw disk in place of one.
    async fn check_format(&self, target: &mut BlockTarget) -> Result<()> {
        let found = container_of(&target.read(0, target.size.min(HEAD_BYTES) as u32).await?);
        let (saved, next) = match self.container_format().await? {
            saved if saved == found => return Ok(()),
            Some(saved) => (saved, "restore the image as a file, into a directory"),
            None => ("raw", "export the disk inside the target with qemu-nbd"),
        };
        Err(Error::Invalid(format!(
            "{} was not changed, because the saved image's format is {saved} and the target's is {}; {next}, or give \
             --ignore-format to write its bytes as they are",
            target.name,
            found.unwrap_or("raw")
        )))
    }

    /// Returns an empty batch at the end of the image.
    async fn compare(&self, chunks: &mut ContentIter, target: &mut BlockTarget) -> Result<Batch> {
        let mut batch = Batch::default();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(chunk) = chunks.next_within(self.size).await?
        {
            if chunk.len as usize > CHUNK_BYTES_MAX {
                return Err(Error::corrupt("file", "a chunk is too long"));
            }
            self.progress.event(Event::Bytes { bytes: chunk.len.into() });
            if chunk.id == self.zeros && target.is_zero(chunk.offset, chunk.len) {
                continue;
            }
            let keys = self.reader.keys().clone();
            let old = target.read(chunk.offset, chunk.len).await?;
            let (id, old) =
                compute(self.reader.processors(), move || (keys.chunk_id(PackKind::Data, &old), old)).await;
            if id != chunk.id {
                bytes += u64::from(chunk.len);
                batch.chunks.push((chunk, old));
                batch.patches.note(chunks);
            }
        }
        Ok(batch)
    }

    async fn fetch(&self, batch: &Batch) -> Result<Vec<Bytes>> {
        let ids = Vec::from_iter(batch.chunks.iter().map(|(chunk, _)| chunk.stored().id));
        let read = BTreeMap::from_iter(self.reader.read_data(&ids, &batch.patches).await?);
        let extract = |(chunk, _): &(Placed, Bytes)| {
            let stored = read.get(&chunk.stored().id).cloned().ok_or_else(|| unknown(&chunk.id))?;
            chunk.extract(
                &stored.map_err(|why| Error::at(&format!("the image at byte {}", chunk.offset), why))?,
            )
        };
        batch.chunks.iter().map(extract).collect()
    }
}

/// Returns the number of bytes written.
async fn write_differences(target: &mut BlockTarget, offset: u64, old: &[u8], new: &Bytes) -> Result<u64> {
    let differs =
        Vec::from_iter(old.chunks(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES)).map(|(old, new)| old != new));
    let mut start = 0;
    let mut written = 0;
    for run in Vec::from_iter(differs.chunk_by(PartialEq::eq)) {
        let end = new.len().min(start + run.len() * BLOCK_BYTES);
        if run[0] {
            target.write(offset + start as u64, new.slice(start..end)).await?;
            written += (end - start) as u64;
        }
        start = end;
    }
    Ok(written)
}
