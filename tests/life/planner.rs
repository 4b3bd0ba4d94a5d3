//! Plays a life against the library's planner. It describes each backup as a release before feature level 16
//! would, whose snapshots must still restore, and keeps the trees in memory. A file's size is its version.

use crate::world::{DEEP, DISK, Files, Product, Restored, SOURCES, Task, World, all_paths, is_in};
use bytes::Bytes;
use farshore_client::crypto::{MasterKey, RepoKeys};
use farshore_client::format::scope::{Exclusions, Installation, Mount, Origin, Scope, SourceKind};
use farshore_client::format::{ChunkSource, Content, DirBuilder, Entry, Node, SnapshotInfo, UnreadablePath};
use farshore_client::list::{ListedEntry, ls};
use farshore_client::pattern::{Case, Pattern};
use farshore_client::restore::{Remark, RemarkKind};
use farshore_client::retention::Keep;
use farshore_client::retention::plan::{Selection, plan_selection};
use farshore_client::snapshot_index::{LastState, Saved, SnapshotIndex, Wanted};
use farshore_client::{Error, Snapshot};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::{ChunkId, RepoId, SnapshotId};
use farshore_core::retention::lineage::Succession;
use farshore_core::retention::{Candidate, TagHash};
use farshore_core::units::DAY_MS;
use futures_util::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

const FAILED: &str = "farshore:failed";
const CLONES_FROM: u8 = 128;
static KEYS: LazyLock<RepoKeys> = LazyLock::new(|| MasterKey::new(&OsEntropy).keys(RepoId([1; 16])));
/// The paths in each directory, in order.
static CHILDREN: LazyLock<BTreeMap<String, BTreeSet<String>>> = LazyLock::new(|| {
    let mut all = BTreeMap::<String, BTreeSet<String>>::new();
    for path in all_paths().chain(SOURCES.map(String::from)).chain([DEEP.into()]) {
        all.entry(path.rsplit_once('/').unwrap().0.into()).or_default().insert(path);
    }
    all
});

#[derive(Clone, Default)]
struct Trees(BTreeMap<ChunkId, Bytes>);

#[async_trait::async_trait]
impl ChunkSource for Trees {
    async fn chunk(&self, id: &ChunkId) -> farshore_client::Result<Bytes> {
        self.0.get(id).cloned().ok_or_else(|| Error::corrupt("tree", "its store is away"))
    }
}

#[derive(Default)]
pub struct Planner {
    saved: Vec<(Saved, Scope)>,
    trees: Arc<Trees>,
    /// What the absent store has, and when it left.
    drawer: Option<(Arc<Trees>, u64)>,
    installation: Installation,
    recovered_ms: u64,
    now_ms: u64,
    host: String,
    jobs: Vec<Task>,
    record: String,
    backups: u8,
    clones: u8,
}

impl Planner {
    pub fn new() -> Self {
        let mut new = Planner { host: "desk".into(), ..Planner::default() };
        new.installation.machine = "desk".into();
        new
    }

    fn snapshot_index(&self) -> SnapshotIndex {
        SnapshotIndex::new(self.saved.iter().map(|(saved, _)| saved.clone()).collect())
    }

    fn tree(&mut self, dir: &str, task: &Task, world: &World, info: &mut SnapshotInfo) -> ChunkId {
        let mut builder = DirBuilder::new(KEYS.clone());
        let mut made = Vec::new();
        for path in CHILDREN[dir].iter().take(if world.hides(dir) { 0 } else { usize::MAX }) {
            if !world.has(path) || !task.covers(path) && !task.paths.iter().any(|source| is_in(source, path))
            {
                continue;
            }
            if world.unreadable == Some(path) {
                info.unreadable.push(UnreadablePath { path: path.clone().into(), why: "denied".into() });
            }
            let node = match world.files.get(path) {
                Some(_) if world.hides(path) => continue,
                Some(size) => Node::File { size: *size, content: Content::List { root: ChunkId([0; 32]) } },
                None => Node::Dir { root: self.tree(path, task, world, info) },
            };
            let inconsistent = world.busy == Some(path);
            info.stats.inconsistent += u64::from(inconsistent);
            let mut entry =
                Entry { name: path[dir.len() + 1..].into(), node, meta: Default::default(), inconsistent };
            entry.meta.ino = self.now_ms;
            builder.push(&entry, &mut made).unwrap();
        }
        let root = builder.finish(&mut made).id;
        Arc::make_mut(&mut self.trees).0.extend(made.into_iter().map(|node| (node.id, node.plain)));
        root
    }

    /// The disk as the last backup of these paths knows it, or else as the machine does.
    fn mount(&self, task: &Task, world: &World, info: &SnapshotInfo, origin: &Origin) -> Option<Mount> {
        task.source_of(DISK)?;
        let parent = self.saved.iter().rfind(|(one, _)| {
            (&one.snapshot.info.paths, &one.snapshot.info.host) == (&info.paths, &info.host)
        });
        let known = match parent.filter(|(_, scope)| scope.origin.job == origin.job) {
            Some((_, scope)) => scope.mounts.clone(),
            None => {
                Vec::from_iter(self.saved.iter().rev().find_map(|(_, scope)| scope.mounts.first().cloned()))
            }
        };
        let mut mount = known.first().cloned().or((!world.is_disk_away).then(Mount::default))?;
        mount.path = DISK.into();
        mount.is_gone = false;
        match task.covers(DISK) {
            true if world.is_disk_away => Some(Mount { is_gone: mount.amount[0] > 0, ..mount }),
            true => Some(Mount { amount: [1; 2], ..mount }),
            false => Some(mount).filter(|mount| mount.amount[0] > 0),
        }
    }

    fn save(&mut self, number: u8, installation: Installation, task: &Task, world: &World) {
        self.now_ms += 10_000;
        let mut info = SnapshotInfo {
            time_ms: self.now_ms,
            utc_offset_min: None,
            host: if task.job.is_some() { "desk".into() } else { self.host.clone() },
            user: String::new(),
            paths: task.paths.iter().map(|path| path.as_bytes().into()).collect(),
            tags: task.job.iter().map(|(_, name)| format!("job-{name}")).collect(),
            root: ChunkId([0; 32]),
            kind: SnapshotKind::Full,
            parent: None,
            base: None,
            program: String::new(),
            scan_start_ms: self.now_ms,
            scan_end_ms: self.now_ms,
            stats: Default::default(),
            unreadable: Vec::new(),
        };
        info.root = self.tree("", task, world, &mut info);
        let pattern = |text: &str| Pattern::parse(text.as_bytes(), Case::Kept).unwrap();
        let mut scope = Scope::default();
        scope.kind = SourceKind::Files;
        scope.origin.installation = Some(installation);
        scope.origin.recovered_ms = self.recovered_ms;
        scope.origin.job = task.id().map(|id| (id.into(), id.into()));
        scope.exclusions.insert(Exclusions::default()).patterns.extend(task.exclude.map(pattern));
        scope.accepted.extend(task.accepts.then(|| pattern(DEEP)));
        scope.mounts.extend(self.mount(task, world, &info, &scope.origin));
        if scope.mounts.iter().any(|mount| mount.is_gone) {
            info.unreadable.push(UnreadablePath { path: DISK.into(), why: "gone".into() });
        }
        info.stats.unreadable = info.unreadable.len() as u64;
        if task.accepts
            && info.stats.inconsistent == 0
            && info.unreadable.iter().all(|gap| gap.path == DEEP.as_bytes())
        {
            info.tags.push("farshore:accepted".into());
        }
        let empty = Vec::from_iter(
            task.paths.iter().filter(|path| world.hides(path)).map(|path| path.as_bytes().into()),
        );
        let has_failed = task.job.is_some() && !empty.is_empty();
        info.tags.extend(has_failed.then(|| FAILED.into()));
        scope.empty_sources = Some(empty);
        let id = SnapshotId([number; 32]);
        let group = KEYS.group(&info.host, &info.paths);
        let snapshot = Snapshot { id, committed_ms: self.now_ms, group, marks: Default::default(), info };
        let mut saved = Saved::new(snapshot, scope.clone(), &Default::default());
        task.job.iter().for_each(|_| saved.attach(self.record.as_bytes()));
        self.saved.push((saved, scope));
        task.job.iter().for_each(|_| self.apply_retention(id, task.keep, has_failed));
    }

    fn apply_retention(&mut self, id: SnapshotId, keep: usize, has_failed: bool) {
        let keep = Keep { policy: format!("last={keep}").parse().unwrap(), ..Keep::default() };
        let mut selection = Selection::default();
        selection.series_of = Some(id);
        selection.filter.tags.extend(has_failed.then(|| vec![FAILED.into()]));
        let mut leaving = plan_selection(
            &KEYS,
            &keep,
            &self.snapshot_index(),
            &selection,
            &Default::default(),
            self.now_ms,
        )
        .unwrap()
        .removed();
        // The nodes keep what has only successors that the absent store lacks.
        if let Some((_, left_ms)) = self.drawer {
            let all = Succession::new(self.saved.iter().rev().map(label).collect());
            let is_weak = |at: &usize| all.candidates[*at].committed_ms > left_ms;
            for (at, old) in all.candidates.iter().enumerate() {
                let kept = Vec::from_iter((0..at).filter(|new| !leaving.contains(&all.candidates[*new].id)));
                let successors = all.successors(at, &kept);
                leaving.retain(|id| {
                    *id != old.id || is_weak(&at) || successors.is_empty() || !successors.iter().all(is_weak)
                });
            }
        }
        self.saved.retain(|(one, _)| !leaving.contains(&one.snapshot.id));
    }

    fn plan(&self, before: Option<usize>, trees: Arc<dyn ChunkSource>) -> (Restored, LastState) {
        let mut wanted = Wanted::default();
        wanted.filter.hosts = vec![format!("desk@{:010x}", self.installation.id)];
        let index = self.snapshot_index();
        wanted.before_ms = before.map(|number| index.get(SnapshotId([number as u8; 32])).unwrap().date_ms);
        let state = index.last_state(&mut wanted, &trees, &KEYS).now_or_never().unwrap().unwrap();
        let mut files = Files::new();
        let mut each = |entry: ListedEntry| {
            if let Node::File { size, .. } = entry.node {
                assert_eq!(
                    files.insert(String::from_utf8(entry.path).unwrap(), size),
                    None,
                    "two parts have a file"
                );
            }
        };
        for part in &state.parts {
            ls(state.trees(trees.clone()), &part.snapshot, b"/", true, &mut each)
                .now_or_never()
                .unwrap()
                .unwrap();
        }
        let listed = state
            .remarks
            .iter()
            .filter(|remark| ![RemarkKind::Unused, RemarkKind::Suspect].contains(&remark.kind));
        let listed = listed.map(|remark| String::from_utf8_lossy(&remark.path).into()).collect();
        (Restored { files, is_whole: !state.remarks.iter().any(Remark::is_fault), listed }, state)
    }
}

fn label((Saved { snapshot, date_ms, .. }, scope): &(Saved, Scope)) -> Candidate {
    Candidate {
        id: snapshot.id,
        group: snapshot.group,
        committed_ms: *date_ms,
        utc_offset_min: None,
        label_ms: *date_ms,
        bytes: 0,
        tags: scope
            .lineage()
            .tags()
            .chain(snapshot.info.result().tag().and_then(TagHash::reserved))
            .collect(),
        partial: false,
        verified: false,
        locked_until_ms: None,
    }
}

impl Product for Planner {
    const IS_SIMULATED: bool = true;

    fn set_jobs(&mut self, jobs: &[Task]) {
        let table = |(id, name): &(String, String)| format!(r"[[job]]\nid='{id}'\nname='{name}'\n");
        let text = String::from_iter(jobs.iter().flat_map(|job| &job.job).map(table));
        self.record = format!(r#"{{"host": "desk", "user": "me", "jobs": "{text}"}}"#);
        if jobs.len() < self.jobs.len() {
            self.saved.last_mut().unwrap().0.attach(self.record.as_bytes());
        }
        self.jobs = jobs.into();
    }

    fn back_up(&mut self, task: &Task, world: &World, day: u64) {
        self.now_ms = self.now_ms.max(day * DAY_MS);
        self.save(self.backups, self.installation.clone(), task, world);
        self.backups += 1;
    }

    /// This clone has kept the host name.
    fn run_clone(&mut self, job: &Task, world: &World) {
        let mut clone = Planner::new().installation;
        clone.id = (CLONES_FROM + self.clones).into();
        self.save(CLONES_FROM + self.clones, clone, job, world);
        self.clones += 1;
    }

    fn rename_host(&mut self) {
        self.host += "x";
    }

    fn set_store_away(&mut self, is_away: bool) {
        self.drawer = is_away.then(|| (self.trees.clone(), self.now_ms));
    }

    fn listed(&mut self) -> BTreeSet<usize> {
        let mut own =
            BTreeSet::from_iter(self.saved.iter().map(|(one, _)| usize::from(one.snapshot.id.0[0])));
        assert_eq!(
            own.split_off(&CLONES_FROM.into()).len(),
            usize::from(self.clones),
            "a clone has lost its snapshot"
        );
        own
    }

    fn restore(&mut self, before: Option<usize>) -> Restored {
        self.plan(before, self.trees.clone()).0
    }

    fn restore_from_drawer(&mut self) -> Restored {
        self.plan(None, self.drawer.clone().unwrap().0).0
    }

    fn recover(&mut self, _: &World) -> Restored {
        let (restored, state) = self.plan(None, self.trees.clone());
        assert!(
            self.jobs.iter().all(|job| state.is_settled("desk", job.id().unwrap(), &[])),
            "a job stays paused"
        );
        self.rename_host();
        self.recovered_ms = self.now_ms + 1;
        self.installation.since_ms = self.recovered_ms;
        self.installation.continues.push(self.installation.id);
        self.installation.id += 1;
        restored
    }
}
