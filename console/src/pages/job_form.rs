//! Creates and changes a job. The form reaches only local paths, times, patterns and retention: nothing
//! that runs a command or sends data elsewhere.

use super::completion::expand;
use super::job_actions::writable;
use super::jobs::link;
use crate::args::{BackupFlags, Global, JobArgs};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::input::secret;
use crate::install::guide::answers;
use crate::jobs::agent::config::Job;
use crate::jobs::edit::{ACCEPT, EXCLUDE, KEEP};
use crate::jobs::file::JobsFile;
use crate::jobs::save::{new_name, save};
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::alert;
use maud::html;
use std::path::PathBuf;

/// The labels of the first rules in [`KEEP`], whose flags name the fields.
const RULES: [&str; 6] = ["Latest", "Hourly", "Daily", "Weekly", "Monthly", "Yearly"];

pub(crate) fn page(console: &Console, query: &Query) -> Result<Page> {
    let config = JobsFile::read(None)?.config;
    let values = match query.has("job") {
        true => values_of(editable(config.job(&query.text("job"))?)?),
        false => Link::to("").with("at", "daily").with("--keep-daily", "7").with("--keep-monthly", "12"),
    };
    let values = match query.has("first") {
        true => values
            .with("first", "1")
            .with("paths", "~/")
            .with("at", "02:30")
            .with("--keep-weekly", "4")
            .with("exclude", ".cache"),
        false => values,
    };
    Ok(render(console, values.query(), ""))
}

/// With `--stdin-from-command`, the paths are a command. A line of the form also cannot hold every path.
fn editable(job: &Job) -> Result<&Job> {
    let is_line = |text: &str| text == text.trim() && !text.contains(['\n', '\r']);
    let has_local_paths = !job.paths.is_empty()
        && job.paths.iter().all(|path| path.is_absolute() && is_line(&path.to_string_lossy()));
    let is_plain = job.backup().is_some_and(|args| !args.input.stdin_from_command);
    let fits = is_plain
        && has_local_paths
        && [EXCLUDE, ACCEPT].iter().flat_map(|flag| flag.values(&job.flags)).all(|pattern| is_line(&pattern));
    fits.then_some(job).ok_or_else(|| {
        Failure::invalid("the console edits only jobs over plain local paths; use `farshore schedule`")
    })
}

fn values_of(job: &Job) -> Link {
    let paths: Vec<_> = job.paths.iter().map(|path| path.to_string_lossy()).collect();
    let values = link("", job.name.as_str())
        .with("paths", paths.join("\n"))
        .with("exclude", EXCLUDE.values(&job.flags).join("\n"))
        .with("accept", ACCEPT.values(&job.flags).join("\n"))
        .with("at", job.schedule.as_deref().unwrap_or_default())
        .with("on_ac_power", if job.on_ac_power { "1" } else { "" })
        .with("may_be_empty", if job.may_be_empty { "1" } else { "" });
    KEEP.iter()
        .fold(values, |values, flag| values.with(flag.0, flag.values(&job.keep).pop().unwrap_or_default()))
}

/// The form with these values. `error` is why the last attempt failed, if there was one.
pub(crate) fn render(console: &Console, values: &Query, error: &str) -> Page {
    let job = values.text("job");
    let title = if job.is_empty() { "New job".into() } else { format!("Edit job {job}") };
    let has_secret = secret::is_given(&console.with_typed())
        || JobsFile::read(None).is_ok_and(|file| file.config.has_secret());
    let fields = html! {
        (alert(error))
        div.columns {
            label { "Paths to back up, one a line" textarea #paths name="paths" rows="4" required placeholder="~/documents" { (values.text("paths")) } }
            label { "Patterns to leave out, one a line" textarea name="exclude" rows="4" placeholder="*.tmp" { (values.text("exclude")) } }
        }
        @if values.has("accept") || values.has("sets_accept") {
            input type="hidden" name="sets_accept" value="1";
            label { "Paths that may be missing from a good backup, one a line" textarea name="accept" rows="2" { (values.text("accept")) } }
        }
        div #suggestions .row aria-live="polite" aria-label="Suggested folders" {}
        div.columns {
            label { "When" input name="at" value=(values.text("at")); small.dim { "For example hourly, daily, 02:30 or Mon..Fri 18:00" } }
            @if job.is_empty() { label { "Name" input name="name" value=(values.text("name")); small.dim { "Optional" } } }
        }
        label.check { input type="checkbox" name="on_ac_power" value="1" checked[values.has("on_ac_power")]; "Wait for mains power" }
        label.check { input type="checkbox" name="may_be_empty" value="1" checked[values.has("may_be_empty")]; "Its folders may be empty, or shrink a lot" }
        h2 { "Snapshots to keep" }
        div.rules { @for (label, flag) in RULES.iter().zip(KEEP) { label { (label) input name=(flag.0) inputmode="numeric" value=(values.text(flag.0)); } } }
        p.dim { "Each run moves the job's other snapshots to the trash. With no rule, all stay." }
        @if !has_secret {
            label { "Passphrase" input type="password" name="passphrase" required; small.dim { "It is not saved. The jobs get a key of their own." } }
        }
        div.row { button.primary { "Save" } a.button href="./jobs" { "Cancel" } }
    };
    Page::new(
        "jobs",
        &title,
        html! { h1 { (title) } (values.select("save-job", &["job", "first"]).form("post", "card stack", fields)) },
    )
}

pub(crate) async fn submit(console: &Console, form: &Query) -> Result<Link> {
    let mut file = writable(console)?;
    let mut args = arguments(form)?;
    args.name = Some(match form.text("name").trim() {
        _ if form.has("job") => editable(file.config.job(&form.text("job"))?)?.name.to_string(),
        "" => new_name(&file.config, &args.paths)?.into(),
        name if file.config.job(name).is_ok() => {
            return Err(Failure::invalid(format!("there is a job {name} already")));
        }
        name => name.into(),
    });
    // Another file belongs to an agent that the user has set up.
    args.no_timer = !file.is_usual();
    let mut global = Global { repo: console.global.repo.clone(), ..console.with_typed() };
    global.password = form.has("passphrase").then(|| form.text("passphrase")).or(global.password);
    global.repo_typed &= !form.has("job");
    let (name, notes) = Box::pin(save(&mut file, args, &global, false)).await?;
    console.job_notes.send_replace(notes);
    let next =
        if form.has("first") { form.select("notifications", &["first"]) } else { link("job", name.as_str()) };
    Ok(next.with("saved", "1"))
}

fn arguments(form: &Query) -> Result<JobArgs> {
    let lines = |field: &str| Vec::from_iter(form.text(field).split('\n').map(|line| line.trim().to_owned()));
    let paths: Vec<PathBuf> =
        lines("paths").iter().filter(|line| !line.is_empty()).map(|line| expand(line)).collect();
    if paths.is_empty() || paths.iter().any(|path| path.is_relative()) {
        return Err(Failure::invalid("give at least one path, and start each with / or ~/"));
    }
    let [keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, _] =
        KEEP.map(|flag| Some(form.text(flag.0)));
    let mut backup = BackupFlags::only("exclude", lines("exclude"));
    if form.has("sets_accept") {
        backup.0.extend(BackupFlags::only("accept", lines("accept")).0);
    }
    Ok(JobArgs {
        paths,
        at: Some(answers::time(form.text("at").trim())),
        backup,
        on_ac_power: Some(form.has("on_ac_power")),
        may_be_empty: Some(form.has("may_be_empty")),
        keep_last,
        keep_hourly,
        keep_daily,
        keep_weekly,
        keep_monthly,
        keep_yearly,
        ..JobArgs::default()
    })
}
