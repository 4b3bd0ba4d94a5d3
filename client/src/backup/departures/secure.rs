//! Stores the files that have left a snapshot as a departure. That needs no data, only their entries.

use super::Departures;
use super::compare::Files;
use crate::backup::replay::Draft;
use crate::backup::report::Report;
use crate::backup::{Context, Options, Run, record};
use crate::error::Result;
use crate::files::{Listing, Opened, Source, Stat};
use crate::format::scope::{Asked, Scope};
use crate::format::snapshot::DELETED_TAG;
use crate::format::{SnapshotInfo, SnapshotStats};
use crate::progress::Silent;
use farshore_core::catalogue::SnapshotRecord;
use farshore_core::host::random;
use farshore_core::id::SnapshotId;
use farshore_core::retention::departures::series_key;
use farshore_core::retention::lineage::Lineage;
use farshore_core::retention::{Answer, Question, TagHash};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// Space in the scope of a departure for the paths of its question.
const ASKED_BYTES_MAX: usize = 8 << 10;

/// What goes into one departure.
#[derive(Default)]
pub(super) struct Part {
    pub files: Files,
    pub question: Option<Question>,
    pub is_accepted: bool,
}

impl Departures<'_> {
    /// Stores the tree of a part of the snapshot `old`. A file whose data the catalogue lacks counts as unreadable.
    pub(super) async fn draft(&mut self, old: &SnapshotInfo, part: &Part) -> Result<Draft> {
        let Run { ctx, options, topology, coding, session, keys_confirmed, .. } = self.run;
        let options = &Options { compression: options.compression, ..Options::default() };
        let run = Run {
            ctx: &Context { source: Arc::new(NoFiles), ..(*ctx).clone() },
            options,
            targets: &[],
            topology: topology.clone(),
            coding: coding.clone(),
            session: *session,
            report: Arc::new(Report::new(Arc::new(Silent), options)),
            keys_confirmed: *keys_confirmed,
            indexes: None,
        };
        let list = if part.question.is_some() { self.list.as_deref_mut() } else { None };
        run.replay(old.root, &|path, entry| part.files.has(path).then_some(entry), list).await
    }

    pub(super) async fn commit(&mut self, old: &SnapshotInfo, part: Part, draft: Draft) -> Result<()> {
        let ctx = self.run.ctx;
        let id = SnapshotId(random(&*ctx.host.entropy));
        let info = self.describe(&part, &draft);
        let mut scope =
            Scope { origin: self.scope.origin.clone(), kind: self.scope.kind, ..Scope::default() };
        scope.command = self.scope.command;
        if part.question.is_some() {
            scope.evidence.withheld = part.files.outermost(ASKED_BYTES_MAX);
        }
        let mut record = record(ctx, id, &info, None, &scope, self.lineage_of(old, &part))?;
        record.label.bytes = part.files.departed.bytes;
        let live = draft.tracker.take_live().encode();
        // The commit of the new snapshot confirms this one too, since it comes later in the log.
        ctx.catalogue.commit_snapshot(self.run.session, SnapshotRecord { live, ..record }, None).await?;
        let Some(question) = part.question else {
            let largest = part.files.tops.into_iter().max_by_key(|(_, (bytes, _))| *bytes);
            self.departed.largest = self.departed.largest.take().or(largest.map(|(path, _)| (path, id)));
            return Ok(());
        };
        let files = draft.stats.total_files.saturating_add(draft.stats.others);
        let bytes = draft.stats.total_bytes;
        let asked = Asked { id, question, root: draft.root, files, bytes, lacking: Vec::new() };
        self.raised.push(question);
        self.note_unsettled(asked, part.files, part.is_accepted);
        Ok(())
    }

    /// A departure has the host, the paths and the time of its backup, so that filters select them together.
    fn describe(&mut self, part: &Part, draft: &Draft) -> SnapshotInfo {
        let SnapshotStats { total_files, total_bytes, others, .. } = draft.stats;
        let files_new = part.files.departed.files;
        self.count += 1;
        SnapshotInfo {
            root: draft.root,
            tags: self
                .run
                .options
                .tags
                .iter()
                .filter(|tag| TagHash::reserved(tag).is_none())
                .cloned()
                .chain([DELETED_TAG.into()])
                .collect(),
            // With the same times, it would pass for a rewrite of its backup.
            scan_end_ms: self.info.scan_end_ms.saturating_add(self.count),
            stats: SnapshotStats { total_files, total_bytes, others, files_new, ..SnapshotStats::default() },
            unreadable: Vec::new(),
            ..self.info.clone()
        }
    }

    /// A question holds the snapshot before it. One about damage also holds the first that shows it.
    fn lineage_of(&self, old: &SnapshotInfo, part: &Part) -> Lineage {
        let ctx = self.run.ctx;
        let group = ctx.keys.group(&self.info.host, &self.info.paths);
        let mut needs = BTreeSet::new();
        if let Some(question) = part.question {
            needs.extend([old.time_ms, old.scan_start_ms]);
            needs.extend(question.is_damage().then_some(self.info.scan_start_ms));
        }
        Lineage {
            departed_from: Some(series_key(group, self.scope.lineage().job)),
            question: part.question,
            answer: part.is_accepted.then_some((Answer::Accepted, 0)),
            needs: needs.into_iter().collect(),
            keep_deleted_ms: self.run.options.keep_deleted_ms,
            ..Lineage::default()
        }
    }
}

/// The source of a departure. The file that has a path now is not the one that has left.
struct NoFiles;

#[async_trait::async_trait]
impl Source for NoFiles {
    async fn stat(&self, _: &[u8]) -> io::Result<Stat> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn list(&self, _: &[u8]) -> io::Result<Box<dyn Listing>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn open(&self, _: &[u8], _: usize) -> io::Result<Opened> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
