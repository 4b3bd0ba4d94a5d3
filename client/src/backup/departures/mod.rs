//! Secures the files that have left since the last backup of a series, whatever the cause.
//!
//! A backup compares its tree with each snapshot of its series that none has compared yet, and saves what left as
//! [departures](farshore_core::retention::departures). Only then does its own commit mark those snapshots as
//! compared, which lets retention remove them. So a failure at any step costs space, and never files.
//!
//! Causes decide only whether a departure gets a question, and so stays beyond its time.

mod compare;
mod predecessors;
mod question;
mod secure;

pub(super) use predecessors::Predecessors;
pub use question::OpenQuestion;

use super::tree_cache::TreeCacheWriter;
use super::{JobRun, Run};
use crate::error::Result;
use crate::format::scope::{Asked, Scope, SourceKind};
use crate::format::{ChunkSource, SnapshotInfo};
use crate::progress::Event;
use crate::walk::Amount;
use compare::{Comparison, Fate, Found};
use farshore_core::id::SnapshotId;
use farshore_core::retention::Question;
use farshore_core::retention::lineage::{Lineage, has_collapsed};
use predecessors::Predecessor;
use secure::Part;
use std::sync::Arc;

/// What has left since the last backup of a job, or since the last manual one of the same paths.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Departed {
    /// The files that have left, without those that were only renamed.
    pub amount: Amount,
    /// The largest file or directory that has left without a question, and the departure that has it.
    pub largest: Option<(Vec<u8>, SnapshotId)>,
    /// The questions of the series that have no answer, old and new. They make the backup incomplete.
    pub questions: Vec<OpenQuestion>,
    /// Whether a put-only key has lacked the list of its job's last snapshot, which therefore stays.
    pub is_unaudited: bool,
}

/// The departures of one backup.
pub(super) struct Departures<'a> {
    run: &'a Run<'a>,
    comparison: Comparison<'a>,
    /// The new snapshot.
    info: &'a SnapshotInfo,
    scope: &'a Scope,
    list: Option<&'a mut TreeCacheWriter>,
    /// How many were committed.
    count: u64,
    pub departed: Departed,
    /// The questions that the next backup must check.
    unsettled: Vec<Asked>,
    /// The questions that this backup has raised.
    pub raised: Vec<Question>,
    /// The keys of the snapshots that it has compared.
    follows: Vec<u64>,
}

impl<'a> Departures<'a> {
    /// `trees` reads the new tree.
    pub fn new(
        run: &'a Run<'a>,
        (info, scope): (&'a SnapshotInfo, &'a Scope),
        job_run: &JobRun,
        trees: Arc<dyn ChunkSource>,
        list: Option<&'a mut TreeCacheWriter>,
    ) -> Self {
        Departures {
            run,
            comparison: Comparison::new(run, info, scope, job_run, trees),
            info,
            scope,
            list,
            count: 0,
            departed: Departed::default(),
            unsettled: Vec::new(),
            raised: Vec::new(),
            follows: Vec::new(),
        }
    }

    /// Compares the predecessors, and secures what has left them. The new tree may look encrypted beside the
    /// snapshot `clean`, which need not be of this series.
    pub async fn secure(&mut self, earlier: &Predecessors, clean: Option<&SnapshotInfo>) -> Result<()> {
        self.departed.is_unaudited = earlier.is_unaudited;
        self.follows.extend(earlier.followed.iter().map(|id| Lineage::key_of(&id.0)));
        for (at, old) in earlier.uncompared.iter().enumerate() {
            let mut is_secured = self.secure_one(old, at == 0, clean.is_some()).await?;
            for filler in old.fillers.iter().flatten() {
                is_secured &= self.secure_one(filler, false, false).await?;
            }
            self.follows.extend((is_secured && old.fillers.is_some()).then(|| Lineage::key_of(&old.id.0)));
        }
        if let Some(clean) = clean
            && !self.raised.contains(&Question::Encrypted)
        {
            let part = Part { question: Some(Question::Encrypted), ..Part::default() };
            let draft = self.draft(clean, &part).await?;
            self.commit(clean, part, draft).await?;
        }
        Ok(())
    }

    /// Returns whether all that has left `old` is secured. Only the newest snapshot can show a collapse. If others
    /// have come since `old`, a file that seems overwritten may have left and got a namesake.
    async fn secure_one(&mut self, old: &Predecessor, is_newest: bool, is_encrypted: bool) -> Result<bool> {
        let is_late = !is_newest || self.departed.is_unaudited;
        let found = match self.comparison.with_snapshot(old, is_late || is_encrypted).await {
            Err(error) if error.is_of_data() => None,
            found => Some(found?),
        };
        let damage = if is_newest { self.damage(old, found.as_ref(), is_encrypted) } else { None };
        let mut is_secured = found.is_some();
        let mut drafts = Vec::new();
        for part in parts(found.unwrap_or_default(), damage, is_late) {
            let draft = self.draft(&old.info, &part).await?;
            is_secured &= draft.stats.unreadable == 0;
            drafts.push((part, draft));
        }
        for (part, draft) in drafts {
            if is_newest {
                self.departed.amount += part.files.departed;
            }
            // A later backup tries again, and must not repeat a question each time.
            if is_secured || is_newest && part.question.is_some() {
                self.commit(&old.info, part, draft).await?;
            }
        }
        if !is_secured {
            let text = &format!(
                "snapshot {} cannot be read in full, so it stays until a later backup has checked it for deleted files",
                old.id.short()
            );
            self.run.report.event(Event::Notice { text });
        }
        Ok(is_secured)
    }

    /// The question that the new snapshot raises as a whole. What has another one, or was excluded, is no loss here.
    fn damage(&self, old: &Predecessor, found: Option<&Found>, is_encrypted: bool) -> Option<Question> {
        let explained = match found {
            Some(found) => [Fate::Excluded, Fate::Unsaved, Fate::Accepted, Fate::Missing]
                .map(|fate| found.amount(fate).bytes)
                .into_iter()
                .fold(0, u64::saturating_add),
            None if self.info.unreadable.is_empty() && old.info.paths == self.info.paths => 0,
            None => u64::MAX,
        };
        let before = old.info.stats.total_bytes.saturating_sub(explained);
        if is_encrypted {
            Some(Question::Encrypted)
        } else {
            let may_be_empty = self.scope.origin.may_be_empty;
            (!may_be_empty && has_collapsed(before, self.info.stats.total_bytes))
                .then_some(Question::Collapsed)
        }
    }

    /// What has left, and the questions that the next backup must check.
    pub fn finish(self) -> (Departed, Vec<Asked>) {
        (self.departed, self.unsettled)
    }

    /// What the label of the new snapshot says of all this.
    pub fn lineage(&self) -> Lineage {
        // A dump has the same files as all others of its paths.
        let is_compared = self.scope.kind == SourceKind::Dump && self.scope.origin.job.is_none();
        Lineage {
            chain: (!is_compared).then(|| Lineage::truncate(self.info.scan_start_ms)),
            is_compared,
            follows: self.follows.clone(),
            keep_deleted_ms: self.run.options.keep_deleted_ms,
            ..Lineage::default()
        }
    }
}

/// Divides what was found among departures, so that each has one question or none.
fn parts(mut found: Found, damage: Option<Question>, keeps_overwritten: bool) -> Vec<Part> {
    let mut take = |fates: &[Fate], question| Part { files: found.take(fates), question, is_accepted: false };
    let damaged = damage.map(|question| take(&[Fate::Left, Fate::Overwritten], Some(question)));
    let plain = [Fate::Left, Fate::Excluded, Fate::Renamed, Fate::Overwritten];
    let parts = [
        take(&plain[..plain.len() - usize::from(!keeps_overwritten)], None),
        take(&[Fate::Unsaved], Some(Question::Unsaved)),
        take(&[Fate::Missing], Some(Question::Missing)),
        Part { is_accepted: true, ..take(&[Fate::Accepted], Some(Question::Unsaved)) },
    ];
    parts.into_iter().filter(|part| part.files.amount.files > 0).chain(damaged).collect()
}
