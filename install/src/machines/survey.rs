//! Connects to the machines, and finds out what is on them. It changes nothing.

use super::remote::{Inspection, Request};
use super::route;
use super::session::{Account, Session};
use crate::args::Global;
use crate::exit::Exit;
use crate::node::installed::Installed;
use crate::output::terminal::warn;
use crate::ssh::{Login, NodeAddress};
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
    pub(crate) fn new(is_upgrade: bool, global: &'a Global) -> Self {
        Survey { global, is_upgrade, machines: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Warns once of a machine that does not answer.
    pub(crate) async fn try_visit(&mut self, login: &Login) {
        if !self.failures.contains_key(login)
            && let Err(exit) = self.visit(login).await
        {
            warn(self.global, &exit.message);
            self.failures.insert(login.clone(), exit);
        }
    }

    /// Machines take turns, because `ssh` may ask for a password or about a host key.
    pub(crate) async fn visit(&mut self, login: &Login) -> Result<(), Exit> {
        if !self.machines.contains_key(login) {
            let mut session = Session::open(login, Account::Root, self.is_upgrade, self.global).await?;
            let found = session.call(Request::Inspect).await?;
            let host = route::resolve(login).await.host;
            self.machines.insert(login.clone(), Machine { session, host, found });
        }
        Ok(())
    }

    pub(crate) fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values()
    }

    pub(crate) fn sessions(&mut self) -> impl Iterator<Item = &mut Session> {
        self.machines.values_mut().map(|machine| &mut machine.session)
    }

    pub(crate) fn machine(&self, login: &Login) -> Option<&Machine> {
        self.machines.get(login)
    }

    pub(crate) fn session(&mut self, login: &Login) -> Result<&mut Session, Exit> {
        let session = self.machines.get_mut(login).map(|machine| &mut machine.session);
        session.ok_or_else(|| Exit::failure(format!("ssh cannot reach {login}")))
    }

    /// The node that has this data directory, if its machine has answered.
    pub(crate) fn node_at(&self, address: &NodeAddress) -> Option<&Installed> {
        let is_there = |node: &&Installed| node.parsed().is_ok_and(|config| config.data_dir == address.dir);
        self.machine(&address.login)?.found.nodes.iter().find(is_there)
    }

    /// Looks at the machines again. One that has stopped answering is dropped with a warning.
    pub(crate) async fn refresh(&mut self) {
        for (login, machine) in &mut self.machines {
            match machine.session.call(Request::Inspect).await {
                Ok(found) => machine.found = found,
                Err(exit) => {
                    warn(self.global, &exit.message);
                    self.failures.insert(login.clone(), exit);
                }
            }
        }
        self.machines.retain(|login, _| !self.failures.contains_key(login));
    }

    pub(crate) async fn close(self) {
        for machine in self.machines.into_values() {
            machine.session.close().await;
        }
    }
}
