//! The progress and the result of a task.

use crate::console::Console;
use crate::failure::Result;
use crate::layout::{Page, SETUP};
use crate::monitor::drill::Drill;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::tasks::{Counts, Kind, Outcome, Task};
use crate::transcript::{self, Line};
use crate::widgets::{banner, bar, counted, name, sentence, size, spinner};
use farshore_sdk::health::Severity;
use maud::{Html, html};
use std::sync::Arc;

const REFRESH_MS: u32 = 500;

pub(crate) fn page(console: &Console, query: &Query) -> Result<Page> {
    let task = console.tasks.get(query.number("id"))?;
    let outcome = task.outcome();
    let counts = task.counts();
    let (section, noun) = match task.kind {
        Kind::Drill => ("drills", "The drill"),
        Kind::Restore => ("files", "The restore"),
        Kind::Setup if !console.is_set_up() => (SETUP, "This step"),
        Kind::Setup => ("settings", "This step"),
        Kind::Command => ("", "This step"),
    };
    let is_command = matches!(task.kind, Kind::Setup | Kind::Command);
    let (severity, state) = state(outcome);
    let (title, subject) = match outcome {
        Some(Outcome::Exited { is_ok: true, heading: Some(heading), .. }) => (heading.to_string(), ""),
        _ => (format!("{noun} {state}."), task.subject.as_str()),
    };
    let body = html! {
        div #state data-live aria-live="polite" {
            @match severity {
                Some(severity) => (banner(severity, &title, html! { (subject) })),
                None => (spinner(&title, html! { (subject) })),
            }
        }
        div #result data-live {
            @match outcome {
                Some(Outcome::Cancelled) if is_command => p.dim { "It may be partly done. Repeat it to finish it. " a href="./" { "Go to the overview" } "." },
                Some(outcome) => (result(outcome, &counts)),
                None if is_command => {
                    @if let Some(progress) = &counts.progress { p { (progress) } }
                    p.dim { "With much data this takes long. It continues if you close this page." }
                },
                None => (progress(&task, &counts)),
            }
            (messages(&counts))
            (output(&counts, outcome))
        }
        div #controls data-live {
            @if outcome.is_none() { (link("cancel", &task).form("post", "", html! { button { "Cancel" } })) }
            @if let Some(Outcome::Exited { next, .. }) = outcome { div.row { (next) } }
        }
    };
    Ok(Page::new(section, title.trim_end_matches('.'), body)
        .refreshed(outcome.is_none().then_some(REFRESH_MS)))
}

pub(crate) fn cancel(console: &Console, form: &Query) -> Result<Link> {
    let task = console.tasks.get(form.number("id"))?;
    task.cancel();
    Ok(link("task", &task))
}

/// A card that lists earlier tasks, if there are any.
pub(crate) fn list(title: &str, tasks: &[Arc<Task>]) -> Html {
    html! {
        @if !tasks.is_empty() {
            section.card {
                h2 { (title) }
                table { tbody {
                    @for task in tasks {
                        @let (severity, state) = state(task.outcome());
                        tr {
                            td { a href=(link("task", task)) { (task.subject) } }
                            td.wide.nowrap.dim { (zone::time(task.began_ms)) }
                            td.actions { span class={ "pill " (severity.map_or("accent", Severity::word)) } { (state.trim_start_matches("is ").trim_start_matches("was ")) } }
                        }
                    }
                } }
            }
        }
    }
}

pub(crate) fn link(route: &'static str, task: &Task) -> Link {
    Link::to(route).with("id", task.id.to_string())
}

/// A running task has no severity.
fn state(outcome: Option<&Outcome>) -> (Option<Severity>, &'static str) {
    match outcome {
        None => (None, "is running"),
        Some(Outcome::Restored(summary)) if summary.problems == 0 => (Some(Severity::Ok), "is complete"),
        Some(Outcome::Restored(_)) => (Some(Severity::Error), "is incomplete"),
        Some(Outcome::Drilled(drill)) if drill.report.passed() => (Some(Severity::Ok), "passed"),
        Some(Outcome::Exited { is_ok: true, .. }) => (Some(Severity::Ok), "is complete"),
        Some(Outcome::Drilled(_) | Outcome::Exited { .. } | Outcome::Failed(_)) => {
            (Some(Severity::Error), "failed")
        }
        Some(Outcome::Cancelled) => (Some(Severity::Warn), "was cancelled"),
    }
}

fn progress(task: &Task, counts: &Counts) -> Html {
    let total = Some(task.bytes_total).filter(|total| *total > 0);
    html! {
        section.card {
            p.figure { (size(counts.bytes)) small { @if let Some(total) = total { " of " (size(total)) } ", " (counted(counts.entries, "entry")) } }
            progress max=[total] value=[total.map(|total| counts.bytes.min(total))] aria-label="Progress" {}
            p.dim { "It continues if you leave this page, for as long as the console runs." }
        }
    }
}

fn result(outcome: &Outcome, counts: &Counts) -> Html {
    html! {
        @match outcome {
            Outcome::Restored(summary) => section.card { dl {
                dt { "Restored" } dd { (counted(summary.files, "file")) ", " (size(summary.bytes)) }
                @if summary.kept > 0 { dt { "Contents kept" } dd { (counted(summary.kept, "file")) } }
                @if summary.problems > 0 { dt { "Failed" } dd { (counted(summary.problems, "path")) } }
                @if summary.attributes_lost > 0 { dt { "Not set" } dd { (counted(summary.attributes_lost, "attribute")) } }
            } },
            Outcome::Drilled(drill) => (report(drill)),
            Outcome::Exited { is_ok, .. } => { @if let (false, Some(Line::Warning(why) | Line::Text(why) | Line::Detail(why))) = (is_ok, counts.lines.back()) { p.notice.error { (sentence(why)) } } },
            Outcome::Failed(why) => p.notice.error { (sentence(why)) },
            Outcome::Cancelled => p.dim { "No file is left half written, and the repository is unchanged." },
        }
    }
}

fn report(drill: &Drill) -> Html {
    let sources = &drill.report.plan.sources;
    let most = sources.iter().map(|from| from.bytes).max().unwrap_or(0);
    html! {
        div.columns {
            section.card {
                h2 { "Report" }
                dl {
                    @for (label, value) in drill.rows().into_iter().filter(|(label, _)| *label != "lost" || !drill.lost.is_empty()) {
                        dt { (sentence(label)) } dd { (value) }
                    }
                    @if drill.marked_verified { dt { "Snapshot" } dd { "marked as verified" } }
                }
            }
            section.card.usage {
                h2 { "Where it was read from" }
                @for from in sources.iter().filter(|from| from.bytes > 0) {
                    div.heading {
                        (name(from.region.as_str()))
                        span.number { (size(from.bytes)) }
                    }
                    (bar(from.bytes, most))
                }
            }
        }
    }
}

/// The last line of a failed command is its error, which [`result`] shows.
fn output(counts: &Counts, outcome: Option<&Outcome>) -> Html {
    let has_error = matches!(outcome, Some(Outcome::Exited { is_ok: false, .. }));
    let shown = counts.lines.len().saturating_sub(has_error.into());
    transcript::render(counts.lines.range(..shown))
}

fn messages(counts: &Counts) -> Html {
    html! {
        @for notice in &counts.notices { p.notice.warn { (sentence(notice)) } }
        @if !counts.problems.is_empty() {
            section.card {
                h2 { "The first paths that were not restored" }
                ul.paths tabindex="0" { @for (path, why) in &counts.problems { li { @if !path.is_empty() { (name(path)) ": " } span.dim { (name(why)) } } } }
            }
        }
    }
}
