//! Backs up NBD exports in fixed chunks: plan → read → patch → tree → store. This takes the place of the scan.
//! A chunk is read unless it is unallocated, or a trusted bitmap says that the parent has it.
//!
//! A disk's entry has the id of the bitmap that records the later changes as its inode number.

mod plan;
mod read;

pub use plan::FullRead;

use super::parent::ParentSnapshot;
use super::patch::Patch;
use super::read::Piece;
use super::tracker::ChunkTracker;
use super::tree::Tree;
use super::tree_cache::TreeCacheWriter;
use super::{CHUNKS_WAITING, Run, STEPS_WAITING, TREE_BUDGET_BYTES, data_budget};
use crate::error::{Error, Result};
use crate::files::Meta;
use crate::nbd::NbdUrl;
use async_trait::async_trait;
use farshore_core::id::ChunkId;
use read::DiskReader;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use tokio::sync::{Semaphore, mpsc};

/// An export that does not change while it is read.
pub(crate) struct Disk {
    /// Its file name in the snapshot's root.
    pub name: String,
    pub url: NbdUrl,
    /// The names of the bitmaps that it offers, or why one cannot be used, by id.
    pub bitmaps: BTreeMap<u64, Result<String, FullRead>>,
    /// The id of the bitmap that records the changes from now on; 0 if there is none.
    pub next_bitmap: u64,
}

impl Disk {
    pub fn path(&self) -> String {
        format!("/{}", self.name)
    }

    fn failed(&self, error: std::io::Error) -> Error {
        Error::local(
            format!("no snapshot was saved, because {} cannot be read from {}", self.name, self.url),
            error,
        )
    }
}

/// What keeps exports from changing.
#[async_trait]
pub(crate) trait FrozenView: Sync {
    /// Fails unless they have stayed frozen. It is called after the last read.
    async fn confirm(&self) -> Result<()>;
}

/// The disks of one backup.
pub(crate) struct Disks<'a> {
    /// Sorted by name.
    pub disks: &'a [Disk],
    pub view: Option<&'a dyn FrozenView>,
    /// Receives a report for each disk.
    pub reports: Mutex<Vec<DiskReport>>,
}

/// How a disk was read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskReport {
    /// Its path in the snapshot.
    pub path: String,
    /// Its size in bytes.
    pub size: u64,
    /// The bytes of the chunks that were read.
    pub bytes_read: u64,
    /// Why all its data was read; `None` if the bitmap was used.
    pub full_read: Option<FullRead>,
    /// The ranges of chunks that differ from the previous snapshot although the bitmap calls them clean.
    /// The new snapshot has the right bytes.
    pub missed: Vec<Range<u64>>,
}

impl Run<'_> {
    /// Returns the root directory's top tree node once every chunk has an ordinal.
    pub(super) async fn save_disks(
        &self,
        disks: &Disks<'_>,
        base: Option<&ParentSnapshot>,
        tracker: &ChunkTracker,
        list: Option<&mut TreeCacheWriter>,
    ) -> Result<ChunkId> {
        let room_bytes = data_budget(self.ctx);
        let room = Arc::new(Semaphore::new(room_bytes));
        let tree_budget = Arc::new(Semaphore::new(TREE_BUDGET_BYTES));
        let (pieces_in, pieces) = mpsc::channel(STEPS_WAITING);
        let (chunks_in, chunks) = mpsc::channel(CHUNKS_WAITING);
        let (pieces_in, announcer, patch) = Patch::before(pieces_in, self, tracker, &chunks_in);
        let tree = Tree {
            keys: self.ctx.keys.clone(),
            room: tree_budget,
            report: &self.report,
            list,
            out: chunks_in,
        };
        let reader = DiskReader { run: self, tracker, room: room.clone(), out: pieces_in, announcer };
        let read = async move {
            let mut reports = Vec::new();
            reader.send(Piece::Enter { name: Vec::new(), meta: Meta::default(), was: None }).await;
            for disk in disks.disks {
                reports.push(reader.read(disk, base).await?);
            }
            if let Some(view) = disks.view {
                view.confirm().await?;
            }
            reader.send(Piece::Leave).await;
            Ok(reports)
        };
        let (reports, (), root, ()) =
            tokio::try_join!(read, patch, tree.run(pieces), self.store(chunks, tracker, room, room_bytes))?;
        *disks.reports.lock().expect("lock poisoned") = reports;
        Ok(root)
    }
}
