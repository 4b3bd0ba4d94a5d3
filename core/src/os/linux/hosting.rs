//! What only a machine with nodes or virtual machines needs: local sockets, devices and supervision.

pub use std::os::unix::fs::symlink;
pub use tokio::net::{UnixListener as LocalListener, UnixStream as LocalStream};

use super::files::set_mode;
use super::machine::release;
use rustix::fs::{Advice, FlockOperation, OFlags, fadvise, fcntl_lock};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg, sockopt,
};
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Seek, SeekFrom};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, OpenOptionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::Command;
use tokio::io::Interest;

/// `syncfs` reports write errors since Linux 5.8, and the file system's own errors since 5.17.
const KERNEL_MIN: (u32, u32) = (5, 17);
/// ext2 to ext4, and XFS. Others, such as stacked and network file systems, may hide errors from
/// the layers below.
const TRUSTED: [u64; 2] = [0xef53, 0x5846_5342];

/// A path to a socket that fits the limit of 107 bytes. It is valid while `dir` is open.
fn short_path(dir: &File, name: &str) -> String {
    format!("/proc/self/fd/{}/{name}", dir.as_raw_fd())
}

/// Listens in `dir`, which only this user may then enter. Replaces the socket of an earlier run.
pub fn listen_in(dir: &Path, name: &str) -> io::Result<LocalListener> {
    fs::create_dir_all(dir)?;
    let open = File::open(dir)?;
    set_mode(&open, 0o700)?;
    let _ = fs::remove_file(dir.join(name));
    LocalListener::bind(short_path(&open, name))
}

/// Connects to a socket of [`listen_in`].
pub async fn connect_in(dir: &Path, name: &str) -> io::Result<LocalStream> {
    let open = File::open(dir)?;
    LocalStream::connect(short_path(&open, name)).await
}

/// Connects to another program's socket.
pub async fn connect_local(path: &Path) -> io::Result<LocalStream> {
    LocalStream::connect(path).await
}

/// Sets the size of the send buffer.
pub fn set_send_buffer(stream: &LocalStream, bytes: usize) -> io::Result<()> {
    Ok(sockopt::set_socket_send_buffer_size(stream, bytes)?)
}

/// Writes a few bytes to an empty socket, which does not block.
pub fn send_now(stream: &LocalStream, bytes: &[u8]) -> io::Result<()> {
    Ok(rustix::net::send(stream, bytes, SendFlags::NOSIGNAL).map(drop)?)
}

/// The same for an open file, or for the news that there is none.
pub fn send_file(stream: &LocalStream, file: Option<&File>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let file = file.map(File::as_fd);
    let mut control = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        control.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    Ok(sendmsg(stream, &[IoSlice::new(&[file.is_some().into()])], &mut control, SendFlags::NOSIGNAL)
        .map(drop)?)
}

/// Receives what [`send_file`] has sent.
pub async fn receive_file(stream: &LocalStream) -> io::Result<Option<File>> {
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut count = [0];
        recvmsg(stream, &mut [IoSliceMut::new(&mut count)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let file = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next().map(File::from),
            _ => None,
        });
        // The kernel drops a descriptor that this process may not have, or has no number for.
        if count == [u8::from(file.is_some())] {
            Ok(file)
        } else {
            Err(io::Error::other("the descriptor was dropped"))
        }
    };
    stream.async_io(Interest::READABLE, receive).await
}

/// Lets an IPv6 socket accept IPv4 too.
pub(crate) fn accept_both_families(socket: &tokio::net::TcpSocket) -> io::Result<()> {
    Ok(sockopt::set_ipv6_v6only(socket, false)?)
}

/// Takes a name that no other process on this machine can take until this one ends.
pub fn reserve_name(name: &str) -> io::Result<()> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?).map(std::mem::forget)
}

/// Lets children inherit a file, and so its lock.
pub fn pass_to_children(file: &File) -> io::Result<()> {
    Ok(rustix::io::fcntl_setfd(file, rustix::io::FdFlags::empty())?)
}

/// Has this process stop when its parent ends. Returns the parent's id.
pub fn end_with_parent() -> io::Result<u32> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    Ok(parent_id())
}

/// Replaces this process. It returns only if that fails.
pub fn exec(command: &mut Command) -> io::Error {
    command.exec()
}

/// Opens a directory for [`sync_device`], if that reports all write errors on its file system.
pub fn open_for_sync(dir: &Path) -> Option<File> {
    let release = release();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let kernel: (u32, u32) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    let file = File::open(dir).ok()?;
    let kind = rustix::fs::fstatfs(&file).ok()?.f_type as u64;
    (kernel >= KERNEL_MIN && TRUSTED.contains(&kind)).then_some(file)
}

/// Syncs a whole file system.
pub fn sync_device(dir: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(dir)?)
}

/// Drops a file's cached pages.
pub fn drop_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Opens a block device that nothing else uses, and returns its size too.
///
/// Linux refuses `O_EXCL` on a claimed device. QEMU claims none, but locks a few bytes.
pub fn open_device(path: &Path) -> io::Result<(File, u64)> {
    let mut file =
        File::options().read(true).write(true).custom_flags(OFlags::EXCL.bits() as i32).open(path)?;
    if !file.metadata()?.file_type().is_block_device() {
        return Err(io::Error::other("it is not a block device"));
    }
    // A read-only device opens for writing, but refuses even an empty write.
    if file.write_at(&[], 0).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        return Err(io::Error::other("it is read-only"));
    }
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
    // Somebody may have written through a partition, whose cache is separate.
    drop_cache(&file)?;
    file.seek(SeekFrom::End(0)).map(|size| (file, size))
}
