//! Repository check: verifies that every snapshot's tree can be walked and every chunk is in the
//! catalogue. On request it also verifies every shard and decrypts every chunk.
//!
//! `packs` runs first, then `snapshots`. The check is read-only; the cluster does the repairs.

use crate::api::{CatalogueApi, ChunkPlace, Topology};
use crate::crypto::{RepoKeys, checksum};
use crate::error::{Error, Result};
use crate::fetch::unknown;
use crate::files::RelPath;
use crate::format::content::{ContentIter, check_chunk_len};
use crate::format::{ChunkSource, Node, Opener, Placed};
use crate::keyring::KeyRing;
use crate::list::{Filter, Snapshot, Unreadable, absolute, records, snapshots};
use crate::progress::{Event, Progress};
use crate::walk::{Step, Walk};
use bytes::{Bytes, BytesMut};
use farshore_core::catalogue::{ChunkSpan, PackRecord};
use farshore_core::gather::gather_pack;
use farshore_core::health::{Doubt, NodeHealth};
use farshore_core::host::{Host, compute, random};
use farshore_core::id::{ChunkId, NodeId, PackId, PackNo, SnapshotId};
use farshore_core::limits::{CHECK_PACKS_IN_FLIGHT, LOOKUP_CHUNKS_MAX};
use farshore_core::pack::{read_table, tail_len};
use farshore_core::peer::{ShardError, ShardIo};
use farshore_core::shard::ShardRange;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What to check.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Options {
    /// The packs whose shards are read and whose chunks are decrypted.
    pub read: Subset,
}

/// A selection of a repository's packs.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum Subset {
    /// No packs.
    #[default]
    Nothing,
    /// All packs.
    All,
    /// Part `n` of `m`, counted from 1. The `m` parts together cover every pack.
    Part(u64, u64),
    /// A new random sample of about this size on each run; at least one pack.
    Sample(Share),
    /// This much data starting at the given pack, wrapping around at the end. Pass the previous
    /// run's [`Report::next`].
    From(PackNo, Share),
}

/// An amount of pack data.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Share {
    /// Percentage of all pack bytes.
    Percent(f64),
    /// Bytes of packs.
    Bytes(u64),
}

/// The text is not a valid [`Subset`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no part of a repository: give N/PARTS such as 1/10, a share such as 2.5%, or a size such as 50G"
)]
pub struct BadSubset(String);

impl std::str::FromStr for Subset {
    type Err = BadSubset;
    fn from_str(text: &str) -> Result<Self, BadSubset> {
        let bad = || BadSubset(text.into());
        if let Some((part, parts)) = text.split_once('/') {
            let number = |text: &str| text.trim().parse::<u64>().map_err(|_| bad());
            let (part, parts) = (number(part)?, number(parts)?);
            return if (1..=parts).contains(&part) { Ok(Subset::Part(part, parts)) } else { Err(bad()) };
        }
        if let Some(percent) = text.strip_suffix('%') {
            let percent: f64 = percent.trim().parse().map_err(|_| bad())?;
            return if percent > 0.0 && percent <= 100.0 {
                Ok(Subset::Sample(Share::Percent(percent)))
            } else {
                Err(bad())
            };
        }
        let size: farshore_core::units::Bytes = text.parse().map_err(|_| bad())?;
        Ok(Subset::Sample(Share::Bytes(size.0)))
    }
}

/// Selects the packs to read, one at a time in pack order.
struct Chooser {
    subset: Subset,
    /// Bytes of all packs.
    total: u64,
    /// Bytes left to read, for [`Subset::From`].
    left: u64,
    salt: [u8; 16],
    /// The lowest sample key of any pack. That pack is always selected, so a sample is never empty.
    lowest: u64,
}

impl Chooser {
    fn new(subset: Subset, total: u64, salt: [u8; 16], lowest: u64) -> Self {
        let left = match subset {
            Subset::From(_, Share::Bytes(bytes)) => bytes,
            Subset::From(_, Share::Percent(percent)) => (total as f64 * percent / 100.0).ceil() as u64,
            _ => 0,
        };
        Chooser { subset, total, left, salt, lowest }
    }

    fn takes(&mut self, pack: &PackRecord) -> bool {
        match self.subset {
            Subset::Nothing => false,
            Subset::All => true,
            // Pack ids are hashes, so the parts have similar sizes regardless of write order.
            Subset::Part(part, parts) => first_bytes(pack.id.as_bytes()) % parts == part - 1,
            Subset::Sample(share) => {
                let wanted = match share {
                    Share::Percent(percent) => percent / 100.0,
                    Share::Bytes(bytes) => bytes as f64 / self.total.max(1) as f64,
                };
                let drawn = draw(&self.salt, pack);
                drawn == self.lowest || (drawn as f64) < wanted * u64::MAX as f64
            }
            Subset::From(..) => {
                let takes = self.left > 0;
                self.left = self.left.saturating_sub(pack.len);
                takes
            }
        }
    }
}

/// Returns a pack's pseudo-random sample key for this salt.
fn draw(salt: &[u8; 16], pack: &PackRecord) -> u64 {
    first_bytes(&checksum(&[salt, pack.id.as_bytes()]))
}

fn first_bytes(bytes: &[u8]) -> u64 {
    bytes.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// A snapshot that cannot be fully restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokenSnapshot {
    /// Snapshot id.
    pub id: SnapshotId,
    /// The first few affected paths, each with its problem.
    pub problems: Vec<(Vec<u8>, String)>,
    /// Total number of problems.
    pub count: u64,
}

/// What can be wrong with a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trouble {
    /// The node does not have the shard, or the shard is pending repair.
    Missing,
    /// The shard fails its checksum.
    Corrupt,
    /// The node gave no usable answer. The shard may be intact.
    Unreachable,
}

/// A missing, corrupt or unreachable shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadShard {
    /// Its index in the stripe.
    pub index: u8,
    /// Name of the node that should store it; empty if it is pending repair.
    pub node: String,
    /// What is wrong with it.
    pub why: String,
    /// The kind of problem.
    pub trouble: Trouble,
}

/// A pack with bad shards or bad contents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedPack {
    /// Pack number.
    pub no: PackNo,
    /// Pack id.
    pub id: PackId,
    /// Shards that are corrupt, missing or unreachable.
    pub shards: Vec<BadShard>,
    /// Whether the pack could still be decoded and every chunk decrypted.
    pub readable: bool,
    /// What is wrong with its contents.
    pub problems: Vec<String>,
}

/// What a check found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Snapshots walked.
    pub snapshots: u64,
    /// Directories read. Shared directories count once.
    pub dirs: u64,
    /// Files whose chunks were looked up. Files in shared directories count once.
    pub files: u64,
    /// Packs of the repository.
    pub packs: u64,
    /// Bytes in all packs.
    pub pack_bytes: u64,
    /// Packs that were read in full.
    pub packs_read: u64,
    /// For [`Subset::From`]: where the next run should start.
    pub next: Option<PackNo>,
    /// Packs with shards pending repair.
    pub under_target: u64,
    /// Packs with too few placed shards to be read.
    pub unreadable: u64,
    /// Shards read or verified.
    pub shards: u64,
    /// Chunks decrypted.
    pub chunks: u64,
    /// Bytes of packs read.
    pub bytes: u64,
    /// Snapshots that cannot be fully restored.
    pub broken: Vec<BrokenSnapshot>,
    /// Packs with damage.
    pub damaged: Vec<DamagedPack>,
}

impl Report {
    /// Returns an error with a one-line summary if the check found damage.
    pub fn verdict(&self) -> Result<()> {
        let lost = self.damaged.iter().filter(|pack| !pack.readable).count() as u64;
        let lost = lost.max(self.unreadable);
        if !self.broken.is_empty() || lost > 0 {
            let broken = self.broken.len();
            let what = format!("{broken} snapshots and {lost} packs cannot be read in full");
            return Err(Error::CheckFailed(what));
        }
        match self.damaged.len() {
            0 => Ok(()),
            damaged => Err(Error::CheckFailed(format!(
                "{damaged} packs have bad, missing or unreachable shards, all still readable; the cluster repairs them, check again later"
            ))),
        }
    }
}

/// The inputs of a check.
pub struct Context {
    /// Compute pool and randomness.
    pub host: Host,
    /// The catalogue.
    pub api: Arc<dyn CatalogueApi>,
    /// Shard access.
    pub shards: Arc<dyn ShardIo>,
    /// Keys of the repository.
    pub ring: Arc<KeyRing>,
    /// Source of tree chunks.
    pub trees: Arc<dyn ChunkSource>,
}

/// Results of the pack pass that the snapshot walk needs.
#[derive(Default)]
struct PackFacts {
    /// Packs that cannot be read.
    lost: BTreeMap<PackNo, PackId>,
    /// For each pack that was read: the offset and plaintext length of its chunks, sorted by
    /// offset.
    lengths: BTreeMap<PackNo, Vec<(u32, u32)>>,
}

impl PackFacts {
    /// Returns why a restore could not use this chunk, if a reason is known.
    fn problem(&self, used: &Placed, place: Option<ChunkPlace>) -> Option<String> {
        let Some(place) = place else { return Some(unknown(&used.id).to_string()) };
        if let Some(pack) = self.lost.get(&place.pack) {
            return Some(format!("it lies in pack {}, which cannot be read", pack.short()));
        }
        let lengths = self.lengths.get(&place.pack)?;
        let (_, len) = lengths[lengths.binary_search_by_key(&place.offset, |(offset, _)| *offset).ok()?];
        check_chunk_len(used.len, len as usize).err().map(|error| error.to_string())
    }
}

/// Problems listed per snapshot. Further ones are only counted.
const PROBLEMS_MAX: usize = 100;
/// Maximum re-reads of a pack that seems damaged while its record keeps changing.
const READ_AGAIN_MAX: usize = 3;

/// Checks a repository. Damage goes in the report; an error means that the check could not finish.
pub async fn run(context: &Context, options: Options, progress: &dyn Progress) -> Result<Report> {
    let mut report = Report::default();
    // Packs come first, so that the walk can name every file that has a chunk in a lost pack.
    let facts = packs(context, options, &mut report, progress).await?;
    structure(context, &facts, &mut report, progress).await?;
    Ok(report)
}

/// Walks every snapshot. Directories of an intact snapshot are not walked again, at the cost of one
/// id in memory per directory.
async fn structure(
    context: &Context,
    facts: &PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<()> {
    let (mut sound, mut told) = (BTreeSet::new(), BTreeSet::new());
    let listing = snapshots(context.api.as_ref(), &context.ring, &Filter::default()).await?;
    for Unreadable { id, why, .. } in listing.unreadable {
        report.snapshots += 1;
        progress.event(Event::Problem { path: b"/", why: &why });
        report.broken.push(BrokenSnapshot { id, problems: vec![(b"/".to_vec(), why)], count: 1 });
    }
    for snapshot in listing.snapshots {
        report.snapshots += 1;
        let mut look = Look::new(context, facts, &sound);
        look.snapshot(&snapshot, report).await?;
        let Look { visited, found, count, .. } = look;
        if count == 0 {
            sound.extend(visited);
            continue;
        }
        // A snapshot that was forgotten during the check no longer needs its data.
        let listed = records(context.api.as_ref(), context.ring.keys().repo(), false).await?;
        if !listed.iter().any(|(record, _)| record.id == snapshot.id) {
            report.snapshots -= 1;
            continue;
        }
        if count > found.len() as u64 {
            // The list was truncated, so a second walk reports every problem as it finds it.
            // Directories shared between snapshots are reported once.
            let mut again = Look { tell: Some(progress), visited: told, ..Look::new(context, facts, &sound) };
            again.snapshot(&snapshot, &mut Report::default()).await?;
            told = again.visited;
        } else {
            for (path, why) in &found {
                progress.event(Event::Problem { path, why });
            }
        }
        report.broken.push(BrokenSnapshot { id: snapshot.id, problems: found, count });
    }
    Ok(())
}

/// The walk of one snapshot.
struct Look<'a> {
    context: &'a Context,
    facts: &'a PackFacts,
    sound: &'a BTreeSet<ChunkId>,
    visited: BTreeSet<ChunkId>,
    /// Chunks pending lookup, each with the file that needs it.
    asked: Vec<(Placed, Arc<RelPath>)>,
    found: Vec<(Vec<u8>, String)>,
    count: u64,
    /// The last path with a problem.
    last: Vec<u8>,
    /// If set, receives every problem immediately.
    tell: Option<&'a dyn Progress>,
}

impl<'a> Look<'a> {
    fn new(context: &'a Context, facts: &'a PackFacts, sound: &'a BTreeSet<ChunkId>) -> Look<'a> {
        Look {
            context,
            facts,
            sound,
            visited: BTreeSet::new(),
            asked: vec![],
            found: vec![],
            count: 0,
            last: vec![],
            tell: None,
        }
    }

    async fn snapshot(&mut self, snapshot: &Snapshot, report: &mut Report) -> Result<()> {
        if self.sound.contains(&snapshot.info.root) || !self.visited.insert(snapshot.info.root) {
            return Ok(());
        }
        report.dirs += 1;
        let mut walk = Walk::new(self.context.trees.clone(), snapshot.info.root);
        while let Some(step) = walk.next().await {
            let (path, entry) = match step {
                Step::Entry(path, entry) => (path, entry),
                Step::Leave(_) => continue,
                Step::Broken(path, error) => {
                    self.passing(error, &path).await?;
                    continue;
                }
            };
            match entry.node {
                Node::Dir { root } if self.sound.contains(&root) || !self.visited.insert(root) => walk.skip(),
                Node::Dir { .. } => report.dirs += 1,
                Node::File { size, content } => {
                    report.files += 1;
                    let chunks = ContentIter::new(self.context.trees.clone(), &content);
                    self.file(Arc::new(path), size, chunks).await?;
                }
                _ => {}
            }
        }
        self.look_up().await
    }

    async fn file(&mut self, path: Arc<RelPath>, size: u64, mut chunks: ContentIter) -> Result<()> {
        loop {
            match chunks.next_within(size).await {
                Ok(Some(placed)) => self.asked.push((placed, path.clone())),
                Ok(None) => break,
                Err(error) => {
                    self.passing(error, &path).await?;
                    break;
                }
            }
            if self.asked.len() >= LOOKUP_CHUNKS_MAX {
                self.look_up().await?;
            }
        }
        Ok(())
    }

    async fn look_up(&mut self) -> Result<()> {
        let asked = std::mem::take(&mut self.asked);
        for batch in asked.chunks(LOOKUP_CHUNKS_MAX) {
            let ids: Vec<_> = batch.iter().map(|(used, _)| used.id).collect();
            let located = self.context.api.locate(self.context.ring.keys().repo(), &ids).await?;
            for ((used, path), place) in batch.iter().zip(&located.places) {
                if let Some(why) = self.facts.problem(used, *place) {
                    self.problem(path, why);
                }
            }
        }
        Ok(())
    }

    /// Records damage as a problem. Other errors, such as an unreachable cluster, abort the check.
    async fn passing(&mut self, error: Error, path: &RelPath) -> Result<()> {
        match error {
            Error::Corrupt { .. } | Error::Unreadable { .. } | Error::Protocol(_) => {
                // Flush pending lookups first, to keep problems in walk order.
                self.look_up().await?;
                self.problem(path, error.to_string());
                Ok(())
            }
            other => Err(other),
        }
    }

    /// Records a problem, once per file. A file's problems are consecutive, so comparing with the
    /// last path is enough.
    fn problem(&mut self, path: &RelPath, why: String) {
        let path = absolute(&RelPath::root(), path);
        if self.last == path {
            return;
        }
        if let Some(progress) = self.tell {
            progress.event(Event::Problem { path: &path, why: &why });
        }
        self.last.clone_from(&path);
        self.count += 1;
        if self.found.len() < PROBLEMS_MAX {
            self.found.push((path, why));
        }
    }
}

/// Counts all packs page by page, then reads the selected ones.
async fn packs(
    context: &Context,
    options: Options,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<PackFacts> {
    let salt = random::<16>(context.host.entropy.as_ref());
    let (mut facts, mut lowest) = (PackFacts::default(), u64::MAX);
    let mut from = Some(PackNo(0));
    while let Some(next) = from {
        let page = context.api.list_packs(context.ring.keys().repo(), next).await?;
        from = page.next;
        for pack in &page.packs {
            let held = pack.stripe.shards.iter().filter(|s| s.node.is_some()).count();
            report.packs += 1;
            report.pack_bytes += pack.len;
            lowest = lowest.min(draw(&salt, pack));
            report.under_target += u64::from(held < pack.stripe.scheme.n());
            if held < pack.stripe.scheme.k() {
                report.unreadable += 1;
                facts.lost.insert(pack.no, pack.id);
            }
        }
    }
    let mut chooser = Chooser::new(options.read, report.pack_bytes, salt, lowest);
    match options.read {
        Subset::Nothing => {}
        // Read to the end, then wrap around, until the share is used up or every pack was read.
        Subset::From(start, _) => {
            let (end, next) =
                read(context, &mut chooser, (start, None), &mut facts, report, progress).await?;
            report.next = next;
            if end && chooser.left > 0 && start > PackNo(0) {
                let range = (PackNo(0), Some(start));
                report.next = read(context, &mut chooser, range, &mut facts, report, progress).await?.1;
            }
            report.next = Some(report.next.unwrap_or(PackNo(0)));
        }
        _ => drop(read(context, &mut chooser, (PackNo(0), None), &mut facts, report, progress).await?),
    }
    facts.lost.extend(report.damaged.iter().filter(|pack| !pack.readable).map(|pack| (pack.no, pack.id)));
    Ok(facts)
}

/// Reads the selected packs in a range. Returns whether the end was reached and, if not, the first
/// pack that was not visited.
async fn read(
    context: &Context,
    chooser: &mut Chooser,
    (start, end): (PackNo, Option<PackNo>),
    facts: &mut PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<(bool, Option<PackNo>)> {
    // A fresh tracker: node failures from before the check must not count as findings.
    let health = NodeHealth::new();
    let mut from = Some(start);
    while let Some(next) = from {
        let page = context.api.list_packs(context.ring.keys().repo(), next).await?;
        from = page.next;
        // Fetched after the packs, so that it has the address of every node they refer to.
        let topology = context.api.topology().await?;
        let mut chosen = Vec::new();
        for pack in page.packs {
            if end.is_some_and(|end| pack.no >= end) {
                read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
                return Ok((true, None));
            }
            let stop = matches!(chooser.subset, Subset::From(..)) && chooser.left == 0;
            if stop {
                let no = pack.no;
                read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
                return Ok((false, Some(no)));
            }
            if chooser.takes(&pack) {
                chosen.push(pack);
            }
        }
        read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
    }
    Ok((true, None))
}

async fn read_packs(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    chosen: Vec<PackRecord>,
    facts: &mut PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<()> {
    report.packs_read += chosen.len() as u64;
    // By value: a closure over a reference would make the whole future `!Send`.
    let mut reads = futures_util::stream::iter(chosen)
        .map(|pack| settled(context, health, topology, pack))
        .buffered(CHECK_PACKS_IN_FLIGHT);
    while let Some(seen) = reads.next().await {
        let Seen { no, shards, chunks, bytes, lengths, damage } = seen?;
        facts.lengths.insert(no, lengths);
        report.shards += shards;
        report.chunks += chunks;
        report.bytes += bytes;
        progress.event(Event::Bytes { bytes });
        report.damaged.extend(damage);
    }
    Ok(())
}

/// Checks one pack. Shards can move during the read, so damage only counts if the pack's record is
/// still current.
async fn settled(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    mut pack: PackRecord,
) -> Result<Seen> {
    let mut seen = deep(context, health, topology, &pack).await?;
    for _ in 0..READ_AGAIN_MAX {
        // Corruption was really observed, even if the shard has been repaired since.
        let rotten =
            |damage: &DamagedPack| damage.shards.iter().any(|shard| shard.trouble == Trouble::Corrupt);
        if seen.damage.as_ref().is_none_or(rotten) {
            break;
        }
        let page = context.api.list_packs(context.ring.keys().repo(), pack.no).await?;
        match page.packs.into_iter().next().filter(|now| now.no == pack.no) {
            Some(now) if now == pack => break,
            Some(now) => pack = now,
            // The pack was garbage-collected after it was listed.
            None => return Ok(Seen { damage: None, ..seen }),
        }
        let topology = context.api.topology().await?;
        seen = deep(context, health, &topology, &pack).await?;
    }
    Ok(seen)
}

/// The result of checking one pack.
struct Seen {
    no: PackNo,
    lengths: Vec<(u32, u32)>,
    shards: u64,
    chunks: u64,
    bytes: u64,
    damage: Option<DamagedPack>,
}

/// Reads a pack's data shards, has the nodes verify its parity shards, and decrypts every chunk.
async fn deep(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    pack: &PackRecord,
) -> Result<Seen> {
    let (mut data, mut bad) = (Vec::new(), Vec::new());
    let io = context.shards.as_ref();
    let reads = (0..pack.stripe.shards.len() as u8).map(|index| shard(io, health, pack, index));
    for (index, read) in futures_util::future::join_all(reads).await.into_iter().enumerate() {
        match read {
            Ok(payload) => data.extend(payload),
            Err((node, error)) => bad.push(describe(topology, index as u8, node, &error)),
        }
    }
    let whole = if data.len() == pack.stripe.scheme.k() {
        Ok(join(&data, pack.len))
    } else {
        again(context, health, pack).await
    };
    drop(data);
    let (mut chunks, mut problems, mut lengths) = (0, Vec::new(), Vec::new());
    match whole {
        Ok(bytes) => {
            let mut opened = take_apart(context, pack, bytes.clone()).await;
            if let Some(error) = opened.later.take()
                && context.ring.learn_for(&error).await
            {
                opened = take_apart(context, pack, bytes).await;
            }
            chunks = opened.spans.len() as u64;
            (problems, lengths) = (opened.problems, opened.lengths);
            compare(context, pack, &opened.spans, &mut problems).await?;
        }
        Err(why) => problems.push(why),
    }
    let damage = (!bad.is_empty() || !problems.is_empty()).then_some(DamagedPack {
        no: pack.no,
        id: pack.id,
        readable: problems.is_empty(),
        shards: bad,
        problems,
    });
    Ok(Seen {
        no: pack.no,
        lengths,
        shards: pack.stripe.shards.len() as u64,
        chunks,
        bytes: pack.len,
        damage,
    })
}

/// Reads a data shard and returns its payload, or verifies a parity shard and returns `None`.
async fn shard(
    io: &dyn ShardIo,
    health: &NodeHealth,
    pack: &PackRecord,
    index: u8,
) -> Result<Option<Bytes>, (Option<NodeId>, Option<ShardError>)> {
    let record = pack.stripe.shards.get(usize::from(index));
    let (Some(node), Some(reference)) = (record.and_then(|r| r.node), pack.stripe.shard(pack.repo, index))
    else {
        return Err((None, None));
    };
    let failed = |error: ShardError| {
        health.note(node, &error);
        (Some(node), Some(error))
    };
    // Skip nodes known to be unreachable, to avoid one timeout per pack. Slow nodes are still
    // checked.
    if health.doubt(node) == Doubt::Unreachable {
        return Err((
            Some(node),
            Some(ShardError::Unreachable(
                node,
                "it did not answer a moment ago and was not asked again".into(),
            )),
        ));
    }
    if usize::from(index) >= pack.stripe.scheme.k() {
        return io.verify(node, reference).await.map(|()| None).map_err(failed);
    }
    let all = [ShardRange { offset: 0, len: pack.stripe.shard_len }];
    let mut parts = io.get(node, reference, &all).await.map_err(failed)?;
    Ok(parts.pop())
}

fn describe(topology: &Topology, index: u8, node: Option<NodeId>, error: &Option<ShardError>) -> BadShard {
    BadShard {
        index,
        node: node.map(|node| topology.name_of(node)).unwrap_or_default(),
        why: error.as_ref().map_or_else(|| "repair still owes it".into(), ToString::to_string),
        trouble: match error {
            None | Some(ShardError::Missing(..)) => Trouble::Missing,
            Some(ShardError::Corrupt(..)) => Trouble::Corrupt,
            Some(_) => Trouble::Unreachable,
        },
    }
}

/// Reconstructs a pack from parity when a data shard is bad.
async fn again(context: &Context, health: &NodeHealth, pack: &PackRecord) -> Result<Bytes, String> {
    let io = context.shards.as_ref();
    gather_pack(io, &pack.stripe, pack.repo, pack.len, None, &|_| 0, health)
        .await
        .map(|gathered| gathered.bytes)
        .map_err(|e| e.to_string())
}

fn join(data: &[Bytes], pack_len: u64) -> Bytes {
    let mut whole = BytesMut::with_capacity(data.iter().map(Bytes::len).sum());
    data.iter().for_each(|shard| whole.extend_from_slice(shard));
    whole.truncate(pack_len as usize);
    whole.freeze()
}

/// The result of parsing and decrypting a pack.
struct Opened {
    spans: Vec<ChunkSpan>,
    /// Offset and plaintext length of each chunk that decrypts.
    lengths: Vec<(u32, u32)>,
    problems: Vec<String>,
    /// Set if a chunk needs keys of a newer epoch.
    later: Option<Error>,
}

async fn take_apart(context: &Context, pack: &PackRecord, bytes: Bytes) -> Opened {
    let (keys, record) = (context.ring.keys().clone(), pack.clone());
    compute(context.host.compute.as_ref(), move || open_pack(&keys, &record, &bytes)).await
}

/// Verifies the pack's id and chunk table and decrypts every chunk.
fn open_pack(keys: &RepoKeys, pack: &PackRecord, bytes: &Bytes) -> Opened {
    let mut problems = Vec::new();
    if PackId::of(bytes) != pack.id {
        problems.push("its bytes do not have its id, though its shards match the catalogue".into());
    }
    let tail = bytes.len().saturating_sub(tail_len(pack.chunks) as usize);
    let table = match read_table(&bytes[tail..], pack.len) {
        Ok(table) => table,
        Err(error) => {
            problems.push(error.to_string());
            return Opened { spans: Vec::new(), lengths: Vec::new(), problems, later: None };
        }
    };
    if table.kind != pack.kind || table.chunks.len() != pack.chunks as usize {
        problems.push("its chunk table is not the one in the catalogue".into());
    }
    let (mut opener, mut later, mut lengths) = (Opener::new(), None, Vec::with_capacity(table.chunks.len()));
    for span in &table.chunks {
        let end = span.offset as usize + span.len as usize;
        let opened = match bytes.get(span.offset as usize..end) {
            Some(sealed) => opener.measure(keys, table.kind, &span.id, sealed),
            None => Err(Error::corrupt("pack", "a chunk ends after it")),
        };
        let Err(error) = opened.map(|len| lengths.push((span.offset, len as u32))) else { continue };
        problems.push(error.to_string());
        if matches!(error, Error::LaterKeys { .. }) {
            later = Some(error);
        }
    }
    Opened { spans: table.chunks, lengths, problems, later }
}

/// Checks that each chunk that the catalogue places in this pack is where the pack's table says.
async fn compare(
    context: &Context,
    pack: &PackRecord,
    spans: &[ChunkSpan],
    problems: &mut Vec<String>,
) -> Result<()> {
    for batch in spans.chunks(LOOKUP_CHUNKS_MAX) {
        let ids: Vec<_> = batch.iter().map(|span| span.id).collect();
        let located = context.api.locate(pack.repo, &ids).await?;
        for (span, place) in batch.iter().zip(&located.places) {
            match place {
                // Dead chunks leave the catalogue before their pack is compacted.
                None => {}
                Some(place) if place.pack != pack.no => {}
                Some(place) if (place.offset, place.len) == (span.offset, span.len) => {}
                Some(_) => {
                    problems.push(format!("chunk {} lies elsewhere than the catalogue says", span.id.short()))
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
