//! Starts the cluster of `farshore setup` when a command needs it. It stops by itself once it is idle.
#![expect(missing_docs, reason = "the names say it")]

use crate::control::{Connection, Maintenance, Reply, Request};
use crate::error::Error;
use crate::{files, spawn};
use farshore_bucket::environment::Environment;
use farshore_core::host::task::Owned;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::os::{self, MetadataExt, OpenOptionsExt};
use farshore_core::waits::Wait;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Child;
use tokio::time::sleep;

/// Its presence lets commands start the cluster.
pub(crate) const SETTINGS_FILE: &str = "on-demand.toml";
/// What the last start printed. A lock on it is the right to start the cluster.
pub(crate) const START_LOG: &str = "start.log";
/// When maintenance last finished, in Unix milliseconds.
pub const MAINTAINED_FILE: &str = "maintained";

/// The variables of a command that the cluster gets besides the saved ones. None holds a passphrase.
const PASSED_ON: [&str; 6] = ["HOME", "SSH_AUTH_SOCK", "TMPDIR", "TZ", "FARSHORE_LOG", "FARSHORE_LOG_FORMAT"];
const POLL: Duration = Duration::from_millis(10);
/// A start after a crash lists every store, which takes minutes in a large one.
const START_MAX: Duration = Duration::from_secs(1_800);
/// The pause before a running command tries again to start a cluster that has failed.
const RESTART_PAUSE: Duration = Duration::from_secs(30);
/// How long a released cluster may take for its last maintenance and notifications.
const STOP_MAX: Duration = Duration::from_secs(300);

/// Keeps a cluster running until it is dropped.
pub struct Hold(#[expect(dead_code, reason = "dropping it ends the task")] Owned);

/// How to start a cluster.
pub struct Starter {
    /// The `farshore` program. A bare name is looked up on the saved and the current `PATH`.
    pub program: PathBuf,
    pub env: Environment,
}

/// The contents of `on-demand.toml`.
#[derive(Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The repository that the recovery sheet names.
    pub repository: String,
    /// How long the cluster waits for another command.
    pub linger_seconds: u32,
    /// The variables of the shell that ran `setup`.
    pub environment: BTreeMap<String, String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { repository: "main".into(), linger_seconds: 15, environment: BTreeMap::new() }
    }
}

impl Settings {
    pub fn load(dir: &Path) -> Result<Self, Error> {
        if is_enabled(dir) { files::read_toml(&dir.join(SETTINGS_FILE)) } else { Ok(Settings::default()) }
    }

    /// A proxy's URL may hold a password.
    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        let text = toml::to_string(self).map_err(Error::failure)?;
        let text = format!("# While this file exists, any command starts the cluster.\n{text}");
        files::write(&dir.join(SETTINGS_FILE), &text, true)
    }
}

pub fn is_enabled(dir: &Path) -> bool {
    dir.join(SETTINGS_FILE).exists()
}

/// Whether a process has claimed the cluster's directory.
pub fn is_running(dir: &Path) -> bool {
    files::is_locked(&dir.join("lock"))
}

/// Starts the cluster if necessary, and keeps it running. Returns `None` if another user runs it.
pub async fn hold(dir: PathBuf, starter: Starter) -> Result<Option<Hold>, Error> {
    let late =
        |_| cannot_start(format!("it does not get ready; see the logs in {}", dir.join("nodes").display()));
    let _wait = Wait::for_named("the cluster to start");
    let connection = tokio::time::timeout(START_MAX, attach(&dir, &starter)).await.map_err(late)??;
    Ok(connection.map(|connection| Hold(Owned::spawn(keep_attached(dir, starter, connection)))))
}

/// Lets the cluster stop without lingering, and returns whether it has.
pub async fn release(dir: &Path) -> bool {
    let reply = async { Connection::ask(dir, &Request::Release).await.ok()?.receive().await };
    !matches!(reply.await, Some(Reply::Refused(_))) && stops_within(dir, STOP_MAX).await
}

async fn stops_within(dir: &Path, limit: Duration) -> bool {
    let _wait = Wait::for_named("the cluster to stop");
    let stopped = async {
        while is_running(dir) {
            sleep(POLL).await;
        }
    };
    tokio::time::timeout(limit, stopped).await.is_ok()
}

/// Starts the cluster again if it ends while this process runs.
async fn keep_attached(dir: PathBuf, starter: Starter, mut connection: Connection) {
    loop {
        connection.closed().await;
        match attach(&dir, &starter).await {
            Ok(Some(next)) => connection = next,
            _ => sleep(RESTART_PAUSE).await,
        }
    }
}

/// Returns `None` if another user's cluster runs, whose socket is out of reach.
async fn attach(dir: &Path, starter: &Starter) -> Result<Option<Connection>, Error> {
    let is_ours = dir.metadata().is_ok_and(|dir| dir.uid() == os::user_id());
    let mut started: Option<(Child, Option<File>)> = None;
    loop {
        if let Ok(mut connection) = Connection::ask(dir, &Request::Hold).await {
            started.iter_mut().for_each(|(_, right)| *right = None);
            match connection.receive().await {
                Some(Reply::Refused(why)) => return Err(cannot_start(why)),
                Some(_) => return Ok(Some(connection)),
                // It was stopping.
                None => {}
            }
        }
        match started.as_mut().map(|(child, _)| child.try_wait()) {
            Some(Ok(None)) => {}
            Some(Ok(Some(status))) if status.success() => started = None,
            Some(_) => return Err(cannot_start(last_line(&dir.join(START_LOG)))),
            None if !is_ours && is_running(dir) => return Ok(None),
            // Files that root created would lock the owner out.
            None if !is_ours => {
                let why = format!("{} belongs to another user; run this command as that user", dir.display());
                return Err(cannot_start(why));
            }
            None => {
                if let Some(right) = right_to_start(dir)?
                    && !is_running(dir)
                {
                    started = Some((start(dir, starter)?, Some(right)));
                }
            }
        }
        sleep(POLL).await;
    }
}

fn open_log(dir: &Path) -> Result<File, Error> {
    let path = dir.join(START_LOG);
    let opened = File::options().create(true).append(true).mode(0o600).open(&path);
    opened.map_err(|why| cannot_start(format!("cannot write {}: {why}", path.display())))
}

fn right_to_start(dir: &Path) -> Result<Option<File>, Error> {
    Ok(Some(open_log(dir)?).filter(|log| log.try_lock().is_ok()))
}

fn start(dir: &Path, Starter { program, env: current }: &Starter) -> Result<Child, Error> {
    let mut env = Settings::load(dir)?.environment;
    // Cron has a short `PATH`, which may lack rclone.
    let paths: Vec<&str> =
        [env.get("PATH"), current.0.get("PATH")].into_iter().flatten().map(String::as_str).collect();
    let path = Some(paths.join(":")).filter(|path| !path.is_empty());
    env.extend(spawn::inherited(current).into_iter().chain(path.map(|path| ("PATH".into(), path))));
    env.extend(current.0.clone().into_iter().filter(|(name, _)| PASSED_ON.contains(&name.as_str())));
    let log = open_log(dir)?;
    let mut command = spawn::detached(program);
    log.set_len(0).map_err(cannot_start)?;
    command.env_clear().envs(env).current_dir("/").stdout(open_log(dir)?).stderr(log);
    command.args(["up", "--on-demand", "--quiet", "--dir"]).arg(dir);
    command.spawn().map_err(|why| cannot_start(format!("cannot run {}: {why}", program.display())))
}

fn last_line(log: &Path) -> String {
    let text = files::read(log).unwrap_or_default();
    text.lines().last().unwrap_or("it was killed").trim_start_matches("farshore: ").into()
}

fn cannot_start(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("cannot start the cluster: {why}"))
}

/// Stops the cluster if a command has started it. No command starts it again while the result lives.
pub async fn displace(dir: &Path) -> Result<Option<File>, Error> {
    if !is_enabled(dir) {
        return Ok(None);
    }
    let _wait = Wait::for_named("the cluster to stop");
    let mut right = right_to_start(dir)?;
    while right.is_none() {
        sleep(POLL).await;
        right = right_to_start(dir)?;
    }
    let reply = async { Connection::ask(dir, &Request::Yield).await.ok()?.receive().await };
    if !matches!(reply.await, Some(Reply::Refused(_))) {
        // The caller's claim fails if it still runs.
        stops_within(dir, RESTART_PAUSE).await;
    }
    Ok(right)
}

/// Has the running cluster in `dir` do all due maintenance.
pub async fn maintain(dir: &Path, mut on_progress: impl FnMut(&Maintenance)) -> Result<Maintenance, Error> {
    let asked = Connection::ask(dir, &Request::Maintain).await;
    let mut connection = asked
        .map_err(|why| Error::unavailable(format!("cannot reach the cluster in {}: {why}", dir.display())))?;
    loop {
        let _wait = Wait::for_stores();
        match connection.receive().await {
            Some(Reply::Progress(progress)) => on_progress(&progress),
            Some(Reply::Maintained(done)) => return Ok(done),
            Some(Reply::Refused(why)) => return Err(Error::unavailable(why)),
            _ => return Err(Error::unavailable("the cluster has stopped; run this command again")),
        }
    }
}

/// Records that no maintenance is due.
pub fn note_maintained(dir: &Path) -> Result<(), Error> {
    files::write(&dir.join(MAINTAINED_FILE), &SystemClock.now_ms().to_string(), false)
}

/// When maintenance last finished. `None` while `up` runs for good, and so keeps up by itself.
pub fn maintained_ms(dir: &Path) -> Option<u64> {
    files::read(&dir.join(MAINTAINED_FILE)).ok()?.trim().parse().ok()
}
