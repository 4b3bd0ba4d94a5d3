//! Calls that must be refused (invariant 10). A client makes node-only calls, and unauthenticated
//! peers connect with forged certificates or none. Each call must get the typed refusal before its
//! request is processed, and must have no effect. A node that does not respond is not counted.
//!
//! This is the simulator's only use of rustls, for TLS without a client certificate.

use crate::clock::EPOCH_MS;
use crate::cluster::Cluster;
use crate::world::Violation;
use bytes::Bytes;
use farshore_client::Client;
use farshore_core::catalogue::{Command, RepoRecord};
use farshore_core::erasure::Scheme;
use farshore_core::host::{Host, random};
use farshore_core::id::{NodeId, PackId, RepoId, ShardHash};
use farshore_core::policy::Policy;
use farshore_core::shard::PackInfo;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_node::raft::encoding::{MESSAGE_VERSION, seal_message};
use farshore_proto::channel;
use farshore_proto::channel::Channel;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Credentials, Expect, Tls, TlsError};
use farshore_proto::wire::{self, RaftMessage, put_request};
use futures_util::stream;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// An attempt without a response in this time is not counted.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The nodes to probe and the credentials to try.
#[derive(Clone)]
pub struct Targets {
    nodes: Vec<(NodeId, String)>,
    /// The credentials of an ordinary client.
    client: Credentials,
    /// Credentials for the same cluster, signed by another CA.
    forged: Vec<Credentials>,
}

impl Targets {
    /// Targets all nodes of a cluster.
    pub fn of(cluster: &Cluster) -> Result<Self, Violation> {
        let profile = cluster.profile("trespasser")?;
        let client = profile.credentials();
        let nodes = cluster.machines.iter().map(|m| m.id).zip(profile.endpoints).collect();
        Ok(Targets { nodes, forged: forged(&client)?, client })
    }
}

/// A client and a node certificate that name this cluster but are signed by another CA.
fn forged(client: &Credentials) -> Result<Vec<Credentials>, Violation> {
    const YEARS_MS: u64 = 20 * 366 * 86_400_000;
    let validity = Validity { not_before_ms: EPOCH_MS - YEARS_MS, not_after_ms: EPOCH_MS + YEARS_MS };
    let failed = |e: farshore_proto::pki::PkiError| e.to_string();
    let forger = Authority::create(client.cluster, validity).map_err(failed)?;
    let name = "trespasser".parse().map_err(|_| "client name")?;
    let own = forger.issue_client(&name, validity).map_err(failed)?;
    let node = forger.issue_node(validity).map_err(failed)?;
    let with = |cert_pem, key_pem| Credentials { cert_pem, key_pem, ..client.clone() };
    Ok(vec![with(own.cert_pem, own.key_pem), with(node.cert_pem, node.key_pem)])
}

/// Tries every unauthorised call on the first node that responds, starting at index `at`. It runs
/// in a client's process, and uses `client` to check that the calls had no effect. Returns the
/// number of refusals.
pub async fn try_unauthorised_calls(
    client: Client,
    host: Host,
    targets: Targets,
    at: usize,
) -> Result<u64, Violation> {
    for (id, addr) in targets.nodes.iter().cycle().skip(at).take(targets.nodes.len()) {
        let refused = probe_node(&client, &host, &targets, *id, addr).await?;
        if refused > 0 {
            return Ok(refused);
        }
    }
    Ok(0)
}

async fn probe_node(
    client: &Client,
    host: &Host,
    targets: &Targets,
    id: NodeId,
    addr: &str,
) -> Result<u64, Violation> {
    let marker = Marker { tag: u64::from_le_bytes(random(host.entropy.as_ref())) };
    let mut refused = 0;
    let tls = Tls::new(&targets.client, host.clock.clone()).map_err(|e| e.to_string())?;
    let connection = channel::connect(host.net.clone(), Arc::new(tls), addr.into(), Expect::Node(id));
    let answers = call_node_only_rpcs(connection, &targets.client, &marker).await;
    if answers.is_empty() {
        return Ok(0);
    }
    for (what, answer) in answers {
        match answer {
            None | Some(Err(ApiError::Unreachable(_) | ApiError::NoQuorum(_))) => {}
            Some(Err(ApiError::Denied(_))) => refused += 1,
            Some(Ok(())) => return Err(format!("granted: a client may {what}")),
            Some(Err(other)) => {
                return Err(format!(
                    "granted: a client that tried to {what} got: {} {other}",
                    other.as_str()
                ));
            }
        }
    }
    for credentials in &targets.forged {
        refused += u64::from(connect_forged(host, credentials, addr).await?);
    }
    refused += u64::from(connect_without_certificate(host, &targets.client, addr).await?);
    refused += u64::from(connect_without_tls(host, addr).await?);
    marker.check_no_effect(client).await?;
    Ok(refused)
}

/// A unique tag that identifies anything an unauthorised call creates.
struct Marker {
    tag: u64,
}

impl Marker {
    fn name(&self) -> String {
        format!("trespass-{:016x}", self.tag)
    }

    fn repository(&self) -> Result<RepoRecord, Violation> {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.tag.to_le_bytes());
        let name = self.name().parse().map_err(|_| "repository name")?;
        let policy = Policy::default();
        Ok(RepoRecord { id: RepoId(id), name, policy, sealed_config: Vec::new(), key_slots: Vec::new() })
    }

    fn node(&self) -> Result<NodeRecord, Violation> {
        Ok(NodeRecord {
            id: NodeId(self.tag),
            name: self.name().parse().map_err(|_| "node name")?,
            region: "nowhere/r".parse().map_err(|_| "region name")?,
            zone: None,
            addr: "nowhere:1".into(),
            capacity: 1 << 40,
            state: NodeState::Up,
        })
    }

    async fn check_no_effect(&self, client: &Client) -> Result<(), Violation> {
        if let Ok(found) = client.find_repository(&self.name()).await {
            return Err(format!("granted: a refused call has made repository {}", found.name()));
        }
        let nodes = client.topology().await.map(|topology| topology.nodes);
        if nodes.is_ok_and(|nodes| nodes.iter().any(|node| node.id == NodeId(self.tag))) {
            return Err(format!("granted: a refused call has made node {:016x} known", self.tag));
        }
        Ok(())
    }
}

type Answer = Option<Result<(), ApiError>>;

/// Returns `None` on timeout.
async fn answer<T, E: Into<ApiError>>(call: impl Future<Output = Result<T, E>>) -> Answer {
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok()?;
    Some(answer.map(|_| ()).map_err(Into::into))
}

/// Makes the node-only calls as a client. Requests that would change state are well-formed.
async fn call_node_only_rpcs(
    connection: Channel,
    credentials: &Credentials,
    marker: &Marker,
) -> Vec<(&'static str, Answer)> {
    let mut raft = channel::raft(connection.clone());
    let empty = || RaftMessage::default();
    let first = answer(raft.append(empty())).await;
    // The node is unreachable, so the other calls would only time out.
    if matches!(first, None | Some(Err(ApiError::Unreachable(_)))) {
        return Vec::new();
    }
    let mut answers = vec![
        ("append to the log", first),
        ("stand for election", answer(raft.vote(empty())).await),
        ("replace the catalogue", answer(raft.install_snapshot(stream::iter([snapshot_part()]))).await),
        ("ask for a read index", answer(raft.read_index(wire::ReadIndexRequest::default())).await),
    ];
    if let Ok(repo) = marker.repository() {
        let body = seal_message(MESSAGE_VERSION, &Command::CreateRepository { repo });
        answers
            .push(("pass on a command", answer(raft.propose(RaftMessage { body, era_plus_one: 0 })).await));
    }
    if let Ok(node) = marker.node() {
        let beat = wire::HeartbeatRequest { node: Some(node.into()), ..Default::default() };
        answers.push(("pass for a node", answer(raft.heartbeat(beat)).await));
    }
    if let Some(open) = rebuilt_shard(credentials, marker) {
        let mut shards = channel::shards(connection);
        let part = wire::PutRequest { part: Some(put_request::Part::Open(open)) };
        answers.push(("store a shard without a session", answer(shards.put(stream::iter([part]))).await));
    }
    answers
}

fn snapshot_part() -> wire::SnapshotPart {
    wire::SnapshotPart { era_plus_one: 0, part: Some(wire::snapshot_part::Part::Open(Bytes::new())) }
}

/// The first message of an upload as a repairing node sends it, without a session.
fn rebuilt_shard(credentials: &Credentials, marker: &Marker) -> Option<wire::PutOpen> {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&marker.tag.to_le_bytes());
    let scheme = Scheme::new(2, 1, 1).ok()?;
    let repo = marker.repository().ok()?.id;
    let info = PackInfo { cluster: credentials.cluster, repo, pack: PackId(id), pack_len: 100, scheme };
    let header = info.header(0, ShardHash(id)).encode();
    Some(wire::PutOpen { header: Bytes::copy_from_slice(&header), session: Bytes::new() })
}

/// Connects with a certificate from another CA. Returns true if it was refused.
async fn connect_forged(host: &Host, credentials: &Credentials, addr: &str) -> Result<bool, Violation> {
    let tls = Tls::new(credentials, host.clock.clone()).map_err(|e| e.to_string())?;
    let attempt = async {
        let stream = host.net.dial(addr).await.ok()?;
        Some(tls.connect(stream, Expect::AnyNode).await.map(|_| ()))
    };
    match tokio::time::timeout(RESPONSE_TIMEOUT, attempt).await.ok().flatten() {
        // The connection may break before the alert arrives.
        None | Some(Err(TlsError::Handshake(_))) => Ok(false),
        Some(Err(TlsError::Stranger(_))) => Ok(true),
        Some(Ok(())) => Err(format!("granted: {:?} was let in with a forged certificate", tls.own())),
        Some(Err(other)) => Err(format!("granted: a forged certificate was answered with: {other}")),
    }
}

/// Connects by TLS without a certificate. Returns true if the node closed the connection without
/// sending data.
async fn connect_without_certificate(
    host: &Host,
    credentials: &Credentials,
    addr: &str,
) -> Result<bool, Violation> {
    let config = anonymous_config(credentials)?;
    let name = format!("node.{}.farshore", credentials.cluster);
    let name = ServerName::try_from(name).map_err(|e| e.to_string())?;
    let attempt = async {
        let stream = host.net.dial(addr).await.ok()?;
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect(name, stream).await.ok()?;
        Some(read_len(&mut stream).await)
    };
    match tokio::time::timeout(RESPONSE_TIMEOUT, attempt).await.ok().flatten() {
        None => Ok(false),
        Some(0) => Ok(true),
        Some(_) => Err("granted: a node answered a peer without a certificate".into()),
    }
}

/// Speaks HTTP/2 without TLS. Returns true if the node did not answer in HTTP/2.
async fn connect_without_tls(host: &Host, addr: &str) -> Result<bool, Violation> {
    let attempt = async {
        let mut stream = host.net.dial(addr).await.ok()?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.ok()?;
        let mut first = [0u8; 1];
        Some(stream.read(&mut first).await.is_ok_and(|len| len > 0).then_some(first[0]))
    };
    match tokio::time::timeout(RESPONSE_TIMEOUT, attempt).await.ok().flatten() {
        None => Ok(false),
        // Only a TLS alert is allowed.
        Some(None | Some(0x15)) => Ok(true),
        Some(Some(_)) => Err("granted: a node answered a peer without TLS".into()),
    }
}

/// The length of the first read, or 0 if the connection broke.
async fn read_len(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> usize {
    let mut first = [0u8; 16];
    stream.read(&mut first).await.unwrap_or(0)
}

fn anonymous_config(credentials: &Credentials) -> Result<rustls::ClientConfig, Violation> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(credentials.ca_pem.as_bytes()) {
        let certificate = certificate.map_err(|e| e.to_string())?;
        roots.add(certificate).map_err(|e| e.to_string())?;
    }
    let provider = Arc::new(farshore_proto::tls_provider::crypto_provider());
    let config = rustls::ClientConfig::builder_with_details(provider, Arc::new(FixedTime))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| e.to_string())?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// A fixed clock, which suffices because the certificates are valid for decades.
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(EPOCH_MS)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::Agent;
    use crate::cluster::Settings;
    use crate::plan::Layout;
    use crate::world::World;
    use farshore_core::host::task::set_strict;

    async fn probe(agent: &Agent, targets: Targets) -> Result<u64, Violation> {
        let client = agent.client().clone();
        let host = agent.repository(0).host().clone();
        let call =
            agent.begin_call(async move { Ok(try_unauthorised_calls(client, host, targets, 0).await) });
        call.await.unwrap_or_else(|_| panic!("the client lives"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_healthy_cluster_refuses_every_attempt_and_accepted_ones_are_violations() {
        set_strict(true);
        let world = World::new(3, None);
        let layout = Layout::of(vec![1, 1, 1]);
        let mut cluster = Cluster::new(world, &layout, Settings::default()).unwrap();
        (0..3).for_each(|at| cluster.start(at));
        let agent = Agent::create(&mut cluster, 3, Duration::from_secs(60)).await.unwrap();
        let targets = Targets::of(&cluster).unwrap();
        let refused = probe(&agent, targets.clone()).await.unwrap();
        assert_eq!(refused, 7 + 2 + 2, "each attempt is answered in a calm cluster");

        // The check must fail if a valid certificate replaces a forged one, or a node's replaces
        // the client's.
        let forged = vec![targets.client.clone()];
        let let_in = probe(&agent, Targets { forged, ..targets.clone() }).await.unwrap_err();
        assert!(let_in.contains("let in with a forged certificate"), "{let_in}");
        let (_, node) = cluster.issue().unwrap();
        let violation = probe(&agent, Targets { client: node, ..targets }).await.unwrap_err();
        assert!(violation.starts_with("granted: a client "), "{violation}");
        set_strict(false);
    }
}
