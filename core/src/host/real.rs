//! The production clock, entropy, network and compute pool. No other module of this crate calls the
//! operating system.
#![expect(clippy::disallowed_methods, reason = "this file implements the host interfaces")]

mod local_net;
mod processors;

pub use local_net::LocalNet;
pub use processors::Processors;

use super::{ByteStream, Entropy, Kv, KvError, KvFactory, KvRole, Listener, Net, WallClock};
use super::{Disk, DiskFile, Space};
use crate::limits::{LINK_DEAD_MS, NODES_MAX, SOCKET_READ_BYTES};
use crate::os;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The system clock.
pub struct SystemClock;
impl WallClock for SystemClock {
    fn now_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
    }
}

/// The operating system's random numbers.
pub struct OsEntropy;
impl Entropy for OsEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the operating system always has randomness once it is up");
    }
}

/// TCP.
pub struct TcpNet;

#[async_trait]
impl Net for TcpNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        configure(first_to_answer(addresses(addr, resolve(addr.into())).await?).await?)
    }
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let listener = match addr.strip_prefix("[::]:").and_then(|port| port.parse().ok()) {
            Some(port) => bind_both_families(port).await?,
            None => TcpListener::bind(addr).await?,
        };
        let local = listener.local_addr()?.to_string();
        Ok(Box::new(TcpAccept { listener, local }))
    }
}

/// Listens on IPv6 and IPv4, whatever the system's default, or on IPv4 alone if there is no IPv6.
async fn bind_both_families(port: u16) -> io::Result<TcpListener> {
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await;
    };
    os::accept_both_families(&socket)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(LISTEN_BACKLOG)
}

const LISTEN_BACKLOG: u32 = 1_024;
/// Delay before the next address of a host is tried in parallel.
const DIAL_STEP: Duration = Duration::from_millis(250);
/// How long to wait for DNS before falling back to cached addresses.
const NAME_WAIT: Duration = Duration::from_secs(1);
/// The last DNS result for each name.
static NAMES: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

async fn resolve(name: String) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(name).await?.collect())
}

/// Resolves a name. With the first name server down, resolution outlasts the connect timeout. It
/// therefore continues in the background and fills the cache for the next attempt.
async fn addresses(
    name: &str,
    answer: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let names = || NAMES.lock().expect("lock poisoned");
    let known = names().get(name).cloned();
    let name = name.to_owned();
    let asked = tokio::spawn(async move {
        let found = answer.await?;
        let mut names = names();
        // Bound the cache, because node addresses change over time.
        if names.len() >= NODES_MAX {
            names.clear();
        }
        names.insert(name, found.clone());
        Ok::<_, io::Error>(found)
    });
    let Some(known) = known else { return asked.await? };
    match tokio::time::timeout(NAME_WAIT, asked).await {
        Ok(Ok(Ok(found))) => Ok(found),
        _ => Ok(known),
    }
}

/// Connects to the first address that answers, with staggered parallel attempts (RFC 8305). Some
/// addresses may drop packets, such as unrouted IPv6.
async fn first_to_answer(addrs: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut addrs = addrs.into_iter();
    let mut tries = FuturesUnordered::new();
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    loop {
        let next = addrs.next();
        let more = next.is_some();
        tries.extend(next.map(TcpStream::connect));
        tokio::select! {
            biased;
            Some(tried) = tries.next() => match tried {
                Ok(stream) => return Ok(stream),
                Err(error) => failed = error,
            },
            () = tokio::time::sleep(DIAL_STEP), if more => {}
            else => return Err(failed),
        }
    }
}

struct TcpAccept {
    listener: TcpListener,
    local: String,
}

#[async_trait]
impl Listener for TcpAccept {
    async fn accept(&mut self) -> io::Result<(Box<dyn ByteStream>, String)> {
        let (stream, peer) = self.listener.accept().await?;
        Ok((configure(stream)?, SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string()))
    }
    fn local_addr(&self) -> String {
        self.local.clone()
    }
}

/// Sets the socket options and adds a read buffer.
fn configure(stream: TcpStream) -> io::Result<Box<dyn ByteStream>> {
    stream.set_nodelay(true)?;
    // Only the kernel sees acknowledgements, so only it can tell a dead link from a slow one.
    os::set_ack_timeout(&stream, LINK_DEAD_MS as u32)?;
    Ok(Box::new(BufReader::with_capacity(SOCKET_READ_BYTES, stream)))
}

/// Reads `len` bytes at `offset`, or fewer at the end of the file. Blocks the thread.
pub fn read_at(file: &std::fs::File, offset: u64, len: usize) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(len);
    while bytes.len() < len {
        let at = offset + bytes.len() as u64;
        match os::read_more_at(file, &mut bytes, at) {
            Ok(0) => break,
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    bytes.truncate(len);
    Ok(bytes.into())
}

/// The disk and stores of a process without local state, such as a client. Every call fails.
pub struct NoStorage;

fn none<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this process has no disk of its own"))
}

#[async_trait]
impl Disk for NoStorage {
    async fn create(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        none()
    }
    async fn read(&self, _: &str, _: u64, _: usize) -> io::Result<Bytes> {
        none()
    }
    async fn len(&self, _: &str) -> io::Result<Option<u64>> {
        none()
    }
    async fn write_slot(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        none()
    }
    async fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        none()
    }
    async fn remove(&self, _: &str) -> io::Result<()> {
        none()
    }
    async fn sync_dir(&self, _: &str) -> io::Result<()> {
        none()
    }
    async fn list(&self, _: &str) -> io::Result<Vec<String>> {
        none()
    }
    async fn space(&self) -> io::Result<Space> {
        none()
    }
}

#[async_trait]
impl KvFactory for NoStorage {
    async fn open(&self, _: KvRole) -> Result<Arc<dyn Kv>, KvError> {
        Err(KvError::Unsupported("be opened: this process keeps no state"))
    }
    async fn discard(&self, _: KvRole) -> Result<(), KvError> {
        Err(KvError::Unsupported("be discarded: this process keeps no state"))
    }
    async fn put_away(&self) -> Result<(), KvError> {
        Err(KvError::Unsupported("be put away: this process keeps no state"))
    }
}

/// The host of a client, which has no storage.
pub fn client_host() -> super::Host {
    super::Host {
        disk: Arc::new(NoStorage),
        kv: Arc::new(NoStorage),
        net: Arc::new(TcpNet),
        clock: Arc::new(SystemClock),
        entropy: Arc::new(OsEntropy),
        compute: Arc::new(Processors::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::CONNECT_MS;
    use tokio::time::timeout;

    #[tokio::test]
    async fn the_ipv6_wildcard_also_accepts_ipv4() {
        let mut listener = TcpNet.listen("[::]:0").await.unwrap();
        let port = listener.local_addr().parse::<SocketAddr>().unwrap().port();
        let _dialled = TcpNet.dial(&format!("127.0.0.1:{port}")).await.unwrap();
        assert!(listener.accept().await.unwrap().1.starts_with("127.0.0.1:"));
    }

    /// An unrouted IPv6 address must not stop IPv4 from being tried.
    #[tokio::test]
    async fn a_silent_address_holds_up_no_other() {
        let deaf = tokio::net::TcpSocket::new_v4().unwrap();
        deaf.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        // One connection fills the backlog, so further packets are dropped.
        let deaf = deaf.listen(0).unwrap();
        let silent = deaf.local_addr().unwrap();
        let _first = TcpStream::connect(silent).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let earlier = tokio::spawn(TcpStream::connect(silent));
        tokio::task::yield_now().await;
        let dialled = first_to_answer(vec![silent, "127.0.0.1:1".parse().unwrap(), open]);
        let stream = dialled.await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open);
        assert!(!earlier.is_finished(), "the kernel has not yet given up on the silent address");
    }

    /// Connecting by name must eventually succeed while the first name server is down.
    #[tokio::test(start_paused = true)]
    async fn an_answer_that_comes_too_late_serves_the_next_connection() {
        let late = || async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], 1))])
        };
        let dial = || timeout(Duration::from_millis(CONNECT_MS), addresses("late:1", late()));
        assert!(dial().await.is_err() && dial().await.is_err());
        assert_eq!(dial().await.unwrap().unwrap().len(), 1);
    }
}
