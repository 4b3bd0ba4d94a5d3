//! The predicted effect of an outage, for `cluster what-if` and the web console.
//!
//! The prediction counts all packs, needed or not, but no snapshots in the trash or checkpoints, and
//! names at most 64 repositories and 64 snapshots. Rebuild times use the measured repair rate once the
//! current leader has repaired 16 MiB. Otherwise, and for restores, it assumes one link of `--line` (100
//! MiB/s). The assumed rebuild reads k shards for each one that it writes.

pub mod prediction;
pub mod text;
