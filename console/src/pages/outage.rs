//! What the loss of a provider or region would do.

use crate::args::Gone;
use crate::console::Console;
use crate::failure::Result;
use crate::monitor::outage::{asked, resolve};
use crate::monitor::what_if::prediction::Prediction;
use crate::monitor::what_if::text::sections;
use crate::query::Query;
use crate::widgets::{counted, deferred, sentence, size};
use farshore_sdk::health::report::Report;
use farshore_sdk::local_cluster;
use maud::{Html, html};

/// The link speed that estimates assume, in bytes per second. `cluster what-if` has the same default.
const LINK_RATE: u64 = 100 << 20;

/// The failure domains that a query names.
pub(crate) fn selection(query: &Query) -> Gone {
    let named = |kind| Vec::from_iter(query.has(kind).then(|| query.text(kind)));
    Gone { store: named("store"), region: named("region"), provider: named("provider"), node: Vec::new() }
}

/// The card of the overview. A prediction scans all packs, so it is loaded again only when the
/// number of working nodes changes.
pub(crate) fn placeholder(report: &Report, query: &Query) -> Html {
    let outage = match query.has("region") && !report.stores().is_empty() {
        true => format!("store {}", query.text("region")),
        false => asked(&selection(query)),
    };
    let working = report.members().filter(|n| n.node.state.answers()).count();
    html! {
        @if !outage.is_empty() {
            section.card {
                div.heading { h2 { "If " (outage) " were lost" } a #clear-outage href="./" { "Close" } }
                (deferred(&query.link("outage").with("working", working.to_string()), "Checking all data…"))
            }
        }
    }
}

pub(crate) async fn fragment(console: &Console, query: &Query) -> Result<Html> {
    let client = console.client().await?;
    let gone = selection(query);
    let nodes = resolve(&client.topology().await?, &gone)?;
    let prediction =
        Prediction::new(asked(&gone), client.operator()?.what_if(&nodes, |_, _| {}).await?, LINK_RATE);
    let (tone, summary) = summary(&prediction);
    let details = html! {
        div.columns.broad {
            @for (heading, rows) in sections(&prediction) {
                div {
                    h3 { (sentence(heading)) }
                    dl {
                        @for (label, lines) in rows.iter().filter(|(_, lines)| !lines.is_empty()) {
                            dt { (sentence(label)) }
                            dd { @for line in lines { div { (line.replace("; see --line", "")) } } }
                        }
                    }
                }
            }
        }
    };
    Ok(html! {
        p class={ "notice " (tone) } { (summary) }
        @if prediction.reply.stale { p.dim { "No leader confirmed this, so it may be out of date." } }
        @if local_cluster::up(console.global.profile()).is_some() {
            details { summary { "Details for the nodes that run the stores" } (details) }
        } @else { (details) }
    })
}

fn summary(prediction: &Prediction) -> (&'static str, String) {
    let packs = &prediction.packs;
    let reply = &prediction.reply;
    if packs.unreadable > 0 {
        let bytes = size(packs.unreadable_bytes);
        let snapshots = counted(reply.incomplete, "snapshot");
        ("error", format!("{bytes} could not be read, which leaves {snapshots} incomplete."))
    } else if !prediction.has_quorum() {
        ("warn", "Everything could be restored with --stale, but backups would stop.".into())
    } else if reply.writes.iter().any(|write| !write.away_why.is_empty()) {
        ("warn", "Everything could be restored, but backups would stop.".into())
    } else {
        ("ok", "Everything could be restored, and backups would continue.".into())
    }
}
