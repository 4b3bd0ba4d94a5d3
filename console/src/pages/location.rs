//! A path in a snapshot, and the page header that shows it.

use crate::console::Console;
use crate::failure::Result;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{name, visible};
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_client::paths::is_within;
use farshore_client::snapshot_index::source_of;
use farshore_client::{Error, Repository, Snapshot};
use maud::{Html, html};

/// Snapshots that a menu offers on each side of the selected one.
const NEIGHBOURS_MAX: usize = 100;

/// Jobs and sets of paths that the header links to.
const SOURCES_MAX: usize = 24;

pub(crate) struct Location<'a> {
    pub repository: &'a Repository,
    pub snapshot: Snapshot,
    /// `None` at the root.
    pub entry: Option<ListedEntry>,
}

impl<'a> Location<'a> {
    /// Resolves `snapshot` and `path`. They default to the latest snapshot and its source directory.
    pub(crate) async fn resolve(console: &'a Console, query: &Query) -> Result<Self> {
        let repository = console.repository().await?;
        let snapshot = console.snapshot(&query.text("snapshot")).await?;
        // Listed sources may have been excluded or unreadable; then the root is shown.
        let source =
            async || repository.entry(&snapshot, &common_prefix(&snapshot.info.paths)).await.ok().flatten();
        let entry = match query.bytes("path") {
            b"" => source().await,
            path => match repository.entry(&snapshot, path).await {
                // The menu may lead to another job's snapshot.
                Err(Error::PathMissing { .. }) if query.has("picked") => source().await,
                entry => entry?,
            },
        };
        Ok(Location { repository, snapshot, entry })
    }

    pub(crate) fn path(&self) -> &[u8] {
        self.entry.as_ref().map_or(b"/", |entry| &entry.path)
    }

    pub(crate) fn is_dir(&self) -> bool {
        self.entry.as_ref().is_none_or(|entry| matches!(entry.node, Node::Dir { .. }))
    }

    pub(crate) fn link(&self, route: &'static str) -> Link {
        link_to(route, &self.snapshot, self.path())
    }

    /// Whether it is the directory that its snapshot opens in, or one above.
    pub(crate) fn is_top(&self) -> bool {
        is_within(&common_prefix(&self.snapshot.info.paths), self.path()) || self.entry.is_none()
    }

    /// A link to the newest snapshot of each job and set of paths, if there are several.
    fn sources(&self, heads: &[Snapshot]) -> Html {
        let mut newest = Vec::from_iter(heads.iter().take(SOURCES_MAX));
        let own = &self.snapshot.info;
        newest.sort_by_cached_key(|other| (other.info.host.clone(), source_of(&other.info)));
        html! {
            @if newest.len() > 1 {
                nav.row.sources aria-label="Jobs and paths" {
                    @for other in newest {
                        @let is_own = other.info.host == own.host && source_of(&other.info) == source_of(own);
                        a.pill.accent[is_own] href=(link_to("files", other, b"")) aria-current=[is_own.then_some("page")] {
                            (name(source_of(&other.info))) @if other.info.host != own.host { " · " (name(&other.info.host)) }
                        }
                    }
                }
            }
        }
    }

    /// The page's title, its snapshot, and a link for each component of the path.
    pub(crate) fn header(&self, console: &Console, title: &str, page: Link) -> Html {
        let path = self.path();
        let ends = (2..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        let menu = html! {
            (snapshot_menu("snapshot", "Snapshot", &console.last_listing(), &self.snapshot))
            button { "Show" }
        };
        html! {
            div.heading { h1 { (title) } (page.with("path", path).with("picked", "1").form("get", "row inline", menu)) }
            (self.sources(&console.heads.borrow()))
            nav.crumbs aria-label="Path" {
                a href=(link_to("files", &self.snapshot, b"/")) { (name(&self.snapshot.info.host)) }
                @for end in ends {
                    span.dim { "/" }
                    a href=(link_to("files", &self.snapshot, &path[..end])) { (name(crate::output::entry::file_name(&path[..end]))) }
                }
            }
        }
    }
}

pub(crate) fn link_to(route: &'static str, snapshot: &Snapshot, path: &[u8]) -> Link {
    Link::to(route).with("snapshot", snapshot.id.to_string()).with("path", path)
}

/// A menu of the snapshots around `chosen`, newest first.
pub(crate) fn snapshot_menu(field: &str, label: &str, all: &[Snapshot], chosen: &Snapshot) -> Html {
    let near = match all.iter().position(|snapshot| snapshot.id == chosen.id) {
        Some(at) => &all[at.saturating_sub(NEIGHBOURS_MAX)..all.len().min(at + NEIGHBOURS_MAX + 1)],
        None => std::slice::from_ref(chosen),
    };
    html! {
        label {
            span { (label) }
            select name=(field) autocomplete="off" {
                @for Snapshot { id, info, .. } in near.iter().rev() {
                    option value=(id) selected[*id == chosen.id] {
                        (zone::time(info.time_ms)) " · " (visible(source_of(info))) " · " (visible(&info.host)) " · " (id.short())
                    }
                }
            }
        }
    }
}

/// The deepest path that contains all of these.
fn common_prefix(paths: &[Vec<u8>]) -> Vec<u8> {
    let mut all = paths.iter().map(|path| path.split(|byte| *byte == b'/').collect::<Vec<_>>());
    let first = all.next().unwrap_or_default();
    let shared = all.map(|parts| first.iter().zip(&parts).take_while(|(a, b)| a == b).count()).min();
    first[..shared.unwrap_or(first.len())].join(&b'/')
}
