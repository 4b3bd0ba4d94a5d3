//! Syncing a whole file system with `syncfs`, where its result can be trusted.
//!
//! `syncfs` covers the data and the names of all earlier writes. It reports a write error only once
//! per open handle, so one file's error could reach another file's caller and be hidden from its
//! own. Therefore:
//!
//! - The handle is opened before any write that it will cover.
//! - Only one caller at a time uses the handle, and an error goes to all waiters.
//! - After the first error, files are synced individually, since each file's own handle still
//!   reports that file's errors.

use farshore_core::os;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The file systems below one directory, by device number. Usually there is one.
pub(super) struct Devices {
    by_number: Mutex<BTreeMap<u64, Device>>,
    allowed: bool,
}

/// The handle for `syncfs`, or `None` if it cannot be trusted.
#[derive(Clone)]
struct Device(Option<Arc<Mutex<Handle>>>);

struct Handle {
    file: File,
    failed: bool,
}

impl Devices {
    /// `allowed` says whether to use `syncfs` at all.
    pub(super) fn new(allowed: bool) -> Self {
        Devices { by_number: Mutex::default(), allowed }
    }

    /// Opens the handle for device `number`, which holds `dir`. Must be called before any write.
    pub(super) fn prepare(&self, number: u64, dir: &Path) {
        if self.allowed && !self.devices().contains_key(&number) {
            self.devices().entry(number).or_insert_with(|| Device::open(dir));
        }
    }

    /// Whether any file system may be synced as a whole.
    pub(super) fn any(&self) -> bool {
        self.devices().values().any(|device| device.0.is_some())
    }

    /// Syncs a file system. Returns `None` if `syncfs` cannot be trusted there.
    pub(super) fn sync(&self, number: u64) -> Option<io::Result<()>> {
        let handle = self.devices().get(&number)?.0.clone()?;
        let mut handle = handle.lock().unwrap_or_else(PoisonError::into_inner);
        if handle.failed {
            return None;
        }
        let synced = os::sync_device(&handle.file);
        if let Err(why) = &synced {
            tracing::error!(%why, "a file system failed to sync; its files are synced one by one from now on");
            handle.failed = true;
            self.devices().insert(number, Device(None));
        }
        Some(synced)
    }

    fn devices(&self) -> MutexGuard<'_, BTreeMap<u64, Device>> {
        self.by_number.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Device {
    fn open(dir: &Path) -> Self {
        Device(os::open_for_sync(dir).map(|file| Arc::new(Mutex::new(Handle { file, failed: false }))))
    }
}
