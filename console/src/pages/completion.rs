//! Completes a path of this machine in the form of a job.

use crate::query::Query;
use crate::widgets::name;
use maud::{Html, html};
use std::path::PathBuf;

/// The suggestions that are shown.
const SHOWN_MAX: usize = 24;
/// The entries of a directory that are looked at.
const READ_MAX: usize = 20_000;

/// A line of the form as a path. It may start with `~`.
pub(super) fn expand(line: &str) -> PathBuf {
    let below = line.strip_prefix("~/").or((line == "~").then_some(""));
    below.zip(std::env::home_dir()).map_or(line.into(), |(below, home)| home.join(below))
}

/// A button for each directory whose path starts with `path`. A hung mount blocks only its own thread.
pub(crate) async fn fragment(query: &Query) -> Html {
    let typed = query.text("path");
    let found = tokio::task::spawn_blocking(move || directories(&typed)).await.unwrap_or_default();
    html! { @for (path, last) in found { button.pill type="button" value=(path) { (name(last + "/")) } } }
}

/// Each as it would be typed, and its name.
fn directories(typed: &str) -> Vec<(String, String)> {
    let (dir, start) = typed.rsplit_once('/').unwrap_or(if typed == "~" { ("~", "") } else { ("", typed) });
    let entries =
        Some(expand(&format!("{dir}/"))).filter(|dir| dir.is_absolute()).and_then(|dir| dir.read_dir().ok());
    let fits = |name: &String| {
        name.starts_with(start)
            && (!start.is_empty() || !name.starts_with('.'))
            && !name.contains(char::is_control)
    };
    let entries = entries.into_iter().flatten().flatten().take(READ_MAX);
    let entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let mut names =
        Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(fits));
    names.sort();
    names.into_iter().take(SHOWN_MAX).map(|name| (format!("{dir}/{name}/"), name)).collect()
}
