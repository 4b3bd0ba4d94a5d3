//! File tree I/O: the [`Source`] that a backup reads, the [`Target`] that a restore writes, and
//! their implementations.

pub mod real_target;

pub mod target;

pub mod real_source;

pub mod stream_source;

pub mod source;

pub mod xattr;

#[doc(hidden)]
pub mod own;

#[doc(hidden)]
pub mod trusted_dir;

mod syscalls;

pub mod nowhere;

pub mod meta;

#[doc(hidden)]
pub use crate::aliases::pipeline::files::*;
pub use meta::{FileKind, FileTime, Fingerprint, Meta, Stat, Xattr};
pub use real_source::RealSource;
pub use real_target::{RealTarget, TargetOptions, WriteMode};
pub use source::{Listed, Listing, Opened, Source, SourceFile};
pub use stream_source::StreamSource;
pub use target::{ExistingEntry, ReadAt, RelPath, Target, TargetFile};

/// Whether all bytes are zero. Compares by blocks, which is fast at every optimization level.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4_096] = [0; 4_096];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}
