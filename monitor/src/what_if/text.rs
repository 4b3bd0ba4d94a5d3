//! Renders a prediction for people.

use super::prediction::{Estimate, Prediction};
use crate::output::table::{Table, left, wrapped};
use crate::output::text::count;
use crate::output::zone;
use farshore_core::id::hex;
use farshore_core::units::{Bytes, clock};
use farshore_proto::wire::{SpareCount, WriteFate};
use std::collections::BTreeMap;

pub fn render(p: &Prediction) -> String {
    let mut names: Vec<&str> = p.reply.nodes.iter().map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    let mut out = format!("without {}: {}\n", p.outage, names.join(", "));
    if p.reply.stale {
        out += "  no leader confirmed this: it may be out of date, and free space is unknown\n";
    }
    sections(p).iter().fold(out, |out, (heading, rows)| out + &section(heading, rows))
}

/// A label and its lines.
pub type Row = (&'static str, Vec<String>);

/// The parts of a prediction, each a heading and its rows.
pub fn sections(p: &Prediction) -> [(&'static str, Vec<Row>); 3] {
    let temporary = vec![
        ("reads", reads(p)),
        ("snapshots", snapshots(p)),
        ("margin", margins(p)),
        ("quorum", vec![quorum(p)]),
        ("backups", backups(p, |write| backups_during_outage(p, write))),
    ];
    let permanent = vec![
        ("data", vec![data_loss(p)]),
        ("repair", repair(p)),
        ("space", space(p)),
        ("backups", backups(p, backups_after_loss)),
    ];
    let restore = vec![
        ("size", vec![Bytes(p.readable_bytes()).to_string()]),
        ("time", vec![duration(&p.restore_time())]),
    ];
    [
        ("while the nodes are down", temporary),
        ("if they never return", permanent),
        ("restoring all readable data", restore),
    ]
}

/// A heading, then each label beside its lines. A label without lines is omitted.
fn section(heading: &str, rows: &[Row]) -> String {
    let mut table = Table::new([left(""), wrapped("")]);
    for (label, lines) in rows {
        for (index, line) in lines.iter().enumerate() {
            table.row([&format!("  {:<9}", if index == 0 { label } else { "" }), line]);
        }
    }
    format!("\n{heading}\n{table}\n")
}

fn reads(p: &Prediction) -> Vec<String> {
    let packs = count(p.packs.packs, "pack");
    let bytes = Bytes(p.packs.bytes);
    vec![match p.packs.unreadable {
        0 => format!("everything is readable: {packs}, {bytes}, {}", count(p.reply.snapshots, "snapshot")),
        bad => format!("UNREADABLE: {bad} of {packs}, {} of {bytes}", Bytes(p.packs.unreadable_bytes)),
    }]
}

fn snapshots(p: &Prediction) -> Vec<String> {
    if p.packs.unreadable == 0 {
        return Vec::new();
    }
    let reply = &p.reply;
    let mut lines =
        vec![format!("INCOMPLETE: {} of {}", reply.incomplete, count(reply.snapshots, "snapshot"))];
    for snapshot in &reply.lost {
        let id = hex(snapshot.id.get(..4).unwrap_or(&snapshot.id));
        let time = zone::time(snapshot.committed_ms);
        lines.push(format!("{id}  {time}  {:<12} {}", snapshot.kind, snapshot.repository));
    }
    let older = reply.incomplete.saturating_sub(reply.lost.len() as u64);
    lines.extend((older > 0).then(|| format!("and {older} older ones")));
    lines
}

/// How many more shards the packs could lose, overall and by repository.
fn margins(p: &Prediction) -> Vec<String> {
    let reply = &p.reply;
    let mut lines: Vec<String> = p.packs.spare.iter().map(margin).collect();
    if reply.repositories_total > 1 {
        for repo in reply.repositories.iter() {
            let rows = repo.packs.as_ref().map_or(&[][..], |packs| &packs.spare);
            lines.push(format!("{}: {}", repo.name, margin_summary(rows)));
        }
    }
    let others = reply.repositories_total.saturating_sub(reply.repositories.len() as u64);
    lines.extend((others > 0).then(|| format!("and {others} repositories that are no worse off")));
    lines
}

fn margin(row: &SpareCount) -> String {
    let meaning = match row.spare {
        ..0 => format!("unreadable, {} too few", count(row.spare.unsigned_abs().into(), "shard")),
        0 => "NO REDUNDANCY LEFT".into(),
        spare => format!("can lose {}", count(spare as u64, "more shard")),
    };
    format!("{}, {}: {meaning}", count(row.packs, "pack"), Bytes(row.bytes))
}

/// `12 with 0 spare, 3 with 2 spare`.
fn margin_summary(rows: &[SpareCount]) -> String {
    let mut merged = BTreeMap::<i32, u64>::new();
    rows.iter().for_each(|row| *merged.entry(row.spare.max(-1)).or_default() += row.packs);
    let describe = |(spare, packs): (i32, u64)| match spare {
        ..0 => format!("{packs} unreadable"),
        _ => format!("{packs} with {spare} spare"),
    };
    let parts: Vec<String> = merged.into_iter().map(describe).collect();
    if parts.is_empty() { "no packs".into() } else { parts.join(", ") }
}

fn quorum(p: &Prediction) -> String {
    let verdict = if p.has_quorum() { "holds" } else { "NO QUORUM" };
    format!(
        "{verdict}: {} of {} voters remain, {} needed",
        p.reply.voters_left, p.reply.voters, p.reply.voters_needed
    )
}

/// One line for each policy in use.
fn backups(p: &Prediction, outlook: impl Fn(&WriteFate) -> String) -> Vec<String> {
    let line = |write: &WriteFate| match p.reply.writes.len() {
        1 => outlook(write),
        _ => format!("{} ({}): {}", write.survive, count(write.repositories, "repository"), outlook(write)),
    };
    p.reply.writes.iter().map(line).collect()
}

fn backups_during_outage(p: &Prediction, write: &WriteFate) -> String {
    outlook(if p.has_quorum() { &write.away_why } else { "no quorum" }, write.away_full)
}

/// Ignores the quorum, because the votes of lost nodes move to other nodes.
fn backups_after_loss(write: &WriteFate) -> String {
    let recoded = write.lost_why.is_empty() && write.lost_full;
    outlook(&write.lost_why, write.lost_full) + if recoded { ", coded for the remaining nodes" } else { "" }
}

fn outlook(refusal: &str, is_fully_redundant: bool) -> String {
    match refusal {
        "" if is_fully_redundant => "continue with full redundancy".into(),
        "" => "continue, but degraded until repaired (exit code 14)".into(),
        _ => format!("REFUSED: {refusal}"),
    }
}

fn data_loss(p: &Prediction) -> String {
    match (p.packs.gone, p.packs.unreadable) {
        (0, 0) => "nothing is lost".into(),
        (0, _) => "nothing is lost, if the other unreachable nodes return".into(),
        (lost, _) => format!(
            "PERMANENTLY LOST: {}, {}; {} stay incomplete",
            count(lost, "pack"),
            Bytes(p.packs.gone_bytes),
            count(p.reply.incomplete_for_good, "snapshot")
        ),
    }
}

fn has_repair_work(p: &Prediction) -> bool {
    p.rebuild.shards + p.rebuild.homeless_shards > 0
}

fn repair(p: &Prediction) -> Vec<String> {
    if !has_repair_work(p) {
        return vec!["nothing to rebuild, or too few shards to rebuild from".into()];
    }
    let rebuild = &p.rebuild;
    let shards = count(rebuild.shards, "shard");
    let nodes = count(rebuild.nodes.len() as u64, "node");
    let mut lines = vec![format!("rebuilds {shards}, {}, on {nodes}", Bytes(rebuild.bytes))];
    lines.extend(
        (rebuild.owed_shards > 0).then(|| format!("{} of them are already missing", rebuild.owed_shards)),
    );
    lines.push(duration(&p.rebuild_time()));
    if p.packs.unreadable > p.packs.gone {
        lines.push("some of it must wait until other unreachable nodes return".into());
    }
    lines
}

fn space(p: &Prediction) -> Vec<String> {
    if !has_repair_work(p) {
        return Vec::new();
    }
    let rebuild = &p.rebuild;
    let lacking = rebuild.nodes.iter().filter(|target| target.added > target.room);
    let lacking: Vec<String> = lacking
        .map(|n| format!("{} lacks {}", n.node.clone().unwrap_or_default().name, Bytes(n.added - n.room)))
        .collect();
    let mut lines = vec![if lacking.is_empty() {
        "enough on every target node".into()
    } else {
        format!("NOT ENOUGH: {}", lacking.join(", "))
    }];
    if rebuild.homeless_shards > 0 {
        let shards = count(rebuild.homeless_shards, "shard");
        lines.push(format!("no node can take {shards}, {}", Bytes(rebuild.homeless_bytes)));
    }
    if rebuild.doubled_packs > 0 {
        let packs = count(rebuild.doubled_packs, "pack");
        lines.push(format!("{packs} would have too many shards on one node or in one region; add nodes"));
    }
    lines
}

fn duration(time: &Estimate) -> String {
    let basis = if time.is_measured { "measured in this cluster" } else { "assumed; see --line" };
    match time.seconds {
        0 => "negligible".into(),
        seconds => format!("about {} at {}/s ({basis})", clock(seconds), Bytes(time.bytes_per_second)),
    }
}
