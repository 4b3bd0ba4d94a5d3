//! The list of this machine's jobs. It needs neither the cluster nor a passphrase.

use super::job::describe_progress;
use crate::console::Console;
use crate::failure::Result;
use crate::jobs::agent::state::{Run, RunResult};
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{name, prose, sentence};
use maud::{Markup, html};

const REFRESH_MS: u32 = 2_000;

pub fn page(console: &Console, query: &Query) -> Result<Page> {
    let file = JobsFile::read(None)?;
    let body = html! {
        h1 { "Jobs" }
        @if query.has("deleted") { p.notice.accent { "The job is deleted. Its snapshots stay." } (notes(console)) }
        div #jobs data-live { (card(&JobView::all(&file, &console.global))) }
        p.dim {
            "The jobs are in " code { (name(file.path.as_os_str().as_encoded_bytes())) } ". "
            code { "farshore schedule" } " also sets hooks."
        }
    };
    Ok(Page::new("jobs", "Jobs", body).refreshed(Some(REFRESH_MS)))
}

/// What the user should know about the last change.
pub(super) fn notes(console: &Console) -> Markup {
    let notes = console.job_notes.borrow();
    html! {
        @for text in &notes.warnings { p.notice.warn { (prose(&sentence(text))) } }
        @for text in &notes.info { p.notice.accent { bdi { (prose(text)) } } }
    }
}

pub(super) fn card(jobs: &[JobView]) -> Markup {
    html! {
        section.card {
            div.heading { h2 { "Scheduled backups" } a #new-job .button href="./edit-job" { "New job" } }
            @if jobs.is_empty() { p.dim { "Nothing is scheduled here yet." } } @else {
                table.stacked {
                    thead { tr { th { "Job" } th { "Last run" } th { "Next run" } th {} } }
                    tbody { @for job in jobs { (row(job)) } }
                }
            }
        }
    }
}

fn row(job: &JobView) -> Markup {
    html! {
        tr {
            td { a id={ "job-" (job.name) } href=(link("job", &job.name)) { (job.name) } br; span.dim { (name(&job.source)) } }
            td { span class={ "pill " (job.last_run.as_ref().map_or("", tone)) } { (job.last()) }
                @if let Some(run) = job.last_run.as_ref().filter(|run| run.exit_code.is_none()) { br; span.dim { (describe_progress(run)) } }
            }
            td { (job.next()) br; span.dim { "schedule: " (name(job.when())) } }
            td.actions { (run_button(job)) }
        }
    }
}

pub(super) fn link(route: &'static str, job: &str) -> Link {
    Link::to(route).with("job", job)
}

pub(super) fn run_button(job: &JobView) -> Markup {
    let is_running = job.last_run.as_ref().is_some_and(|run| run.exit_code.is_none());
    link("run-job", &job.name).form(
        "post",
        "",
        html! { button id={ "run-job-" (job.name) } disabled[is_running || job.is_held] { "Run now" } },
    )
}

pub(super) fn tone(run: &Run) -> &'static str {
    match run.result {
        RunResult::Running => "accent",
        RunResult::Failed => "error",
        RunResult::Incomplete => "warn",
        RunResult::Good => "ok",
    }
}
