//! The leader calls a new node back before it admits it. A node that nobody can reach would widen the
//! erasure code without taking its shards.

use crate::maintain::context::NodeContext;
use farshore_core::host::task;
use farshore_core::id::NodeId;
use farshore_core::limits::{CALL_BACK_REPORTED_MS, CALL_BACK_WAIT_MS, CONNECT_MS, NODES_MAX};
use farshore_core::topology::{Name, NodeRecord};
use farshore_proto::tls::Expect;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, timeout};

type Attempt = Shared<BoxFuture<'static, Result<(), String>>>;

/// The calls in progress, and the nodes that could not be called. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct CallBacks(Arc<Mutex<BTreeMap<NodeId, Caller>>>);

struct Caller {
    node: NodeRecord,
    heard: Instant,
    /// On a slow link it outlasts the heartbeat that began it.
    attempt: Option<Attempt>,
    failure: Option<String>,
}

impl CallBacks {
    /// Completes a handshake with the node at its advertised address, or says why not.
    pub(crate) async fn check(&self, ctx: &NodeContext, node: &NodeRecord) -> Result<(), String> {
        let attempt =
            self.update(node, |caller| caller.attempt.get_or_insert_with(|| begin(ctx, node)).clone());
        let attempt = attempt.ok_or("too many nodes are waiting to be admitted")?;
        let result = timeout(Duration::from_millis(CALL_BACK_WAIT_MS), attempt).await;
        let result = result.map_err(|_| format!("the leader is still calling {}", node.addr))?;
        self.update(node, |caller| (caller.attempt, caller.failure) = (None, result.clone().err()));
        result
    }

    /// Records whether a member's heartbeat came while calls to it fail.
    pub(crate) fn note_member(&self, node: &NodeRecord, failure: Option<String>) {
        match failure {
            Some(_) => drop(self.update(node, |caller| caller.failure = failure)),
            None => drop(self.callers().remove(&node.id)),
        }
    }

    /// The nodes that send heartbeats but cannot be called, with the reason.
    pub(crate) fn failures(&self) -> Vec<(Name, String)> {
        let failure = |caller: &Caller| Some((caller.node.name.clone(), caller.failure.clone()?));
        self.callers().values().filter_map(failure).collect()
    }

    fn update<T>(&self, node: &NodeRecord, change: impl FnOnce(&mut Caller) -> T) -> Option<T> {
        let mut callers = self.callers();
        let (attempt, failure) = match callers.remove(&node.id) {
            Some(known) if known.node.addr == node.addr => (known.attempt, known.failure),
            _ if callers.len() >= NODES_MAX => return None,
            _ => (None, None),
        };
        let caller = Caller { node: node.clone(), heard: Instant::now(), attempt, failure };
        Some(change(callers.entry(node.id).or_insert(caller)))
    }

    fn callers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Caller>> {
        let mut callers = self.0.lock().expect("lock poisoned");
        callers.retain(|_, caller| caller.heard.elapsed() < Duration::from_millis(CALL_BACK_REPORTED_MS));
        callers
    }
}

fn begin(ctx: &NodeContext, node: &NodeRecord) -> Attempt {
    let net = ctx.host.net.clone();
    let tls = ctx.peers.tls().clone();
    let id = node.id;
    let addr = node.addr.clone();
    let call = task::spawn(async move {
        let handshake = async {
            let stream = net.dial(&addr).await.map_err(|e| e.to_string())?;
            tls.connect(stream, Expect::Node(id)).await.map(drop).map_err(|e| e.to_string())
        };
        let result = timeout(Duration::from_millis(CONNECT_MS), handshake).await;
        result.unwrap_or(Err("no answer".into())).map_err(|why| uncallable(&addr, &why))
    });
    call.map(|joined| joined.unwrap_or_else(|e| Err(e.to_string()))).boxed().shared()
}

pub(crate) fn uncallable(addr: &str, why: &str) -> String {
    format!("the leader cannot call it at {addr}: {why}")
}
