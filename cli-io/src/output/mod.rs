//! Shared output: JSON, tables, progress, and the formats of entries, snapshots and times.

pub mod departure;
pub mod entry;
pub mod json;
pub mod progress;
pub mod snapshot;
pub mod stderr;
pub mod stdout;
pub mod table;
pub mod terminal;
pub mod text;
pub mod watch;
pub mod zone;
