//! `farshore cluster audit`: lists or verifies the audit log. The client verifies the hash chain
//! itself, so it need not trust the cluster that stores the log.

mod json;

use crate::args::{AuditArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::period;
use crate::output::{self, terminal, zone};
use farshore_client::Client;
use farshore_client::api::Topology;
use farshore_core::catalogue::{
    Act, ActOutcome, Actor, AuditFault, AuditHead, AuditRecord, EventRecord, RepoAct, SomeSnapshots,
};
use farshore_core::id::NodeId;
use farshore_core::topology::{Change, Name};
use farshore_core::units::{Bytes, parse_duration, rfc3339};
use json::Output;
use std::collections::VecDeque;

/// Default number of records to list.
const LISTED: usize = 50;

/// The record of a command or of an operation.
enum Listed {
    Act(AuditRecord),
    Event(EventRecord),
}

impl Listed {
    fn open(seq: u64, stored: &[u8]) -> Result<Self, AuditFault> {
        let act = AuditRecord::open(seq, stored).map(Listed::Act);
        act.or_else(|fault| EventRecord::open(stored).map(Listed::Event).ok_or(fault))
    }

    fn time_ms(&self) -> u64 {
        match self {
            Listed::Act(record) => record.entry.time_ms,
            Listed::Event(record) => record.time_ms,
        }
    }

    fn to_json(&self) -> Output {
        match self {
            Listed::Act(record) => Output::record(record),
            Listed::Event(record) => Output::event(record),
        }
    }
}

/// Lists the records, or checks the chain.
pub(crate) async fn run(args: &AuditArgs, global: &Global) -> Result<u8, Exit> {
    let noted = args.head.as_deref().map(str::parse::<AuditHead>).transpose().map_err(Exit::failure)?;
    let client = connect(global).await?;
    if args.verify || noted.is_some() {
        verify(&client, noted, global).await
    } else {
        list(&client, args, global).await
    }
}

async fn verify(client: &Client, noted: Option<AuditHead>, global: &Global) -> Result<u8, Exit> {
    let checked = client.operator()?.check_audit(noted, drop).await?;
    let head = checked.map_err(|fault| match fault {
        AuditFault::Newer(..) => Exit::failure(fault),
        broken => Exit::code(
            exit::CHECK_FAILED,
            format!("the audit chain is broken: {broken}; first save a copy of every node's data directory"),
        ),
    })?;
    if global.json {
        let noted = noted.map(|noted| noted.to_string());
        output::json::print(&Output::AuditVerified { records: head.seq, head: head.to_string(), noted });
    } else {
        println!("verified the hash chain of {} records", head.seq);
        if let Some(noted) = noted {
            println!("record {} matches --head", noted.seq);
        }
        println!("head {head}");
    }
    Ok(exit::OK)
}

/// Parses `--since`, a duration or a time, into Unix milliseconds.
fn start_ms(since: &str, now_ms: u64) -> Result<u64, Exit> {
    let by_duration = parse_duration(since).map(|span| now_ms.saturating_sub(span.as_millis() as u64));
    by_duration.or_else(|why| {
        zone::parse_time(since)
            .map_err(|_| Exit::failure(format!("--since needs a time or a duration: {why}")))
    })
}

/// Fetches the selected records, the oldest first.
async fn fetch(client: &Client, args: &AuditArgs, global: &Global) -> Result<VecDeque<Listed>, Exit> {
    let operator = client.operator()?;
    let limit = args.limit.unwrap_or(if args.since.is_some() { usize::MAX } else { LISTED });
    let head = operator.audit(1, 1).await?;
    let after_ms = args.since.as_deref().map(|since| start_ms(since, head.catalogue_ms)).transpose()?;
    // Records are indexed by sequence number, not by time, so `--since` scans from the start.
    let mut next = match after_ms {
        Some(_) => 1,
        None => (head.head.seq + 1).saturating_sub(limit as u64).max(1),
    };
    let mut shown = VecDeque::new();
    while next <= head.head.seq {
        let page = operator.audit(next, 0).await?;
        let Some((last, _)) = page.rows.last() else { break };
        next = last + 1;
        for (seq, stored) in &page.rows {
            let record = match Listed::open(*seq, stored) {
                Err(later @ AuditFault::Newer(..)) => {
                    terminal::warn(global, &later.to_string());
                    continue;
                }
                opened => opened.map_err(|fault| Exit::code(exit::CHECK_FAILED, fault))?,
            };
            if after_ms.is_none_or(|after| record.time_ms() >= after) {
                shown.push_back(record);
            }
            while shown.len() > limit {
                shown.pop_front();
            }
        }
    }
    Ok(shown)
}

async fn list(client: &Client, args: &AuditArgs, global: &Global) -> Result<u8, Exit> {
    let records = fetch(client, args, global).await?;
    if global.json {
        records.iter().for_each(|record| output::json::print(&record.to_json()));
    } else if !records.is_empty() {
        let topology = client.topology().await?;
        let mut table = Table::new([right("SEQ"), left("TIME"), left("BY"), wrapped("ACTION")]);
        records.iter().for_each(|record| table.row(row(record, &topology)));
        println!("{table}");
    } else if !global.quiet {
        println!("no records in that period");
    }
    Ok(exit::OK)
}

fn row(record: &Listed, topology: &Topology) -> [String; 4] {
    let (seq, actor, name, details, outcome) = match record {
        Listed::Act(AuditRecord { entry, .. }) => {
            (entry.seq, &entry.actor, entry.act.as_str(), describe(&entry.act, topology), &entry.outcome)
        }
        Listed::Event(EventRecord { seq, actor, event, outcome, .. }) => {
            let details: Vec<_> = event.details.iter().map(|(key, value)| format!("{key} {value}")).collect();
            (*seq, actor, event.name.as_str(), details.join(", "), outcome)
        }
    };
    let actor = match actor {
        Actor::Node(id) => format!("node {}", topology.name_of(*id)),
        client @ Actor::Client(_) => client.to_string(),
    };
    [
        seq.to_string(),
        zone::time(record.time_ms()),
        actor,
        format!("{name} {details}{}", outcome_text(outcome)),
    ]
}

fn describe(act: &Act, topology: &Topology) -> String {
    let name = |node: &NodeId| topology.name_of(*node);
    let changes = |epoch: &u64, changes: &[Change]| {
        let each: Vec<String> =
            changes.iter().map(|c| format!("{} {}", c.as_str(), name(&c.node()))).collect();
        format!("at epoch {epoch}: {}", if each.is_empty() { "nothing".into() } else { each.join(", ") })
    };
    match act {
        Act::RaiseLevel { from, to } => format!("from {from} to {to}"),
        Act::CreateRepository { name, repo } => format!("{name} ({repo})"),
        Act::PlaceNode { name, region, zone, capacity, .. } => {
            let zone = zone.as_ref().map_or_else(String::new, |zone| format!(" zone {zone}"));
            format!("{name} in {region}{zone}, {}", Bytes(*capacity))
        }
        Act::SetNodeState { node, from, to } => {
            format!("{} from {} to {}", name(node), from.as_str(), to.as_str())
        }
        Act::StageTopology { epoch, changes: list } | Act::ChangeTopology { epoch, changes: list } => {
            changes(epoch, list)
        }
        Act::ChangeRepository { name, act, .. } => format!("{name}: {}", describe_repo_change(act)),
        Act::BeginEra { era, node } => format!("{era}, from the replica of {} alone", name(node)),
        Act::Migrate { epoch, from, to, cold } => {
            let how = if *cold { "cold" } else { "hot" };
            format!("from {from} to {to}, {how}, at epoch {epoch}")
        }
        Act::EndMigration { epoch, from, keep } => {
            let how = if *keep { "cancelled" } else { "done" };
            format!("of {from}, {how}, at epoch {epoch}")
        }
        Act::SetUpkeep { scrub_paused, links } => {
            let scrub = if *scrub_paused { "paused" } else { "on" };
            format!("scrub {scrub}, limits for {links} links")
        }
        Act::Grant { client, repo, role } => format!("{client} is {role}{}", in_repo(repo.as_ref())),
        Act::Revoke { client, repo } => format!("of {client}{}", in_repo(repo.as_ref())),
    }
}

fn in_repo(repo: Option<&Name>) -> String {
    repo.map_or_else(|| " in the whole cluster".into(), |repo| format!(" in repository {repo}"))
}

fn describe_repo_change(act: &RepoAct) -> String {
    let bypassing = |bypass: &bool| if *bypass { ", governance bypassed" } else { "" };
    match act {
        RepoAct::Forget { snapshots, bypass } => {
            format!("{}{}", describe_snapshots(snapshots), bypassing(bypass))
        }
        RepoAct::Undelete { snapshots } => describe_snapshots(snapshots),
        RepoAct::Purge { snapshots, early } => {
            format!(
                "{}{}",
                describe_snapshots(snapshots),
                if *early { ", before the trash period ended" } else { "" }
            )
        }
        RepoAct::LockSnapshot { snapshot, lock, bypass } => {
            let mode = lock.mode.as_str();
            let until = rfc3339(lock.until_ms);
            format!("{} in {mode} mode until {until}{}", snapshot.short(), bypassing(bypass))
        }
        RepoAct::Lock { lock: Some(lock), bypass } => {
            let mode = lock.mode.as_str();
            let time = period(lock.for_ms);
            format!("all snapshots in {mode} mode for {time} from their commit on{}", bypassing(bypass))
        }
        RepoAct::Lock { lock: None, bypass } => format!("lifted{}", bypassing(bypass)),
        RepoAct::SetTrash { trash_ms: Some(ms) } => format!("kept for {}", period(*ms)),
        RepoAct::SetTrash { trash_ms: None } => "kept for the default time".into(),
        RepoAct::SetRetention { policy: Some(policy) } => policy.clone(),
        RepoAct::SetRetention { policy: None } => "none".into(),
        RepoAct::SetPolicy { policy, scheme } => format!("survive {policy}, coded {scheme}"),
        RepoAct::SetKeySlots { was, now, .. } if was == now => {
            format!("{now} key slots, some rewritten")
        }
        RepoAct::SetKeySlots { was, now, .. } => format!("{now} key slots instead of {was}"),
        RepoAct::Answer { snapshot, answer } => {
            format!("question {}: files {}", snapshot.short(), answer.as_str())
        }
        RepoAct::SetConfig { .. } => "settings for chunking and packing replaced".into(),
        RepoAct::SetQuota { quota } => {
            let size = |max: Option<u64>| max.map_or_else(|| "none".into(), |max| Bytes(max).to_string());
            let sessions = quota.sessions.map_or_else(|| "none".into(), |max| max.to_string());
            let all = size(quota.bytes);
            let daily = size(quota.daily_bytes);
            format!("size limit {all}, daily limit {daily}, session limit {sessions}")
        }
        RepoAct::Describe { snapshot, .. } => format!("{} metadata changed", snapshot.short()),
    }
}

fn describe_snapshots(snapshots: &SomeSnapshots) -> String {
    let named: Vec<String> = snapshots.first.iter().map(|id| id.short()).collect();
    let more = snapshots.count.saturating_sub(named.len() as u32);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{more}", named.join(", "))
}

fn outcome_text(outcome: &ActOutcome) -> String {
    match outcome {
        ActOutcome::Done => String::new(),
        ActOutcome::Changed { count } => format!(" [{count} changed]"),
        ActOutcome::Locked { snapshot, mode, until_ms } => {
            let until = rfc3339(*until_ms);
            format!("\nREFUSED: {} is locked in {} mode until {until}", snapshot.short(), mode.as_str())
        }
        ActOutcome::LockKept { mode } => format!("\nREFUSED: the {} lock cannot be shortened", mode.as_str()),
        ActOutcome::NotGranted => "\nREFUSED: the client lacks the role".into(),
    }
}
