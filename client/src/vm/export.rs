//! An NBD export whose bitmap the user maintains.
//!
//! The user may clear that bitmap after any run, even a failed one. So it belongs to the parent only if
//! the parent comes from the last run that began, which a local file records.
//!
//! QEMU also exports the bitmap of a backing file, which misses every write to the overlay. NBD does not
//! say whose bitmap it is, so the server must be seen to have only one image open.
#![expect(clippy::disallowed_methods, reason = "the record is a file of the user's, outside any simulation")]

use super::drives::file_name;
use crate::backup::disks::{Disk, FullRead};
use crate::error::{Error, Result};
use crate::image::format::{HEAD_BYTES, container_of};
use crate::nbd::{self, NbdUrl};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::net::UnixStream;

/// An export to back up.
#[derive(Clone, Debug)]
pub struct ExportSource {
    pub(super) url: NbdUrl,
    bitmap: Option<(String, PathBuf)>,
    is_trusted: bool,
}

impl ExportSource {
    /// Reads all allocated data of the export.
    pub fn new(url: NbdUrl) -> Self {
        ExportSource { url, bitmap: None, is_trusted: false }
    }

    /// Reads only what this bitmap marks. It must cover every write since the previous backup with this
    /// URL and name. Each backup is recorded in the directory `state`.
    ///
    /// The bitmap is used only if the server runs on this machine and has one image open, without a backing
    /// image; see [`Self::trust_bitmap`].
    #[must_use]
    pub fn with_bitmap(self, name: String, state: PathBuf) -> Self {
        ExportSource { bitmap: Some((name, state)), ..self }
    }

    /// Sets whether the bitmap is used even if it may belong to a backing file.
    #[must_use]
    pub fn trust_bitmap(self, is_trusted: bool) -> Self {
        ExportSource { is_trusted, ..self }
    }

    /// Records the start of the run with this id, unless it is a dry run.
    pub(super) async fn begin(&self, id: Option<u64>) -> Result<Disk> {
        let mut disk = Disk {
            name: file_name(&self.url.export),
            url: self.url.clone(),
            bitmaps: [].into(),
            next_bitmap: 0,
        };
        let Some((name, state)) = &self.bitmap else { return Ok(disk) };
        let path = state.join(blake3::hash(format!("{}\0{name}", self.url).as_bytes()).to_hex().as_str());
        // A run in doubt records no image, so the next one reads everything too.
        let image = if self.is_trusted { Some(0) } else { only_image(&self.url).await };
        let last = fs::read_to_string(&path).unwrap_or_default();
        let mut last = last.split(' ').map_while(|number| number.parse::<u64>().ok());
        let last_id = last.next();
        let last_image = last.next();
        let bitmap = match image {
            None => Err(FullRead::UnknownOwner),
            _ if image != last_image => Err(FullRead::NoBitmap),
            _ => Ok(name.clone()),
        };
        disk.bitmaps.extend(last_id.map(|id| (id, bitmap)));
        if let Some(id) = id {
            record(state, &path, &image.map_or(id.to_string(), |image| format!("{id} {image}")))
                .map_err(|error| Error::local(format!("write {}", path.display()), error))?;
            disk.next_bitmap = id;
        }
        Ok(disk)
    }
}

/// The inode number of the server's image, if it can be seen to have only one. A raw file has neither a
/// bitmap nor a backing file, and does not count.
async fn only_image(url: &NbdUrl) -> Option<u64> {
    let probe = UnixStream::connect(url.socket()?).await.ok()?;
    let server = probe.peer_cred();
    // Once it answers, it has opened its images.
    nbd::abort(probe).await;
    let mut images = open_images(server.ok()?.pid()?).ok()?;
    images.pop_first().filter(|_| images.is_empty()).map(|(_, inode)| inode)
}

/// The device and inode numbers of the images that a process has open.
fn open_images(pid: i32) -> io::Result<BTreeSet<(u64, u64)>> {
    let mut images = BTreeSet::new();
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        let path = entry?.path();
        let mut head = Vec::new();
        let file = match path.metadata() {
            // The server has just closed the probe.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        if (file.is_file() && file.len() > 0) || file.file_type().is_block_device() {
            File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
            images.extend(container_of(&head).map(|_| (file.dev(), file.ino())));
        }
    }
    Ok(images)
}

/// A torn write matches no snapshot, and so costs only a full read.
fn record(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
