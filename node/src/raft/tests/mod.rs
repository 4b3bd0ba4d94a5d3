//! Tests that span several Raft modules.

mod cluster;
mod store;
