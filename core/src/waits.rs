//! What this process is waiting for, so that a command can say why it stands still. Whatever waits for a
//! store or a node holds a [`Wait`]. Nothing is recorded before [`enable`].

use crate::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// A shorter wait is not named beside a long one.
const NAMED_AFTER: Duration = Duration::from_secs(3);

static WAITS: OnceLock<Mutex<Waits>> = OnceLock::new();

#[derive(Default)]
struct Waits {
    /// In the order of their starts.
    open: BTreeMap<u64, (Instant, Awaited)>,
    /// The last named wait that took a while, and when it ended. It explains the pause before the next attempt.
    stalled: Option<(Instant, Awaited)>,
    issued: u64,
    names: BTreeMap<NodeId, String>,
}

enum Awaited {
    Node(NodeId),
    Named(String),
    Stores,
}

/// Starts recording.
pub fn enable() {
    WAITS.get_or_init(Mutex::default);
}

fn waits() -> Option<MutexGuard<'static, Waits>> {
    Some(WAITS.get()?.lock().expect("lock poisoned"))
}

/// Sets what the user calls these nodes.
pub fn name_nodes(names: impl Iterator<Item = (NodeId, String)>) {
    if let Some(mut waits) = waits() {
        waits.names.extend(names);
    }
}

/// The length of the longest wait, and what the process waits for.
pub fn longest() -> Option<(Duration, BTreeSet<String>)> {
    waits()?.longest()
}

impl Waits {
    fn add(&mut self, awaited: Awaited) -> u64 {
        self.issued += 1;
        self.open.insert(self.issued, (Instant::now(), awaited));
        self.issued
    }

    fn remove(&mut self, number: u64) {
        if let Some((since, awaited @ (Awaited::Node(_) | Awaited::Named(_)))) = self.open.remove(&number)
            && since.elapsed() >= NAMED_AFTER
        {
            self.stalled = Some((Instant::now(), awaited));
        }
    }

    fn longest(&self) -> Option<(Duration, BTreeSet<String>)> {
        let (since, _) = self.open.values().next()?;
        let name = |(_, awaited): &(Instant, Awaited)| match awaited {
            Awaited::Node(id) => Some(self.names.get(id).cloned().unwrap_or_else(|| format!("node {id}"))),
            Awaited::Named(name) => Some(name.clone()),
            Awaited::Stores => None,
        };
        let long = self.open.values().filter(|(since, _)| since.elapsed() >= NAMED_AFTER);
        let names = BTreeSet::from_iter(long.filter_map(name));
        let stalled = self.stalled.as_ref().filter(|(ended, _)| ended > since).and_then(name);
        let fallback = stalled.unwrap_or_else(|| "the stores".into());
        Some((since.elapsed(), if names.is_empty() { [fallback].into() } else { names }))
    }
}

/// A wait, which lasts until this is dropped.
#[must_use]
pub struct Wait(Option<u64>);

impl Wait {
    /// For a node, or its store.
    pub fn for_node(node: NodeId) -> Self {
        Wait(waits().map(|mut waits| waits.add(Awaited::Node(node))))
    }

    /// For what these words name.
    pub fn for_named(name: &str) -> Self {
        Wait(waits().map(|mut waits| waits.add(Awaited::Named(name.into()))))
    }

    /// For work that consists of several calls, which may each be short.
    pub fn for_stores() -> Self {
        Wait(waits().map(|mut waits| waits.add(Awaited::Stores)))
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Some((number, mut waits)) = self.0.zip(waits()) {
            waits.remove(number);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_has_taken_a_while_is_named() {
    let mut waits = Waits { names: [(NodeId(1), "usb/x".into())].into(), ..Waits::default() };
    assert_eq!(waits.longest(), None);
    let upload = waits.add(Awaited::Stores);
    tokio::time::sleep(NAMED_AFTER).await;
    let call = waits.add(Awaited::Node(NodeId(1)));
    assert_eq!(waits.longest(), Some((NAMED_AFTER, ["the stores".into()].into())));
    tokio::time::sleep(NAMED_AFTER).await;
    waits.add(Awaited::Named("the cluster".into()));
    assert_eq!(waits.longest(), Some((2 * NAMED_AFTER, ["usb/x".into()].into())));
    waits.remove(call);
    assert_eq!(waits.longest(), Some((2 * NAMED_AFTER, ["usb/x".into()].into())), "between two attempts");
    waits.remove(upload);
    assert_eq!(waits.longest(), Some((Duration::ZERO, ["the stores".into()].into())));
}
