//! Starts a drill: a restore, without writing files, while part of the cluster is treated as lost.

use super::location::snapshot_menu;
use super::{outage, task};
use crate::console::Console;
use crate::failure::Result;
use crate::layout::Page;
use crate::monitor::drill::{Loss, Request, SAMPLE_DEFAULT};
use crate::monitor::outage::asked;
use crate::query::{Link, Query};
use crate::tasks::{Kind, Outcome, Task};
use crate::widgets::{no_snapshots, visible};
use farshore_client::drill::Options;
use farshore_core::topology::{NodeRecord, NodeState};
use maud::{Html, html};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

pub(crate) async fn page(console: &Console, query: &Query) -> Result<Page> {
    let snapshots = console.snapshots().await?;
    if snapshots.is_empty() {
        return Ok(Page::new("drills", "Drills", html! { h1 { "Drills" } (no_snapshots()) }));
    }
    let chosen = console.snapshot(&query.text("snapshot")).await?;
    let topology = console.client().await?.topology().await?;
    let fields = html! {
        h2 { "Prove that a restore works" }
        p.dim { "A drill downloads, decodes and verifies files as a restore does, but writes nothing. What it treats as lost is not touched." }
        div.columns {
            (snapshot_menu("snapshot", "Snapshot", &snapshots, &chosen))
            (loss_menu(&topology.nodes, console.own_cluster().is_some()))
            label { "Files" select name="full" {
                option value="" { "A sample of " (SAMPLE_DEFAULT / 10_000) " %" }
                option value="1" { "All, and mark the snapshot as verified" }
            } }
        }
        div { button.primary { "Run the drill" } }
    };
    let body = html! {
        h1 { "Drills" }
        (Link::to("drills").form("post", "card stack", fields))
        (task::list("Drills since the console started", &console.tasks.of_kind(Kind::Drill)))
    };
    Ok(Page::new("drills", "Drills", body))
}

fn loss_menu(nodes: &[NodeRecord], has_stores: bool) -> Html {
    let members = || {
        nodes
            .iter()
            .filter(|node| node.state != NodeState::Retired && !(has_stores && node.is_witness()))
            .map(|node| &node.region)
    };
    let providers: BTreeSet<&str> = members().map(|region| region.provider()).collect();
    let regions: BTreeSet<&str> = members().map(|region| region.as_str()).collect();
    html! {
        label { "Treat as lost" select name="lose" {
            @for (kind, names) in [("provider", providers), (if has_stores { "store" } else { "region" }, regions)] {
                @for name in names { option value={ (kind) "=" (name) } { (kind) " " (name) } }
            }
            option value="" { "nothing" }
        } }
    }
}

pub(crate) async fn start(console: &Console, form: &Query) -> Result<Link> {
    let began = Instant::now();
    let repository = console.repository().await?.clone();
    let gone = outage::selection(&Query::parse(form.bytes("lose")));
    let snapshot = console.snapshot(&form.text("snapshot")).await?;
    let loss = Loss::simulate(repository.client(), &gone).await?;
    let without = Some(asked(&gone)).filter(|lost| !lost.is_empty()).map(|lost| format!(" without {lost}"));
    let subject = format!(
        "Snapshot {} of {}{}",
        snapshot.id.short(),
        visible(&snapshot.info.host),
        without.unwrap_or_default()
    );
    let (sample, bytes) =
        if form.has("full") { (None, snapshot.info.stats.total_bytes) } else { (Some(SAMPLE_DEFAULT), 0) };
    let request = Request { began, loss, snapshot, sample, options: Options::default() };
    let work = |task: Arc<Task>| async move {
        Ok(Outcome::Drilled(Box::new(request.run(&repository, &*task).await?)))
    };
    Ok(Link::to("task").with("id", console.tasks.start(Kind::Drill, subject, bytes, work)?.to_string()))
}
