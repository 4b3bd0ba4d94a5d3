//! An address book of nodes, with one shared channel per node. It knows nothing of node states or
//! regions; the code that reads the topology keeps it up to date.

use crate::channel::Channel;
use crate::channel::connect;
use crate::last_heard::LastHeard;
use crate::tls::{Expect, Tls};
use farshore_core::host::Net;
use farshore_core::id::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::Instant;

/// Address book and channels. Shared behind an `Arc`.
pub struct Peers {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    book: Mutex<BTreeMap<NodeId, Entry>>,
}

struct Entry {
    addr: String,
    channel: Option<Channel>,
    net: Arc<LastHeard>,
}

impl Peers {
    /// Creates an empty address book.
    pub fn new(net: Arc<dyn Net>, tls: Arc<Tls>) -> Self {
        Peers { net, tls, book: Mutex::default() }
    }

    /// Sets a node's address. A new address drops the old channel, but calls in flight continue.
    pub fn set(&self, node: NodeId, addr: &str) {
        let mut book = self.book();
        if book.get(&node).is_none_or(|entry| entry.addr != addr) {
            book.insert(
                node,
                Entry { addr: addr.into(), channel: None, net: LastHeard::new(self.net.clone()) },
            );
        }
    }

    /// Forgets a node.
    #[cfg(test)]
    pub(crate) fn forget(&self, node: NodeId) {
        self.book().remove(&node);
    }

    /// The channel to a node, created on first use. `None` if its address is unknown.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        let mut book = self.book();
        let entry = book.get_mut(&node)?;
        let fresh = || connect(entry.net.clone(), self.tls.clone(), entry.addr.clone(), Expect::Node(node));
        Some(entry.channel.get_or_insert_with(fresh).clone())
    }

    /// When the last byte arrived on the channel to a node. `None` if its address is unknown.
    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.book().get(&node).map(|entry| entry.net.at())
    }

    /// Where a node listens, if known.
    pub fn addr(&self, node: NodeId) -> Option<String> {
        self.book().get(&node).map(|entry| entry.addr.clone())
    }

    /// Every node in the book, ascending.
    pub fn known(&self) -> Vec<NodeId> {
        self.book().keys().copied().collect()
    }

    /// See [`Net::socket_dir`].
    pub(crate) fn socket_dir(&self) -> Option<&std::path::Path> {
        self.net.socket_dir()
    }

    /// Our own TLS identity.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.tls
    }

    fn book(&self) -> MutexGuard<'_, BTreeMap<NodeId, Entry>> {
        self.book.lock().expect("lock poisoned")
    }
}
