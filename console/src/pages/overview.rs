//! The overview: whether the data is safe, and what needs attention. It needs no passphrase.

use super::{findings, machines, outage, task, topology};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::jobs::assessment::Assessment;
use crate::jobs::machines::Filter;
use crate::layout::Page;
use crate::output::text::{ago, span};
use crate::query::{Link, Query};
use crate::tasks::{Kind, Outcome};
use crate::widgets::{banner, bar, counted, name, number, sentence, size, spinner};
use axum::http::StatusCode;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::topology::NodeState;
use farshore_core::units::total;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Severity, repair};
use maud::{Html, html};
use std::time::Duration;

const REFRESH_MS: u32 = 2_000;
/// After this time the cluster is shown as not answering.
const STATUS_WAIT: Duration = Duration::from_secs(15);

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let filter = Filter::parse(&[query.text("state")], &[query.text("name")])
        .map_err(|exit| Failure::invalid(exit.message))?;
    let parts = match within_wait(async {
        Ok(Assessment::load(console.client().await?, &console.global).await?)
    })
    .await
    {
        Ok(all) => parts(console, query, &filter, all),
        Err(failure) => {
            let title = "The cluster does not answer, so the state of your data is unknown.";
            let mut parts: [Html; 7] = Default::default();
            parts[0] = banner(
                Severity::Error,
                title,
                html! { (sentence(&failure.message)) ". " code { "farshore doctor" } " looks for the cause." },
            );
            if console.own_cluster().is_some() {
                parts[2] = html! { div.row { a.button href="./settings" { "Check the stores" } a.button href="./setup?recover=1" { "Recover from the stores…" } } };
            }
            parts
        }
    };
    let body = html! {
        @for (id, part) in ["verdict", "search", "findings", "jobs", "topology", "outage", "activity"].into_iter().zip(parts) {
            div id=(id) data-live aria-live=[(id == "verdict").then_some("polite")] { (part) }
        }
    };
    Ok(Page::new("", "Overview", body).refreshed(Some(REFRESH_MS)))
}

async fn within_wait<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| {
        Failure::new(StatusCode::SERVICE_UNAVAILABLE, format!("no answer within {} s", STATUS_WAIT.as_secs()))
    };
    tokio::time::timeout(STATUS_WAIT, call).await.map_err(late)?
}

fn parts(console: &Console, query: &Query, filter: &Filter, mut all: Assessment) -> [Html; 7] {
    let is_first_backup = all.set_first_backups_aside();
    let all = &all;
    let report = &all.report;
    // Catalogue time stands still while nothing is written.
    let now = report.status().catalogue_ms.max(SystemClock.now_ms());
    let activity = html! {
        div.columns { @if report.stores().is_empty() { (repair_card(report)) } (drill_card(console, report, all.known_jobs.as_deref().unwrap_or_default(), now)) }
    };
    [
        verdict(console, all, is_first_backup),
        machines::search(all, query),
        html! { (task::list("Running now", &console.tasks.running())) (findings::card(console, all, filter)) },
        html! { (super::jobs::card(&all.own_jobs)) (machines::card(console, all, filter, query, now)) },
        topology::render(report, query),
        outage::placeholder(report, query),
        activity,
    ]
}

fn verdict(console: &Console, all: &Assessment, is_first_backup: bool) -> Html {
    let Assessment { report, severity, verdict, .. } = all;
    let up = report.members().filter(|n| n.node.state == NodeState::Up).count();
    let detail = html! {
        @if let Some(stores) = report.stores_working() { (stores) } @else {
            (up) " of " (counted(report.members().count() as u64, "node")) " up in "
            (counted(report.regions().len() as u64, "region"))
        }
        @if report.status().stale { ", when it last had one" } @else { " · " (size(total(report.members().map(|n| n.used)))) " stored" }
        @if all.has_other_machines(&console.global) { br; (machines::totals(all)) }
        @if let Some([verdict, enough]) = report.protection().describe() { br; "Object Lock: " (verdict) " · " (enough) }
    };
    if is_first_backup {
        return spinner(verdict, detail);
    }
    banner(*severity, verdict, detail)
}

fn repair_card(report: &Report) -> Html {
    let status = report.status();
    if status.stale {
        return html! { section.card { h2 { "Redundancy and repair" } p.dim { "Nothing is repaired without a quorum." } } };
    }
    // Shards on a node that is down count until the node is declared lost.
    let is_waiting = !report.whole_packs().1.is_empty()
        || report.members().any(|n| matches!(n.node.state, NodeState::Suspect | NodeState::Down));
    let queue = &status.repair;
    let (whole, condition) = report.whole_packs();
    html! {
        section.card {
            h2 { "Redundancy and repair" }
            p.figure { (number(whole)) " of " (counted(status.packs, "pack")) small { " fully redundant" (condition) } }
            div class=(if is_waiting || whole < status.packs { "warn" } else { "ok" }) { (bar(whole, status.packs)) }
            p.dim {
                @if queue.pending() > 0 {
                    "Rebuilding " (counted(queue.pending(), "shard")) ", " (size(queue.queued_bytes))
                    @if let Some(rate) = repair::rate(queue) { " at " (size(rate)) "/s" }
                    @if let Some(seconds) = repair::eta(queue) { ", at least " (span(seconds.saturating_mul(1_000))) " to go" }
                    "."
                } @else if is_waiting {
                    "Repair waits for what is down to come back, until its grace period ends."
                } @else {
                    "No repair is running."
                }
                @if queue.rebuilt > 0 { " " (counted(queue.rebuilt, "shard")) " rebuilt so far." }
                @if !queue.held.is_empty() { " Throttled: " (queue.held) }
            }
        }
    }
}

/// The newest drill that an agent has reported or this console has run.
fn drill_card(console: &Console, report: &Report, jobs: &[KnownJob], now: u64) -> Html {
    let of_jobs = jobs.iter().filter_map(|known| {
        let drill = known.job.drill?;
        Some((
            drill.at_ms,
            drill.passed,
            html! { "Job " (name(report.machine().job_name(known.job.name.as_str()))) ", in " (span(drill.took_ms)) "." },
        ))
    });
    let own = console.tasks.of_kind(Kind::Drill).into_iter().filter_map(|task| {
        let Outcome::Drilled(drill) = task.outcome()? else { return None };
        let report = Link::to("task").with("id", task.id.to_string());
        Some((drill.began_ms, drill.report.passed(), html! { a href=(report) { "Read the report" } "." }))
    });
    html! {
        section.card {
            h2 { "Last drill" }
            @if let Some((at_ms, passed, source)) = of_jobs.chain(own).max_by_key(|(at_ms, ..)| *at_ms) {
                p.figure {
                    @if passed { span.tinted.ok { "Passed" } } @else { span.tinted.error { "Failed" } }
                    small { " " (ago(now.saturating_sub(at_ms))) }
                }
                p.dim { (source) " " a #run-drill href="./drills" { "Run another" } "." }
            } @else {
                p.figure { "None recorded" }
                p.dim { "A drill proves that a restore works after a loss. " a #run-drill href="./drills" { "Run one" } "." }
            }
        }
    }
}
