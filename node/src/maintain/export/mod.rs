//! Exports the catalogue to the shard stores of all nodes, erasure coded, for recovery after the
//! loss of every replica. An export is recorded once all its parts are durable. Each part describes
//! itself, so recovery can also find unrecorded exports. `schedule` decides when to export.
//!
//! **Exports.** A large catalogue gets a new base when the increments outgrow the last one, when the
//! chain is weak, or after 400 recorded increments. Age is no reason. Instead, each holder re-reads its
//! shards of the newest chain daily, or monthly from a bucket, and asks for a base if one is lost.
//!
//! The catalogue holds 1,024 export rows, and only a base frees any. After a burst of 64, the leader
//! therefore records one increment per *period*: 30 minutes for each GiB of the catalogue, between 30
//! minutes and 12 hours. Below feature level 9 it is 30 minutes, because older nodes delete unrecorded
//! exports after an hour. In between, the leader writes *interim* increments at the usual pace and does
//! not record them. Recovery finds them by their headers. The next recorded increment repeats their
//! entries, and they are collected as orphans after two periods or more. An increment that a client waits
//! for is always recorded; garbage collection accepts an interim one. A full export may take at least one
//! period before it times out.

pub(crate) mod awaited;
pub mod schedule;

#[cfg(test)]
mod large_test;

use crate::catalogue::part::export_tag;
use crate::catalogue::{ImagePage, ImageWriter, PartBuilder, PartHeader, StateHash, View};
use crate::maintain::budgets::Traffic;
use crate::maintain::claim::Claims;
use crate::maintain::context::NodeContext;
use crate::maintain::metered::Metered;
use crate::maintain::read_back::read_back;
use crate::plan::export::{Export, export_layout_for, newest_chain, without_unwritable};
use crate::raft::types::seal_entry;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, EXPORT_REPO, ExportPart, ExportRecord, StripeRecord};
use farshore_core::erasure::Scheme;
use farshore_core::host::{compute, random};
use farshore_core::id::{ExportId, PackId};
use farshore_core::limits::{EXPORT_FLUSH_MS, EXPORT_MAKE_MS, EXPORT_MAKE_PACK_US, EXPORT_PARTS_MAX};
use farshore_core::placement::{Candidate, candidates};
use farshore_core::scatter::{floor_holds, scatter};
use farshore_core::stripe::{Coding, shards_of};
use farshore_core::topology::NodeRecord;
use farshore_proto::channel;
use farshore_proto::wire::FlushExportsRequest;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The least term of the claims on a full export of a catalogue with this many packs.
fn export_timeout(packs: u64) -> Duration {
    Duration::from_millis(EXPORT_MAKE_MS) + Duration::from_micros(packs * EXPORT_MAKE_PACK_US)
}

/// The time within which the parts of an export are recorded or, if it is an interim increment,
/// replaced. It grows with the chunks too, because small files make a large catalogue of few packs.
pub(crate) fn recorded_within(view: &View) -> Duration {
    export_timeout(view.counts().packs).max(Duration::from_millis(view.record_period_ms()))
}

/// Gives the leader a moment to export what it has not. All nodes of a cluster that is stopped at
/// once wait here, so they are still there to store the export.
pub(crate) fn flush_before_stop(ctx: Arc<NodeContext>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let leader = if ctx.store.standing().permits_writes() { ctx.consensus.living_leader() } else { None };
        let Some(mut leader) = leader.and_then(|node| ctx.peers.channel(node)).map(channel::history) else {
            return;
        };
        let flush = leader.flush_exports(FlushExportsRequest::default());
        let flushed = tokio::time::timeout(Duration::from_millis(EXPORT_FLUSH_MS), flush).await;
        if !matches!(flushed, Ok(Ok(_))) {
            tracing::info!("stopping although the leader has not confirmed a last export");
        }
    })
}

/// The nodes, as the leader's exports count them.
fn targets(ctx: &NodeContext, view: &View) -> Result<Vec<NodeRecord>, WorkFailed> {
    Ok(without_unwritable(view.nodes()?, &ctx.is_unwritable))
}

/// Writes an export and records it in the catalogue. One that `replaces` others is read back first.
pub(crate) async fn write_export(
    ctx: &NodeContext,
    claims: &Claims,
    what: Export,
    replaces: bool,
) -> Result<ExportRecord, WorkFailed> {
    let export = write_unrecorded(ctx, claims, what, replaces).await?;
    ctx.propose_leading(Command::RecordExport { export: export.clone() }).await?;
    if export.base && replaces {
        ctx.store.set_verified_export(export.id)?;
    }
    tracing::info!(base = export.base, to = export.to, bytes = export.bytes, "catalogue exported");
    Ok(export)
}

/// Writes an export. Unless it is recorded, its parts are eventually collected as orphans.
async fn write_unrecorded(
    ctx: &NodeContext,
    claims: &Claims,
    what: Export,
    reads_back: bool,
) -> Result<ExportRecord, WorkFailed> {
    let made = async {
        let export = match what {
            Export::Base => base(ctx, claims).await?,
            Export::Increment { from } => increment(ctx, claims, from).await?,
        };
        if reads_back {
            read_back_export(ctx, &export).await?;
        }
        Ok::<_, WorkFailed>(export)
    };
    let term = if what == Export::Base { recorded_within(&ctx.view()?) } else { export_timeout(0) };
    claims.hold(ctx, term, made).await?
}

/// Reads back those exports of the newest chain that this node has not had read yet. Most increments wait for
/// this until packs are dropped, so that they delay no backup.
pub(crate) async fn read_back_chain(ctx: &NodeContext) -> Result<(), WorkFailed> {
    if ctx.timing.export_every.is_zero() {
        return Ok(());
    }
    let exports = ctx.view()?.exports()?;
    let chain = newest_chain(&exports);
    let verified = ctx.store.verified_export()?;
    let first = chain.iter().position(|export| Some(export.id) == verified).map_or(0, |at| at + 1);
    for export in &chain[first..] {
        read_back_export(ctx, export).await?;
        ctx.store.set_verified_export(export.id)?;
    }
    Ok(())
}

/// Stores may be away for weeks, so the others must merely suffice to read each part.
async fn read_back_export(ctx: &NodeContext, export: &ExportRecord) -> Result<(), WorkFailed> {
    for part in &export.parts {
        let scheme = part.scheme;
        let shard_len = scheme.shard_len(part.len);
        let stripe =
            StripeRecord { id: part.stripe(), scheme, shard_len, generation: 0, shards: part.shards.clone() };
        read_back(ctx, EXPORT_REPO, &stripe, scheme.k()).await?;
    }
    Ok(())
}

async fn base(ctx: &NodeContext, claims: &Claims) -> Result<ExportRecord, WorkFailed> {
    let writer = ImageWriter::begin(ctx.consensus.catalogue())?;
    let mut upload = Upload::begin(ctx, claims, &writer.view()?, None)?;
    let mut pages = VerifiedPages::of(writer);
    while let Some(page) = pages.next()? {
        for row in &page {
            upload.flush_if_full().await?;
            upload.builder.push_row(row);
        }
        tokio::task::yield_now().await;
    }
    upload.end().await
}

/// The pages of a catalogue snapshot. They end in an error unless the rows match the state hash, so
/// an export that recovery would refuse gets no last part and is never recorded.
struct VerifiedPages {
    writer: ImageWriter,
    hash: StateHash,
}

impl VerifiedPages {
    fn of(writer: ImageWriter) -> Self {
        VerifiedPages { writer, hash: StateHash::default() }
    }

    fn next(&mut self) -> Result<Option<ImagePage>, WorkFailed> {
        let page = self.writer.next_page()?;
        match &page {
            Some(page) => self.hash = self.writer.add_up(self.hash, page)?,
            None if self.hash == self.writer.state_hash() => {}
            None => return Err(WorkFailed("the catalogue's rows do not add up to its state hash".into())),
        }
        Ok(page)
    }
}

async fn increment(ctx: &NodeContext, claims: &Claims, from: u64) -> Result<ExportRecord, WorkFailed> {
    let view = ctx.view()?;
    let mut upload = Upload::begin(ctx, claims, &view, Some(from))?;
    let mut next = from + 1;
    while next <= view.applied() {
        let entries = ctx.consensus.entries(next)?.unwrap_or_default();
        if entries.is_empty() {
            return Err(WorkFailed(format!("log entry {next} was purged before it was exported")));
        }
        for entry in entries.iter().filter(|entry| entry.log_id.index <= view.applied()) {
            upload.flush_if_full().await?;
            upload.builder.push(&[&seal_entry(entry)]);
            next = entry.log_id.index + 1;
        }
    }
    upload.end().await
}

/// An export in progress.
struct Upload<'a> {
    ctx: &'a NodeContext,
    claims: &'a Claims,
    scheme: Scheme,
    candidates: Vec<Candidate>,
    /// Number of node failures that each part must survive.
    floor: u8,
    header: PartHeader,
    builder: PartBuilder,
    record: ExportRecord,
}

impl<'a> Upload<'a> {
    /// Starts an export of `view`: a full one, or an increment of the entries after `from`.
    fn begin(
        ctx: &'a NodeContext,
        claims: &'a Claims,
        view: &View,
        from: Option<u64>,
    ) -> Result<Self, WorkFailed> {
        let (candidates, scheme) =
            export_layout_for(&view.distinct_policies()?, candidates(&targets(ctx, view)?));
        let export = ExportId(random(ctx.host.entropy.as_ref()));
        let counts = view.counts();
        let exports = view.exports()?;
        let before = exports.iter().rev().find(|export| Some(export.to) == from);
        let after = before.map(|export| export_tag(export.id)).unwrap_or_default();
        let base = from.is_none();
        let from = from.unwrap_or(0);
        let to = view.applied();
        let time_ms = view.time_ms();
        let header = PartHeader {
            cluster: ctx.cluster,
            export,
            base,
            last: false,
            number: 0,
            from,
            to,
            time_ms,
            state_hash: view.state_hash(),
            snapshots: counts.snapshots,
            packs: counts.packs,
            era: ctx.consensus.era().unwrap_or(0),
            after,
        };
        let made_ms = ctx.host.clock.now_ms();
        let record =
            ExportRecord { id: export, base, from, to, time_ms, made_ms, bytes: 0, parts: Vec::new() };
        let floor = u8::from(candidates.len() > 1);
        Ok(Upload { ctx, claims, scheme, floor, header, builder: PartBuilder::default(), record, candidates })
    }

    /// Sends the current part if it is full.
    async fn flush_if_full(&mut self) -> Result<(), WorkFailed> {
        if self.builder.is_full(self.header.number) { self.send(false).await } else { Ok(()) }
    }

    async fn end(mut self) -> Result<ExportRecord, WorkFailed> {
        self.send(true).await?;
        Ok(self.record)
    }

    async fn send(&mut self, last: bool) -> Result<(), WorkFailed> {
        let header = PartHeader { last, ..self.header };
        self.header.number += 1;
        if self.record.parts.len() >= EXPORT_PARTS_MAX {
            return Err(WorkFailed(format!("the catalogue needs more than {EXPORT_PARTS_MAX} parts")));
        }
        let part = std::mem::take(&mut self.builder).close(&header);
        let len = part.len() as u64;
        let scheme = self.scheme;
        let coding = Coding { cluster: self.ctx.cluster, repo: EXPORT_REPO, session: None, scheme };
        let coded = compute(self.ctx.host.compute.as_ref(), move || {
            let pack = PackId::of(&part);
            shards_of(coding, pack, part).map(|puts| (pack, puts))
        });
        let (pack, puts) = coded.await?;
        // A node that finds an export without this claim takes it for another history.
        self.claims.add(self.ctx, puts[0].header.id.stripe).await?;
        // One shard per node, so that any third of the nodes is enough, in any regions.
        let per_node = 1;
        let shards = Metered::new(self.ctx, self.ctx.view()?.nodes()?);
        let sent = scatter(&shards, &self.ctx.peer_health, per_node, &self.candidates, &puts).await;
        self.ctx.budgets.lock().charge(&Traffic { to: self.ctx.own.id, bytes: 0, links: shards.links() });
        if !floor_holds(&sent.shards, scheme, self.floor) {
            let why = sent.failed.last().map_or_else(String::new, |(_, error)| format!(": {error}"));
            return Err(WorkFailed(format!("too few stores take the export{why}")));
        }
        self.record.bytes += len;
        self.record.parts.push(ExportPart { pack, len, scheme, shards: sent.shards });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::Catalogue;
    use crate::kv::memory::MemoryKv;
    use farshore_core::catalogue::{Actor, Proposal};
    use farshore_core::host::kv::{Kv, KvOp, KvRead};
    use farshore_core::id::{ClusterId, NodeId};
    use farshore_core::topology::{NodeRecord, NodeState};

    #[test]
    fn an_image_that_lacks_a_row_ends_in_an_error() {
        const NODES: u8 = 2;
        let kv = Arc::new(MemoryKv::new());
        let catalogue = Catalogue::open(kv.clone()).unwrap();
        let id = NodeId(1);
        let name = "n".parse().unwrap();
        let region = "a/b".parse().unwrap();
        let node = NodeRecord {
            id,
            name,
            region,
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state: NodeState::Up,
        };
        let mut tx = catalogue.begin();
        for (index, command) in
            (1..).zip([Command::FormCluster { cluster: ClusterId([1; 16]) }, Command::PutNode { node }])
        {
            tx.apply(index, &Proposal { time_ms: 7, actor: Actor::Node(id), command }).unwrap();
        }
        tx.commit().unwrap();
        let read_all = || {
            let mut pages = VerifiedPages::of(ImageWriter::begin(&catalogue).unwrap());
            std::iter::from_fn(|| pages.next().transpose()).collect::<Result<Vec<_>, _>>()
        };
        assert!(read_all().is_ok());
        let (key, _) = kv.scan(NODES, &[], &[0xff; 32], 1).unwrap().remove(0);
        kv.write(vec![KvOp::Delete(NODES, key)]).unwrap();
        assert!(read_all().unwrap_err().to_string().contains("state hash"));
    }
}
