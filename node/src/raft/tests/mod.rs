//! Tests that span several Raft modules.

mod cluster;
mod replicas;
mod store;
mod tcp;
