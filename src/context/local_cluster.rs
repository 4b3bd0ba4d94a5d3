//! What this machine's files say about the profile's cluster: its directory, its stores, and why its
//! jobs have failed.

use super::files::{self, shell_word};
use super::home::{self, Defaults};
use super::on_demand;
use super::presence;
use super::store::Store;
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::health::machine::{JobCause, Machine, StoreInfo};
use crate::health::report::{Report, load_report};
use farshore_client::Client;
use farshore_client::local::{profile, read_text};
use farshore_core::host::WallClock;
use farshore_core::host::real::SystemClock;
use farshore_core::topology::Name;
use farshore_node::offline::find_nodes;
use farshore_proto::profile::up_dir;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The state of `farshore up`. It marks a directory that `dev` must not touch.
pub(crate) const UP_FILE: &str = "up.toml";
/// Holds a [`JobCause`] for each failed job. The catalogue gets none, because it is not encrypted.
pub(crate) const CAUSES_DIR: &str = "failed-jobs";

/// How long the timer waits for a store that was absent.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

/// The directory of `up` or `dev` that the profile is in, or was copied from.
pub(crate) fn dir(global: &Global) -> Option<PathBuf> {
    dir_of(global.profile.as_ref()?)
}

fn dir_of(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok().filter(|path| path.is_file())?;
    let (cluster, named) = (profile(&path).ok()?.cluster, up_dir(&read_text(&path).ok()?));
    let is_cluster = |dir: &&Path| {
        [UP_FILE, "nodes.json"].iter().any(|name| dir.join(name).exists())
            && profile(&dir.join("profile.toml")).is_ok_and(|own| own.cluster == cluster)
    };
    path.parent().into_iter().chain(named.as_deref()).find(is_cluster).map(Path::to_owned)
}

/// The directory with the CA of the profile's cluster, of whatever kind that is.
pub(crate) fn with_authority(global: &Global) -> Option<PathBuf> {
    authority_dir_of(global.profile.as_ref()?)
}

fn authority_dir_of(profile: &Path) -> Option<PathBuf> {
    let beside =
        || Some(profile.canonicalize().ok()?.parent()?.to_owned()).filter(|dir| dir.join("pki").exists());
    dir_of(profile).or_else(beside)
}

/// The directory of `--dir`, or else of the profile, for a command that needs the CA key.
pub(crate) fn given_or_with_authority(given: Option<&Path>, global: &Global) -> Result<PathBuf, Exit> {
    let elsewhere = || {
        Exit::failure(
            "this needs the cluster's CA key; run it where that is, or name its directory with --dir",
        )
    };
    given.map(Path::to_owned).or_else(|| with_authority(global)).ok_or_else(elsewhere)
}

/// Like [`dir`], but only for a cluster of `up` or `setup`.
pub(crate) fn up(global: &Global) -> Option<PathBuf> {
    dir(global).filter(|dir| dir.join(UP_FILE).exists())
}

/// Like [`up`], but only for a cluster that commands start.
pub(crate) fn on_demand(global: &Global) -> Option<PathBuf> {
    up(global).filter(|dir| on_demand::maintained_ms(dir).is_some())
}

fn stores(global: &Global) -> impl Iterator<Item = Store> {
    let up = up(global).and_then(|dir| files::read_toml::<UpFile>(&dir.join(UP_FILE)).ok());
    up.into_iter().flat_map(|up| up.stores).map(|member| member.store)
}

/// Whether a cluster on this machine reaches a store through rclone, which may use the SSH agent.
pub(crate) fn has_rclone_store(global: &Global) -> bool {
    stores(global).any(|store| store.rclone().is_some())
}

/// The number of directory stores of a cluster on this machine that are not attached.
pub(crate) fn absent_stores(global: &Global) -> usize {
    stores(global).filter(|store| store.absence().is_some()).count()
}

/// The directory for `up` and `setup` without `--dir`.
pub(crate) fn default_dir() -> Result<PathBuf, Exit> {
    Defaults::load()?
        .and_then(|defaults| authority_dir_of(&defaults.profile))
        .map_or_else(home::cluster_dir, Ok)
}

/// ` --dir DIR` for a command in a message, unless that is the default.
pub(crate) fn dir_flag(dir: &Path) -> String {
    if default_dir().is_ok_and(|default| default == dir) {
        String::new()
    } else {
        format!(" --dir {}", shell_word(dir))
    }
}

/// The error for a cluster of `up` on this machine, if that does not run.
pub(crate) fn stopped(global: &Global) -> Option<Exit> {
    let dir = up(global).filter(|dir| !on_demand::is_running(dir) && dir.join("lock").exists())?;
    let message =
        format!("the cluster on this machine is not running; start it with: farshore up{}", dir_flag(&dir));
    Some(Exit::code(exit::UNAVAILABLE, message))
}

/// Whether the cluster on this machine has stopped, or has failed to start. Its error then names the cause.
pub(crate) fn is_off(global: &Global) -> bool {
    stopped(global).is_some()
        || up(global).is_some_and(|dir| on_demand::is_enabled(&dir) && !dir.join("cluster.json").exists())
}

/// Fetches the cluster's status, and evaluates it with what this machine knows.
pub(crate) async fn report(client: &Client, global: &Global) -> Result<Report, Exit> {
    let report = load_report(client).await?;
    let machine =
        up(global).filter(|_| global.stores.is_empty()).and_then(|dir| describe(&dir)).unwrap_or_default();
    Ok(report.on_machine(Machine { causes: causes(global), ..machine }))
}

/// Whether a store that has missed a run of an on-demand cluster is there again. It does not start the cluster.
pub(crate) async fn has_returned_store(global: &Global) -> bool {
    let Some(dir) = on_demand(global) else { return false };
    let Ok(UpFile { stores, .. }) = files::read_toml(&dir.join(UP_FILE)) else { return false };
    let known = presence::load(&dir);
    let is_behind =
        |member: &&Member| known.get(&member.store.address()).is_some_and(|store| store.is_behind);
    for Member { store, .. } in stores.iter().filter(is_behind) {
        let has_nodes = async { find_nodes(&*store.open().await.ok()?).await.ok()?.pop() };
        if store.absence().is_none()
            && matches!(tokio::time::timeout(LOOKUP_MAX, has_nodes).await, Ok(Some(_)))
        {
            return true;
        }
    }
    false
}

/// The names of the nodes whose stores may be away now, by their `away` option.
pub(crate) fn expected_absent(global: &Global) -> Vec<String> {
    let has_option = |dir: &PathBuf| {
        files::read_toml(&dir.join(UP_FILE))
            .is_ok_and(|up: UpFile| up.stores.iter().any(|member| member.store.away().is_some()))
    };
    let machine = up(global).filter(has_option).and_then(|dir| describe(&dir)).unwrap_or_default();
    machine.stores.into_iter().filter(StoreInfo::may_be_away).flat_map(|store| store.nodes).collect()
}

/// Names a node for a person: by its store if it is on this machine.
pub(crate) fn name_store(global: &Global, node: &str) -> String {
    let machine = up(global).and_then(|dir| describe(&dir)).unwrap_or_default();
    let store = machine.stores.iter().find(|store| store.nodes.iter().any(|name| name == node));
    store
        .map_or_else(|| format!("node {node}"), |store| format!("store {} at {}", store.label, store.address))
}

/// The part of `up.toml` that names the stores.
#[derive(Deserialize)]
struct UpFile {
    stores: Vec<Member>,
    witness: Option<Node>,
}

#[derive(Deserialize)]
struct Member {
    label: String,
    store: Store,
    nodes: Vec<Node>,
}

/// The part of `cluster.json` that says why nodes do not run.
#[derive(Deserialize, Default)]
struct ClusterFile {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    name: String,
    error: Option<String>,
}

fn describe(dir: &Path) -> Option<Machine> {
    let up: UpFile = files::read_toml(&dir.join(UP_FILE)).ok()?;
    let running: ClusterFile = read_json(&dir.join("cluster.json")).unwrap_or_default();
    let known = presence::load(dir);
    let info = |Member { label, store, nodes }| {
        let names: Vec<String> = nodes.into_iter().map(|node| node.name).collect();
        let error = running
            .nodes
            .iter()
            .filter(|node| names.contains(&node.name))
            .find_map(|node| node.error.clone());
        let (absence, seen_ms) =
            (store.absence(), known.get(&store.address()).and_then(|store| store.seen_ms));
        StoreInfo {
            // A disk that is mounted and fails is not away.
            away: store.away().filter(|_| absence.is_some() || !store.is_directory()),
            unseen: seen_ms.map(|ms| Duration::from_millis(SystemClock.now_ms().abs_diff(ms))),
            label,
            address: store.address(),
            absence,
            free: store.free_bytes(dir),
            error,
            nodes: names,
        }
    };
    Some(Machine {
        stores: up.stores.into_iter().map(info).collect(),
        witness: up.witness.map(|node| node.name),
        is_on_demand: on_demand::maintained_ms(dir).is_some(),
        dir: dir.display().to_string(),
        dir_flag: dir_flag(dir),
        causes: Vec::new(),
    })
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_str(&read_text(path).ok()?).ok()
}

fn causes_dir(global: &Global) -> Option<PathBuf> {
    let is_default =
        || Defaults::load().ok().flatten().is_some_and(|defaults| Some(defaults.profile) == global.profile);
    Some(dir(global).or_else(|| home::state_dir().ok().filter(|_| is_default()))?.join(CAUSES_DIR))
}

fn causes(global: &Global) -> Vec<JobCause> {
    let files = causes_dir(global).and_then(|dir| dir.read_dir().ok());
    files.into_iter().flatten().flatten().filter_map(|file| read_json(&file.path())).collect()
}

/// Records why a job has failed, or with `None` that it has not. The job's history has the cause in any case.
pub(crate) fn note_cause(global: &Global, job: &Name, local_name: &Name, failure: Option<&Exit>) {
    let repo = global.repo.as_deref().and_then(|name| name.parse::<Name>().ok());
    let Some((dir, repo)) = causes_dir(global).zip(repo) else { return };
    let path = dir.join(format!("{repo}+{job}.json"));
    let Some(Exit { code, message }) = failure else { return drop(std::fs::remove_file(path)) };
    let cause = JobCause {
        repo: repo.into(),
        job: job.to_string(),
        local_name: Some(local_name.to_string()),
        code: *code,
        text: message.clone(),
    };
    let text = crate::output::json::to_value(&cause).to_string();
    if let Err(exit) = files::make_dir(&dir).and_then(|()| files::write(&path, &text, true)) {
        tracing::debug!(error = %exit.message, "the status will lack the cause of this failure");
    }
}
