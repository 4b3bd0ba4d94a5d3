//! Compiles a policy and a list of nodes into an erasure scheme. Pure.

use super::domains::Domains;
use super::{FLOOR_NODES_DEFAULT, Policy};
use crate::erasure::{BadScheme, Scheme};
use crate::limits::{PROVIDER_SPREAD_MAX, STRIPE_WIDTH_DEFAULT};
use crate::topology::{NodeRecord, NodeState};
use std::collections::BTreeMap;

/// Why a policy cannot be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The policy names no failure to survive.
    #[error("the policy names no loss that must be survived; \"1 region\" is the usual goal")]
    Nothing,
    /// The topology cannot satisfy the policy.
    #[error("\"{goal}\" is not possible: {reason}{}", nearest_text(.nearest))]
    Impossible {
        /// The requested policy.
        goal: Policy,
        /// The limiting factor.
        reason: String,
        /// The strongest weaker goal that this topology can give; whole domains count before nodes.
        nearest: Option<Policy>,
    },
    /// Invalid scheme parameters. This happens only if the limits are inconsistent.
    #[error(transparent)]
    Scheme(#[from] BadScheme),
}

fn nearest_text(nearest: &Option<Policy>) -> String {
    match nearest {
        Some(policy) => format!("; the nearest possible goal is \"{policy}\""),
        None => "; no goal is possible before there are at least 2 nodes".into(),
    }
}

/// The scheme that satisfies the policy on these nodes with the least overhead. Ties go to the
/// widest, which has smaller shards and rarer losses.
pub fn compile(policy: &Policy, nodes: &[NodeRecord]) -> Result<Scheme, PolicyError> {
    if policy.survives_nothing() {
        return Err(PolicyError::Nothing);
    }
    let by_zone = Search { nodes: storage_nodes(nodes), zones: zone_sizes(nodes) };
    let search = Search { nodes: storage_nodes(nodes), zones: Vec::new() };
    // With too few zones, the data still survives the loss of single nodes.
    match by_zone.best(policy).or_else(|| search.best(policy)) {
        Some(code) => Ok(code.scheme()?),
        None => Err(PolicyError::Impossible {
            goal: *policy,
            reason: search.obstacle(policy),
            nearest: search.nearest(policy),
        }),
    }
}

/// Whether the scheme can be placed within its limits, one shard per node, on the nodes that are
/// not leaving.
pub fn can_place(scheme: Scheme, nodes: &[NodeRecord]) -> bool {
    storage_nodes(nodes).slots(scheme.per_provider(), scheme.spread().into()) >= scheme.n()
}

/// The fewest regions that can hold the scheme, however many nodes they have.
pub fn regions_needed(scheme: Scheme) -> usize {
    scheme.n().div_ceil(scheme.spread().into())
}

/// Describes in one sentence what the scheme costs and what it survives on these nodes.
pub fn explain(scheme: Scheme, policy: &Policy, nodes: &[NodeRecord]) -> String {
    let nodes = storage_nodes(nodes);
    let n = scheme.n();
    let m = scheme.m();
    let spread = usize::from(scheme.spread());
    let overhead = n as f64 / scheme.k() as f64;
    let mut text = format!(
        "{scheme}: every pack becomes {n} shards on {n} nodes, {}, any {} of them restore it; this takes \
         {overhead:.2}× the space and ",
        scheme.limits(),
        scheme.k(),
    );
    let slots = nodes.slots(scheme.per_provider(), spread);
    if slots < n {
        text += &format!("can place only {slots} of the {n} shards on these nodes, so packs stay degraded");
        return text;
    }
    let lost = match scheme.provider_spread() {
        Some(limit) => policy.loss_at_limits(limit.into(), spread),
        None => nodes.worst_loss(policy.providers.into(), policy.regions.into(), n, spread),
    };
    if lost + usize::from(policy.nodes) > m {
        text += &format!("does not survive the loss of {policy} on these nodes");
        return text;
    }
    let domains = policy.whole_domains();
    let spare = m - lost;
    text += &match (domains.survives_nothing(), spare) {
        (true, _) => format!("survives the loss of any {}", count(spare, "node")),
        (false, 0) => format!("survives the loss of any {domains}; after that no redundancy is left"),
        (false, _) => format!("survives the loss of any {domains} and of {} more", count(spare, "node")),
    };
    text
}

fn count(number: usize, word: &str) -> String {
    format!("{number} {word}{}", if number == 1 { "" } else { "s" })
}

/// The nodes that can hold shards, now or when they are back.
fn storage_nodes(nodes: &[NodeRecord]) -> Domains<'_> {
    Domains::counting(nodes.iter().filter(|node| stores_shards(node)).map(|node| &node.region))
}

fn stores_shards(node: &NodeRecord) -> bool {
    node.state.counts() && node.state != NodeState::Draining && !node.is_witness()
}

/// The number of storage nodes in each zone, largest first.
fn zone_sizes(nodes: &[NodeRecord]) -> Vec<usize> {
    let mut zones = BTreeMap::<_, usize>::new();
    for node in nodes.iter().filter(|node| stores_shards(node) && node.zone.is_some()) {
        *zones.entry((&node.region, &node.zone)).or_default() += 1;
    }
    let mut sizes = Vec::from_iter(zones.into_values());
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    sizes
}

/// A candidate for a scheme.
#[derive(Clone, Copy)]
struct Code {
    n: usize,
    k: usize,
    spread: usize,
    provider_spread: Option<u8>,
}

impl Code {
    /// The code of width n that survives the policy if whole domains take `lost` shards.
    fn surviving(policy: &Policy, n: usize, spread: usize, lost: usize) -> Option<Code> {
        let m = (lost + usize::from(policy.nodes)).max(policy.floor_nodes.into()).max(1);
        (m < n).then(|| Code { n, k: n - m, spread, provider_spread: None })
    }

    fn is_better_than(&self, other: &Code) -> bool {
        (self.n * other.k, other.n) < (other.n * self.k, self.n)
    }

    fn scheme(self) -> Result<Scheme, BadScheme> {
        let scheme = Scheme::new(self.k as u8, (self.n - self.k) as u8, self.spread as u8)?;
        self.provider_spread.map_or(Ok(scheme), |limit| scheme.with_provider_spread(limit))
    }
}

/// The search for a code on some nodes.
struct Search<'a> {
    nodes: Domains<'a>,
    /// The nodes in each zone, largest first.
    zones: Vec<usize>,
}

impl Search<'_> {
    /// The code with the least n/k, then the greatest n.
    fn best(&self, policy: &Policy) -> Option<Code> {
        let better = |best: Code, code: Code| if code.is_better_than(&best) { code } else { best };
        if policy.providers > 0 {
            // Of equal codes the first wins: the loosest limit per region leaves repair most
            // choice.
            let limits =
                (1..=PROVIDER_SPREAD_MAX).flat_map(|limit| (1..=limit).rev().map(move |r| (limit, r)));
            return limits
                .filter_map(|(limit, spread)| self.code_within(limit, spread, policy))
                .reduce(better);
        }
        let widths = 2..=self.nodes.total().min(STRIPE_WIDTH_DEFAULT);
        widths.filter_map(|n| self.code_of_width(n, policy)).reduce(better)
    }

    /// The widest code within these limits per provider and per region.
    fn code_within(&self, limit: u8, spread: u8, policy: &Policy) -> Option<Code> {
        let per_provider = usize::from(limit);
        let spread = usize::from(spread);
        let n = self.nodes.slots(per_provider, spread).min(STRIPE_WIDTH_DEFAULT);
        let lost = policy.loss_at_limits(per_provider, spread) + self.zone_loss(policy, spread);
        let code = Code::surviving(policy, n, spread, lost)?;
        Some(Code { provider_spread: Some(limit), ..code })
    }

    /// The smallest spread is best, because it bounds the shards lost with one region.
    fn code_of_width(&self, n: usize, policy: &Policy) -> Option<Code> {
        let spread = self.least_spread(n)?;
        let lost = self.nodes.worst_loss(policy.providers.into(), policy.regions.into(), n, spread);
        Code::surviving(policy, n, spread, lost + self.zone_loss(policy, spread))
    }

    /// The further shards that are lost if each node that the policy names fails with its whole zone.
    fn zone_loss(&self, policy: &Policy, spread: usize) -> usize {
        self.zones.iter().take(policy.nodes.into()).map(|size| spread.min(*size) - 1).sum()
    }

    /// The smallest limit per region that fits n shards, one per node.
    fn least_spread(&self, n: usize) -> Option<usize> {
        (1..=n).find(|spread| self.nodes.slots(n, *spread) >= n)
    }

    /// Explains to the operator why no scheme exists.
    fn obstacle(&self, policy: &Policy) -> String {
        let regions = self.nodes.regions.len();
        let providers = self.nodes.providers.len();
        if self.nodes.total() < 2 {
            return format!("there {} to place shards on", are(self.nodes.total(), "node"));
        }
        if usize::from(policy.providers) >= providers {
            return format!(
                "it needs nodes of at least {} providers and there {}",
                u16::from(policy.providers) + 1,
                are(providers, "provider")
            );
        }
        if usize::from(policy.regions) >= regions {
            return format!(
                "it needs nodes in at least {} regions and there {}",
                u16::from(policy.regions) + 1,
                are(regions, "region")
            );
        }
        let n = self.nodes.total().min(STRIPE_WIDTH_DEFAULT);
        let spread = self.least_spread(n).unwrap_or(n);
        let lost = self.nodes.worst_loss(policy.providers.into(), policy.regions.into(), n, spread);
        format!(
            "of {n} shards, at most {spread} in a region, such a loss and the floor of {} could take all ({lost} with \
             whole domains), and at least one must remain; add nodes, best in further regions",
            count(policy.floor_nodes.into(), "node"),
        )
    }

    /// The nearest feasible policy. Drops nodes first, then regions, then providers; a dropped
    /// provider may become a region.
    fn nearest(&self, policy: &Policy) -> Option<Policy> {
        for providers in (0..=policy.providers.min(STRIPE_WIDTH_DEFAULT as u8)).rev() {
            let regions = policy.regions.saturating_add(policy.providers - providers);
            for regions in (0..=regions.min(STRIPE_WIDTH_DEFAULT as u8)).rev() {
                let least =
                    Policy { providers, regions, nodes: u8::from(providers + regions == 0), ..*policy };
                if self.best(&least).is_none() {
                    continue;
                }
                let more = (least.nodes..=policy.nodes.min(STRIPE_WIDTH_DEFAULT as u8))
                    .map(|nodes| Policy { nodes, ..least })
                    .take_while(|p| self.best(p).is_some());
                return Some(more.last().unwrap_or(least));
            }
        }
        let floorless = Policy { floor_nodes: FLOOR_NODES_DEFAULT, ..*policy };
        if policy.floor_nodes > FLOOR_NODES_DEFAULT { self.nearest(&floorless) } else { None }
    }
}

fn are(number: usize, word: &str) -> String {
    format!("{} {}", if number == 1 { "is" } else { "are" }, count(number, word))
}
