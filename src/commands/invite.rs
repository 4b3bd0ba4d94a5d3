//! `farshore invite`: admits a machine, and gives it a repository and a key of its own, or makes an operator.

use crate::args::{Global, InviteMachineArgs};
use crate::exit::{self, Exit};
use crate::input::signals::stop_signal;
use crate::input::{profile, secret};
use crate::install::local::sheet;
use crate::install::machines::clients::{Namesake, Newcomer, Registry};
use crate::install::machines::list::is_listed;
use crate::install::membership::enrolments::Enrolment;
use crate::install::membership::invitation::{self, Invitation, Welcome, endpoints, refuse_revoked};
use crate::install::ssh::Login;
use crate::monitor::http::is_loopback;
use crate::output::json;
use crate::output::terminal::warn;
use farshore_client::client::NewKey;
use farshore_client::crypto::KdfParams;
use farshore_client::snapshots::Filter;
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
    let name = &args.name;
    let dir = local_cluster::given_or_with_authority(args.dir.as_deref(), global.profile())?;
    let login = args
        .ssh
        .as_deref()
        .map(str::parse::<Login>)
        .transpose()
        .map_err(|why| Exit::failure(format!("--ssh: {why}")))?;
    // A client's code needs no SSH, unless another machine may have the name.
    let needs_ssh = login.is_some() || args.operator || Box::pin(is_listed(&dir, name, global)).await?;
    let mut registry = if needs_ssh { Some(Registry::open(&dir, global).await?) } else { None };
    let client = profile::connect(global).await?;
    refuse_revoked(&client, name).await?;
    let is_granted = refuse_taken(&client, args, global).await?;
    let has_jobs = client.operator()?.jobs(None).await?.iter().any(|known| known.repo_name == name.as_str());
    let namesake = match &registry {
        Some(registry) => Box::pin(registry.find_namesake(&client, name, login.as_ref(), args.sudo)).await?,
        None => Namesake::Unknown,
    };
    refuse_namesake(&namesake, has_jobs, args, global)?;
    let mut way = match &login {
        Some(login) => {
            let is_for_here = is_loopback(&format!("{}:22", login.host));
            let authority = invitation::check(&dir, is_for_here, &client, global).await?;
            Way::Ssh(Newcomer::reach(login, args.sudo, global).await?.into(), authority)
        }
        None => Way::Code(Invitation::open(&dir, &args.invitation, &client, global).await?),
    };
    // One that has joined with a code cannot be asked whether it is alive.
    let displaces = match &mut way {
        _ if !is_granted || !matches!(namesake, Namesake::Unknown) => false,
        Way::Ssh(newcomer, authority) => !newcomer.has_name(name, authority).await,
        Way::Code(_) => {
            warn(
                global,
                &format!("if {name} is on another machine today, a new CA will lock that machine out"),
            );
            false
        }
    };
    if displaces {
        warn(
            global,
            &format!("if another machine has joined as {name} before, a new CA will lock that one out"),
        );
    }
    if let Some(registry) = registry.as_mut()
        && args.operator
    {
        Box::pin(appoint(way, registry, &client, displaces, args, global)).await?;
    } else {
        let next = next_step(&way, has_jobs, args);
        let list = async || {
            let Some(registry) = registry.as_mut() else { return Ok(()) };
            registry.set_client(name, login, args.sudo);
            registry.save().await
        };
        Box::pin(admit(way, &client, list, displaces, args, global)).await?;
        sheet::update(global).await;
        print!("{next}");
    }
    if let Some(registry) = registry {
        registry.close().await;
    }
    Ok(exit::OK)
}

/// A name belongs to one machine, because renewals reach only one.
fn refuse_namesake(
    namesake: &Namesake,
    has_jobs: bool,
    args: &InviteMachineArgs,
    global: &Global,
) -> Result<(), Exit> {
    let name = &args.name;
    match namesake {
        Namesake::OtherUser(_) if has_jobs && !args.replace => Err(Exit::failure(format!(
            "another user of that machine has the jobs of {name}. Give --sudo as at its last invitation, or first \
             run `farshore schedule remove JOB` as that user, or choose another name"
        ))),
        Namesake::Alive(login) if !args.replace => Err(Exit::failure(format!(
            "{name} is the client at {login}, which still answers. Choose another name, or add --replace to move \
             the name; a new CA then locks that machine out"
        ))),
        Namesake::Alive(login) | Namesake::Silent(login) => {
            warn(
                global,
                &format!("{name} at {login} gets no further updates, and a new CA will lock it out"),
            );
            Ok(())
        }
        Namesake::OtherUser(login) => {
            let text = format!("another user of {} has {name} now, and a new CA will lock that one out", login.host);
            warn(global, &text);
            Ok(())
        }
        _ => Ok(()),
    }
}

fn next_step(way: &Way<'_>, has_jobs: bool, args: &InviteMachineArgs) -> String {
    let Way::Ssh(newcomer, _) = way else { return String::new() };
    let limit = match newcomer.is_root() {
        true => "",
        false => "Its backups have only the files that this user can read. For all, invite it with --sudo.\n",
    };
    let sudo = if args.sudo { "sudo " } else { "" };
    let (which, arguments) = if has_jobs {
        (", if it has lost its jobs", "recover")
    } else {
        ("", "PATH --at daily --keep-daily 7")
    };
    format!("{limit}Next, on that machine{which}:\n  {sudo}{} schedule {arguments}\n", newcomer.program())
}

async fn appoint(
    mut way: Way<'_>,
    registry: &mut Registry<'_>,
    client: &Client,
    displaces: bool,
    args: &InviteMachineArgs,
    global: &Global,
) -> Result<(), Exit> {
    let name = &args.name;
    let login = if let Way::Ssh(newcomer, _) = &way { Some(newcomer.route().await) } else { None };
    let authority = match &mut way {
        Way::Code(invitation) => &invitation.authority,
        Way::Ssh(newcomer, authority) => newcomer.check_operator(authority).await.map(|()| &*authority)?,
    };
    let endpoints = endpoints(client).await?;
    let enrolment = Enrolment::new(authority, &endpoints);
    let welcome = Welcome {
        operator: Some(registry.appointment(name, authority).await?),
        endpoints: endpoints.lines().map(String::from).collect(),
        repository: profile::repo_name(global)?.into(),
        key: Vec::new(),
    };
    let mut grant = async || {
        client.operator()?.grant(name, Role::Admin, None).await?;
        registry.roster.operators.insert(name.clone(), true);
        registry.save().await
    };
    match way {
        Way::Code(invitation) => {
            wait_for_guest(invitation, name, &welcome).await?;
            grant().await?;
        }
        Way::Ssh(newcomer, authority) => {
            grant().await?;
            let validity = invitation::validity(&authority, &args.invitation);
            newcomer.enrol(name, &authority, validity, welcome, global).await?;
        }
    }
    enrolment.at(login).record(client, name, displaces, global).await;
    println!(
        "{name} is an operator, and has the CA key. Give them the passphrase, and SSH access to the machines."
    );
    Ok(())
}

/// `list` puts the machine on the roster. With SSH that comes first, so that of two operators only one goes on.
async fn admit(
    way: Way<'_>,
    client: &Client,
    list: impl AsyncFnOnce() -> Result<(), Exit>,
    displaces: bool,
    args: &InviteMachineArgs,
    global: &Global,
) -> Result<(), Exit> {
    let name = &args.name;
    let repository = open_or_create(client, name, global).await?;
    // An invitation that has failed leaves a grant too, but no backup.
    let displaces = displaces && !repository.snapshots(&Filter::default()).await?.is_empty();
    let endpoints = endpoints(client).await?;
    let (Way::Code(Invitation { authority, .. }) | Way::Ssh(_, authority)) = &way;
    let enrolment = Enrolment::new(authority, &endpoints);
    let endpoints = endpoints.lines().map(String::from).collect();
    let (secret, key) = Secret::new_key_file(&OsEntropy);
    let note = secret::note(None, Some(name.to_string()));
    let slot = repository.add_key(&NewKey { secret, kdf: KdfParams::default(), note }).await?;
    let welcome = Welcome { endpoints, repository: name.to_string(), key: key.to_vec(), operator: None };
    let grant = async || {
        client.operator()?.grant(name, Role::Backup, Some(repository.id())).await?;
        list().await
    };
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
    enrolment.record(client, name, displaces, global).await;
    println!(
        "{name} has joined. It can use the repository {name}, and no other. Your passphrase opens that too:\n  \
         farshore -r {name} snapshots"
    );
    Ok(())
}

async fn wait_for_guest(invitation: Invitation<'_>, name: &Name, welcome: &Welcome) -> Result<(), Exit> {
    let guest = Guest::Client(name.clone());
    let welcome = json::to_value(welcome).to_string();
    tokio::select! {
        biased;
        _ = stop_signal() => Err(Exit::code(exit::INTERRUPTED, "interrupted; no machine has joined")),
        admitted = invitation.admit(&guest, "join", &welcome) => admitted.map(drop),
    }
}

/// A certificate has all the roles of its name. Returns whether the name has any.
async fn refuse_taken(client: &Client, args: &InviteMachineArgs, global: &Global) -> Result<bool, Exit> {
    let name = &args.name;
    let clients = client.operator()?.clients().await?;
    if clients.is_empty() {
        return Err(Exit::failure("this cluster has no roles yet; see docs/cluster/clients.md"));
    }
    let mut namesakes = clients.iter().filter(|known| known.name == *name);
    let is_granted = namesakes.clone().next().is_some();
    if args.operator {
        return match namesakes.all(|known| known.grants.cluster == Some(Role::Admin)) {
            true => Ok(is_granted),
            false => Err(Exit::failure(format!(
                "the client {name} would become an administrator too; choose another name"
            ))),
        };
    }
    let has_more = namesakes.any(|known| {
        known.grants.cluster.is_some() || known.names.values().any(|repo| repo != name.as_str())
    });
    if has_more || profile::repo_name(global)? == name.as_str() {
        return Err(Exit::failure(format!(
            "the name {name} would give access to other backups; choose another"
        )));
    }
    Ok(is_granted)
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
