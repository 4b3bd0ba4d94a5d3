//! The leader adapts default policies when regions join or leave. Compaction then re-encodes the
//! packs, as after any change of policy. If that would only save space, an operator must ask for it.

use crate::catalogue::{CatalogueError, PolicySource, View};
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::Command;
use farshore_core::erasure::Scheme;
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::compile::regions_needed;
use farshore_core::policy::{Policy, adapted_default, compile, member_regions};
use farshore_core::topology::{NodeRecord, Region};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Operations in one pass, so that many repositories do not delay failure detection.
const OPERATIONS_MAX: usize = 4;
/// Passes in one heartbeat. A repository is classified in one, and adapted in the next.
const PASSES: usize = 2;
/// How often degraded packs are looked at. They are listed some time after the loss, and that is not audited.
const DEGRADED_CHECK_EVERY: Duration = Duration::from_secs(60);

/// Keeps default policies in line with the topology.
#[derive(Default)]
pub(super) struct DefaultPolicies {
    /// The length of the audit log when nothing was due. Every change of the topology is audited.
    settled_at: u64,
    planned: Option<Instant>,
}

impl DefaultPolicies {
    pub(crate) async fn follow_topology(&mut self, ctx: &NodeContext) -> Result<(), WorkFailed> {
        for _ in 0..PASSES {
            let view = ctx.view()?;
            let audited = view.audit_head()?.seq;
            let may_be_too_wide = view.counts().under_target > 0
                && self.planned.is_none_or(|at| at.elapsed() >= DEGRADED_CHECK_EVERY);
            if audited == self.settled_at && !may_be_too_wide {
                break;
            }
            self.planned = Some(Instant::now());
            let due = plan(&view)?;
            if due.is_empty() {
                self.settled_at = audited;
            }
            for command in due {
                let reply = ctx.consensus.propose_leading(command.clone()).await?;
                tracing::info!(?command, ?reply, "a default policy follows the topology");
            }
        }
        Ok(())
    }
}

fn plan(view: &View) -> Result<Vec<Command>, CatalogueError> {
    let nodes = view.nodes()?;
    let mut adapter = Adapter::new(view, &nodes)?;
    let mut due = Vec::new();
    for (repo, current) in view.policies()? {
        match view.policy_source(repo)? {
            _ if due.len() == OPERATIONS_MAX => break,
            None => due.push(Command::ClassifyPolicy { repo, default_for: view.infer_default(repo)? }),
            Some(_) => due.extend(adapter.adaptation(repo, current)?),
        }
    }
    Ok(due)
}

/// Adapts default policies to some nodes. What all repositories share is worked out once.
pub(crate) struct Adapter<'a> {
    view: &'a View,
    nodes: &'a [NodeRecord],
    leaving: BTreeSet<NodeId>,
    regions: BTreeSet<Region>,
    too_wide: BTreeSet<RepoId>,
    /// The new policy and its scheme, by the initial and the current policy.
    targets: BTreeMap<(Policy, Policy), Option<(Policy, Scheme)>>,
}

impl<'a> Adapter<'a> {
    pub(crate) fn new(view: &'a View, nodes: &'a [NodeRecord]) -> Result<Self, CatalogueError> {
        let leaving = view.intent()?.leaving;
        let regions = member_regions(nodes, &leaving);
        let too_wide = with_too_wide_pack(view, &regions)?;
        Ok(Adapter { view, nodes, leaving, regions, too_wide, targets: BTreeMap::new() })
    }

    /// The command that adapts a repository's default policy, if its packs need that.
    pub(crate) fn adaptation(
        &mut self,
        repo: RepoId,
        current: Policy,
    ) -> Result<Option<Command>, CatalogueError> {
        let Some(PolicySource::Default { initial, regions: before }) = self.view.policy_source(repo)? else {
            return Ok(None);
        };
        let target = self.targets.entry((initial, current)).or_insert_with(|| {
            let policy = adapted_default(initial, current, self.nodes, &self.leaving);
            Some((policy, compile(&policy, self.nodes).ok()?))
        });
        let Some((policy, scheme)) = *target else { return Ok(None) };
        let is_due = policy != current
            || !before.is_subset(&self.regions)
            || self.too_wide.contains(&repo)
            || (before != self.regions && is_recoding_obsolete(self.view, repo, scheme)?);
        Ok(is_due.then(|| Command::AdaptPolicy { repo, policy, scheme, regions: self.regions.clone() }))
    }
}

/// Whether the oldest packs await a re-encoding into the `scheme` that they have, because a lost region was
/// replaced before their turn.
fn is_recoding_obsolete(view: &View, repo: RepoId, scheme: Scheme) -> Result<bool, CatalogueError> {
    let Some(pending) = view.recoding(repo)?.filter(|pending| pending.scheme != scheme) else {
        return Ok(false);
    };
    let oldest = view.packs(repo, PackNo(0), PAGE_ROWS_MAX)?.rows;
    Ok(oldest.iter().any(|pack| pack.no < pending.before && pack.stripe.scheme == scheme))
}

/// The repositories with a pack that needs a region which has joined and left since the last adaptation. No repair
/// takes such a pack off the list of degraded ones, so it reaches the first page, and a long list delays no heartbeat.
fn with_too_wide_pack(view: &View, regions: &BTreeSet<Region>) -> Result<BTreeSet<RepoId>, CatalogueError> {
    let providers = BTreeSet::from_iter(regions.iter().map(Region::provider));
    let mut found = BTreeSet::new();
    for no in view.under_target(PackNo(0), PAGE_ROWS_MAX)?.rows {
        let Some(pack) = view.pack(no)? else { continue };
        let scheme = pack.stripe.scheme;
        let is_too_wide =
            regions_needed(scheme) > regions.len() || scheme.n() > providers.len() * scheme.per_provider();
        if is_too_wide && view.recoding(pack.repo)?.is_none_or(|adapted| pack.no >= adapted.before) {
            found.insert(pack.repo);
        }
    }
    Ok(found)
}
