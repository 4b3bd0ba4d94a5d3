//! The differences between two snapshots.

use super::location::{link_to, snapshot_menu};
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{Icon, PAGE_ROWS, Pager, counted, empty, icon, name, no_snapshots, size, visible};
use farshore_client::diff::{Change, Difference, Side, Tally, Totals};
use farshore_client::list::pick;
use farshore_client::{Repository, Snapshot};
use maud::{Html, html};

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let all = console.snapshots().await?;
    let Some(latest) = all.last() else {
        return Ok(Page::new("changes", "Changes", html! { h1 { "Changes" } (no_snapshots()) }));
    };
    let to = if query.has("to") { pick(&all, &query.text("to"))? } else { latest };
    let previous = all.iter().take_while(|s| s.id != to.id).filter(|s| s.group == to.group).last();
    let from = if query.has("from") { Some(pick(&all, &query.text("from"))?) } else { previous };
    let differences = match from {
        Some(from) => differences(console.repository().await?, from, to, query).await?,
        None => empty(
            Icon::Compare,
            "This is the first snapshot of its host and paths",
            html! { "Choose another one to compare it with." },
        ),
    };
    let fields = html! {
        (snapshot_menu("from", "From", &all, from.unwrap_or(to)))
        (snapshot_menu("to", "To", &all, to))
        label.check { input type="checkbox" name="metadata" value="1" checked[query.has("metadata")]; "Include metadata" }
        button.primary { "Compare" }
    };
    let body = html! {
        h1 { "Changes" }
        section.card { (Link::to("changes").form("get", "row toolbar inline", fields)) (differences) }
    };
    Ok(Page::new("changes", "Changes", body))
}

async fn differences(repository: &Repository, from: &Snapshot, to: &Snapshot, query: &Query) -> Result<Html> {
    let pager = Pager::new(query);
    let mut rows = Vec::new();
    let mut total = 0;
    let mut each = |difference: Difference| {
        if total >= pager.skip() && rows.len() < PAGE_ROWS {
            rows.push(difference);
        }
        total += 1;
    };
    let side = |snapshot| Side { snapshot, path: None };
    let totals = repository.diff((side(from), side(to)), query.has("metadata"), &mut each).await?;
    let link = query.link("changes").with("from", from.id.to_string()).with("to", to.id.to_string());
    Ok(html! {
        @for snapshot in [from, to] {
            @if snapshot.info.stats.unreadable > 0 {
                p.notice.warn {
                    "Snapshot " (snapshot.id.short()) " has " a href=(link_to("files", snapshot, b"/")) { "gaps" } ". Files in them appear here as added or removed."
                }
            }
        }
        @if total == 0 {
            (empty(Icon::Check, "No differences", html! { "Both snapshots have the same files with the same contents." }))
        } @else {
            (summary(&totals))
            table.entries { tbody { @for difference in &rows { (row(difference, from, to)) } } }
            (pager.render(&link, total, "difference"))
        }
    })
}

fn summary(totals: &Totals) -> Html {
    let tally = |tone: &str, verb: &str, tally: &Tally| {
        html! { p.figure { span class={ "tinted " (tone) } { (counted(tally.files, "file")) } small { " " (verb) ", " (size(tally.bytes)) } } }
    };
    html! {
        div.columns {
            (tally("ok", "added", &totals.added))
            p.figure { span.tinted.accent { (counted(totals.changed_files, "file")) } small { " changed" } }
            (tally("error", "removed", &totals.removed))
        }
    }
}

fn row(Difference { path, change }: &Difference, from: &Snapshot, to: &Snapshot) -> Html {
    let (tone, label) = match change {
        Change::Added => ("ok", "added"),
        Change::Removed => ("error", "removed"),
        Change::Modified => ("accent", "changed"),
        Change::Rotten => ("warn", "possible bit rot"),
        Change::Attributes => ("", "metadata"),
        Change::Type => ("warn", "type changed"),
    };
    let holder = if *change == Change::Removed { from } else { to };
    html! {
        tr {
            td.fit { span class={ "pill " (tone) } { (label) } }
            td { a.entry href=(link_to("files", holder, path)) { (name(path)) } }
            td.actions {
                a.tool href=(Link::to("versions").with("path", path).with("host", &holder.info.host)) title="Versions"
                    aria-label={ "Versions of " (visible(path)) } { (icon(Icon::Versions)) }
            }
        }
    }
}
