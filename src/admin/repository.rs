//! Creates a repository, for `init`, `setup` and `invite`.

use crate::context::secret;
use crate::exit::Exit;
use farshore_client::client::NewKey;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use farshore_client::{Client, Repository, Secret};
use farshore_core::level::{FEATURE_LEVEL, LEVEL_KEYS, LEVEL_LIVE_PARTS, LEVEL_OPERATIONS};
use farshore_core::policy::{self, Policy};

/// Without a `requested` policy, the repository gets the widest that the nodes allow, and follows them.
pub(crate) async fn create(
    client: &Client,
    name: &str,
    secret: Secret,
    requested: Option<Policy>,
    mut config: RepoConfig,
) -> Result<(Repository, Policy), Exit> {
    let note = secret::note(None, None);
    let key = NewKey { secret, kdf: KdfParams::default(), note };
    // If the nodes are not upgraded yet, clients may not be either, so the repository uses the
    // formats of their time.
    let level = client.status().await.map_or(FEATURE_LEVEL, |status| status.feature_level);
    let old = level < LEVEL_KEYS;
    if level < LEVEL_LIVE_PARTS {
        config.bundle_bytes = 0;
    }
    let topology = client.topology().await?;
    let policy = requested.unwrap_or_else(|| policy::widest_default(&topology.nodes));
    let repository = client.create_repository_with(name, policy, &key, config, old).await?;
    // Ask for the level again, since a new cluster may have raised it meanwhile.
    if requested.is_none()
        && (level >= LEVEL_OPERATIONS || client.status().await?.feature_level >= LEVEL_OPERATIONS)
    {
        client.operator()?.use_default_policy(repository.id()).await.map_err(|why| {
            Exit::failure(format!(
                "repository {name} was created, but its policy may not follow the topology: {why}; run \
                 `farshore policy --survive default`"
            ))
        })?;
    }
    Ok((repository, policy))
}
