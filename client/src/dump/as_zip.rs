//! Writes a zip archive as a stream. Sizes and checksums follow each entry in a data descriptor,
//! and the central directory comes last.

use super::plan::Head;
use super::{Capabilities, Format};
use crate::files::FileTime;
use crate::format::Node;
use bytes::Bytes;
use farshore_core::units::civil;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};
use zip::write::{FullFileOptions, SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, System, ZipWriter};

/// File type bits of a Unix mode.
const REGULAR: u32 = 0o100_000;
const DIRECTORY: u32 = 0o040_000;
const SYMLINK: u32 = 0o120_000;
/// The DOS directory attribute, for readers that ignore Unix modes.
const DOS_DIRECTORY: u32 = 0x10;
/// Larger files use Zip64. The limit is below 4 GiB because incompressible data grows slightly.
const SHORT_BYTES_MAX: u64 = 0xF000_0000;

/// A zip encoder.
pub struct Zip {
    /// `None` once the central directory is written.
    writer: Option<ZipWriter<StreamWriter<OutputBuffer>>>,
    buffer: OutputBuffer,
}

impl Zip {
    /// Starts an empty archive.
    pub fn new() -> Self {
        let buffer = OutputBuffer::default();
        Zip { writer: Some(ZipWriter::new_stream(buffer.clone())), buffer }
    }

    fn writer(&mut self) -> io::Result<&mut ZipWriter<StreamWriter<OutputBuffer>>> {
        self.writer.as_mut().ok_or_else(|| io::Error::other("the archive has ended"))
    }
}

impl Format for Zip {
    fn capabilities(&self) -> Capabilities {
        Capabilities { links: false, specials: false }
    }

    fn is_cpu_heavy(&self) -> bool {
        true
    }

    fn begin(&mut self, head: &Head, output: &mut Vec<Bytes>) -> io::Result<()> {
        let mut name = head.path.as_bytes().to_vec();
        if matches!(head.entry.node, Node::Dir { .. }) {
            name.push(b'/');
        }
        let options = options(head)?;
        let writer = self.writer()?;
        match (&head.entry.node, str::from_utf8(&name)) {
            (Node::Dir { .. }, Ok(name)) => writer.add_directory(name, options)?,
            // The writer accepts only UTF-8 directory names. Write an empty file without the
            // directory type bits instead; readers recognize a directory by its trailing slash.
            (Node::Dir { .. }, Err(_)) => {
                let attributes = (head.entry.meta.mode & 0o7777) << 16 | DOS_DIRECTORY;
                writer.start_file_with_options(options.external_attributes(attributes).name(&name))?;
            }
            _ => writer.start_file_with_options(options.name(&name))?,
        }
        if let Node::Symlink { target } = &head.entry.node {
            writer.write_all(target)?;
        }
        self.buffer.empty_into(output);
        Ok(())
    }

    fn data(&mut self, bytes: Bytes, output: &mut Vec<Bytes>) -> io::Result<()> {
        self.writer()?.write_all(&bytes)?;
        self.buffer.empty_into(output);
        Ok(())
    }

    fn end(&mut self, _: &mut Vec<Bytes>) -> io::Result<()> {
        // The data descriptor is written with the next entry, or with the central directory.
        Ok(())
    }

    fn finish(&mut self, output: &mut Vec<Bytes>) -> io::Result<()> {
        if let Some(writer) = self.writer.take() {
            writer.finish()?;
        }
        self.buffer.empty_into(output);
        Ok(())
    }
}

fn options(head: &Head) -> io::Result<FullFileOptions<'static, 'static>> {
    let meta = &head.entry.meta;
    let mode = |kind: u32| (kind | (meta.mode & 0o7777)) << 16;
    let (attributes, method, size) = match &head.entry.node {
        Node::Dir { .. } => (mode(DIRECTORY) | DOS_DIRECTORY, CompressionMethod::Stored, 0),
        Node::Symlink { .. } => (mode(SYMLINK), CompressionMethod::Stored, 0),
        Node::File { size, .. } => (mode(REGULAR), CompressionMethod::Deflated, *size),
        _ => return Err(io::Error::other("zip cannot store this type of entry")),
    };
    let options = SimpleFileOptions::default()
        .system(System::Unix)
        .compression_method(method)
        .external_attributes(attributes)
        .large_file(size > SHORT_BYTES_MAX)
        .last_modified_time(dos_time(meta.mtime));
    // The extended timestamp is a signed 32-bit field. Other times get only the DOS timestamp.
    match u32::try_from(meta.mtime.secs).ok().filter(|secs| i32::try_from(*secs).is_ok()) {
        Some(secs) => Ok(options.with_extended_timestamp(Some(secs), None, None)?),
        None => Ok(options.into_full_options()),
    }
}

/// Converts to a DOS timestamp in UTC, with two-second resolution, clamped to the years 1980
/// to 2107.
fn dos_time(time: FileTime) -> DateTime {
    let (year, month, day) = civil(time.secs.div_euclid(86_400));
    let second = time.secs.rem_euclid(86_400);
    let date = match year {
        ..1980 => (1980, 1, 1, 0),
        2108.. => (2107, 12, 31, 86_398),
        _ => (year as u16, month as u8, day as u8, second),
    };
    let (year, month, day, second) = date;
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    DateTime::from_date_and_time(year, month, day, hour as u8, minute as u8, second as u8).unwrap_or_default()
}

/// A shared buffer that collects the zip writer's output.
#[derive(Clone, Default)]
struct OutputBuffer(Arc<Mutex<Vec<u8>>>);

impl OutputBuffer {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().expect("lock poisoned")
    }

    fn empty_into(&self, output: &mut Vec<Bytes>) {
        let bytes = std::mem::take(&mut *self.bytes());
        if !bytes.is_empty() {
            output.push(bytes.into());
        }
    }
}

impl Write for OutputBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
