//! Enrols a client through SSH, so that it need not reach the operator's machine.

use super::remote::Request;
use super::session::{Purpose, Session};
use super::survey::Survey;
use crate::args::Global;
use crate::exit::Exit;
use crate::membership::invitation::Welcome;
use crate::node::roster::Roster;
use crate::output::terminal::{print_info, warn};
use crate::ssh::Login;
use farshore_core::topology::Name;
use farshore_proto::pki::{Authority, Validity};
use std::path::Path;

/// A machine that is about to become a client.
pub struct Newcomer(Session);

impl Newcomer {
    pub async fn reach(login: &Login, global: &Global) -> Result<Self, Exit> {
        Session::open(login, Purpose::Client, global).await.map(Newcomer)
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
        let (cluster, ca_pem) = (authority.cluster().to_string(), authority.ca_cert_pem().into());
        let enrolled = session.ask(Request::Enrol { cluster, ca_pem, cert_pem, welcome }).await;
        self.0.close().await;
        enrolled
    }
}

/// Records how a client is reached, for renewals and recoveries.
pub async fn record(dir: &Path, name: &Name, login: &Login, global: &Global) -> Result<(), Exit> {
    let (mut roster, mut survey) = (Roster::load(dir)?, Survey::new(false, global));
    roster.clients.insert(name.clone(), login.clone());
    roster.save(dir)?;
    survey.visit_all(&[], &roster).await?;
    if let Err(exit) = survey.share(&roster).await {
        warn(global, &exit.message);
    }
    survey.close().await;
    Ok(())
}
