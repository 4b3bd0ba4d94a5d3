//! Runs a node from its `node.toml`, in a process of its own or beside others.

use super::local_node::{Prepared, credentials, prepare_with, read_config, read_options};
use super::object_lock;
use crate::exit::Exit;
use farshore_bucket::environment::Environment;
use farshore_core::host::Net;
use farshore_node::cohort::Cohort;
use farshore_node::{Node, StartError};
use farshore_proto::tls::Credentials;
use futures_util::future::BoxFuture;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::signal::unix::Signal;

/// How often the certificate files are reloaded. SIGHUP reloads them at once.
const CERTIFICATES_EVERY: std::time::Duration = std::time::Duration::from_secs(30);

/// Whether a node has its process to itself.
pub(crate) enum Hosting {
    Alone { hangup: Signal },
    Shared { net: Arc<dyn Net>, cohort: Arc<Cohort> },
}

/// How a node has ended, if not by a failure.
pub(crate) enum Ended {
    Stopped,
    /// With the message for the operator.
    Retired(String),
}

struct Started {
    node: Node,
    http: Option<String>,
    credentials: Credentials,
    bootstrap_file: PathBuf,
}

/// Runs a node until `stop` resolves. `env` has the credentials of its store.
pub(crate) async fn serve(
    path: &Path,
    env: &Environment,
    hosting: Hosting,
    mut stop: BoxFuture<'_, Result<(), Exit>>,
) -> Result<Ended, Exit> {
    let started = tokio::select! {
        biased;
        stopped = &mut stop => return stopped.map(|()| Ended::Stopped),
        started = start(path, env, &hosting) => started?,
    };
    let Some(Started { node, http, credentials, bootstrap_file }) = started else {
        return Ok(Ended::Retired(StartError::Retired.to_string()));
    };
    let _answering = match &http {
        Some(addr) => Some(crate::http::listen(&node, addr).await?),
        None => None,
    };
    let (hangup, cohort) = match hosting {
        Hosting::Alone { hangup } => (Some(hangup), None),
        Hosting::Shared { cohort, .. } => (None, Some(cohort)),
    };
    let membership = cohort.as_ref().map(|cohort| cohort.join(&node));
    let ended = tokio::select! {
        biased;
        () = keep_renewing(&node, path, credentials, hangup) => unreachable!("the reload loop never ends"),
        stopped = stop => stopped.map(|()| Ended::Stopped),
        Err(failed) = retire_bootstrap_file(&node, &bootstrap_file) => Err(failed),
        why = node.failed() => if node.is_retired() { Ok(Ended::Retired(why)) } else { Err(Exit::failure(why)) },
    }?;
    drop(membership);
    node.stop().await;
    Ok(ended)
}

/// Returns `None` if the node is retired.
async fn start(path: &Path, env: &Environment, hosting: &Hosting) -> Result<Option<Started>, Exit> {
    let Prepared { mut host, config, credentials, bootstrap_file, versioned } =
        prepare_with(path, env).await?;
    if let Some((bucket, options)) = versioned.as_ref().zip(config.bucket.as_ref()) {
        object_lock::prove_once(bucket, options, env, &config.data_dir).await?;
    }
    let (mut options, http) = (read_options(path)?, config.http.clone());
    if let Hosting::Shared { net, cohort } = hosting {
        (host.net, options.starts_with_peers) = (net.clone(), !cohort.knows_leader());
    }
    let mut node = match Node::start_with_options(host, config, options, credentials.clone()).await {
        Err(StartError::Retired) => return Ok(None),
        started => started.map_err(Exit::failure)?,
    };
    versioned.into_iter().for_each(|bucket| node.maintain_locks(bucket));
    Ok(Some(Started { node, http, credentials, bootstrap_file }))
}

async fn keep_renewing(node: &Node, path: &Path, mut known: Credentials, mut hangup: Option<Signal>) {
    loop {
        tokio::select! {
            biased;
            Some(()) = async { hangup.as_mut()?.recv().await } => tracing::info!("SIGHUP: reloading certificates"),
            () = tokio::time::sleep(CERTIFICATES_EVERY) => {}
        }
        renew(node, path, &mut known);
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
async fn retire_bootstrap_file(node: &Node, bootstrap_file: &Path) -> Result<(), Exit> {
    if !bootstrap_file.exists() {
        return Ok(());
    }
    node.formed().await;
    std::fs::rename(bootstrap_file, bootstrap_file.with_extension("done"))
        .map_err(|e| Exit::failure(format!("cannot rename {}: {e}", bootstrap_file.display())))
}
