//! Runs one node in recovery mode, in which it serves its shards for a rebuild of the catalogue.

use crate::error::Error;
use crate::provision::bucket_claim;
use crate::provision::local_node::{self, Prepared, credentials, move_away, prepare_in, read_config};
use farshore_bucket::environment::Environment;
use farshore_core::host::{Host, KvError, KvRole};
use farshore_node::catalogue_rebuild::preloaded::Preloaded;
use farshore_node::config::Config;
use farshore_node::identity::{IDENTITY_FILE, Identity};
use farshore_node::recovery::shards_only::start_recovery;
use farshore_node::recovery::{self, refuse_foreign_shards};
use std::path::Path;

/// Returns once the rebuild has finished, or `stop` resolves. `env` has the credentials of the node's store.
pub async fn serve_node(
    path: &Path,
    env: &Environment,
    take_over: bool,
    preloaded: Option<Preloaded>,
    stop: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let successor = check_shards(path, env, take_over).await?;
    let Prepared { host, config, credentials, .. } = prepare_in(path, env).await?;
    if take_over {
        recovery::take_over(&host, successor).await.map_err(Error::failure)?;
    }
    let node = start_recovery(host, config, credentials, preloaded).await.map_err(Error::failure)?;
    tokio::select! {
        biased;
        result = stop => result?,
        () = node.finished() => {}
    }
    node.stop().await;
    Ok(())
}

/// Refuses the shards of another cluster. With `take_over`, then removes the previous node's claim
/// to the data directory and the bucket. Returns this node's identity.
async fn check_shards(path: &Path, env: &Environment, take_over: bool) -> Result<Identity, Error> {
    let config = read_config(path)?;
    let local = local_node::host(&config)?;
    let own = farshore_node::run::owner(&config, &credentials(path, &config)?, local.clock.clone());
    let own = own.map_err(Error::failure)?;
    let bucket = local_node::open_store(path, env).await?;
    let shards = bucket.as_ref().map_or(local.disk.as_ref(), |bucket| bucket);
    refuse_foreign_shards(shards, config.cluster).await.map_err(Error::failure)?;
    if take_over {
        vacate(&local, &config, own).await?;
        if let Some(bucket) = bucket {
            bucket_claim::take_over(&bucket, own.to_string(), local.disk.as_ref())
                .await
                .map_err(Error::failure)?;
        }
    }
    // The node has found that the stores are ahead of its replica, which would block the rebuild.
    if config.data_dir.join(recovery::OUTDATED_FILE).exists() {
        move_replica_away(&local, &config, recovery::OUTDATED_FILE).await?;
    }
    Ok(own)
}

/// Moves another node's replica and identity away. Its votes are void under a new key.
async fn vacate(local: &Host, config: &Config, own: Identity) -> Result<(), Error> {
    let disk = local.disk.as_ref();
    let is_claimed = Identity::is_claimed(disk).await.map_err(Error::failure)?;
    if !is_claimed || own.claim(disk, local.entropy.as_ref()).await.is_ok() {
        return Ok(());
    }
    move_replica_away(local, config, IDENTITY_FILE).await
}

/// Renames the replica's directories, and then the file `last`.
async fn move_replica_away(local: &Host, config: &Config, last: &str) -> Result<(), Error> {
    if let Err(KvError::InUse) = local.kv.open(KvRole::Catalogue).await {
        let dir = config.data_dir.display();
        return Err(Error::failure(format!("a node is running in {dir}; stop it first")));
    }
    for name in ["catalogue", "raft", last] {
        move_away(&config.data_dir, name)?;
    }
    Ok(())
}
