//! Restores to a directory on this machine, after a preview of what that would overwrite.

use super::location::Location;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::install::identity::Identity;
use crate::jobs::file::JobsFile;
use crate::layout::Page;
use crate::output::entry::file_name;
use crate::query::{Link, Query};
use crate::tasks::{Kind, Outcome, Task};
use crate::widgets::{counted, name, number, sentence, size, visible};
use farshore_client::Restore;
use farshore_client::files::nowhere::Nowhere;
use farshore_client::files::source::join;
use farshore_client::pattern::Pattern;
use farshore_client::progress::{Event, Progress};
use farshore_client::restore::{Options, Overwrite, Select, Summary};
use farshore_core::id::sum_parts;
use farshore_core::os;
use maud::{Html, html};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Overwritten paths that the preview lists.
const LISTED_MAX: usize = 200;

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let at = locate(console, query).await?;
    let chosen = chosen(query)?;
    let preview = if query.has("target") { Some(Preview::new(&at, query).await) } else { None };
    let body = html! {
        (at.header(console, "Restore", Link::to("restore").with("only", chosen.join(&b'/'))))
        (form(&at, &chosen, query))
        @match preview {
            Some(Ok(preview)) => (preview.render(&at, query)),
            Some(Err(failure)) => p.notice.error role="alert" { (sentence(&failure.message)) },
            None => {},
        }
    };
    Ok(Page::new("files", "Restore", body))
}

pub(crate) async fn start(console: &Console, form: &Query) -> Result<Link> {
    let at = locate(console, form).await?;
    let target = target(form)?;
    if Preview::new(&at, form).await?.found.digest != form.number("replaced") {
        return Ok(form.link("restore").with("outdated", "1"));
    }
    let subject = format!(
        "{} of snapshot {} to {}",
        visible(at.path()),
        at.snapshot.id.short(),
        visible(target.as_os_str().as_bytes())
    );
    let restore = restore(&at, &target, form)?;
    let work = |task: Arc<Task>| async move { restore.progress(task).run().await.map(Outcome::Restored) };
    let id = console.tasks.start(Kind::Restore, subject, form.number("bytes"), work)?;
    Ok(Link::to("task").with("id", id.to_string()))
}

/// Fails if the snapshot lacks any of the selection. Other pages fall back to the snapshot's own folder.
async fn locate<'a>(console: &'a Console, query: &Query) -> Result<Location<'a>> {
    let exact = query.link("restore").with("picked", "");
    let at = Location::resolve(console, exact.query()).await?;
    for name in chosen(query)? {
        at.repository.entry(&at.snapshot, &join(at.path(), &name)).await?;
    }
    Ok(at)
}

/// Chooses an entry of a folder. Its name is encoded, because a browser would alter some bytes.
pub(super) fn checkbox(at: usize, entry: &[u8]) -> Html {
    let value = Link::to("").with("name", entry);
    html! { input.choice type="checkbox" name={ "choice" (at) } value=(value.query()) aria-label={ "Select " (visible(entry)) }; }
}

/// The names from the checkboxes, or from `only`, where slashes part them. Empty for the whole folder.
fn chosen(query: &Query) -> Result<Vec<Vec<u8>>> {
    let checked = query.all("choice").map(|value| Query::parse(value).bytes("name").to_vec());
    let carried = query.bytes("only").split(|byte| *byte == b'/').map(Vec::from);
    let names = Vec::from_iter(checked.chain(carried).filter(|name| !name.is_empty()));
    if names.is_empty() && query.has("some") {
        return Err(Failure::invalid("nothing is selected; go back, and tick the files to restore"));
    }
    Ok(names)
}

fn selection(query: &Query) -> Result<Select> {
    let include = chosen(query)?.iter().map(|name| Pattern::exactly(&[b"/", &name[..]].concat())).collect();
    Ok(Select { include, ..Select::default() })
}

fn form(at: &Location, chosen: &[Vec<u8>], query: &Query) -> Html {
    let own = at.link("restore").with("only", chosen.join(&b'/'));
    let path = at.path();
    let origin = if at.is_dir() { path } else { &path[..path.len() - file_name(path).len()] };
    let fields = html! {
        @if !chosen.is_empty() { p { "Selected:" @for entry in chosen { " " span.pill { (name(entry)) } } } }
        label {
            "Directory on this machine"
            input name="target" value=(query.text("target")) placeholder="~/restored" required autofocus[!query.has("target")];
        }
        p.dim {
            @if !chosen.is_empty() { "They go" } @else if at.is_dir() { "The contents of the folder go" } @else { "The file goes" }
            " directly into it. It is created if needed, and nothing in it is deleted. "
            a href=(own.clone().with("target", in_present_home(origin).as_os_str().as_bytes())) { "Use the original location" } "."
        }
        label.check { input type="checkbox" name="keep" value="1" checked[query.has("keep")]; "Keep files that exist already" }
        div { button.primary[!query.has("target")] { "Preview" } }
    };
    own.form("get", "card stack", fields)
}

/// Follows the moves of this user's home in recoveries.
fn in_present_home(path: &[u8]) -> PathBuf {
    let moves = JobsFile::read(None).map(|file| Identity::moves(&file.config.state)).unwrap_or_default();
    moves.iter().fold(PathBuf::from(OsStr::from_bytes(path)), |path, moved| {
        path.strip_prefix(&moved.from).map_or(path.clone(), |below| Path::new(&moved.to).join(below))
    })
}

pub(super) fn target(query: &Query) -> Result<PathBuf> {
    let typed = Path::new(OsStr::from_bytes(query.bytes("target")));
    // Spaces around a pasted path are dropped, unless a directory of that name exists.
    let typed =
        if typed.is_dir() { typed } else { Path::new(OsStr::from_bytes(query.bytes("target").trim_ascii())) };
    let in_home =
        typed.strip_prefix("~").ok().zip(std::env::home_dir()).map(|(below, home)| home.join(below));
    let target = in_home.unwrap_or_else(|| typed.into());
    if target.is_absolute() {
        Ok(target)
    } else {
        Err(Failure::invalid("give a path that starts with / or ~/"))
    }
}

fn restore(at: &Location, target: &Path, query: &Query) -> Result<Restore> {
    let select = selection(query)?;
    let overwrite = if query.has("keep") { Overwrite::Never } else { Overwrite::Always };
    let restore = Restore::new(at.repository, &at.snapshot, target).path(OsStr::from_bytes(at.path()));
    Ok(restore.overwrite(overwrite).options(|options, _| options.select = select))
}

/// What a dry run would overwrite, and what it could not restore.
#[derive(Default)]
struct Found {
    /// The number of overwritten paths.
    count: u64,
    /// The first of them.
    listed: Vec<Vec<u8>>,
    /// Stands for all of them, so that a confirmation applies only to the preview that was shown.
    digest: u64,
    first_problem: Option<String>,
    notices: Vec<String>,
}

#[derive(Default)]
struct Observer(Mutex<Found>);

impl Progress for Observer {
    fn event(&self, event: Event<'_>) {
        let found = &mut *self.0.lock().expect("lock poisoned");
        match event {
            Event::Problem { path, why } => {
                found.first_problem.get_or_insert_with(|| format!("{}: {why}", visible(path)));
            }
            Event::Notice { text } if found.notices.len() < LISTED_MAX => found.notices.push(text.into()),
            Event::Replaced { path } => {
                found.count += 1;
                found.digest ^= u64::from_le_bytes(sum_parts(&[path]));
                if found.listed.len() < LISTED_MAX {
                    found.listed.push(path.into());
                }
            }
            _ => {}
        }
    }
}

fn describe(snapshot: &farshore_client::Snapshot) -> String {
    format!("snapshot {} of {}", snapshot.id.short(), crate::output::zone::time(snapshot.info.time_ms))
}

struct Preview {
    target: PathBuf,
    summary: Summary,
    found: Found,
}

impl Preview {
    async fn new(at: &Location<'_>, query: &Query) -> Result<Self> {
        let target = target(query)?;
        let observer = Arc::new(Observer::default());
        let summary = match std::fs::metadata(&target) {
            // A dry run would create the directory.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let parent = target.ancestors().find(|dir| dir.exists()).unwrap_or(&target);
                os::check_writable(parent).map_err(|error| {
                    Failure::invalid(format!("cannot write to {}: {error}", parent.display()))
                })?;
                let options = Options {
                    root: Some(at.path().into()),
                    select: selection(query)?,
                    dry_run: true,
                    ..Options::default()
                };
                at.repository.restore(&at.snapshot, &options, &Nowhere, &*observer).await?
            }
            Ok(existing) if !existing.is_dir() => {
                return Err(Failure::invalid(format!("{} is not a directory", target.display())));
            }
            _ => {
                let dry_run = restore(at, &target, query)?.options(|options, _| options.dry_run = true);
                dry_run.progress(observer.clone()).run().await?
            }
        };
        let found = std::mem::take(&mut *observer.0.lock().expect("lock poisoned"));
        Ok(Preview { target, summary, found })
    }

    fn render(self, at: &Location, query: &Query) -> Html {
        let Preview { target, summary, found: Found { count, listed, digest, first_problem, notices } } =
            self;
        let confirm = query
            .link("restore")
            .with("bytes", summary.bytes.saturating_add(summary.bytes_kept).to_string())
            .with("replaced", digest.to_string());
        let button = html! {
            button.primary.danger[count > 0] { @if count > 0 { "Overwrite " (counted(count, "file")) " and restore" } @else { "Restore" } }
        };
        html! {
            section #preview .card.stack {
                @if query.has("outdated") {
                    p.notice.warn role="alert" { "The directory has changed since the preview, so nothing was restored." }
                }
                p { "From " (name(describe(&at.snapshot))) }
                h2 { "Preview for " (name(target.as_os_str().as_bytes())) }
                (figures(&summary))
                @if let Some(first) = first_problem {
                    p.notice.error { (counted(summary.problems, "path")) " would not be restored, such as " (first) }
                }
                @if count == 0 { p.notice.ok { "No file would be overwritten." } } @else {
                    p.notice.warn { (counted(count, "existing file")) " would be overwritten:" }
                    ul.paths tabindex="0" {
                        @for path in &listed { li { (name(path)) } }
                        @if count > listed.len() as u64 { li.dim { "and " (number(count - listed.len() as u64)) " more" } }
                    }
                }
                @for notice in &notices { p.dim { (sentence(notice)) } }
                (confirm.form("post", "", button))
            }
        }
    }
}

fn figures(summary: &Summary) -> Html {
    html! {
        dl {
            dt { "To write" } dd { (counted(summary.files, "file")) ", " (size(summary.bytes)) }
            dt { "To download" } dd { (size(summary.bytes_planned)) }
            @if summary.kept > 0 { dt { "Contents kept" } dd { (counted(summary.kept, "file")) } }
        }
        @if summary.unreadable_packs > 0 {
            p.notice.error { "Some of the data cannot be read right now, and would not be restored." }
        }
    }
}
