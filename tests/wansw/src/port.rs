//! A port of the switch: a packet socket on one interface. See packet(7).
#![expect(unsafe_code, reason = "the standard library has no packet sockets")]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::time::Duration;

/// Each frame keeps its virtio-net header, so that offloaded checksums and segmentation pass
/// through.
pub const VNET_HEADER_BYTES: usize = 10;
const SOCKET_BUFFER_BYTES: i32 = 32 << 20;

/// An interface and the region behind it.
pub struct Port {
    socket: File,
    /// The region's name, as used in commands.
    pub region: String,
}

impl Port {
    /// Opens a packet socket on the interface. Needs `CAP_NET_RAW`.
    pub fn open(interface: &str, region: &str) -> io::Result<Self> {
        let kind = libc::SOCK_RAW | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
        // SAFETY: the call takes no pointer, and nothing else owns the new descriptor.
        let socket = unsafe { File::from_raw_fd(check(libc::socket(libc::AF_PACKET, kind, 0))?) };
        let port = Port { socket, region: region.into() };
        port.set(libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
        port.set(libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, 1)?;
        port.set(libc::SOL_SOCKET, libc::SO_SNDBUF, SOCKET_BUFFER_BYTES)?;
        // Only real root may exceed the system's limit.
        port.set(libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, SOCKET_BUFFER_BYTES)
            .or_else(|_| port.set(libc::SOL_SOCKET, libc::SO_RCVBUF, SOCKET_BUFFER_BYTES))?;
        port.bind(&CString::new(interface)?)?;
        Ok(port)
    }

    fn set(&self, level: i32, option: i32, value: i32) -> io::Result<()> {
        // SAFETY: the pointer is to four bytes that outlive the call.
        check(unsafe {
            libc::setsockopt(self.socket.as_raw_fd(), level, option, (&raw const value).cast(), 4)
        })
        .map(drop)
    }

    fn bind(&self, interface: &CString) -> io::Result<()> {
        // SAFETY: the name is terminated, zeros are a `sockaddr_ll`, and its length is passed
        // along.
        unsafe {
            let index = libc::if_nametoindex(interface.as_ptr());
            if index == 0 {
                return Err(io::Error::last_os_error());
            }
            let address = libc::sockaddr_ll {
                sll_family: libc::AF_PACKET as u16,
                sll_protocol: (libc::ETH_P_ALL as u16).to_be(),
                sll_ifindex: index as i32,
                ..std::mem::zeroed()
            };
            check(libc::bind(
                self.socket.as_raw_fd(),
                (&raw const address).cast(),
                size_of_val(&address) as u32,
            ))
            .map(drop)
        }
    }

    /// The next frame, if one is waiting.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let len = (&self.socket).read(buffer).ok()?;
        buffer.get(..len)
    }

    /// Sends a frame. If the interface rejects it, it is dropped, as on any network.
    pub fn send(&self, frame: &[u8]) {
        let _ = (&self.socket).write(frame);
    }
}

/// Waits until a port is readable or the timeout expires. Returns the indexes of the readable
/// ports.
pub fn wait(ports: &[Port], timeout: Duration) -> Vec<usize> {
    let watch = |port: &Port| libc::pollfd { fd: port.socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let mut watched: Vec<libc::pollfd> = ports.iter().map(watch).collect();
    let timeout = libc::timespec { tv_sec: timeout.as_secs() as _, tv_nsec: timeout.subsec_nanos() as _ };
    // SAFETY: the array is passed with its length, and both it and the timeout outlive the call.
    unsafe { libc::ppoll(watched.as_mut_ptr(), watched.len() as _, &timeout, std::ptr::null()) };
    (0..ports.len()).filter(|at| watched[*at].revents != 0).collect()
}

/// Destination and source MAC address of a frame.
pub fn addresses(frame: &[u8]) -> Option<([u8; 6], [u8; 6])> {
    let (destination, rest) = frame.get(VNET_HEADER_BYTES..)?.split_first_chunk()?;
    Some((*destination, *rest.first_chunk()?))
}

fn check(code: i32) -> io::Result<i32> {
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(code) }
}
