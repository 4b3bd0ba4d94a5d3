//! One job: its progress or last result, its runs and its log.

use super::job_actions::buttons;
use super::jobs::{describe_progress, link, notes, run_button, tone};
use crate::console::Console;
use crate::exit;
use crate::failure::{Failure, Result};
use crate::jobs::agent::state::{Kind, Run, RunResult};
use crate::jobs::edit::{ACCEPT, EXCLUDE, describe_keep};
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use crate::layout::Page;
use crate::output::text::period;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{banner, counted, deferred, name, sentence, size, spinner, visible};
use farshore_sdk::health::Severity;
use farshore_sdk::spawn;
use maud::{Html, html};
use std::time::Duration;

const REFRESH_MS: u32 = 1_000;
const STRIP_RUNS: usize = 30;
const START_POLL: Duration = Duration::from_millis(50);

pub(crate) fn page(console: &Console, query: &Query) -> Result<Page> {
    let config = JobsFile::read(None)?.config;
    let job = config.job(&query.text("job"))?;
    let view = JobView::new(&config, job, &console.global);
    let records = config.state_of(job).run_records();
    let runs = Vec::from_iter(records.runs());
    let shown = runs.iter().find(|run| run.number == query.number("run")).or(runs.first());
    let body = html! {
        div #heading data-live {
            div.heading {
                h1 { "Job " (view.name) }
                div.row { a #edit .button href=(link("edit-job", &view.name)) { "Edit" } (run_button(&view)) (buttons(&view)) }
            }
        }
        @if query.has("saved") { (notes(console)) }
        div #state data-live aria-live="polite" {
            @if let Some((what, next)) = config.state_of(job).describe_hold() { p.notice.warn {
                "This recovered job " (what) ". "
                @if config.state_of(job).waits_for_files() { a href="./restore-all" { "Restore the files" } "." } @else { "In a terminal, " (next) }
            } }
            @if view.is_requested { (spinner("The run is about to start.", html! { "It waits for any other job that is running." })) }
            @else if let Some(run) = shown { (state(run)) }
            @for asked in &view.questions {
                div.notice.warn { p { (name(sentence(&asked.text))) } div.row { (super::deleted::buttons(&asked.short_id())) } }
            }
        }
        div #settings data-live {
            section.card { dl {
                dt { "Backs up" } dd { @for path in &view.paths { (name(path)) br; } @if view.paths.is_empty() { (name(&view.source)) } }
                @let excludes = EXCLUDE.values(&job.flags);
                @if !excludes.is_empty() { dt { "Excludes" } dd { @for pattern in excludes { (name(pattern)) br; } } }
                @let accepted = ACCEPT.values(&job.flags);
                @if !accepted.is_empty() { dt { "May lack" } dd { @for path in accepted { (name(path)) br; } } }
                dt { "Runs" } dd { (name(view.when())) @if job.on_ac_power { ", on mains power" } }
                @if !runs.is_empty() { dt { "Last runs" } dd { (strip(&runs)) } }
                dt { "Next run" } dd { (view.next()) }
                dt { "Keeps" } dd { (name(describe_keep(&job.keep))) }
                dt { "Notifies" } dd { @for target in &config.notify { (name(target.to_string())) br; } @if config.notify.is_empty() { "nobody" } }
            } }
        }
        @if job.has_files() { (deferred(&link("job-contents", &view.name), "Measuring what it includes")) }
        div #log data-live {
            @if let Some(run) = shown {
                section.card {
                    h2 { "Log of run " (run.number) }
                    pre.paths tabindex="0" { @for line in records.log(run.number).unwrap_or_default().lines() { (visible(line)) "\n" } }
                }
            }
        }
        div #runs data-live { @if !runs.is_empty() { (runs_card(&runs)) } }
    };
    Ok(Page::new("jobs", format!("Job {}", view.name), body).refreshed(Some(REFRESH_MS)))
}

fn state(run: &Run) -> Html {
    let noun = if run.kind == Kind::Drill { "drill" } else { "backup" };
    let total = Some(run.bytes_total).filter(|total| *total > 0);
    let amount = html! { @if run.kind == Kind::Backup { (counted(run.files, "file")) ", " (size(run.bytes)) " in " } (period(run.duration_ms))
    @if run.files_left > 0 { ". " a href="./deleted" { (counted(run.files_left, "file")) " left" } } };
    let bar = html! { progress max=[total] value=[total.map(|total| run.bytes_stored.min(total))] aria-label="Progress" {} };
    match (run.exit_code, run.cause.as_deref().map(sentence)) {
        (None, _) => spinner(
            &format!("The {noun} is running."),
            html! { @if run.kind == Kind::Backup { (describe_progress(run)) } @else { (amount) } (bar) },
        ),
        (Some(exit::INTERRUPTED), Some(cause)) => {
            banner(Severity::Warn, &format!("Run {} was stopped.", run.number), html! { (cause) })
        }
        (_, Some(cause)) if run.has_failed() => {
            banner(Severity::Error, &format!("Run {} failed.", run.number), html! { (cause) })
        }
        (_, Some(cause)) if run.result == RunResult::Incomplete => {
            banner(Severity::Warn, "The backup is incomplete.", html! { (name(cause)) })
        }
        (_, Some(cause)) => banner(Severity::Warn, "The backup is saved, with a warning.", html! { (cause) }),
        (_, None) => banner(Severity::Ok, &format!("The {noun} succeeded."), amount),
    }
}

/// A mark for each of the last runs, with the newest on the right.
fn strip(runs: &[Run]) -> Html {
    html! {
        div.strip {
            @for run in runs.iter().take(STRIP_RUNS).rev() {
                @let label = format!("{}: {}", zone::time(run.started_ms), run.result());
                a class=(tone(run)) href=(link("job", &run.job).with("run", run.number.to_string())) title=(label) aria-label=(label) {}
            }
        }
    }
}

fn runs_card(runs: &[Run]) -> Html {
    html! {
        section.card {
            h2 { "History" }
            table {
                thead { tr { th { "Started" } th { "Result" } th.number.wide { "Took" } th.number.wide { "Size" } th.number.wide { "Added" } } }
                tbody {
                    @for run in runs {
                        tr {
                            td.nowrap { a href=(link("job", &run.job).with("run", run.number.to_string())) { (zone::time(run.started_ms)) } }
                            td { span class={ "pill " (tone(run)) } { (run.result()) } @if let Some(cause) = &run.cause { " " span.dim { (name(cause)) } } }
                            td.number.wide { (period(run.duration_ms)) }
                            @if let Some(id) = &run.snapshot_id {
                                td.number.wide { a href=(Link::to("files").with("snapshot", id)) { (size(run.bytes)) } }
                                td.number.wide { (size(run.bytes_added)) }
                            } @else { td.wide colspan="2" {} }
                        }
                    }
                }
            }
        }
    }
}

/// Starts `farshore schedule run`, which outlives the console, and waits until the page can show that.
pub(crate) async fn start(console: &Console, form: &Query) -> Result<Link> {
    let file = JobsFile::read(None)?;
    let job = file.config.job(&form.text("job"))?;
    file.config.state_of(job).refuse_if_held()?;
    let state = || {
        let view = JobView::new(&file.config, job, &console.global);
        (view.is_requested, view.last_run.map(|run| run.number))
    };
    let (_, before) = state();
    let mut command = spawn::detached(&spawn::program()?);
    command.args(["schedule", "run", "--quiet", "--config"]).arg(&file.path).args(["--", job.name.as_str()]);
    let mut child = command.spawn().map_err(Failure::invalid)?;
    loop {
        let has_ended = !matches!(child.try_wait(), Ok(None));
        if state() != (false, before) {
            return Ok(link("job", job.name.as_str()));
        } else if has_ended {
            return Err(Failure::invalid(format!(
                "the run did not start; `farshore schedule run {}` says why",
                job.name
            )));
        }
        tokio::time::sleep(START_POLL).await;
    }
}
