//! A cluster inside the program.

use crate::connector::Connector;
use crate::error::{Error, Result};
use crate::process::{cluster_runtime, release_free_memory};
use crate::provision::directory;
use crate::provision::service::Services;
use crate::up::lifecycle::{Ended, Lifecycle};
use crate::up::state::State;
use crate::up::supervisor::{self, Supervisor};
use crate::up::{change, layout, line, note, plan};
use crate::{files, on_demand, recovery};
use farshore_client::Client;
use futures_util::FutureExt;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The directory, stores and settings of an [`Embedded`] cluster.
#[derive(Clone)]
#[must_use = "no cluster runs before `start`"]
pub struct EmbeddedOptions {
    dir: PathBuf,
    stores: Vec<OsString>,
    settings: Vec<String>,
    recovers: bool,
}

/// A cluster whose nodes run on threads of this program. It needs no `farshore` program.
///
/// Its directory is the same as that of `farshore up`, so either can start it, and commands can use its
/// `profile.toml`. It repairs and collects garbage while it runs. It sends no notifications and serves no HTTP.
///
/// A backup succeeds only once the stores alone can restore it, so ending the program without
/// [`stop`](Self::stop) loses nothing. Dropping the value stops the nodes in the background.
///
/// ```no_run
/// # async fn example() -> farshore_sdk::Result<()> {
/// use farshore_sdk::{CreateOptions, Embedded};
///
/// let cluster = Embedded::at("/var/lib/app/cluster")
///     .store("aws/eu", "s3://bucket/app")
///     .store("home/nas", "/mnt/nas/app")
///     .start()
///     .await?;
/// let repository = cluster.client().create("main", "a passphrase", CreateOptions::default()).await?;
/// cluster.stop().await;
/// # Ok(())
/// # }
/// ```
pub struct Embedded {
    client: Client,
    profile: PathBuf,
    supervisor: Arc<Supervisor>,
    thread: Thread,
}

/// The thread that owns the nodes and the lock on their directory.
struct Thread {
    /// Dropping it stops the nodes.
    running: oneshot::Sender<()>,
    /// Closes when the lock is released.
    ended: oneshot::Receiver<()>,
}

type Ready = oneshot::Sender<Result<(PathBuf, Arc<Supervisor>)>>;

impl EmbeddedOptions {
    /// Adds a store. The `label` is its failure domain, `PROVIDER/REGION`. The `address` is a directory, a
    /// bucket's URL or a remote of rclone, with any options, as `farshore setup` takes it.
    pub fn store(mut self, label: &str, address: impl AsRef<OsStr>) -> Self {
        self.stores.push([label.as_ref(), "=".as_ref(), address.as_ref()].into_iter().collect());
        self
    }

    /// Changes a setting of the nodes, such as `timing.grace` to `7d`.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.settings.push(format!("{key}={value}"));
        self
    }

    /// Continues a lost cluster from its stores, if the directory holds none. That locks the old cluster out,
    /// should it still run. Stores that lack data or hold several histories are refused, and stay as they are.
    ///
    /// A directory that holds a cluster is resumed, so the call can be repeated, also after a kill.
    pub fn recover(self) -> Self {
        EmbeddedOptions { recovers: true, ..self }
    }

    /// Creates the cluster or resumes it, and returns once it is ready.
    ///
    /// The directory remembers the stores and settings, so a store that is left out stays. New stores are
    /// tested first, and one that holds another cluster's shards is refused.
    pub async fn start(self) -> Result<Embedded> {
        let (running, stopped) = oneshot::channel();
        let (ending, ended) = oneshot::channel();
        let thread = Thread { running, ended };
        let (ready, started) = oneshot::channel();
        let cannot_start =
            |why: &dyn std::fmt::Display| Error::failure(format!("cannot start the nodes: {why}"));
        let runtime = cluster_runtime().map_err(|why| cannot_start(&why))?;
        std::thread::spawn(move || {
            let lock = runtime.block_on(self.run(ready, stopped));
            // A store that hangs must not keep this thread.
            runtime.shutdown_timeout(farshore_node::cohort::STOP_WAIT);
            drop((lock, ending));
        });
        let connected = async {
            let (dir, supervisor) = started.await.map_err(|why| cannot_start(&why))??;
            let profile = dir.join("profile.toml");
            Ok((Client::from_profile(&profile).await?, profile, supervisor))
        };
        match connected.await {
            Ok((client, profile, supervisor)) => Ok(Embedded { client, profile, supervisor, thread }),
            Err(error) => {
                thread.stop().await;
                Err(error)
            }
        }
    }

    /// Runs the nodes until `stopped` closes. Returns the lock, which must outlast the runtime.
    async fn run(self, ready: Ready, stopped: oneshot::Receiver<()>) -> Option<File> {
        let prepared = self.prepare().await;
        let started = prepared.and_then(|(dir, lock, state)| {
            Ok((Arc::new(supervisor::start(&dir, &state, Services::default())?), dir, lock, state))
        });
        let (supervisor, dir, lock, state) = match started {
            Ok(started) => started,
            Err(error) => return ready.send(Err(error)).ok().and(None),
        };
        let mut ready = Some(ready);
        let started = async {
            supervisor::wait_until_ready(&dir, &state, &supervisor, true).await?;
            note::write_missing(&dir, &state).await;
            Ok(())
        };
        let serve = async |()| {
            ready.take().map(|ready| ready.send(Ok((dir.clone(), supervisor.clone()))));
            std::future::pending().await
        };
        let mut lifecycle = Lifecycle::new(&supervisor);
        lifecycle.on_sleep = release_free_memory;
        lifecycle.give_up =
            Box::pin(supervisor::stalled(&supervisor).map(|why| Err(Error::unavailable(why))));
        let error = match Box::pin(lifecycle.run(started, serve, stopped.map(|_| Ok(())))).await {
            Ok(Ended::Stopped) => return Some(lock),
            Ok(Ended::NeedsRecovery(why)) => Error::failure(format!(
                "{why}; continue with: farshore setup --recover --dir {}",
                files::shell_word(&dir)
            )),
            Err(error) => error,
        };
        match ready {
            Some(ready) => drop(ready.send(Err(error))),
            None => crate::process::warn(&error.message),
        }
        Some(lock)
    }

    /// Locks the directory, tests the stores and writes the nodes' files. Then finishes any recovery.
    async fn prepare(&self) -> Result<(PathBuf, File, State)> {
        let given = change::parse_stores(&self.stores)?;
        if on_demand::is_enabled(&self.dir) {
            let dir = self.dir.display();
            return Err(Error::failure(format!(
                "{dir} belongs to `farshore setup`; use it through a Connector"
            )));
        }
        let (dir, lock) = directory::lock(&self.dir, "cluster").await?;
        let request = recovery::Request::new(|text| tracing::info!("{text}"));
        let configure = |state: &mut State| state.apply_settings(&self.settings);
        let saved = State::load(&dir)?;
        if saved.is_none() {
            plan::check_unused(&dir, given.is_empty())?;
        }
        let mut state = match saved {
            Some(state) if state.recovery.is_some() && !self.recovers => {
                let next = format!("farshore up --dir {}", files::shell_word(&dir));
                return Err(Error::failure(format!(
                    "a recovery has not finished; finish it with `recover`, or with: {next}"
                )));
            }
            None if self.recovers => {
                recovery::plan(&dir, given, None, &configure, &request).await?.accept().await?
            }
            saved => {
                let mut state = saved.unwrap_or_else(State::new);
                configure(&mut state)?;
                plan::apply(&dir, &mut state, given, &[]).await?;
                state
            }
        };
        line::configure(&state)?;
        layout::write(&dir, &mut state)?;
        Box::pin(recovery::finish(&dir, &mut state, &request)).await?;
        Ok((dir, lock, state))
    }
}

impl Embedded {
    /// Begins to describe the cluster whose keys and catalogue are in `dir`, or will be.
    pub fn at(dir: impl Into<PathBuf>) -> EmbeddedOptions {
        EmbeddedOptions { dir: dir.into(), stores: Vec::new(), settings: Vec::new(), recovers: false }
    }

    /// A client with an administrator's rights.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Connects to this cluster, for example to ask for its [health](Connector::health).
    pub fn connector(&self) -> Connector {
        Connector::new(&self.profile)
    }

    /// Ends the nodes of a store without a shutdown, as an outage would. They return at the next start.
    pub async fn kill(&self, label: &str) -> Result<()> {
        match supervisor::kill(&self.supervisor, label).await {
            0 => Err(Error::failure(format!("the cluster has no store with the label {label:?}"))),
            _ => Ok(()),
        }
    }

    /// Stops the nodes, and returns once the directory is free.
    pub async fn stop(self) {
        self.thread.stop().await;
    }
}

impl Thread {
    async fn stop(self) {
        drop(self.running);
        let _closed = self.ended.await;
    }
}
