//! The consensus handle of a guest. It acts like that of a learner: it calls the leader in the guest's own name,
//! and waits until the *host's* replica has applied an entry. It never drives that replica.

use super::admission::Admission;
use super::peer_identity::PeerIdentity;
use super::{Consensus, Inner, Leadership, watch_leadership};
use farshore_core::host::Host;
use farshore_core::host::task::Owned;
use farshore_core::id::NodeId;
use farshore_proto::peers::Peers;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

impl Consensus {
    /// A handle through which node `own` reads this replica.
    pub(crate) fn for_guest(
        &self,
        host: &Host,
        own: NodeId,
        peers: Arc<Peers>,
        identity: PeerIdentity,
    ) -> Self {
        let shared = &self.inner;
        let (send, leadership) = watch::channel(Leadership::default());
        let inner = Inner {
            own,
            host: host.clone(),
            replica: shared.replica.clone(),
            replica_owner: Some(self.clone()),
            roster: shared.roster.clone(),
            catalogue: shared.catalogue.clone(),
            peers,
            identity,
            last_contact: shared.last_contact.clone(),
            superseded: shared.superseded.clone(),
            diverged_from: shared.diverged_from.clone(),
            reachability: Default::default(),
            time: Default::default(),
            log: shared.log.clone(),
            retention: shared.retention.clone(),
            tuning: shared.tuning.clone(),
            leadership,
            admission: Admission::new(),
            confirmed: Default::default(),
            receiving: Semaphore::new(1),
            is_asleep: Default::default(),
            is_election_paused: Default::default(),
            client_calls: Default::default(),
            client_versions: Default::default(),
            _watcher: Owned::spawn(watch_leadership(own, shared.replica.metrics(), send)),
        };
        Consensus { inner: Arc::new(inner) }
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.inner.replica_owner.is_some()
    }

    pub(crate) fn is_guest_of(&self, other: &Consensus) -> bool {
        self.inner.replica_owner.as_ref().is_some_and(|owner| Arc::ptr_eq(&owner.inner, &other.inner))
    }
}
