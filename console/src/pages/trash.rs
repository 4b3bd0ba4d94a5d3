//! Moves a snapshot to the trash, and back.

use super::kept::Kept;
use crate::command::Command;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::layout::Page;
use crate::output::text::span;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{link_button, name};
use farshore_client::snapshot_index::source_of;
use maud::html;

pub(crate) async fn confirm(console: &Console, query: &Query) -> Result<Page> {
    let snapshot = console.snapshot(&query.text("snapshot")).await?;
    let repository = console.repository().await?;
    let (settings, _) = repository.settings().await?;
    let trash_ms = settings.trash_ms();
    let reasons = Kept::load(repository, &settings, &console.global)
        .await?
        .reasons
        .remove(&snapshot.id)
        .unwrap_or_default();
    let fields = html! {
        p { "It is the backup of " (name(source_of(&snapshot.info))) " on " (name(&snapshot.info.host)) ", from " (zone::time(snapshot.info.time_ms)) "." }
        @if !reasons.is_empty() { p.notice.warn { "It is kept for this reason: " (name(reasons.join("; "))) "." } }
        @if trash_ms == 0 { p.notice.warn { "The trash is turned off, so this cannot be undone." } }
        @else { p { "You can bring it back from the trash for " (span(trash_ms)) "." } }
        div.row { button.primary.danger { "Forget the snapshot" } a.button href="./snapshots" { "Keep it" } }
    };
    let title = format!("Forget snapshot {}?", snapshot.id.short());
    let link = Link::to("forget-snapshot").with("snapshot", snapshot.id.to_string());
    Ok(Page::new("snapshots", &title, html! { h1 { (title) } (link.form("post", "card stack", fields)) }))
}

pub(crate) async fn forget(console: &Console, form: &Query) -> Result<Link> {
    run(console, "Forgetting the snapshot", "forget", form).await
}

pub(crate) async fn undelete(console: &Console, form: &Query) -> Result<Link> {
    run(console, "Bringing the snapshot back", "undelete", form).await
}

async fn run(console: &Console, subject: &str, verb: &str, form: &Query) -> Result<Link> {
    if !form.has("snapshot") {
        return Err(Failure::invalid("no snapshot is chosen"));
    }
    // This asks for the passphrase, which the command needs.
    let repository = console.repository().await?.name();
    let list = Link::to("snapshots");
    let next = link_button(&list, "Go to the snapshots");
    Command::new(subject, &[verb, "--repo", repository.as_str(), "--", &form.text("snapshot")])
        .start(console, next, &list)
}
