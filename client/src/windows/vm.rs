//! Virtual machines are backed up only on Linux.

pub use crate::backup::disks::{DiskReport, FullRead};

use crate::backup::{Extras, Options, Summary};
use crate::client::Access;
use crate::error::Result;
use crate::progress::Progress;
use std::path::Path;
use std::sync::Arc;

/// Where disks come from. Windows has no such source.
#[derive(Clone, Debug)]
pub enum DiskSource {}

pub(crate) struct DiskBackup {
    pub summary: Summary,
    pub disks: Vec<DiskReport>,
    pub freeze_error: Option<String>,
}

impl DiskSource {
    /// A host name for the snapshots.
    pub fn host_name(&self) -> String {
        match *self {}
    }

    pub(crate) async fn back_up_with(
        &self,
        _: Extras<'_>,
        _: &Access,
        _: &Options,
        _: Option<&Path>,
        _: Arc<dyn Progress>,
    ) -> Result<DiskBackup> {
        match *self {}
    }
}
