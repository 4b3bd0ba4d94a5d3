//! The leader adapts default policies when regions join or leave. Compaction then re-encodes the
//! packs, as after any change of policy. If that would only save space, an operator must ask for it.

use crate::catalogue::{CatalogueError, PolicySource, View};
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::Operation;
use farshore_core::id::RepoId;
use farshore_core::level::LEVEL_OPERATIONS;
use farshore_core::policy::{Policy, adapted_default, compile_at, member_regions};
use farshore_core::topology::{NodeRecord, Region};
use std::collections::BTreeSet;

/// Operations in one pass, so that many repositories do not delay failure detection.
const OPERATIONS_MAX: usize = 4;
/// Passes in one heartbeat. A repository is classified in one, and adapted in the next.
const PASSES: usize = 2;

/// Keeps default policies in line with the topology.
#[derive(Default)]
pub(super) struct DefaultPolicies {
    /// The length of the audit log when nothing was due. Every change that matters is audited.
    settled_at: u64,
}

impl DefaultPolicies {
    pub async fn follow_topology(&mut self, ctx: &NodeContext) -> Result<(), WorkFailed> {
        for _ in 0..PASSES {
            let view = ctx.view()?;
            let audited = view.audit_head()?.seq;
            if view.level() < LEVEL_OPERATIONS || audited == self.settled_at {
                break;
            }
            let due = plan(&view)?;
            if due.is_empty() {
                self.settled_at = audited;
            }
            for operation in due {
                let reply = ctx.consensus.operate_leading(operation.clone()).await?;
                tracing::info!(?operation, ?reply, "a default policy follows the topology");
            }
        }
        Ok(())
    }
}

fn plan(view: &View) -> Result<Vec<Operation>, CatalogueError> {
    let (nodes, mut due) = (view.nodes()?, Vec::new());
    for (repo, current) in view.policies()? {
        match view.policy_source(repo)? {
            _ if due.len() == OPERATIONS_MAX => break,
            None => due.push(Operation::ClassifyPolicy { repo, default_for: view.infer_default(repo)? }),
            Some(_) => due.extend(adaptation(view, repo, current, &nodes)?),
        }
    }
    Ok(due)
}

/// The operation that adapts a repository's default policy to these nodes, if its packs need that.
pub(crate) fn adaptation(
    view: &View,
    repo: RepoId,
    current: Policy,
    nodes: &[NodeRecord],
) -> Result<Option<Operation>, CatalogueError> {
    let Some(PolicySource::Default { initial, regions: before }) = view.policy_source(repo)? else {
        return Ok(None);
    };
    let leaving = view.intent()?.leaving;
    let (policy, regions) =
        (adapted_default(initial, current, nodes, &leaving), member_regions(nodes, &leaving));
    let Ok(scheme) = compile_at(view.level(), &policy, nodes) else { return Ok(None) };
    let is_due = policy != current || !before.is_subset(&regions) || has_too_wide_pack(view, repo, &regions)?;
    Ok(is_due.then_some(Operation::AdaptPolicy { repo, policy, scheme, regions }))
}

/// Whether a pack needs a region that has joined and left since the last adaptation.
fn has_too_wide_pack(view: &View, repo: RepoId, regions: &BTreeSet<Region>) -> Result<bool, CatalogueError> {
    let (adapted, providers) =
        (view.recoding(repo)?, BTreeSet::from_iter(regions.iter().map(Region::provider)));
    view.any_degraded(|pack| {
        let scheme = pack.stripe.scheme;
        let slots =
            (regions.len() * usize::from(scheme.spread())).min(providers.len() * scheme.per_provider());
        Ok(pack.repo == repo && scheme.n() > slots && adapted.is_none_or(|adapted| pack.no >= adapted.before))
    })
}
