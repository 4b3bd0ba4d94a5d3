//! Topology calls: plan, stage and apply changes, and migrate regions. Any node can serve them. It
//! validates against a linearizable view, and the command is refused if the topology epoch has
//! changed since.

use super::auth::carry_out;
use super::internal;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::Shared;
use crate::plan::Routes;
use crate::plan::preview::{Coded, Outlook, Preview, PreviewScan, Strength, nodes_after, outlook};
use crate::raft::voters::can_spare;
use farshore_core::catalogue::{Command, Refusal};
use farshore_core::host::compute;
use farshore_core::id::PackNo;
use farshore_core::limits::{PAGE_ROWS_MAX, TOPOLOGY_CHANGES_MAX};
use farshore_core::policy::{Policy, PolicyError};
use farshore_core::topology::{Change, NodeRecord, NodeState, Region};
use farshore_core::units::Bytes;
use farshore_proto::convert::{exactly, list};
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{
    ApplyTopologyRequest, CancelMigrationRequest, LinkBytes, MigrateRequest, NodeBytes, PackStrength,
    PlanTopologyReply, PlanTopologyRequest, PolicyCode, PolicyOutlook, StageTopologyRequest, TopologyChange,
    TopologyReply,
};
use std::collections::BTreeMap;

/// Previews changes without applying them.
pub async fn plan(shared: &Shared, request: PlanTopologyRequest) -> Result<PlanTopologyReply, ApiError> {
    let asked = changes_of(request.changes)?;
    let added: Vec<NodeRecord> =
        list(request.added, TOPOLOGY_CHANGES_MAX, "nodes thought of", NodeRecord::try_from)?;
    let view = confirmed(shared).await?;
    let intent = view.intent().map_err(internal)?;
    let mut changes = if request.alone { Vec::new() } else { intent.staged };
    changes.retain(|staged| asked.iter().all(|change| change.node() != staged.node()));
    changes.extend(asked);
    let moved = moved_of(&request.migrate_from, &request.migrate_to)?;
    if let Some((from, _)) = &moved {
        let leaving = leaving(&view, from)?;
        changes.retain(|change| leaving.iter().all(|leaves| leaves.node() != change.node()));
        changes.extend(leaving);
    }
    let found = look(shared, &view, &changes, &added, moved.as_ref(), false).await?;
    Ok(found.into_wire(intent.epoch, changes))
}

/// Replaces the staged changes.
pub async fn stage(
    shared: &Shared,
    caller: Caller,
    request: StageTopologyRequest,
) -> Result<TopologyReply, ApiError> {
    let (token, epoch) = (token(&request.request)?, request.epoch);
    let changes = changes_of(request.changes)?;
    done(shared, caller, epoch, Command::StageTopology { request: token, epoch, changes }).await
}

/// Validates and applies changes.
pub async fn apply(
    shared: &Shared,
    caller: Caller,
    request: ApplyTopologyRequest,
) -> Result<TopologyReply, ApiError> {
    let (token, epoch) = (token(&request.request)?, request.epoch);
    let view = confirmed(shared).await?;
    let intent = view.intent().map_err(internal)?;
    // A retry after a lost reply: the staged changes are gone, but the request id identifies it.
    let again = intent.epoch.checked_sub(1) == Some(epoch) && intent.request == token;
    let changes = if request.staged { intent.staged } else { changes_of(request.changes)? };
    if !again && intent.epoch != epoch {
        return Err(Refusal::StaleTopology(intent.epoch).into());
    }
    if !again {
        if changes.is_empty() {
            return Err(ApiError::Invalid(
                "nothing is staged; `farshore cluster plan` stages changes".into(),
            ));
        }
        let found = look(shared, &view, &changes, &[], None, request.recode).await?;
        if !found.refused.is_empty() {
            return Err(ApiError::Invalid(found.refused.join("; ")));
        }
        if found.preview.given_up > 0 && !request.accept_loss {
            return Err(ApiError::Invalid(format!(
                "{} packs could be read again if the lost nodes came back, and never without them; say --accept-loss if they \
                 are gone for good",
                found.preview.given_up
            )));
        }
    }
    done(shared, caller, epoch, Command::ChangeTopology { request: token, epoch, changes }).await
}

/// Validates and starts the migration of one region to another.
pub async fn migrate(
    shared: &Shared,
    caller: Caller,
    request: MigrateRequest,
) -> Result<TopologyReply, ApiError> {
    let (token, epoch, cold) = (token(&request.request)?, request.epoch, request.cold);
    let moved = moved_of(&request.from, &request.to)?;
    let moved = moved.ok_or_else(|| ApiError::Invalid("a migration has two regions".into()))?;
    let view = confirmed(shared).await?;
    let intent = view.intent().map_err(internal)?;
    let again = intent.epoch.checked_sub(1) == Some(epoch) && intent.request == token;
    if !again {
        let changes = leaving(&view, &moved.0)?;
        let found = look(shared, &view, &changes, &[], Some(&moved), false).await?;
        if !found.refused.is_empty() {
            return Err(ApiError::Invalid(found.refused.join("; ")));
        }
    }
    let (from, to) = moved;
    done(shared, caller, epoch, Command::Migrate { request: token, epoch, from, to, cold }).await
}

/// Cancels a migration. Shards that have already moved stay where they are.
pub async fn cancel_migration(
    shared: &Shared,
    caller: Caller,
    request: CancelMigrationRequest,
) -> Result<TopologyReply, ApiError> {
    let (token, epoch, from) = (token(&request.request)?, request.epoch, request.from.parse()?);
    done(shared, caller, epoch, Command::EndMigration { request: token, epoch, from, keep: true }).await
}

/// Parses the source and target regions; `None` if both are empty.
fn moved_of(from: &str, to: &str) -> Result<Option<(Region, Region)>, ApiError> {
    match (from, to) {
        ("", "") => Ok(None),
        (from, to) => Ok(Some((from.parse()?, to.parse()?))),
    }
}

/// A drain for each node of the region that is neither lost nor retired.
fn leaving(view: &View, from: &Region) -> Result<Vec<Change>, ApiError> {
    let nodes = view.nodes().map_err(internal)?.into_iter();
    let here = nodes.filter(|node| node.region == *from);
    Ok(here.filter(|node| node.state.counts()).map(|node| Change::Drain(node.id)).collect())
}

/// Reasons to refuse a migration, in addition to those for each drain.
fn no_way(nodes: &[NodeRecord], preview: &Preview, (from, to): &(Region, Region)) -> Vec<String> {
    let mut refused = Vec::new();
    if !nodes.iter().any(|node| node.region == *from && node.state.counts()) {
        refused.push(format!("region {from} has no node that could be emptied"));
    }
    if !nodes.iter().any(|node| node.region == *to && node.takes_shards()) || from == to {
        refused.push(format!(
            "region {to} has no node that could take what is in {from}; add nodes there first"
        ));
    }
    let bytes = |arrives: bool| {
        let leaves = preview.links.iter().filter(|((begin, _), _)| begin == from);
        leaves.filter(|((_, end), _)| (end == to) == arrives).map(|(_, bytes)| bytes).sum::<u64>()
    };
    // A stripe that already has shards in the target region may not fit there, and the rest goes
    // elsewhere, as in a drain. If that is over two thirds of the data, the target is wrong or too
    // small.
    let astray = bytes(false);
    if astray > 2 * bytes(true) && refused.is_empty() {
        refused.push(format!(
            "not all of it fits into {to} without weakening packs: {} would go elsewhere; add nodes there, or drain the nodes \
             of {from} (farshore cluster plan --drain)",
            Bytes(astray)
        ));
    }
    refused
}

async fn done(
    shared: &Shared,
    caller: Caller,
    epoch: u64,
    command: Command,
) -> Result<TopologyReply, ApiError> {
    carry_out(shared, caller, command).await?;
    Ok(TopologyReply { epoch: epoch + 1 })
}

async fn confirmed(shared: &Shared) -> Result<View, ApiError> {
    shared.consensus.read_index().await?;
    shared.view().map_err(internal)
}

fn token(bytes: &[u8]) -> Result<[u8; 16], ApiError> {
    let token: [u8; 16] = exactly(bytes, "a request's number")?;
    match token {
        none if none == [0; 16] => Err(ApiError::Invalid("a request's number is drawn at random".into())),
        _ => Ok(token),
    }
}

fn changes_of(changes: Vec<TopologyChange>) -> Result<Vec<Change>, ApiError> {
    list(changes, TOPOLOGY_CHANGES_MAX, "changes", Change::try_from)
}

/// The predicted effect of topology changes, and the reasons to refuse them.
struct Found {
    nodes: Vec<NodeRecord>,
    preview: Preview,
    policies: BTreeMap<Policy, (u64, Outlook)>,
    refused: Vec<String>,
    price_micros: u64,
}

/// Evaluates changes against all packs. With `recode`, packs too wide for the remaining nodes may
/// be re-encoded. A migration always allows that.
async fn look(
    shared: &Shared,
    view: &View,
    changes: &[Change],
    added: &[NodeRecord],
    moved: Option<&(Region, Region)>,
    recode: bool,
) -> Result<Found, ApiError> {
    let nodes = view.nodes().map_err(internal)?;
    let after = nodes_after(&nodes, changes, added);
    let routes = Routes::of(&view.migrations().map_err(internal)?).with(moved);
    let promised = view.policies().map_err(internal)?;
    let mut policies = BTreeMap::<Policy, (u64, Vec<String>)>::new();
    for (repo, policy) in &promised {
        let known = policies.entry(*policy).or_default();
        known.0 += 1;
        // Two names are enough for the message.
        if known.1.len() < 2 {
            known.1.extend(view.repo(*repo).map_err(internal)?.map(|repo| repo.name.to_string()));
        }
    }
    let scan = PreviewScan::begin(&nodes, &after, routes).promising(promised);
    let recode = recode || moved.is_some();
    let mut scan = if recode { scan.recoding() } else { scan };
    let mut from = Some(PackNo(0));
    while let Some(start) = from {
        let page = view.all_packs(start, PAGE_ROWS_MAX).map_err(internal)?;
        page.rows.iter().for_each(|pack| scan.feed(pack));
        from = page.next;
        tokio::task::yield_now().await;
    }
    let mut preview = scan.end();
    preview.given_up += last_copies(view, &nodes, changes).map_err(internal)?;
    let (mut looked, mut names) = (BTreeMap::new(), BTreeMap::new());
    for (policy, (count, some)) in policies {
        let (before, after) = (nodes.clone(), after.clone());
        let seen = compute(shared.host.compute.as_ref(), move || outlook(&policy, &before, &after)).await;
        looked.insert(policy, (count, seen));
        names.insert(policy, some);
    }
    let mut refused = why_not(&nodes, changes, &preview, recode);
    // Weakening caused by earlier drains does not block other kinds of change.
    let empties = moved.is_some() || changes.iter().any(|change| matches!(change, Change::Drain(_)));
    for (repo, packs) in preview.weakened.iter().filter(|_| empties) {
        let repo = view.repo(*repo).map_err(internal)?;
        let (name, policy) =
            repo.map(|repo| (repo.name.to_string(), repo.policy.to_string())).unwrap_or_default();
        refused.push(format!(
            "{packs} packs of repository {name} would not survive the loss of {policy} any more: too much would lie with one \
             provider; add nodes of another one first, then have everything coded anew: farshore policy --survive"
        ));
    }
    refused.extend(broken(&looked, &names));
    refused.extend(moved.into_iter().flat_map(|moved| no_way(&nodes, &preview, moved)));
    let voters = shared.consensus.standing().voters;
    for change in changes.iter().filter(|change| !matches!(change, Change::Keep(_))) {
        // A node that leaves in the same change cannot take the vote.
        if !can_spare(&after, &voters, change.node()) {
            let name = name_of(&nodes, *change);
            refused.push(format!(
                "node {name} votes and no other can take its place; add a node first{}",
                or_wait(&nodes, changes)
            ));
        }
    }
    let upkeep = view.upkeep().map_err(internal)?;
    let price = |(link, bytes): (&(Region, Region), &u64)| upkeep.price_micros(&link.0, &link.1, *bytes);
    let price_micros = preview.links.iter().map(price).sum();
    Ok(Found { nodes, preview, policies: looked, refused, price_micros })
}

/// Counts condemned copies on the nodes to be removed whose packs are unreadable without them.
/// Repair would reclaim these copies if the nodes returned.
fn last_copies(view: &View, nodes: &[NodeRecord], changes: &[Change]) -> Result<u64, CatalogueError> {
    let answers = |id| nodes.iter().any(|node| node.id == id && node.state.answers());
    let removed = changes.iter().filter(|change| matches!(change, Change::Remove(_)));
    let (mut last, mut after) = (0, None);
    for node in removed.map(|change| change.node()) {
        loop {
            let page = view.condemned(node, after, PAGE_ROWS_MAX)?;
            for copy in page.rows {
                let pack = view.pack_of_stripe(copy.shard.stripe)?;
                last += u64::from(pack.is_some_and(|pack| pack.stripe.is_lost(answers)));
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(last)
}

fn name_of(nodes: &[NodeRecord], change: Change) -> String {
    let node = nodes.iter().find(|node| node.id == change.node());
    node.map_or_else(|| change.node().to_string(), |node| node.name.to_string())
}

/// Reasons to refuse individual changes, and shards that cannot be moved.
fn why_not(nodes: &[NodeRecord], changes: &[Change], preview: &Preview, recode: bool) -> Vec<String> {
    let mut refused = Vec::new();
    for change in changes {
        let name = name_of(nodes, *change);
        let state = nodes.iter().find(|node| node.id == change.node()).map(|node| node.state);
        let holds = preview.stored.get(&change.node()).is_some_and(|(before, _)| *before > 0);
        match (change, state) {
            (_, None) => refused.push(format!("there is no node {name}")),
            (Change::Drain(_), Some(NodeState::Lost)) => {
                refused.push(format!(
                    "node {name} is lost: its shards are rebuilt elsewhere already; remove it"
                ));
            }
            (Change::Drain(_), Some(NodeState::Retired)) => refused.push(format!("node {name} is retired")),
            (Change::Keep(_), Some(state)) if !matches!(state, NodeState::Draining | NodeState::Lost) => {
                refused.push(format!("node {name} is {}: it is not being emptied", state.word()));
            }
            (Change::Remove(_), Some(NodeState::Suspect | NodeState::Down)) if holds => {
                refused.push(format!(
                    "node {name} is silent and holds shards: bring it back and drain it, or wait until it is lost, when they \
                     are rebuilt elsewhere"
                ));
            }
            (Change::Remove(_), Some(state)) if state.counts() && holds => {
                refused.push(format!("node {name} is {} and holds shards; drain it instead", state.word()));
            }
            _ => {}
        }
    }
    let empties = changes.iter().any(|change| matches!(change, Change::Drain(_)));
    let smaller =
        "if the cluster is to be smaller, `farshore cluster drain NODE --recode` has them coded anew; else ";
    let smaller = if recode { "" } else { smaller };
    for (scheme, shards) in preview.stuck.iter().filter(|_| empties) {
        refused.push(format!(
            "{shards} shards of packs coded {scheme} would find no other node within the spread limit; {smaller}add a node \
             first, best in the same region{}",
            or_wait(nodes, changes)
        ));
    }
    refused.extend(empties.then(|| no_room(nodes, changes, preview)).into_iter().flatten());
    refused
}

/// Names the regions that lack the capacity for the shards they would receive. Capacity is summed
/// per region, because repair skips a full node and uses its neighbours.
fn no_room(nodes: &[NodeRecord], changes: &[Change], preview: &Preview) -> Vec<String> {
    let stays =
        |node: &&NodeRecord| node.takes_shards() && changes.iter().all(|change| change.node() != node.id);
    let mut regions = BTreeMap::<&Region, (u64, u64)>::new();
    for node in nodes.iter().filter(stays) {
        let (before, after) = preview.stored.get(&node.id).copied().unwrap_or_default();
        let (lacking, room) = regions.entry(&node.region).or_default();
        *lacking += after.saturating_sub(before.max(node.capacity));
        *room += node.capacity.saturating_sub(after);
    }
    let full = regions.into_iter().filter(|(_, (lacking, room))| lacking > room);
    full.map(|(region, (lacking, room))| {
        let more = Bytes(lacking - room);
        format!("the nodes that stay in {region} have no room for {more}; add nodes there first")
    })
    .collect()
}

/// The advice to wait for unreachable nodes, if any remain. They get no shards and no vote until
/// they return.
fn or_wait(nodes: &[NodeRecord], changes: &[Change]) -> String {
    let silent = |node: &&NodeRecord| matches!(node.state, NodeState::Suspect | NodeState::Down);
    let stays = |node: &&NodeRecord| changes.iter().all(|change| change.node() != node.id);
    let names: Vec<_> = nodes.iter().filter(silent).filter(stays).map(|node| node.name.as_str()).collect();
    if names.is_empty() { String::new() } else { format!(", or wait for {}, silent now", names.join(", ")) }
}

/// Names the policies that can be met now but not after the changes.
fn broken(policies: &BTreeMap<Policy, (u64, Outlook)>, names: &BTreeMap<Policy, Vec<String>>) -> Vec<String> {
    let mut refused = Vec::new();
    for (policy, (count, seen)) in policies {
        if let (Ok(_), Err(why)) = (&seen.before, &seen.after) {
            let names = names.get(policy).map_or_else(String::new, |names| names.join(", "));
            let more = if *count > 2 { format!(" and {} more", count - 2) } else { String::new() };
            refused.push(format!("repository {names}{more}: {why}"));
        }
    }
    refused
}

impl Found {
    fn into_wire(self, epoch: u64, changes: Vec<Change>) -> PlanTopologyReply {
        let Found { nodes, preview, policies, refused, price_micros } = self;
        let stored = nodes.into_iter().filter_map(|node| {
            let (before, after) = preview.stored.get(&node.id).copied()?;
            Some(NodeBytes { node: Some(node.into()), before, after })
        });
        let links = preview.links.into_iter().map(link_bytes);
        let policies = policies.into_values().map(|(repositories, seen)| PolicyOutlook {
            survive: seen.policy.to_string(),
            repositories,
            before: Some(code(seen.before)),
            after: Some(code(seen.after)),
        });
        PlanTopologyReply {
            epoch,
            changes: changes.into_iter().map(Into::into).collect(),
            packs: preview.packs,
            moves: preview.moves,
            moved_bytes: preview.moved_bytes,
            links: links.collect(),
            nodes: stored.collect(),
            policies: policies.collect(),
            before: Some(strength(preview.before)),
            after: Some(strength(preview.after)),
            refused,
            price_micros,
            given_up: preview.given_up,
        }
    }
}

fn code(coded: Result<Coded, PolicyError>) -> PolicyCode {
    match coded {
        Err(why) => PolicyCode { impossible: why.to_string(), ..PolicyCode::default() },
        Ok(Coded { scheme, nodes_alone, with_regions }) => PolicyCode {
            impossible: String::new(),
            scheme: Some(scheme.into()),
            loss_nodes: nodes_alone,
            loss_regions: with_regions,
        },
    }
}

fn strength(strength: Strength) -> PackStrength {
    let Strength { at_target, spare, spare_after_region } = strength;
    PackStrength { at_target, spare, spare_after_region }
}

/// Converts a link's traffic to its wire form.
pub(super) fn link_bytes(((from, to), bytes): ((Region, Region), u64)) -> LinkBytes {
    LinkBytes { from: from.into(), to: to.into(), bytes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::NodeId;

    fn node(id: u64, region: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: region.parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state,
        }
    }

    #[test]
    fn a_policy_is_broken_only_by_what_breaks_it() {
        let nodes: Vec<_> =
            (0..6).map(|id| node(id + 1, ["p/a", "p/b", "p/c"][id as usize % 3], NodeState::Up)).collect();
        let two = Policy { regions: 2, ..Policy::default() };
        let three = Policy { regions: 3, ..Policy::default() };
        let gone = [Change::Drain(NodeId(1)), Change::Drain(NodeId(4))];
        let after = nodes_after(&nodes, &gone, &[]);
        let looked = [two, three].map(|policy| (policy, (5, outlook(&policy, &nodes, &after))));
        let names = BTreeMap::from([(two, vec!["a".to_string(), "b".to_string()])]);
        let refused = broken(&looked.into(), &names);
        let [one] = refused.as_slice() else { panic!("{refused:?}") };
        assert!(one.contains("repository a, b and 3 more") && one.contains("nearest possible goal"), "{one}");
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        let states = [NodeState::Up, NodeState::Lost, NodeState::Retired];
        let nodes: Vec<_> = (1..).zip(states).map(|(id, state)| node(id, "p/a", state)).collect();
        let mut preview = Preview::default();
        preview.stored.insert(NodeId(1), (5, 0));
        let ids = [1, 2, 3, 9].map(NodeId);
        let count = |change: fn(NodeId) -> Change| {
            ids.map(|id| why_not(&nodes, &[change(id)], &preview, false).len())
        };
        assert_eq!(count(Change::Drain), [0, 1, 1, 1]);
        assert_eq!(count(Change::Keep), [1, 0, 1, 1]);
        assert_eq!(count(Change::Remove), [1, 0, 0, 1]);
    }

    /// A drain, like a migration, must check the capacity of the remaining nodes.
    #[test]
    fn nobody_is_emptied_into_nodes_that_have_no_room() {
        let nodes: Vec<_> = (1..4).map(|id| node(id, "p/a", NodeState::Up)).collect();
        // Each node has a capacity of one byte, and the second would get two. The third is either
        // over capacity already or empty.
        let refused = |third| {
            let stored = [(NodeId(1), (1, 0)), (NodeId(2), (1, 2)), (NodeId(3), third)].into();
            let preview = Preview { stored, ..Preview::default() };
            why_not(&nodes, &[Change::Drain(NodeId(1))], &preview, false)
        };
        assert_eq!(refused((5, 5)).len(), 1);
        assert!(refused((5, 5))[0].starts_with("the nodes that stay in p/a have no room for 1 B"));
        assert_eq!(refused((0, 0)), Vec::<String>::new());
    }

    /// A shard that was already rebuilt in the target region must not block the migration.
    #[test]
    fn a_region_moves_although_some_shards_go_elsewhere() {
        let regions = ["p/a", "p/b", "p/c"];
        let nodes: Vec<_> = (1..).zip(regions).map(|(id, at)| node(id, at, NodeState::Up)).collect();
        let [a, b, c] = regions.map(|region| region.parse::<Region>().unwrap());
        let refused = |(arrives, astray)| {
            let links = [((a.clone(), b.clone()), arrives), ((a.clone(), c.clone()), astray)].into();
            no_way(&nodes, &Preview { links, ..Preview::default() }, &(a.clone(), b.clone())).len()
        };
        assert_eq!([(9, 0), (9, 1), (9, 10), (1, 9), (0, 9)].map(refused), [0, 0, 0, 1, 1]);
    }

    /// The message must mention a briefly unreachable node, not only advise adding another.
    #[test]
    fn silent_nodes_are_named_before_new_ones_are_bought() {
        let states = [NodeState::Up, NodeState::Suspect, NodeState::Down, NodeState::Lost];
        let nodes: Vec<_> = (1..).zip(states).map(|(id, state)| node(id, "p/a", state)).collect();
        let mut preview = Preview::default();
        preview.stuck.insert("2+1".into(), 1);
        let why =
            |drained: u64| why_not(&nodes, &[Change::Drain(NodeId(drained))], &preview, false).remove(0);
        assert!(why(1).ends_with("best in the same region, or wait for n2, n3, silent now"), "{}", why(1));
        assert!(why(2).ends_with("or wait for n3, silent now"), "{}", why(2));
    }

    #[test]
    fn a_request_has_a_number_of_its_own() {
        assert!(token(&[1; 16]).is_ok() && token(&[0; 16]).is_err() && token(&[1; 15]).is_err());
    }
}
