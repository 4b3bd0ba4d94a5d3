//! Browses a snapshot: one page of a directory, or the details of a file.

use super::location::{Location, link_to};
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::output::entry::{file_name, kind};
use crate::output::snapshot::describe_gaps;
use crate::output::text::permissions;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::tasks::Kind;
use crate::widgets::{
    Icon, PAGE_ROWS, Pager, empty, entry_icon, icon, name, no_snapshots, number, size, visible,
};
use farshore_client::Snapshot;
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use maud::{Html, html};

const GAPS_SHOWN_MAX: usize = 10;

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    if !query.has("snapshot") && console.snapshots().await?.is_empty() {
        return Ok(Page::new("files", "Files", html! { h1 { "Files" } (no_snapshots()) }));
    }
    let at = Location::resolve(console, query).await?;
    let content = match &at.entry {
        Some(entry) if !at.is_dir() => details(entry),
        _ => directory(&at, Pager::new(query)).await?,
    };
    let body = html! {
        (at.header(console, "Files", Link::to("files")))
        section.card { (toolbar(&at)) (content) }
        p.dim {
            "What has left a job is under " a href="./deleted" { "deleted files" } "."
            @if console.check_writable().is_ok() { " After a loss, you can " a href="./restore-all" { "restore everything" } " at once." }
        }
        (super::task::list("Restores since the console started", &console.tasks.of_kind(Kind::Restore)))
    };
    Ok(Page::new("files", visible(at.path()), body))
}

fn toolbar(at: &Location) -> Html {
    let is_file = at.entry.as_ref().is_some_and(|entry| matches!(entry.node, Node::File { .. }));
    html! {
        div.heading.toolbar {
            @if at.is_dir() { (search_form(at, &Query::default())) } @else { h2 { (name(file_name(at.path()))) } }
            div.row {
                @if at.is_dir() { a.button href=(at.link("usage")) { (icon(Icon::Usage)) "Space" } }
                @if at.entry.is_some() { a.button href=(versions_link(&at.snapshot, at.path())) { (icon(Icon::Versions)) "Versions" } }
                @if at.is_dir() {
                    a.button href=(at.link("download")) data-download { (icon(Icon::Download)) "tar" }
                    a.button href=(at.link("download").with("archive", "zip")) data-download { (icon(Icon::Download)) "zip" }
                } @else if is_file {
                    a.button href=(at.link("download")) data-download { (icon(Icon::Download)) "Download" }
                }
                a.button.primary href=(at.link("restore")) { "Restore…" }
            }
        }
    }
}

pub(crate) fn search_form(at: &Location, query: &Query) -> Html {
    let fields = html! {
        input #search type="search" name="text" value=(query.text("text")) required
            placeholder="Find a name, or *.pdf" aria-label="Search for a name";
        label.check { input type="checkbox" name="all" value="1" checked[query.has("all")]; @if at.is_top() { "All jobs and snapshots" } @else { "All snapshots" } }
        button { (icon(Icon::Search)) "Search" }
    };
    at.link("search").form("get", "row", fields)
}

fn versions_link(snapshot: &Snapshot, path: &[u8]) -> Link {
    Link::to("versions").with("path", path).with("host", &snapshot.info.host)
}

async fn directory(at: &Location<'_>, pager: Pager) -> Result<Html> {
    let page = at.repository.page(&at.snapshot, at.path(), pager.skip(), PAGE_ROWS).await?;
    let gaps = describe_gaps(&at.snapshot.info, at.path());
    Ok(html! {
        @if !gaps.is_empty() {
            div.notice.warn {
                "This snapshot has gaps here. " a href=(versions_link(&at.snapshot, at.path())) { "Earlier versions" } " may have the files."
                @for gap in gaps.iter().take(GAPS_SHOWN_MAX) { div { (name(gap)) } }
                @if gaps.len() > GAPS_SHOWN_MAX { "and " (gaps.len() - GAPS_SHOWN_MAX) " more" }
            }
        }
        @if page.total == 0 && !gaps.is_empty() {
            (empty(Icon::Folder, "Nothing was saved of this folder", html! {}))
        } @else if page.total == 0 {
            (empty(Icon::Folder, "This folder is empty", html! {}))
        } @else {
            @let rows = table(page.entries.iter().map(|entry| (&at.snapshot, entry, file_name(&entry.path))), true);
            (at.link("restore").with("some", "1").form("get", "choices", html! { (rows) div { button { "Restore the selected…" } } }))
            (pager.render(&at.link("files"), page.total, "entry"))
        }
    })
}

/// A table of entries, each with its snapshot and the label to show.
pub(crate) fn table<'a>(
    rows: impl Iterator<Item = (&'a Snapshot, &'a ListedEntry, &'a [u8])>,
    are_choices: bool,
) -> Html {
    html! {
        table.entries {
            thead { tr { th { "Name" } th.number { "Size" } th.wide { "Modified" } th {} } }
            tbody { @for (at, (snapshot, entry, label)) in rows.enumerate() { (row(snapshot, entry, label, are_choices.then_some(at))) } }
        }
    }
}

fn row(snapshot: &Snapshot, entry: &ListedEntry, label: &[u8], choice: Option<usize>) -> Html {
    let path = &entry.path;
    let shown = visible(label);
    html! {
        tr {
            td {
                @if let Some(at) = choice { (super::restore::checkbox(at, label)) }
                a.entry href=(link_to("files", snapshot, path)) { (entry_icon(&entry.node)) (name(label)) }
                @if let Node::Symlink { target } = &entry.node { span.dim { " → " (name(target)) } }
            }
            td.number { @if let Node::File { size: bytes, .. } = entry.node { (size(bytes)) } }
            td.wide.nowrap.dim { (zone::signed_time(entry.meta.mtime.secs)) }
            td.actions {
                a.tool href=(versions_link(snapshot, path)) title="Versions" aria-label={ "Versions of " (shown) } { (icon(Icon::Versions)) }
                @if matches!(entry.node, Node::File { .. } | Node::Dir { .. }) {
                    a.tool href=(link_to("download", snapshot, path)) data-download title="Download" aria-label={ "Download " (shown) } { (icon(Icon::Download)) }
                }
            }
        }
    }
}

fn details(entry: &ListedEntry) -> Html {
    let (letter, type_name) = kind(&entry.node);
    let meta = &entry.meta;
    let owner = |label: &str, id: u32| if label.is_empty() { id.to_string() } else { visible(label) };
    html! {
        @if entry.inconsistent { p.notice.warn { "This file changed while it was read, so it may mix old and new data." } }
        dl {
            @match &entry.node {
                Node::File { size: bytes, .. } => { dt { "Size" } dd { (size(*bytes)) span.dim { " (" (number(*bytes)) " bytes)" } } },
                Node::Symlink { target } => { dt { "Link to" } dd { (name(target)) } },
                _ => { dt { "Type" } dd { (type_name) } },
            }
            dt { "Modified" } dd { (zone::signed_time(meta.mtime.secs)) }
            dt { "Owner" } dd { (owner(&meta.user, meta.uid)) ":" (owner(&meta.group, meta.gid)) }
            dt { "Permissions" } dd { code { (permissions(letter, meta.mode)) } }
        }
    }
}
