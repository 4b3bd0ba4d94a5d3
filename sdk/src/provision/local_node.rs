//! The configuration, credentials and storage of the node on this machine.

use crate::error::Error;
use crate::files::{make_dir, read, read_pem};
use crate::provision::bucket_claim;
use crate::provision::setup::{BOOTSTRAP, InitialVoter};
use farshore_bucket::environment::Environment;
use farshore_core::host::{Disk, Host, WallClock, real};
use farshore_core::os;
use farshore_node::config::{Config, Seed};
use farshore_node::disk::RealDisk;
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::disk::mount::Mount;
use farshore_node::kv::RealKv;
use farshore_node::store::{SHARDS_DIR, TEMP_DIR};
use farshore_proto::tls::Credentials;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Everything needed to open the node on this machine.
pub struct Prepared {
    /// The real I/O implementations, rooted at the node's data directory.
    pub host: Host,
    /// The node's configuration.
    pub config: Config,
    /// The node's certificates and key.
    pub credentials: Credentials,
    /// Path of `bootstrap.json`, which exists only on the node that bootstraps the cluster.
    pub bootstrap_file: PathBuf,
}

/// Loads the node's configuration and credentials, and opens its storage.
pub async fn prepare(path: &Path) -> Result<Prepared, Error> {
    prepare_in(path, &Environment::of_process()).await
}

/// Like [`prepare`], with the credentials of the store in `env`.
pub(crate) async fn prepare_in(path: &Path, env: &Environment) -> Result<Prepared, Error> {
    let mut prepared = prepare_local(path)?;
    if let Some(bucket) = open_store(path, env).await? {
        let bucket = bucket_claim::claim(bucket, prepared.owner()?, prepared.host.disk.as_ref())
            .await
            .map_err(Error::failure)?;
        prepared.mount(Arc::new(bucket));
    }
    Ok(prepared)
}

impl Prepared {
    /// The name under which the node claims its bucket.
    pub(crate) fn owner(&self) -> Result<String, Error> {
        let owner = farshore_node::run::owner(&self.config, &self.credentials, self.host.clock.clone());
        Ok(owner.map_err(Error::failure)?.to_string())
    }

    /// Puts the node's shards in a bucket.
    pub(crate) fn mount(&mut self, bucket: Arc<dyn Disk>) {
        self.host.disk = Arc::new(Mount::new(self.host.disk.clone(), bucket, SHARDS_DIR, TEMP_DIR));
    }
}

/// Like [`prepare`], without the node's bucket.
pub(crate) fn prepare_local(path: &Path) -> Result<Prepared, Error> {
    let mut config = read_config(path)?;
    let beside = path.parent().unwrap_or(Path::new("."));
    let bootstrap_file = beside.join(BOOTSTRAP);
    if bootstrap_file.exists() {
        config.bootstrap = Some(read_initial_voters(&bootstrap_file)?);
    }
    let credentials = credentials(path, &config)?;
    Ok(Prepared { host: host(&config)?, config, credentials, bootstrap_file })
}

/// Reads and parses a `node.toml`.
pub fn read_config(path: &Path) -> Result<Config, Error> {
    Config::parse(&read(path)?).map_err(|e| Error::failure(format!("{}: {e}", path.display())))
}

/// Connects to the `[store]` of a `node.toml`, without claiming it.
pub(crate) async fn open_store(path: &Path, env: &Environment) -> Result<Option<BucketDisk>, Error> {
    let Some(remote) = read_config(path)?.store else { return Ok(None) };
    BucketDisk::connect(&remote, env).await.map(Some).map_err(Error::failure)
}

/// Loads the certificates and the key that a configuration names.
pub fn credentials(path: &Path, config: &Config) -> Result<Credentials, Error> {
    let beside = path.parent().unwrap_or(Path::new("."));
    Ok(Credentials {
        cluster: config.cluster,
        ca_pem: read_pem(&beside.join(&config.credentials.ca))?,
        cert_pem: read_pem(&beside.join(&config.credentials.cert))?,
        key_pem: read_pem(&beside.join(&config.credentials.key))?,
    })
}

/// Renames a file or directory to an unused name and returns that. `None` if it does not exist.
pub fn move_away(dir: &Path, name: &str) -> Result<Option<PathBuf>, Error> {
    let from = dir.join(name);
    if !from.exists() {
        return Ok(None);
    }
    let to = dir.join(format!("{name}.given-up-{}", real::SystemClock.now_ms()));
    let moved = std::fs::rename(&from, &to).and_then(|()| std::fs::File::open(dir)?.sync_all());
    moved.map_err(|e| Error::failure(format!("cannot move {} away: {e}", from.display())))?;
    Ok(Some(to))
}

/// Holds the process id of the parent, which may end before its child can ask for that id.
pub const PARENT_VARIABLE: &str = "_FARSHORE_PARENT";

/// Makes this process exit when the one that started it does.
pub fn end_with_parent() -> Result<(), Error> {
    let parent = os::end_with_parent()
        .map_err(|e| Error::failure(format!("cannot set the parent-death signal: {e}")))?;
    match std::env::var(PARENT_VARIABLE) {
        Ok(id) if id.parse() != Ok(parent) => Err(Error::failure("the parent process has ended")),
        _ => Ok(()),
    }
}

fn read_initial_voters(path: &Path) -> Result<Vec<Seed>, Error> {
    let bad = |e: &dyn std::fmt::Display| Error::failure(format!("{}: {e}", path.display()));
    let initial_voters: Vec<InitialVoter> = serde_json::from_str(&read(path)?).map_err(|e| bad(&e))?;
    initial_voters
        .into_iter()
        .map(|f| Ok(Seed { id: f.id.parse().map_err(|e| bad(&e))?, addr: f.addr }))
        .collect()
}

/// The real I/O implementations on the data directory, without the bucket.
pub fn host(config: &Config) -> Result<Host, Error> {
    let dir: PathBuf = config.data_dir.clone();
    make_dir(&dir)?;
    let disk = RealDisk::new(dir.clone());
    let kv = RealKv::with_cache(dir, config.cache);
    Ok(Host { disk: Arc::new(disk), kv: Arc::new(kv), ..real::client_host() })
}
