//! File tree I/O: the [`Source`] that a backup reads, the [`Target`] that a restore writes, and
//! their implementations.

#[cfg_attr(windows, path = "../windows/target/mod.rs")]
pub mod real_target;

mod target_options;

pub(crate) mod shared;

pub mod target;

#[cfg_attr(windows, path = "../windows/source.rs")]
pub mod real_source;

pub mod stream_source;

pub mod source;

#[cfg(unix)]
pub mod xattr;

pub mod own;

pub mod trusted_dir;

pub mod accounts;

pub(crate) mod empty_stream;

pub mod mounts;

#[cfg_attr(windows, path = "../windows/syscalls.rs")]
pub mod syscalls;

pub mod nowhere;

pub mod meta;

pub use meta::{FileKind, FileTime, Fingerprint, Meta, Stat, Xattr};
pub use real_source::RealSource;
pub use real_target::{RealTarget, TargetOptions, WriteMode, XattrFilter};
pub use source::{Listed, Listing, Opened, Source, SourceFile};
pub(crate) use stream_source::StreamSource;
#[cfg(unix)]
pub(crate) use syscalls::as_path;
pub use target::{BadEntryName, ExistingEntry, MetaOutcome, ReadAt, RelPath, Target, TargetFile, WholeFile};

/// Whether all bytes are zero. Compares by blocks, which is fast at every optimization level.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4_096] = [0; 4_096];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}
