//! Snapshots that are dated, rewritten, erased and repaired.

mod dates;
mod erase;
mod repair;
mod site;
