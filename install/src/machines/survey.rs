//! Connects to the machines, and finds out what is on them. It changes nothing.

use super::remote::{Inspection, Request};
use super::session::{self, Purpose, Session};
use crate::args::Global;
use crate::exit::Exit;
use crate::node::installed::Installed;
use crate::node::roster::Roster;
use crate::output::terminal::warn;
use crate::ssh::{GivenNode, Login, NodeAddress};
use std::collections::BTreeMap;

/// A machine that has answered.
pub(super) struct Machine {
    pub session: Session,
    /// The host that `ssh` has connected to.
    pub host: String,
    pub found: Inspection,
}

pub(super) struct Survey<'a> {
    pub global: &'a Global,
    pub is_upgrade: bool,
    machines: BTreeMap<Login, Machine>,
    /// The machines that have not answered, and why.
    pub failures: BTreeMap<Login, Exit>,
}

impl<'a> Survey<'a> {
    pub fn new(is_upgrade: bool, global: &'a Global) -> Self {
        Survey { global, is_upgrade, machines: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Every given machine must answer. The others may be the reason for the command.
    pub async fn visit_all(&mut self, given: &[GivenNode], roster: &Roster) -> Result<(), Exit> {
        for node in given {
            self.visit(&node.address.login).await?;
        }
        for (_, address) in roster.addresses().filter(|_| roster.is_founded) {
            self.try_visit(&address.login).await;
        }
        Ok(())
    }

    /// Warns once of a machine that does not answer.
    pub async fn try_visit(&mut self, login: &Login) {
        if !self.failures.contains_key(login)
            && let Err(exit) = self.visit(login).await
        {
            warn(self.global, &exit.message);
            self.failures.insert(login.clone(), exit);
        }
    }

    /// Machines take turns, because `ssh` may ask for a password or about a host key.
    async fn visit(&mut self, login: &Login) -> Result<(), Exit> {
        if !self.machines.contains_key(login) {
            let purpose = if self.is_upgrade { Purpose::Upgrade } else { Purpose::Nodes };
            let mut session = Session::open(login, purpose, self.global).await?;
            let (found, host) = (session.call(Request::Inspect).await?, session::resolve(login).await?);
            self.machines.insert(login.clone(), Machine { session, host, found });
        }
        Ok(())
    }

    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values()
    }

    pub fn sessions(&mut self) -> impl Iterator<Item = &mut Session> {
        self.machines.values_mut().map(|machine| &mut machine.session)
    }

    pub fn machine(&self, login: &Login) -> Option<&Machine> {
        self.machines.get(login)
    }

    pub fn session(&mut self, login: &Login) -> Result<&mut Session, Exit> {
        let session = self.machines.get_mut(login).map(|machine| &mut machine.session);
        session.ok_or_else(|| Exit::failure(format!("ssh cannot reach {login}")))
    }

    /// The node that has this data directory, if its machine has answered.
    pub fn node_at(&self, address: &NodeAddress) -> Option<&Installed> {
        let is_there = |node: &&Installed| node.parsed().is_ok_and(|config| config.data_dir == address.dir);
        self.machine(&address.login)?.found.nodes.iter().find(is_there)
    }

    /// Gives a copy of the roster to each machine that it names and that has answered.
    pub async fn share(&mut self, roster: &Roster) -> Result<(), Exit> {
        let is_named =
            |session: &&mut Session| roster.addresses().any(|(_, address)| address.login == session.login);
        for session in self.sessions().filter(is_named) {
            session.ask(Request::SaveRoster(roster.text()?)).await?;
        }
        Ok(())
    }

    pub async fn close(self) {
        for machine in self.machines.into_values() {
            machine.session.close().await;
        }
    }
}
