//! Decides when to export the catalogue and how to encode the export. Pure.
//!
//! A base is a full export; an increment holds the log entries since the previous export.
//! Increments are frequent, because changes not yet exported are lost if every replica is lost. A
//! new base is due when increments pile up, when too few nodes hold the chain, or when the last
//! base failed. A small catalogue also gets one by age, which keeps the chain short for a recovery.
//!
//! Only a base frees export rows in the catalogue. A large catalogue that keeps changing therefore
//! writes most increments as *interim* ones, which get no row. A recorded increment repeats their
//! entries before they are collected as orphans.

use farshore_core::catalogue::ExportRecord;
use farshore_core::erasure::Scheme;
use farshore_core::id::NodeId;
use farshore_core::limits::{
    EXPORT_BASE_AGE_MS, EXPORT_BASE_DAILY_BYTES, EXPORT_INCREMENT_BYTES_MIN, EXPORT_INCREMENTS_MAX,
    EXPORT_LARGE_INCREMENTS_MAX, EXPORT_RECORD_BURST, EXPORT_WEAK_AGE_MS, STRIPE_SHARDS_MAX,
};
use farshore_core::placement::{Candidate, candidates};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};

/// The export planner's input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExportView<'a> {
    /// Recorded exports, oldest first.
    pub exports: &'a [ExportRecord],
    /// All nodes.
    pub nodes: &'a [NodeRecord],
    /// The log has changes worth exporting since the newest export.
    pub news: bool,
    /// Number of log entries since the newest export.
    pub entries: u64,
    /// A base may start. False while one is running or has just failed.
    pub may_base: bool,
    /// The last base failed. Successful increments do not show whether a retry would succeed.
    pub base_failed: bool,
    /// The leader's clock.
    pub now_ms: u64,
    /// Shortest time between two exports.
    pub every_ms: u64,
}

/// What to export.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Export {
    /// The whole catalogue.
    Base,
    /// The log after this entry.
    Increment {
        /// Last log index already exported.
        from: u64,
    },
}

/// Minimum age, in export intervals, at which a base that has lost holders is replaced.
const WEAK_INTERVALS: u64 = 6;

/// The pause between increments grows by a millisecond for this many bytes of the base.
const BASE_BYTES_PER_PAUSE_MS: u64 = 60_000;
/// Half the entries that the log keeps behind a Raft snapshot (`RaftTuning::keep_logs`). Waiting
/// longer risks that the log is truncated, which forces a base.
const ENTRIES_MAX: u64 = 500;
/// Longest pause between increments, in export intervals. Well below the threshold for reporting an
/// export as late.
const PAUSE_INTERVALS: u64 = 10;

/// Returns the export that is due, if any.
pub(crate) fn plan_export(view: &ExportView<'_>) -> Option<Export> {
    let days =
        newest_chain(view.exports).first().map_or(1, |base| base.bytes / EXPORT_BASE_DAILY_BYTES).max(1);
    plan_within(view, EXPORT_BASE_AGE_MS.saturating_mul(days), EXPORT_INCREMENTS_MAX)
}

/// Like [`plan_export`], for a chain of at most this age and length.
fn plan_within(view: &ExportView<'_>, age_max_ms: u64, increments_max: usize) -> Option<Export> {
    let Some(at) = view.exports.iter().rposition(|export| export.base) else {
        return view.may_base.then_some(Export::Base);
    };
    let base = &view.exports[at];
    let chain = &view.exports[at + 1..];
    // Use the absolute difference, so that a clock set backwards does not delay exports.
    let age = |export: &ExportRecord| view.now_ms.abs_diff(export.made_ms);
    let grown: u64 = chain.iter().map(|increment| increment.bytes).sum();
    let long = chain.len() >= increments_max || grown > base.bytes.max(EXPORT_INCREMENT_BYTES_MIN);
    // A node that did not accept the base is down or full, and is unlikely to accept the next one.
    let weak_age =
        if was_weak(base, view.nodes) { EXPORT_WEAK_AGE_MS } else { view.every_ms * WEAK_INTERVALS };
    let weak = || view.exports[at..].iter().any(|export| is_weak(export, view.nodes));
    let due = view.base_failed
        || age(base) >= age_max_ms
        || (long && view.news)
        || (age(base) >= weak_age && weak());
    if due && view.may_base {
        return Some(Export::Base);
    }
    let newest = chain.last().unwrap_or(base);
    (view.news && age(newest) >= pause_ms(view, base)).then_some(Export::Increment { from: newest.to })
}

/// The time between two increments. A fixed number of them triggers the next base, so they are
/// spaced out as the base grows.
fn pause_ms(view: &ExportView<'_>, base: &ExportRecord) -> u64 {
    let pause_ms = match view.entries {
        ENTRIES_MAX.. => 0,
        _ => base.bytes / BASE_BYTES_PER_PAUSE_MS,
    };
    view.every_ms.max(pause_ms.min(PAUSE_INTERVALS * view.every_ms))
}

/// The interim increments since the newest recorded export.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Interim {
    /// The last log entry in them.
    pub to: u64,
    /// When the last one started.
    pub made_ms: u64,
    /// Their total size.
    pub bytes: u64,
}

/// The planner's further input for a large catalogue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LargeView {
    /// Bytes of recent entries that the Raft log keeps.
    pub log_budget: u64,
    /// The mean time between recorded increments.
    pub record_period_ms: u64,
    /// A client waits for a recorded export.
    pub awaited: bool,
    pub interim: Option<Interim>,
    /// The log has changes that no interim increment holds either.
    pub news: bool,
}

/// An export, and whether the catalogue records it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Recorded(Export),
    /// An unrecorded increment of the log after this entry.
    Interim {
        from: u64,
    },
}

/// Like [`plan_export`], for a catalogue whose log keeps its recent entries.
pub(crate) fn plan_large_export(view: &ExportView<'_>, large: &LargeView) -> Option<Step> {
    let view = &ExportView { entries: 0, ..*view };
    let due = plan_within(view, u64::MAX, EXPORT_LARGE_INCREMENTS_MAX)?;
    let (Export::Increment { from }, [base, chain @ ..]) = (due, newest_chain(view.exports)) else {
        return Some(Step::Recorded(due));
    };
    let age = |made_ms| view.now_ms.abs_diff(made_ms);
    let newest_ms = chain.last().unwrap_or(base).made_ms;
    let interim = large.interim.unwrap_or(Interim { to: from, made_ms: newest_ms, bytes: 0 });
    let has_row = (chain.len() as u64) < EXPORT_RECORD_BURST + age(base.made_ms) / large.record_period_ms;
    // Interim increments expire, and so do the log entries that must replace them.
    let expires = age(newest_ms) >= large.record_period_ms || interim.bytes >= large.log_budget / 2;
    if large.awaited || has_row || expires {
        return Some(Step::Recorded(due));
    }
    (large.news && age(interim.made_ms) >= pause_ms(view, base)).then_some(Step::Interim { from: interim.to })
}

/// Counts the nodes that can store nothing as draining, unless that is all of them. Exports are coded for the
/// others, and are not repeated for their sake.
pub(crate) fn without_unwritable(
    mut nodes: Vec<NodeRecord>,
    is_unwritable: &dyn Fn(NodeId) -> bool,
) -> Vec<NodeRecord> {
    if nodes.iter().any(|node| node.takes_shards() && !is_unwritable(node.id)) {
        let unwritable = nodes.iter_mut().filter(|node| node.takes_shards() && is_unwritable(node.id));
        unwritable.for_each(|node| node.state = NodeState::Draining);
    }
    nodes
}

/// The newest base and the increments after it. Empty if there is no base.
pub(crate) fn newest_chain(exports: &[ExportRecord]) -> &[ExportRecord] {
    &exports[exports.iter().rposition(|export| export.base).unwrap_or(exports.len())..]
}

/// Whether the newest chain has a shard for each of so many nodes.
pub(crate) fn is_coded_for(exports: &[ExportRecord], nodes: usize) -> bool {
    let mut parts = newest_chain(exports).iter().flat_map(|export| &export.parts);
    parts.all(|part| part.scheme.n() >= nodes.min(STRIPE_SHARDS_MAX))
}

/// Whether a part is held by fewer than three quarters of the eligible nodes, or would not survive
/// the loss that [`export_layout`] provides for.
fn is_weak(export: &ExportRecord, nodes: &[NodeRecord]) -> bool {
    let counting: BTreeSet<NodeId> = nodes.iter().filter(|n| n.state.counts()).map(|n| n.id).collect();
    held_by_few(export, nodes, |node| counting.contains(node))
}

/// Whether the export would be weak even if none of its holders had been lost.
fn was_weak(export: &ExportRecord, nodes: &[NodeRecord]) -> bool {
    held_by_few(export, nodes, |_| true)
}

fn held_by_few(export: &ExportRecord, nodes: &[NodeRecord], counts: impl Fn(&NodeId) -> bool) -> bool {
    let takers = || nodes.iter().filter(|n| n.takes_shards());
    let could = takers().count().min(STRIPE_SHARDS_MAX);
    let goal = largest_survivable_loss(takers().map(|node| &node.region).collect());
    let regions: BTreeMap<NodeId, &Region> = nodes.iter().map(|node| (node.id, &node.region)).collect();
    export.parts.iter().any(|part| {
        let held = || part.shards.iter().filter_map(|shard| shard.node).filter(&counts);
        let survives =
            |goal: Policy| goal.is_kept(held().filter_map(|id| regions.get(&id).copied()), part.scheme.k());
        held().collect::<BTreeSet<_>>().len() * 4 < could * 3 || !goal.is_none_or(survives)
    })
}

/// Whether the newest base and its increments can be read from the nodes that answer, even after
/// the loss that [`export_layout`] provides for. Within one region that is the loss of a node.
pub(crate) fn is_chain_durable(exports: &[ExportRecord], nodes: &[NodeRecord]) -> bool {
    let Some(at) = exports.iter().rposition(|export| export.base) else { return false };
    let takers = || nodes.iter().filter(|node| node.takes_shards());
    let goal = largest_survivable_loss(takers().map(|node| &node.region).collect());
    let answering = nodes.iter().filter(|node| node.state.answers());
    let regions: BTreeMap<NodeId, &Region> = answering.map(|node| (node.id, &node.region)).collect();
    exports[at..].iter().flat_map(|export| &export.parts).all(|part| {
        let holders =
            part.shards.iter().filter_map(|shard| shard.node).filter(|node| regions.contains_key(node));
        match goal {
            Some(goal) => goal.is_kept(holders.map(|node| regions[&node]), part.scheme.k()),
            None => {
                holders.collect::<BTreeSet<_>>().len() >= part.scheme.k() + usize::from(takers().count() > 1)
            }
        }
    })
}

/// Whether the newest chain survives every policy that a new base would survive. Packs are of no
/// use after a loss that the catalogue does not survive.
pub(crate) fn chain_keeps(policies: &[Policy], exports: &[ExportRecord], nodes: &[NodeRecord]) -> bool {
    let (chosen, _) = export_layout(candidates(nodes));
    let answering = nodes.iter().filter(|node| node.state.answers());
    let regions: BTreeMap<NodeId, &Region> = answering.map(|node| (node.id, &node.region)).collect();
    policies.iter().filter(|policy| policy.is_kept(chosen.iter().map(|node| &node.region), 1)).all(|policy| {
        newest_chain(exports).iter().flat_map(|export| &export.parts).all(|part| {
            let mut holders: Vec<NodeId> = part.shards.iter().filter_map(|shard| shard.node).collect();
            // `is_kept` takes each entry for a node, but one node may hold several shards.
            if policy.nodes > 0 {
                holders.sort_unstable();
                holders.dedup();
            }
            policy.is_kept(holders.iter().filter_map(|node| regions.get(node).copied()), part.scheme.k())
        })
    })
}

/// The loss to survive: a provider if there are at least two, otherwise a region if there are at
/// least two.
fn largest_survivable_loss(regions: Vec<&Region>) -> Option<Policy> {
    [Policy::ONE_PROVIDER, Policy::default()]
        .into_iter()
        .find(|goal| goal.is_kept(regions.iter().copied(), 1))
}

/// Chooses an export's nodes and scheme. The export survives the loss of any one provider, however
/// few nodes the other providers have.
fn export_layout(candidates: Vec<Candidate>) -> (Vec<Candidate>, Scheme) {
    export_layout_for(&[], candidates)
}

/// Like [`export_layout`]. The export also survives each of the policies, if these nodes can.
pub(crate) fn export_layout_for(policies: &[Policy], candidates: Vec<Candidate>) -> (Vec<Candidate>, Scheme) {
    let mut chosen = interleave(interleave(candidates, Region::as_str), Region::provider);
    chosen.truncate(STRIPE_SHARDS_MAX);
    let regions = || chosen.iter().map(|node| &node.region);
    let wide = export_scheme(chosen.len(), regions().collect::<BTreeSet<_>>().len());
    let goal = largest_survivable_loss(regions().collect());
    let goals = || policies.iter().chain(&goal).filter(|goal| goal.is_kept(regions(), 1));
    let k = (1..=wide.k()).rfind(|k| goals().all(|goal| goal.is_kept(regions(), *k))).unwrap_or(1);
    let scheme =
        Scheme::new(k as u8, (wide.n() - k) as u8, wide.spread()).expect("k is at least 1 and below n");
    (chosen, scheme)
}

/// Orders the nodes round-robin by failure domain.
fn interleave(nodes: Vec<Candidate>, domain: fn(&Region) -> &str) -> Vec<Candidate> {
    let mut turns = BTreeMap::<String, usize>::new();
    let number = |node: Candidate| {
        let turn = turns.entry(domain(&node.region).into()).or_default();
        *turn += 1;
        (*turn, node)
    };
    let mut numbered: Vec<_> = nodes.into_iter().map(number).collect();
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, node)| node).collect()
}

/// The scheme of an export over `nodes` nodes in `regions` regions: one shard per node, any third
/// of which suffices. Exports are small, and are needed when most of the cluster is gone.
pub fn export_scheme(nodes: usize, regions: usize) -> Scheme {
    let n = nodes.clamp(2, STRIPE_SHARDS_MAX);
    let k = (n / 3).max(1);
    let spread = n.div_ceil(regions.max(1));
    Scheme::new(k as u8, (n - k) as u8, spread as u8).expect("k and m are at least 1 and together at most 32")
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{ExportPart, ShardRecord};
    use farshore_core::id::{ExportId, PackId, ShardHash};
    use farshore_core::topology::NodeState;

    fn nodes(count: u64) -> Vec<NodeRecord> {
        let node = |id: u64| NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: format!("a/r{}", id % 3).parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state: NodeState::Up,
        };
        (0..count).map(node).collect()
    }

    fn export(base: bool, to: u64, made_ms: u64, holders: u64) -> ExportRecord {
        let shard = |node| ShardRecord { node: Some(NodeId(node)), hash: ShardHash([1; 32]) };
        let scheme = export_scheme(6, 3);
        let shards = (0..holders).map(shard).collect();
        let parts = vec![ExportPart { pack: PackId([1; 32]), len: 10, scheme, shards }];
        ExportRecord {
            id: ExportId([to as u8; 16]),
            base,
            from: 0,
            to,
            time_ms: 0,
            made_ms,
            bytes: 10,
            parts,
        }
    }

    fn view<'a>(exports: &'a [ExportRecord], nodes: &'a [NodeRecord], now_ms: u64) -> ExportView<'a> {
        ExportView {
            exports,
            nodes,
            news: true,
            entries: 1,
            may_base: true,
            base_failed: false,
            now_ms,
            every_ms: 10_000,
        }
    }

    fn due(exports: &[ExportRecord], nodes: &[NodeRecord], news: bool, now_ms: u64) -> Option<Export> {
        plan_export(&ExportView { news, ..view(exports, nodes, now_ms) })
    }

    #[test]
    fn exports_survive_what_the_policies_name() {
        let policy = |text: &str| [text.parse::<Policy>().unwrap()];
        let nodes = nodes(6);
        let on_four = [export(true, 1, 0, 4)];
        let on_all = [export(true, 1, 0, 6)];
        assert!(is_chain_durable(&on_four, &nodes));
        assert!(!chain_keeps(&policy("1 region + 1 node"), &on_four, &nodes));
        assert!(chain_keeps(&policy("1 region + 1 node"), &on_all, &nodes));
        assert!(chain_keeps(&policy("3 regions"), &on_four, &nodes), "no base would survive it");
        let mut doubled = [export(true, 1, 0, 3)];
        doubled[0].parts[0].shards.extend_from_within(..2);
        assert!(!chain_keeps(&policy("2 nodes"), &doubled, &nodes));
        assert_eq!(export_layout_for(&policy("2 regions + 1 node"), candidates(&nodes)).1.k(), 1);
    }

    #[test]
    fn increments_of_a_large_catalogue_come_more_rarely() {
        let large = [ExportRecord { bytes: 3 << 30, ..export(true, 5, 1_000, 6) }];
        assert_eq!(due(&large, &nodes(6), true, 41_000), None);
        assert_eq!(due(&large, &nodes(6), true, 61_000), Some(Export::Increment { from: 5 }));
        // The log may soon be truncated.
        let cut = plan_export(&ExportView { entries: ENTRIES_MAX, ..view(&large, &nodes(6), 41_000) });
        assert_eq!(cut, Some(Export::Increment { from: 5 }));
    }

    #[test]
    fn increments_go_on_while_a_base_is_under_way_or_has_failed() {
        let nodes = nodes(6);
        let old = [export(true, 5, 1_000, 6)];
        let view = view(&old, &nodes, 1_000 + EXPORT_BASE_AGE_MS);
        assert_eq!(plan_export(&view), Some(Export::Base));
        let busy = ExportView { may_base: false, ..view };
        assert_eq!(plan_export(&busy), Some(Export::Increment { from: 5 }));
        assert_eq!(plan_export(&ExportView { exports: &[], ..busy }), None, "an increment needs a base");
    }

    /// A failed base is retried promptly, or its alert would stay for a day after the cause is
    /// fixed.
    #[test]
    fn a_base_that_failed_is_tried_again_although_none_is_due() {
        let nodes = nodes(6);
        let young = [export(true, 5, 1_000, 6)];
        let failed = ExportView { base_failed: true, ..view(&young, &nodes, 11_000) };
        assert_eq!(plan_export(&failed), Some(Export::Base));
        let resting = ExportView { may_base: false, ..failed };
        assert_eq!(plan_export(&resting), Some(Export::Increment { from: 5 }));
    }

    #[test]
    fn a_base_that_a_full_node_never_takes_is_not_made_each_minute() {
        let three = nodes(3);
        let held_by_two = [export(true, 5, 1_000, 2)];
        assert_eq!(due(&held_by_two, &three, false, 3_000_000), None);
        assert_eq!(due(&held_by_two, &three, false, 1_000 + EXPORT_WEAK_AGE_MS), Some(Export::Base));
    }

    #[test]
    fn first_a_base_then_increments_while_the_log_changes() {
        let nodes = nodes(6);
        assert_eq!(due(&[], &nodes, false, 0), Some(Export::Base));
        let mut exports = vec![export(true, 5, 1_000, 6)];
        assert_eq!(due(&exports, &nodes, false, 900_000), None);
        assert_eq!(due(&exports, &nodes, true, 10_999), None, "not more often than asked");
        assert_eq!(due(&exports, &nodes, true, 11_000), Some(Export::Increment { from: 5 }));
        exports.push(export(false, 9, 11_000, 6));
        assert_eq!(due(&exports, &nodes, true, 22_000), Some(Export::Increment { from: 9 }));
        assert_eq!(due(&exports, &nodes, true, 0), Some(Export::Increment { from: 9 }), "a clock set back");
    }

    #[test]
    fn a_base_again_each_day_and_when_increments_pile_up() {
        let nodes = nodes(6);
        let mut exports = vec![export(true, 5, 1_000, 6)];
        assert_eq!(due(&exports, &nodes, false, 1_000 + EXPORT_BASE_AGE_MS), Some(Export::Base));
        exports.push(ExportRecord { bytes: EXPORT_INCREMENT_BYTES_MIN + 1, ..export(false, 9, 11_000, 6) });
        assert_eq!(due(&exports, &nodes, true, 11_001), Some(Export::Base));
        assert_eq!(due(&exports, &nodes, false, 11_001), None, "nothing has changed since");
        exports.truncate(1);
        exports.extend((0..EXPORT_INCREMENTS_MAX as u64).map(|i| export(false, 10 + i, 11_000, 6)));
        assert_eq!(due(&exports, &nodes, true, 11_001), Some(Export::Base));
    }

    #[test]
    fn a_chain_with_few_holders_is_replaced_after_a_delay() {
        let six = nodes(6);
        let weak = [export(true, 5, 1_000, 6), export(false, 9, 11_000, 4)];
        assert_eq!(due(&weak, &six, false, 60_999), None);
        assert_eq!(due(&weak, &six, false, 61_000), Some(Export::Base));
        let strong = [export(true, 5, 1_000, 6), export(false, 9, 11_000, 5)];
        assert_eq!(due(&strong, &six, false, 61_000), None);
        let mut lost = six.clone();
        lost[..2].iter_mut().for_each(|node| node.state = NodeState::Lost);
        assert_eq!(due(&strong, &lost, false, 61_000), None, "no other node could hold a shard");
        lost[0].id = NodeId(17);
        lost[0].state = NodeState::Up;
        lost[1].id = NodeId(18);
        lost[1].state = NodeState::Up;
        assert_eq!(due(&strong, &lost, false, 61_000), Some(Export::Base), "two were replaced");
    }

    #[test]
    fn a_chain_is_durable_only_if_every_export_survives_a_region_that_is_up() {
        let mut six = nodes(6);
        let chain = |base, increment| [export(true, 5, 0, base), export(false, 9, 0, increment)];
        assert!(is_chain_durable(&chain(6, 4), &six));
        assert!(!is_chain_durable(&chain(2, 6), &six), "a base from before all nodes had joined");
        assert!(!is_chain_durable(&[], &six));
        let mut one_region = nodes(6);
        one_region.iter_mut().for_each(|node| node.region = six[0].region.clone());
        assert!(is_chain_durable(&chain(3, 6), &one_region) && !is_chain_durable(&chain(2, 6), &one_region));
        for down in [0, 3] {
            six[down].state = NodeState::Down;
        }
        assert!(is_chain_durable(&chain(6, 6), &six));
        assert!(!is_chain_durable(&chain(6, 4), &six));
    }

    const DAY_MS: u64 = EXPORT_BASE_AGE_MS;
    const LARGE: LargeView = LargeView {
        log_budget: 1 << 30,
        record_period_ms: 1_800_000,
        awaited: false,
        interim: None,
        news: true,
    };

    fn large_base() -> ExportRecord {
        ExportRecord { bytes: 100 << 30, ..export(true, 5, 0, 6) }
    }

    #[test]
    fn a_base_lasts_a_day_for_each_mebibyte_unless_the_catalogue_is_large() {
        let nodes = nodes(6);
        let exports = [ExportRecord { bytes: 20 << 20, ..large_base() }];
        let after = |days| ExportView { news: false, ..view(&exports, &nodes, days * DAY_MS) };
        assert_eq!([19, 20].map(|days| plan_export(&after(days))), [None, Some(Export::Base)]);
        assert_eq!(plan_large_export(&after(365), &LARGE), None);
    }

    #[test]
    fn a_larger_catalogue_that_never_rests_is_exported_whole_less_often() {
        assert_eq!([1_000_000, 100_000_000, 810_000_000].map(days_between_bases), [7, 78, 168]);
    }

    fn days_between_bases(chunks: u64) -> u64 {
        let counts = crate::catalogue::Counts { chunks, packs: chunks / 32, ..Default::default() };
        let mut large = LargeView { record_period_ms: counts.record_period_ms(), ..LARGE };
        let nodes = nodes(6);
        let mut exports = vec![large_base()];
        let step_ms = large.record_period_ms.div_ceil(4);
        let mut now_ms = 0;
        loop {
            now_ms += step_ms;
            let newest = exports.last().unwrap();
            assert!(now_ms - newest.made_ms <= 4 * step_ms, "interim increments would expire");
            match plan_large_export(&ExportView { entries: 9_999, ..view(&exports, &nodes, now_ms) }, &large)
            {
                Some(Step::Recorded(Export::Base)) => break,
                Some(Step::Recorded(Export::Increment { from })) => {
                    assert_eq!(from, newest.to);
                    exports.push(export(false, now_ms, now_ms, 6));
                    large.interim = None;
                }
                Some(Step::Interim { from }) => {
                    assert_eq!(from, large.interim.map_or(newest.to, |interim| interim.to));
                    large.interim = Some(Interim { to: now_ms, made_ms: now_ms, bytes: 10 });
                }
                None => panic!("changes wait longer than the pause"),
            }
        }
        (now_ms + DAY_MS / 2) / DAY_MS
    }

    #[test]
    fn an_increment_is_recorded_if_it_is_awaited_or_the_log_may_lose_its_entries() {
        let nodes = nodes(6);
        let mut exports = vec![large_base()];
        exports.resize(1 + EXPORT_RECORD_BURST as usize, export(false, 9, 0, 6));
        let view = view(&exports, &nodes, 300_000);
        let after = |made_ms, bytes| LargeView { interim: Some(Interim { to: 12, made_ms, bytes }), ..LARGE };
        assert_eq!(plan_large_export(&view, &after(200_000, 1)), Some(Step::Interim { from: 12 }));
        assert_eq!(plan_large_export(&view, &after(200_001, 1)), None);
        assert_eq!(plan_large_export(&view, &LargeView { news: false, ..after(200_000, 1) }), None);
        let recorded = Some(Step::Recorded(Export::Increment { from: 9 }));
        assert_eq!(plan_large_export(&view, &after(200_001, 1 << 29)), recorded);
        let urgent = ExportView { every_ms: 0, ..view };
        assert_eq!(plan_large_export(&urgent, &after(200_001, 1)), Some(Step::Interim { from: 12 }));
        assert_eq!(plan_large_export(&urgent, &LargeView { awaited: true, ..after(200_001, 1) }), recorded);
    }

    #[test]
    fn any_third_of_the_nodes_is_enough() {
        let shape = |nodes, regions| <(u8, u8, u8)>::from(export_scheme(nodes, regions));
        assert_eq!([shape(1, 1), shape(2, 1), shape(3, 3)], [(1, 1, 2), (1, 1, 2), (1, 2, 1)]);
        assert_eq!([shape(6, 3), shape(9, 3), shape(100, 5)], [(2, 4, 2), (3, 6, 3), (10, 22, 7)]);
    }

    #[test]
    fn an_export_survives_the_provider_that_has_most_nodes() {
        for (total, small, k) in [(12, 2, 2), (12, 6, 4), (100, 3, 3), (100, 20, 10)] {
            let mut all = nodes(total);
            all.iter_mut().rev().take(small).for_each(|node| node.region = "b/r".parse().unwrap());
            let (chosen, scheme) = export_layout(all.iter().map(Candidate::from).collect());
            assert_eq!((chosen.len(), scheme.k()), (scheme.n(), k), "{small} of {total}");
            assert!(Policy::ONE_PROVIDER.is_kept(chosen.iter().map(|node| &node.region), k));
        }
    }
}
