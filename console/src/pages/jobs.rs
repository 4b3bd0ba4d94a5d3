//! The list of this machine's jobs. It needs neither the cluster nor a passphrase.

use crate::console::Console;
use crate::failure::Result;
use crate::jobs::agent::state::{Run, RunResult};
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use crate::layout::Page;
use crate::output::text::period;
use crate::query::{Link, Query};
use crate::widgets::{counted, name, prose, sentence, size};
use maud::{Html, html};

const REFRESH_MS: u32 = 2_000;

pub(crate) fn page(console: &Console, query: &Query) -> Result<Page> {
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
pub(super) fn notes(console: &Console) -> Html {
    let notes = console.job_notes.borrow();
    html! {
        @for text in &notes.warnings { p.notice.warn { (prose(&sentence(text))) } }
        @for text in &notes.info { p.notice.accent { bdi { (prose(text)) } } }
    }
}

pub(super) fn card(jobs: &[JobView]) -> Html {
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

fn row(job: &JobView) -> Html {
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

pub(super) fn run_button(job: &JobView) -> Html {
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

/// It follows the upload, which lags the reading on a slow link. The total grows until the scan has ended,
/// so the time left is an estimate.
pub(super) fn describe_progress(run: &Run) -> String {
    let done = format!("{}, {}", counted(run.files, "file"), size(run.bytes_stored));
    let total = if run.bytes_total > 0 { format!(" of {}", size(run.bytes_total)) } else { String::new() };
    let per_second = run.bytes_per_second.unwrap_or(0);
    let pace = match (per_second, run.bytes_total.saturating_sub(run.bytes_stored)) {
        (0, _) => String::new(),
        (_, 0) => format!(" at {}/s", size(per_second)),
        (_, left) => {
            let left_ms = left.div_ceil(per_second).saturating_mul(1_000);
            format!(" at {}/s, about {} left", size(per_second), period(left_ms))
        }
    };
    format!("{done}{total} in {}{pace}", period(run.duration_ms))
}

#[test]
fn a_running_backup_shows_its_total_its_speed_and_the_time_left() {
    let run = Run {
        files: 3,
        bytes: 30 << 20,
        bytes_stored: 10 << 20,
        bytes_total: 30 << 20,
        bytes_per_second: Some(2 << 20),
        duration_ms: 5_000,
        ..Run::default()
    };
    assert_eq!(describe_progress(&run), "3 files, 10.0 MiB of 30.0 MiB in 5 s at 2.0 MiB/s, about 10 s left");
    assert_eq!(describe_progress(&Run::default()), format!("0 files, 0 B in {}", period(0)));
}
