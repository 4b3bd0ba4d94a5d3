//! The Network Block Device protocol: a client with block status, and a read-only server. It follows
//! <https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md>, without TLS.
//!
//! Backups need the block status extension, which the available Rust crates lack or offer under the GPL.

mod client;
mod server;
#[cfg(test)]
mod tests;
mod url;
mod wire;

pub use client::NbdClient;
pub(crate) use client::abort;
pub use server::{Export, serve};
pub use url::NbdUrl;
