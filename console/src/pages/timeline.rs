//! One line for each host, with a mark for each of its snapshots.

use crate::output::text::ago;
use crate::output::zone;
use crate::query::Link;
use crate::widgets::{counted, name};
use farshore_client::Snapshot;
use maud::{Html, html};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Marks closer than this share of a line are drawn as one.
const STEPS: u64 = 200;

/// `snapshots` must not be empty.
pub(crate) fn render(snapshots: &[Snapshot], now_ms: u64) -> Html {
    let mut by_host = BTreeMap::<&str, Vec<u64>>::new();
    snapshots.iter().for_each(|s| by_host.entry(&s.info.host).or_default().push(s.info.time_ms));
    let times = || snapshots.iter().map(|s| s.info.time_ms);
    let first = times().min().unwrap_or(0);
    let last = times().fold(now_ms, u64::max);
    let step = |time: &u64| ((time - first) as f64 / (last - first).max(1) as f64 * STEPS as f64) as u64;
    let mut hosts = Vec::from_iter(by_host);
    hosts.sort_by_key(|(_, times)| Reverse(times.iter().max().copied()));
    html! {
        div.timeline {
            @for (host, times) in &hosts {
                div.heading {
                    a href={ (Link::to("snapshots").with("host", host)) "#list" } { (name(host)) }
                    small.dim {
                        (counted(times.len() as u64, "snapshot")) ", last "
                        (ago(last - times.iter().max().unwrap_or(&last)))
                    }
                }
                svg.track aria-hidden="true" {
                    line x1="0" x2="100%" y1="50%" y2="50%" {}
                    @for at in times.iter().map(step).collect::<BTreeSet<_>>() {
                        circle cx={ (at as f64 * 100.0 / STEPS as f64) "%" } cy="50%" r="4" {}
                    }
                }
            }
        }
        (axis(first, last))
    }
}

/// The labels at both ends of a time axis.
pub(crate) fn axis(first_ms: u64, last_ms: u64) -> Html {
    html! { div.heading.axis { small { (zone::time(first_ms)) } small { (zone::time(last_ms)) } } }
}
