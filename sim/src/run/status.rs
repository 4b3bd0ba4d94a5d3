//! Polls the cluster's status, and checks the `restorable` invariant whenever it is OK.

use super::{Newest, Run, SCRUB_PERIOD};
use crate::agent::{Failure, Promise};
use crate::cluster::{Violation, is_shard};
use crate::event;
use crate::invariant::restorable::{self, Stripe, is_listed, is_ok, newest_chain};
use crate::oracle::Holders;
use crate::plan::repository_name;
use crate::stores_alone;
use farshore_client::api::{ClusterStatus, StatusDetails};
use farshore_core::id::NodeId;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The status is requested once in this many steps.
const POLL_STEPS: u64 = 16;
/// Time in a healthy cluster within which listings must have found every missing file.
const LISTED_WITHIN_US: u64 = 2 * SCRUB_PERIOD.as_micros() as u64;

/// A status request in flight.
pub(super) type StatusCall = BoxFuture<'static, Result<(ClusterStatus, StatusDetails), Failure>>;

impl Run<'_> {
    /// Sends the next status request, or checks the answer if it is still current.
    pub(super) async fn poll_status(&mut self) -> Result<(), Violation> {
        if self.script.export_every_ms == 0 {
            return Ok(());
        }
        let Some(Newest { view, .. }) = self.newest.as_ref() else {
            return Ok(());
        };
        self.listed_since.retain(|id, _| self.promises.iter().any(|promise| promise.id == *id));
        for promise in &self.promises {
            if !self.listed_since.contains_key(&promise.id) && is_listed(view, promise) {
                self.listed_since.insert(promise.id.clone(), view.applied());
            }
        }
        if self.status_call.is_none() && self.steps.is_multiple_of(POLL_STEPS) {
            self.status_call = self.operators.ask_status();
        }
        let Some(answer) = self.status_call.as_mut().and_then(|call| call.now_or_never()) else {
            return Ok(());
        };
        self.status_call = None;
        match answer {
            Ok((status, details)) if status.applied == view.applied() && is_ok(&status, &details) => {
                self.check_stores(false).await
            }
            _ => Ok(()),
        }
    }

    /// The snapshots that must be in the stores. Unless clients wait for exports, those are the
    /// ones that a recorded export covers.
    pub(super) fn exported_promises(&self) -> Vec<Arc<Promise>> {
        let exports = self.newest.as_ref().and_then(|newest| newest.view.exports().ok()).unwrap_or_default();
        let to = exports.last().map_or(0, |export| export.to);
        let is_covered = |promise: &Promise| self.listed_since.get(&promise.id).is_some_and(|at| *at <= to);
        self.promises.iter().filter(|p| self.script.wait_for_export || is_covered(p)).cloned().collect()
    }

    /// Counts shards after every loss that a policy names. If a stripe falls short, and at the
    /// `end`, it restores the snapshots from the stores that the worst loss leaves.
    pub(super) async fn check_stores(&mut self, end: bool) -> Result<(), Violation> {
        let holders = self.oracle.holders(&self.cluster);
        let promises = if end { self.promises.clone() } else { self.exported_promises() };
        for number in 0..self.plan.knobs.policies.len() {
            let Some(Newest { view, packs }) = &self.newest else { break };
            let Ok(Some(repo)) = view.repo_by_name(&repository_name(number)) else { continue };
            let mut stripes = newest_chain(view);
            stripes.extend(packs.iter().filter(|pack| pack.repo == repo.id).map(Stripe::of));
            let own: Vec<_> = promises.iter().filter(|p| p.repository == number).cloned().collect();
            if own.is_empty() || (!end && self.has_unobserved_damage(&stripes, &holders)) {
                continue;
            }
            let (spare, lost) = restorable::worst_loss(&self.cluster, repo.policy, &stripes, &holders);
            *self.tallies.checks.entry("restorable".into()).or_default() += own.len() as u64;
            self.read_stores(&lost, own, end || spare < 0).await.map_err(|why| {
                let lost: Vec<_> = lost.iter().map(|at| self.cluster.machines[*at].label).collect();
                format!("restorable: the status is OK, but without machines {lost:?} ({}) {why}", repo.policy)
            })?;
        }
        Ok(())
    }

    /// Whether a recorded shard is bad and no node need know yet. A missing file must be found by a
    /// listing, but a corrupt one only by the scrubs of the liveness phase.
    fn has_unobserved_damage(&self, stripes: &[Stripe], holders: &Holders) -> bool {
        let is_listed =
            self.healthy_since.is_some_and(|since| since + LISTED_WITHIN_US < self.world.now_us());
        let counts = |id: NodeId| {
            let node = self.newest.as_ref().and_then(|newest| newest.view.node(id).ok()?);
            node.is_some_and(|node| node.state.counts())
        };
        stripes.iter().flat_map(|stripe| &stripe.shards).any(|(file, node)| {
            let Some(node) = *node else { return false };
            let Some(at) = self.cluster.machine_of(node) else { return !is_listed && counts(node) };
            let exists = || self.cluster.machines[at].disk.names("shards/").iter().any(|n| n.ends_with(file));
            !holders.get(file).is_some_and(|good| good.contains(&at)) && (!is_listed || exists())
        })
    }

    /// Loads the catalogue from the remaining stores and looks up the snapshots, or restores them.
    /// Looking up the same snapshots again is skipped, to keep a run cheap.
    async fn read_stores(
        &mut self,
        lost: &BTreeSet<usize>,
        promises: Vec<Arc<Promise>>,
        restore: bool,
    ) -> Result<(), String> {
        let new = promises.iter().filter(|promise| self.found_in_stores.insert(promise.id.clone())).count();
        if new == 0 && !restore {
            return Ok(());
        }
        event!(self.world, 0, "reads {} snapshots from the stores without {lost:?}", promises.len());
        let left = self.cluster.in_service().filter(|at| !lost.contains(at));
        let stores = left.map(|at| self.cluster.machines[at].disk.image(is_shard)).collect();
        let (scope, _, seed, host) = self.cluster.client_host();
        let read = scope.spawn(seed, stores_alone::read(host, stores, promises, restore)).await;
        read.map_err(|e| e.to_string())?.map_err(|e| format!("{e:#}"))
    }
}
