//! Searches a directory by name, in one snapshot or in all. From the top of a snapshot, all means every job.

use super::files::{search_form, table};
use super::location::Location;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{Icon, Pager, empty, number, sentence};
use farshore_client::find::Wanted;
use farshore_client::list::ListedEntry;
use farshore_client::pattern::{Case, Pattern};
use farshore_client::select::Select;
use farshore_client::{Error, Snapshot};
use maud::html;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// The search stops after this many distinct paths.
const MATCHES_MAX: usize = 1_000;

/// Each matching path, in the newest snapshot that has it.
type Matches<'a> = BTreeMap<Vec<u8>, (&'a Snapshot, ListedEntry)>;

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let at = Location::resolve(console, query).await?;
    let snapshots = if query.has("all") { console.snapshots().await? } else { [at.snapshot.clone()].into() };
    let below = if query.has("all") && at.is_top() { b"/" } else { at.path() };
    let (matches, damage) = search(&at, below, &snapshots, &pattern(&query.text("text"))?).await?;
    let pager = Pager::new(query);
    let skipped = if below == b"/" { 0 } else { below.len() + 1 };
    let body = html! {
        (at.header(console, "Search", Link::to("files")))
        section.card {
            div.heading.toolbar { (search_form(&at, query)) }
            @if let Some(error) = damage { p.notice.error { "Some folders could not be searched. " (sentence(&error.to_string())) } }
            @if matches.len() >= MATCHES_MAX {
                p.notice.warn { "The search stopped after " (number(MATCHES_MAX as u64)) " results. Use a longer name or a deeper folder." }
            }
            @if matches.is_empty() {
                @if query.has("all") && at.is_top() { (empty(Icon::Search, "Nothing found in any snapshot", html! {})) } @else {
                    @let everywhere = query.link("search").with("path", "/").with("all", "1");
                    (empty(Icon::Search, "Nothing found in this folder", html! { a href=(everywhere) { "Search all jobs and snapshots" } " to find a deleted file." }))
                }
            } @else {
                (table(pager.slice(&matches).map(|(path, (snapshot, entry))| (*snapshot, entry, &path[skipped..])), false))
                (pager.render(&query.link("search"), matches.len() as u64, "result"))
            }
        }
    };
    Ok(Page::new("files", "Search", body))
}

/// Text without `*`, `?` or a leading `~/` matches any name that contains it.
pub(super) fn pattern(text: &str) -> Result<Pattern> {
    let glob = match text.trim() {
        glob if glob.contains(['*', '?']) || glob.starts_with("~/") => glob.into(),
        part => format!("*{}*", part.replace('\\', r"\\").replace('[', r"\[")),
    };
    Pattern::parse(glob.as_bytes(), Case::Ignored).map_err(Failure::invalid)
}

/// Returns the matches below a path, and the first damage that hid part of a snapshot.
async fn search<'a>(
    at: &Location<'_>,
    below: &[u8],
    snapshots: &'a [Snapshot],
    pattern: &Pattern,
) -> Result<(Matches<'a>, Option<Error>)> {
    let select = Select { include: vec![pattern.clone()], ..Select::default() };
    let mut finder = at.repository.finder(Wanted { select, since_ms: None, until_ms: None }).below(below)?;
    let mut matches = Matches::new();
    let mut damage = None;
    let enough = Notify::new();
    for snapshot in snapshots.iter().rev() {
        let mut each = |entry: ListedEntry| {
            // The finder also reports everything below a match.
            let parts: Vec<&[u8]> = entry.path.split(|byte| *byte == b'/').skip(1).collect();
            if matches.len() >= MATCHES_MAX {
                enough.notify_one();
            } else if pattern.matches(&parts) {
                matches.entry(entry.path.clone()).or_insert((snapshot, entry));
            }
        };
        let searched = tokio::select! {
            biased;
            () = enough.notified() => break,
            searched = finder.search(snapshot, &mut each) => searched,
        };
        match searched {
            Err(error @ (Error::Corrupt { .. } | Error::Unreadable { .. })) => {
                damage = damage.or(Some(error))
            }
            other => other?,
        }
    }
    Ok((matches, damage))
}
