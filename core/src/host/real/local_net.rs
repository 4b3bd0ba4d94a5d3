//! The network of nodes that share a process, and of the clients on their machine.

use super::TcpNet;
use crate::host::{ByteStream, Listener, Net};
use crate::limits::{HANDSHAKES_MAX, SOCKET_READ_BYTES};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

/// TCP, except that connections to its own listeners stay in memory.
pub struct LocalNet {
    sockets: PathBuf,
    /// The listen address of each node of this process, by the address that it advertises.
    advertised: BTreeMap<String, String>,
    listeners: Mutex<BTreeMap<String, mpsc::Sender<DuplexStream>>>,
}

impl LocalNet {
    /// The directory of the nodes' sockets, below that of their cluster.
    pub const SOCKETS_DIR: &str = "sockets";

    /// The network of the cluster in `dir`. `nodes` are the advertised and the listen addresses of
    /// those that run in this process.
    pub fn new(dir: &Path, nodes: impl IntoIterator<Item = (String, String)>) -> Self {
        let sockets = dir.join(Self::SOCKETS_DIR);
        let advertised = nodes.into_iter().collect();
        LocalNet { sockets, advertised, listeners: Mutex::default() }
    }
}

#[async_trait]
impl Net for LocalNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        let Some(listen) = self.advertised.get(addr) else { return TcpNet.dial(addr).await };
        let (ours, theirs) = tokio::io::duplex(SOCKET_READ_BYTES);
        let listeners = self.listeners.lock().expect("lock poisoned");
        let sent = listeners.get(listen).and_then(|listener| listener.try_send(theirs).ok());
        sent.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(ours))
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let tcp = TcpNet.listen(addr).await?;
        let (sender, memory) = mpsc::channel(HANDSHAKES_MAX);
        self.listeners.lock().expect("lock poisoned").insert(addr.into(), sender);
        Ok(Box::new(LocalListener { tcp, memory }))
    }

    fn socket_dir(&self) -> Option<&Path> {
        Some(&self.sockets)
    }
}

struct LocalListener {
    tcp: Box<dyn Listener>,
    memory: mpsc::Receiver<DuplexStream>,
}

#[async_trait]
impl Listener for LocalListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn ByteStream>, String)> {
        tokio::select! {
            biased;
            Some(stream) = self.memory.recv() => Ok((Box::new(stream), "this process".into())),
            accepted = self.tcp.accept() => accepted,
        }
    }

    fn local_addr(&self) -> String {
        self.tcp.local_addr()
    }
}
