//! `farshore node`: run one, or have it leave. `run` reads the configuration and keys, builds the real seams, and runs the node until told to stop.

use crate::args::{DrainArgs, Global, NodeCommand, NodeLeaveArgs, NodeRunArgs};
use crate::exit::Exit;
use crate::recovery;
use crate::setup::read_pem;
use crate::setup::{BOOTSTRAP, Founder, make_dir, read};
use crate::signals::{listen, stop_signal};
use farshore_core::host::real::{SystemClock, TcpNet};
use farshore_core::host::{Host, real};
use farshore_node::config::{Config, Seed};
use farshore_node::disk::RealDisk;
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::disk::mount::Mount;
use farshore_node::kv::RealKv;
use farshore_node::store::{SHARDS_DIR, TEMP_DIR};
use farshore_node::{Node, StartError};
use farshore_proto::channel;
use farshore_proto::tls::{Credentials, Expect, Tls};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::SignalKind;

/// Runs the sub-command.
pub async fn run(command: NodeCommand, global: &Global) -> Result<u8, Exit> {
    match command {
        NodeCommand::Run(args) => run_node(args).await,
        NodeCommand::Join(args) => crate::invite::join_node(&args).await,
        NodeCommand::Ready(args) => ready(&args.config).await,
        NodeCommand::Leave(args) => leave(args, global).await,
        NodeCommand::Recover(args) => recovery::serve_shards(args).await,
        NodeCommand::RecoverQuorum(args) => recovery::recover_quorum(args).await,
        NodeCommand::Rejoin(args) => recovery::rejoin(args).await,
    }
}

/// Asks the node on this machine whether it takes part, as a probe does.
async fn ready(path: &Path) -> Result<u8, Exit> {
    let config = read_config(path)?;
    match &config.http {
        Some(addr) if crate::http::is_loopback(addr) => ready_by_http(addr),
        // There a certificate is asked for, as for everything else; so everything else can be asked as well.
        _ => ready_by_grpc(path, &config).await,
    }
}

async fn ready_by_grpc(path: &Path, config: &Config) -> Result<u8, Exit> {
    let tls = Tls::new(&credentials(path, config)?, Arc::new(SystemClock)).map_err(Exit::failure)?;
    let addr = from_here(&config.listen);
    let line = channel::connect(Arc::new(TcpNet), Arc::new(tls), addr.clone(), Expect::AnyNode);
    let asked = tokio::time::timeout(PROBE, channel::is_serving(line)).await;
    match asked.unwrap_or_else(|_| Err("it takes too long".into())) {
        Ok(true) => {
            println!("ready");
            Ok(crate::exit::OK)
        }
        Ok(false) => {
            Err(Exit::code(crate::exit::UNAVAILABLE, "not ready: it has no leader, or the cluster misses it"))
        }
        Err(why) => Err(Exit::code(crate::exit::UNAVAILABLE, format!("no answer from {addr}: {why}"))),
    }
}

/// Where this machine reaches a node that listens there. Others may come through a balancer that waits for it to be ready.
fn from_here(listen: &str) -> String {
    match listen.parse::<SocketAddr>() {
        Ok(addr) if addr.ip().is_unspecified() => {
            let own = if addr.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            SocketAddr::new(own, addr.port()).to_string()
        }
        _ => listen.into(),
    }
}

/// For how long a node may think about whether it is ready.
const PROBE: Duration = Duration::from_secs(5);

fn ready_by_http(addr: &str) -> Result<u8, Exit> {
    use std::io::{Read, Write};
    let silent =
        |e: std::io::Error| Exit::code(crate::exit::UNAVAILABLE, format!("no answer from {addr}: {e}"));
    let mut stream = std::net::TcpStream::connect(addr).map_err(silent)?;
    stream.set_read_timeout(Some(PROBE)).map_err(silent)?;
    stream
        .write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .map_err(silent)?;
    let mut answer = String::new();
    stream.take(1 << 16).read_to_string(&mut answer).map_err(silent)?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if head.starts_with("HTTP/1.1 200") {
        println!("ready");
        return Ok(crate::exit::OK);
    }
    let why: serde_json::Value = serde_json::from_str(body.trim()).unwrap_or_default();
    Err(Exit::code(
        crate::exit::UNAVAILABLE,
        format!("not ready: {}", why["error"].as_str().unwrap_or(body.trim())),
    ))
}

/// The operator's order to drain, for whoever sits at the node's own machine.
async fn leave(args: NodeLeaveArgs, global: &Global) -> Result<u8, Exit> {
    let config = read_config(&args.config)?;
    let drain = DrainArgs { node: config.name.to_string(), cancel: false, recode: false, wait: args.wait };
    crate::topology::drain(&drain, global).await
}

/// What every command about a node on this machine begins with.
pub struct Prepared {
    /// The real seams, below the node's data directory.
    pub host: Host,
    /// The node's configuration.
    pub config: Config,
    /// Its keys.
    pub credentials: Credentials,
    /// Where the permission to found the cluster lies, if there is one.
    founding: PathBuf,
}

/// Reads configuration and keys.
pub async fn prepare(path: &Path) -> Result<Prepared, Exit> {
    let mut config = read_config(path)?;
    let beside = path.parent().unwrap_or(Path::new("."));
    let founding = beside.join(BOOTSTRAP);
    if founding.exists() {
        config.bootstrap = Some(read_founders(&founding)?);
    }
    let credentials = credentials(path, &config)?;
    let mut host = host(&config)?;
    if let Some(bucket) = &config.bucket {
        let owner = farshore_node::run::owner(&config, &credentials, host.clock.clone());
        let bucket = BucketDisk::open(bucket, owner.map_err(Exit::failure)?.to_string());
        let bucket = Arc::new(bucket.await.map_err(Exit::failure)?);
        host.disk = Arc::new(Mount::new(host.disk, bucket, SHARDS_DIR, TEMP_DIR));
    }
    Ok(Prepared { host, config, credentials, founding })
}

/// New certificates in the files are taken up after so long, or at once on SIGHUP.
const CERTIFICATES_EVERY: std::time::Duration = std::time::Duration::from_secs(30);

/// Takes up certificates that have changed. Half of a new set, or one of somebody else, leaves the old ones in use.
fn renew(node: &Node, path: &Path, known: &mut Credentials) {
    let found = match read_config(path).and_then(|config| credentials(path, &config)) {
        Ok(found) if found.ca_pem == known.ca_pem && found.cert_pem == known.cert_pem => return,
        Ok(found) => found,
        Err(error) => return tracing::warn!(error = %error.message, "look for new certificates"),
    };
    match node.tls().renew(&found) {
        Ok(()) => {
            tracing::info!("new certificates are in use");
            *known = found;
        }
        Err(error) => tracing::warn!(%error, "the new certificates cannot be used; the old ones stay"),
    }
}

/// A node's configuration.
pub fn read_config(path: &Path) -> Result<Config, Exit> {
    Config::parse(&read(path)?).map_err(|e| Exit::failure(format!("{}: {e}", path.display())))
}

/// The certificates and the key that a configuration names.
pub fn credentials(path: &Path, config: &Config) -> Result<Credentials, Exit> {
    let beside = path.parent().unwrap_or(Path::new("."));
    Ok(Credentials {
        cluster: config.cluster,
        ca_pem: read_pem(&beside.join(&config.credentials.ca))?,
        cert_pem: read_pem(&beside.join(&config.credentials.cert))?,
        key_pem: read_pem(&beside.join(&config.credentials.key))?,
    })
}

async fn run_node(args: NodeRunArgs) -> Result<u8, Exit> {
    if args.with_parent {
        end_with_parent()?;
    }
    let mut hangup = listen(SignalKind::hangup())?;
    let Prepared { host, config, credentials, founding } = prepare(&args.config).await?;
    let http = config.http.clone();
    let node = match Node::start(host, config, credentials.clone()).await {
        Err(retired @ StartError::Retired) => {
            println!("{retired}");
            return Ok(crate::exit::OK);
        }
        started => started.map_err(Exit::failure)?,
    };
    let _answering = match &http {
        Some(addr) => Some(crate::http::listen(&node, addr).await?),
        None => None,
    };
    let wait_and_put_away = async {
        if founding.exists() {
            node.formed().await;
            put_away(&founding)?;
        }
        std::future::pending().await
    };
    let renewing = async {
        let mut known = credentials;
        loop {
            if tokio::time::timeout(CERTIFICATES_EVERY, hangup.recv()).await.is_ok() {
                tracing::info!("SIGHUP: reloading certificates");
            }
            renew(&node, &args.config, &mut known);
        }
    };
    tokio::select! {
        biased;
        () = renewing => unreachable!("certificates are looked at for ever"),
        result = stop_signal() => result?,
        failed = wait_and_put_away => return failed,
        why = node.failed() => match node.is_retired() {
            // No failure, or a service manager would start it again for ever.
            true => println!("{why}"),
            false => return Err(Exit::failure(why)),
        },
    }
    node.stop().await;
    Ok(crate::exit::OK)
}

/// The cluster has formed: the permission to found it must not lie around for a day when this disk is empty again.
fn put_away(founding: &Path) -> Result<(), Exit> {
    std::fs::rename(founding, founding.with_extension("done"))
        .map_err(|e| Exit::failure(format!("cannot put away {}: {e}", founding.display())))
}

fn read_founders(path: &Path) -> Result<Vec<Seed>, Exit> {
    let bad = |e: &dyn std::fmt::Display| Exit::failure(format!("{}: {e}", path.display()));
    let founders: Vec<Founder> = serde_json::from_str(&read(path)?).map_err(|e| bad(&e))?;
    founders.into_iter().map(|f| Ok(Seed { id: f.id.parse().map_err(|e| bad(&e))?, addr: f.addr })).collect()
}

fn host(config: &Config) -> Result<Host, Exit> {
    let dir: PathBuf = config.data_dir.clone();
    make_dir(&dir)?;
    let disk = RealDisk::new(dir.clone());
    let kv = RealKv::with_cache(dir, config.cache);
    Ok(Host { disk: Arc::new(disk), kv: Arc::new(kv), ..real::client_host() })
}

fn end_with_parent() -> Result<(), Exit> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
        .map_err(|e| Exit::failure(format!("cannot follow the parent process: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It went by way of the address that others use: a balancer that sends nobody to a pod before it is ready.
    #[test]
    fn a_node_is_asked_for_its_readiness_where_it_listens() {
        assert_eq!(from_here("0.0.0.0:7400"), "127.0.0.1:7400");
        assert_eq!(from_here("[::]:7400"), "[::1]:7400");
        for listen in ["10.0.0.5:7400", "a1.example.org:7400"] {
            assert_eq!(from_here(listen), listen);
        }
    }
}
