//! What each client was last given: the CA that has signed its certificate, and the CAs and nodes in its profile. It
//! shows which clients a change would lock out. A client without a record counts as locked out.

use crate::args::Global;
use crate::exit::Exit;
use crate::node::roster::Roster;
use crate::output::json::to_value;
use crate::output::terminal::warn;
use crate::ssh::Login;
use farshore_client::Client;
use farshore_client::client::members::MemberList;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_proto::pki::order::key_id;
use farshore_proto::pki::{Authority, pem_blocks};
use farshore_proto::tls::{Caller, Credentials, Expiry, identify_pem};
use farshore_sdk::files::read_pem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const PREFIX: &str = "enrolments/";
/// A client that knows further nodes is at worst named without need.
const ENDPOINTS_MAX: usize = 6;

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Enrolment {
    /// The [id](own_key_id) of the CA.
    pub(crate) signer: Option<String>,
    /// The ids of the CAs that it trusts.
    pub(crate) trusted: Vec<String>,
    pub(crate) endpoints: Vec<String>,
    /// A machine that had the name before, and may be alive. SSH does not reach it, so nothing can ask it.
    #[serde(skip_serializing_if = "Option::is_none")]
    namesake: Option<Box<Enrolment>>,
    /// Where SSH has found an operator. The roster has that of the other clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) login: Option<Login>,
}

impl Enrolment {
    pub fn new(authority: &Authority, endpoints: &str) -> Self {
        Enrolment {
            signer: own_key_id(authority),
            trusted: pem_blocks(authority.ca_cert_pem()).filter_map(key_id).collect(),
            endpoints: endpoints.lines().map(String::from).collect(),
            namesake: None,
            login: None,
        }
    }

    /// The same for an operator who is invited through SSH.
    pub fn at(self, login: Option<Login>) -> Self {
        Enrolment { login, ..self }
    }

    /// Records it for a client that has just joined, and that `displaces` another machine or not.
    pub async fn record(self, client: &Client, name: &Name, displaces: bool, global: &Global) {
        record_joined(client, vec![(name.clone(), self, displaces)], global).await;
    }
}

/// Like [`Enrolment::record`] for several. Their joining has worked, so a failure only warns.
pub async fn record_joined(client: &Client, joined: Vec<(Name, Enrolment, bool)>, global: &Global) {
    let names = Vec::from_iter(joined.iter().map(|(name, ..)| name.as_str())).join(", ");
    let replace = async {
        let mut all = read(client).await?;
        let with_namesake = |(name, new, displaces): (Name, Enrolment, bool)| {
            let namesake = match all.remove(&name) {
                Some(old) if displaces => Some(Enrolment { namesake: None, ..old }.into()),
                None if displaces => {
                    Some(Enrolment { signer: new.signer.clone(), ..Enrolment::default() }.into())
                }
                old => old.and_then(|old| old.namesake),
            };
            (name, Enrolment { namesake, ..new })
        };
        record(client, joined.into_iter().map(with_namesake).collect()).await
    };
    if let Err(exit) = replace.await {
        warn(global, &format!("the list of members does not show that {names} has joined: {}", exit.message));
    }
}

/// The id of the CA that signs.
pub(crate) fn own_key_id(authority: &Authority) -> Option<String> {
    let key = authority.ca_key_pem();
    pem_blocks(authority.ca_cert_pem()).find(|block| Authority::load(block, &key).is_ok()).and_then(key_id)
}

/// The client whose profile this is.
pub(crate) fn name_in(profile: &Path) -> Result<Name, Exit> {
    let own = farshore_client::local::profile(profile)?;
    match identify_pem(&own.cert, own.cluster).map_err(Exit::failure)? {
        Caller::Client(name) => name.parse().map_err(Exit::failure),
        other => Err(Exit::failure(format!("the operator's profile has the certificate of {other}"))),
    }
}

pub(crate) async fn read(client: &Client) -> Result<BTreeMap<Name, Enrolment>, Exit> {
    Ok(MemberList::read(client).await?.as_ref().map(decode).unwrap_or_default())
}

fn decode(list: &MemberList) -> BTreeMap<Name, Enrolment> {
    let decode = |(key, text): (&String, &String)| {
        Some((key.strip_prefix(PREFIX)?.parse().ok()?, serde_json::from_str(text).unwrap_or_default()))
    };
    list.entries.iter().filter_map(decode).collect()
}

/// Records what an operator's `profile` holds now. Operators change their own, so no invitation shows that.
pub(crate) async fn record_own(client: &Client, list: &MemberList, profile: &Path) -> Result<(), Exit> {
    let name = name_in(profile)?;
    let mut own = farshore_client::local::profile(profile)?;
    own.endpoints.truncate(ENDPOINTS_MAX);
    let signs = |block: &&str| {
        matches!(Expiry::of(&Credentials { ca_pem: format!("{block}\n"), ..own.credentials() }), Ok(Some(_)))
    };
    let old = decode(list).remove(&name).unwrap_or_default();
    let new = Enrolment {
        signer: pem_blocks(&own.ca_cert).find(signs).and_then(key_id),
        trusted: pem_blocks(&own.ca_cert).filter_map(key_id).collect(),
        endpoints: own.endpoints.clone(),
        ..old.clone()
    };
    if new == old { Ok(()) } else { record(client, [(name, new)].into()).await }
}

/// The machines that a new CA would not reach, by how a message names them. `dir` holds the operator's profile.
pub async fn beyond_ssh(
    client: &Client,
    dir: &Path,
    roster: &Roster,
) -> Result<BTreeMap<String, Enrolment>, Exit> {
    let trusted = Vec::from_iter(pem_blocks(&read_pem(&dir.join("pki/ca.pem"))?).map(key_id));
    let mut found = BTreeMap::new();
    for (name, mut known) in of_others(client, &dir.join("profile.toml")).await? {
        let namesake = known.namesake.take().filter(|other| trusted.contains(&other.signer));
        found.extend(namesake.map(|other| (format!("the earlier machine named {name}"), *other)));
        found.extend((!roster.clients.contains_key(&name)).then(|| (name.into(), known)));
    }
    Ok(found)
}

/// Each client that has access, except the one with this `profile`.
pub(crate) async fn of_others(client: &Client, profile: &Path) -> Result<BTreeMap<Name, Enrolment>, Exit> {
    let mut all = read(client).await?;
    let granted = client.operator()?.clients().await?;
    // Without grants, every certificate has access.
    if !granted.is_empty() {
        all = granted
            .into_iter()
            .map(|one| (one.name.clone(), all.remove(&one.name).unwrap_or_default()))
            .collect();
    }
    all.remove(&name_in(profile)?);
    Ok(all)
}

pub(crate) async fn record(client: &Client, all: BTreeMap<Name, Enrolment>) -> Result<(), Exit> {
    let encode = |(name, mut one): (Name, Enrolment)| {
        one.endpoints.truncate(ENDPOINTS_MAX);
        (format!("{PREFIX}{name}"), to_value(&one).to_string())
    };
    if !all.is_empty()
        && let Some(list) = MemberList::read(client).await?
    {
        list.change(None, all.into_iter().map(encode).collect()).await?;
    }
    Ok(())
}

/// The addresses of the nodes that will go on serving.
pub(crate) async fn staying(
    client: &Client,
    leaves: impl Fn(&NodeRecord) -> bool,
) -> Result<Vec<String>, Exit> {
    let is_going =
        |node: &NodeRecord| matches!(node.state, NodeState::Lost | NodeState::Draining | NodeState::Retired);
    let nodes = client.topology().await?.nodes.into_iter();
    Ok(nodes.filter(|node| !is_going(node) && !leaves(node)).map(|node| node.addr).collect())
}

/// Names the clients that may know none of the nodes which stay, and returns whether there are any.
pub(crate) fn warn_of(all: &BTreeMap<Name, Enrolment>, staying: &[String], global: &Global) -> bool {
    let stranded = all.iter().filter(|(_, one)| !one.endpoints.iter().any(|addr| staying.contains(addr)));
    let names = Vec::from_iter(stranded.map(|(name, _)| name.as_str())).join(", ");
    if !names.is_empty() {
        let advice = format!(
            "An operator runs `farshore setup`. Invite each other again, or write into its profile: endpoints = {}",
            to_value(&staying)
        );
        warn(global, &format!("these clients may know none of the nodes that stay: {names}. {advice}"));
    }
    !names.is_empty()
}

/// A line for a plan that names the clients which `leaving` would strand, because SSH cannot update them.
pub(crate) async fn predict_stranded(
    client: &Client,
    dir: &Path,
    roster: &Roster,
    leaving: &[NodeRecord],
) -> Result<Option<String>, Exit> {
    let staying = staying(client, |node| leaving.iter().any(|old| old.id == node.id)).await?;
    let mut all = of_others(client, &dir.join("profile.toml")).await?;
    all.retain(|name, one| {
        !roster.clients.contains_key(name) && !one.endpoints.iter().any(|addr| staying.contains(addr))
    });
    let names = Vec::from_iter(all.keys().map(Name::as_str)).join(", ");
    Ok((!names.is_empty())
        .then(|| format!("You will have to give the new addresses to these clients: {names}.")))
}

/// Names the clients that would be stranded without the nodes that leave.
pub async fn warn_of_stranded(
    client: &Client,
    leaves: impl Fn(&NodeRecord) -> bool,
    global: &Global,
) -> Result<(), Exit> {
    let Some(profile) = global.profile() else { return Ok(()) };
    warn_of(&of_others(client, profile).await?, &staying(client, leaves).await?, global);
    Ok(())
}
