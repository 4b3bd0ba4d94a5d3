//! Enrols and upgrades clients through SSH, and keeps the roster's list of clients and operators.

use super::remote::Request;
use super::session::{Account, Session};
use super::survey::Survey;
use super::{route, sync};
use crate::args::Global;
use crate::exit::Exit;
use crate::membership::enrolments;
use crate::membership::invitation::{Appointment, Welcome, rotate_randomly};
use crate::node::roster::{self, Roster, cluster_of};
use crate::output::terminal::{print_info, warn};
use crate::ssh::Login;
use farshore_client::Client;
use farshore_core::id::ClusterId;
use farshore_core::topology::{Name, NodeRecord};
use farshore_proto::pki::{Authority, Validity};
use farshore_sdk::provision::directory::UP_FILE;
use futures_util::future::OptionFuture;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;

/// The clients that `ssh` connects to at once. By default, a jump host's `sshd` drops logins beyond ten.
pub const AT_ONCE: usize = 8;

/// A machine that is about to become a client.
pub struct Newcomer(Session);

impl Newcomer {
    pub async fn reach(login: &Login, uses_sudo: bool, global: &Global) -> Result<Self, Exit> {
        Session::open(login, account(uses_sudo), false, global).await.map(Newcomer)
    }

    /// Its login, without this computer's aliases.
    pub async fn route(&self) -> Login {
        route::resolve(&self.0.login).await
    }

    /// Whether its backups can read every file.
    pub fn is_root(&self) -> bool {
        self.0.is_root
    }

    /// How a command of `ssh` names the program there. Such a command's `PATH` lacks `~/.local/bin`.
    pub fn program(&self) -> &'static str {
        if self.0.is_root || self.0.foreign_program.is_some() { "farshore" } else { ".local/bin/farshore" }
    }

    /// Whether it is enrolled under this name already.
    pub async fn has_name(&mut self, name: &Name, authority: &Authority) -> bool {
        let read = Request::ReadCertificate { cluster: authority.cluster().to_string(), name: name.clone() };
        self.0.call::<String>(read).await.is_ok()
    }

    /// Whether its profile of this name reaches the cluster.
    pub async fn is_connected(&mut self, name: &Name, authority: &Authority) -> bool {
        self.0
            .ask(Request::Connect { cluster: authority.cluster().to_string(), name: name.clone() })
            .await
            .is_ok()
    }

    pub async fn close(self) {
        self.0.close().await;
    }

    /// Refuses a user who has another cluster, or a program that knows no operators.
    pub async fn check_operator(&mut self, authority: &Authority) -> Result<(), Exit> {
        self.0.ask(Request::CheckOperator(authority.cluster().to_string())).await
    }

    /// Installs this program if the machine has none, and gives it a profile. Its key never leaves it.
    pub async fn enrol(
        mut self,
        name: &Name,
        authority: &Authority,
        validity: Validity,
        welcome: Welcome,
        global: &Global,
    ) -> Result<(), Exit> {
        let session = &mut self.0;
        if session.installed.is_none() {
            session.ask(Request::InstallProgram).await?;
            print_info(global, &format!("Installed Farshore on {}.", session.login));
        }
        let public = session.call(Request::MakeKey(name.clone())).await?;
        let (_, cert_pem) = authority.certify_client(name, public, validity).map_err(Exit::failure)?;
        let cluster = authority.cluster().to_string();
        let ca_pem = authority.ca_cert_pem().into();
        let enrolled = session.ask(Request::Enrol { cluster, ca_pem, cert_pem, welcome }).await;
        self.0.close().await;
        enrolled
    }
}

fn account(uses_sudo: bool) -> Account {
    if uses_sudo { Account::Root } else { Account::Login }
}

/// Connects as the user who makes a client's backups.
async fn reach(roster: &Roster, name: &Name, is_upgrade: bool, global: &Global) -> Result<Session, Exit> {
    Session::open(&roster.clients[name], account(roster.sudo_clients.contains(name)), is_upgrade, global)
        .await
}

/// Makes one request of a client.
pub(super) async fn ask_client<T: DeserializeOwned>(
    roster: &Roster,
    name: &Name,
    request: Request,
    global: &Global,
) -> Result<T, Exit> {
    let mut session = reach(roster, name, false, global).await?;
    let answer = session.call(request).await;
    session.close().await;
    answer
}

/// Gives each client this program. Returns the names of those that have not got it.
pub(super) async fn upgrade_all(roster: &Roster, cluster: ClusterId, global: &Global) -> Vec<String> {
    let mut missed = Vec::new();
    for name in roster.clients.keys() {
        if let Err(exit) = upgrade(roster, name, cluster, global).await {
            warn(global, &format!("client {name}: {}", exit.message));
            missed.push(name.to_string());
        }
    }
    missed
}

async fn upgrade(roster: &Roster, name: &Name, cluster: ClusterId, global: &Global) -> Result<(), Exit> {
    let mut session = reach(roster, name, true, global).await?;
    let version = crate::version::with_commit();
    if let Some(path) = session.foreign_program.as_ref()
        && session.is_staged
    {
        // Its timer would go on calling that path.
        warn(
            global,
            &format!("client {name} keeps {path}, which `invite` has not installed; upgrade it there"),
        );
    } else if session.is_staged || session.installed.as_deref() == Some(version) {
        session.ask(Request::Connect { cluster: cluster.to_string(), name: name.clone() }).await?;
        session.ask(Request::InstallProgram).await?;
        print_info(global, &format!("Client {name} has Farshore {version}."));
    }
    session.close().await;
    Ok(())
}

/// Gives the clients the addresses of the nodes that stay, and names those that may then know none. Returns whether
/// there are such.
pub(super) async fn redirect(
    dir: &Path,
    roster: &Roster,
    client: &Client,
    leaving: &[NodeRecord],
    global: &Global,
) -> Result<bool, Exit> {
    let staying = enrolments::staying(client, |node| leaving.iter().any(|old| old.id == node.id)).await?;
    let mut all = enrolments::of_others(client, &dir.join("profile.toml")).await?;
    let cluster = client.topology().await?.cluster;
    let mut updated = BTreeMap::new();
    for (name, known) in
        all.iter_mut().filter(|(name, _)| roster.clients.contains_key(*name) && !staying.is_empty())
    {
        if !known.endpoints.is_empty() && known.endpoints.iter().all(|addr| staying.contains(addr)) {
            continue;
        }
        let endpoints = rotate_randomly(staying.clone(), client.host().entropy.as_ref());
        let request = Request::SetEndpoints {
            cluster: cluster.to_string(),
            name: name.clone(),
            endpoints: endpoints.clone(),
        };
        match ask_client(roster, name, request, global).await {
            Ok(()) => {
                known.endpoints = endpoints;
                updated.insert(name.clone(), known.clone());
            }
            Err(exit) => warn(global, &format!("client {name}: {}", exit.message)),
        }
    }
    enrolments::record(client, updated).await?;
    Ok(enrolments::warn_of(&all, &staying, global))
}

/// Where the client of a name is today.
pub enum Namesake {
    /// Nowhere that SSH knows.
    Unknown,
    /// Where it is invited to, or no longer where it was.
    None,
    /// With another user of the same machine.
    OtherUser(Login),
    /// On another machine, which has answered.
    Alive(Login),
    /// Elsewhere, and SSH has not reached it.
    Silent(Login),
}

/// The newest roster, and connections to the machines that keep its copies.
pub struct Registry<'a> {
    dir: &'a Path,
    pub roster: Roster,
    survey: Survey<'a>,
}

impl<'a> Registry<'a> {
    /// Also brings the cluster's directory up to date with what other operators have done.
    pub async fn open(dir: &'a Path, global: &'a Global) -> Result<Self, Exit> {
        let mut survey = Survey::new(false, global);
        Ok(Registry { dir, roster: Box::pin(sync::gather(dir, &[], &mut survey)).await?, survey })
    }

    /// Looks for the client that has this name already. Renewals reach only one user of one machine, so any other
    /// would be locked out.
    pub async fn find_namesake(
        &self,
        client: &Client,
        name: &Name,
        new: Option<&Login>,
        uses_sudo: bool,
    ) -> Result<Namesake, Exit> {
        let mut login = self.roster.clients.get(name).cloned();
        if self.roster.operators.contains_key(name) {
            login = enrolments::read(client).await?.remove(name).and_then(|known| known.login);
        }
        let Some((login, cluster)) = login.as_ref().zip(cluster_of(self.dir)) else {
            return Ok(Namesake::Unknown);
        };
        let had_sudo = self.roster.sudo_clients.contains(name);
        let old = route::resolve(login).await;
        let new = OptionFuture::from(new.map(route::resolve)).await;
        let beside = new.filter(|new| Login { user: old.user.clone(), ..new.clone() } == old);
        let user =
            |route: &Login, uses_sudo| if uses_sudo { Some("root".into()) } else { route.user.clone() };
        if beside.as_ref().is_some_and(|new| user(new, uses_sudo) == user(&old, had_sudo)) {
            return Ok(Namesake::None);
        }
        let Ok(mut session) = Session::open(login, account(had_sudo), false, self.survey.global).await else {
            return Ok(Namesake::Silent(login.clone()));
        };
        let read = Request::ReadCertificate { cluster: cluster.to_string(), name: name.clone() };
        let is_enrolled = session.call::<String>(read).await.is_ok();
        session.close().await;
        Ok(match (is_enrolled, beside) {
            (false, _) => Namesake::None,
            (true, Some(_)) => Namesake::OtherUser(login.clone()),
            (true, None) => Namesake::Alive(login.clone()),
        })
    }

    /// Records how a client is reached, for upgrades, renewals and recoveries.
    pub fn set_client(&mut self, name: &Name, login: Option<Login>, uses_sudo: bool) {
        self.roster.routes.retain(|known, _| Some(known) != login.as_ref());
        self.roster.set_client(name, login, uses_sudo);
    }

    /// What a new operator needs.
    pub async fn appointment(&mut self, name: &Name, authority: &Authority) -> Result<Appointment, Exit> {
        if self.dir.join(UP_FILE).exists() || self.roster.addresses().next().is_none() {
            return Err(Exit::failure(
                "--operator is for a cluster whose machines `farshore setup` reaches through SSH",
            ));
        }
        self.roster.operators.insert(self.own_name()?, true);
        self.save().await?;
        Ok(Appointment {
            name: name.clone(),
            ca_key_pem: authority.ca_key_pem(),
            roster: self.roster.unversioned_text()?,
        })
    }

    /// The name of this operator.
    pub fn own_name(&self) -> Result<Name, Exit> {
        enrolments::name_in(&self.dir.join("profile.toml"))
    }

    /// Commits the roster, and saves it here and on the nodes' machines, if the cluster has one.
    pub async fn save(&mut self) -> Result<(), Exit> {
        if !self.dir.join(roster::FILE).exists() && self.roster.clients.is_empty() {
            return Ok(());
        }
        Box::pin(sync::share(self.dir, &mut self.roster, &[], &mut self.survey)).await
    }

    pub async fn close(self) {
        self.survey.close().await;
    }
}
