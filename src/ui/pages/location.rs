//! A path in a snapshot, and the page header that shows it.

use crate::output::zone;
use crate::ui::console::Console;
use crate::ui::failure::Result;
use crate::ui::query::{Link, Query};
use crate::ui::widgets::{name, visible};
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_client::{Repository, Snapshot};
use maud::{Markup, html};

/// Snapshots that a menu offers on each side of the selected one.
const NEIGHBOURS_MAX: usize = 100;

pub struct Location<'a> {
    pub repository: &'a Repository,
    pub snapshot: Snapshot,
    /// `None` at the root.
    pub entry: Option<ListedEntry>,
}

impl<'a> Location<'a> {
    /// Resolves `snapshot` and `path`. They default to the latest snapshot and its source directory.
    pub async fn resolve(console: &'a Console, query: &Query) -> Result<Self> {
        let (repository, snapshot) =
            (console.repository().await?, console.snapshot(&query.text("snapshot")).await?);
        let entry = match query.bytes("path") {
            // Listed sources may have been excluded or unreadable; then the root is shown.
            b"" => repository.entry(&snapshot, &common_prefix(&snapshot.info.paths)).await.ok().flatten(),
            path => repository.entry(&snapshot, path).await?,
        };
        Ok(Location { repository, snapshot, entry })
    }

    pub fn path(&self) -> &[u8] {
        self.entry.as_ref().map_or(b"/", |entry| &entry.path)
    }

    pub fn is_dir(&self) -> bool {
        self.entry.as_ref().is_none_or(|entry| matches!(entry.node, Node::Dir { .. }))
    }

    pub fn link(&self, route: &'static str) -> Link {
        link_to(route, &self.snapshot, self.path())
    }

    /// The page's title, its snapshot, and a link for each component of the path.
    pub fn header(&self, console: &Console, title: &str, route: &'static str) -> Markup {
        let path = self.path();
        let ends = (2..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        let menu = html! {
            (snapshot_menu("snapshot", "Snapshot", &console.last_listing(), &self.snapshot))
            button { "Show" }
        };
        html! {
            div.heading { h1 { (title) } (Link::to(route).with("path", path).form("get", "row inline", menu)) }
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

pub fn link_to(route: &'static str, snapshot: &Snapshot, path: &[u8]) -> Link {
    Link::to(route).with("snapshot", snapshot.id.to_string()).with("path", path)
}

/// A menu of the snapshots around `chosen`, newest first.
pub fn snapshot_menu(field: &str, label: &str, all: &[Snapshot], chosen: &Snapshot) -> Markup {
    let near = match all.iter().position(|snapshot| snapshot.id == chosen.id) {
        Some(at) => &all[at.saturating_sub(NEIGHBOURS_MAX)..all.len().min(at + NEIGHBOURS_MAX + 1)],
        None => std::slice::from_ref(chosen),
    };
    html! {
        label {
            span { (label) }
            select name=(field) {
                @for Snapshot { id, info, .. } in near.iter().rev() {
                    option value=(id) selected[*id == chosen.id] {
                        (zone::time(info.time_ms)) " · " (visible(source(&info.tags, &info.paths))) " · " (visible(&info.host)) " · " (id.short())
                    }
                }
            }
        }
    }
}

/// The job that made a snapshot, or else its first paths.
fn source(tags: &[String], paths: &[Vec<u8>]) -> Vec<u8> {
    let job = tags.iter().find_map(|tag| tag.strip_prefix("job-"));
    job.map_or_else(|| paths[..paths.len().min(3)].join(&b' '), |job| format!("job {job}").into())
}

/// The deepest path that contains all of these.
fn common_prefix(paths: &[Vec<u8>]) -> Vec<u8> {
    let mut all = paths.iter().map(|path| path.split(|byte| *byte == b'/').collect::<Vec<_>>());
    let first = all.next().unwrap_or_default();
    let shared = all.map(|parts| first.iter().zip(&parts).take_while(|(a, b)| a == b).count()).min();
    first[..shared.unwrap_or(first.len())].join(&b'/')
}
