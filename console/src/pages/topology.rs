//! The picture of providers, regions, and their stores or nodes.

use crate::query::{Link, Query};
use crate::widgets::{bar, name, size};
use farshore_client::api::NodeStatus;
use farshore_core::topology::NodeState;
use farshore_sdk::health::facts::{describe_ages, describe_unexplained};
use farshore_sdk::health::refusals::describe_refusal;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::status::{HEARTBEAT_OVERDUE_MS, is_away, is_full};
use farshore_sdk::health::stores::StoreStatus;
use maud::{Html, html};
use std::collections::BTreeMap;

pub(crate) fn render(report: &Report, query: &Query) -> Html {
    let mut providers = BTreeMap::<&str, Vec<(&str, Vec<&NodeStatus>)>>::new();
    for (region, mut nodes) in report.regions() {
        nodes.sort_by_key(|n| &n.node.name);
        providers.entry(nodes[0].node.region.provider()).or_default().push((region, nodes));
    }
    let stores = report.stores();
    let place = if stores.is_empty() { "region" } else { "store" };
    if !stores.is_empty() {
        providers.retain(|_, regions| {
            regions.iter().any(|(region, _)| stores.iter().any(|store| store.info.label == *region))
        });
    }
    html! {
        section.card {
            div.heading { h2 { "Where your data is" } span.dim { "Select a provider or " (place) " to see what its loss would do." } }
            div.providers {
                @for (provider, regions) in providers {
                    div.provider.chosen[query.text("provider") == provider] {
                        (choice(query, "provider", "provider", provider, provider))
                        @for (region, nodes) in regions {
                            div.region.chosen[query.text("region") == region] {
                                (choice(query, "region", place, region, region.split_once('/').map_or(region, |(_, own)| own)))
                                @for store in stores.iter().filter(|store| store.info.label == region) { (store_tile(store)) }
                                @if stores.is_empty() { @for node in nodes { (tile(report, node)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A link that selects a failure domain, or clears the selection if it is this one.
fn choice(query: &Query, kind: &str, noun: &str, value: &str, label: &str) -> Html {
    let is_chosen = query.text(kind) == value;
    let href = if is_chosen { "./".into() } else { format!("{}#outage", Link::to("").with(kind, value)) };
    html! {
        a.domain id={ (kind) "-" (value) } href=(href) aria-label={ "What if " (noun) " " (value) " is lost?" } {
            (name(label)) small { @if is_chosen { "assumed lost" } @else { (noun) } }
        }
    }
}

fn store_tile(store: &StoreStatus) -> Html {
    let tone = match store.state() {
        _ if store.is_away() => "",
        _ if store.is_down() => "error",
        "ok" => "ok",
        _ => "warn",
    };
    html! {
        div class={ "node " (tone) } {
            div.row { strong { (name(&store.info.address)) } span.state { (if store.is_away() { "away" } else { store.state() }) } }
            small.dim {
                (store.used().map_or("usage unknown".into(), size))
                @for line in store.details() { br; (line) }
            }
        }
    }
}

fn tile(report: &Report, n: &NodeStatus) -> Html {
    let status = report.status();
    let facts = report.facts(n);
    let (tone, state) = match n.node.state {
        _ if report.store_error(n).is_some() => ("error", "store down"),
        NodeState::Suspect => ("warn", "suspect"),
        state if is_away(state, n.silent_ms) => ("error", state.as_str()),
        _ if status.stale && status.answering != n.node.id => ("", "unknown"),
        _ if n.silent_ms > HEARTBEAT_OVERDUE_MS => ("warn", "no heartbeat"),
        _ if facts.is_some_and(|facts| facts.missing_shards > 0) => ("warn", "shards missing"),
        _ if describe_refusal(report.facts(n).as_slice()).is_some() => ("warn", "refusing"),
        _ if is_full(n) => ("warn", "full"),
        _ if n.slow => ("warn", "slow"),
        NodeState::Up => ("ok", "up"),
        state => ("warn", state.as_str()),
    };
    // The disk may be smaller than the capacity that the node offers.
    let capacity = n.node.capacity.min(n.used.saturating_add(n.free));
    html! {
        div class={ "node " (tone) } {
            div.row {
                strong { (name(n.node.name.as_str())) }
                @if status.leader == Some(n.node.id) && !status.stale { span.pill { "leader" } } @else if n.voter { span.pill { "voter" } }
                span.state { (state) }
            }
            (bar(n.used, capacity))
            small.dim {
                @if n.node.capacity == 0 { "stores no shards" }
                @else if n.heard { (size(n.used)) " of " (size(capacity)) }
                @else { "usage unknown" }
                @if facts.is_some() && n.node.capacity > 0 { br; (describe_ages(&[facts])) }
                @if let Some(unexplained) = describe_unexplained(&[facts]) { br; (unexplained) }
            }
        }
    }
}
