//! The files to which QEMU copies the blocks that a guest overwrites. If a copy fails, so does the
//! guest's write. Space is therefore reserved ahead of each file, and the backup ends while some is left.
#![expect(clippy::disallowed_methods, reason = "QEMU's files are outside any simulation")]

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::time::Duration;
use tokio::sync::oneshot;

/// What a guest can still overwrite on each disk once space is short.
const HEADROOM_BYTES: u64 = 512 << 20;
/// What stays free besides, since the guest's sparse image may be on the same file system.
const MARGIN_BYTES: u64 = 256 << 20;
const POLL: Duration = Duration::from_millis(10);

/// The overlay of one disk.
pub(super) struct Scratch {
    file: File,
    /// Its length once the whole disk is overwritten.
    len_max: u64,
    /// The file system has allocated it up to here.
    reserved: u64,
}

impl Scratch {
    pub fn new(file: File, disk_bytes: u64) -> Self {
        // qcow2's tables take 10 bytes for each cluster of 64 KiB.
        Scratch { file, len_max: disk_bytes + disk_bytes / 4_096 + (1 << 20), reserved: 0 }
    }
}

/// Extends the reservation of each file. They are all on one file system.
pub(super) fn reserve(files: &mut [Scratch]) -> io::Result<()> {
    let mut kept_free = MARGIN_BYTES.min(files.iter().map(|file| file.len_max).sum());
    for Scratch { file, len_max, reserved } in files {
        let len = file.metadata()?.len();
        let start = len.max(*reserved);
        let end = (len + HEADROOM_BYTES).min(*len_max);
        let more = end.saturating_sub(start);
        let space = fstatvfs(&*file)?;
        if space.f_bavail.saturating_mul(space.f_frsize) < more + kept_free {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match (more > 0).then(|| fallocate(&*file, FallocateFlags::KEEP_SIZE, start, more)) {
            None | Some(Ok(())) => *reserved = start + more,
            // Then the space can only be counted.
            Some(Err(Errno::OPNOTSUPP | Errno::INTR)) => kept_free += more,
            Some(Err(error)) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Keeps reserving until the receiver is dropped, on a thread that a busy backup cannot delay. Then, or
/// once that fails, it drops `alarm`.
pub(super) fn monitor(mut files: Vec<Scratch>, alarm: impl Send + 'static) -> oneshot::Receiver<io::Error> {
    let (failed, failure) = oneshot::channel();
    std::thread::spawn(move || {
        let _alarm = alarm;
        while !failed.is_closed() {
            if let Err(error) = reserve(&mut files) {
                return drop(failed.send(error));
            }
            std::thread::sleep(POLL);
        }
    });
    failure
}
