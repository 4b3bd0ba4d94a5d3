//! Pauses, resumes, cancels and deletes a job.

use super::jobs::link;
use crate::console::Console;
use crate::failure::Result;
use crate::jobs::answers::{self, Addressee};
use crate::jobs::control;
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::name;
use maud::{Html, html};
use std::time::Duration;

/// The job's page shows the rest of a cancellation, whose last hook may take minutes.
const CANCEL_WAIT: Duration = Duration::from_secs(3);

pub(super) fn buttons(job: &JobView) -> Html {
    let button =
        |route, label| link(route, &job.name).form("post", "", html! { button id=(route) { (label) } });
    html! {
        @if job.is_requested || job.last_run.as_ref().is_some_and(|run| run.exit_code.is_none()) { (button("cancel-job", "Cancel run")) }
        @if !job.paused { (button("pause-job", "Pause")) } @else if !job.needs_consent { (button("resume-job", "Resume")) }
        a #delete .button href=(link("delete-job", &job.name)) { "Delete…" }
    }
}

pub(crate) fn confirm_delete(console: &Console, query: &Query) -> Result<Page> {
    let config = JobsFile::read(None)?.config;
    let job = JobView::new(&config, config.job(&query.text("job"))?, &console.global);
    let fields = html! {
        p { "Nothing will back up " (name(&job.source)) " for this job any more. Its snapshots stay until you forget them." }
        div.row { button.primary.danger { "Delete the job" } a.button href=(link("job", &job.name)) { "Keep it" } }
    };
    let title = format!("Delete job {}?", job.name);
    Ok(Page::new(
        "jobs",
        &title,
        html! { h1 { (title) } (link("delete-job", &job.name).form("post", "card stack", fields)) },
    ))
}

pub(crate) async fn delete(console: &Console, form: &Query) -> Result<Link> {
    let notes =
        Box::pin(control::remove(&mut writable(console)?, &form.text("job"), &console.global)).await?;
    console.job_notes.send_replace(notes);
    Ok(Link::to("jobs").with("deleted", form.text("job")))
}

pub(crate) fn set_paused(console: &Console, form: &Query, is_paused: bool) -> Result<Link> {
    control::set_paused(&mut writable(console)?, &form.text("job"), is_paused)?;
    Ok(link("job", &form.text("job")))
}

pub(crate) async fn cancel(console: &Console, form: &Query) -> Result<Link> {
    let config = writable(console)?.config;
    let job = config.job(&form.text("job"))?;
    tokio::time::timeout(CANCEL_WAIT, control::cancel(&config, job)).await.unwrap_or(Ok(true))?;
    Ok(link("job", job.name.as_str()))
}

pub(crate) fn confirm_accept(query: &Query) -> Page {
    let fields = html! {
        p { "The paths that its last backup could not save stay " strong { "without a backup" } " for as long as they are unreadable, and you are no longer warned. To undo this, edit the job." }
        div.row { button.primary.danger { "Stop the warning" } a.button href="./" { "Keep it" } }
    };
    let title = format!("Count the gaps of job {} as normal?", query.text("job"));
    Page::new(
        "jobs",
        &title,
        html! { h1 { (name(&title)) } (query.select("accept-gaps", &["job"]).form("post", "card stack", fields)) },
    )
}

/// Counts the gaps of the last backup as normal.
pub(crate) async fn accept(console: &Console, form: &Query) -> Result<()> {
    let mut file = writable(console)?;
    let job = Addressee::Job(file.config.job(&form.text("job"))?.clone().into());
    answers::accept(&mut file, &job, &[], &console.global).await?;
    Ok(())
}

/// The file of jobs, for a change.
pub(super) fn writable(console: &Console) -> Result<JobsFile> {
    console.check_writable()?;
    Ok(JobsFile::read(None)?)
}
