//! Lets the nodes that do not vote read the replicas of those that do. See `raft/roster.rs` for the rule.

use super::{Cohort, Member, START_MAX, START_STEP};
use crate::catalogue::Catalogue;
use crate::config::Config;
use crate::guest::Neighbours;
use crate::maintain::Shared;
use crate::raft::Consensus;
use crate::raft::roster::{Role, Roster};
use crate::run::{Node, StartError};
use crate::store::standing::Standing;
use async_trait::async_trait;
use farshore_core::host::Host;
use farshore_core::id::NodeId;
use farshore_core::topology::Region;
use farshore_proto::tls::Credentials;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// While the log grows, a guest checks this often whether it needs a replica.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// How long a start tries to give up a spare replica. The node is silent meanwhile.
const RELEASE_MAX: Duration = Duration::from_secs(3);
const LEADERLESS_MAX: Duration = Duration::from_secs(20);

/// Starts a node that will join `cohort`.
pub fn start_in_cohort(
    cohort: &Cohort,
    host: Host,
    config: Config,
    credentials: Credentials,
) -> BoxFuture<'_, Result<Node, StartError>> {
    Node::start_boxed(host, config, credentials, &|sums| sums, Some(cohort))
}

#[async_trait]
impl Neighbours for Cohort {
    fn knows_leader(&self) -> bool {
        self.members().nodes().any(|node| node.consensus.leader().is_some())
    }

    fn roster(&self) -> &Roster {
        &self.roster
    }

    async fn leaderless(&self) {
        let mut led_at = Instant::now();
        while led_at.elapsed() < LEADERLESS_MAX {
            sleep(CHECK_PAUSE).await;
            if self.members().nodes().any(|node| node.consensus.living_leader().is_some()) {
                led_at = Instant::now();
            }
        }
    }

    async fn release(&self, node: NodeId, replica: &Catalogue) -> bool {
        if !self.is_spare(node, replica) {
            return false;
        }
        self.roster.set(node, Role::Guest);
        timeout(RELEASE_MAX, self.expel_spare(node, replica.applied())).await.is_ok_and(|done| done.is_some())
    }

    async fn find_host(&self, node: NodeId, region: &Region) -> Option<Consensus> {
        self.roster.set(node, Role::Guest);
        let mut changes = self.roster.subscribe();
        let began = Instant::now();
        loop {
            let is_final = !self.roster.has(Role::Starting);
            let hosts = self.hosts();
            // The nodes of a store tend to fail together, and a host takes its guests with it.
            let nearest = hosts.iter().find(|host| host.node.own.region == *region);
            let other = if is_final || began.elapsed() >= START_MAX { hosts.first() } else { None };
            match nearest.or(other).map(|host| &host.node.consensus) {
                Some(host) if self.may_be_guest(node, host) => return Some(host.clone()),
                None if !is_final => drop(hosts),
                _ => break,
            }
            let _ = timeout(CHECK_PAUSE, changes.changed()).await;
        }
        self.roster.set(node, Role::Starting);
        None
    }
}

impl Cohort {
    /// A catalogue that cannot be read keeps every replica.
    fn is_spare(&self, node: NodeId, catalogue: &Catalogue) -> bool {
        matches!(self.roster.needs_replica(node, catalogue), Ok(false))
    }

    fn may_be_guest(&self, node: NodeId, host: &Consensus) -> bool {
        !is_member(node, host) && self.is_spare(node, host.catalogue())
    }

    /// The running nodes that have a catalogue of their own.
    fn hosts(&self) -> Vec<Member> {
        let has_own = |member: &&Member| {
            !member.node.consensus.is_guest() && member.node.consensus.catalogue().applied() > 0
        };
        self.members().0.values().filter(has_own).cloned().collect()
    }

    /// Returns `None` unless all voters run and have what the node has `applied`.
    async fn expel_spare(&self, node: NodeId, applied: u64) -> Option<()> {
        // Raft takes one change of membership at a time.
        let _one = self.expelling.lock().await;
        while self.leader().is_none() || self.roster.has(Role::Starting) {
            sleep(START_STEP).await;
        }
        let leader = self.leader()?.node;
        let is_safe = leader.consensus.read_index_leading().await.ok()? >= applied
            && leader.consensus.status().voters.iter().all(|voter| self.contains(*voter))
            && self.members().nodes().all(|node| node.store.standing() == Standing::Current)
            && self.is_spare(node, leader.consensus.catalogue());
        is_safe.then_some(())?;
        leader.consensus.expel(node).await.ok()?;
        while self.hosts().iter().any(|host| is_member(node, &host.node.consensus)) {
            sleep(START_STEP / 5).await;
        }
        Some(())
    }

    /// Resolves once this node is a guest whose host has ended, or that needs a replica.
    pub(super) async fn must_restart(&self, node: NodeId) {
        let mut changes = self.roster.subscribe();
        loop {
            let own = self.members().0.get(&node).map(|member| member.node.consensus.clone());
            let Some(guest) = own.filter(Consensus::is_guest) else {
                // This cohort owns the sender.
                let _ = changes.changed().await;
                continue;
            };
            let applied = guest.catalogue().applied();
            let has_host = self.members().nodes().any(|host| guest.is_guest_of(&host.consensus));
            let may_stay = self.may_be_guest(node, &guest);
            if !has_host || !(may_stay || self.is_resyncing()) {
                return self.roster.set(node, Role::Starting);
            }
            if timeout(CHECK_PAUSE, changes.changed()).await.is_err() && may_stay {
                tokio::select! {
                    biased;
                    _ = changes.changed() => {}
                    () = guest.applied_beyond(applied) => {}
                }
            }
        }
    }

    /// A node takes no shards until it has the catalogue, so guests get theirs one after the other.
    fn is_resyncing(&self) -> bool {
        let is_empty = |node: &Shared| node.consensus.catalogue().applied() == 0 && node.store.is_attached();
        self.roster.has(Role::Starting) || self.members().nodes().any(is_empty)
    }
}

fn is_member(node: NodeId, replica: &Consensus) -> bool {
    let status = replica.status();
    status.voters.contains(&node) || status.learners.contains(&node)
}
