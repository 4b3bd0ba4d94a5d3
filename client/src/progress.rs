//! Progress events of long-running operations. Events are plain data; the caller formats them and
//! computes rates.

/// How a file compares with the parent snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// The parent snapshot has no such path.
    New,
    /// The contents differ from the parent's.
    Changed,
    /// The contents equal the parent's.
    Unmodified,
}

/// A progress event. All counts are increments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event<'a> {
    /// The scan found a file. The sum of these events is the total to back up.
    Found {
        /// Length in bytes.
        bytes: u64,
    },
    /// The scan is over, so totals are final.
    ScanDone,
    /// A file is now being read.
    Reading {
        /// Absolute path.
        path: &'a [u8],
    },
    /// Bytes of a file were read, reused or written.
    Bytes {
        /// The number of bytes.
        bytes: u64,
    },
    /// A file was backed up.
    FileDone {
        /// Absolute path.
        path: &'a [u8],
        /// Length in bytes.
        bytes: u64,
        /// How it compares with the parent snapshot.
        change: Change,
    },
    /// An entry was restored.
    Restored {
        /// Path below the target.
        path: &'a [u8],
        /// Length in bytes; 0 if it is not a file.
        bytes: u64,
    },
    /// An existing entry in the target was kept.
    Kept {
        /// Path below the target.
        path: &'a [u8],
        /// Length in bytes; 0 if it is not a file.
        bytes: u64,
    },
    /// An existing entry in the target differs from the snapshot, and is about to be overwritten.
    Replaced {
        /// Path below the target.
        path: &'a [u8],
    },
    /// An entry that is not in the snapshot was deleted from the target, or a rewrite left one out.
    Removed {
        /// Path below the target.
        path: &'a [u8],
    },
    /// A path could not be read, or only inconsistently.
    Problem {
        /// Absolute path.
        path: &'a [u8],
        /// The reason, in one line.
        why: &'a str,
    },
    /// A file was deleted between the scan and the read. This is not a problem.
    Gone {
        /// Absolute path.
        path: &'a [u8],
    },
    /// A pack is durable in the cluster.
    Stored {
        /// The pack's size before erasure coding.
        bytes: u64,
        /// Bytes uploaded, including parity.
        sent: u64,
        /// Not all of its shards could be placed as the policy requires.
        degraded: bool,
    },
    /// An informational message.
    Notice {
        /// The message, in one line.
        text: &'a str,
    },
    /// A part of a pack has reached the stores. Its [`Event::Stored`] follows, and counts them again.
    Uploading {
        /// Bytes before erasure coding.
        bytes: u64,
        /// Bytes uploaded, including parity.
        sent: u64,
    },
    /// The stores cannot supply a path that is being restored. It gets an [`Event::Problem`] too.
    Unavailable {
        /// Path below the target.
        path: &'a [u8],
    },
}

/// Receives progress events. The operation calls it inline, so it must not block.
pub trait Progress: Send + Sync {
    /// Handles one event.
    fn event(&self, event: Event<'_>);
}

/// A [`Progress`] that discards all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silent;

impl Progress for Silent {
    fn event(&self, _: Event<'_>) {}
}
