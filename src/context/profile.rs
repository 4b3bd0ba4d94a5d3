//! Connects to the cluster and opens the repository that the global flags name.

use crate::args::Global;
use crate::context::offline::{self, Need};
use crate::context::{cache, files, known_nodes, local_cluster, on_demand, secret};
use crate::exit::{self, Exit};
use crate::health::status::name_of;
use crate::output::{progress, terminal, text};
use farshore_client::client::{Access, Freshness};
use farshore_client::crypto::Secret;
use farshore_client::{Client, Error, Repository, SealedRepository};
use farshore_core::host::{Host, WallClock, real};
use farshore_proto::profile::Profile;
use farshore_proto::tls::days_left;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A certificate that expires in fewer days than this causes a warning.
const DAYS_FEW: u64 = 30;

/// Timeout for what a command can do without: node names for an error message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

impl From<farshore_client::Error> for Exit {
    fn from(error: farshore_client::Error) -> Self {
        Exit { code: error.exit_code(), message: error.to_string() }
    }
}

/// Connects to the cluster of the profile, or to the stores of `--store`.
pub async fn connect(global: &Global) -> Result<Client, Exit> {
    if !global.stores.is_empty() {
        return Ok(find(global, Need::Data).await?.0);
    }
    let (profile, host) = prepare(global).await?;
    let cluster = profile.cluster;
    let client =
        Client::connect_as(host, profile, freshness(global)).await.map_err(|why| explain(why, global))?;
    known_nodes::remember(cluster, &client);
    configure(client, global).await
}

/// Connects and finds the repository, so that a wrong name does not prompt for a passphrase.
async fn find(global: &Global, need: Need) -> Result<(Client, SealedRepository), Exit> {
    if !global.stores.is_empty() {
        let name = repo_name(global)?;
        let client = configure(offline::connect(global, name, need).await?, global).await?;
        let sealed = client.find_repository(name).await?;
        return Ok((client, sealed));
    }
    let (name, (profile, host)) = (repo_name(global)?, prepare(global).await?);
    let cluster = profile.cluster;
    let (client, sealed) = Client::connect_and_find(host, profile, freshness(global), name)
        .await
        .map_err(|why| explain(why, global))?;
    known_nodes::remember(cluster, &client);
    Ok((configure(client, global).await?, sealed))
}

/// A stopped `up` is no fault of the network.
fn explain(error: Error, global: &Global) -> Exit {
    local_cluster::stopped(global)
        .filter(|_| error.exit_code() == exit::UNAVAILABLE)
        .unwrap_or_else(|| error.into())
}

/// Starts a cluster that runs on demand, reads the profile, and warns if its certificate expires soon.
async fn prepare(global: &Global) -> Result<(Profile, Host), Exit> {
    if let Some(dir) =
        local_cluster::up(global).filter(|dir| on_demand::is_enabled(dir) && !global.is_passive)
    {
        on_demand::hold(&dir, global.job_environment.as_deref()).await?;
    }
    let (mut profile, host) = farshore_client::local::profile_and_host(profile_path(global)?)?;
    known_nodes::recall(&mut profile);
    if !global.quiet
        && let Ok(Some(days @ ..DAYS_FEW)) = days_left(&profile.credentials(), real::SystemClock.now_ms())
    {
        terminal::warn(
            global,
            &format!("the certificate of this machine expires in {days} days; see farshore doctor"),
        );
    }
    Ok((profile, host))
}

fn freshness(global: &Global) -> Freshness {
    if global.stale { Freshness::AsFound } else { Freshness::Confirmed }
}

/// Applies the global flags to a new client.
async fn configure(client: Client, global: &Global) -> Result<Client, Exit> {
    let mut client = client.with_notices(Arc::new(progress::Notices(global.clone())));
    if let Some(selected) = cache::selected(global)? {
        if global.cleanup_cache {
            cache::remove_old(&selected, global);
        }
        client = client.with_cache(selected);
    }
    if let Some(home) = &global.near {
        client = client.near(home).await?;
    }
    let warned = global.clone();
    farshore_core::transfer::on_outage(Box::new(move |text| crate::output::terminal::warn(&warned, text)));
    if global.limit_upload.is_some() || global.limit_download.is_some() {
        client = client.limited(global.limit_upload.clone(), global.limit_download.clone());
    }
    if global.stale && global.stores.is_empty() {
        warn_stale(&client, global).await?;
    }
    Ok(client)
}

/// Warns how old the catalogue may be, because no quorum confirms a stale read.
async fn warn_stale(client: &Client, global: &Global) -> Result<(), Exit> {
    let status = client.status().await?;
    let name = name_of(&status, status.answering);
    let age = real::SystemClock.now_ms().saturating_sub(status.catalogue_ms);
    let text = format!(
        "stale: reading the catalogue from {name} or another replica without a quorum; it last changed \
         {} (log entry {}), and later snapshots are not shown",
        text::ago(age),
        status.applied
    );
    terminal::warn(global, &text);
    Ok(())
}

/// Reads the profile that the flags or the environment name.
pub fn read_profile(global: &Global) -> Result<Profile, Exit> {
    Ok(farshore_client::local::profile(profile_path(global)?)?)
}

fn profile_path(global: &Global) -> Result<&Path, Exit> {
    let Some(path) = &global.profile else {
        return Err(Exit::failure(
            "no cluster specified: run `farshore setup`, or give --profile FILE or set FARSHORE_PROFILE; without a cluster, --store reads the stores",
        ));
    };
    if global.is_default_profile && matches!(path.try_exists(), Ok(false)) {
        return Err(Exit::failure(format!(
            "the default cluster is gone: {} does not exist. Continue from its stores with `farshore setup --recover STORE...`",
            path.display()
        )));
    }
    Ok(path)
}

/// Replaces node ids in an error with node names, if the topology can be loaded in time.
pub async fn with_node_names(mut exit: Exit, global: &Global) -> Exit {
    let global = &Global { is_passive: true, ..global.clone() };
    let names = async { connect(global).await.ok()?.topology().await.ok() };
    let Ok(Some(topology)) = tokio::time::timeout(LOOKUP_TIMEOUT, names).await else { return exit };
    for node in &topology.nodes {
        exit.message = exit.message.replace(&node.id.to_string(), node.name.as_str());
    }
    exit
}

/// The name of the repository, from the flags or the environment.
pub fn repo_name(global: &Global) -> Result<&str, Exit> {
    let given = global.repo.as_deref().filter(|name| !name.is_empty());
    given.ok_or_else(|| Exit::failure("no repository specified: give -r NAME or set FARSHORE_REPOSITORY; `farshore setup` creates a default one"))
}

/// Reads the name of a repository from a file.
pub fn repo_name_in(file: &Path) -> Result<String, Exit> {
    let name = files::read(file)?.trim().to_owned();
    if name.is_empty() {
        Err(Exit::failure(format!("{} is empty: it should name the repository", file.display())))
    } else {
        Ok(name)
    }
}

/// Connects and opens the repository.
pub async fn open(global: &Global) -> Result<Repository, Exit> {
    let (client, sealed) = find(global, Need::Data).await?;
    unlock(global, |secret| client.unlock_with(sealed.clone(), secret)).await
}

/// Like [`open`], for a command that reads only the catalogue.
pub async fn open_for_listing(global: &Global) -> Result<Repository, Exit> {
    let (client, sealed) = find(global, Need::Catalogue).await?;
    unlock(global, |secret| client.unlock_with(sealed.clone(), secret)).await
}

/// Like [`open`], for reading file contents. It connects to the storage nodes meanwhile.
pub async fn open_for_transfer(global: &Global) -> Result<Repository, Exit> {
    let (client, sealed) = find(global, Need::Data).await?;
    client.warm_up();
    let client = with_read_prices(client, global).await;
    unlock(global, |secret| client.unlock_with(sealed.clone(), secret)).await
}

/// Like [`open_for_transfer`], but also accepts a put-only key.
pub async fn open_any_key(global: &Global) -> Result<Access, Exit> {
    let (client, sealed) = find(global, Need::Data).await?;
    client.warm_up();
    unlock(global, |secret| client.unlock_as_allowed(sealed.clone(), secret)).await
}

/// Opens the repository through an existing client.
pub async fn open_with(global: &Global, client: Client) -> Result<Repository, Exit> {
    let name = repo_name(global)?.to_owned();
    // Looks the repository up first, so that a wrong name does not prompt for a passphrase.
    let sealed = client.find_repository(&name).await?;
    let client = with_read_prices(client, global).await;
    unlock(global, |secret| client.unlock_with(sealed.clone(), secret)).await
}

/// Prefers the stores that cost least. Prices need a quorum, and no read depends on them.
async fn with_read_prices(client: Client, global: &Global) -> Client {
    if global.stale {
        return client;
    }
    client.preferring_cheap_stores().await.unwrap_or(client)
}

/// Tries each interpretation of the secret until one is not rejected as wrong.
async fn unlock<T, F>(global: &Global, attempt: impl Fn(Secret) -> F) -> Result<T, Exit>
where
    F: Future<Output = farshore_client::Result<T>>,
{
    unlock_with(secret::candidates(global)?, attempt).await
}

/// Like [`unlock`], with secrets that were already read.
pub async fn unlock_with<T, F>(
    (first, others): (Secret, Vec<Secret>),
    attempt: impl Fn(Secret) -> F,
) -> Result<T, Exit>
where
    F: Future<Output = farshore_client::Result<T>>,
{
    let mut opened = attempt(first).await;
    for secret in others {
        if matches!(opened, Err(Error::WrongPassword(_))) {
            opened = attempt(secret).await;
        }
    }
    Ok(opened?)
}
