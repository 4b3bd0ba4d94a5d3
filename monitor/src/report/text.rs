//! Renders a report as the text of `cluster status` and `cluster nodes`.

use super::migration;
use crate::output::table::{Table, WIDTH, left, right, wrapped};
use crate::output::text::count;
use farshore_client::api::NodeStatus;
use farshore_core::policy::Policy;
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, clock, total};
use farshore_sdk::health::capacity::Capacity;
use farshore_sdk::health::checks::names;
use farshore_sdk::health::groups::grouped;
use farshore_sdk::health::refusals::describe_old_versions;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::status::{HEARTBEAT_OVERDUE_MS, break_before_command, is_away};
use farshore_sdk::health::survival::Survival;
use farshore_sdk::health::{Code, Severity, facts, protection, repair};
use std::fmt::Write as _;

/// The text of `cluster status`.
pub fn status(report: &Report) -> String {
    Sections(report).text()
}

/// The table of `cluster nodes`. Retired nodes appear only in the JSON form.
pub fn node_table(report: &Report) -> String {
    Sections(report).node_table()
}

/// A line for each store.
pub fn store_table(report: &Report) -> String {
    Sections(report).store_table(false)
}

struct Sections<'a>(&'a Report);

impl std::ops::Deref for Sections<'_> {
    type Target = Report;
    fn deref(&self) -> &Report {
        self.0
    }
}

impl Sections<'_> {
    fn text(&self) -> String {
        let is_local = !self.stores().is_empty();
        let sections = [
            self.summary_section(),
            if is_local { String::new() } else { self.regions_section() },
            if is_local { format!("stores\n{}", self.store_table(true)) } else { self.stores_section() },
            if is_local { self.local_safety_section() } else { self.safety_section() },
            self.capacity_section(),
            self.lock_section(),
            self.repair_section(),
            self.drains_section(),
            self.migrations_section(),
            self.next_section(),
        ];
        sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
    }

    fn node_table(&self) -> String {
        let headings = [left("NAME"), left("REGION"), left("STATE"), left("RAFT")];
        let mut table =
            Table::new(headings.into_iter().chain([right("USED"), right("SHARDS"), left("ADDRESS")]));
        self.members().for_each(|node| table.row(self.node_row(node)));
        format!("{table}\n{}", self.node_ids())
    }

    fn node_row(&self, n: &NodeStatus) -> [String; 7] {
        let role = match (self.status().leader == Some(n.node.id), n.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "-",
        };
        let reported = |value: String| if n.heard { value } else { "?".into() };
        [
            n.node.name.to_string(),
            n.node.region.to_string(),
            format!("{}{}", n.node.state.as_str(), if self.is_slow(n) { ", slow" } else { "" }),
            role.into(),
            reported(Bytes(n.used).to_string()),
            reported(n.shards.to_string()),
            n.node.addr.clone(),
        ]
    }

    /// The ids that commands may need: those of lost nodes, and of nodes that share a name. The
    /// table has no space for a column of ids.
    fn node_ids(&self) -> String {
        let needs_id = |n: &&NodeStatus| {
            n.node.state == NodeState::Lost
                || self.members().filter(|m| m.node.name == n.node.name).count() > 1
        };
        let line = |n: &NodeStatus| {
            format!("{} ({}) has the id {}\n", n.node.name, n.node.state.as_str(), n.node.id)
        };
        self.members().filter(needs_id).map(line).collect()
    }

    /// Without a quorum, the answering node can only repeat what it last knew.
    fn staleness(&self) -> &'static str {
        if self.status().stale { ", as last confirmed" } else { "" }
    }

    fn summary_section(&self) -> String {
        let status = self.status();
        let health = match self.severity() {
            Severity::Ok if !self.has_store_down() => "OK",
            // The store was not observed, so this is not "OK".
            Severity::Ok if self.only_awaits_stores() => "AWAY",
            Severity::Ok | Severity::Warn => "WARNING",
            _ => "ERROR",
        };
        let nodes = self.stores_working().unwrap_or_else(|| nodes_up(&self.members().collect::<Vec<_>>()));
        let cluster = status.cluster.short();
        let stale = self.staleness();
        let level = status.feature_level;
        let mut out = format!("{health}   cluster {cluster}, {nodes}{stale}, feature level {level}\n");
        out += &self.pending_level();
        for finding in grouped(&self.problems()) {
            let about = finding.code.about();
            out += &problem_lines(
                &format!("  {:<5}  ", about.severity.word()),
                &format!("{}: {}", about.name, finding.text),
                &finding.next,
            );
        }
        out
    }

    /// A line for each store, and more with `details`.
    fn store_table(&self, details: bool) -> String {
        let mut table = Table::new([left(""), left(""), right(""), left("")]);
        for store in self.stores() {
            let used = store.used().map_or("?".into(), |bytes| Bytes(bytes).to_string());
            let state = if store.is_away() { "away" } else { store.state() };
            table.row([&format!("  {}", store.info.label), state, &used, &store.info.address]);
            store.last_seen().inspect(|line| table.row(["", "", "", line]));
            store.old_versions().inspect(|line| table.row(["", "", "", line]));
            store.details().iter().filter(|_| details).for_each(|line| table.row(["", "", "", line]));
        }
        lines(&table) + &self.describe_only_copy().map(|line| format!("  {line}\n")).unwrap_or_default()
    }

    fn local_safety_section(&self) -> String {
        let status = self.status();
        let (whole, condition) = self.whole_packs();
        let answer = |survives: Option<bool>| match survives {
            _ if status.packs == 0 => "nothing stored yet",
            Some(false) => "NO",
            Some(true) if condition.is_empty() && !self.has(Code::ShardsMissing) => "yes",
            _ => "unknown",
        };
        format!(
            "safety{}\n  data survives any 1 store: {}\n  data survives any 1 provider: {}\n  fully redundant packs: {whole} of {}{condition}\n",
            self.staleness(),
            answer(Some(status.survives_region)),
            answer(self.survival().data()),
            status.packs
        )
    }

    /// Names the nodes that keep the cluster from a feature level that others support.
    fn pending_level(&self) -> String {
        let nodes = self.status().nodes.iter().filter(|n| n.node.state.counts());
        let best = nodes.map(|n| n.feature_level).max().unwrap_or(0);
        let behind = names(self.status(), |n| n.node.state.counts() && n.feature_level < best);
        behind.map_or_else(String::new, |names| format!("  feature level {best} waits for {names}\n"))
    }

    fn regions_section(&self) -> String {
        let mut table = Table::new([left(""), left(""), right("")]);
        for (region, nodes) in self.regions() {
            let used = Bytes(total(nodes.iter().map(|n| n.used)));
            table.row([format!("  {region}"), nodes_up(&nodes), used.to_string()]);
        }
        format!("regions{}\n{}", self.staleness(), lines(&table))
    }

    /// Empty if the nodes are of an earlier release.
    fn stores_section(&self) -> String {
        if self.members().all(|n| self.facts(n).is_none()) {
            return String::new();
        }
        let mut table = Table::new([left(""), left("")]);
        for (region, nodes) in self.regions() {
            let storing = nodes.iter().filter(|n| n.node.capacity > 0 && n.node.state.counts());
            let stores: Vec<_> = storing.map(|n| self.facts(n)).collect();
            if !stores.is_empty() {
                table.row([format!("  {region}"), facts::describe_ages(&stores)]);
            }
            let old_versions = describe_old_versions(stores.iter().flatten().copied());
            let details =
                [protection::describe_locks(&stores), facts::describe_unexplained(&stores), old_versions];
            for line in details.into_iter().flatten() {
                table.row([String::new(), line]);
            }
        }
        format!("stores\n{}", lines(&table))
    }

    fn safety_section(&self) -> String {
        let status = self.status();
        // These nodes are not marked down yet, but a promise that counts on them would be unsafe.
        let overdue = names(status, |n| n.node.state == NodeState::Up && n.silent_ms > HEARTBEAT_OVERDUE_MS);
        let (whole, condition) = self.whole_packs();
        let survives_region = match overdue {
            _ if status.packs == 0 => "nothing stored yet".into(),
            _ if !status.survives_region => "NO".into(),
            _ if self.has(Code::ShardsMissing) => "unknown, shards are missing".into(),
            Some(names) => format!("unknown, no heartbeat from {names}"),
            None => "yes".into(),
        };
        format!(
            "safety{}\n  data survives any 1 region: {survives_region}\n{}  \
             fully redundant packs: {whole} of {}{condition}\n",
            self.staleness(),
            provider_lines(&self.survival()),
            status.packs
        )
    }

    fn capacity_section(&self) -> String {
        let section = |capacity: Capacity| {
            format!("capacity\n  {}\n{}", capacity.amount(), problem_lines("  ", &capacity.limit(), ""))
        };
        Capacity::of(self).map(section).unwrap_or_default()
    }

    fn lock_section(&self) -> String {
        let section = |[verdict, enough]: [String; 2]| format!("object lock\n  {verdict}\n  {enough}\n");
        self.protection().describe().map(section).unwrap_or_default()
    }

    fn repair_section(&self) -> String {
        let repair = &self.status().repair;
        let running = repair.running;
        let queued = repair.queued;
        let rebuilt = count(repair.rebuilt, "shard");
        let bad = repair.bad_found;
        let mut out =
            format!("repair\n  {running} running, {queued} queued, {rebuilt} rebuilt, {bad} found bad\n");
        if !repair.links.is_empty() {
            let moved = total(repair.links.iter().map(|(.., bytes)| *bytes));
            let naive = repair.singly_bytes;
            // Moved and re-encoded shards have no naive counterpart.
            let saving = (naive > moved).then(|| format!(" ({} without partial parity)", Bytes(naive)));
            out += &format!("  {} sent between regions{}\n", Bytes(moved), saving.unwrap_or_default());
        }
        for (from, to, bytes) in &repair.links {
            out += &format!("    {from} -> {to}   {}\n", Bytes(*bytes));
        }
        let compaction = self.cluster_facts().and_then(|facts| facts.held_compaction.as_ref());
        for (what, why) in [("  throttled:", Some(&repair.held)), ("  compaction waits:", compaction)] {
            if let Some(why) = why.filter(|why| !why.is_empty()) {
                let mut table = Table::new([left(""), wrapped("")]);
                table.row([what, why]);
                out += &lines(&table);
            }
        }
        out
    }

    fn draining(&self) -> impl Iterator<Item = &NodeStatus> {
        self.members().filter(|n| n.node.state == NodeState::Draining)
    }

    fn drains_section(&self) -> String {
        if self.draining().next().is_none() || !self.stores().is_empty() {
            return String::new();
        }
        let mut table = Table::new([left(""), left("")]);
        for n in self.draining() {
            let remaining = if n.heard {
                format!("{} ({}) left", count(n.shards, "shard"), Bytes(n.used))
            } else {
                "usage not reported yet".into()
            };
            table.row([format!("  {}", n.node.name), remaining]);
        }
        let mut out = format!("drains{}\n{}", self.staleness(), lines(&table));
        let queue = &self.status().repair;
        if let (Some(rate), Some(seconds)) = (repair::rate(queue), repair::eta(queue)) {
            out += &format!("  moving {}/s, at least {} to go\n", Bytes(rate), clock(seconds));
        }
        out
    }

    fn migrations_section(&self) -> String {
        let status = self.status();
        if status.migrations.is_empty() {
            return String::new();
        }
        let mut table = Table::new([left(""), wrapped("")]);
        for running in &status.migrations {
            table
                .row([format!("  {} -> {}", running.from, running.to), migration::progress(running, status)]);
        }
        format!("migrations\n{}", lines(&table))
    }

    fn next_section(&self) -> String {
        if !self.stores().is_empty() && !self.problems().is_empty() {
            return String::new();
        }
        let is_draining = self.draining().next().is_some();
        let next = match self.findings().first() {
            Some(finding) => finding.next.as_str(),
            None if is_draining && !self.status().repair.held.is_empty() => {
                "wait for the drain, or raise its limits with farshore cluster budget"
            }
            None if is_draining => "wait for the drain; farshore cluster repair shows its queue",
            None if self.status().packs == 0 => "farshore backup PATH",
            None if self.cluster_facts().is_some_and(|facts| facts.held_compaction.is_some()) => {
                "if compaction waits for space, add it; if for a budget, raise that with farshore cluster budget"
            }
            None if self.only_awaits_stores() => "no action needed while a store is away as expected",
            None => "no action needed",
        };
        let mut table = Table::new([left(""), wrapped("")]);
        table.row(["next:", &break_before_command(next)]);
        lines(&table)
    }
}

/// A problem and its next step, indented past `margin`. Addresses and commands are never broken, so that
/// they can be copied.
pub fn problem_lines(margin: &str, text: &str, next: &str) -> String {
    let next = Some(next)
        .filter(|next| !next.is_empty())
        .map(|next| format!("next: {}", break_before_command(next)));
    let mut lines: Vec<String> = Vec::new();
    for paragraph in std::iter::once(text).chain(next.iter().flat_map(|next| next.lines())) {
        let first = lines.len();
        let is_command = paragraph.starts_with("farshore ");
        for word in paragraph.split(' ') {
            match lines[first..].last_mut() {
                Some(line) if is_command || margin.len() + line.len() + word.len() < WIDTH.into() => {
                    *line += &format!(" {word}")
                }
                _ => lines.push(word.into()),
            }
        }
    }
    format!("{margin}{}\n", lines.join(&format!("\n{}", " ".repeat(margin.len()))))
}

/// `5 of 6 nodes up (1 draining)`. A draining node still serves reads, so it is up while reachable.
fn nodes_up(nodes: &[&NodeStatus]) -> String {
    let draining = || nodes.iter().filter(|n| n.node.state == NodeState::Draining);
    let up = nodes.iter().filter(|n| n.node.state == NodeState::Up).count()
        + draining().filter(|n| !is_away(n.node.state, n.silent_ms)).count();
    match draining().count() {
        0 => format!("{up} of {} nodes up", nodes.len()),
        draining => format!("{up} of {} nodes up ({draining} draining)", nodes.len()),
    }
}

/// The table with a newline after each line, so that an empty table is an empty string.
fn lines(table: &Table) -> String {
    table.lines().map(|line| line + "\n").collect()
}

/// The provider lines in the safety section of `cluster status`.
fn provider_lines(survival: &Survival) -> String {
    let verdict = |fatal: &[&str]| match fatal {
        [] => "yes".to_string(),
        _ => format!("NO, not the loss of {}", fatal.join(" or ")),
    };
    let data = match &survival.details.fatal_providers {
        _ if survival.status.packs == 0 => "nothing stored yet".into(),
        _ if survival.status.unreadable > 0 => "NO, some is already unreadable".into(),
        Some(fatal) if fatal.is_empty() && survival.has_missing_shards() => {
            "unknown, shards are missing".into()
        }
        Some(fatal) => verdict(&fatal.iter().map(String::as_str).collect::<Vec<_>>()),
        None => "not known yet".into(),
    };
    let mut out = format!("  data survives any 1 provider: {data}\n");
    let _ =
        writeln!(out, "  quorum survives any 1 provider: {}", verdict(&survival.quorum_fatal_providers()));
    for policy in survival.unmet_policies().into_iter().filter(|policy| *policy != Policy::ONE_PROVIDER) {
        let _ = writeln!(out, "  quorum survives {policy}: NO");
    }
    out
}
