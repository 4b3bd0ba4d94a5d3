//! One machine of the fleet: what it says of its runs, and the way to its snapshots.

use super::jobs::tone;
use crate::console::Console;
use crate::failure::Result;
use crate::input::profile::repo_name;
use crate::jobs::agent::publish::{Details, NO_DETAILS};
use crate::layout::Page;
use crate::output::text::period;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{name, post_button, sentence, size, visible};
use maud::{Html, html};

pub(crate) fn link(repository: &str) -> Link {
    Link::to("machine").with("repository", repository)
}

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let machine = query.text("repository");
    let jobs = Details::of_jobs(&console.repository_of(&machine).await?).await?;
    let browse = Link::to("browse").with("repository", &machine);
    let body = html! {
        div.heading {
            h1 { (name(&machine)) }
            div.row { (post_button(&browse, "Snapshots and files")) (post_button(&browse.clone().with("restore", "1"), "Restore everything…")) }
        }
        @if jobs.is_empty() { section.card { p.dim { "It has no job." } } }
        @for (job, details) in &jobs {
            section.card {
                h2 { "Job " (name(job.as_str())) }
                @match details {
                    Some(details) => (report(details)),
                    None => p.dim { (sentence(NO_DETAILS)) },
                }
            }
        }
    };
    Ok(Page::new("", format!("Machine {machine}"), body))
}

fn report(details: &Details) -> Html {
    html! {
        p.dim { "As its machine reported at " (zone::time(details.at_ms)) "." }
        @for (code, text) in &details.findings { p.notice.warn title=(code) { (name(sentence(text))) } }
        @if !details.runs.is_empty() {
            table {
                thead { tr { th { "Started" } th { "Result" } th.number.wide { "Took" } th.number.wide { "Size" } } }
                tbody {
                    @for run in &details.runs {
                        tr {
                            td.nowrap { (zone::time(run.started_ms)) }
                            td { span class={ "pill " (tone(run)) } { (run.result()) } @if let Some(cause) = &run.cause { " " span.dim { (name(cause)) } } }
                            td.number.wide { (period(run.duration_ms)) }
                            td.number.wide { @if run.snapshot_id.is_some() { (size(run.bytes)) } @else { "-" } }
                        }
                    }
                }
            }
        }
        @if let Some((number, log)) = &details.log {
            h3 { "The end of the log of run " (number) }
            pre.paths tabindex="0" { @for line in log.lines() { (visible(line)) "\n" } }
        }
    }
}

/// Makes the pages of snapshots and files show a machine's repository, or without a name the own again.
pub(crate) fn browse(console: &Console, form: &Query) -> Link {
    let wanted = form.text("repository");
    let is_own = wanted.is_empty() || repo_name(&console.with_typed()).is_ok_and(|own| own == wanted);
    console.typed.send_modify(|typed| typed.browsed = (!is_own).then_some(wanted));
    Link::to(if form.has("restore") { "restore-all" } else { "snapshots" })
}
