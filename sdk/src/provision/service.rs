//! Runs a node from its `node.toml`, in a process of its own or beside others.
#![expect(missing_docs, reason = "the names say it")]

use super::local_node::{Prepared, credentials, prepare_local, read_config};
use super::object_lock;
use crate::error::Error;
use crate::provision::bucket_claim;
use farshore_bucket::environment::Environment;
use farshore_bucket::remote::Remote;
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::host::task::Owned;
use farshore_core::host::{Disk, Net};
use farshore_core::os::Signal;
use farshore_node::cohort::Cohort;
use farshore_node::cohort::sharing::start_in_cohort;
use farshore_node::config::Config;
use farshore_node::disk::RealDisk;
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::disk::lazy::LazyDisk;
use farshore_node::{Node, StartError};
use farshore_proto::tls::Credentials;
use futures_util::future::{BoxFuture, OptionFuture};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// How often the certificate files are reloaded. SIGHUP reloads them at once.
const CERTIFICATES_EVERY: std::time::Duration = std::time::Duration::from_secs(30);

/// Exists beside `node.toml` while the node cannot open its own files, which is no fault of its store.
pub(crate) const UNREADABLE_FILE: &str = "unreadable";

/// Whether a node has its process to itself.
pub enum Hosting {
    Alone { hangup: Signal },
    Shared { net: Arc<dyn Net>, cohort: Arc<Cohort>, connections: Option<usize> },
}

/// What the command runs beside a node.
#[derive(Clone, Copy, Default)]
pub struct Services {
    /// Serves HTTP on an address until the result is dropped.
    pub http: Option<Listen>,
    /// Sends notifications, given the paths of the `node.toml` and the data directory. Never returns.
    pub watch: Option<Watch>,
}

type Listen = for<'a> fn(&'a Node, &'a str) -> BoxFuture<'a, Result<Owned, Error>>;
type Watch = for<'a> fn(&'a Node, &'a Path, &'a Path) -> BoxFuture<'a, ()>;

/// How a node has ended, if not by a failure.
pub enum Ended {
    Stopped,
    /// With the message for the operator.
    Retired(String),
}

struct Started {
    node: Node,
    http: Option<String>,
    credentials: Credentials,
    bootstrap_file: PathBuf,
    bucket: Option<Arc<Bucket>>,
}

/// A node's bucket, which may be out of reach at the start.
struct Bucket {
    remote: Remote,
    env: Environment,
    config: Config,
    owner: String,
    connections: Option<usize>,
    /// Outlives a failed claim, because ending rclone in the middle of a login can lose its token.
    client: OnceLock<BucketDisk>,
    /// Its versions and locks, once it is connected, if it is in S3.
    versioned: OnceLock<Arc<VersionedBucket>>,
}

impl Bucket {
    async fn connect(self: Arc<Self>) -> io::Result<Arc<dyn Disk>> {
        let disk = BucketDisk::connect(&self.remote, &self.env).await?.with_connections(self.connections);
        self.client.get_or_init(|| disk.clone());
        let disk =
            bucket_claim::claim(disk, self.owner.clone(), &RealDisk::new(&self.config.data_dir)).await?;
        if let Some((versioned, options)) = disk.versioned().zip(self.remote.bucket()) {
            let proven = object_lock::prove_once(&versioned, options, &self.env, &self.config.data_dir).await;
            proven.map_err(|error| io::Error::other(error.message))?;
            self.versioned.get_or_init(|| versioned);
        }
        Ok(Arc::new(disk))
    }
}

/// Runs a node until `stop` resolves. `env` has the credentials of its store.
pub async fn serve(
    path: &Path,
    env: &Environment,
    hosting: Hosting,
    services: Services,
    mut stop: BoxFuture<'_, Result<(), Error>>,
) -> Result<Ended, Error> {
    let started = tokio::select! {
        biased;
        stopped = &mut stop => return stopped.map(|()| Ended::Stopped),
        started = start(path, env, &hosting) => started?,
    };
    let Some(Started { mut node, http, mut credentials, bootstrap_file, mut bucket }) = started else {
        return Ok(Ended::Retired(StartError::Retired.to_string()));
    };
    let _answering = match services.http.zip(http) {
        Some((listen, addr)) => Some(listen(&node, &addr).await?),
        None => None,
    };
    let data_dir = read_config(path)?.data_dir;
    let (mut hangup, cohort) = match hosting {
        Hosting::Alone { hangup } => (Some(hangup), None),
        Hosting::Shared { cohort, .. } => (None, Some(cohort)),
    };
    let membership = cohort.as_ref().map(|cohort| cohort.join(&node));
    let ended = loop {
        tokio::select! {
            biased;
            () = node.store_attached(), if bucket.is_some() => {}
            () = keep_renewing(&node, path, &mut credentials, &mut hangup) => unreachable!("the reload loop never ends"),
            Some(()) = OptionFuture::from(services.watch.map(|watch| watch(&node, path, &data_dir))) => unreachable!("the watch never ends"),
            stopped = &mut stop => break stopped.map(|()| Ended::Stopped),
            Err(failed) = retire_bootstrap_file(&node, &bootstrap_file) => break Err(failed),
            why = node.failed() => break if node.is_retired() { Ok(Ended::Retired(why)) } else { Err(Error::failure(why)) },
        }
        if let Some(versioned) = bucket.take().and_then(|bucket| bucket.versioned.get().cloned()) {
            node.maintain_locks(versioned);
        }
    }?;
    drop(membership);
    node.stop().await;
    Ok(ended)
}

/// Returns `None` if the node is retired.
async fn start(path: &Path, env: &Environment, hosting: &Hosting) -> Result<Option<Started>, Error> {
    let mut prepared = prepare_local(path)?;
    let owner = prepared.owner()?;
    let config = prepared.config.clone();
    let connections = if let Hosting::Shared { connections, .. } = hosting { *connections } else { None };
    let bucket = config.store.clone().map(|remote| {
        Arc::new(Bucket {
            remote,
            env: env.clone(),
            config,
            owner,
            connections,
            client: OnceLock::new(),
            versioned: OnceLock::new(),
        })
    });
    if let Some(bucket) = bucket.clone() {
        prepared.mount(Arc::new(LazyDisk::new(false, move || Box::pin(bucket.clone().connect()))));
    }
    let Prepared { mut host, config, credentials, bootstrap_file } = prepared;
    let http = config.http.clone();
    let started = if let Hosting::Shared { net, cohort, .. } = hosting {
        host.net = net.clone();
        start_in_cohort(cohort, host, config, credentials.clone()).await
    } else {
        Node::start(host, config, credentials.clone()).await
    };
    let dir = path.parent().unwrap_or(path);
    if matches!(hosting, Hosting::Shared { .. }) {
        let is_local = |error: &StartError| {
            matches!(error, StartError::Kv(_) | StartError::Catalogue(_) | StartError::Raft(_))
        };
        let marker = dir.join(UNREADABLE_FILE);
        let _ = if started.as_ref().is_err_and(is_local) {
            std::fs::write(marker, "")
        } else {
            std::fs::remove_file(marker)
        };
    }
    let node = match started {
        Err(StartError::Retired) => return Ok(None),
        Err(StartError::NoReplica(_) | StartError::Emptied) if matches!(hosting, Hosting::Shared { .. }) => {
            return Err(Error::failure(format!(
                "its files in {} are lost; `farshore setup --recover` rebuilds them from the stores",
                dir.display()
            )));
        }
        started => started.map_err(Error::failure)?,
    };
    Ok(Some(Started { node, http, credentials, bootstrap_file, bucket }))
}

async fn keep_renewing(node: &Node, path: &Path, known: &mut Credentials, hangup: &mut Option<Signal>) {
    loop {
        tokio::select! {
            biased;
            Some(()) = async { hangup.as_mut()?.recv().await } => tracing::info!("SIGHUP: reloading certificates"),
            () = tokio::time::sleep(CERTIFICATES_EVERY) => {}
        }
        renew(node, path, known);
    }
}

/// Reloads changed certificates. An incomplete set, or one of another node, leaves the old ones in
/// use.
fn renew(node: &Node, path: &Path, known: &mut Credentials) {
    let found = match read_config(path).and_then(|config| credentials(path, &config)) {
        Ok(found) if found.ca_pem == known.ca_pem && found.cert_pem == known.cert_pem => return,
        Ok(found) => found,
        Err(error) => return tracing::warn!(error = %error.message, "cannot reload the certificates"),
    };
    match node.tls().renew(&found) {
        Ok(()) => {
            tracing::info!("new certificates are in use");
            *known = found;
        }
        Err(error) => tracing::warn!(%error, "the new certificates cannot be used; the old ones stay"),
    }
}

/// Renames `bootstrap.json` once the cluster exists. Otherwise this node would bootstrap a second
/// cluster after losing its disk.
async fn retire_bootstrap_file(node: &Node, bootstrap_file: &Path) -> Result<(), Error> {
    if !bootstrap_file.exists() {
        return Ok(());
    }
    node.formed().await;
    std::fs::rename(bootstrap_file, bootstrap_file.with_extension("done"))
        .map_err(|e| Error::failure(format!("cannot rename {}: {e}", bootstrap_file.display())))
}
