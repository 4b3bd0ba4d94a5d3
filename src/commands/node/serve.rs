//! `farshore node run`: runs a node until it is stopped.

use crate::args::NodeRunArgs;
use crate::context::signals::{listen, stop_signal};
use crate::exit::Exit;
use crate::provision::local_node::{
    Prepared, RETIRED_FILE, credentials, end_with_parent, prepare, read_config, read_options,
};
use crate::provision::object_lock;
use farshore_node::{Node, StartError};
use farshore_proto::tls::Credentials;
use std::path::Path;
use tokio::signal::unix::SignalKind;

/// How often the certificate files are reloaded. SIGHUP reloads them at once.
const CERTIFICATES_EVERY: std::time::Duration = std::time::Duration::from_secs(30);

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

pub async fn run(args: NodeRunArgs) -> Result<u8, Exit> {
    if args.with_parent {
        end_with_parent()?;
    }
    let mut hangup = listen(SignalKind::hangup())?;
    let Prepared { host, config, credentials, bootstrap_file, versioned } = prepare(&args.config).await?;
    if let Some((bucket, options)) = versioned.as_ref().zip(config.bucket.as_ref()) {
        object_lock::prove_once(bucket, options, &config.data_dir).await?;
    }
    let (http, retired_file) = (config.http.clone(), config.data_dir.join(RETIRED_FILE));
    let _ = std::fs::remove_file(&retired_file);
    let retire = |why: &str| {
        println!("{why}");
        // Without the file, `up` merely starts the node again.
        let _ = std::fs::write(&retired_file, why);
    };
    let options = read_options(&args.config)?;
    let mut node = match Node::start_with_options(host, config, options, credentials.clone()).await {
        Err(retired @ StartError::Retired) => {
            retire(&retired.to_string());
            return Ok(crate::exit::OK);
        }
        started => started.map_err(Exit::failure)?,
    };
    versioned.into_iter().for_each(|bucket| node.maintain_locks(bucket));
    let _answering = match &http {
        Some(addr) => Some(crate::http::listen(&node, addr).await?),
        None => None,
    };
    let finish_bootstrap = async {
        if bootstrap_file.exists() {
            node.formed().await;
            retire_bootstrap_file(&bootstrap_file)?;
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
        () = renewing => unreachable!("the reload loop never ends"),
        result = stop_signal() => result?,
        failed = finish_bootstrap => return failed,
        why = node.failed() => {
            if !node.is_retired() {
                return Err(Exit::failure(why));
            }
            // Exit successfully, or a service manager would restart a retired node forever.
            retire(&why);
        }
    }
    node.stop().await;
    Ok(crate::exit::OK)
}

/// Renames `bootstrap.json` once the cluster exists. Otherwise this node would bootstrap a second
/// cluster after losing its disk.
fn retire_bootstrap_file(bootstrap_file: &Path) -> Result<(), Exit> {
    std::fs::rename(bootstrap_file, bootstrap_file.with_extension("done"))
        .map_err(|e| Exit::failure(format!("cannot rename {}: {e}", bootstrap_file.display())))
}
