//! The fixture for crash-point testing: a small cluster, a client, its acknowledged snapshots, and
//! the checks on them.

use crate::agent::{Agent, Promise};
use crate::clock::now_secs;
use crate::cluster::{Cluster, Settings, Violation, is_shard, packs_of};
use crate::contents::is_whole;
use crate::entropy::Rng;
use crate::plan::Layout;
use crate::tree::{Entry, Tree};
use crate::world::World;
use bytes::Bytes;
use farshore_client::files::{FileKind, FileTime, Meta, Stat};
use farshore_core::catalogue::{PackRecord, ShardRecord};
use farshore_core::id::{NodeId, PackNo, ShardId};
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_core::topology::{NodeState, Region};
use farshore_node::catalogue::View;
use farshore_node::config::Timing;
use farshore_node::store::file_name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Machines per region. Every stripe has a shard in each region, and the first region has a spare
/// machine.
const REGIONS: [usize; 3] = [2, 1, 1];
/// The two machines of the first region.
pub(super) const NEIGHBOURS: [usize; 2] = [0, 1];
/// Timeouts for the cluster to bootstrap and to heal.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const HEAL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster and its client.
pub(super) struct Stage {
    pub(super) world: World,
    pub(super) cluster: Cluster,
    pub(super) agent: Agent,
    pub(super) promises: Vec<Arc<Promise>>,
    pub(super) tree: Tree,
    /// Machine and file of every shard ever seen in the catalogue.
    ever_recorded: BTreeSet<(usize, String)>,
    now_recorded: BTreeSet<(usize, String)>,
    seen_applied: u64,
    rng: Rng,
}

impl Stage {
    /// Bootstraps the cluster and makes a first backup.
    pub(super) async fn set_up(world: &World) -> Result<Self, Violation> {
        let layout = Layout::of(REGIONS.to_vec());
        let timing = Timing {
            down_after: Duration::from_secs(5),
            grace: Duration::from_secs(3),
            maintain_every: Duration::from_millis(500),
            collect_every: Duration::from_secs(2),
            // The flows count shard files, and exports would add their own.
            export_every: Duration::ZERO,
            ..Timing::default()
        };
        let mut cluster = Cluster::new(world.clone(), &layout, Settings { timing, ..Settings::default() })?;
        cluster.hub.set_latency(300, 2_000);
        (0..cluster.machines.len()).for_each(|at| cluster.start(at));
        let agent = Agent::create(&mut cluster, layout.nodes(), READY_TIMEOUT).await?;
        let rng = Rng::new(world.seed(), 0x656e);
        let world = world.clone();
        let tree = Tree::new();
        let mut stage = Stage {
            world,
            cluster,
            agent,
            promises: Vec::new(),
            tree,
            ever_recorded: BTreeSet::new(),
            now_recorded: BTreeSet::new(),
            seen_applied: 0,
            rng,
        };
        stage.edit();
        stage.must_back_up().await?;
        stage.at_rest(None).await?;
        Ok(stage)
    }

    /// Replaces the small source tree with new contents.
    pub(super) fn edit(&mut self) {
        let secs = now_secs(&self.world);
        // The time is old enough for change detection to trust it, and differs on each call.
        let time = FileTime { secs: secs - 5, nanos: self.rng.below(1_000_000_000) as u32 };
        let entry = |ino, mode, kind, bytes| {
            let mtime = time;
            let ctime = time;
            let meta = Meta { mode, mtime, ctime, ino, dev: 7, nlink: 1, ..Meta::default() };
            Entry { stat: Stat { kind, meta }, bytes }
        };
        self.tree.insert(b"src".to_vec(), entry(1, 0o755, FileKind::Dir, Bytes::new()));
        for (name, ino) in [("src/a", 2), ("src/b", 3)] {
            let mut bytes = vec![0; 3_000];
            self.rng.fill(&mut bytes);
            let kind = FileKind::File { size: bytes.len() as u64 };
            self.tree.insert(name.into(), entry(ino, 0o640, kind, bytes.into()));
        }
    }

    /// Adds a machine to a region and waits until the cluster is quiescent.
    pub(super) async fn add(&mut self, region: usize) -> Result<(), Violation> {
        let at = self.cluster.add(region)?;
        self.cluster.start(at);
        let id = self.cluster.machines[at].id;
        let deadline = Instant::now() + READY_TIMEOUT;
        while self.view()?.node(id).map_err(|e| e.to_string())?.is_none() {
            if Instant::now() > deadline {
                return Err("live: a new machine does not become known".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.at_rest(None).await
    }

    /// Makes a backup that must succeed.
    pub(super) async fn must_back_up(&mut self) -> Result<(), Violation> {
        let promise = self.agent.begin_back_up(&self.tree).acknowledged().await?;
        let promise = promise.map_err(|e| format!("live: a backup was refused: {e}"))?;
        self.promises.push(Arc::new(promise));
        Ok(())
    }

    pub(super) async fn verify_all(&self) -> Result<(), Violation> {
        for promise in &self.promises {
            self.agent.verify(promise).await?;
        }
        Ok(())
    }

    /// Waits until every node is up, every stripe is fully redundant, nothing is condemned and all
    /// replicas agree. The `drained` node must hold nothing.
    pub(super) async fn at_rest(&mut self, drained: Option<NodeId>) -> Result<(), Violation> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        loop {
            let Err(pending_work) = self.pending_work(drained)? else { return Ok(()) };
            if Instant::now() > deadline {
                return Err(format!("heals: in a quiet cluster {pending_work}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The inner error says why the cluster is not quiescent yet. The outer error is a violation.
    pub(super) fn pending_work(&self, drained: Option<NodeId>) -> Result<Result<(), String>, Violation> {
        if let Some(at) = self.cluster.one_not_running() {
            return Ok(Err(format!("p{} does not run", self.cluster.machines[at].label)));
        }
        let view = self.view()?;
        if let Err(why) = at_rest(&view, &packs_of(&view)?, drained).map_err(|e| e.to_string())? {
            return Ok(Err(why));
        }
        match self.cluster.check_agreement()? {
            1 => Ok(Ok(())),
            _ => Ok(Err("replicas are not at the same index".into())),
        }
    }

    /// The catalogue of the most advanced replica.
    pub(super) fn view(&self) -> Result<View, Violation> {
        self.cluster.furthest().ok_or_else(|| "live: no node runs".into())
    }

    pub(super) fn packs(&self) -> Result<Vec<PackRecord>, Violation> {
        packs_of(&self.view()?)
    }

    /// The machine of the first region that holds a shard of the first pack.
    pub(super) fn target(&self) -> Result<usize, Violation> {
        let packs = self.packs()?;
        let shards = packs.iter().flat_map(|pack| &pack.stripe.shards);
        let holders: Vec<usize> = shards.filter_map(|shard| self.cluster.machine_of(shard.node?)).collect();
        let target = holders.into_iter().find(|at| NEIGHBOURS.contains(at));
        target.ok_or_else(|| "spread: a pack has no shard in the first region".into())
    }

    /// Counts the recorded shards of a pack that would survive a cluster-wide power loss now. Also
    /// names one that would not.
    fn survivors(&self, pack: &PackRecord) -> (usize, Option<String>) {
        let mut good = 0;
        let mut bad = None;
        for (at, file) in self.recorded(pack) {
            if self.is_whole(at, &file, pack) {
                good += 1;
            } else {
                bad = Some(format!("p{} {file}", self.cluster.machines[at].label));
            }
        }
        (good, bad)
    }

    /// Whether the file is durable, complete, and the shard that the catalogue records.
    fn is_whole(&self, at: usize, file: &str, pack: &PackRecord) -> bool {
        let Some(bytes) = self.cluster.machines[at].disk.durable(file) else { return false };
        let header = bytes.get(..SHARD_HEADER_BYTES).and_then(|head| ShardHeader::decode(head).ok());
        let recorded = header.is_some_and(|header| {
            let shard = pack.stripe.shards.get(usize::from(header.id.index));
            shard.is_some_and(|shard| shard.hash == header.hash && file_name(header.id) == file)
        });
        recorded && is_whole(&bytes)
    }

    /// Checks that every pack has enough durable shards to be read.
    pub(super) fn check_durable(&self) -> Result<(), Violation> {
        for pack in self.packs()? {
            let (good, bad) = self.survivors(&pack);
            let k = pack.stripe.scheme.k();
            if good < k {
                let bad = bad.unwrap_or_default();
                return Err(format!(
                    "durable: pack {} has {good} of {k} shards, {bad} is not there",
                    pack.no.0
                ));
            }
        }
        Ok(())
    }

    /// Tracks the recorded shard locations. A newly recorded holder must have the shard durably
    /// (copy before condemn).
    pub(super) fn note_holders(&mut self) -> Result<(), Violation> {
        let view = self.view()?;
        // After a crash the most advanced replica may be down, and the others show nothing new.
        if view.applied() <= self.seen_applied {
            return Ok(());
        }
        self.seen_applied = view.applied();
        let mut now = BTreeSet::new();
        for pack in packs_of(&view)? {
            for (at, file) in self.recorded(&pack) {
                let whole = || self.is_whole(at, &file, &pack);
                if !self.now_recorded.contains(&(at, file.clone())) && !whole() {
                    let label = self.cluster.machines[at].label;
                    return Err(format!(
                        "copy-before-condemn: p{label} is recorded to hold {file} and does not"
                    ));
                }
                now.insert((at, file));
            }
        }
        self.ever_recorded.extend(now.iter().cloned());
        self.now_recorded = now;
        Ok(())
    }

    fn recorded(&self, pack: &PackRecord) -> Vec<(usize, String)> {
        let file = |(index, shard): (u8, &ShardRecord)| {
            let at = self.cluster.machine_of(shard.node?)?;
            Some((at, file_name(ShardId { stripe: pack.stripe.id, index })))
        };
        (0u8..).zip(&pack.stripe.shards).filter_map(file).collect()
    }

    /// Checks that every recorded shard is durable and complete. The inner error names one that is
    /// not.
    pub(super) fn all_whole(&self) -> Result<Result<(), String>, Violation> {
        let bad = self.packs()?.iter().find_map(|pack| self.survivors(pack).1);
        Ok(bad.map_or(Ok(()), |bad| Err(format!("{bad} is recorded and not whole on its disk"))))
    }

    /// Finds shard files that the catalogue does not record on their machine. Returns those that it
    /// once recorded, and the number of orphans.
    pub(super) fn unrecorded(&self) -> Result<(Vec<String>, u64), Violation> {
        let recorded: BTreeSet<_> = self.packs()?.iter().flat_map(|pack| self.recorded(pack)).collect();
        let mut forgotten = Vec::new();
        let mut orphans = 0;
        for (at, machine) in self.cluster.machines.iter().enumerate() {
            let files = machine.disk.names("shards/").into_iter().filter(|name| is_shard(name));
            for file in files.map(|name| (at, name)).filter(|file| !recorded.contains(file)) {
                if self.ever_recorded.contains(&file) {
                    forgotten.push(format!("p{} {}", machine.label, file.1));
                } else {
                    orphans += 1;
                }
            }
        }
        Ok((forgotten, orphans))
    }
}

type Catalogued<T> = Result<T, farshore_node::catalogue::CatalogueError>;

/// The inner error describes work that the catalogue still lists.
fn at_rest(view: &View, packs: &[PackRecord], drained: Option<NodeId>) -> Catalogued<Result<(), String>> {
    let nodes = view.nodes()?;
    for node in &nodes {
        let as_wanted = if drained == Some(node.id) {
            matches!(node.state, NodeState::Draining | NodeState::Retired)
        } else {
            node.state == NodeState::Up
        };
        if !as_wanted {
            return Ok(Err(format!("node {} is {:?}", node.name, node.state)));
        }
        if !view.condemned(node.id, None, 1)?.rows.is_empty() {
            return Ok(Err(format!("node {} has copies to sweep", node.name)));
        }
    }
    if !view.under_target(PackNo(0), 1)?.rows.is_empty() {
        return Ok(Err("packs are degraded".into()));
    }
    let regions: BTreeMap<NodeId, &Region> = nodes.iter().map(|node| (node.id, &node.region)).collect();
    for pack in packs {
        if !pack.stripe.at_target(|id| regions.get(&id).copied()) {
            return Ok(Err(format!("pack {} is not placed as its policy requires", pack.no.0)));
        }
        if pack.stripe.shards.iter().any(|shard| shard.node == drained) {
            return Ok(Err(format!("pack {} has a shard on the draining node", pack.no.0)));
        }
    }
    Ok(Ok(()))
}
