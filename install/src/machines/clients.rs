//! Enrols and upgrades clients through SSH, and keeps the roster's list of clients and operators.

use super::remote::Request;
use super::session::{Account, Session};
use super::survey::Survey;
use super::{route, sync};
use crate::args::Global;
use crate::exit::Exit;
use crate::membership::invitation::{Appointment, Welcome};
use crate::node::roster::{self, Roster};
use crate::output::terminal::{print_info, warn};
use crate::ssh::Login;
use farshore_core::id::ClusterId;
use farshore_core::topology::Name;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::tls::{Caller, identify_pem};
use farshore_sdk::provision::directory::UP_FILE;
use std::path::Path;

/// A machine that is about to become a client.
pub struct Newcomer(Session);

impl Newcomer {
    pub async fn reach(login: &Login, uses_sudo: bool, global: &Global) -> Result<Self, Exit> {
        Session::open(login, account(uses_sudo), false, global).await.map(Newcomer)
    }

    /// Whether its backups can read every file.
    pub fn is_root(&self) -> bool {
        self.0.is_root
    }

    /// How a command of `ssh` names the program there. Such a command's `PATH` lacks `~/.local/bin`.
    pub fn program(&self) -> &'static str {
        if self.0.is_root || self.0.foreign_program.is_some() { "farshore" } else { ".local/bin/farshore" }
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
pub(super) async fn reach(
    roster: &Roster,
    name: &Name,
    is_upgrade: bool,
    global: &Global,
) -> Result<Session, Exit> {
    Session::open(&roster.clients[name], account(roster.sudo_clients.contains(name)), is_upgrade, global)
        .await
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

    /// Whether `--sudo` would move a client to another user of its machine. Renewals reach only one user, so the
    /// jobs of the other would be locked out.
    pub async fn changes_user(
        &self,
        name: &Name,
        new: &Newcomer,
        uses_sudo: bool,
        cluster: ClusterId,
    ) -> bool {
        let Some(login) = self.roster.clients.get(name) else { return false };
        if self.roster.sudo_clients.contains(name) == uses_sudo
            || route::resolve(login).await.host != route::resolve(&new.0.login).await.host
        {
            return false;
        }
        let Ok(mut old) = reach(&self.roster, name, false, self.survey.global).await else { return false };
        let read = Request::ReadCertificate { cluster: cluster.to_string(), name: name.clone() };
        let is_other = old.is_root != new.is_root() && old.call::<String>(read).await.is_ok();
        old.close().await;
        is_other
    }

    /// Records how a client is reached, for upgrades, renewals and recoveries.
    pub fn add_client(&mut self, name: &Name, login: &Login, uses_sudo: bool) {
        self.roster.routes.remove(login);
        self.roster.set_client(name, Some(login.clone()), uses_sudo);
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
            roster: self.roster.portable().text()?,
        })
    }

    /// The name of this operator.
    pub fn own_name(&self) -> Result<Name, Exit> {
        let own = farshore_client::local::profile(&self.dir.join("profile.toml"))?;
        match identify_pem(&own.cert, own.cluster).map_err(Exit::failure)? {
            Caller::Client(name) => name.parse().map_err(Exit::failure),
            other => Err(Exit::failure(format!("the operator's profile has the certificate of {other}"))),
        }
    }

    /// Saves the roster here and on the nodes' machines, if the cluster has one.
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
