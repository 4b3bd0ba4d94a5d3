//! File tree I/O: the [`Source`] that a backup reads, the [`Target`] that a restore writes, and
//! their implementations.

#[doc(hidden)]
#[cfg_attr(windows, path = "../windows/target/mod.rs")]
pub mod real_target;

mod target_options;

pub(crate) mod shared;

#[doc(hidden)]
pub mod target;

#[doc(hidden)]
#[cfg_attr(windows, path = "../windows/source.rs")]
pub mod real_source;

#[doc(hidden)]
pub mod stream_source;

#[doc(hidden)]
pub mod source;

#[doc(hidden)]
#[cfg(unix)]
pub mod xattr;

#[doc(hidden)]
pub mod own;

#[doc(hidden)]
pub mod trusted_dir;

pub(crate) mod accounts;

pub(crate) mod empty_stream;

pub(crate) mod mounts;

#[cfg_attr(windows, path = "../windows/syscalls.rs")]
pub(crate) mod syscalls;

#[doc(hidden)]
pub mod nowhere;

#[doc(hidden)]
pub mod meta;

#[doc(hidden)]
pub use crate::aliases::pipeline::files::*;
#[doc(inline)]
pub use meta::{FileKind, FileTime, Fingerprint, Meta, Stat, Xattr};
#[doc(inline)]
pub use real_source::RealSource;
#[doc(inline)]
pub use real_target::{RealTarget, TargetOptions, WriteMode, XattrFilter};
#[doc(inline)]
pub use source::{Listed, Listing, Opened, Source, SourceFile};
#[doc(hidden)]
pub use stream_source::StreamSource;
#[cfg(unix)]
pub(crate) use syscalls::as_path;
#[doc(inline)]
pub use target::{BadEntryName, ExistingEntry, MetaOutcome, ReadAt, RelPath, Target, TargetFile, WholeFile};

/// Whether all bytes are zero. Compares by blocks, which is fast at every optimization level.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4_096] = [0; 4_096];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}
