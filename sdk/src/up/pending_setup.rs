//! The part of a recovery that follows that of the cluster.
#![expect(missing_docs, reason = "the names say it")]

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// What `setup` applies once the cluster is recovered. It then brings back the jobs.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingSetup {
    /// The default repository.
    pub repository: String,
    pub linger_seconds: u32,
    /// The value of `--old-home`.
    pub old_home: Option<PathBuf>,
}
