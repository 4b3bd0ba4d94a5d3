//! Released names of the catalogue and planner modules.

use crate::catalogue::{CatalogueError, LiveSet, SafetyScan, View};
use crate::plan::explain::ShardState;
use crate::plan::preview::PreviewScan;
use crate::plan::rebalance::{Fills, Imbalance};
use crate::plan::what_if::WhatIfScan;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::policy::Policy;
use farshore_core::topology::NodeRecord;
use std::collections::BTreeMap;

pub(crate) mod plan {
    #[doc(hidden)]
    pub use crate::plan::scan as look;
    #[doc(hidden)]
    pub use crate::plan::scan::view_of_pack as look_at;
}

pub(crate) mod scan {
    #[doc(hidden)]
    pub use crate::plan::scan::view_of_pack as look_at;
}

pub(crate) mod explain {
    #[doc(hidden)]
    pub use crate::plan::explain::{
        NodeExplanation as NodeStory, ShardExplanation as ShardStory, StripeExplanation as StripeStory,
    };
}

pub(crate) mod preview {
    #[doc(hidden)]
    pub use crate::plan::preview::Redundancy as Strength;
}

pub(crate) mod rebalance {
    #[doc(hidden)]
    pub use crate::plan::rebalance::Imbalance as Slope;
}

impl LiveSet {
    #[doc(hidden)]
    pub fn meets(&self, other: &LiveSet) -> bool {
        self.intersects(other)
    }
}

impl SafetyScan {
    #[doc(hidden)]
    #[must_use]
    pub fn knowing(self, nodes: Vec<NodeRecord>) -> Self {
        self.with_nodes(nodes)
    }
}

impl View {
    #[doc(hidden)]
    pub fn waits_for_code(
        &self,
        repo: RepoId,
        from: PackNo,
        limit: usize,
    ) -> Result<(bool, Option<PackNo>), CatalogueError> {
        self.has_pending_recode(repo, from, limit)
    }
}

impl ShardState {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl PreviewScan {
    #[doc(hidden)]
    #[must_use]
    pub fn promising(self, policies: BTreeMap<RepoId, Policy>) -> Self {
        self.with_policies(policies)
    }
}

impl WhatIfScan {
    #[doc(hidden)]
    #[must_use]
    pub fn promising(self, policies: BTreeMap<RepoId, Policy>) -> Self {
        self.with_policies(policies)
    }
}

impl Fills {
    #[doc(hidden)]
    pub fn slopes<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeRecord>) -> Vec<Imbalance> {
        self.imbalances(nodes)
    }
}
