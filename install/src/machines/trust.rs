//! Takes certificates to the machines: those of the CA, and renewed ones for the machines' own keys.

use super::clients::{AT_ONCE, ask_client};
use super::remote::Request;
use super::session::Session;
use super::survey::Survey;
use super::{list, sync};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::membership::enrolments::name_in;
use crate::node::enrol::authority;
use crate::node::installed::Installed;
use crate::node::roster::{self, Roster};
use crate::output::terminal::{print_info, warn};
use crate::ssh::NodeAddress;
use farshore_core::topology::Name;
use farshore_proto::pki::{Authority, Validity, pem_blocks, public_key_of};
use farshore_proto::tls::{Credentials, Expiry};
use farshore_sdk::files::read_pem;
use farshore_sdk::health::groups::some_names;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::path::Path;

/// The machines that a message of success names.
const NAMED_MAX: usize = 20;

fn keys(ca_pem: &str) -> BTreeSet<Vec<u8>> {
    pem_blocks(ca_pem).filter_map(|block| public_key_of(block).ok()).collect()
}

pub(super) fn trusted(dir: &Path) -> Result<String, Exit> {
    read_pem(&dir.join("pki/ca.pem"))
}

/// An old copy of the cluster's directory must not take a later CA from the nodes.
pub(super) fn check_current(dir: &Path, node: &Installed, address: &NodeAddress) -> Result<(), Exit> {
    if keys(&node.ca_pem).is_subset(&keys(&trusted(dir)?)) {
        return Ok(());
    }
    Err(Exit::failure(format!(
        "{address} trusts a CA that {} lacks. If that directory is an old copy, use the current one. If you have \
         dropped that CA, repeat `farshore cluster renew --forget-old`",
        dir.display()
    )))
}

/// Gives a node the CA certificates, if it has missed a change of them.
pub(super) async fn update_node(dir: &Path, node: &Installed, session: &mut Session) -> Result<(), Exit> {
    let ca_pem = trusted(dir)?;
    if keys(&node.ca_pem) == keys(&ca_pem) {
        return Ok(());
    }
    session.ask(Request::Update { dir: node.dir.clone(), files: vec![("ca.pem".into(), ca_pem)] }).await
}

/// A node or a client that has answered.
struct Holder {
    name: Name,
    cert_pem: String,
    place: Place,
}

enum Place {
    Node(NodeAddress, Box<Installed>),
    /// Its connection is not kept, because there may be thousands.
    Client,
}

/// The machines of a roster.
pub struct Holders<'a> {
    pub roster: Roster,
    pub(super) survey: Survey<'a>,
    reached: Vec<Holder>,
    /// The names of those that did not answer.
    pub(super) missed: Vec<String>,
}

impl<'a> Holders<'a> {
    /// Also brings the cluster's directory up to date with what other operators have done.
    pub async fn reach(dir: &Path, cluster: String, global: &'a Global) -> Result<Self, Exit> {
        let mut survey = Survey::new(false, global);
        let roster = sync::gather(dir, &[], &mut survey).await?;
        if let Ok(own) = name_in(&dir.join("profile.toml"))
            && roster.operators.get(&own) == Some(&false)
        {
            return Err(Exit::failure(format!("{own} is no longer an operator of this cluster")));
        }
        Ok(Self::reach_with(survey, roster, cluster).await)
    }

    pub(super) async fn reach_with(mut survey: Survey<'a>, roster: Roster, cluster: String) -> Self {
        let mut reached = Vec::new();
        let mut missed = Vec::new();
        // Clients come first, because they must trust a CA before a node shows a certificate of it.
        let read = |name| read_certificate(&roster, name, &cluster, survey.global);
        let certificates: Vec<_> =
            stream::iter(roster.clients.keys()).map(read).buffered(AT_ONCE).collect().await;
        for (name, certificate) in roster.clients.keys().zip(certificates) {
            match certificate {
                Ok(cert_pem) => reached.push(Holder { name: name.clone(), cert_pem, place: Place::Client }),
                Err(exit) => {
                    warn(survey.global, &exit.message);
                    missed.push(name.to_string());
                }
            }
        }
        for (known, address) in roster.addresses() {
            survey.try_visit(&address.login).await;
            let is_own =
                |node: &&Installed| node.parsed().is_ok_and(|config| config.cluster.to_string() == cluster);
            match survey.node_at(address).filter(is_own).cloned() {
                Some(node) => {
                    let name = known.name.clone();
                    let cert_pem = node.cert_pem.clone();
                    reached.push(Holder { name, cert_pem, place: Place::Node(address.clone(), node.into()) });
                }
                None if known.is_pending => {}
                None => missed.push(known.name.to_string()),
            }
        }
        Holders { roster, survey, reached, missed }
    }

    /// Refuses an old copy of the cluster's directory.
    pub fn check_current(&self, dir: &Path) -> Result<(), Exit> {
        self.reached.iter().try_for_each(|holder| match &holder.place {
            Place::Node(address, node) => check_current(dir, node, address),
            Place::Client => Ok(()),
        })
    }

    /// Refuses to trust only this CA while a machine would be locked out.
    pub fn check_signed_by(&self, authority: &Authority) -> Result<(), Exit> {
        let is_signed = |holder: &&Holder| is_signed_by(authority, &holder.cert_pem);
        let old =
            self.reached.iter().filter(|holder| !is_signed(holder)).map(|holder| holder.name.to_string());
        match Vec::from_iter(old).join(", ") {
            names if names.is_empty() => self.check_complete(),
            names => Err(Exit::failure(format!(
                "no certificate from the new CA has reached {names}; first run `farshore cluster renew` without other flags"
            ))),
        }
    }

    pub fn check_complete(&self) -> Result<(), Exit> {
        match self.missed.join(", ") {
            names if names.is_empty() => Ok(()),
            names => Err(Exit::code(
                exit::UNAVAILABLE,
                format!(
                    "not reached: {names}; repeat this when they are back. For a client that is gone for good, \
                     run `farshore cluster offboard NAME`"
                ),
            )),
        }
    }

    /// Commits the directory's CA certificates, and then takes them to the machines.
    pub async fn update(&mut self, dir: &Path, validity: Option<Validity>) -> Result<(), Exit> {
        if dir.join(roster::FILE).exists() {
            Box::pin(list::commit(dir, &mut self.roster, self.survey.global)).await?;
        }
        self.distribute(dir, validity).await?;
        self.share(dir).await
    }

    /// Gives each machine the CA certificates, and with a `validity` a new certificate for its key.
    pub(super) async fn distribute(&mut self, dir: &Path, validity: Option<Validity>) -> Result<(), Exit> {
        let authority = authority(dir)?;
        let cluster = authority.cluster().to_string();
        let ca_pem = authority.ca_cert_pem();
        // No node may show a certificate of a new CA before all others trust that.
        for validity in [None].into_iter().chain(validity.map(Some)) {
            let certificate = |Holder { name, cert_pem, place }: &Holder| {
                let public = public_key_of(cert_pem).map_err(Exit::failure)?;
                let renewed = validity.map(|validity| match place {
                    Place::Node(..) => authority.certify_node(public, validity),
                    Place::Client => authority.certify_client(name, public, validity),
                });
                Ok::<_, Exit>(
                    renewed.transpose().map_err(Exit::failure)?.map_or(cert_pem.clone(), |(_, new)| new),
                )
            };
            let update = async |holder: &Holder| {
                let request = update_of(&cluster, &holder.name, ca_pem, certificate(holder)?);
                ask_client(&self.roster, &holder.name, request, self.survey.global).await
            };
            let clients = self.reached.iter().filter(|holder| matches!(holder.place, Place::Client));
            stream::iter(clients).map(Ok).try_for_each_concurrent(AT_ONCE, update).await?;
            for holder in &self.reached {
                if let Place::Node(address, node) = &holder.place {
                    let files =
                        vec![("ca.pem".into(), ca_pem.into()), ("node.pem".into(), certificate(holder)?)];
                    self.survey
                        .session(&address.login)?
                        .ask(Request::Update { dir: node.dir.clone(), files })
                        .await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn share(&mut self, dir: &Path) -> Result<(), Exit> {
        if !self.reached.is_empty() {
            sync::share(dir, &mut self.roster, &[], &mut self.survey).await?;
            let names = some_names(
                &Vec::from_iter(self.reached.iter().map(|holder| holder.name.as_str())),
                NAMED_MAX,
            );
            print_info(self.survey.global, &format!("Updated through SSH: {names}."));
        }
        Ok(())
    }

    pub async fn close(self) {
        self.survey.close().await;
    }
}

/// While several CAs are trusted, a client may lack the one that signs a new node. Returns those that were not
/// reached.
pub(super) async fn update_clients(
    dir: &Path,
    roster: &Roster,
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let ca_pem = trusted(dir)?;
    let cluster = authority(dir)?.cluster().to_string();
    let mut missed = Vec::new();
    if keys(&ca_pem).len() > 1 {
        for name in roster.clients.keys() {
            match read_certificate(roster, name, &cluster, global).await {
                Ok(cert_pem) => {
                    ask_client(roster, name, update_of(&cluster, name, &ca_pem, cert_pem), global).await?
                }
                Err(_) => missed.push(name.to_string()),
            }
        }
    }
    Ok(missed)
}

fn update_of(cluster: &str, name: &Name, ca_pem: &str, cert_pem: String) -> Request {
    Request::UpdateProfile { cluster: cluster.into(), name: name.clone(), ca_pem: ca_pem.into(), cert_pem }
}

async fn read_certificate(
    roster: &Roster,
    name: &Name,
    cluster: &str,
    global: &Global,
) -> Result<String, Exit> {
    ask_client(roster, name, Request::ReadCertificate { cluster: cluster.into(), name: name.clone() }, global)
        .await
}

pub(super) fn is_signed_by(authority: &Authority, cert_pem: &str) -> bool {
    let cluster = authority.cluster();
    let ca_pem = authority.ca_cert_pem().into();
    let held = Credentials { cluster, ca_pem, cert_pem: cert_pem.into(), key_pem: String::new() };
    matches!(Expiry::of(&held), Ok(Some(_)))
}
