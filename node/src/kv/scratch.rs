//! A [`Kv`] for a catalogue that is loaded from exports, and can be loaded again.

use super::fjall::FjallStore;
use super::io_error;
use super::memory::MemoryKv;
use async_trait::async_trait;
use farshore_core::host::kv::{Kv, KvError, KvOp, KvPair, KvRead, Table};
use farshore_core::limits::KV_CATALOGUE_CACHE_BYTES;
use farshore_core::os;
use std::path::PathBuf;
use std::process::Child;
use std::sync::Arc;
use tempfile::TempDir;

/// Rows up to this size stay in memory, where they take about three times as much.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// An empty store for about this many bytes of rows. A large one is in `TMPDIR`, if that is set.
pub(crate) fn open(bytes: u64) -> Result<Arc<dyn Kv>, KvError> {
    if bytes <= MEMORY_BYTES_MAX {
        return Ok(Arc::new(MemoryKv::new()));
    }
    let parent = std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty()).unwrap_or_else(os::large_temp_dir);
    // A rescue system may have nothing writable.
    let warn = |error: &KvError| tracing::warn!(%error, ?parent, "unpacking the catalogue in memory instead");
    let Ok(dir) = Dir::create((&parent).into()).inspect_err(warn) else {
        return Ok(Arc::new(MemoryKv::new()));
    };
    let store = FjallStore::open(&dir.temp.path().join("catalogue"), KV_CATALOGUE_CACHE_BYTES)?;
    Ok(within(store, Arc::new(dir)))
}

/// The directory of a store, which lives as long as the store or a view of it.
pub(crate) trait Place: Send + Sync + 'static {
    fn explain_read(&self, error: KvError) -> KvError {
        error
    }
    fn explain_write(&self, error: KvError) -> KvError {
        error
    }
}

pub(crate) fn within(store: Arc<dyn Kv>, place: Arc<dyn Place>) -> Arc<dyn Kv> {
    Arc::new(InDir(store, place))
}

struct Dir {
    temp: TempDir,
    watchdog: Option<Child>,
}

impl Dir {
    fn create(parent: PathBuf) -> Result<Self, KvError> {
        let temp = TempDir::with_prefix_in("farshore-catalogue", parent).map_err(io_error)?;
        os::open_dir(temp.path()).and_then(|dir| os::set_mode(&dir, 0o700)).map_err(io_error)?;
        let watchdog = os::remove_at_exit(temp.path());
        Ok(Dir { temp, watchdog })
    }
}

impl Place for Dir {
    fn explain_write(&self, why: KvError) -> KvError {
        let dir = self.temp.path().display();
        let why = if let KvError::Full(_) = why { "it is full".into() } else { why.to_string() };
        KvError::Io(format!(
            "cannot unpack the catalogue in {dir}: {why}; set TMPDIR to a disk with more free space"
        ))
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        // Waiting closes its standard input.
        let _ = self.watchdog.as_mut().map(Child::wait);
    }
}

/// A store or a view of it, which keeps its directory from being removed.
struct InDir<T: ?Sized>(Arc<T>, Arc<dyn Place>);

impl<T: KvRead + ?Sized> KvRead for InDir<T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.0.get(table, key).map_err(|why| self.1.explain_read(why))
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.0.scan(table, from, to, limit).map_err(|why| self.1.explain_read(why))
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        self.0.scan_some(table, from, to, limit, bytes_max).map_err(|why| self.1.explain_read(why))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.0.last(table, from, to).map_err(|why| self.1.explain_read(why))
    }
}

#[async_trait]
impl Kv for InDir<dyn Kv> {
    fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        self.0.write(batch).map_err(|why| self.1.explain_write(why))
    }
    async fn flush(&self) -> Result<(), KvError> {
        Ok(())
    }
    fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
        Ok(Arc::new(InDir(self.0.freeze()?, self.1.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_keeps_the_directory_until_it_is_dropped() {
        let dir = Dir::create(std::env::temp_dir()).unwrap();
        let path = dir.temp.path().join("catalogue");
        let store = InDir(FjallStore::open(&path, 1 << 20).unwrap(), Arc::new(dir));
        store.write(vec![KvOp::Put(1, vec![2], vec![3])]).unwrap();
        let view = store.freeze().unwrap();
        drop(store);
        assert_eq!((view.get(1, &[2]).unwrap(), path.exists()), (Some(vec![3]), true));
        drop(view);
        assert!(!path.parent().unwrap().exists());
    }
}
