//! What takes the space in a directory.

use super::location::{Location, link_to};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::layout::Page;
use crate::output::entry::size as size_of;
use crate::query::{Link, Query};
use crate::widgets::{Icon, bar, counted, empty, icon, name, size};
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use maud::{Html, html};
use std::collections::BTreeSet;

/// Rows of each list.
const LARGEST_MAX: usize = 25;

/// Ordered by size.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    bytes: u64,
    path: Vec<u8>,
    is_dir: bool,
}

/// The largest items seen so far.
#[derive(Default)]
struct Largest(BTreeSet<Item>);

impl Largest {
    fn offer(&mut self, item: Item) {
        self.0.insert(item);
        if self.0.len() > LARGEST_MAX {
            self.0.pop_first();
        }
    }
}

/// Sums a depth-first walk in constant memory.
#[derive(Default)]
struct Usage {
    /// Length of the directory's path with its final slash.
    prefix: usize,
    bytes: u64,
    file_count: u64,
    /// The child of the directory that the walk is in.
    current: Option<Item>,
    children: Largest,
    files: Largest,
}

impl Usage {
    fn add(&mut self, ListedEntry { path, node, .. }: ListedEntry) {
        let bytes = size_of(&node);
        if !path[self.prefix..].contains(&b'/') {
            self.close_child();
            self.current =
                Some(Item { bytes: 0, path: path.clone(), is_dir: matches!(node, Node::Dir { .. }) });
        }
        self.current.iter_mut().for_each(|child| child.bytes = child.bytes.saturating_add(bytes));
        self.bytes = self.bytes.saturating_add(bytes);
        if matches!(node, Node::File { .. }) {
            self.file_count += 1;
            self.files.offer(Item { bytes, path, is_dir: false });
        }
    }

    fn close_child(&mut self) {
        self.current.take().into_iter().for_each(|child| self.children.offer(child));
    }
}

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let at = Location::resolve(console, query).await?;
    if !at.is_dir() {
        return Err(Failure::invalid("this is not a folder"));
    }
    let mut usage =
        Usage { prefix: at.entry.as_ref().map_or(0, |entry| entry.path.len()) + 1, ..Usage::default() };
    at.repository.ls(&at.snapshot, at.path(), true, &mut |entry| usage.add(entry)).await?;
    usage.close_child();
    let body = html! {
        (at.header(console, "What takes the space", Link::to("usage")))
        @if usage.file_count == 0 {
            section.card { (empty(Icon::Folder, "This folder holds no files", html! {})) }
        } @else {
            p.figure { (size(usage.bytes)) small { " in " (counted(usage.file_count, "file")) ", before deduplication and compression" } }
            div.columns {
                (list("Largest in this folder", &usage.children, &usage, &at))
                (list("Largest files at any depth", &usage.files, &usage, &at))
            }
        }
    };
    Ok(Page::new("files", "Space", body))
}

fn list(title: &str, items: &Largest, usage: &Usage, at: &Location) -> Html {
    html! {
        section.card.usage {
            h2 { (title) }
            @for item in items.0.iter().rev() {
                div.heading {
                    a.entry href=(link_to(if item.is_dir { "usage" } else { "files" }, &at.snapshot, &item.path)) {
                        @if item.is_dir { span.folder { (icon(Icon::Folder)) } } @else { (icon(Icon::File)) }
                        (name(&item.path[usage.prefix..]))
                    }
                    span.number { (size(item.bytes)) }
                }
                (bar(item.bytes, usage.bytes))
            }
        }
    }
}
