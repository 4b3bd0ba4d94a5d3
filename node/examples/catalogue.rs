//! Benchmarks a synthetic catalogue on the real engine: its growth, its lookup latency (also during
//! a Raft snapshot transfer) and the cost of garbage collection. Each proposal is applied in one
//! transaction, as on a replica. There is no network and no Raft log.
//!
//! ```text
//! catalogue build   DIR chunks=1000000 packs=31250 snapshots=200 replaced=20 file=8 cache=64
//! catalogue lookups DIR cache=64
//! catalogue image   DIR cache=64
//! catalogue garbage DIR cache=64
//! catalogue purge   DIR
//! catalogue adopt   DIR
//! ```
//!
//! `replaced` is the share of chunks that each snapshot replaces, in thousandths. `file` is the
//! number of adjacent chunks that are replaced together. `cache` is in MiB. Each mode continues
//! from the state that the previous one left.
//!
//! `sorted=N`, given to every mode, adds the first N chunks in the order of their ids, which is
//! faster. Their commits are not timed.
//!
//! `DIR` may be the data directory of a stopped one-node cluster. After `adopt`, that node starts
//! with the synthetic catalogue, and takes the synthetic nodes to be down.
#![expect(clippy::disallowed_methods, reason = "this program measures the machine it runs on")]

mod support;

use farshore_core::catalogue::live_parts::{encode_manifest, part_id};
use farshore_core::catalogue::{Command, CondemnedPack, Reply, RepoChange, SnapshotRecord};
use farshore_core::host::WallClock;
use farshore_core::host::kv::{Kv, KvFactory, KvRole};
use farshore_core::host::real::SystemClock;
use farshore_core::id::{ChunkId, NodeId, PackNo};
use farshore_core::limits::{
    COMMIT_PACKS_MAX, GARBAGE_CHUNKS_MAX, GARBAGE_PACKS_MAX, SNAPSHOTS_PER_COMMAND_MAX,
    SPARSE_PERCENT_DEFAULT, SWEEP_COPIES_MAX,
};
use farshore_core::topology::NodeState;
use farshore_node::catalogue::{Catalogue, ImagePage, ImageReader, ImageWriter, NoteKey, PackUse};
use farshore_node::disk::RealDisk;
use farshore_node::kv::{KvCache, RealKv};
use farshore_node::plan::{GarbagePlan, Totals, plan_garbage};
use farshore_node::raft::era::era_of;
use farshore_node::raft::force_new_cluster::{NewEra, begin_era_after_rebuild};
use farshore_node::raft::snapshot::{open_note, seal_note};
use farshore_node::raft::types::LogId;
use roaring::RoaringTreemap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;
use support::*;

/// Proposals between two flushes while a catalogue is built.
const FLUSH_EVERY: u64 = 64;

#[tokio::main]
async fn main() {
    let (fixed, args) = Args::read();
    let [mode, dir] = fixed.as_slice() else { panic!("usage: catalogue MODE DIR [name=value]") };
    let setup =
        Setup { dir: dir.into(), cache_mib: args.number("cache", 64), sorted: args.number("sorted", 0) };
    match mode.as_str() {
        "build" => build(&setup, &args).await,
        "lookups" => lookups(&setup).await,
        "image" => image(&setup).await,
        "garbage" => garbage(&setup).await,
        "purge" => purge_older_half(&mut setup.open().await).await,
        "adopt" => adopt(&setup).await,
        other => panic!("no mode {other}"),
    }
}

struct Setup {
    dir: PathBuf,
    cache_mib: u64,
    sorted: u64,
}

impl Setup {
    fn chunk(&self, number: u64) -> ChunkId {
        chunk_sorted_below(self.sorted, number)
    }

    async fn open(&self) -> Replica {
        let meter = Meter::start();
        let replica = Replica::open(&self.dir, self.cache_mib).await;
        println!("open, cache {} MiB: {}", self.cache_mib, meter.read());
        replica
    }
}

/// A catalogue and its last applied log index.
struct Replica {
    kv: Arc<dyn Kv>,
    catalogue: Catalogue,
    index: u64,
    commits: Latencies,
    parts: Latencies,
}

impl Replica {
    async fn open(dir: &Path, cache_mib: u64) -> Self {
        let cache = KvCache { catalogue: cache_mib << 20, ..KvCache::default() };
        let kv = RealKv::with_cache(dir, cache).open(KvRole::Catalogue).await.expect("open the store");
        let catalogue = Catalogue::open(kv.clone()).expect("open the catalogue");
        let (commits, parts) = Default::default();
        Replica { index: catalogue.applied(), kv, catalogue, commits, parts }
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let mut tx = self.catalogue.begin();
        let reply = tx.apply(self.index, &stamped(self.index, command)).expect("apply");
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        tx.commit().expect("commit");
        reply
    }

    /// Applies a command and flushes, as for an acknowledged proposal.
    async fn propose(&mut self, command: Command) -> u64 {
        let reply = self.apply(command);
        self.catalogue.flush().await.expect("flush");
        if let Reply::Changed { count } = reply { u64::from(count) } else { 0 }
    }

    /// Commits a snapshot with its live set in parts. Returns the size of each part.
    fn commit_snapshot(&mut self, number: u64, live: &RoaringTreemap) -> Vec<usize> {
        let session = session_id(number);
        let parts = live_parts(live);
        let sizes = parts.iter().map(Vec::len).collect();
        let live = encode_manifest(parts.iter().map(|part| part_id(part)));
        for part in parts {
            let began = Instant::now();
            self.apply(Command::CommitLivePart { session, repo: REPO, part });
            self.parts.push(began);
        }
        let snapshot = SnapshotRecord { live, ..snapshot(number, &RoaringTreemap::new()) };
        let reply = self.apply(Command::CommitSnapshot { session, snapshot, replaces: None });
        assert!(matches!(reply, Reply::SnapshotCommitted { .. }), "{reply:?}");
        sizes
    }

    /// The number of chunk ordinals assigned so far.
    fn chunks_given(&self) -> u64 {
        self.catalogue.view().expect("view").next_ordinal(REPO).expect("next ordinal").0
    }
}

async fn build(setup: &Setup, args: &Args) {
    let chunks = args.number("chunks", 1_000_000);
    let packs = args.number("packs", 31_250);
    let snapshots = args.number("snapshots", 200);
    let replaced = args.number("replaced", 20);
    let per_pack = chunks.div_ceil(packs);
    let steps = snapshots - 1;
    let first = (chunks * 1_000 / (1_000 + replaced * steps)).max(1);
    let step = (chunks - first).checked_div(steps).unwrap_or(0);
    let mut replica = setup.open().await;
    let is_formed = replica.index > 0;
    prologue().into_iter().skip(is_formed.into()).for_each(|command| drop(replica.apply(command)));
    let mut live = RoaringTreemap::new();
    let mut rng = Rng(1);
    let mut given = 0;
    let mut packs_made = 0;
    let meter = Meter::start();
    for number in 0..snapshots {
        let session = session_id(number);
        replica.apply(Command::OpenSession { session, repo: REPO, seen: replica.index });
        let from = given;
        given += if number == 0 { first } else { step };
        let mut starts = (from..given).step_by(per_pack as usize);
        loop {
            let batch: Vec<_> = starts.by_ref().take(COMMIT_PACKS_MAX).collect();
            if batch.is_empty() {
                break;
            }
            let filled = batch.iter().map(|start| {
                packs_made += 1;
                pack(packs_made, (*start..(start + per_pack).min(given)).map(|number| setup.chunk(number)))
            });
            let packs = filled.collect();
            let began = Instant::now();
            replica.apply(Command::CommitPacks { session, packs });
            if batch[0] >= setup.sorted {
                replica.commits.push(began);
            }
            if replica.index.is_multiple_of(FLUSH_EVERY) {
                replica.catalogue.flush().await.expect("flush");
            }
        }
        replace(&mut live, step, args.number("file", 8), &mut rng);
        live.insert_range(from..given);
        let sizes = replica.commit_snapshot(number, &live);
        replica.apply(Command::EndSessions { sessions: vec![session] });
        if number == 0 || (number + 1) % snapshots.div_ceil(10) == 0 || number + 1 == snapshots {
            replica.catalogue.flush().await.expect("flush");
            let disk = disk_mib(&setup.dir);
            let bytes = sizes.iter().sum::<usize>();
            println!(
                "{:4} snapshots: disk {disk:8.1} MiB  live set {bytes} bytes in {} parts  {}",
                number + 1,
                sizes.len(),
                meter.read()
            );
        }
    }
    replica.catalogue.flush().await.expect("flush");
    let counts = replica.catalogue.view().expect("view").counts();
    println!("{counts:?}");
    replica.commits.print("commit of up to 64 packs in one proposal");
    replica.parts.print("commit of one part of a live set");
    println!("disk {:.1} MiB", disk_mib(&setup.dir));
}

/// Continues the Raft log of the node that owns the directory from the catalogue, as a rebuild does.
async fn adopt(setup: &Setup) {
    use NodeState::{Down, Suspect, Up};
    let mut replica = setup.open().await;
    let nodes = replica.catalogue.view().expect("view").nodes().expect("nodes");
    let (synthetic, real): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.id.0 <= NODES);
    let [own] = real.as_slice() else { panic!("the directory is not that of a one-node cluster") };
    for node in synthetic.iter().filter(|node| node.state == Up) {
        replica.apply(Command::SetNodeState { node: node.id, from: Up, to: Suspect });
        replica.apply(Command::SetNodeState { node: node.id, from: Suspect, to: Down });
    }
    let noted: Option<LogId> =
        open_note(replica.catalogue.note(NoteKey::Applied).expect("read")).expect("a log id");
    let leader = noted.expect("the node has run").leader_id;
    let mut tx = replica.catalogue.begin();
    tx.note(NoteKey::Applied, seal_note(&Some(LogId::new(leader, replica.index)))).expect("note");
    tx.commit().expect("commit");
    replica.catalogue.flush().await.expect("flush");
    let members = [(own.id, own.addr.clone())].into();
    let era = NewEra::after(era_of(leader.term), SystemClock.now_ms(), &replica.catalogue, own.id, members);
    let disk = Arc::new(RealDisk::new(&setup.dir));
    begin_era_after_rebuild(replica.kv, disk, &replica.catalogue, &era).await.expect("begin an era");
}

/// Removes about `count` ordinals from a live set, in whole files.
fn replace(live: &mut RoaringTreemap, count: u64, file: u64, rng: &mut Rng) {
    let mut gone = 0;
    while gone < count && !live.is_empty() {
        let first = live.select(rng.below(live.len())).unwrap_or(0) / file * file;
        gone += live.remove_range(first..first + file);
    }
}

async fn lookups(setup: &Setup) {
    let replica = setup.open().await;
    let given = replica.chunks_given();
    println!("{:?}", replica.catalogue.view().expect("view").counts());
    for round in ["first after opening", "again"] {
        println!("{round}:");
        let meter = Meter::start();
        let mut rng = Rng(given);
        for (count, batch) in [(20_000, 1), (100, 1_000)] {
            let mut latencies = Latencies::default();
            (0..count).for_each(|_| {
                timed_lookup(setup, &replica.catalogue, given, batch, &mut rng, &mut latencies)
            });
            latencies.print(&format!("lookup of {batch}, a tenth of them unknown"));
        }
        println!("  {}", meter.read());
    }
}

/// Times one deduplication lookup, done as the server does it.
fn timed_lookup(
    setup: &Setup,
    catalogue: &Catalogue,
    given: u64,
    batch: usize,
    rng: &mut Rng,
    latencies: &mut Latencies,
) {
    let known = |rng: &mut Rng| if rng.below(10) == 0 { 0 } else { given };
    let ids: Vec<_> = (0..batch)
        .map(|_| match known(rng) {
            0 => chunk(given + rng.below(given)),
            known => setup.chunk(rng.below(known)),
        })
        .collect();
    let began = Instant::now();
    let offered = catalogue.view().expect("view").offered(REPO, &ids).expect("lookup");
    latencies.push(began);
    assert_eq!(offered.len(), batch);
}

/// Streams a Raft snapshot into a second store while lookups continue.
async fn image(setup: &Setup) {
    let replica = setup.open().await;
    let given = replica.chunks_given();
    let into = setup.dir.with_extension("copy");
    let copy = Replica::open(&into, setup.cache_mib).await;
    let meter = Meter::start();
    let writer = ImageWriter::begin(&replica.catalogue).expect("freeze");
    let reader = ImageReader::begin(&copy.catalogue).expect("stage");
    println!("frozen: {}", meter.read());
    let (send, receive) = sync_channel::<Page>(4);
    let streaming = AtomicBool::new(true);
    let mut ones = Latencies::default();
    let mut thousands = Latencies::default();
    let mut rng = Rng(3);
    let bytes = std::thread::scope(|scope| {
        let sent = scope.spawn(|| stream(writer, send));
        let staged = scope.spawn(|| {
            stage(reader, receive);
            streaming.store(false, Ordering::Relaxed);
        });
        while streaming.load(Ordering::Relaxed) {
            (0..50).for_each(|_| timed_lookup(setup, &replica.catalogue, given, 1, &mut rng, &mut ones));
            timed_lookup(setup, &replica.catalogue, given, 1_000, &mut rng, &mut thousands);
        }
        staged.join().expect("staging went well");
        sent.join().expect("streaming went well")
    });
    copy.catalogue.flush().await.expect("flush");
    let mib = bytes as f64 / (1 << 20) as f64;
    println!("streamed, staged, checked and installed {mib:.0} MiB: {}", meter.read());
    println!("  {:.1} MiB/s", mib / meter.seconds());
    ones.print("lookup of 1 meanwhile");
    thousands.print("lookup of 1000 meanwhile");
    assert_eq!(
        copy.catalogue.view().expect("view").state_hash(),
        replica.catalogue.view().expect("view").state_hash()
    );
    println!("disk {:.1} MiB, of the copy {:.1} MiB", disk_mib(&setup.dir), disk_mib(&into));
    drop(copy);
    std::fs::remove_dir_all(&into).expect("remove the copy");
}

/// A page of rows, or the final row count and state hash.
enum Page {
    Rows(ImagePage),
    End(u64, farshore_node::catalogue::StateHash),
}

fn stream(mut writer: ImageWriter, to: SyncSender<Page>) -> usize {
    let mut bytes = 0;
    while let Some(page) = writer.next_page().expect("read a page") {
        bytes += page.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>();
        to.send(Page::Rows(page)).expect("the other end listens");
    }
    to.send(Page::End(writer.rows(), writer.state_hash())).expect("the other end listens");
    bytes
}

fn stage(mut reader: ImageReader, from: Receiver<Page>) {
    for page in from {
        match page {
            Page::Rows(rows) => reader.add_page(&rows).expect("stage a page"),
            Page::End(rows, hash) => return reader.finish(rows, hash).expect("install"),
        }
    }
}

async fn purge_older_half(replica: &mut Replica) {
    let snapshots = replica.catalogue.view().expect("view").counts().snapshots;
    let meter = Meter::start();
    let old: Vec<_> = (0..snapshots / 2).map(snapshot_id).collect();
    for snapshots in old.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Forget { snapshots: snapshots.to_vec(), bypass: false };
        replica.propose(Command::ChangeRepository { repo: REPO, change }).await;
    }
    println!("forget {}: {}", old.len(), meter.read());

    let meter = Meter::start();
    for snapshots in old.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Purge { snapshots: snapshots.to_vec(), early: true };
        replica.propose(Command::ChangeRepository { repo: REPO, change }).await;
    }
    println!("purge: {}", meter.read());
}

/// Forgets the older half of the snapshots and collects what that frees, as the leader does.
async fn garbage(setup: &Setup) {
    let mut replica = setup.open().await;
    let before = replica.catalogue.view().expect("view").counts();
    println!("{before:?}\ndisk {:.1} MiB", disk_mib(&setup.dir));
    let whole = Meter::start();

    purge_older_half(&mut replica).await;

    let meter = Meter::start();
    let (plan, totals, _) = plan_collection(&replica.catalogue);
    println!("look: {}\n  {totals:?}", meter.read());

    let meter = Meter::start();
    let mut condemned = 0;
    for packs in plan.condemn.chunks(GARBAGE_PACKS_MAX) {
        condemned += replica.propose(Command::CondemnPacks { packs: packs.to_vec() }).await;
    }
    println!("condemn {condemned} packs: {}", meter.read());

    let meter = Meter::start();
    let (plan, totals, looked) = plan_collection(&replica.catalogue);
    println!("look again: {}\n  {totals:?}", meter.read());

    let meter = Meter::start();
    let mut dropped = 0;
    let mut worst = Latencies::default();
    for packs in batches(&plan.drop) {
        let began = Instant::now();
        dropped += replica.propose(Command::DropPacks { packs, looked }).await;
        worst.push(began);
    }
    println!("drop {dropped} packs: {}", meter.read());
    worst.print("one proposal of these");

    let meter = Meter::start();
    let mut swept = 0;
    for node in (1..=NODES).map(NodeId) {
        loop {
            let view = replica.catalogue.view().expect("view");
            let copies = view.condemned(node, None, SWEEP_COPIES_MAX).expect("condemned copies").rows;
            if copies.is_empty() {
                break;
            }
            swept += copies.len();
            replica.propose(Command::Swept { copies }).await;
        }
    }
    println!("swept {swept} copies: {}", meter.read());

    println!("the whole: wall {:.3} s, disk {:.1} MiB", whole.seconds(), disk_mib(&setup.dir));
    let after = replica.catalogue.view().expect("view").counts();
    println!("{after:?}");
    assert_eq!(after.packs + dropped, before.packs);
    assert_eq!((after.condemned_packs, after.condemned), (0, 0));
    let writer = ImageWriter::begin(&replica.catalogue).expect("freeze");
    let claimed = writer.state_hash();
    assert_eq!(writer.rehash().expect("read all rows"), claimed);
}

/// Plans garbage collection for the repository as the leader does. Also returns the log index of
/// the scan.
fn plan_collection(catalogue: &Catalogue) -> (GarbagePlan, Totals, u64) {
    let view = catalogue.view().expect("view");
    let of = view.repo_use(REPO).expect("what is needed");
    let mut whole = GarbagePlan::default();
    let mut totals = Totals::default();
    let mut from = Some(PackNo(0));
    while let Some(first) = from {
        let page = view.pack_uses(&of, first, GARBAGE_PACKS_MAX).expect("packs");
        let part = plan_garbage(&of, &page.rows, SPARSE_PERCENT_DEFAULT, &mut totals);
        whole.condemn.extend(part.condemn);
        whole.drop.extend(part.drop);
        from = page.next;
    }
    (whole, totals, of.looked)
}

fn batches(due: &[PackUse]) -> Vec<Vec<CondemnedPack>> {
    let mut batches = vec![Vec::new()];
    let mut chunks = 0;
    for pack in due {
        chunks += pack.chunks;
        let last: &Vec<_> = &batches[batches.len() - 1];
        if last.len() >= GARBAGE_PACKS_MAX || (chunks > GARBAGE_CHUNKS_MAX as u64 && !last.is_empty()) {
            batches.push(Vec::new());
            chunks = pack.chunks;
        }
        let at = batches.len() - 1;
        batches[at].extend(pack.as_condemned());
    }
    batches
}
