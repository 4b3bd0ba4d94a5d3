//! Copies a closed catalogue's store to another data directory, file by file.
#![expect(clippy::disallowed_methods, reason = "this file copies the engine's files")]

use super::journal::{LOCK_FILE, lock};
use super::{blocking, io_error, remove};
use crate::disk::CATALOGUE_DIR;
use farshore_core::host::KvError;
use farshore_core::os;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Holds the copy until it is complete and durable.
const STAGING_DIR: &str = "catalogue.new";

/// Replaces the store in the data directory `to` with that in `from`. Fails if either is open. After an error
/// or a crash, `to` has its old store, the new one, or none.
pub(crate) async fn copy_catalogue(from: PathBuf, to: PathBuf) -> Result<(), KvError> {
    blocking(move || {
        let source = from.join(CATALOGUE_DIR);
        let target = to.join(CATALOGUE_DIR);
        let staged = to.join(STAGING_DIR);
        let _closed = lock(&source)?;
        drop(lock(&target)?);
        let copied = remove(&to, &staged)
            .and_then(|()| copy_dir(&source, &staged))
            .and_then(|()| remove(&to, &target))
            .and_then(|()| fs::rename(&staged, &target));
        // This also syncs the rename.
        copied.and(remove(&to, &staged)).map_err(io_error)
    })
    .await
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
            continue;
        }
        let mut copy = File::create_new(target)?;
        // It is empty, and Windows refuses to read it while it is locked.
        if entry.file_name() != LOCK_FILE {
            io::copy(&mut File::open(entry.path())?, &mut copy)?;
        }
        copy.sync_all()?;
    }
    os::sync_dir(to)
}
