//! Restores the last state of a whole machine.

use super::restore::target;
use crate::command::Command;
use crate::console::Console;
use crate::failure::Result;
use crate::jobs::file::JobsFile;
use crate::jobs::recovery::lost_home;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{field, link_button, post_button, visible};
use maud::html;
use std::collections::BTreeSet;

pub(crate) async fn page(console: &Console) -> Result<Page> {
    let repository = console.repository().await?;
    let index = repository.snapshot_index().await?;
    // A damaged file of jobs must not stand in the way of a restore.
    let old_home = async { lost_home(&JobsFile::read(None).ok()?.config, repository).await.ok()? };
    let is_own = console.browsed.is_none();
    let old_home = if is_own { old_home.await } else { None };
    let machines = BTreeSet::from_iter(index.saved.iter().map(|saved| &saved.machine));
    let files = html! {
        p { "This brings back the last state of every job and manual backup. Nothing is deleted." }
        @if machines.len() > 1 { label { "Machine" select name="host" { @for machine in &machines { option value=(machine) { (visible(machine)) } } } } }
        @if is_own { (field("Directory on this machine", "target", "/", "With /, each file returns to its original place, and recovered jobs start again")) }
        @else { (field("Directory on this machine", "target", "", "The files come to this computer, not to the machine that has backed them up")) }
        label.check { input type="checkbox" name="deleted" value="1"; "Also bring back the deleted files that are still kept" }
        label.check { input type="checkbox" name="overwrite" value="1" required; "I accept that files that exist there are replaced. Newer ones are kept in .farshore-newer beside them" }
        div { button.primary { "Restore everything" } }
    };
    let jobs = html! {
        h2 { "Are jobs missing, or has your user name changed?" }
        p.dim { "Do this before the restore. It brings back the lost machine's jobs, and moves its home folder to yours." }
        (field("The old home folder", "old_home", "", "Optional, such as /home/anna"))
        div { button { "Bring back the jobs" } }
    };
    let body = html! {
        h1 { "Restore everything" @if !is_own { " of " (repository.name().as_str()) } }
        @if let Some(old) = old_home {
            div.notice.warn.heading {
                "The lost home folder was " (visible(&old)) ", which is not yours."
                (post_button(&Link::to("recover-jobs").with("old_home", old), "Use my home instead"))
            }
        }
        (Link::to("restore-all").with("repository", repository.name().as_str()).form("post", "card stack", files))
        @if is_own { (Link::to("recover-jobs").form("post", "card stack", jobs)) }
    };
    Ok(Page::new("files", "Restore everything", body))
}

pub(crate) async fn start(console: &Console, form: &Query) -> Result<Link> {
    console.repository().await?;
    let target = target(form)?;
    let arguments = ["restore", "--all"].into_iter().chain(form.has("deleted").then_some("--with-deleted"));
    Command::new(format!("Restoring everything to {}", target.display()), &Vec::from_iter(arguments))
        .result("Your files are restored.")
        // Another tab may have opened another repository since.
        .flag("--repo", form.text("repository"))
        .flag("--target", target)
        .flag("--host", form.text("host"))
        .flag("--overwrite", if form.has("overwrite") { "" } else { "never" })
        .start(console, link_button(&Link::to(""), "Go to the overview"), &Link::to("restore-all"))
}

pub(crate) async fn recover_jobs(console: &Console, form: &Query) -> Result<Link> {
    console.repository().await?;
    let back = Link::to("restore-all");
    Command::new("Bringing back the jobs", &["schedule", "recover"])
        .result("Your jobs are back.")
        .flag("--old-home", form.text("old_home").trim())
        .start(console, link_button(&back, "Next: restore the files"), &back)
}
