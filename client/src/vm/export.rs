//! An NBD export whose bitmap the user maintains.
//!
//! The user may clear that bitmap after any run, even a failed one. So it belongs to the parent only if
//! the parent comes from the last run that began, which a local file records.
#![expect(clippy::disallowed_methods, reason = "the record is a file of the user's, outside any simulation")]

use super::drives::file_name;
use crate::backup::disks::Disk;
use crate::error::{Error, Result};
use crate::nbd::NbdUrl;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// An export to back up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportSource {
    pub(super) url: NbdUrl,
    bitmap: Option<(String, PathBuf)>,
}

impl ExportSource {
    /// Reads all allocated data of the export.
    pub fn new(url: NbdUrl) -> Self {
        ExportSource { url, bitmap: None }
    }

    /// Reads only what this bitmap marks. It must cover every write since the previous backup with this
    /// URL and name. Each backup is recorded in the directory `state`.
    #[must_use]
    pub fn with_bitmap(self, name: String, state: PathBuf) -> Self {
        ExportSource { bitmap: Some((name, state)), ..self }
    }

    /// Records the start of the run with this id, unless it is a dry run.
    pub(super) fn begin(&self, id: Option<u64>) -> Result<Disk> {
        let mut disk = Disk {
            name: file_name(&self.url.export),
            url: self.url.clone(),
            bitmaps: [].into(),
            next_bitmap: 0,
        };
        let Some((name, state)) = &self.bitmap else { return Ok(disk) };
        let path = state.join(blake3::hash(format!("{}\0{name}", self.url).as_bytes()).to_hex().as_str());
        let last = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        disk.bitmaps.extend(last.map(|last: u64| (last, Ok(name.clone()))));
        if let Some(id) = id {
            record(state, &path, id)
                .map_err(|error| Error::local(format!("write {}", path.display()), error))?;
            disk.next_bitmap = id;
        }
        Ok(disk)
    }
}

/// A torn write matches no snapshot, and so costs only a full read.
fn record(dir: &Path, path: &Path, id: u64) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut file = File::create(path)?;
    file.write_all(id.to_string().as_bytes())?;
    file.sync_all()
}
