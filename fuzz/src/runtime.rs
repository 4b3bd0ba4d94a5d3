//! The runtime for asynchronous targets: one thread, virtual time and simulated hosts.

use bytes::Bytes;
use farshore_client::files::{FileKind, FileTime, Meta, Stat};
use farshore_client::progress::Silent;
use farshore_client::{Repository, backup};
use farshore_core::host::{Disk, Host};
use farshore_sim::clock::SimClock;
use farshore_sim::disk::SimDisk;
use farshore_sim::entropy::{Inline, Rng, SimEntropy};
use farshore_sim::kv::SimStores;
use farshore_sim::net::Hub;
use farshore_sim::tree::{Entry, SimSource, Tree};
use farshore_sim::world::World;
use std::cell::Cell;
use std::sync::{Arc, Once};
use std::time::Duration;

thread_local! {
    static PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` to completion.
///
/// # Panics
/// If any task panics, which Tokio would otherwise swallow, or if `work` is still pending after an
/// hour of virtual time.
pub fn block_on(work: impl Future<Output = ()>) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICKED.set(true);
            usual(panic);
        }));
    });
    PANICKED.set(false);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let work = Box::pin(work);
    let bounded = async { tokio::time::timeout(Duration::from_secs(3_600), work).await };
    runtime.expect("the runtime starts").block_on(bounded).expect("the target hangs");
    assert!(!PANICKED.get(), "a task has panicked");
}

/// A simulated machine without faults.
pub struct Machine {
    /// Its host interfaces.
    pub host: Host,
    /// Its disk.
    pub disk: SimDisk,
    /// Its key-value stores.
    pub stores: Arc<SimStores>,
    hub: Hub,
    label: u64,
}

impl Machine {
    /// Creates a machine with low-latency links to those with lower labels.
    pub fn new(world: &World, hub: &Hub, label: u64) -> Self {
        for (from, to) in (1..label).flat_map(|other| [(label, other), (other, label)]) {
            hub.set_link(from, to, Some((1_000, 1_000)));
        }
        let disk = SimDisk::new(world.clone(), label);
        let stores = Arc::new(SimStores::beside(&disk));
        let host = Host {
            disk: Arc::new(disk.clone()),
            kv: stores.clone(),
            net: Arc::new(hub.of(label)),
            clock: Arc::new(SimClock::new(world.clone(), 0)),
            entropy: Arc::new(SimEntropy::new(Rng::new(world.seed(), label))),
            compute: Arc::new(Inline),
        };
        Machine { host, disk, stores, hub: hub.clone(), label }
    }

    /// Creates a machine in its own world and network.
    pub fn alone() -> Self {
        let world = World::new(1, None);
        Self::new(&world, &Hub::new(world.clone()), 1)
    }

    /// Closes the process's listeners, connections and stores.
    pub fn reboot(&self) {
        self.hub.crash(self.label, false);
        self.stores.release();
        self.hub.boot(self.label);
    }

    /// Deletes everything but the shards, as if they had their own disk and the other was replaced.
    pub async fn lose_all_but_shards(&self) {
        self.stores.wipe();
        for name in self.disk.names("").iter().filter(|name| !name.starts_with("shards/")) {
            self.disk.remove(name).await.expect("the disk has no faults");
        }
    }
}

/// A directory `/d` with two files. The second differs in each version.
pub fn tree(version: u8) -> Tree {
    let dir = Entry { stat: Stat { kind: FileKind::Dir, meta: Meta::default() }, bytes: Bytes::new() };
    let changing = file(&vec![version; 100 + usize::from(version)]);
    Tree::from([(b"d".into(), dir), (b"d/a".into(), file(b"contents")), (b"d/b".into(), changing)])
}

/// A file entry that is old enough for a backup to trust its timestamps.
pub fn file(bytes: &[u8]) -> Entry {
    let time = FileTime::from_ms(1_000);
    let meta = Meta { mode: 0o640, nlink: 1, mtime: time, ctime: time, ..Meta::default() };
    Entry {
        stat: Stat { kind: FileKind::File { size: bytes.len() as u64 }, meta },
        bytes: bytes.to_vec().into(),
    }
}

/// Backs up `/d` of a tree.
pub async fn save(repository: &Repository, tree: Tree) -> farshore_client::Result<()> {
    save_after(repository, tree, backup::Options::default().parent).await
}

/// Backs up `/d` of a tree with this parent.
pub async fn save_after(
    repository: &Repository,
    tree: Tree,
    parent: backup::Parent,
) -> farshore_client::Result<()> {
    let options = backup::Options { paths: vec![b"/d".into()], parent, ..backup::Options::default() };
    Box::pin(repository.backup(&options, Arc::new(SimSource::new(tree)), Arc::new(Silent))).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "a task has panicked"]
    fn a_panic_in_a_task_is_noticed() {
        block_on(async { drop(farshore_core::host::task::spawn(async { panic!("on purpose") }).await) });
    }
}
