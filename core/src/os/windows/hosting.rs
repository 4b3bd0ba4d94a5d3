//! Windows hosts no nodes and no virtual machines. Shared code names these calls, and each refuses.

// No value of these is ever made.
pub use tokio::net::{TcpListener as LocalListener, TcpStream as LocalStream};

use std::fs::File;
use std::io;
use std::path::Path;

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this is not available on Windows")
}

pub fn symlink(_: impl AsRef<Path>, _: impl AsRef<Path>) -> io::Result<()> {
    Err(unsupported())
}

pub fn listen_in(_: &Path, _: &str) -> io::Result<LocalListener> {
    Err(unsupported())
}

pub async fn connect_in(_: &Path, _: &str) -> io::Result<LocalStream> {
    Err(unsupported())
}

pub async fn connect_local(_: &Path) -> io::Result<LocalStream> {
    Err(unsupported())
}

pub fn set_send_buffer(_: &LocalStream, _: usize) -> io::Result<()> {
    Err(unsupported())
}

pub fn send_now(_: &LocalStream, _: &[u8]) -> io::Result<()> {
    Err(unsupported())
}

pub fn send_file(_: &LocalStream, _: Option<&File>) -> io::Result<()> {
    Err(unsupported())
}

pub async fn receive_file(_: &LocalStream) -> io::Result<Option<File>> {
    Err(unsupported())
}

pub(crate) fn accept_both_families(_: &tokio::net::TcpSocket) -> io::Result<()> {
    Err(unsupported())
}

pub fn reserve_name(_: &str) -> io::Result<()> {
    Err(unsupported())
}

pub fn pass_to_children(_: &File) -> io::Result<()> {
    Err(unsupported())
}

pub fn end_with_parent() -> io::Result<u32> {
    Err(unsupported())
}

pub fn sync_device(_: &File) -> io::Result<()> {
    Err(unsupported())
}

pub fn drop_cache(_: &File) -> io::Result<()> {
    Err(unsupported())
}

pub fn open_device(_: &Path) -> io::Result<(File, u64)> {
    Err(unsupported())
}

pub fn exec(_: &mut std::process::Command) -> io::Error {
    unsupported()
}

pub fn open_for_sync(_: &Path) -> Option<File> {
    None
}
