//! Reads encrypted blobs. restic supplies only whole packs, so the other blobs of a downloaded pack
//! are offered to a spool.

use super::cache::Cache;
use super::failure::Failure;
use super::format::{Hash, Location};
use super::index::Index;
use super::restic::{PROCESSES_MAX, Restic};
use super::spool::Spool;
use farshore_core::os::FileExt;
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Whole packs kept in temporary files, for reads that were not planned.
const PACKS_CACHED: usize = 2 * PROCESSES_MAX;

pub struct Packs {
    restic: Arc<Restic>,
    index: Arc<Index>,
    recent: Cache<File>,
    spool: Mutex<Spool>,
}

impl Packs {
    pub fn new(restic: Arc<Restic>, index: Arc<Index>, spool: Spool) -> Arc<Self> {
        Arc::new(Packs { restic, index, recent: Cache::new(PACKS_CACHED), spool: Mutex::new(spool) })
    }

    pub fn spool(&self) -> MutexGuard<'_, Spool> {
        self.spool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an encrypted blob, or `None` if its pack is truncated.
    pub async fn read(self: &Arc<Self>, id: Hash, location: Location) -> Result<Option<Vec<u8>>, Failure> {
        let packs = self.clone();
        let mut sealed = run_blocking(move || packs.spool().get(id)).await?;
        if sealed.is_none() {
            let pack = self.fetch(location.pack).await?;
            sealed = run_blocking(move || read_blob(&pack, location)).await?;
        }
        self.spool().mark_read(id);
        Ok(sealed)
    }

    /// Downloads a pack, unless it is cached.
    pub async fn fetch(self: &Arc<Self>, id: Hash) -> Result<Arc<File>, Failure> {
        let download = async {
            let packs = self.clone();
            let file = self.restic.pack(id).await.map_err(Failure::Unavailable)?;
            run_blocking(move || packs.offer_blobs(id, &file).map(|()| file)).await
        };
        self.recent.get(id, download).await
    }

    fn offer_blobs(&self, pack: Hash, file: &File) -> io::Result<()> {
        for (id, location) in self.index.blobs_in(pack) {
            if let Some(sealed) = read_blob(file, location)? {
                self.spool().offer(id, &sealed)?;
            }
        }
        Ok(())
    }
}

fn read_blob(pack: &File, location: Location) -> io::Result<Option<Vec<u8>>> {
    let mut sealed = vec![0; location.length as usize];
    match pack.read_exact_at(&mut sealed, location.offset.into()) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| Some(sealed)),
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| Failure::Unavailable(describe_disk_error(error)))
}

pub fn describe_disk_error(error: io::Error) -> String {
    let dir = std::env::temp_dir();
    format!("cannot spool to {}: {error}; change TMPDIR or lower --spool-size", dir.display())
}
