//! The overview's list of machines, with its totals and its filter.

use super::machine;
use crate::console::Console;
use crate::jobs::assessment::Assessment;
use crate::jobs::machines::{Filter, MachineBackup, Totals};
use crate::output::text::span;
use crate::query::{Link, Query};
use crate::widgets::{Pager, name, number, sentence, size};
use farshore_sdk::health::jobs;
use maud::{Html, html};

/// With fewer rows than this, nobody needs to search.
const SEARCH_ROWS_MIN: usize = 10;
/// The machines that are named for their size.
const LARGEST: usize = 5;

/// It does not change while the page refreshes, so what is typed stays.
pub(super) fn search(all: &Assessment, query: &Query) -> Html {
    let fields = html! {
        input type="search" name="name" value=(query.text("name")) placeholder="Name of a machine" aria-label="Name of a machine";
        button { "Find" }
        @if query.has("name") || query.has("state") { a.button href="./" { "Show all" } }
    };
    html! { @if all.machines.len() >= SEARCH_ROWS_MIN || query.has("name") || query.has("state") { (query.select("", &["state"]).form("get", "row", fields)) } }
}

/// How many rows have each state, as links to those rows.
pub(super) fn totals(all: &Assessment) -> Html {
    let everything = Filter::default();
    let totals = Totals::of(all.rows(&everything));
    let link = |state: &str, rows: usize, label: &str| html! { " · " a href=(Link::to("").with("state", state)) { (number(rows as u64)) " " (label) } };
    html! {
        (totals.heading())
        @for (label, rows) in &totals.labels { (link(label, *rows, label)) }
        @if totals.differing > 0 { (link("differs", totals.differing, "with settings of their own")) }
    }
}

pub(super) fn card(console: &Console, all: &Assessment, filter: &Filter, query: &Query, now: u64) -> Html {
    if all.known_jobs.is_ok() && !all.has_other_machines(&console.global) {
        return html! {};
    }
    let mut rows = Vec::from_iter(all.rows(filter));
    rows.sort_by_key(|row| std::cmp::Reverse(row.findings.first().map(|found| found.severity())));
    let totals = Totals::of(rows.clone());
    let pager = Pager::new(query);
    html! {
        section.card {
            h2 { "Machines" }
            @if rows.len() >= SEARCH_ROWS_MIN && !totals.stored.is_empty() {
                p.dim {
                    (size(totals.stored_bytes())) " stored. The largest:"
                    @for (repository, bytes) in totals.stored.iter().take(LARGEST) { " " a href=(machine::link(repository)) { (name(repository)) } " (" (size(*bytes)) ")" }
                }
            }
            @match &all.known_jobs {
                Err(exit) => p.dim { (sentence(&exit.message)) "." },
                Ok(_) => table {
                    thead { tr { th { "Machine" } th { "State" } th { "Last good backup" } th { "Size" } th.wide { "Stored" } th.wide { "Promised" } th.wide { "Last drill" } } }
                    tbody { @for backup in pager.slice(&rows) { (row(backup, now)) } }
                },
            }
            @if rows.len() >= SEARCH_ROWS_MIN || !filter.is_empty() { (pager.render(&query.select("", &["state", "name"]), rows.len() as u64, "row")) }
        }
    }
}

fn row(backup: &MachineBackup, now: u64) -> Html {
    let known = backup.known.as_ref();
    let tone = backup
        .findings
        .first()
        .map_or(if known.is_some() { "ok" } else { "" }, |found| found.severity().word());
    let [.., drill] = known.map(|known| jobs::row(known, now)).unwrap_or_default();
    html! {
        tr {
            td {
                a href=(machine::link(&backup.repository)) { (name(backup.named_machine().unwrap_or(&backup.repository))) } br;
                span.dim {
                    @if let Some(job) = &backup.job { (name(job)) " " } "in " (name(&backup.repository))
                    @if !backup.differs.is_empty() { ", with its own " (backup.differs.join(", ")) }
                }
            }
            td { span class={ "pill " (tone) } { (backup.label()) } }
            td { (backup.last_good(now)) }
            td { (backup.bytes.map_or("-".into(), size)) }
            td.wide { (backup.stored_bytes.map_or("-".into(), size)) }
            td.wide { (known.and_then(|known| known.job.promised_ms).map_or("nothing".into(), |ms| format!("every {}", span(ms)))) }
            td.wide { (drill) }
        }
    }
}
