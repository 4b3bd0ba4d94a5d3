//! Turns a cluster's status into findings: the severity, the meaning and the next step.

use crate::exit::Exit;
use crate::health::codes::{Code, Severity};
use crate::health::status::is_full;
use crate::health::status::{held, is_away, ms, name_of, paces, until_full};
use crate::health::survival::Survival;
use crate::health::{migration, repair};
use farshore_client::Client;
use farshore_client::api::{ClusterStatus, LateJob, NodeStatus, StatusDetails};
use farshore_core::id::NodeId;
use farshore_core::limits::{FLAP_WINDOW_MS, FLAPS_FREE};
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, clock, rfc3339, total};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Asks the cluster for its status and evaluates it.
pub async fn load_report(client: &Client) -> Result<Report, Exit> {
    Ok(detailed_report(client.detailed_status().await?))
}

/// One finding.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Which code it falls under.
    pub code: Code,
    /// What was found.
    pub text: String,
    /// What to do.
    pub next: String,
}

impl Finding {
    fn severity(&self) -> Severity {
        self.code.about().severity
    }
}

/// Silence that speaks for itself, while a node's state has not changed yet, or cannot without a quorum.
const SILENT_MS: u64 = 3_000;

/// Exports of the catalogue that may fail to come before that is told, if it does not take longer than [`EXPORT_LATE_MS`].
const EXPORTS_LATE: u64 = 30;

/// An export that is later than two of its intervals and this is told.
const EXPORT_LATE_MS: u64 = 300_000;

/// A calendar that is wrong by more than this is told. Nothing depends on a single one.
const SKEW_MS: u64 = 60_000;

/// What to do about a node that runs without its bucket or shard disk.
pub const STORE_DOWN_ADVICE: &str =
    "restore access to its bucket or disk before its grace ends; the node needs no restart";

/// A cluster's status with everything that follows from it.
pub struct Report {
    status: ClusterStatus,
    details: StatusDetails,
    findings: Vec<Finding>,
}

/// Draws the conclusions.
pub fn report(status: ClusterStatus) -> Report {
    detailed_report((status, StatusDetails::default()))
}

/// The same from a status with its details.
pub fn detailed_report((status, details): (ClusterStatus, StatusDetails)) -> Report {
    let mut findings = Vec::new();
    let mut find = |code, text: String, next: &str| {
        findings.push(Finding { code, text, next: next.into() });
    };
    if status.stale {
        let voters: Vec<&str> = status
            .nodes
            .iter()
            .filter(|n| n.voter && (n.node.state != NodeState::Up || n.silent_ms > SILENT_MS))
            .map(|n| n.node.name.as_str())
            .collect();
        let text = format!(
            "no quorum: no leader confirms this answer, which may be old; voters that {} does not hear: {}",
            name_of(&status, status.answering),
            if voters.is_empty() { "unknown".into() } else { voters.join(", ") }
        );
        find(Code::NoQuorum, text, "start the missing voters; restores work again with a majority of them");
    }
    if status.unreadable > 0 {
        let text = format!("{} packs have fewer good shards than needed to read them now", status.unreadable);
        let next = match status.stale || status.nodes.iter().any(|n| is_away(n.node.state, n.silent_ms)) {
            true => "bring the missing nodes back: their disks hold what is needed",
            false => {
                "no node is missing: back up again, which sends what machines still have; farshore check names the files, and what \
                 stays broken goes with farshore forget"
            }
        };
        find(Code::DataUnreadable, text, next);
    }
    if status.endangered > 0 {
        let text = format!("{} packs have no spare shard left", status.endangered);
        let next = "bring nodes back or add nodes; repair does the rest (farshore cluster status)";
        find(Code::NoSpare, text, next);
    }
    for node in &status.nodes {
        let name = &node.node.name;
        match node.node.state {
            _ if let Some(error) = details.store_errors.get(&node.node.id) => {
                let text =
                    format!("node {name} in {} runs, but cannot hold shards: {error}", node.node.region);
                find(Code::StoreDown, text, STORE_DOWN_ADVICE);
            }
            NodeState::Suspect | NodeState::Down if status.stale => {
                let text =
                    format!("node {name} in {} was silent when a leader last judged it", node.node.region);
                find(Code::NodeDown, text, "start it again: without a quorum nothing is rebuilt elsewhere");
            }
            NodeState::Suspect | NodeState::Down if node.held_ms == 0 => {
                let grace = node.grace_left_ms / 1000;
                let text = format!(
                    "node {name} in {} is silent for {}; its shards are rebuilt elsewhere in {}",
                    node.node.region,
                    clock(node.silent_ms / 1000),
                    clock(grace)
                );
                find(Code::NodeDown, text, "start it again before its grace ends, and nothing has to move");
            }
            state @ NodeState::Draining if is_away(state, node.silent_ms) && !status.stale => {
                let text = format!(
                    "node {name} in {} was to be emptied and is silent for {}",
                    node.node.region,
                    clock(node.silent_ms / 1000)
                );
                find(Code::NodeDown, text, "start it again: what it holds may be needed to empty it");
            }
            NodeState::Lost if node.held_ms == 0 => {
                let rebuilt = match status.repair.pending() {
                    0 => "what could be rebuilt elsewhere has been",
                    _ => "its shards are being rebuilt elsewhere",
                };
                let text = format!("node {name} in {} is lost; {rebuilt}", node.node.region);
                let next = format!(
                    "start it again, or put a new node into its region; if it is gone for good: farshore cluster remove {name}"
                );
                find(Code::NodeLost, text, &next);
            }
            _ => {}
        }
        if node.slow {
            let text = format!("node {name} in {} is slow: {}", node.node.region, paces(node));
            let next = "look at its disk and its line; farshore cluster drain it if it stays so";
            find(Code::NodeSlow, text, next);
        }
        if node.flaps as usize > FLAPS_FREE && node.node.state != NodeState::Retired {
            let text = format!(
                "node {name} in {} fell silent and came back {} times within {}{}",
                node.node.region,
                node.flaps,
                clock(FLAP_WINDOW_MS / 1_000),
                held(node)
            );
            find(Code::NodeFlapping, text, "look at its machine and its line; what it holds counts as there");
        }
        let skew = node.clock_offset_ms;
        // Whoever does not lead hears no clocks but its own, and knows no later time than that of the last commit.
        if !status.stale && node.node.state.answers() && skew.unsigned_abs() > SKEW_MS {
            let way = if skew > 0 { "ahead of" } else { "behind" };
            let text = format!(
                "the clock of node {name} is {} {way} catalogue time",
                clock(skew.unsigned_abs() / 1000)
            );
            let next = match skew < 0 && time_is_ahead(&status) {
                true => "leave it: most clocks are behind, so catalogue time is ahead, and waits for them",
                false => "set it right: catalogue time is what a majority of the voters' clocks has reached",
            };
            find(Code::ClockSkew, text, next);
        }
    }
    if status.under_target > 0 {
        let text = format!("{} of {} packs are not at full strength", status.under_target, status.packs);
        find(Code::UnderTarget, text, &until_full(&status));
    }
    let fatal = match &status.promised_fatal {
        Some(fatal) => fatal.join(", "),
        // Nobody knows what was promised.
        None if status.packs == 0 || status.survives_region => String::new(),
        None if status.fatal_regions.is_empty() => "unknown".into(),
        None => status.fatal_regions.join(", "),
    };
    if !fatal.is_empty() && status.unreadable == 0 {
        let text = format!("losing any of these would make data unreadable that is to survive it: {fatal}");
        find(
            Code::RegionFatal,
            text,
            "bring nodes back, or add some elsewhere; if a provider is named and all nodes are up, re-encode: farshore policy --survive",
        );
    }
    let survival = Survival { status: &status, details: &details };
    for goal in survival.unmet_domains().iter().filter(|_| !status.stale) {
        let text = format!("a repository is to survive the loss of {goal}, and the quorum would not");
        find(Code::QuorumAtRisk, text, &survival.remedy(goal));
    }
    let every_ms = status.export_every_ms;
    if status.unexported_ms
        > every_ms.saturating_mul(EXPORTS_LATE).min(total([every_ms, every_ms, EXPORT_LATE_MS]))
    {
        let since = clock(status.unexported_ms / 1000);
        let why = match status.export_error.as_str() {
            "" => String::new(),
            why => format!(" (the last try: {why})"),
        };
        let text = format!(
            "the catalogue has not been exported as it should be for {since}: if every replica were lost, so might be what was committed since{why}"
        );
        find(
            Code::ExportLate,
            text,
            "see the logs of the node that leads; nodes that are full or silent take no part of it",
        );
    }
    if let Some(cold) = status.migrations.iter().find(|migration| migration.cold) {
        let text = format!("nothing is written while region {} moves to {}", cold.from, cold.to);
        let next = format!("farshore cluster migrate --from {} --wait 1h, or --cancel", cold.from);
        find(Code::WritesFrozen, text, &next);
    }
    if status.scrub_paused {
        let text = "no node reads its shards by itself, so rot is found only by who restores".into();
        find(Code::ScrubPaused, text, "farshore cluster scrub --resume");
    }
    for late in &status.late_jobs {
        let failed = late
            .failed
            .map_or_else(String::new, |code| format!("; its last run failed with exit code {code}"));
        let text = format!(
            "job {} of repository {} is {} behind the backup it was promised{failed}",
            late.job,
            late.repo,
            clock(late.late_ms / 1_000)
        );
        find(Code::RpoMissed, text, "see the log of its agent; farshore agent status lists all jobs");
    }
    for job in &details.failed_jobs {
        let (name, repo, code) = (&job.job, &job.repo, job.failed.unwrap_or_default());
        let text = format!("job {name} of repository {repo} failed with exit code {code}");
        find(Code::JobFailed, text, "see the log of its agent; farshore agent status lists all jobs");
    }
    if !status.repair.held.is_empty() && status.under_target > 0 {
        let text = format!("repair waits for its budget: {}", status.repair.held);
        find(Code::BudgetHeld, text, "farshore cluster budget shows the limits and sets others");
    }
    let full: Vec<_> = status.nodes.iter().filter(|n| is_full(n)).map(|n| n.node.name.to_string()).collect();
    if !full.is_empty() {
        let text = format!("no room left on {}", full.join(", "));
        find(Code::NodeFull, text, "free room (farshore prune, retention), raise capacity, or add nodes");
    }
    if repair::fails(&status) {
        let text = format!("{} repairs failed, the last: {}", status.repair.failed, status.repair.last_error);
        find(Code::RepairFailing, text, "see the logs of the node that leads");
    }
    let stays =
        |id: &&NodeId| !status.nodes.iter().any(|n| n.node.id == **id && n.node.state == NodeState::Retired);
    let liars: Vec<_> = status.repair.liars.iter().filter(stays).map(|id| name_of(&status, *id)).collect();
    if !liars.is_empty() {
        let text = format!("nodes sent repair sums that are not those of their shards: {}", liars.join(", "));
        find(Code::NodeLies, text, "test their memory; what they sent was noticed and not used");
    }
    findings.sort_by_key(|f| std::cmp::Reverse(f.severity()));
    Report { status, details, findings }
}

/// Most voters' clocks were ahead once, and catalogue time never runs back.
fn time_is_ahead(status: &ClusterStatus) -> bool {
    let voters = || status.nodes.iter().filter(|n| n.voter);
    voters().filter(|n| n.clock_offset_ms < -(SKEW_MS as i64)).count() * 2 > voters().count()
}

fn jobs_json(jobs: &[LateJob]) -> Value {
    let one = |job: &LateJob| json!({"repo": job.repo, "job": job.job, "late_seconds": job.late_ms / 1_000, "exit_code": job.failed});
    jobs.iter().map(one).collect()
}

impl Report {
    /// Jobs whose last run failed.
    pub fn failed_jobs(&self) -> &[LateJob] {
        &self.details.failed_jobs
    }

    /// Every pack at full strength, nothing queued, nobody silent who is expected back, and a leader confirmed it. A node is
    /// given up when its grace is over, and not waited for any longer.
    pub fn settled(&self) -> bool {
        let s = &self.status;
        let awaited = |n: &NodeStatus| match n.node.state {
            NodeState::Suspect => true,
            NodeState::Lost => false,
            state => is_away(state, n.silent_ms),
        };
        !s.stale
            && s.under_target == 0
            && s.unreadable == 0
            && s.repair.pending() == 0
            && !s.nodes.iter().any(awaited)
    }

    /// What was found under a code.
    pub fn found(&self, code: Code) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.code == code)
    }

    /// What it was drawn from.
    pub fn status(&self) -> &ClusterStatus {
        &self.status
    }

    /// What the loss of a provider would leave.
    pub(crate) fn survival(&self) -> Survival<'_> {
        Survival { status: &self.status, details: &self.details }
    }

    /// Why a node that runs cannot use its bucket or shard disk, if so.
    pub fn store_error(&self, node: &NodeStatus) -> Option<&String> {
        self.details.store_errors.get(&node.node.id)
    }

    fn severity(&self) -> Severity {
        self.findings.iter().map(Finding::severity).max().unwrap_or(Severity::Ok)
    }

    fn regions(&self) -> BTreeMap<&str, Vec<&NodeStatus>> {
        let mut regions = BTreeMap::<&str, Vec<&NodeStatus>>::new();
        for node in self.status.nodes.iter().filter(|n| n.node.state != NodeState::Retired) {
            regions.entry(node.node.region.as_str()).or_default().push(node);
        }
        regions
    }

    /// The documented object of `cluster status --json`.
    pub fn json(&self) -> Value {
        let s = &self.status;
        let codes: Vec<Value> = self
            .findings
            .iter()
            .map(|f| json!({"code": f.code.about().name, "severity": f.severity().word(), "text": f.text, "next": f.next}))
            .collect();
        let nodes: Vec<Value> = s
            .nodes
            .iter()
            .map(|n| {
                json!({
                    "id": n.node.id.to_string(), "name": n.node.name.as_str(), "region": n.node.region.as_str(),
                    "zone": n.node.zone.as_ref().map(|z| z.as_str()), "addr": n.node.addr,
                    "state": n.node.state.word(), "voter": n.voter, "heard": n.heard, "leader": s.leader == Some(n.node.id),
                    "capacity": n.node.capacity, "used": n.used, "free": n.free, "shards": n.shards,
                    "silent_ms": n.silent_ms, "grace_left_ms": n.grace_left_ms,
                    "clock_offset_ms": n.clock_offset_ms,
                    "feature_level": n.feature_level,
                    "slow": n.slow, "rtt_ms": ms(n.rtt_us), "disk_ms": ms(n.disk_us),
                    "flaps": n.flaps, "held_ms": n.held_ms, "store_error": self.store_error(n),
                })
            })
            .collect();
        let regions: Vec<Value> = self
            .regions()
            .into_iter()
            .map(|(region, nodes)| {
                let up = nodes.iter().filter(|n| n.node.state == NodeState::Up).count();
                json!({
                    "region": region, "nodes": nodes.len(), "up": up,
                    "used": total(nodes.iter().map(|n| n.used)),
                    "loss_is_fatal": s.fatal_regions.iter().any(|r| r == region),
                })
            })
            .collect();
        let survival = self.survival();
        json!({
            "health": self.severity().word(),
            "codes": codes,
            "cluster": s.cluster.to_string(),
            "leader": s.leader.map(|l| l.to_string()),
            "term": s.term,
            "applied": s.applied,
            "stale": s.stale,
            "feature_level": s.feature_level,
            "time": rfc3339(s.catalogue_ms),
            "nodes": nodes,
            "regions": regions,
            "safety": {
                "packs": s.packs, "under_target": s.under_target, "endangered": s.endangered,
                "unreadable": s.unreadable, "survives_region": s.survives_region, "fatal_regions": s.fatal_regions,
                "survives_provider": survival.data(), "fatal_providers": self.details.fatal_providers.clone().unwrap_or_default(),
                "quorum_survives_provider": survival.quorum(),
                "quorum_fatal_providers": survival.quorum_fatal_providers(),
                "quorum_unmet_policies": survival.unmet_policies().iter().map(ToString::to_string).collect::<Vec<_>>(),
            },
            "repair": repair::json(s),
            "export": {
                "unexported_ms": s.unexported_ms, "error": s.export_error, "every_ms": s.export_every_ms,
            },
            "jobs": {
                "known": s.jobs, "last_good_drill": s.drilled_ms.map(rfc3339),
                "late": jobs_json(&s.late_jobs), "failed": jobs_json(self.failed_jobs()),
            },
            "scrub": { "bad_found": s.repair.bad_found, "paused": s.scrub_paused },
            "migrations": s.migrations.iter().map(|m| migration::as_json(m, s)).collect::<Vec<_>>(),
        })
    }

    /// Which nodes keep the cluster from a higher feature level that others can do, as a clause.
    fn held_back(&self) -> String {
        let s = &self.status;
        let counting = || s.nodes.iter().filter(|n| n.node.state.counts());
        let best = counting().map(|n| n.feature_level).max().unwrap_or(0);
        let behind = counting().filter(|n| n.feature_level < best).map(|n| n.node.name.as_str());
        match behind.collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => String::new(),
            names => format!("; level {best} waits for {names}"),
        }
    }

    /// The page for a person.
    pub fn text(&self) -> String {
        let s = &self.status;
        let mut out = String::new();
        let word = match self.severity() {
            Severity::Ok => "OK",
            Severity::Warn => "WARNING",
            Severity::Error => "ERROR",
        };
        let up = s.nodes.iter().filter(|n| n.node.state == NodeState::Up).count();
        let alive = s.nodes.iter().filter(|n| n.node.state != NodeState::Retired).count();
        // Whoever answers without a quorum repeats what was so before.
        let then = if s.stale { ", as last confirmed" } else { "" };
        let _ = writeln!(
            out,
            "{word}   cluster {}, {up} of {alive} nodes up{then}, feature level {}{}",
            s.cluster.short(),
            s.feature_level,
            self.held_back()
        );
        for finding in &self.findings {
            let _ = writeln!(
                out,
                "  {:<5} {}: {}",
                finding.severity().word(),
                finding.code.about().name,
                finding.text
            );
            let _ = writeln!(out, "        next: {}", finding.next);
        }
        let _ = writeln!(out, "\nregions{then}");
        for (region, nodes) in self.regions() {
            let up = nodes.iter().filter(|n| n.node.state == NodeState::Up).count();
            let used = Bytes(total(nodes.iter().map(|n| n.used)));
            let _ = writeln!(out, "  {region:<20} {up} of {} nodes up   {used}", nodes.len());
        }
        let _ = writeln!(out, "\nsafety{then}");
        // Too short a silence to change a node's state, and too long to promise anything.
        let quiet = |n: &&NodeStatus| n.node.state == NodeState::Up && n.silent_ms > SILENT_MS;
        let quiet: Vec<_> = s.nodes.iter().filter(quiet).map(|n| n.node.name.as_str()).collect();
        let yes = match (s.packs, s.survives_region) {
            (0, _) => "nothing stored yet".into(),
            (_, true) if !quiet.is_empty() => format!("not known, nothing is heard of {}", quiet.join(", ")),
            (_, true) => "yes".into(),
            (_, false) => "NO".into(),
        };
        let _ = writeln!(out, "  survive 1 more region: {yes}");
        out += &self.survival().text();
        let full = s.packs.saturating_sub(s.under_target);
        let _ = writeln!(out, "  packs at full strength: {full} of {}", s.packs);
        let _ = writeln!(out, "\nrepair");
        let r = &s.repair;
        let _ = writeln!(
            out,
            "  {} running, {} queued, {} shards rebuilt, {} found bad",
            r.running, r.queued, r.rebuilt, r.bad_found
        );
        if !r.links.is_empty() {
            let moved = total(r.links.iter().map(|(.., bytes)| *bytes));
            let (moved, singly) = (Bytes(moved), Bytes(r.singly_bytes));
            let _ =
                writeln!(out, "  {moved} moved between regions; shard by shard it would have been {singly}");
            for (from, to, bytes) in &r.links {
                let _ = writeln!(out, "    {from} -> {to}   {}", Bytes(*bytes));
            }
        }
        if !r.held.is_empty() {
            let _ = writeln!(out, "  waiting: {}", r.held);
        }
        if !s.migrations.is_empty() {
            let _ = writeln!(out, "\nmigrations");
            s.migrations.iter().for_each(|m| _ = writeln!(out, "  {}", migration::line(m, s)));
        }
        let well = if s.packs == 0 { "farshore backup PATH" } else { "nothing has to be done" };
        let next = self.findings.first().map_or(well, |f| f.next.as_str());
        let _ = writeln!(out, "\nnext: {next}");
        out
    }

    /// One line a node.
    pub fn node_table(&self) -> String {
        let mut out = format!(
            "{:<12} {:<16} {:<20} {:<9} {:<7} {:>12} {:>8}  {}\n",
            "NAME", "ID", "REGION", "STATE", "RAFT", "USED", "SHARDS", "ADDRESS"
        );
        // Those that are gone for good are only in the JSON form.
        for n in self.status.nodes.iter().filter(|n| n.node.state != NodeState::Retired) {
            let role = match (self.status.leader == Some(n.node.id), n.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "-",
            };
            let state = match n.slow {
                true => format!("{}, slow", n.node.state.word()),
                false => n.node.state.word().into(),
            };
            let _ = writeln!(
                out,
                "{:<12} {} {:<20} {:<9} {:<7} {:>12} {:>8}  {}",
                n.node.name.as_str(),
                n.node.id,
                n.node.region.as_str(),
                state,
                role,
                if n.heard { Bytes(n.used).to_string() } else { "?".into() },
                if n.heard { n.shards.to_string() } else { "?".into() },
                n.node.addr
            );
        }
        out
    }
}

/// A cluster with a node in every state that a code speaks of.
#[cfg(test)]
pub fn sample() -> ClusterStatus {
    use farshore_client::api::{LateJob, RepairStatus};
    use farshore_core::catalogue::Migration;
    use farshore_core::id::ClusterId;
    use farshore_core::topology::NodeRecord;
    let node = |(id, state): (u64, NodeState)| NodeStatus {
        node: NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: format!("p/r{}", id % 3).parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1 << 40,
            state,
        },
        voter: id <= 3,
        heard: true,
        used: 10,
        free: 1 << 40,
        shards: 2,
        silent_ms: if state == NodeState::Up { 10 } else { 90_000 },
        grace_left_ms: if state == NodeState::Down { 60_000 } else { 0 },
        clock_offset_ms: 0,
        feature_level: 1,
        rtt_us: 200,
        disk_us: 0,
        slow: id == 4,
        flaps: id as u32,
        held_ms: 0,
    };
    let states = [NodeState::Up, NodeState::Down, NodeState::Lost, NodeState::Up, NodeState::Retired];
    ClusterStatus {
        cluster: ClusterId([1; 16]),
        answering: NodeId(1),
        leader: Some(NodeId(1)),
        term: 1,
        applied: 1,
        stale: false,
        feature_level: 1,
        epoch: 1,
        nodes: (1..).zip(states).map(node).collect(),
        repair: RepairStatus::default(),
        packs: 10,
        under_target: 4,
        endangered: 2,
        unreadable: 1,
        survives_region: false,
        fatal_regions: vec!["p/r1".into()],
        promised_fatal: Some(vec!["p/r1".into()]),
        catalogue_ms: 1_000,
        state_hash: vec![],
        unexported_ms: 0,
        export_error: String::new(),
        export_every_ms: 10_000,
        migrations: vec![Migration {
            from: "p/r1".parse().unwrap(),
            to: "p/r2".parse().unwrap(),
            cold: true,
            since_ms: 500,
            nodes: [NodeId(1), NodeId(4)].into(),
        }],
        scrub_paused: false,
        late_jobs: vec![LateJob {
            repo: "main".into(),
            job: "home".into(),
            late_ms: 60_000,
            failed: Some(13),
        }],
        drilled_ms: None,
        jobs: 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::limits::DISK_RESERVE_BYTES;

    /// What to do about the first finding of a code.
    fn advice(status: &ClusterStatus, code: Code) -> String {
        report(status.clone()).found(code).next().unwrap().next.clone()
    }

    #[test]
    fn a_node_that_the_leader_has_not_heard_is_not_called_full() {
        let mut status = sample();
        status.nodes[0].free = DISK_RESERVE_BYTES;
        let full = |status| report(status).findings.into_iter().find(|f| f.code == Code::NodeFull);
        assert_eq!(full(status.clone()).unwrap().text, "no room left on n1");
        status.nodes[0] = NodeStatus { heard: false, used: 0, free: 0, shards: 0, ..status.nodes[0].clone() };
        assert!(full(status).is_none());
    }

    /// Catalogue time stands still without a quorum, and every clock seemed to be ahead.
    #[test]
    fn a_clock_is_called_wrong_only_while_the_time_is_known() {
        let mut status = sample();
        status.nodes[0].clock_offset_ms = 36_000_000;
        let told = |status: &ClusterStatus| report(status.clone()).found(Code::ClockSkew).count();
        assert_eq!(told(&status), 1);
        status.stale = true;
        assert_eq!(told(&status), 0);
    }

    /// Whoever obeyed put good clocks wrong.
    #[test]
    fn no_clock_is_to_be_set_when_catalogue_time_is_ahead() {
        let mut status = sample();
        status.nodes[0].clock_offset_ms = -36_000_000;
        assert!(advice(&status, Code::ClockSkew).starts_with("set it right"));
        status.nodes[1].clock_offset_ms = -36_000_000;
        assert!(advice(&status, Code::ClockSkew).starts_with("leave it"));
    }

    /// Nodes were looked for that had been removed, while a backup would have mended it.
    #[test]
    fn who_misses_packs_and_no_node_is_not_sent_for_nodes() {
        let mut status = sample();
        assert!(advice(&status, Code::DataUnreadable).starts_with("bring the missing nodes back"));
        status.nodes.retain(|n| matches!(n.node.state, NodeState::Up | NodeState::Retired));
        assert!(advice(&status, Code::DataUnreadable).contains("farshore check"));
    }

    #[test]
    fn a_node_that_lied_is_forgotten_when_it_is_retired() {
        let mut status = sample();
        status.repair.liars = vec![NodeId(4), NodeId(5)];
        let told = report(status).found(Code::NodeLies).map(|f| f.text.clone()).collect::<String>();
        assert!(told.ends_with(": n4"), "{told}");
    }

    /// An upgrade went on to the next node while the one before had died of it: its shards were expected back.
    #[test]
    fn a_cluster_is_settled_when_nobody_is_expected_back() {
        let mut status = sample();
        (status.under_target, status.unreadable) = (0, 0);
        assert!(!report(status.clone()).settled(), "one is down");
        status.nodes.retain(|node| node.node.state != NodeState::Down);
        let mut leaving = status.clone();
        (leaving.nodes[0].node.state, leaving.nodes[0].silent_ms) = (NodeState::Draining, 90_000);
        assert!(!report(leaving).settled(), "one was to be emptied and is silent");
        assert!(report(status).settled(), "one is lost");
    }

    /// Regression: it was to be waited for repair for ever, which had no node to put anything on.
    #[test]
    fn who_has_fewer_nodes_than_packs_are_coded_for_hears_what_to_do() {
        let mut status = sample();
        status.nodes.retain(|n| matches!(n.node.state, NodeState::Up | NodeState::Retired));
        assert!(until_full(&status).contains("farshore policy --survive"));
        status.repair.queued = 1;
        assert!(until_full(&status).starts_with("wait: repair is on it"));
        status.repair.queued = 0;
        status.nodes.retain(|n| n.node.state == NodeState::Up);
        assert!(until_full(&status).starts_with("wait: repair is on it"));
    }

    #[test]
    fn repair_that_fails_is_told_between_its_tries_and_not_for_ever() {
        let mut status = sample();
        let told = |status: &ClusterStatus| {
            report(status.clone()).findings.iter().any(|finding| finding.code == Code::RepairFailing)
        };
        assert!(!told(&status), "nothing has failed");
        status.repair.last_error = "no".into();
        status.repair.failed_ago_ms = 60_000;
        assert!(told(&status), "it rests, so that nothing is queued");
        status.repair.failed_ago_ms = 600_000;
        assert!(!told(&status), "that was long ago");
    }
}
