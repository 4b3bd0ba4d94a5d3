//! Tells a policy that an operator chose from a default, which follows the topology.

use super::error::CatalogueError;
use super::read::Read;
use super::tables::{PolicySource, PolicySources, Recodings};
use super::view::View;
use farshore_core::catalogue::{Act, AuditRecord, Recoding};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::{DEFAULTS, Policy, adapted_default, member_regions, widest_default};
use farshore_core::topology::{NodeRecord, Region};
use std::collections::{BTreeMap, BTreeSet};

impl View {
    /// Whether an operator chose the repository's policy.
    pub(crate) fn is_policy_chosen(&self, repo: RepoId) -> Result<bool, CatalogueError> {
        match self.policy_source(repo)? {
            Some(source) => Ok(source == PolicySource::Chosen),
            None => Ok(self.infer_default(repo)?.is_none()),
        }
    }

    /// `None` for a repository from before level 10 that the leader has not classified yet.
    pub(crate) fn policy_source(&self, repo: RepoId) -> Result<Option<PolicySource>, CatalogueError> {
        self.get::<PolicySources>(&repo)
    }

    /// The last change of a repository's policy or scheme.
    pub(crate) fn recoding(&self, repo: RepoId) -> Result<Option<Recoding>, CatalogueError> {
        self.get::<Recodings>(&repo)
    }

    /// The policy that each repository would have on these nodes.
    pub(crate) fn policies_on(
        &self,
        nodes: &[NodeRecord],
    ) -> Result<BTreeMap<RepoId, Policy>, CatalogueError> {
        let mut policies = self.policies()?;
        let leaving = self.intent()?.leaving;
        for (repo, policy) in &mut policies {
            if let Some(PolicySource::Default { initial, .. }) = self.policy_source(*repo)? {
                *policy = adapted_default(initial, *policy, nodes, &leaving);
            }
        }
        Ok(policies)
    }

    /// The regions for which an unclassified repository's policy was the default, if it was one.
    /// A policy was chosen if it was set later, or is weaker than `init` would have made it.
    pub(crate) fn infer_default(&self, repo: RepoId) -> Result<Option<BTreeSet<Region>>, CatalogueError> {
        let rank = |policy| DEFAULTS.iter().position(|default| *default == policy);
        let own = self.repo(repo)?.and_then(|repo| rank(repo.policy));
        if own.is_none() || self.has::<Recodings>(&repo)? {
            return Ok(None);
        }
        let mut nodes = self.nodes()?;
        let later = self.nodes_placed_after(repo)?;
        nodes.retain(|node| !later.contains(&node.id));
        Ok((own >= rank(widest_default(&nodes))).then(|| member_regions(&nodes, &BTreeSet::new())))
    }

    /// The nodes that joined or moved after the repository was created, by the audit log.
    fn nodes_placed_after(&self, created: RepoId) -> Result<BTreeSet<NodeId>, CatalogueError> {
        let mut later = BTreeSet::new();
        for from in (1..=self.audit_head()?.seq).step_by(PAGE_ROWS_MAX) {
            for (seq, stored) in self.audit(from, PAGE_ROWS_MAX)? {
                match AuditRecord::open(seq, &stored).map(|record| record.entry.act) {
                    Ok(Act::CreateRepository { repo, .. }) if repo == created => later.clear(),
                    Ok(Act::PlaceNode { node, .. }) => later.extend([node]),
                    _ => {}
                }
            }
        }
        Ok(later)
    }
}
