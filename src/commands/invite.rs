//! `farshore invite`: admits a machine, and gives it a repository and a key of its own.

use crate::args::{Global, InviteMachineArgs};
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use crate::input::{profile, secret};
use crate::install::local::sheet;
use crate::install::machines::clients::{self, Newcomer};
use crate::install::membership::invitation::{self, Invitation, Welcome, endpoints, refuse_revoked};
use crate::install::ssh::Login;
use crate::monitor::http::is_loopback;
use crate::output::json;
use farshore_client::client::NewKey;
use farshore_client::crypto::KdfParams;
use farshore_client::{Client, CreateOptions, Error, Repository, Secret};
use farshore_core::catalogue::Role;
use farshore_core::host::real::OsEntropy;
use farshore_core::topology::Name;
use farshore_proto::join::Guest;
use farshore_proto::pki::Authority;
use farshore_sdk::local_cluster;

/// How the new machine gets its certificate.
enum Way<'a> {
    Code(Invitation<'a>),
    Ssh(Box<Newcomer>, Authority),
}

/// Runs `farshore invite`.
pub async fn run(args: &InviteMachineArgs, global: &Global) -> Result<u8, Exit> {
    let (name, dir) =
        (&args.name, local_cluster::given_or_with_authority(args.dir.as_deref(), global.profile())?);
    let login = args
        .ssh
        .as_deref()
        .map(str::parse::<Login>)
        .transpose()
        .map_err(|why| Exit::failure(format!("--ssh: {why}")))?;
    let client = profile::connect(global).await?;
    refuse_revoked(&client, name).await?;
    refuse_taken(&client, name, global).await?;
    let way = match &login {
        Some(login) => {
            let is_for_here = is_loopback(&format!("{}:22", login.host));
            let authority = invitation::check(&dir, is_for_here, &client, global).await?;
            Way::Ssh(Newcomer::reach(login, global).await?.into(), authority)
        }
        None => Way::Code(Invitation::open(&dir, &args.invitation, &client, global).await?),
    };
    let repository = open_or_create(&client, name, global).await?;
    let endpoints = endpoints(&client).await?.lines().map(String::from).collect();
    let (secret, key) = Secret::new_key_file(&OsEntropy);
    let note = secret::note(None, Some(name.to_string()));
    let slot = repository.add_key(&NewKey { secret, kdf: KdfParams::default(), note }).await?;
    let welcome = Welcome { endpoints, repository: name.to_string(), key: key.to_vec() };
    let grant =
        async || Ok::<_, Exit>(client.operator()?.grant(name, Role::Backup, Some(repository.id())).await?);
    match way {
        Way::Code(invitation) => {
            if let Err(exit) = wait_for_guest(invitation, name, &welcome).await {
                // Nobody has this key, so it does no harm if it stays.
                let _ = repository.remove_key(&slot.id.to_string()).await;
                return Err(exit);
            }
            grant().await?;
        }
        // After a failure the machine may have its key, which must then keep working.
        Way::Ssh(newcomer, authority) => {
            grant().await?;
            let validity = invitation::validity(&authority, &args.invitation);
            newcomer.enrol(name, &authority, validity, welcome, global).await?;
        }
    }
    println!(
        "{name} has joined. It can use the repository {name}, and no other. Your passphrase opens that too:\n  \
         farshore -r {name} snapshots"
    );
    sheet::update(global).await;
    if let Some(login) = &login {
        clients::record(&dir, name, login, global).await?;
        println!("Next, on that machine:\n  farshore schedule PATH --at daily --keep-daily 7");
    }
    Ok(exit::OK)
}

async fn wait_for_guest(invitation: Invitation<'_>, name: &Name, welcome: &Welcome) -> Result<(), Exit> {
    let (guest, welcome) = (Guest::Client(name.clone()), json::to_value(welcome).to_string());
    tokio::select! {
        biased;
        _ = stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted; no machine has joined")),
        admitted = invitation.admit(&guest, "join", &welcome) => admitted.map(drop),
    }
}

/// A certificate has all the roles of its name.
async fn refuse_taken(client: &Client, name: &Name, global: &Global) -> Result<(), Exit> {
    let clients = client.operator()?.clients().await?;
    if clients.is_empty() {
        return Err(Exit::failure("this cluster has no roles yet; see docs/how-to/access-control.md"));
    }
    let mut namesakes = clients.iter().filter(|known| known.name == *name);
    let has_more = namesakes.any(|known| {
        known.grants.cluster.is_some() || known.names.values().any(|repo| repo != name.as_str())
    });
    if has_more || profile::repo_name(global)? == name.as_str() {
        return Err(Exit::failure(format!(
            "the name {name} would give access to other backups; choose another"
        )));
    }
    Ok(())
}

/// The secret is first tried on this machine's repository, so that a typo cannot become the new one's.
async fn open_or_create(client: &Client, name: &Name, global: &Global) -> Result<Repository, Exit> {
    let own = &client.find_repository(profile::repo_name(global)?).await?;
    let verify =
        |secret: Secret| async move { client.unlock_with(own.clone(), secret.clone()).await.map(|_| secret) };
    let secret = profile::unlock_with(secret::candidates(global)?, verify).await?;
    match client.find_repository(name.as_str()).await {
        Err(Error::RepositoryMissing(_)) => {
            Ok(client.create(name.as_str(), secret, CreateOptions::default()).await?)
        }
        found => {
            let repository = client.unlock_with(found?, secret).await?;
            println!("The repository {name} exists. The new machine can read and forget its snapshots.");
            Ok(repository)
        }
    }
}
