//! The snapshot walk of a check: finds every file and directory that a restore could not read.

use super::Context;
use super::packs::PackFacts;
use super::report::{BrokenSnapshot, Report};
use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::content::Patched;
use crate::format::{ContentChunk, ContentIter, Node};
use crate::list::{Filter, Snapshot, Unreadable, absolute, records, snapshots};
use crate::progress::{Event, Progress};
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Problems listed per snapshot. Further ones are only counted.
pub(super) const PROBLEMS_MAX: usize = 100;

/// Walks every snapshot. Directories of an intact snapshot are not walked again, at the cost of one
/// id in memory per directory. Returns whether a chunk is readable only in another form than its file lists.
/// The snapshot does not keep that form from garbage collection, so it still needs a repair.
pub(super) async fn check(
    context: &Context,
    facts: &PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<bool> {
    let mut needs_repair = false;
    let mut intact = BTreeSet::new();
    let mut reported = BTreeSet::new();
    let mut listing = snapshots(context.api.as_ref(), &context.ring, &Filter::default()).await?;
    for Unreadable { id, why, .. } in std::mem::take(&mut listing.unreadable) {
        report.snapshots += 1;
        progress.event(Event::Problem { path: b"/", why: &why });
        report.broken.push(BrokenSnapshot { id, problems: vec![(b"/".to_vec(), why)], count: 1 });
    }
    for snapshot in listing.with_departures() {
        let counted = u64::from(!snapshot.info.is_departure());
        report.snapshots += counted;
        let mut first = SnapshotWalk::new(context, facts, &intact);
        first.snapshot(&snapshot, report).await?;
        let SnapshotWalk { visited, found, count, uses_other_form, .. } = first;
        needs_repair |= uses_other_form;
        if count == 0 {
            intact.extend(visited);
            continue;
        }
        // A snapshot that was forgotten during the check no longer needs its data.
        let listed = records(context.api.as_ref(), context.ring.keys().repo(), false).await?;
        if !listed.iter().any(|(record, _)| record.id == snapshot.id) {
            report.snapshots -= counted;
            continue;
        }
        if count > found.len() as u64 {
            // The list was truncated, so a second walk reports every problem as it finds it.
            // Directories shared between snapshots are reported once.
            let mut again = SnapshotWalk {
                sink: Some(progress),
                visited: reported,
                ..SnapshotWalk::new(context, facts, &intact)
            };
            again.snapshot(&snapshot, &mut Report::default()).await?;
            reported = again.visited;
        } else {
            for (path, why) in &found {
                progress.event(Event::Problem { path, why });
            }
        }
        report.broken.push(BrokenSnapshot { id: snapshot.id, problems: found, count });
    }
    if needs_repair {
        let text = "some lost data can be read from another stored copy of it; run `farshore repair snapshots \
                    --forget` before you forget a snapshot, which may remove that copy";
        progress.event(Event::Notice { text });
    }
    Ok(needs_repair)
}

/// One way to read a chunk of a file.
struct Form {
    chunk: ContentChunk,
    /// `None` for the whole form.
    layout: Option<Patched>,
}

impl Form {
    fn stored(&self) -> Vec<ContentChunk> {
        let Some(layout) = &self.layout else { return vec![self.chunk] };
        layout.sources.iter().map(|source| ContentChunk { id: source.id, len: source.len }).collect()
    }
}

/// The walk of one snapshot.
struct SnapshotWalk<'a> {
    context: &'a Context,
    facts: &'a PackFacts,
    intact: &'a BTreeSet<ChunkId>,
    visited: BTreeSet<ChunkId>,
    /// Chunks pending lookup, each with the file that needs it.
    pending: Vec<(Form, Arc<RelPath>)>,
    uses_other_form: bool,
    found: Vec<(Vec<u8>, String)>,
    count: u64,
    /// The last path with a problem.
    last: Vec<u8>,
    /// If set, receives every problem immediately.
    sink: Option<&'a dyn Progress>,
}

impl<'a> SnapshotWalk<'a> {
    fn new(context: &'a Context, facts: &'a PackFacts, intact: &'a BTreeSet<ChunkId>) -> SnapshotWalk<'a> {
        SnapshotWalk {
            context,
            facts,
            intact,
            visited: BTreeSet::new(),
            pending: vec![],
            uses_other_form: false,
            found: vec![],
            count: 0,
            last: vec![],
            sink: None,
        }
    }

    async fn snapshot(&mut self, snapshot: &Snapshot, report: &mut Report) -> Result<()> {
        if self.intact.contains(&snapshot.info.root) || !self.visited.insert(snapshot.info.root) {
            return Ok(());
        }
        report.dirs += 1;
        let mut walk = Walk::new(self.context.trees.clone(), snapshot.info.root);
        while let Some(step) = walk.next().await {
            let (path, entry) = match step {
                Step::Entry(path, entry) => (path, entry),
                Step::Leave => continue,
                Step::Broken(path, error) => {
                    self.record_or_abort(error, &path).await?;
                    continue;
                }
            };
            match entry.node {
                Node::Dir { root } if self.intact.contains(&root) || !self.visited.insert(root) => {
                    walk.skip()
                }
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
                Ok(Some(placed)) => {
                    let form = Form { chunk: placed.stored(), layout: chunks.patched().cloned() };
                    self.pending.push((form, path.clone()));
                }
                Ok(None) => break,
                Err(error) => {
                    self.record_or_abort(error, &path).await?;
                    break;
                }
            }
            if self.pending.len() >= LOOKUP_CHUNKS_MAX {
                self.look_up().await?;
            }
        }
        Ok(())
    }

    async fn look_up(&mut self) -> Result<()> {
        let (forms, paths): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending).into_iter().unzip();
        let faults = self.faults(&forms).await?;
        for ((form, path), fault) in forms.into_iter().zip(paths).zip(faults) {
            let Some(why) = fault else { continue };
            if self.last != absolute(&RelPath::root(), &path) && self.has_other_form(form).await? {
                self.uses_other_form = true;
            } else {
                self.problem(&path, why);
            }
        }
        Ok(())
    }

    /// For each form, why it cannot be read.
    async fn faults(&self, forms: &[Form]) -> Result<Vec<Option<String>>> {
        let mut stored = Vec::new();
        for (at, form) in forms.iter().enumerate() {
            stored.extend(form.stored().into_iter().map(|used| (at, used)));
        }
        let mut faults = vec![None; forms.len()];
        for batch in stored.chunks(LOOKUP_CHUNKS_MAX) {
            let ids: Vec<_> = batch.iter().map(|(_, used)| used.id).collect();
            let located = self.context.api.locate(self.context.ring.keys().repo(), &ids).await?;
            for ((at, used), place) in batch.iter().zip(&located.places) {
                faults[*at] = faults[*at].take().or(self.facts.problem(used, *place)?);
            }
        }
        let failure = |form: &Form| self.facts.failed_patches.get(form.layout.as_ref()?).cloned();
        Ok(forms.iter().zip(faults).map(|(form, fault)| fault.or_else(|| failure(form))).collect())
    }

    async fn has_other_form(&self, Form { chunk, layout }: Form) -> Result<bool> {
        let layouts = self.context.reader.other_layouts(chunk.id, layout.as_ref()).await?;
        let patched = layouts.into_iter().filter(|other| other.len == chunk.len).map(Some);
        let whole = layout.is_some().then_some(None);
        let others = Vec::from_iter(patched.chain(whole).map(|layout| Form { chunk, layout }));
        Ok(self.faults(&others).await?.contains(&None))
    }

    /// Records damage as a problem. Other errors, such as an unreachable cluster, abort the check.
    async fn record_or_abort(&mut self, error: Error, path: &RelPath) -> Result<()> {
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
        if let Some(progress) = self.sink {
            progress.event(Event::Problem { path: &path, why: &why });
        }
        self.last.clone_from(&path);
        self.count += 1;
        if self.found.len() < PROBLEMS_MAX {
            self.found.push((path, why));
        }
    }
}
