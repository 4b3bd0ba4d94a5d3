//! Rewrites a snapshot without some of its paths, or with another host or time. The result is a new
//! snapshot with the same date. [`crate::erase`] then removes the bytes from the stores.

use crate::backup::replay::{Draft, Replay};
use crate::backup::report::LEFT_OUT_BYTES_MAX;
use crate::backup::rules::{Exclude, Rules};
use crate::backup::{self, Gaps};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::format::scope::Scope;
use crate::format::{Entry, Node, SnapshotInfo, SnapshotStats};
use crate::list::{Filter, Snapshot};
use crate::paths::{BoundedPaths, is_within};
use crate::pattern::names;
use crate::progress::{Event, Progress};
use crate::retention::locked_until_ms;
use crate::snapshot_source::SnapshotSource;
use crate::walk::{Subtree, top_entry};
use farshore_core::catalogue::Revision;
use farshore_core::host::random;
use farshore_core::id::{PackNo, SnapshotId};
use farshore_core::retention::lineage::Lineage;
use farshore_core::units::rfc3339;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The tag of a rewritten snapshot whose original is kept, as in restic.
pub(crate) const TAG: &str = "rewrite";
/// The same for a repaired snapshot.
const REPAIRED_TAG: &str = "repaired";

/// What to change. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Leaves out the matching paths and everything below them.
    pub exclude: Vec<Exclude>,
    /// Leaves out files larger than this many bytes.
    pub larger_than: Option<u64>,
    /// The new host name.
    pub host: Option<String>,
    /// The new time and date, in Unix milliseconds.
    pub time_ms: Option<u64>,
    /// Moves the original to the trash in the same step.
    pub forget: bool,
    /// Only reports what would happen.
    pub dry_run: bool,
}

/// What became of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rewritten {
    /// Whether there was anything to change.
    pub is_changed: bool,
    /// Whether a repair found nothing to save.
    pub is_lost: bool,
    /// The new snapshot, or an equal one from an earlier run. `None` in a dry run.
    pub snapshot: Option<SnapshotId>,
    /// Files that the original has and the new snapshot lacks.
    pub files_removed: u64,
    /// Their size in bytes.
    pub bytes_removed: u64,
    /// Bytes of files that had to be read, because they were in a lost pack.
    pub bytes_read: u64,
}

impl Repository {
    /// Rewrites a snapshot, and reports each path that is left out as [`Event::Removed`]. It needs an
    /// administrator. Fails if the snapshot is damaged, if nothing would remain of it, or if it is locked
    /// and `options.forget` is set. Cancel-safe.
    pub async fn rewrite(
        &self,
        snapshot: &Snapshot,
        options: &Options,
        progress: Arc<dyn Progress>,
    ) -> Result<Rewritten> {
        Rewrite { repository: self, original: snapshot, options, lost: None }.run(progress).await
    }

    /// Fails unless this client may date and rewrite snapshots.
    pub async fn check_may_revise(&self) -> Result<()> {
        if self.dates().await?.may_revise {
            return Ok(());
        }
        let name = self.name();
        Err(Error::Refused(format!("only an administrator of repository {name} may rewrite its snapshots")))
    }
}

/// Records that what a rewrite has removed was left out, and not deleted.
fn note_removed(scope: &mut Scope, info: &SnapshotInfo, mut removed: BoundedPaths) {
    // A source counts as saved whatever was left out above it.
    let emptied = Vec::from_iter(
        info.paths.iter().filter(|path| removed.list(false).iter().any(|dir| is_within(path, dir))),
    );
    let known = scope.exclusions.iter().flat_map(|all| &all.paths);
    known.chain(emptied).for_each(|path| removed.add(path.clone(), LEFT_OUT_BYTES_MAX));
    scope.evidence.unlisted.extend(removed.list(true));
    match &mut scope.exclusions {
        Some(all) => all.paths = removed.list(false),
        None => scope.evidence.unlisted.extend(removed.list(false)),
    }
}

/// The rewrite of one snapshot.
pub(crate) struct Rewrite<'a> {
    pub repository: &'a Repository,
    pub original: &'a Snapshot,
    pub options: &'a Options,
    /// The lost packs, if unreadable paths may be left out.
    pub lost: Option<&'a BTreeSet<PackNo>>,
}

impl Rewrite<'_> {
    pub async fn run(self, progress: Arc<dyn Progress>) -> Result<Rewritten> {
        let (settings, now_ms) = self.repository.expiry_settings().await?;
        let lock_ms =
            locked_until_ms(self.original, &settings, false).filter(|ms| self.options.forget && *ms > now_ms);
        let info = &self.original.info;
        let options = backup::Options {
            paths: info.paths.clone(),
            gaps: Gaps { count: info.stats.unreadable, listed: info.unreadable.clone() },
            dry_run: self.options.dry_run || lock_ms.is_some(),
            ..backup::Options::default()
        };
        let (mut source, failures) = SnapshotSource::new(self.repository, self.original);
        source.lost = self.lost.cloned().unwrap_or_default();
        let ctx = self.repository.backup_context(Arc::new(source), progress).await?.reading_back();
        let replay = Replay::open(&ctx, &options).await?;
        let done = failures.watch(self.save(&ctx, &replay, lock_ms)).await;
        replay.close().await;
        done
    }

    async fn save(
        &self,
        ctx: &backup::Context,
        replay: &Replay<'_>,
        lock_ms: Option<u64>,
    ) -> Result<Rewritten> {
        let Rewrite { repository, original, options, .. } = *self;
        let removed = Mutex::default();
        let draft = self.build(replay, &*ctx.progress, &removed).await?;
        let is_emptied =
            draft.stats.total_files == 0 && self.lost.is_none() && draft.root != original.info.root;
        if is_emptied && original.info.is_departure() && self.empties_its_source().await? {
            let id = original.id.short();
            return Err(Error::Invalid(format!(
                "no file would remain of the source that the files in {id} have left; check the patterns"
            )));
        }
        let info = self.describe(&draft);
        let dates = repository.dates().await?;
        let was_ms = dates.of(original.id, original.committed_ms);
        let date_ms = options.time_ms.unwrap_or(was_ms);
        let mut outcome =
            self.judge(&draft, info.host != original.info.host || date_ms != was_ms, lock_ms)?;
        if !outcome.is_changed || options.dry_run {
            return Ok(outcome);
        }
        let is_equal = |other: &&Snapshot| {
            (other.info.root, &other.info.host, dates.of(other.id, other.committed_ms))
                == (info.root, &info.host, date_ms)
                && other.id != original.id
                && other.info.has_same_origin(&info)
                && original.info.tags.iter().all(|tag| other.info.tags.contains(tag))
        };
        let listed = repository.list(&Filter::default()).await?.with_departures();
        outcome.snapshot = listed.iter().find(is_equal).map(|s| s.id);
        let forget = options.forget.then_some(original.id);
        if outcome.is_lost || outcome.snapshot.is_some() {
            repository.forget(forget.as_slice(), false).await?;
        } else {
            let id = *outcome.snapshot.insert(SnapshotId(random(&*ctx.host.entropy)));
            let (former, attachment, mut scope) = repository.open_record(original).await?;
            let lineage = Lineage { follows: Vec::new(), ..former.label.lineage() };
            scope.origin.installation.take_if(|_| info.host != original.info.host);
            note_removed(&mut scope, &info, removed.into_inner().expect("lock poisoned"));
            let mut record = backup::record(ctx, id, &info, attachment.as_deref(), &scope, lineage)?;
            record.label.bytes = record.label.bytes.min(former.label.bytes);
            replay.commit(&draft, record, Revision::Dated { date_ms, forget }).await?;
        }
        Ok(outcome)
    }

    /// Tells the entries to remove.
    fn filter(&self) -> impl Fn(&[u8], &Entry) -> bool + Sync + use<> {
        let patterns = Rules { exclude: self.options.exclude.clone(), ..Rules::default() }.excludes();
        let size_max = self.options.larger_than.unwrap_or(u64::MAX);
        move |path, entry| {
            matches!(entry.node, Node::File { size, .. } if size > size_max)
                || patterns.matches(&Vec::from_iter(names(path)))
        }
    }

    /// Whether it would remove every file of the newest backup of the original's paths. A departure may lose all its
    /// files, but not to such a mistyped pattern.
    async fn empties_its_source(&self) -> Result<bool> {
        let own = &self.original.info;
        let mut all = self.repository.list(&Filter::default()).await?.snapshots;
        all.retain(|one| (&one.info.host, &one.info.paths) == (&own.host, &own.paths));
        let Some(newest) = all.iter().rfind(|one| one.info.stats.total_files > 0) else { return Ok(false) };
        let is_removed = self.filter();
        let trees = self.repository.restore_context().trees;
        let mut entries = Subtree::new(&trees, b"/", top_entry(newest.info.root));
        while let Some((path, entry)) = entries.next().await? {
            if entry.node.dir().is_none() && !is_removed(&path, &entry) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn build(
        &self,
        replay: &Replay<'_>,
        progress: &dyn Progress,
        removed: &Mutex<BoundedPaths>,
    ) -> Result<Draft> {
        let is_removed = self.filter();
        let edit = |path: &[u8], entry: Entry| {
            if is_removed(path, &entry) {
                progress.event(Event::Removed { path });
                removed.lock().expect("lock poisoned").add(path.into(), LEFT_OUT_BYTES_MAX);
                return None;
            }
            Some(entry)
        };
        replay.build(self.original.info.root, &edit).await
    }

    /// Decides whether the draft may take the original's place.
    fn judge(&self, draft: &Draft, is_relabelled: bool, lock_ms: Option<u64>) -> Result<Rewritten> {
        let was = &self.original.info.stats;
        let now = &draft.stats;
        let id = self.original.id.short();
        let has_new_gaps = now.unreadable > was.unreadable;
        let is_changed = is_relabelled || has_new_gaps || draft.root != self.original.info.root;
        // An empty departure still carries its question.
        let is_emptied = now.total_files + now.others == 0
            && was.total_files + was.others > 0
            && !self.original.info.is_departure();
        if has_new_gaps && self.lost.is_none() {
            return Err(Error::Invalid(format!(
                "snapshot {id} cannot be read in full, and is left as it is; run `farshore check`"
            )));
        }
        if is_emptied && !has_new_gaps {
            return Err(Error::Invalid(format!(
                "no file would remain of snapshot {id}; check the patterns, or run `farshore forget {id}`"
            )));
        }
        if let Some(until) = lock_ms.filter(|_| is_changed).map(rfc3339) {
            return Err(Error::Refused(format!(
                "snapshot {id} is locked until {until}, and cannot be replaced before then"
            )));
        }
        Ok(Rewritten {
            is_changed,
            is_lost: is_emptied,
            snapshot: None,
            files_removed: was.total_files.saturating_sub(now.total_files),
            bytes_removed: was.total_bytes.saturating_sub(now.total_bytes),
            bytes_read: now.bytes_read,
        })
    }

    /// Keeps the times of the scan, by which `import` and `copy` know not to bring the original back.
    fn describe(&self, draft: &Draft) -> SnapshotInfo {
        let mut info = self.original.info.clone();
        let options = self.options;
        let SnapshotStats { total_files, total_bytes, others, unreadable, .. } = draft.stats;
        let files_new = if info.is_departure() {
            info.stats.files_new.min(total_files + others)
        } else {
            info.stats.files_new
        };
        info.stats = SnapshotStats { total_files, total_bytes, others, unreadable, files_new, ..info.stats };
        (info.root, info.unreadable) = (draft.root, draft.gaps.clone());
        info.host = options.host.clone().unwrap_or(info.host);
        info.time_ms = options.time_ms.unwrap_or(info.time_ms);
        let tag = String::from(if self.lost.is_some() { REPAIRED_TAG } else { TAG });
        if !options.forget && !info.tags.contains(&tag) {
            info.tags.push(tag);
        }
        info
    }
}
