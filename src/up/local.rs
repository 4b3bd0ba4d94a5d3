//! What a cluster keeps on this machine's own file systems.

use super::layout::CLUSTER_FILES;
use super::state::State;
use crate::args::{CONFIG_DIR, Global};
use crate::context::place::{Place, with_deadline};
use crate::context::profile::read_profile;
use crate::context::{home, local_cluster, on_demand, store};
use crate::provision::directory::UP_FILE;
use crate::provision::local_node::read_config;
use farshore_core::host::real::LocalNet;
use farshore_node::disk::SHARDS_DIR;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// What a running cluster adds to its directory.
const RUNTIME_FILES: [&str; 11] = [
    UP_FILE,
    "cluster.json",
    "nodes.json",
    "notify.json",
    "env",
    "lock",
    on_demand::SETTINGS_FILE,
    on_demand::START_LOG,
    on_demand::MAINTAINED_FILE,
    local_cluster::CAUSES_DIR,
    super::sheet::FILE,
];

/// A warning for each file system or bucket that stores of different providers share.
pub fn shared_devices(state: &State) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for member in state.staying() {
        let (store, path) = (&member.store, PathBuf::from(&member.store.location));
        let shared = match (store.url(), store.rclone().and_then(|path| path.rsplit_once(':'))) {
            (Some(url), _) => {
                Some(("in one bucket", format!("{:?}", (url.provider, url.bucket, store.server()))))
            }
            (_, Some((remote, _))) => Some(("on one remote of rclone", remote.to_owned())),
            _ => with_deadline(move || Place::of(&path))
                .map(|place| ("on one file system (is each disk mounted?)", place.device().to_string())),
        };
        shared.into_iter().for_each(|shared| groups.entry(shared).or_default().push(&member.label));
    }
    groups.retain(|_, labels| labels.iter().map(|label| label.provider()).collect::<BTreeSet<_>>().len() > 1);
    let warnings = groups.iter().map(|((shared, _), labels)| {
        let labels = labels.iter().map(|label| label.as_str()).collect::<Vec<_>>().join(", ");
        format!("the stores {labels} are {shared}, so one failure can take them all")
    });
    warnings.collect()
}

/// Like [`shared_devices`], if `up` runs the profile's cluster on this machine.
pub fn warnings(global: &Global) -> Vec<String> {
    let state = local_cluster::dir(global).and_then(|dir| State::load(&dir).ok()?);
    state.as_ref().map(shared_devices).unwrap_or_default()
}

/// The files of the profile's cluster on this machine. A store or the cluster's directory may hold
/// the user's files too, so only the cluster's entries in them count.
pub struct OwnFiles {
    /// Shards, replicas and the state of jobs, which change with every backup, and the secrets of jobs.
    data: Vec<Place>,
    /// Keys and settings.
    settings: Vec<Place>,
    /// False if `up.toml` cannot be read or a lookup hangs, so that some may be missing.
    pub is_complete: bool,
}

impl OwnFiles {
    pub fn find(global: &Global) -> Self {
        let (mut data, mut settings, mut is_complete) = (Vec::new(), Vec::new(), true);
        if let Some(dir) = local_cluster::dir(global) {
            data.extend([dir.join("nodes"), dir.join(LocalNet::SOCKETS_DIR)]);
            settings.extend(CLUSTER_FILES.iter().chain(&RUNTIME_FILES).map(|name| dir.join(name)));
            let state = State::load(&dir);
            is_complete &= state.is_ok();
            let members = state.ok().flatten().map(|state| state.stores).unwrap_or_default();
            for member in members.iter().filter(|member| member.store.is_directory()) {
                let store = Path::new(&member.store.location);
                data.extend(member.nodes.iter().map(|node| store.join(&node.prefix).join(SHARDS_DIR)));
            }
        }
        data.extend([home::secrets_dir(), home::state_dir()].into_iter().flatten());
        for (_, store) in global.stores.iter().flat_map(|text| store::parse(text)) {
            let found = with_deadline(move || shard_dirs(store.location.into()));
            is_complete &= found.is_some();
            data.extend(found.unwrap_or_default());
        }
        if let Ok(node) = read_config(&Path::new(CONFIG_DIR).join("node.toml"))
            && read_profile(global).is_ok_and(|profile| profile.cluster == node.cluster)
        {
            data.push(node.data_dir.join(SHARDS_DIR));
        }
        let mut places = |paths: Vec<PathBuf>| {
            let found =
                paths.into_iter().map(|path| with_deadline(move || path.exists().then(|| Place::of(&path))));
            found.inspect(|found| is_complete &= found.is_some()).flatten().flatten().collect()
        };
        OwnFiles { data: places(data), settings: places(settings), is_complete }
    }

    /// Those below a path to back up, relative to it. Keys and settings are not among them if that
    /// path is the cluster's directory itself.
    pub fn below(&self, source: &Path) -> BTreeSet<PathBuf> {
        &deeper(&self.data, source, 0) | &deeper(&self.settings, source, 1)
    }

    /// Those below the target of a restore, which must neither delete them nor roll them back.
    pub fn in_target(&self, target: &Path) -> BTreeSet<PathBuf> {
        let target = std::path::absolute(target).unwrap_or_default();
        &deeper(&self.data, &target, 0) | &deeper(&self.settings, &target, 0)
    }
}

/// The paths from `dir` to the places that are more than `depth` levels below it.
fn deeper(places: &[Place], dir: &Path, depth: usize) -> BTreeSet<PathBuf> {
    if places.is_empty() || !dir.is_dir() {
        return BTreeSet::new();
    }
    let dir = Place::of(dir);
    places.iter().filter_map(|place| place.below(&dir)).filter(|path| path.iter().count() > depth).collect()
}

/// Where the shards of a `--store` directory can be: in it, or in one of its subdirectories.
fn shard_dirs(store: PathBuf) -> Vec<PathBuf> {
    let nodes = store.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    nodes
        .chain([store])
        .map(|node| node.join(SHARDS_DIR))
        .filter(|shards| shards.join("here").exists())
        .collect()
}
