//! Connects to the cluster and opens the repository that the global flags name.

use crate::args::Global;
use crate::exit::Exit;
use crate::input::{cache, holds, offline, secret};
use crate::output::{progress, terminal, text};
use farshore_client::client::{Access, Freshness, SealedRepository};
use farshore_client::crypto::Secret;
use farshore_client::{Client, Error, Repository};
use farshore_core::host::{WallClock, real};
use farshore_proto::profile::Profile;
use farshore_sdk::health::status::name_of;
use farshore_sdk::home::{self, Defaults};
use farshore_sdk::stores::Need;
use farshore_sdk::up::state::State;
use farshore_sdk::{Connector, files, local_cluster, on_demand};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for what a command can do without: node names for an error message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to the cluster of the profile, or to the stores of `--store`.
pub async fn connect(global: &Global) -> Result<Client, Exit> {
    if !global.stores.is_empty() {
        return Ok(find(global, Need::Data).await?.0);
    }
    configure(connector(global).await?.connect().await?, global).await
}

/// Connects and finds the repository, so that a wrong name does not prompt for a passphrase.
async fn find(global: &Global, need: Need) -> Result<(Client, SealedRepository), Exit> {
    if !global.stores.is_empty() {
        let (client, name) = offline::stores(global)?.connect(repo_name(global).ok(), need).await?;
        let client = configure(client, global).await?;
        let sealed = client.find_repository(&name).await?;
        global.found_repo.get_or_init(|| name);
        return Ok((client, sealed));
    }
    let name = repo_name(global)?;
    let (client, sealed) = connector(global).await?.repository(name).find().await?;
    Ok((configure(client, global).await?, sealed))
}

/// Starts a cluster that runs on demand. It is held for the whole process, not for one client.
async fn connector(global: &Global) -> Result<Connector, Exit> {
    if let Some(dir) =
        local_cluster::up(global.profile()).filter(|dir| on_demand::is_enabled(dir) && !global.is_passive)
    {
        holds::hold(&dir, global.job_environment.as_deref()).await?;
    }
    let freshness = if global.stale { Freshness::AsFound } else { Freshness::Confirmed };
    Ok(Connector::new(profile_path(global)?)
        .start_cluster(false)
        .freshness(freshness)
        .warn_of_expiry(!global.quiet))
}

/// Fills in what the flags and the environment leave open.
pub fn apply_defaults(defaults: Defaults, global: &mut Global) {
    (global.profile, global.is_default_profile) = (Some(defaults.profile), true);
    let is_default = *global.repo.get_or_insert_with(|| defaults.repository.clone()) == defaults.repository;
    if is_default && global.stores.is_empty() && !secret::is_given(global) {
        global.key_file = defaults.key_file;
    }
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
    let copy = match is_plain(global) {
        true => "an unconfirmed copy".into(),
        false => format!("{name} or another replica without a quorum, at log entry {}", status.applied),
    };
    let text = format!(
        "stale: reading the catalogue from {copy}; it last changed {}, and later snapshots are not shown",
        text::ago(age)
    );
    terminal::warn(global, &text);
    Ok(())
}

/// Reads the profile that the flags or the environment name.
pub fn read_profile(global: &Global) -> Result<Profile, Exit> {
    Ok(farshore_client::local::profile(profile_path(global)?)?)
}

fn profile_path(global: &Global) -> Result<&Path, Exit> {
    let pending = || State::load(&local_cluster::default_dir().ok()?).ok()??.pending_setup;
    home::require_profile(global.profile(), global.is_default_profile).map_err(|error| match pending() {
        Some(_) => Exit::failure("a recovery has not finished; if it was interrupted, run `farshore setup`"),
        None => error,
    })
}

/// Adds to an error about too few stores what is wrong with those of this machine.
pub async fn with_store_faults(mut exit: Exit, global: &Global) -> Exit {
    if client_error(&exit).is_some_and(lacks_stores) && local_cluster::up(global.profile()).is_some() {
        let global = &Global { is_passive: true, ..global.clone() };
        let report = async { local_cluster::report(&connect(global).await?, global.profile()).await };
        if let Ok(Ok(report)) = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(report)).await {
            if let Some((text, next)) = report.describe_full_home()
                && matches!(client_error(&exit), Some(farshore_client::Error::BelowFloor(_)))
            {
                exit.message = format!("{text}; {next}");
            }
            exit.message.extend(report.describe_causes().iter().map(|cause| format!("; {cause}")));
        }
    }
    exit
}

/// Replaces node ids in an error with node names, if the topology can be loaded in time.
pub async fn with_node_names(mut exit: Exit, global: &Global) -> Exit {
    if let Some(text) = describe_outage(&exit)
        && is_plain(global)
    {
        exit.message = text;
    }
    let global = &Global { is_passive: true, ..global.clone() };
    let names = async { connect(global).await.ok()?.topology().await.ok() };
    let Ok(Some(topology)) = tokio::time::timeout(LOOKUP_TIMEOUT, names).await else { return exit };
    for node in &topology.nodes {
        if is_plain(global) {
            exit.message =
                exit.message.replace(&format!("node {}", node.id), &format!("store {}", node.region));
        }
        exit.message = exit.message.replace(&node.id.to_string(), node.name.as_str());
    }
    exit
}

fn lacks_stores(error: &farshore_client::Error) -> bool {
    use farshore_client::Error::{At, BelowFloor, Unreadable};
    match error {
        At { why, .. } => lacks_stores(why),
        _ => matches!(error, BelowFloor(_) | Unreadable { .. }),
    }
}

pub fn client_error(exit: &Exit) -> Option<&farshore_client::Error> {
    std::error::Error::source(exit)?.downcast_ref()
}

/// On one machine there are no endpoints to check, and no voters to start.
fn describe_outage(exit: &Exit) -> Option<String> {
    let cause = match client_error(exit)? {
        farshore_client::Error::Unreachable { last, .. } => format!("the stores do not answer: {last}"),
        farshore_client::Error::NoQuorum { .. } => "too few copies of this machine's catalogue work".into(),
        _ => return None,
    };
    Some(format!("{cause}; earlier backups are unchanged, and `farshore status` says what to do"))
}

/// Whether text leaves out nodes, packs and shards: the user has named only stores, and has not given `-v`.
pub fn is_plain(global: &Global) -> bool {
    global.verbose == 0 && (!global.stores.is_empty() || local_cluster::up(global.profile()).is_some())
}

/// The name of the repository, from the flags or the environment, or else the only one in the stores.
pub fn repo_name(global: &Global) -> Result<&str, Exit> {
    let given = global.repo.as_ref().filter(|name| !name.is_empty());
    home::require_repository(given.or(global.found_repo.get()).map(String::as_str))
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
    open_to_read(global, Need::Data).await
}

/// Like [`open_for_transfer`], for one path of a snapshot.
pub async fn open_for_path(global: &Global) -> Result<Repository, Exit> {
    open_to_read(global, Need::Path).await
}

async fn open_to_read(global: &Global, need: Need) -> Result<Repository, Exit> {
    let (client, sealed) = find(global, need).await?;
    client.warm_up();
    let client = with_read_prices(client, global).await;
    unlock(global, |secret| client.unlock_with(sealed.clone(), secret)).await
}

/// Like [`open_for_transfer`], but also accepts a put-only key.
pub async fn open_any_key(global: &Global) -> Result<Access, Exit> {
    let (client, sealed) = find_for_backup(global).await?;
    unlock_any_key(global, &client, &sealed).await
}

/// Finds the repository, and starts to connect to the storage nodes.
pub async fn find_for_backup(global: &Global) -> Result<(Client, SealedRepository), Exit> {
    find(global, Need::Data).await.inspect(|(client, _)| client.warm_up())
}

/// Unlocks a repository with any kind of key.
pub async fn unlock_any_key(
    global: &Global,
    client: &Client,
    sealed: &SealedRepository,
) -> Result<Access, Exit> {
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
