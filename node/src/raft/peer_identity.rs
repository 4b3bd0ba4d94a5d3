//! Fencing between replicas: the identity header on every call, and the checks made on it.
//!
//! A certificate says which node is calling. It does not show whether that node still has its data,
//! or whether both nodes belong to the same bootstrap of the cluster. So each call carries three
//! numbers:
//!
//! - the bootstrap id (`formation`), shared by all nodes that were bootstrapped or admitted
//!   together;
//! - the sender's incarnation, a random number generated with its data directory;
//! - the receiver's incarnation, as the sender knows it.
//!
//! A node whose directory was wiped has a different incarnation than the catalogue records. Its
//! calls are rejected, and it stops on the first call it receives. Nodes from separate bootstraps
//! reject each other.

use crate::catalogue::{CatalogueError, View};
use crate::identity::Claim;
use farshore_core::host::Disk;
use farshore_core::id::{ClusterId, NodeId, sum_parts};
use farshore_core::topology::NodeState;
use farshore_proto::status::ApiError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::Request;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Name of the header. Its value is the bootstrap id and the two incarnations, each as 16
/// hexadecimal digits.
const HEADER: &str = "farshore-passport";

/// The error of a node whose data directory was wiped.
const WIPED: &str = "the cluster knows this node with another data directory. Check that the disk \
                     is mounted. If the disk is lost, join as a new node with a new key \
                     (docs/cluster/outages.md)";

/// The message with which a retired node stops.
pub(crate) const RETIRED: &str =
    "the cluster has retired this node; keep its data directory until `farshore check` passes";

/// The kind of a call, which decides how the bootstrap id is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// From a leader or candidate. A node without a bootstrap id adopts that of its first such
    /// caller.
    Lead,
    /// A request to the leader. A joining node may send it without a bootstrap id.
    Ask,
}

/// This node's incarnation and bootstrap id, the incarnations of its peers, and whether it was
/// fenced off. Clones share the state.
#[derive(Clone)]
pub(crate) struct PeerIdentity(Arc<Inner>);

struct Inner {
    claim: Mutex<Claim>,
    disk: Arc<dyn Disk>,
    /// Serialises the adoption of a bootstrap id.
    joining: tokio::sync::Mutex<()>,
    known_nodes: Mutex<KnownNodes>,
    excluded: watch::Sender<Option<Exclusion>>,
}

/// Why this node has left the cluster.
#[derive(Clone)]
enum Exclusion {
    /// The cluster has retired it. This is not an error.
    Retired,
    /// It was fenced off, for this reason.
    Fenced(String),
}

impl Exclusion {
    fn message(&self) -> &str {
        match self {
            Exclusion::Retired => RETIRED,
            Exclusion::Fenced(why) => why,
        }
    }
}

/// What the catalogue records about the nodes.
#[derive(Default)]
struct KnownNodes {
    incarnations: BTreeMap<NodeId, u64>,
    retired: BTreeSet<NodeId>,
}

/// The parsed identity header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IdentityHeader {
    formation: u64,
    from: u64,
    to: u64,
}

/// The bootstrap id for these initial voters. It is deterministic, so bootstrapping with the same
/// list is idempotent.
pub(crate) fn bootstrap_id_of(cluster: ClusterId, initial_voters: &BTreeSet<NodeId>) -> u64 {
    let ids: Vec<[u8; 8]> = initial_voters.iter().map(|id| id.0.to_be_bytes()).collect();
    // Set the low bit, because 0 means "none".
    u64::from_be_bytes(sum_parts(&[b"farshore formation", cluster.as_bytes(), ids.concat().as_slice()])) | 1
}

impl PeerIdentity {
    /// Creates the identity of the node that owns this data directory.
    pub(crate) fn new(claim: Claim, disk: Arc<dyn Disk>) -> Self {
        PeerIdentity(Arc::new(Inner {
            claim: Mutex::new(claim),
            disk,
            joining: tokio::sync::Mutex::default(),
            known_nodes: Mutex::default(),
            excluded: watch::Sender::new(None),
        }))
    }

    /// The incarnation of this node's data directory.
    pub(crate) fn incarnation(&self) -> u64 {
        self.claim().incarnation
    }
    /// This node's bootstrap id, or 0 if it has none yet.
    pub(crate) fn bootstrap_id(&self) -> u64 {
        self.claim().formation
    }
    /// The incarnation that the catalogue records for `node`.
    pub(crate) fn known(&self, node: NodeId) -> Option<u64> {
        self.known_nodes().incarnations.get(&node).copied()
    }
    /// Reloads the incarnations and the retired nodes from the catalogue.
    pub(crate) fn learn(&self, view: &View) -> Result<(), CatalogueError> {
        let nodes = view.nodes()?.into_iter();
        let retired = nodes.filter(|node| node.state == NodeState::Retired).map(|node| node.id);
        self.note(view.incarnations()?, retired.collect());
        Ok(())
    }
    fn note(&self, incarnations: BTreeMap<NodeId, u64>, retired: BTreeSet<NodeId>) {
        let Claim { owner, incarnation, .. } = *self.claim();
        if incarnations.get(&owner.node).is_some_and(|known| *known != incarnation) {
            self.fence(WIPED.into());
        }
        *self.known_nodes() = KnownNodes { incarnations, retired };
    }
    /// Stops this node if the catalogue says that it is retired. This is separate from applying the
    /// command, so that the command's reply can still be sent.
    pub(crate) fn leave_if_retired(&self) {
        let own = self.claim().owner.node;
        if self.has_retired(own) {
            self.retire();
        }
    }
    /// Whether the catalogue says that `node` is retired.
    pub(crate) fn has_retired(&self, node: NodeId) -> bool {
        self.known_nodes().retired.contains(&node)
    }

    /// Durably adopts a bootstrap id. Fails if this node already has a different one.
    pub(crate) async fn join(&self, formation: u64) -> Result<(), ApiError> {
        let _one = self.0.joining.lock().await;
        let claim = *self.claim();
        if claim.formation == formation {
            return Ok(());
        }
        if claim.formation != 0 {
            return Err(other_bootstrap());
        }
        let failed = |e| ApiError::Internal(format!("store the cluster's bootstrap id: {e}"));
        let joined = claim.join(formation, self.0.disk.as_ref()).await.map_err(failed)?;
        tracing::info!(formation = %format!("{formation:016x}"), "adopted the cluster's bootstrap id");
        *self.claim() = joined;
        Ok(())
    }

    /// Fences this node off: it rejects all further calls from replicas.
    pub(crate) fn fence(&self, why: String) {
        self.leave(Exclusion::Fenced(why));
    }
    /// Records that the cluster has retired this node.
    pub(crate) fn retire(&self) {
        self.leave(Exclusion::Retired);
    }
    fn leave(&self, why: Exclusion) {
        self.0.excluded.send_if_modified(|now| {
            let first = now.is_none();
            if first {
                match &why {
                    Exclusion::Retired => tracing::info!("{RETIRED}"),
                    Exclusion::Fenced(why) => tracing::error!(%why, "this node is excluded from the cluster"),
                }
                *now = Some(why);
            }
            first
        });
    }
    /// Fences this node off if the leader records a different incarnation for it. 0 means unknown.
    pub(crate) fn check_own_incarnation(&self, incarnation: u64) {
        if incarnation != 0 && incarnation != self.incarnation() {
            self.fence(WIPED.into());
        }
    }
    /// Waits until this node is fenced off or retired, and returns the reason. Cancel-safe.
    pub(crate) async fn excluded(&self) -> String {
        let mut excluded = self.0.excluded.subscribe();
        let why = excluded.wait_for(Option::is_some).await.map(|why| why.clone());
        why.ok().flatten().map(|why| why.message().to_owned()).unwrap_or_default()
    }
    /// Whether this node has stopped because it was retired.
    pub(crate) fn is_retired(&self) -> bool {
        matches!(*self.0.excluded.borrow(), Some(Exclusion::Retired))
    }

    /// Builds a request to `to` that carries the identity header.
    pub(crate) fn stamp<T>(&self, to: NodeId, message: T) -> Request<T> {
        let claim = *self.claim();
        let sent = IdentityHeader {
            formation: claim.formation,
            from: claim.incarnation,
            to: self.known(to).unwrap_or(0),
        };
        let mut request = Request::new(message);
        request.metadata_mut().insert(HEADER, sent.header());
        request
    }

    /// Rejects a caller that is retired, has lost its data directory, or belongs to another
    /// bootstrap.
    pub(crate) async fn check(
        &self,
        from: NodeId,
        metadata: &MetadataMap,
        purpose: Purpose,
    ) -> Result<(), ApiError> {
        if let Some(why) = self.0.excluded.borrow().clone() {
            return Err(ApiError::Denied(why.message().into()));
        }
        // Check this even without a header: a retired node's certificate stays valid for years.
        if self.has_retired(from) {
            return Err(ApiError::Denied(format!("node {from}: {RETIRED}")));
        }
        // Early releases do not send the header.
        let Some(header) = metadata.get(HEADER) else { return Ok(()) };
        let sent = header.to_str().ok().and_then(IdentityHeader::parse);
        let sent = sent.ok_or_else(|| ApiError::Invalid(format!("{HEADER} cannot be read")))?;
        // If our own catalogue confirms our incarnation, it is the caller's catalogue that predates
        // a rebuild.
        let Claim { owner, incarnation, .. } = *self.claim();
        let is_confirmed = self.known(owner.node) == Some(incarnation);
        if sent.to != 0 && sent.to != incarnation && !is_confirmed {
            self.fence(WIPED.into());
            return Err(ApiError::Denied(
                "this node's data directory is not the one that the caller's catalogue records".into(),
            ));
        }
        if self.known(from).is_some_and(|known| known != sent.from) {
            tracing::warn!(%from, "refused a node with another data directory than the cluster knows");
            return Err(ApiError::Denied(format!("node {from}: {WIPED}")));
        }
        match (self.bootstrap_id(), sent.formation) {
            (ours, theirs) if ours == theirs => Ok(()),
            (0, theirs) if purpose == Purpose::Lead => self.join(theirs).await,
            (0, _) => Ok(()),
            (_, 0) if purpose == Purpose::Ask => Ok(()),
            _ => {
                tracing::warn!(%from, "refused a node from another bootstrap of the cluster");
                Err(other_bootstrap())
            }
        }
    }

    fn claim(&self) -> MutexGuard<'_, Claim> {
        self.0.claim.lock().expect("lock poisoned")
    }
    fn known_nodes(&self) -> MutexGuard<'_, KnownNodes> {
        self.0.known_nodes.lock().expect("lock poisoned")
    }
}

fn other_bootstrap() -> ApiError {
    ApiError::Denied(
        "these nodes belong to separate bootstraps; a cluster can be bootstrapped only once".into(),
    )
}

impl IdentityHeader {
    /// The form that a request carries.
    pub fn header(self) -> MetadataValue<tonic::metadata::Ascii> {
        let text = format!("{:016x}-{:016x}-{:016x}", self.formation, self.from, self.to);
        text.parse().expect("digits and dashes are a header")
    }
    /// Reads the output of [`Self::header`].
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-').map(|part| match part.len() {
            16 => u64::from_str_radix(part, 16).ok(),
            _ => None,
        });
        let formation = parts.next()??;
        let from = parts.next()??;
        let to = parts.next()??;
        parts.next().is_none().then_some(IdentityHeader { formation, from, to })
    }
}

#[cfg(test)]
mod tests;
