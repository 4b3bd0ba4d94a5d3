//! Explains a stripe: where its shards are, why they are there, and what repair does next.

use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::{count, period};
use farshore_core::erasure::Scheme;
use farshore_core::id::{NodeId, hex};
use farshore_core::units::Bytes;
use farshore_proto::wire::{Node, ShardExplained, StripeExplained};
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Json {
    /// Stripe id, in hexadecimal.
    stripe: String,
    /// Id of the pack that the stripe stores.
    pack: String,
    /// The pack's number in its repository.
    pack_no: u64,
    /// Name of the pack's repository.
    repository: String,
    /// The kind of pack: `data` or `tree`.
    kind: String,
    /// Size of the pack, in bytes.
    bytes: u64,
    /// Number of chunks in the pack.
    chunks: u32,
    /// Number of data shards. Any `k` shards recover the pack.
    k: u32,
    /// Number of parity shards.
    m: u32,
    /// Most shards allowed in one region.
    spread: u32,
    /// Most shards allowed at one provider; null if there is no limit.
    provider_spread: Option<u32>,
    /// Size of each shard, in bytes.
    shard_bytes: u64,
    /// How often the placement of the shards has changed.
    generation: u64,
    /// Whether the stripe is fully redundant.
    at_target: bool,
    /// Whether the pack is garbage that awaits deletion.
    condemned: bool,
    /// Redundancy margin: good shards beyond `k`.
    spare: i32,
    /// The margin after the worst loss of one region.
    spare_after_region: i32,
    /// True if no leader confirmed this answer, so it may be out of date.
    stale: bool,
    /// The quality of the placement.
    placement: Placement,
    /// Every shard, in order.
    shards: Vec<Shard>,
    /// The rebuilds that repair would start next.
    repairs: Vec<Rebuild>,
    /// What repair does next, for people.
    repair: String,
}

#[derive(Serialize, JsonSchema)]
struct Placement {
    /// The current quality: `full`, `shared`, `crowded` or `doubled`.
    level: String,
    /// The best quality that the current nodes allow.
    best: String,
    /// The copyset, which selects the stripe's preference order of nodes.
    copyset: u64,
}

#[derive(Serialize, JsonSchema)]
struct Shard {
    /// Index of the shard in the stripe.
    index: usize,
    /// Whether this is a parity shard.
    parity: bool,
    /// `good`, `silent` (its node is unreachable), `bad`, `missing` or `lost`.
    state: String,
    /// Name of the node that stores the shard; null if none does.
    node: Option<String>,
    /// Id of that node.
    node_id: Option<String>,
    /// Region of that node.
    region: Option<String>,
    /// State of that node.
    node_state: Option<String>,
    /// The shard's expected hash, in hexadecimal.
    hash: String,
    /// Whether the node is being drained.
    draining: bool,
    /// The result of `--verify`; empty without it.
    verified: String,
    /// Milliseconds until the node is declared lost.
    grace_left_ms: u64,
    /// The node that placement selects for the shard; null if no node may store it.
    wanted: Option<String>,
    /// Why that node: `held` (it has the shard), `drawn` (by preference order), `lightest` (it has
    /// the fewest shards of the stripe) or `made-room` (to free a node for another shard).
    why: String,
    /// That node's position in the preference order, from 0; null unless `why` is `drawn`.
    rank: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct Rebuild {
    /// Index of the shard.
    shard: u32,
    /// Name of the target node.
    to: Option<String>,
    /// Number of good shards to rebuild it from.
    sources: u32,
}

impl Json {
    pub(crate) fn new(found: &StripeExplained) -> Self {
        let scheme = found.scheme.unwrap_or_default();
        let rebuilds = found.repairs.iter();
        Json {
            stripe: hex(&found.stripe),
            pack: hex(&found.pack),
            pack_no: found.no,
            repository: found.repository.clone(),
            kind: found.kind.clone(),
            bytes: found.len,
            chunks: found.chunks,
            k: scheme.k,
            m: scheme.m,
            spread: scheme.spread,
            provider_spread: Some(scheme.provider_spread).filter(|limit| *limit > 0),
            shard_bytes: found.shard_len,
            generation: found.generation,
            at_target: found.at_target,
            condemned: found.condemned,
            spare: found.spare,
            spare_after_region: found.spare_after_region,
            stale: found.stale,
            placement: Placement {
                level: found.level.clone(),
                best: found.wanted_level.clone(),
                copyset: found.copyset,
            },
            shards: found
                .shards
                .iter()
                .enumerate()
                .map(|(index, s)| Shard::new(index, s, scheme.k))
                .collect(),
            repairs: rebuilds
                .map(|r| Rebuild { shard: r.index, to: name(&r.to), sources: r.sources })
                .collect(),
            repair: describe_repair(found),
        }
    }
}

impl Shard {
    fn new(index: usize, shard: &ShardExplained, k: u32) -> Self {
        let holder = shard.holder.as_ref();
        Shard {
            index,
            parity: index >= k as usize,
            state: shard.state.clone(),
            node: name(&shard.holder),
            node_id: holder.map(|node| NodeId(node.id).to_string()),
            region: holder.map(|node| node.region.clone()),
            node_state: holder.map(|node| node.state.clone()),
            hash: hex(&shard.hash),
            draining: shard.draining,
            verified: shard.verified.clone(),
            grace_left_ms: shard.grace_left_ms,
            wanted: name(&shard.wanted),
            why: shard.why.clone(),
            rank: shard.rank,
        }
    }
}

fn name(node: &Option<Node>) -> Option<String> {
    node.as_ref().map(|node| node.name.clone())
}

pub(crate) fn text(found: &StripeExplained) -> String {
    let stripe = hex(&found.stripe);
    let pack = hex(&found.pack);
    format!("stripe {stripe}\npack   {pack}\n\n{}\n\n{}\n", summary_table(found), shard_table(found))
}

fn summary_table(found: &StripeExplained) -> Table {
    let mut table = Table::new([left(""), wrapped("")]);
    if found.stale {
        table.row(["warning", "no leader confirmed this answer, so it may be out of date"]);
    }
    let size = Bytes(found.len);
    let chunks = count(found.chunks.into(), "chunk");
    table.row([
        "contents",
        &format!("{} pack of repository {}, {size}, {chunks}", found.kind, found.repository),
    ]);
    table.row(["scheme", &describe_scheme(found)]);
    table.row(["redundancy", &describe_redundancy(found)]);
    table.row(["placement", &describe_placement(found)]);
    for (index, shard) in found.shards.iter().enumerate().filter(|(_, shard)| shard.why != "held") {
        table.row(["", &format!("shard {index}: {}", describe_target(shard))]);
    }
    table.row(["repair", &describe_repair(found)]);
    for task in &found.repairs {
        let to = name(&task.to).unwrap_or_else(|| "-".into());
        table.row([
            "",
            &format!("shard {} to {to}, with {} sources to choose from", task.index, task.sources),
        ]);
    }
    table
}

fn shard_table(found: &StripeExplained) -> Table {
    let is_verified = found.shards.iter().any(|shard| !shard.verified.is_empty());
    let headings = ["KIND", "STATE", "NODE", "REGION", "HASH", if is_verified { "VERIFIED" } else { "" }];
    let mut table = Table::new([right("SHARD")].into_iter().chain(headings.map(left)));
    for (index, shard) in found.shards.iter().enumerate() {
        let kind = if index < found.scheme.unwrap_or_default().k as usize { "data" } else { "parity" };
        let state = if shard.state == "silent" { "offline" } else { &shard.state };
        let (node, region) = match &shard.holder {
            Some(node) if node.state == "up" => (node.name.clone(), node.region.as_str()),
            Some(node) => (format!("{} ({})", node.name, node.state), node.region.as_str()),
            None => ("-".into(), "-"),
        };
        let hash = hex(shard.hash.get(..4).unwrap_or(&shard.hash));
        table.row([&index.to_string(), kind, state, &node, region, &hash, &shard.verified]);
    }
    table
}

fn describe_scheme(found: &StripeExplained) -> String {
    let scheme = found.scheme.unwrap_or_default();
    let k = scheme.k;
    let m = scheme.m;
    let size = Bytes(found.shard_len);
    let limits = Scheme::try_from(scheme).map_or_else(|_| "limits unknown".into(), Scheme::limits);
    format!("{k}+{m}: {} shards of {size}, any {k} suffice, {limits}; generation {}", k + m, found.generation)
}

fn describe_target(shard: &ShardExplained) -> String {
    let target = name(&shard.wanted).unwrap_or_else(|| "-".into());
    match shard.why.as_str() {
        "drawn" => format!("belongs on {target}, preference {}", shard.rank.map_or(0, |rank| rank + 1)),
        "lightest" => format!("belongs on {target}, which has the fewest shards"),
        "made-room" => format!("belongs on {target}, to free a node for another shard"),
        _ => "no node may store it".into(),
    }
}

fn describe_redundancy(found: &StripeExplained) -> String {
    let margin = |spare: i32| match spare {
        ..0 => format!("{} too few", count(spare.unsigned_abs().into(), "shard")),
        spare => count(spare as u64, "spare shard"),
    };
    let level = match (found.at_target, found.shards.iter().any(|shard| shard.state == "silent")) {
        (true, true) => "full if the unreachable nodes return",
        (true, false) => "full",
        (false, _) => "degraded",
    };
    let condemned = if found.condemned { "; the pack is garbage and awaits deletion" } else { "" };
    let now = margin(found.spare);
    let after = margin(found.spare_after_region);
    format!("{level}; {now} now, {after} after the worst loss of one region{condemned}")
}

fn describe_placement(found: &StripeExplained) -> String {
    let describe = |level: &str| match level {
        "full" => "one shard per node, within the spread limit",
        "shared" => "several shards on one node, within the spread limit",
        "crowded" => "one shard per node, but too many in a region or at a provider",
        _ => "several shards on one node",
    };
    let best = if found.level == found.wanted_level { "this" } else { describe(&found.wanted_level) };
    format!("{}; the best that the nodes allow is {best}; copyset {}", describe(&found.level), found.copyset)
}

/// What repair does next about a stripe, and why it does not do more.
fn describe_repair(found: &StripeExplained) -> String {
    let awaited = found.shards.iter().filter(|shard| shard.state == "silent");
    let awaited: Vec<String> = awaited
        .filter_map(|s| Some(format!("{} ({} left)", s.holder.as_ref()?.name, period(s.grace_left_ms))))
        .collect();
    let waits = format!("waits for nodes that are expected back: {}", awaited.join(", "));
    let missing = found.shards.iter().filter(|s| matches!(s.state.as_str(), "bad" | "missing" | "lost"));
    let action = match (found.repairs.len(), found.at_target) {
        (0, true) if awaited.is_empty() => return "none needed".into(),
        (0, true) => return waits,
        (0, false) if found.spare < 0 => "impossible: too few shards are left; bring their nodes back".into(),
        (0, false) => "can do no more with these nodes; add nodes, or bring some back".into(),
        (tasks, _) => format!("{} missing, {tasks} can be rebuilt", count(missing.count() as u64, "shard")),
    };
    if awaited.is_empty() { action } else { format!("{action}; {waits}") }
}
