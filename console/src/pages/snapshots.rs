//! The snapshots and the trash: sizes, locks, and why each is kept.

use super::kept::Kept;
use super::location::link_to;
use super::timeline;
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::output::text::span;
use crate::output::zone;
use crate::query::{Link, Query};
use crate::widgets::{
    Icon, Pager, counted, deferred, empty, icon, name, no_snapshots, number, post_button, sentence, size,
};
use farshore_client::Snapshot;
use farshore_client::list::Filter;
use farshore_client::retention::lock_of;
use farshore_client::snapshot_index::job_of;
use farshore_core::catalogue::RepoSettings;
use farshore_core::retention::BackupResult;
use maud::{Html, html};

/// Paths of a snapshot that its row shows.
const PATHS_SHOWN_MAX: usize = 3;

/// What decides how long snapshots stay.
struct Retention {
    settings: RepoSettings,
    now_ms: u64,
    kept: Kept,
}

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let repository = console.repository().await?;
    let all = Filter::default();
    let (listing, trash, (settings, now_ms)) =
        tokio::try_join!(repository.list(&all), repository.trash(&all), repository.settings())?;
    let kept = Kept::load(repository, &settings, &console.global).await?;
    let retention = Retention { settings, now_ms, kept };
    let body = html! {
        h1 { "Snapshots" }
        @if let Some(notice) = listing.notice() { p.notice.error { (sentence(&notice)) } }
        @if listing.snapshots.is_empty() && trash.snapshots.is_empty() {
            (no_snapshots())
        } @else {
            @if !listing.snapshots.is_empty() {
                div.columns {
                    section.card { h2 { "Timeline by host" } (timeline::render(&listing.snapshots, now_ms)) }
                    section.card { h2 { "Stored size" } (deferred(&Link::to("size"), "Adding up the sizes…")) }
                }
            }
            (list(&listing.snapshots, &trash.snapshots, &retention, query))
        }
    };
    Ok(Page::new("snapshots", "Snapshots", body))
}

fn list(kept: &[Snapshot], trash: &[Snapshot], retention: &Retention, query: &Query) -> Html {
    let host = query.text("host");
    let in_trash = query.has("trash");
    let pager = Pager::new(query);
    let of_host = |s: &&Snapshot| host.is_empty() || s.info.host == host;
    let [kept, trash] = [kept, trash].map(|all| all.iter().rev().filter(of_host).collect::<Vec<_>>());
    let rows = if in_trash { &trash } else { &kept };
    let tab = Link::to("snapshots").with("host", &host);
    html! {
        section #list .card {
            div.heading {
                nav.tabs aria-label="Lists" {
                    a href={ (tab) "#list" } aria-current=[(!in_trash).then_some("page")] { "Kept " span.dim { (number(kept.len() as u64)) } }
                    a href={ (tab.clone().with("trash", "1")) "#list" } aria-current=[in_trash.then_some("page")] { "Trash " span.dim { (number(trash.len() as u64)) } }
                }
                @if !host.is_empty() { span { "Only " strong { (name(&host)) } " · " a href="./snapshots" { "Show all hosts" } } }
            }
            p.dim {
                @if in_trash {
                    "Forgotten snapshots stay here for " (span(retention.settings.trash_ms())) ". If retention rules have removed one, they do so again at their next run, so restore from it right after you undelete it."
                } @else if let Some(policy) = &retention.kept.policy {
                    "Retention policy: " (name(policy))
                } @else {
                    "Each job applies its own rules after a backup. Other snapshots stay until you forget them."
                }
            }
            @if rows.is_empty() {
                (empty(Icon::Layers, if in_trash { "The trash is empty" } else { "No snapshots" }, html! {}))
            } @else {
                table.stacked {
                    thead { tr { th { "Time" } th { "Host and paths" } th.number { "Size" } th.number { "Added" } th { "Why it is kept" } th {} } }
                    tbody { @for snapshot in pager.slice(rows) { (row(snapshot, retention)) } }
                }
                (pager.render(&query.link("snapshots"), rows.len() as u64, "snapshot"))
            }
        }
    }
}

fn row(snapshot: &Snapshot, retention: &Retention) -> Html {
    let info = &snapshot.info;
    let is_kept = snapshot.marks.forgotten_ms.is_none();
    html! {
        tr {
            td.nowrap {
                @if is_kept { a href=(link_to("files", snapshot, b"")) { (zone::time(info.time_ms)) } } @else { (zone::time(info.time_ms)) }
                div { code.dim { (snapshot.id.short()) } }
            }
            td {
                (name(&info.host)) @for tag in &info.tags { " " span.pill { (name(tag)) } }
                div.dim {
                    @for path in info.paths.iter().take(PATHS_SHOWN_MAX) { div { (name(path)) } }
                    @if info.paths.len() > PATHS_SHOWN_MAX { "and " (info.paths.len() - PATHS_SHOWN_MAX) " more" }
                }
            }
            td.number { (size(info.stats.total_bytes)) div.dim { (counted(info.stats.total_files, "file")) } }
            td.number.wide { (size(info.stats.bytes_packed)) }
            td { (status(snapshot, retention)) }
            td.actions {
                @let id = snapshot.id.to_string();
                @if is_kept {
                    a href=(Link::to("changes").with("to", &id)) { "Changes" } " · "
                    a href=(Link::to("forget-snapshot").with("snapshot", &id)) { "Forget…" }
                } @else { (post_button(&Link::to("undelete").with("snapshot", &id), "Undelete")) }
            }
        }
    }
}

fn status(snapshot: &Snapshot, retention: &Retention) -> Html {
    let Retention { settings, now_ms, kept: Kept { reasons, .. } } = retention;
    let lock = lock_of(snapshot, settings, *now_ms);
    let unreadable = snapshot.info.stats.unreadable;
    html! {
        @match (snapshot.marks.forgotten_ms, reasons.get(&snapshot.id)) {
            (Some(at_ms), _) => div { "In the trash until " (zone::time(at_ms.saturating_add(settings.trash_ms()))) },
            (None, Some(reasons)) if reasons.is_empty() && lock.is_none() => span.pill.warn { "no rule keeps it" },
            (None, Some(reasons)) => div { (sentence(&reasons.join(", "))) },
            (None, None) if lock.is_none() => div.dim {
                @match job_of(&snapshot.info) {
                    Some(job) => { "No job here decides: " (name(job)) " was removed, or runs elsewhere" },
                    None => "Made by hand; no rule removes it",
                }
            },
            (None, None) => {},
        }
        @if let Some(lock) = lock {
            span.pill.accent { (icon(Icon::Lock)) (lock.mode.as_str()) " lock until " (zone::time(lock.until_ms)) } " "
        }
        @if let Some(at_ms) = snapshot.marks.verified_ms { span.pill.ok title=(zone::time(at_ms)) { "verified" } " " }
        @match snapshot.info.result() {
            BackupResult::Good => {},
            BackupResult::Incomplete => { span.pill.warn { "incomplete" } " " },
            _ if snapshot.info.is_unconfirmed() => { span.pill.warn { "unconfirmed" } " " },
            _ => { span.pill.error { "failed" } " " },
        }
        @if unreadable > 0 { span.pill.warn { "lacks " (counted(unreadable, "unreadable path")) } }
    }
}
