//! Buckets as stores, sources and targets.

mod clouds;
mod costs;
mod nodes;
mod servers;
mod stores;
