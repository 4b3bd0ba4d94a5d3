//! The text output of `forget`: tables of the kept and removed snapshots, as in restic.

use crate::args::ForgetArgs;
use crate::output::table::{Table, left};
use crate::output::terminal::display_paths;
use crate::output::text::count;
use crate::output::zone;
use farshore_client::list::Snapshot;
use farshore_client::retention::{ForgetPlan, GroupPlan};
use farshore_core::retention::{Reason, Verdict};
use farshore_core::units::rfc3339;

/// Indents an explanation past the ID column.
const INDENT: &str = "          ";

/// Prints the kept, removed and suspect snapshots of a group.
pub fn print_group(plan: &ForgetPlan, group: &GroupPlan, args: &ForgetArgs) {
    println!("Group of {}:\n", group.key);
    for (kept, verb) in [(true, "keep"), (false, "remove")] {
        let rows: Vec<_> = group.rows.iter().filter(|(_, verdict)| verdict.kept() == kept).collect();
        if !rows.is_empty() {
            println!("{verb} {}:", count(rows.len() as u64, "snapshot"));
            print_rows(plan, &rows, args);
            println!();
        }
    }
    for (snapshot, verdict) in &group.rows {
        if let Some(why) = super::report::suspicion(snapshot, verdict) {
            println!("suspect: snapshot {}: {why}; it does not count towards the rules", snapshot.id.short());
        }
    }
}

/// Prints a line for each reason and each path, side by side, and the explanation below each row.
fn print_rows(plan: &ForgetPlan, rows: &[&(Snapshot, Verdict)], args: &ForgetArgs) {
    let paths_heading = if args.compact { "" } else { "Paths" };
    let mut table = Table::new(["ID", "Date", "Host", "Tags", "Reasons", paths_heading].map(left));
    for (snapshot, verdict) in rows {
        let info = &snapshot.info;
        let reasons = plan.reasons(verdict);
        let (reasons, paths) = if args.compact {
            (reasons.join(", "), String::new())
        } else {
            (reasons.join("\n"), display_paths(&info.paths).join("\n"))
        };
        let time = zone::time(verdict.committed_ms);
        table.row([snapshot.id.short(), time, info.host.clone(), info.tags.join(","), reasons, paths]);
    }
    let mut lines = table.lines().peekable();
    let verdicts = rows.iter().map(|(_, verdict)| Some(verdict));
    // The header comes first. Only the first line of a row has text in the ID column.
    for verdict in std::iter::once(None).chain(verdicts) {
        println!("{}", lines.next().unwrap_or_default());
        while let Some(line) = lines.next_if(|line| line.is_empty() || line.starts_with(' ')) {
            println!("{line}");
        }
        if let Some(verdict) = verdict
            && args.explain
        {
            print_explanation(plan, verdict);
        }
    }
}

fn print_explanation(plan: &ForgetPlan, verdict: &Verdict) {
    for (reason, text) in verdict.reasons.iter().zip(plan.reasons(verdict)) {
        match reason {
            Reason::Locked { .. } => println!("{INDENT}{text}"),
            _ => println!("{INDENT}{text}: until {}", reason.until()),
        }
    }
    println!("{INDENT}{}", if verdict.kept() { describe_expiry(verdict) } else { "no rule keeps it".into() });
}

fn describe_expiry(verdict: &Verdict) -> String {
    let end = verdict.end();
    match (end.ends, end.by_newer, end.not_before_ms) {
        (false, ..) => "kept as long as this policy applies".into(),
        (true, false, Some(ms)) => format!("removed after {}", rfc3339(ms)),
        (true, true, Some(ms)) => {
            format!("removed once a newer snapshot replaces it, not before {}", rfc3339(ms))
        }
        (true, _, None) => "removed once a newer snapshot replaces it".into(),
    }
}
