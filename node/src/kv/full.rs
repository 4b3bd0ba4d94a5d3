//! Distinguishes a full disk from a failed one, so that the operator gets the real cause. The
//! engines obscure it: one returns the error, the other panics, and afterwards both report only
//! their own state.

use async_trait::async_trait;
use farshore_core::host::DiskFull;
use farshore_core::host::kv::{Kv, KvError, KvOp, KvPair, KvRead, Table};
use farshore_core::os;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An I/O error with less free space than this is attributed to a full disk.
const FULL_BYTES: u64 = 1 << 20;

/// A store whose errors pass through [`explain`].
pub(super) struct Watched {
    store: Arc<dyn Kv>,
    root: PathBuf,
}

impl Watched {
    pub(super) fn around(store: Arc<dyn Kv>, root: &Path) -> Arc<dyn Kv> {
        Arc::new(Watched { store, root: root.to_owned() })
    }
}

/// Returns [`KvError::Full`] with the path if the disk at `root` is full, or else the error.
pub(super) fn explain(error: KvError, root: &Path) -> KvError {
    match error {
        KvError::Full(_) => KvError::Full(DiskFull(root.display().to_string())),
        KvError::Io(_) if is_full(root) => KvError::Full(DiskFull(root.display().to_string())),
        other => other,
    }
}

fn is_full(root: &Path) -> bool {
    // A file system that reports no size does not report free space either.
    os::disk_space(root).is_ok_and(|space| space.total > 0 && space.free < FULL_BYTES)
}

impl KvRead for Watched {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.store.get(table, key).map_err(|e| explain(e, &self.root))
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.store.scan(table, from, to, limit).map_err(|e| explain(e, &self.root))
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        self.store.scan_some(table, from, to, limit, bytes_max).map_err(|e| explain(e, &self.root))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.store.last(table, from, to).map_err(|e| explain(e, &self.root))
    }
}

#[async_trait]
impl Kv for Watched {
    fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        self.store.write(batch).map_err(|e| explain(e, &self.root))
    }
    async fn flush(&self) -> Result<(), KvError> {
        self.store.flush().await.map_err(|e| explain(e, &self.root))
    }
    async fn prepare_for_reopen(&self) -> Result<(), KvError> {
        self.store.prepare_for_reopen().await.map_err(|e| explain(e, &self.root))
    }
    fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
        self.store.freeze().map_err(|e| explain(e, &self.root))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::io_error;
    use std::io::{Error, ErrorKind};

    #[test]
    fn a_full_disk_is_told_from_a_failed_one_and_named() {
        let dir = tempfile::tempdir().unwrap();
        for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
            let error = explain(io_error(Error::from(kind)), dir.path());
            assert!(matches!(error, KvError::Full(_)), "{error}");
            assert!(error.to_string().contains(dir.path().to_str().unwrap()), "{error}");
        }
        assert!(matches!(explain(io_error(Error::from(ErrorKind::NotFound)), dir.path()), KvError::Io(_)));
    }
}
