//! The paths and the rules of a backup, as far as they decide about mounts.

use crate::pattern::PatternList;

/// What a backup was asked to read.
#[derive(Clone, Default)]
pub struct Sources {
    /// Absolute paths.
    pub paths: Vec<Vec<u8>>,
    /// The path under which the only one is recorded.
    pub recorded_as: Option<Vec<u8>>,
    /// The exclude patterns.
    pub excludes: PatternList,
    /// The paths that may be read live.
    pub accepted: PatternList,
    /// Whether it stops at other file systems.
    pub one_file_system: bool,
    /// Whether it reads from file system snapshots.
    pub uses_snapshots: bool,
}
