//! What this machine's files say about the profile's cluster: its directory, its stores, and why its
//! jobs have failed.

pub mod keys;

use crate::error::Error;
use crate::files::{self, shell_word};
use crate::health::machine::{Machine, StoreInfo};
use crate::health::report::{Report, load_report};
use crate::home::{self, Defaults};
use crate::provision::directory::UP_FILE;
use crate::provision::service::UNREADABLE_FILE;
use crate::provision::setup::node_dir;
use crate::store::Store;
use crate::up::state::{self, Member, State};
use crate::up::update::is_foreign;
use crate::{on_demand, presence};
use farshore_client::Client;
use farshore_client::local::{self, read_text};
use farshore_core::host::WallClock;
use farshore_core::host::real::SystemClock;
use farshore_core::topology::Name;
use farshore_node::offline::find_nodes;
use farshore_proto::profile::up_dir;
use futures_util::future::join_all;
use serde::Deserialize;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the timer waits for a store that was absent.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

/// The directory of `up` or `dev` that the profile is in, or was copied from.
pub fn dir(profile: Option<&Path>) -> Option<PathBuf> {
    dir_of(profile?)
}

fn dir_of(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok().filter(|path| path.is_file())?;
    let cluster = local::profile(&path).ok()?.cluster;
    let named = up_dir(&read_text(&path).ok()?);
    let is_cluster = |dir: &&Path| {
        [UP_FILE, "nodes.json"].iter().any(|name| dir.join(name).exists())
            && local::profile(&dir.join("profile.toml")).is_ok_and(|own| own.cluster == cluster)
    };
    path.parent().into_iter().chain(named.as_deref()).find(is_cluster).map(Path::to_owned)
}

/// The directory with the CA of the profile's cluster, of whatever kind that is.
pub fn with_authority(profile: Option<&Path>) -> Option<PathBuf> {
    authority_dir_of(profile?)
}

fn authority_dir_of(profile: &Path) -> Option<PathBuf> {
    let beside =
        || Some(profile.canonicalize().ok()?.parent()?.to_owned()).filter(|dir| dir.join("pki").exists());
    dir_of(profile).or_else(beside)
}

/// The directory of `--dir`, or else of the profile, for a command that needs the CA key.
pub fn given_or_with_authority(given: Option<&Path>, profile: Option<&Path>) -> Result<PathBuf, Error> {
    let elsewhere = || {
        Error::failure(
            "this needs the cluster's CA key; run it where that is, or name its directory with --dir",
        )
    };
    given.map(Path::to_owned).or_else(|| with_authority(profile)).ok_or_else(elsewhere)
}

/// Like [`dir`], but only for a cluster of `up` or `setup`.
pub fn up(profile: Option<&Path>) -> Option<PathBuf> {
    dir(profile).filter(|dir| dir.join(UP_FILE).exists())
}

/// Like [`up`], but only for a cluster that commands start.
pub fn on_demand(profile: Option<&Path>) -> Option<PathBuf> {
    up(profile).filter(|dir| on_demand::maintained_ms(dir).is_some())
}

fn stores(profile: Option<&Path>) -> impl Iterator<Item = Store> {
    let up = up(profile).and_then(|dir| State::load(&dir).ok()?);
    up.into_iter().flat_map(|up| up.stores).map(|member| member.store)
}

/// Whether a cluster on this machine reaches a store by SFTP or through rclone, which may use the SSH agent.
pub fn has_rclone_store(profile: Option<&Path>) -> bool {
    stores(profile).any(|store| store.rclone().is_some() || store.sftp().is_some())
}

/// A warning for each file system or bucket that stores of a cluster on this machine share.
pub fn shared_devices(profile: Option<&Path>) -> Vec<String> {
    let state = dir(profile).and_then(|dir| State::load(&dir).ok()?);
    state.as_ref().map(crate::up::local::shared_devices).unwrap_or_default()
}

/// The number of directory stores of a cluster on this machine that are not attached.
pub fn absent_stores(profile: Option<&Path>) -> usize {
    stores(profile).filter(|store| store.absence().is_some()).count()
}

/// The directory for `up` and `setup` without `--dir`.
pub fn default_dir() -> Result<PathBuf, Error> {
    Defaults::load()?
        .and_then(|defaults| authority_dir_of(&defaults.profile))
        .map_or_else(home::cluster_dir, Ok)
}

/// ` --dir DIR` for a command in a message, unless that is the default.
pub fn dir_flag(dir: &Path) -> String {
    if default_dir().is_ok_and(|default| default == dir) {
        String::new()
    } else {
        format!(" --dir {}", shell_word(dir))
    }
}

/// The error for a cluster of `up` on this machine, if that does not run.
pub(crate) fn stopped(profile: Option<&Path>) -> Option<Error> {
    let dir = up(profile).filter(|dir| !on_demand::is_running(dir) && dir.join("lock").exists())?;
    let message =
        format!("the cluster on this machine is not running; start it with: farshore up{}", dir_flag(&dir));
    Some(Error::unavailable(message))
}

/// Whether the cluster on this machine has stopped, or has failed to start. Its error then names the cause.
pub fn is_off(profile: Option<&Path>) -> bool {
    stopped(profile).is_some()
        || up(profile).is_some_and(|dir| on_demand::is_enabled(&dir) && !dir.join("cluster.json").exists())
}

/// Fetches the cluster's status, and evaluates it with what this machine knows.
pub async fn report(client: &Client, profile: Option<&Path>) -> Result<Report, Error> {
    let report = load_report(client).await?;
    let machine = up(profile).and_then(|dir| describe(&dir)).unwrap_or_default();
    let report = report.on_machine(Machine { aliases: aliases(profile), ..machine });
    Ok(if is_locked_out(&report, profile).await { report.after_takeover() } else { report })
}

/// Whether this machine's cluster still runs, although a recovery elsewhere has taken over at least half of
/// its stores. Fewer are more likely to be wrong disks.
async fn is_locked_out(report: &Report, profile: Option<&Path>) -> bool {
    /// Stores that are down may not answer at all.
    const MARKERS_TIMEOUT: Duration = Duration::from_secs(2);
    let mut stores = report.stores();
    let half = stores.len().div_ceil(2).max(1);
    stores.retain(|store| store.is_down());
    let Some(dir) = dir(profile).filter(|_| stores.len() >= half) else { return false };
    let Ok(Some(state)) = State::load(&dir) else { return false };
    let down =
        state.staying().filter(|member| stores.iter().any(|store| store.info.label == member.label.as_str()));
    let found = join_all(down.map(|member| tokio::time::timeout(MARKERS_TIMEOUT, is_foreign(&dir, member))));
    found.await.into_iter().filter(|is_foreign| *is_foreign == Ok(true)).count() >= half
}

/// Whether a store that has missed a run of an on-demand cluster is there again. It does not start the cluster.
pub async fn has_returned_store(profile: Option<&Path>) -> bool {
    let Some(dir) = on_demand(profile) else { return false };
    let Ok(Some(State { stores, .. })) = State::load(&dir) else { return false };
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
pub fn expected_absent(profile: Option<&Path>) -> Vec<String> {
    let has_option = stores(profile).any(|store| store.away().is_some());
    let machine = up(profile).filter(|_| has_option).and_then(|dir| describe(&dir)).unwrap_or_default();
    machine.stores.into_iter().filter(StoreInfo::may_be_away).flat_map(|store| store.nodes).collect()
}

/// Names a node for a person: by its store if it is on this machine.
pub fn name_store(profile: Option<&Path>, node: &str) -> String {
    let machine = up(profile).and_then(|dir| describe(&dir)).unwrap_or_default();
    let store = machine.stores.iter().find(|store| store.nodes.iter().any(|name| name == node));
    store
        .map_or_else(|| format!("node {node}"), |store| format!("store {} at {}", store.label, store.address))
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

fn is_busy(port: u16) -> bool {
    std::net::TcpListener::bind(("127.0.0.1", port)).is_err_and(|why| why.kind() == ErrorKind::AddrInUse)
}

fn unreadable_dir(dir: &Path, nodes: &[state::Node]) -> Option<String> {
    let mut dirs = nodes.iter().map(|node| node_dir(dir, &node.name));
    dirs.find(|dir| dir.join(UNREADABLE_FILE).exists()).map(|dir| dir.display().to_string())
}

fn describe(dir: &Path) -> Option<Machine> {
    let up = State::load(dir).ok()??;
    let running: ClusterFile = read_json(&dir.join("cluster.json")).unwrap_or_default();
    let known = presence::load(dir);
    let error_of = |name: &Name| running.nodes.iter().find(|node| node.name == name.as_str())?.error.clone();
    let busy_port = |nodes: &[state::Node]| {
        let failed = nodes.iter().filter(|node| error_of(&node.name).is_some());
        failed.flat_map(|node| [node.port, node.http_port]).find(|port| is_busy(*port))
    };
    let info = |Member { label, store, nodes, .. }| {
        let absence = store.absence();
        let seen_ms = known.get(&store.address()).and_then(|store| store.seen_ms);
        StoreInfo {
            // A disk that is mounted and fails is not away.
            away: if absence.is_some() || !store.is_directory() { store.away() } else { None },
            unseen: seen_ms.map(|ms| Duration::from_millis(SystemClock.now_ms().abs_diff(ms))),
            new_keys: keys::advice(dir, &label, &store),
            label: label.to_string(),
            address: store.address(),
            absence,
            free: store.free_bytes(dir),
            error: nodes.iter().find_map(|node| error_of(&node.name)),
            busy_port: busy_port(&nodes),
            unreadable_dir: unreadable_dir(dir, &nodes),
            nodes: nodes.into_iter().map(|node| node.name.into()).collect(),
        }
    };
    Some(Machine {
        lacks_store: up.lacks_store(),
        expiring_keys: keys::expiring_keys(dir, &up),
        stores: up.stores.into_iter().map(info).collect(),
        witness_busy_port: busy_port(up.witness.as_slice()),
        witness: up.witness.map(|node| node.name.into()),
        is_on_demand: on_demand::maintained_ms(dir).is_some(),
        dir: dir.display().to_string(),
        dir_flag: dir_flag(dir),
        is_taken_over: false,
        aliases: Default::default(),
    })
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_str(&read_text(path).ok()?).ok()
}

fn aliases_dir(profile: Option<&Path>) -> Option<PathBuf> {
    let is_default =
        || Defaults::load().ok().flatten().is_some_and(|defaults| Some(&*defaults.profile) == profile);
    Some(dir(profile).or_else(|| home::state_dir().ok().filter(|_| is_default()))?.join("job-aliases"))
}

/// Removes the causes of failures that earlier releases have kept here, since they may hold secrets.
pub fn remove_earlier_causes(profile: Option<&Path>) {
    aliases_dir(profile).inspect(|dir| drop(std::fs::remove_dir_all(dir.with_file_name("failed-jobs"))));
}

fn aliases(profile: Option<&Path>) -> std::collections::BTreeMap<String, String> {
    let files = aliases_dir(profile).and_then(|dir| dir.read_dir().ok());
    files.into_iter().flatten().flatten().filter_map(|file| read_json(&file.path())).collect()
}

/// Records the name that a job's alias stands for, so that this machine's findings can show it.
pub fn note_alias(profile: Option<&Path>, alias: &Name, name: &Name) {
    let Some(dir) = aliases_dir(profile) else { return };
    let text = serde_json::json!([alias.as_str(), name.as_str()]).to_string();
    let path = dir.join(format!("{alias}.json"));
    if let Err(error) = files::make_dir(&dir).and_then(|()| files::update(&path, &text, true)) {
        tracing::debug!(error = %error.message, "the status will show the job's alias");
    }
}
