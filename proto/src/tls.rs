//! Mutual TLS and peer identification. There is no plaintext mode, not even in the simulator.
//!
//! Connections use TLS 1.3 with ring, and both sides present a certificate from the cluster's CA.
//! The time comes from the host's wall clock. Sessions are never resumed, so every connection
//! authenticates both sides. This module only wraps streams that the caller has opened. The names
//! in certificates are specified in docs/reference/format/wire.md.

mod expiry;

use crate::tls_provider::crypto_provider;
use expiry::ExpiringClients;
use farshore_core::host::{ByteStream, WallClock};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::{CLIENT_HTTP2_FRAME_BYTES, TLS_WRITE_BYTES};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, RwLock};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use expiry::{Expiry, days_left};

/// What a node or client needs to authenticate itself and its peers.
#[derive(Clone)]
pub struct Credentials {
    /// Cluster that both sides must belong to.
    pub cluster: ClusterId,
    /// The CA certificate. During CA rotation there may be several.
    pub ca_pem: String,
    /// The holder's certificate.
    pub cert_pem: String,
    /// Its private key, PKCS#8.
    pub key_pem: String,
}

/// Omits the key, so that it cannot end up in logs.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// Why TLS could not be set up, or a peer was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// Our own certificate, key or CA certificate is unusable.
    #[error("credentials are not usable: {0}")]
    Credentials(String),
    /// One side rejected the other's certificate: it has another CA or is not currently valid.
    #[error("not accepted: {0}")]
    Stranger(String),
    /// The handshake failed: not TLS, another node than expected, or the connection broke.
    #[error("TLS handshake failed: {0}")]
    Handshake(String),
    /// The certificate is validly signed, but its identity is malformed or is not the expected one.
    #[error("certificate refused: {0}")]
    Identity(String),
}

/// The identity in a certificate of this cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Caller {
    /// A node. The id has been verified against its key.
    Node(NodeId),
    /// A client, by the name in its certificate.
    Client(String),
}

impl Caller {
    /// The largest HTTP/2 frame on this caller's connections; `None` for the default.
    pub(crate) fn http2_frame_bytes(&self) -> Option<u32> {
        matches!(self, Caller::Client(_)).then_some(CLIENT_HTTP2_FRAME_BYTES)
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Node(id) => write!(f, "node {id}"),
            Caller::Client(name) => write!(f, "client {name}"),
        }
    }
}

/// The peer that an outgoing connection accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expect {
    /// Any node of the cluster.
    AnyNode,
    /// Any node of the cluster except this one.
    AnyNodeBut(NodeId),
    /// This node and no other.
    Node(NodeId),
}

/// DNS name in every node's certificate.
pub(crate) fn any_node_name(cluster: ClusterId) -> String {
    format!("node.{cluster}.farshore")
}

/// DNS name in the certificate of one node only.
pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("{node}.{cluster}.farshore")
}

/// The URI name that identifies a certificate's holder.
pub fn identity_uri(cluster: ClusterId, who: &Caller) -> String {
    match who {
        Caller::Node(id) => format!("farshore://{cluster}/node/{id}"),
        Caller::Client(name) => format!("farshore://{cluster}/client/{name}"),
    }
}

/// Installs ring as the process's default rustls provider, for other TLS clients such as the bucket
/// client. Idempotent.
pub fn share_cryptography() {
    let _ = crypto_provider().install_default();
}

/// The client and server TLS configuration of one process.
pub struct Tls {
    cluster: ClusterId,
    own: Caller,
    clock: Arc<dyn WallClock>,
    /// Each connection clones these, so that renewal does not affect open connections.
    configs: RwLock<Configs>,
    expiring_clients: ExpiringClients,
}

#[derive(Clone)]
struct Configs {
    connector: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    public: Arc<Credentials>,
}

impl Tls {
    /// Validates the credentials and builds the client and server configurations.
    pub fn new(credentials: &Credentials, clock: Arc<dyn WallClock>) -> Result<Tls, TlsError> {
        let (own, configs) = Self::prepare(credentials, clock.clone())?;
        let cluster = credentials.cluster;
        let configs = RwLock::new(configs);
        Ok(Tls { cluster, own, clock, configs, expiring_clients: ExpiringClients::default() })
    }

    /// Switches to renewed certificates of the same holder. Open connections keep the old ones.
    pub fn renew(&self, credentials: &Credentials) -> Result<(), TlsError> {
        let (own, configs) = Self::prepare(credentials, self.clock.clone())?;
        if own != self.own || credentials.cluster != self.cluster {
            return Err(TlsError::Identity(format!(
                "the new certificate is that of {own}, not of {}",
                self.own
            )));
        }
        *self.configs.write().expect("lock poisoned") = configs;
        Ok(())
    }

    /// Whole days until the current certificate expires; 0 if it is not valid.
    pub fn days_left(&self) -> u64 {
        days_left(&self.configs().public, self.clock.now_ms()).ok().flatten().unwrap_or(0)
    }

    /// When the current certificate and its CA expire. `None` if no trusted CA has signed it.
    pub fn expiry(&self) -> Option<Expiry> {
        Expiry::of(&self.configs().public).ok().flatten()
    }

    /// The clients that have lately connected with a certificate that expires soon, and its end in Unix
    /// milliseconds.
    pub fn expiring_clients(&self) -> BTreeMap<String, u64> {
        self.expiring_clients.list(self.clock.now_ms())
    }

    /// The credentials in use, without their private key.
    pub fn public_credentials(&self) -> Arc<Credentials> {
        self.configs().public
    }

    fn configs(&self) -> Configs {
        self.configs.read().expect("lock poisoned").clone()
    }

    fn prepare(credentials: &Credentials, clock: Arc<dyn WallClock>) -> Result<(Caller, Configs), TlsError> {
        let bad = |what: &str, e: &dyn fmt::Display| TlsError::Credentials(format!("{what}: {e}"));
        let roots = Arc::new(roots(&credentials.ca_pem)?);
        let chain = certificates(&credentials.cert_pem, "own certificate")?;
        let leaf = chain.first().ok_or_else(|| bad("own certificate", &"there is none"))?;
        let own = identify(leaf, credentials.cluster)
            .map_err(|e| TlsError::Credentials(format!("own certificate: {e}")))?;
        let key = PrivateKeyDer::from_pem_slice(credentials.key_pem.as_bytes())
            .map_err(|e| bad("private key", &e))?;

        let mut provider = crypto_provider();
        // It is the quickest suite, and as strong as the certificates' keys.
        provider
            .cipher_suites
            .sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
        let provider = Arc::new(provider);
        let time: Arc<dyn TimeProvider> = Arc::new(HostTime(clock));
        let connector = client_config(&provider, &time, &roots, chain.clone(), key.clone_key())
            .map_err(|e| bad("TLS", &e))?;
        let acceptor = server_config(&provider, &time, &roots, chain, key)?;
        // This copy is only for expiry checks, so drop the key.
        let public = Arc::new(Credentials { key_pem: String::new(), ..credentials.clone() });
        Ok((own, Configs { connector: Arc::new(connector), acceptor: Arc::new(acceptor), public }))
    }

    /// Cluster both sides must belong to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Our own identity.
    pub fn own(&self) -> &Caller {
        &self.own
    }

    /// Our node id; `None` in a client.
    pub fn own_id(&self) -> Option<NodeId> {
        match self.own {
            Caller::Node(id) => Some(id),
            Caller::Client(_) => None,
        }
    }

    /// Performs the client handshake and returns the peer's node id. The caller sets the deadline.
    ///
    /// In TLS 1.3 the client finishes before the server has checked its certificate. An HTTP/2
    /// server speaks first, so this waits for its first byte: a returned stream has been accepted.
    pub async fn connect(
        &self,
        stream: Box<dyn ByteStream>,
        expect: Expect,
    ) -> Result<(Box<dyn ByteStream>, NodeId), TlsError> {
        let name = match expect {
            Expect::AnyNode | Expect::AnyNodeBut(_) => any_node_name(self.cluster),
            Expect::Node(id) => node_name(self.cluster, id),
        };
        let name = ServerName::try_from(name).map_err(|e| TlsError::Identity(e.to_string()))?;
        let stream = TlsConnector::from(self.configs().connector)
            .connect_with(name, stream, |tls| tls.set_buffer_limit(Some(TLS_WRITE_BYTES)))
            .await
            .map_err(handshake_error)?;
        let who = peer(stream.get_ref().1.peer_certificates(), self.cluster)?;
        // Such a small buffer is used only once, because larger reads bypass it.
        let mut stream = BufReader::with_capacity(FIRST_BYTES, stream);
        if stream.fill_buf().await.map_err(handshake_error)?.is_empty() {
            return Err(TlsError::Handshake("the other side hung up".into()));
        }
        match (who, expect) {
            // The CA signed the DNS name, but the key must match as well.
            (Caller::Node(id), Expect::Node(wanted)) if id != wanted => {
                Err(TlsError::Identity(format!("node {id} answered instead of node {wanted}")))
            }
            (Caller::Node(id), Expect::AnyNodeBut(known)) if id == known => {
                Err(TlsError::Identity(format!("node {id} answered where another one was wanted")))
            }
            (Caller::Node(id), _) => Ok((Box::new(stream), id)),
            (who, _) => Err(TlsError::Identity(format!("{who} answered where a node was expected"))),
        }
    }

    /// Performs the server handshake and returns the caller's identity. The caller sets the
    /// deadline.
    pub(crate) async fn accept(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> Result<(Box<dyn ByteStream>, Caller), TlsError> {
        self.accept_as(self.configs().acceptor, stream).await
    }

    /// Like [`Tls::accept`], for HTTP/1.1 instead of gRPC.
    pub(crate) async fn accept_web(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> Result<(Box<dyn ByteStream>, Caller), TlsError> {
        let mut acceptor = self.configs().acceptor.as_ref().clone();
        acceptor.alpn_protocols = vec![b"http/1.1".to_vec()];
        self.accept_as(Arc::new(acceptor), stream).await
    }

    async fn accept_as(
        &self,
        acceptor: Arc<ServerConfig>,
        stream: Box<dyn ByteStream>,
    ) -> Result<(Box<dyn ByteStream>, Caller), TlsError> {
        let stream = TlsAcceptor::from(acceptor)
            .accept_with(stream, |tls| tls.set_buffer_limit(Some(TLS_WRITE_BYTES)))
            .await
            .map_err(handshake_error)?;
        let chain = stream.get_ref().1.peer_certificates();
        let who = peer(chain, self.cluster)?;
        if let (Caller::Client(name), Some([leaf, ..])) = (&who, chain) {
            self.expiring_clients.note(name, leaf, self.clock.now_ms());
        }
        Ok((Box::new(stream), who))
    }
}

/// Performs the server handshake without client authentication. The caller sets the deadline.
pub(crate) async fn accept_guest(
    cert_pem: &str,
    key_pem: &str,
    stream: Box<dyn ByteStream>,
) -> Result<Box<dyn ByteStream>, TlsError> {
    let bad = |e: &dyn fmt::Display| TlsError::Credentials(e.to_string());
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|e| bad(&e))?;
    let chain = certificates(cert_pem, "certificate")?;
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|e| bad(&e))?;
    Ok(Box::new(TlsAcceptor::from(Arc::new(config)).accept(stream).await.map_err(handshake_error)?))
}

/// Performs the client handshake without a client certificate. The server must present a
/// certificate for `name` that this CA has signed.
pub(crate) async fn connect_guest(
    ca_pem: &str,
    name: &'static str,
    stream: Box<dyn ByteStream>,
) -> Result<Box<dyn ByteStream>, TlsError> {
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| TlsError::Credentials(e.to_string()))?
        .with_root_certificates(roots(ca_pem)?)
        .with_no_client_auth();
    let name = ServerName::try_from(name).map_err(|e| TlsError::Identity(e.to_string()))?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(handshake_error)?))
}

/// The identity of a PEM certificate's holder. Does not verify the signature.
pub fn identify_pem(cert_pem: &str, cluster: ClusterId) -> Result<Caller, TlsError> {
    peer(Some(&certificates(cert_pem, "certificate")?), cluster)
}

const FIRST_BYTES: usize = 16;

/// Distinguishes a rejected certificate, which a retry cannot fix, from transient failures.
fn handshake_error(e: std::io::Error) -> TlsError {
    use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error};
    let text = e.to_string();
    match e.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        // Another node has this address now. The topology will supply the right one.
        Some(Error::InvalidCertificate(
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. },
        )) => TlsError::Handshake(text),
        Some(Error::InvalidCertificate(_))
        | Some(Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::CertificateRequired
            | Alert::UnsupportedCertificate
            | Alert::DecryptError
            | Alert::AccessDenied,
        )) => TlsError::Stranger(text),
        _ => TlsError::Handshake(text),
    }
}

fn roots(ca_pem: &str) -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(ca_pem, "authority certificate")? {
        store.add(certificate).map_err(|e| TlsError::Credentials(format!("authority certificate: {e}")))?;
    }
    Ok(store)
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let list = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| TlsError::Credentials(format!("{what}: {e}")))?;
    if list.is_empty() {
        return Err(TlsError::Credentials(format!("{what}: no certificate in it")));
    }
    Ok(list)
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    time: &Arc<dyn TimeProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_details(provider.clone(), time.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots.clone())
        .with_client_auth_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    time: &Arc<dyn TimeProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, TlsError> {
    let bad = |e: &dyn fmt::Display| TlsError::Credentials(format!("TLS: {e}"));
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|e| bad(&e))?;
    let mut config = ServerConfig::builder_with_details(provider.clone(), time.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| bad(&e))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(|e| bad(&e))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn peer(chain: Option<&[CertificateDer<'_>]>, cluster: ClusterId) -> Result<Caller, TlsError> {
    let leaf =
        chain.and_then(<[_]>::first).ok_or_else(|| TlsError::Identity("no certificate shown".into()))?;
    identify(leaf, cluster)
}

/// Extracts and validates a certificate's identity. The caller has already verified the signature.
pub fn identify(certificate: &CertificateDer<'_>, cluster: ClusterId) -> Result<Caller, TlsError> {
    let refuse = |why: String| TlsError::Identity(why);
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|e| refuse(e.to_string()))?;
    let uris: Vec<&str> = parsed.valid_uri_names().collect();
    // With two names, different readers could pick different identities.
    let [uri] = uris.as_slice() else {
        return Err(refuse(format!("{} URI names where one is expected", uris.len())));
    };
    let who = parse_identity(uri, cluster)?;
    if let Caller::Node(id) = who {
        let key = NodeId::of_public_key(&parsed.subject_public_key_info());
        if key != id {
            return Err(refuse(format!("it names node {id}, but its key is that of node {key}")));
        }
    }
    Ok(who)
}

/// Parses a certificate's URI name into an identity.
pub fn parse_identity(uri: &str, cluster: ClusterId) -> Result<Caller, TlsError> {
    let refuse = |why: &str| TlsError::Identity(format!("{why} in its URI name {uri:?}"));
    let rest = uri.strip_prefix("farshore://").ok_or_else(|| refuse("unknown scheme"))?;
    let mut parts = rest.split('/');
    let (Some(of), Some(kind), Some(name), None) = (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(refuse("cluster, kind and name expected"));
    };
    if of.parse::<ClusterId>() != Ok(cluster) {
        return Err(refuse("another cluster"));
    }
    match kind {
        "node" => name.parse().map(Caller::Node).map_err(|_| refuse("no node id")),
        "client" => name
            .parse::<farshore_core::topology::Name>()
            .map(|name| Caller::Client(name.into()))
            .map_err(|_| refuse("no client name")),
        _ => Err(refuse("unknown kind of holder")),
    }
}

/// Adapts the host's wall clock to rustls.
struct HostTime(Arc<dyn WallClock>);

impl fmt::Debug for HostTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostTime")
    }
}
impl TimeProvider for HostTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.now_ms())))
    }
}

#[cfg(test)]
mod tests;
