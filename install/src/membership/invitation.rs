//! Issues a certificate to the machine that presents a one-time code.

use crate::args::{Global, InvitationArgs};
use crate::exit::{self, Exit};
use crate::monitor::http::is_loopback;
use crate::node::enrol::authority;
use crate::output::terminal::warn;
use farshore_client::Client;
use farshore_core::catalogue::{Act, ActOutcome, AuditEntry, AuditFault, AuditRecord};
use farshore_core::host::real::{self, SystemClock};
use farshore_core::host::{Entropy, Listener, WallClock};
use farshore_core::topology::{Name, NodeState};
use farshore_core::units::{parse_duration, rfc3339};
use farshore_proto::join::{Guest, JoinCode, JoinError, admit};
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::tls::Caller;
use farshore_sdk::up::state::State;
use farshore_sdk::{local_cluster, on_demand};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Wrong codes tolerated before the invitation is cancelled, to stop guessing.
const TRIES_MAX: u32 = 10;

/// What `farshore invite` sends with the certificate, as JSON. With `--role` it sends only the endpoints.
#[derive(Serialize, Deserialize)]
pub struct Welcome {
    pub endpoints: Vec<String>,
    pub repository: String,
    /// The contents of a key file.
    pub key: Vec<u8>,
    /// For an operator, who gets no key file.
    pub operator: Option<Appointment>,
}

/// What makes a client an operator.
#[derive(Serialize, Deserialize)]
pub struct Appointment {
    pub(crate) name: Name,
    pub(crate) ca_key_pem: String,
    pub(crate) roster: String,
}

/// An invitation that has its port.
pub struct Invitation<'a> {
    pub authority: Authority,
    args: &'a InvitationArgs,
    /// The name under which other machines reach this one.
    host_name: String,
    ttl: Duration,
    listener: Box<dyn Listener>,
}

impl<'a> Invitation<'a> {
    /// Refuses an invitation that cannot work. `dir` holds the CA.
    pub async fn open(
        dir: &Path,
        args: &'a InvitationArgs,
        client: &Client,
        global: &Global,
    ) -> Result<Self, Exit> {
        let ttl = parse_duration(&args.ttl).map_err(|e| Exit::failure(format!("--ttl: {e}")))?;
        let is_for_here = is_loopback(&args.listen) || args.advertise.as_deref().is_some_and(is_loopback);
        let authority = check(dir, is_for_here, client, global).await?;
        let listener = real::client_host().net.listen(&args.listen).await;
        let listener =
            listener.map_err(|e| Exit::failure(format!("cannot listen on {}: {e}", args.listen)))?;
        let host_name = State::load(dir)?
            .and_then(|state| state.advertise)
            .unwrap_or_else(farshore_client::local::host_name);
        Ok(Invitation { authority, args, host_name, ttl, listener })
    }

    /// Prints the command `farshore VERB CODE`, and returns the identity of the machine that has run it.
    pub async fn admit(self, guest: &Guest, verb: &str, extra: &str) -> Result<Caller, Exit> {
        let Invitation { authority, args, host_name, ttl, mut listener } = self;
        let host = real::client_host();
        let bound = listener.local_addr();
        let named = format!("{host_name}:{}", bound.rsplit(':').next().unwrap_or_default());
        let addr = args.advertise.clone().unwrap_or(if is_loopback(&bound) { bound } else { named });
        let code = JoinCode::new(addr, authority.ca_cert_pem(), host.entropy.as_ref());
        println!("On the new machine, within {}:\n  farshore {verb} {code}", args.ttl);
        println!("On a shared machine, omit the code and enter it at the prompt, or others could use it.");
        let deadline = Instant::now() + ttl;
        let mut refused = 0;
        let who = loop {
            let (stream, from) = match tokio::time::timeout_at(deadline, listener.accept()).await {
                Ok(Ok(accepted)) => accepted,
                Ok(Err(error)) => return Err(Exit::failure(format!("cannot accept a connection: {error}"))),
                Err(_) => return Err(Exit::failure("the code expired unused; run the command again")),
            };
            match admit(stream, &authority, &code, guest, extra, validity(&authority, args)).await {
                Ok(who) => break who,
                Err(error) => {
                    eprintln!("farshore: {from} was refused: {error}");
                    refused += u32::from(matches!(error, JoinError::Refused(_)));
                }
            }
            if refused >= TRIES_MAX {
                return Err(Exit::code(
                    exit::CHECK_FAILED,
                    "too many wrong codes were tried, so the invitation is cancelled; no machine has joined",
                ));
            }
        };
        Ok(who)
    }
}

/// Refuses a cluster that the guest could not use, and returns its CA.
pub async fn check(
    dir: &Path,
    is_for_here: bool,
    client: &Client,
    global: &Global,
) -> Result<Authority, Exit> {
    let authority = authority(dir)?;
    let topology = client.topology().await?;
    if topology.cluster != authority.cluster() {
        return Err(Exit::failure("the CA in --dir and the profile belong to different clusters"));
    }
    let mut members = topology.nodes.iter().filter(|node| node.state != NodeState::Retired);
    let up = local_cluster::up(global.profile())
        .map(|dir| format!("farshore up{}", local_cluster::dir_flag(&dir)));
    if !is_for_here && members.all(|node| is_loopback(&node.addr)) {
        let advice = up
            .map(|up| format!("Run it with `{up} --advertise HOST`, and invite again. "))
            .unwrap_or_default();
        return Err(Exit::failure(format!(
            "the cluster listens on loopback only, so no other machine can reach it. {advice}For a guest on this \
                 machine, add --listen 127.0.0.1:7499"
        )));
    }
    if let Some(up) = up
        && on_demand::maintained_ms(dir).is_some()
    {
        warn(
            global,
            &format!("another machine can back up only while this cluster runs; keep it running with `{up}`"),
        );
    }
    Ok(authority)
}

/// The period of a guest's certificate. Nothing renews it by itself, so by default it lasts as long as the CA.
pub fn validity(authority: &Authority, args: &InvitationArgs) -> Validity {
    authority.limit(Validity::days(SystemClock.now_ms(), args.days.unwrap_or(u64::MAX)))
}

/// Refuses to invite a revoked name.
pub async fn refuse_revoked(client: &Client, name: &Name) -> Result<(), Exit> {
    // The name has a grant now, so an old certificate gains nothing from the invitation.
    if client.operator()?.clients().await?.iter().any(|known| known.name == *name) {
        return Ok(());
    }
    Revoked::load(client).await?.refuse(name)
}

/// When each name last lost a grant. A client is identified by the name in its certificate, and certificates last
/// for years, so a stolen one would get its access back with a new invitation.
#[derive(Default)]
pub struct Revoked(BTreeMap<Name, u64>);

impl Revoked {
    pub async fn load(client: &Client) -> Result<Self, Exit> {
        let mut revoked = BTreeMap::new();
        let note = |record: AuditRecord| {
            revoked.extend(revoked_by(&record.entry).map(|name| (name.clone(), record.entry.time_ms)))
        };
        // A broken hash chain is for `cluster audit` to report.
        if let Err(later @ AuditFault::Newer(..)) = client.operator()?.check_audit(None, note).await? {
            return Err(Exit::failure(later));
        }
        Ok(Revoked(revoked))
    }

    /// For a name that has no grant now.
    pub fn refuse(&self, name: &Name) -> Result<(), Exit> {
        match self.0.get(name) {
            None => Ok(()),
            Some(at) => Err(Exit::failure(format!(
                "{name} was revoked on {}, and inviting it again would also admit its old certificate; \
                 invite another name, or restore its access with `farshore cluster grant`",
                &rfc3339(*at)[..10]
            ))),
        }
    }
}

/// The client whose grant this audit entry has revoked.
fn revoked_by(entry: &AuditEntry) -> Option<&Name> {
    match &entry.act {
        Act::Revoke { client, .. } if entry.outcome != ActOutcome::NotGranted => Some(client),
        _ => None,
    }
}

/// The endpoints for a new client's profile, one a line.
pub async fn endpoints(client: &Client) -> Result<String, Exit> {
    let nodes = client.topology().await?.nodes;
    let up = nodes.iter().filter(|node| node.state != NodeState::Retired);
    let addrs = Vec::from_iter(up.map(|node| node.addr.as_str()));
    Ok(rotate_randomly(addrs, client.host().entropy.as_ref()).join("\n"))
}

/// Rotates the list by a random amount. A client stays with the first node that answers, so a fleet
/// with identical lists would overload one node.
pub(crate) fn rotate_randomly<T>(mut addrs: Vec<T>, entropy: &dyn Entropy) -> Vec<T> {
    let first = entropy.below(addrs.len() as u64) as usize;
    addrs.rotate_left(first);
    addrs
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::Actor;
    use std::collections::BTreeSet;

    #[test]
    fn new_clients_do_not_all_begin_with_the_same_node() {
        let first = |_| rotate_randomly(vec!["a", "b", "c"], &real::OsEntropy)[0];
        assert_eq!((0..200).map(first).collect::<BTreeSet<_>>().len(), 3);
        assert!(rotate_randomly::<&str>(vec![], &real::OsEntropy).is_empty());
    }

    #[test]
    fn a_revocation_counts_only_if_it_took_something_back() {
        let [name, other] = ["laptop", "ops"].map(|name| name.parse::<Name>().unwrap());
        let counts = |client: &Name, repo: Option<&str>, outcome| {
            let act = Act::Revoke { client: client.clone(), repo: repo.map(|repo| repo.parse().unwrap()) };
            let actor = Actor::Client(other.clone());
            revoked_by(&AuditEntry { seq: 1, time_ms: 1, index: 1, actor, act, outcome }) == Some(&name)
        };
        let done = || ActOutcome::Changed { count: 1 };
        assert!(counts(&name, None, done()) && counts(&name, Some("docs"), done()));
        assert!(!counts(&name, None, ActOutcome::NotGranted) && !counts(&other, None, done()));
    }
}
