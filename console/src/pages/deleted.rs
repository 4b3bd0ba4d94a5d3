//! The files that have left a job and are still kept, and the answers to the questions about them.

use super::files::table;
use super::location::link_to;
use crate::command::Command;
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::output::departure::kept_until;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{Icon, Pager, empty, link_button, name};
use farshore_client::deleted::DeletedFiles;
use farshore_client::find::Wanted;
use farshore_client::list::{Filter, ListedEntry};
use farshore_client::select::Select;
use farshore_client::snapshot_index::source_of;
use maud::{Html, html};

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let text = query.text("text");
    let include = if text.trim().is_empty() { Vec::new() } else { vec![super::search::pattern(&text)?] };
    let wanted = Wanted { select: Select { include, ..Select::default() }, since_ms: None, until_ms: None };
    let mut found = console.repository().await?.find_deleted(wanted, &Filter::default()).await?;
    found.retain(|one| one.departure.id.to_string().starts_with(&query.text("id")));
    let rows = Vec::from_iter(found.iter().flat_map(|one| one.entries.iter().map(move |entry| (one, entry))));
    let pager = Pager::new(query);
    let shown = Vec::from_iter(pager.slice(&rows).copied());
    let search = html! {
        input type="search" name="text" value=(text) placeholder="Find a name, or *.pdf" aria-label="Search for a name";
        button { "Search" }
    };
    let body = html! {
        div.heading { h1 { "Deleted files" } (Link::to("deleted").form("get", "row inline", search)) }
        @for same in shown.chunk_by(|a, b| a.0.departure.id == b.0.departure.id) { (card(same)) }
        @if rows.is_empty() {
            section.card { (empty(Icon::Search, "No deleted files", html! { "A file that leaves a job is listed here while it is kept." })) }
        } @else { (pager.render(&query.link("deleted"), rows.len() as u64, "file")) }
    };
    Ok(Page::new("files", "Deleted files", body))
}

/// The rows of one departure.
fn card(rows: &[(&DeletedFiles, &ListedEntry)]) -> Html {
    let DeletedFiles { departure, snapshot, .. } = rows[0].0;
    html! {
        section.card {
            div.heading {
                h2 { "Left " (name(source_of(&snapshot.info))) " at " (zone::time(departure.left_ms)) }
                div.row {
                    @if departure.since_ms.is_none() { (link_button(&answer_link("drop", &departure.id.short()), "Give them up…")) }
                    (link_button(&link_to("restore", snapshot, b""), "Restore…"))
                }
            }
            p.dim { "Kept " (kept_until(departure)) "." }
            (table(rows.iter().map(|(_, entry)| (snapshot, *entry, &entry.path[..])), false))
        }
    }
}

fn answer_link(verb: &str, id: &str) -> Link {
    Link::to("answer").with("verb", verb).with("id", id)
}

/// The buttons for a question, by the short id of its departure.
pub(super) fn buttons(id: &str) -> Html {
    html! {
        (link_button(&Link::to("deleted").with("id", id), "See the files"))
        (link_button(&answer_link("accept", id), "Keep them, and stop warning…"))
        (link_button(&answer_link("drop", id), "Give them up…"))
    }
}

pub(crate) fn confirm(query: &Query) -> Page {
    let (title, effect) = match &*query.text("verb") {
        "drop" => (
            "Give the earlier files up",
            "They and the snapshot before this question expire as deleted files do, after 30 days by default.",
        ),
        _ => (
            "Stop the warning",
            "The earlier files and the snapshot before this question stay. What is left out gets no further backup.",
        ),
    };
    let fields = html! {
        p { (effect) " " a href=(query.select("deleted", &["id"])) { "See the files" } "." }
        div.row { button.primary.danger { (title) } a.button href="./" { "Not now" } }
    };
    let form = query.select("answer", &["verb", "id"]).form("post", "card stack", fields);
    Page::new("files", title, html! { h1 { (title) "?" } (form) })
}

pub(crate) fn answer(console: &Console, form: &Query) -> Result<Link> {
    let verb = if form.text("verb") == "drop" { "drop" } else { "accept" };
    let overview = Link::to("");
    Command::new("Answering the question", &["schedule", verb, "--", &form.text("id")]).start(
        console,
        link_button(&overview, "Go to the overview"),
        &overview,
    )
}
