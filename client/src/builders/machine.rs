//! The [`MachineRestore`] builder, and the steps through which it and the command restore a machine.

use super::live_system;
use super::restore::{Restore, brings_accounts, create_target};
use super::warnings::Warnings;
use crate::bucket::ObjectUrl;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::files::Meta;
use crate::files::RelPath;
use crate::files::shared::Shared;
use crate::files::source::join;
use crate::format::{ChunkSource, Node};
use crate::paths::PathMap;
use crate::pattern::Pattern;
use crate::progress::{Event, Progress, Silent};
use crate::restore::{Select, Summary};
use crate::snapshot_index::{LastState, Part, Remark, RemarkKind, Role, SnapshotIndex, Wanted};
use farshore_core::host::compute;
use farshore_core::id::SnapshotId;
use farshore_core::os::{self, MetadataExt};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Further failed paths of one snapshot are not listed, and not taken from older snapshots.
const FAILED_PATHS_MAX: usize = 1_000;
/// How many older versions of an unreadable file are tried.
const FALLBACKS_MAX: usize = 32;

/// A restore of a machine's last state, from all its jobs and manual backups.
///
/// Each path comes from the newest readable snapshot that looked at it. What that snapshot could not read
/// comes from the last one that could.
///
/// Existing files are treated as by a [`Restore`].
///
/// A restore to `/` keeps what describes this machine's disks, boot and network, such as `/etc/fstab`. It puts
/// the saved versions beside them, and names them in a notice.
///
/// ```no_run
/// # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
/// farshore_client::MachineRestore::new(&repository, "/mnt/new").machine("web1").run().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is restored before `run`"]
pub struct MachineRestore {
    repository: Repository,
    dir: PathBuf,
    wanted: Wanted,
    progress: Arc<dyn Progress>,
}

/// The result of a [`MachineRestore`].
#[derive(Clone, Debug, Default)]
pub struct MachineReport {
    /// What was restored from each snapshot.
    pub restored: Vec<(SnapshotId, Summary)>,
    /// What is suspect, missing, older, torn, left out or unused. The most serious come first.
    pub remarks: Vec<Remark>,
}

impl MachineRestore {
    /// Prepares a restore into `dir`, below which the absolute paths are recreated.
    pub fn new(repository: &Repository, dir: impl Into<PathBuf>) -> Self {
        MachineRestore {
            repository: repository.clone(),
            dir: dir.into(),
            wanted: Wanted::default(),
            progress: Arc::new(Silent),
        }
    }

    /// Names the machine, which is necessary if the repository has several.
    pub fn machine(mut self, name: impl Into<String>) -> Self {
        self.wanted.filter.hosts = vec![name.into()];
        self
    }

    /// Uses only the snapshots that began before this time, in Unix milliseconds.
    pub fn before(mut self, time_ms: u64) -> Self {
        self.wanted.before_ms = Some(time_ms);
        self
    }

    /// Also restores the files that have left a job and are still kept; see [`Repository::with_deleted`].
    pub fn with_deleted(mut self) -> Self {
        self.wanted.with_deleted = true;
        self
    }

    /// Sends every event to `progress`.
    pub fn progress(mut self, progress: Arc<dyn Progress>) -> Self {
        self.progress = progress;
        self
    }

    /// Restores all that it can, and then fails with [`Error::CheckFailed`] unless that is the last state,
    /// whole. It is as cancel-safe as [`Restore::run`].
    pub async fn run(self) -> Result<MachineReport> {
        let report = self.run_with_report().await?;
        match report.remarks.iter().find(|remark| remark.is_fault()) {
            Some(first) => Err(Error::CheckFailed(format!("the restored state is not whole; {first}"))),
            None => Ok(report),
        }
    }

    /// Like [`Self::run`], but a state that is not whole shows only in [`Remark::is_fault`].
    pub async fn run_with_report(self) -> Result<MachineReport> {
        let index = self.repository.snapshot_index().await?;
        let mut plan = MachinePlan::new(&self.repository, index, self.wanted, Select::default()).await?;
        plan.set_target(&self.dir, false).await?;
        let mut report = MachineReport::default();
        while let Some(step) = plan.next().await? {
            let restore = step.restore(&step.target(&self.dir));
            let restore = restore.options(|options, _| options.select = step.select.clone());
            report.restored.push((
                step.part.snapshot.id,
                restore.progress(step.watch(self.progress.clone())).run().await?,
            ));
        }
        plan.warnings().iter().for_each(|text| self.progress.event(Event::Notice { text }));
        Ok(MachineReport { remarks: plan.state.remarks, ..report })
    }
}

/// The sections of the disk layout that a backup of `/` has recorded, by name.
pub async fn saved_layout(
    repository: &Repository,
    snapshot: &crate::list::Snapshot,
) -> Result<BTreeMap<String, String>> {
    Ok(repository.appended_fields(snapshot).await?.1.system.layout)
}

/// The paths of one step that have failed, each with its error, and whether the stores are at fault.
type Failures = Arc<Mutex<BTreeMap<Vec<u8>, (String, bool)>>>;

/// The restore of one part.
pub struct RestoreStep {
    /// Only this handle can restore the part.
    repository: Repository,
    /// What to restore.
    pub part: Part,
    /// The paths to restore.
    pub select: Select,
    failures: Failures,
    warnings: Option<Arc<Warnings>>,
}

impl RestoreStep {
    /// Prepares the restore of the part into its [directory](Self::target).
    pub fn restore(&self, target: &Path) -> Restore {
        let mut restore = Restore::new(&self.repository, &self.part.snapshot, target);
        restore.warnings.clone_from(&self.warnings);
        restore
    }

    /// Its directory, if the machine goes to `dir`.
    pub fn target(&self, dir: &Path) -> PathBuf {
        if self.part.is_diverted { dir.join(self.part.snapshot.id.short()) } else { dir.into() }
    }

    /// The restore must report to this, so that the plan learns of its failures.
    pub fn watch(&self, progress: Arc<dyn Progress>) -> Arc<dyn Progress> {
        Arc::new(Watcher { progress, failures: self.failures.clone() })
    }

    /// Notes that the restore has ended early.
    pub fn fail(&self, why: &str) {
        let mut failures = self.failures.lock().expect("lock poisoned");
        failures.extend(self.part.snapshot.info.paths.iter().map(|path| (path.clone(), (why.into(), false))));
    }
}

struct Watcher {
    progress: Arc<dyn Progress>,
    failures: Failures,
}

impl Progress for Watcher {
    fn event(&self, event: Event<'_>) {
        if let Event::Problem { path, .. } | Event::Unavailable { path } = event {
            let mut failures = self.failures.lock().expect("lock poisoned");
            match event {
                _ if failures.len() >= FAILED_PATHS_MAX => {
                    _ = failures.insert(b"/".into(), ("many more paths have failed".into(), false))
                }
                Event::Problem { why, .. } => failures.entry(join(b"/", path)).or_default().0 = why.into(),
                _ => failures.entry(join(b"/", path)).or_default().1 = true,
            }
        }
        self.progress.event(event);
    }
}

/// A restore must not give the new home, or a directory above it, to the old user.
fn take_local_owner(path: &[u8], meta: &mut Meta) {
    if let Ok(local) = os::local_path(path).metadata() {
        *meta = Meta {
            mode: local.mode() & 0o7777,
            uid: local.uid(),
            gid: local.gid(),
            user: String::new(),
            group: String::new(),
            ..meta.clone()
        };
    }
}

/// Yields the steps that restore a machine. What the stores fail to supply gets steps from older snapshots.
pub struct MachinePlan {
    /// Its remarks are final after the last step.
    pub state: LastState,
    repository: Repository,
    /// A tree in the local cache proves nothing of the stores.
    uncached: Arc<dyn ChunkSource>,
    index: SnapshotIndex,
    wanted: Wanted,
    select: Select,
    steps: VecDeque<RestoreStep>,
    failures: Vec<(SnapshotId, Failures)>,
    failed: Vec<Remark>,
    fallbacks: usize,
    warnings: Option<Arc<Warnings>>,
}

impl MachinePlan {
    /// Plans the restore of the selected paths.
    pub async fn new(
        repository: &Repository,
        mut index: SnapshotIndex,
        mut wanted: Wanted,
        select: Select,
    ) -> Result<Self> {
        let uncached = repository.uncached().trees();
        let moved = Box::pin(index.follow_moves(
            &mut wanted,
            uncached.clone(),
            repository.keys_of(),
            take_local_owner,
        ))
        .await?;
        let mut plan = MachinePlan {
            state: LastState::default(),
            repository: repository.with_trees(moved.trees(repository.trees())),
            uncached: moved.trees(uncached),
            index,
            wanted,
            select,
            steps: VecDeque::new(),
            failures: Vec::new(),
            failed: Vec::new(),
            fallbacks: 0,
            warnings: None,
        };
        plan.update().await?;
        let mut parts = plan.state.parts.clone();
        // Of two spellings of a renamed folder, the one that is restored first keeps its name.
        if os::IGNORES_CASE {
            parts.reverse();
        }
        parts.into_iter().for_each(|part| plan.push(part, plan.select.clone()));
        Ok(plan)
    }

    /// Creates the machine's directory, and finds what must be kept in it. Call it before the first step.
    pub async fn set_target(&mut self, dir: &Path, is_by_name: bool) -> Result<()> {
        let brings_accounts = match &self.state.files {
            Some(files) => brings_accounts(&self.repository(), files, b"/", &self.select, dir).await,
            None => false,
        };
        if !self.steps.is_empty() && !ObjectUrl::is_url(dir) {
            let dir = dir.to_owned();
            compute(&*self.repository.host().compute, move || create_target(&dir, None, brings_accounts))
                .await?;
        }
        let bytes = farshore_core::units::total(
            self.state.parts.iter().map(|part| part.snapshot.info.stats.total_bytes),
        );
        let mut shared = Shared { bytes_left: bytes.into(), ..Shared::default() };
        if let Some(files) = &self.state.files
            && os::is_top(dir)
        {
            shared.kept = Box::pin(live_system::machine_paths(
                &self.repository(),
                files,
                b"/",
                &self.select,
                is_by_name,
            ))
            .await;
        }
        let mut warnings = Warnings::new(dir, &self.select.include, shared);
        warnings.is_by_name = is_by_name;
        warnings.brings_accounts = brings_accounts;
        self.warnings = Some(Arc::new(warnings));
        Ok(())
    }

    /// The remarks, for a reader who has seen the errors of the steps.
    pub fn brief_remarks(&self) -> Vec<Remark> {
        let shorten = |remark: Remark| match remark.was_reported {
            true => Remark { text: "see the error above".into(), ..remark },
            false => remark,
        };
        self.state.remarks.iter().cloned().map(shorten).collect()
    }

    /// Like [`OpenRestore::warnings`](super::OpenRestore::warnings), after the last step.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.iter().flat_map(|warnings| warnings.texts()).collect()
    }

    /// The paths that were selected by name and that no snapshot has supplied, after the last step.
    pub fn absent(&self) -> Vec<String> {
        self.warnings.iter().flat_map(|warnings| warnings.absent()).collect()
    }

    async fn update(&mut self) -> Result<()> {
        let _outages = self.repository.catalogue().outlast_outages();
        self.state =
            Box::pin(self.index.last_state(&mut self.wanted, &self.uncached, self.repository.keys_of()))
                .await?;
        let select = self.select.compile();
        for remark in std::mem::take(&mut self.state.remarks) {
            let is_selected = match RelPath::from_path(&remark.path) {
                Ok(path) => {
                    select.admits(&path) || select.may_contain(&path) && !self.is_file(&remark.path).await
                }
                Err(_) => true,
            };
            self.state.remarks.extend(is_selected.then_some(remark));
        }
        Ok(())
    }

    async fn is_file(&self, path: &[u8]) -> bool {
        let repository = self.repository();
        for part in &self.state.parts {
            if let Ok(Some(entry)) = repository.entry(&part.snapshot, path).await {
                return !matches!(entry.node, Node::Dir { .. });
            }
        }
        false
    }

    /// Asks the stores for the shards of each snapshot, which a dry run does not read.
    pub async fn probe(&mut self) -> Result<()> {
        for Part { snapshot, .. } in &self.state.parts {
            let probe = self.repository.catalogue().probe_snapshot(self.repository.id(), snapshot.id).await?;
            if probe.is_some_and(|probe| probe.unreadable > 0) {
                let text = format!(
                    "the stores cannot supply all of snapshot {}; `farshore check` lists the files",
                    snapshot.id.short()
                );
                let path = snapshot.info.paths.first().map_or(&b"/"[..], Vec::as_slice);
                self.failed.push(Remark::new(RemarkKind::Suspect, path, snapshot.id, text));
            }
        }
        Ok(())
    }

    /// A handle that can list and restore the snapshots of [`Self::state`].
    pub fn repository(&self) -> Repository {
        self.repository.with_trees(self.state.trees(self.repository.restore_context().trees))
    }

    fn push(&mut self, part: Part, select: Select) {
        let failures = Failures::default();
        self.failures.push((part.snapshot.id, failures.clone()));
        self.steps.push_back(RestoreStep {
            repository: self.repository(),
            part,
            select,
            failures,
            warnings: None,
        });
    }

    /// The next step. The one before must have ended.
    pub async fn next(&mut self) -> Result<Option<RestoreStep>> {
        if self.steps.is_empty() {
            self.fall_back().await?;
        }
        if self.steps.is_empty() {
            let unwritten = self.failed.iter().filter(|remark| remark.kind == RemarkKind::Missing);
            let unwritten = PathMap::of(unwritten.map(|remark| &remark.path));
            self.state.remarks.retain(|remark| {
                remark.kind != RemarkKind::Older || unwritten.holder(&remark.path).is_none()
            });
            self.state.remarks.splice(0..0, self.failed.drain(..));
        }
        Ok(self.steps.pop_front().map(|step| RestoreStep { warnings: self.warnings.clone(), ..step }))
    }

    async fn fall_back(&mut self) -> Result<()> {
        let mut lost = Vec::new();
        for (id, failures) in std::mem::take(&mut self.failures) {
            let failures = std::mem::take(&mut *failures.lock().expect("lock poisoned"));
            let has_more = failures.len() > FAILED_PATHS_MAX;
            for (path, (why, is_lost)) in failures {
                if is_lost && self.fallbacks < FALLBACKS_MAX {
                    self.index.note_lost(&mut self.wanted, id, &path, &*self.uncached).await;
                    lost.push(path);
                } else {
                    let remark = Remark::new(RemarkKind::Missing, &path, id, why).unsettled();
                    self.failed.push(Remark { was_reported: !has_more || path != b"/", ..remark });
                }
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        self.fallbacks += 1;
        self.update().await?;
        let select = self.select.compile();
        lost.retain(|path| RelPath::from_path(path).is_ok_and(|path| select.admits(&path)));
        let repository = self.repository();
        // The files that have left have no older version to try.
        for part in self.state.parts.clone().into_iter().filter(|part| part.role != Role::Departed) {
            let mut include = Vec::new();
            for path in &lost {
                let is_missing =
                    matches!(repository.entry(&part.snapshot, path).await, Err(Error::PathMissing { .. }));
                include.extend((!is_missing).then(|| Pattern::exactly(path)));
            }
            if !include.is_empty() {
                self.push(part, Select { include, ..self.select.clone() });
            }
        }
        Ok(())
    }
}
