//! `farshore invite`: admits machines, and gives each a repository and a key of its own, or makes an operator.

mod batch;
pub mod hosts;
mod inviter;
mod node;
mod role;

use crate::args::{Global, InviteArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::input::signals::stop_signal;
use crate::install::local::sheet;
use crate::install::machines::clients::{Namesake, Newcomer, Registry};
use crate::install::machines::list::is_listed;
use crate::install::membership::enrolments::Enrolment;
use crate::install::membership::invitation::{self, Invitation, Welcome, endpoints};
use crate::install::ssh::Login;
use crate::monitor::http::is_loopback;
use crate::output::json;
use crate::output::terminal::warn;
use farshore_core::catalogue::Role;
use farshore_core::topology::Name;
use farshore_proto::join::Guest;
use farshore_proto::pki::Authority;
use farshore_sdk::local_cluster;
use inviter::Inviter;

/// How the new machine gets its certificate.
enum Way<'a> {
    Code(Invitation<'a>),
    Ssh(Box<Newcomer>, Authority),
}

/// Runs `farshore invite`.
pub async fn run(args: &InviteArgs, global: &Global) -> Result<u8, Exit> {
    let dir = local_cluster::given_or_with_authority(args.dir.as_deref(), global.profile())?;
    if let Some(text) = &args.node {
        return Box::pin(node::run(text, &dir, &args.invitation, global)).await.map(|()| exit::OK);
    }
    let Some(name) = &args.name else { return Box::pin(batch::run(&dir, args, global)).await };
    if let Some(role) = args.role {
        return Box::pin(role::run(name, role, &dir, &args.invitation, global)).await.map(|()| exit::OK);
    }
    let login = args.ssh.as_deref().map(str::parse::<Login>).transpose();
    let login = login.map_err(|why| Exit::failure(format!("--ssh: {why}")))?;
    // A client's code needs no SSH, unless another machine may have the name.
    let needs_ssh = login.is_some() || args.operator || Box::pin(is_listed(&dir, name, global)).await?;
    let mut registry = if needs_ssh { Some(Registry::open(&dir, global).await?) } else { None };
    let inviter = Inviter::new(&[name], args, global).await?;
    let client = &inviter.client;
    let namesake = Box::pin(inviter.check_name(name, login.as_ref(), registry.as_ref())).await?;
    let mut way = match &login {
        Some(login) => {
            let authority = invitation::check(&dir, is_here(login), client, global).await?;
            Way::Ssh(Newcomer::reach(login, args.sudo, global).await?.into(), authority)
        }
        None => Way::Code(Invitation::open(&dir, &args.invitation, client, global).await?),
    };
    let displaces = match &mut way {
        Way::Ssh(newcomer, authority) => inviter.displaces(name, &namesake, newcomer, authority).await,
        Way::Code(_) if inviter.is_granted(name) && matches!(namesake, Namesake::Unknown) => {
            warn(
                global,
                &format!("if {name} is on another machine today, a new CA will lock that machine out"),
            );
            false
        }
        Way::Code(_) => false,
    };
    if let Some(registry) = registry.as_mut()
        && args.operator
    {
        Box::pin(appoint(way, registry, &inviter, name, displaces)).await?;
    } else {
        let next =
            if let Way::Ssh(newcomer, _) = &way { inviter.next_step(name, newcomer) } else { String::new() };
        let list = async || {
            let Some(registry) = registry.as_mut() else { return Ok(()) };
            registry.set_client(name, login, args.sudo);
            registry.save().await
        };
        Box::pin(admit(way, list, &inviter, name, displaces)).await?;
        sheet::update(global).await;
        print!("{next}");
    }
    if let Some(registry) = registry {
        registry.close().await;
    }
    Ok(exit::OK)
}

fn is_here(login: &Login) -> bool {
    is_loopback(&format!("{}:22", login.host))
}

async fn appoint(
    mut way: Way<'_>,
    registry: &mut Registry<'_>,
    inviter: &Inviter<'_>,
    name: &Name,
    displaces: bool,
) -> Result<(), Exit> {
    let Inviter { client, args, global, .. } = inviter;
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
    list: impl AsyncFnOnce() -> Result<(), Exit>,
    inviter: &Inviter<'_>,
    name: &Name,
    displaces: bool,
) -> Result<(), Exit> {
    let (repository, displaces) = inviter.open_or_create(name, &inviter.secret().await?, displaces).await?;
    let enrolment = match way {
        Way::Code(invitation) => {
            let (welcome, enrolment, slot) = inviter.welcome(&repository, &invitation.authority).await?;
            if let Err(exit) = wait_for_guest(invitation, name, &welcome).await {
                // Nobody has this key, so it does no harm if it stays.
                let _ = repository.remove_key(&slot).await;
                return Err(exit);
            }
            inviter.grant(&repository).await?;
            list().await?;
            enrolment
        }
        Way::Ssh(newcomer, authority) => {
            inviter.grant(&repository).await?;
            list().await?;
            inviter.enrol(*newcomer, &repository, &authority).await?
        }
    };
    enrolment.record(&inviter.client, name, displaces, inviter.global).await;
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
