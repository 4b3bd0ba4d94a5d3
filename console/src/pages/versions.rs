//! The versions of one path.

use super::completion::expand;
use super::location::link_to;
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::output::entry::kind;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{Icon, Pager, counted, empty, icon, name, sentence, size};
use farshore_client::format::Node;
use farshore_client::list::Filter;
use farshore_client::versions::{Version, Versions};
use maud::{Html, html};

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let repository = console.repository().await?;
    let in_home = query.bytes("path").starts_with(b"~").then(|| expand(&query.text("path")));
    let path = in_home.as_ref().map_or(query.bytes("path"), |path| path.as_os_str().as_encoded_bytes());
    let host = query.text("host");
    let filter =
        Filter { hosts: Vec::from_iter(query.has("host").then(|| host.clone())), ..Filter::default() };
    let found = if path.is_empty() { None } else { Some(repository.versions(path, &filter).await?) };
    let fields = html! {
        input #search .grow name="path" value=(query.text("path")) placeholder="/home/me/notes.txt" aria-label="Path" required;
        button.primary { "Show versions" }
    };
    let hint = html! { "Enter a full path, or choose Versions beside any entry in " a href="./files" { "Files" } "." };
    let body = html! {
        h1 { "Versions" }
        section.card {
            (Link::to("versions").with("host", &host).form("get", "row toolbar", fields))
            @if !host.is_empty() {
                p.dim { "In the snapshots of " (name(&host)) " · " a href=(Link::to("versions").with("path", path)) { "Include all hosts" } }
            }
            @match &found {
                Some(found) => (list(found, query, hint)),
                None => (empty(Icon::Versions, "See how a file has changed", hint)),
            }
        }
    };
    Ok(Page::new("versions", "Versions", body))
}

fn list(Versions { versions, damaged, .. }: &Versions, query: &Query, hint: Html) -> Html {
    let pager = Pager::new(query);
    html! {
        @if let Some((_, error)) = damaged.first() {
            p.notice.error { (counted(damaged.len() as u64, "snapshot")) " could not be searched. " (sentence(&error.to_string())) }
        }
        @if versions.is_empty() {
            (empty(Icon::Search, "No snapshot contains this path", hint))
        } @else {
            table.stacked {
                thead { tr { th { "Modified" } th.number { "Size" } th { "Backed up" } th {} } }
                tbody { @for version in pager.slice(versions) { (row(version)) } }
            }
            (pager.render(&query.link("versions"), versions.len() as u64, "version"))
        }
    }
}

fn row(Version { entry, newest, oldest, snapshots, .. }: &Version) -> Html {
    let link = |route| link_to(route, newest, &entry.path);
    html! {
        tr {
            td.nowrap { a href=(link("files")) { (zone::signed_time(entry.meta.mtime.secs)) } }
            td.number { @if let Node::File { size: bytes, .. } = entry.node { (size(bytes)) } @else { (kind(&entry.node).1) } }
            td {
                @if snapshots.len() > 1 { (zone::time(oldest.info.time_ms)) " to " }
                (zone::time(newest.info.time_ms))
                div.dim { @if snapshots.len() > 1 { (counted(snapshots.len() as u64, "snapshot")) ", the newest is " } @else { "Snapshot " } code { (newest.id.short()) } " of " (name(&newest.info.host)) }
            }
            td.actions {
                @if matches!(entry.node, Node::File { .. } | Node::Dir { .. }) {
                    a.button href=(link("download")) data-download { (icon(Icon::Download)) "Download" } " "
                }
                a.button href=(link("restore")) { "Restore…" }
            }
        }
    }
}
