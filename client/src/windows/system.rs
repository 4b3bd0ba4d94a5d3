//! A backup on Windows enters no other volume, and takes no shadow copy.

use crate::error::{Error, Result};
use crate::files::RealSource;
use crate::files::accounts::AccountNames;
use crate::progress::Progress;
use crate::sources::Sources;
use farshore_core::host::Host;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct System {
    pub skipped: Vec<Vec<u8>>,
    pub accounts: AccountNames,
    pub layout: BTreeMap<String, String>,
    pub frozen_ms: Option<u64>,
}

impl System {
    pub async fn prepare(
        _: &Host,
        _: Arc<RealSource>,
        sources: Sources,
        _: Arc<dyn Progress>,
    ) -> Result<Self> {
        describe_mounts(sources).map(|_| System::default())
    }
    pub fn live(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }
    pub fn describe_live(&self) -> Option<String> {
        None
    }
    pub async fn verify(&self, _: &Host) -> Result<()> {
        Ok(())
    }
    pub async fn release(self, _: &Host) {}
}

/// Never.
pub fn can_snapshot(_: &[u8]) -> bool {
    false
}

/// There are none. Fails if the backup asks for file system snapshots.
pub fn describe_mounts(sources: Sources) -> Result<Vec<String>> {
    match sources.uses_snapshots {
        true => Err(Error::Invalid("--fs-snapshot is not available on Windows".into())),
        false => Ok(Vec::new()),
    }
}

/// There are none.
pub fn unread_mounts(_: Sources) -> Vec<PathBuf> {
    Vec::new()
}
