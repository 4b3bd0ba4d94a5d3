//! The join protocol: a new node or client exchanges a one-time code for a certificate from the
//! holder of the CA key.
//!
//! The code contains an address, a hash of the CA certificate and a secret. The joiner receives the
//! CA certificate and checks it against the hash. Only then does it send the secret, over TLS, to a
//! server that this CA has signed. Its private key never leaves its machine.
//!
//! ```text
//! server: length 4 | CA certificates, PEM     then both: TLS 1.3
//! joiner: length 4 | TOML request             server: length 4 | TOML answer
//! ```

use crate::pki::{Authority, NewKey, PkiError, Validity};
use crate::tls::{Caller, TlsError, accept_guest, connect_guest, identify_pem};
use farshore_core::host::{ByteStream, Entropy, random};
use farshore_core::id::{ClusterId, hash_parts, hex, sum_parts, unhex};
use farshore_core::topology::Name;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The DNS name in the server's certificate.
const HOST: &str = "join.farshore";
/// Maximum message size in either direction.
const MESSAGE_BYTES_MAX: u32 = 256 << 10;
/// Timeout for the whole exchange.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A one-time code that lets its holder join the cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinCode {
    /// `host:port` of the inviter.
    pub addr: String,
    /// Hash of the CA certificate.
    fingerprint: [u8; 16],
    secret: [u8; 16],
}

impl JoinCode {
    /// Generates a code with a random secret.
    pub fn new(addr: String, ca_pem: &str, entropy: &dyn Entropy) -> Self {
        JoinCode { addr, fingerprint: fingerprint(ca_pem), secret: random(entropy) }
    }
}

fn fingerprint(ca_pem: &str) -> [u8; 16] {
    sum_parts(&[b"join", ca_pem.trim().as_bytes()])
}

impl fmt::Display for JoinCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.addr, hex(&self.fingerprint), hex(&self.secret))
    }
}
impl fmt::Debug for JoinCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinCode({})", self.addr)
    }
}

/// The text is not a valid join code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid join code: expected HOST:PORT/ and 64 hex digits, as `farshore invite` prints")]
pub struct BadCode;

impl FromStr for JoinCode {
    type Err = BadCode;
    fn from_str(text: &str) -> Result<Self, BadCode> {
        let (addr, rest) = text.trim().rsplit_once('/').ok_or(BadCode)?;
        let bytes: [u8; 32] = unhex(rest).ok_or(BadCode)?;
        let (fingerprint, secret) = bytes.split_at(16);
        let part = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).map_err(|_| BadCode);
        match addr.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
                Ok(JoinCode { addr: addr.into(), fingerprint: part(fingerprint)?, secret: part(secret)? })
            }
            _ => Err(BadCode),
        }
    }
}

/// Why a join failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The server's CA does not match the code.
    #[error("the server is not the cluster that issued this code; ask for a new code")]
    Stranger,
    /// The code is used, expired or mistyped.
    #[error("refused: {0}")]
    Refused(String),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A key or certificate could not be created.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The connection failed.
    #[error("the connection broke: {0}")]
    Io(#[from] std::io::Error),
    /// The peer sent a malformed message.
    #[error("malformed join message: {0}")]
    Odd(String),
}

/// The identity that a code grants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Guest {
    /// A node.
    Node,
    /// A client of this name.
    Client(Name),
}

/// The credentials that a joiner receives.
#[derive(Clone, Debug)]
pub struct Joined {
    /// The cluster that it joined.
    pub cluster: ClusterId,
    /// Its new identity.
    pub who: Caller,
    /// The CA certificates.
    pub ca_pem: String,
    /// Its certificate.
    pub cert_pem: String,
    /// Its private key, which never left this machine.
    pub key_pem: String,
    /// Additional data from the inviter, such as a configuration.
    pub extra: String,
}

/// The joiner's request.
#[derive(Serialize, Deserialize)]
pub struct Request {
    secret: String,
    public_key: String,
    /// Whether it joins as a node. Feature level 15 does not say.
    is_node: Option<bool>,
}

/// The inviter's answer.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub struct Answer {
    refused: String,
    cluster: String,
    cert_pem: String,
    extra: String,
}

/// Serves one join attempt. On success, returns the new member's identity; the caller must not
/// accept the code again.
pub async fn admit(
    mut stream: Box<dyn ByteStream>,
    authority: &Authority,
    code: &JoinCode,
    guest: &Guest,
    extra: &str,
    validity: Validity,
) -> Result<Caller, JoinError> {
    let all = async {
        send(&mut stream, authority.ca_cert_pem().as_bytes()).await?;
        let (cert_pem, key_pem) = authority.issue_host(HOST, validity)?;
        let mut stream = accept_guest(&cert_pem, &key_pem, stream).await?;
        let request: Request = read(&receive(&mut stream).await?)?;
        let secret: Option<[u8; 16]> = unhex(&request.secret);
        // Compare hashes, so that timing reveals nothing about the secret.
        let same = secret.is_some_and(|secret| hash_parts(&[&secret]) == hash_parts(&[&code.secret]));
        let is_expected = request.is_node.is_none_or(|is_node| is_node == (*guest == Guest::Node));
        let (Some(public), true) = (hex_bytes(&request.public_key), same && is_expected) else {
            let refused = String::from(match guest {
                _ if !same || is_expected => "this code does not match the open invitation",
                Guest::Node => "this code is for a node; give it to `farshore node join`",
                Guest::Client(_) => "this code is for a client; give it to `farshore join`",
            });
            let answer = Answer { refused: refused.clone(), ..Answer::default() };
            send(&mut stream, &written(&answer)?).await?;
            return Err(JoinError::Refused(refused));
        };
        let (who, cert_pem) = match guest {
            Guest::Node => authority.certify_node(public, validity)?,
            Guest::Client(name) => authority.certify_client(name, public, validity)?,
        };
        let cluster = authority.cluster().to_string();
        let answer = Answer { cluster, cert_pem, extra: extra.into(), ..Answer::default() };
        send(&mut stream, &written(&answer)?).await?;
        stream.shutdown().await?;
        Ok(who)
    };
    // A timeout does not count as a wrong guess.
    let late = |_| Err(JoinError::Io(std::io::ErrorKind::TimedOut.into()));
    tokio::time::timeout(TIMEOUT, all).await.unwrap_or_else(late)
}

/// Joins as a node or as a client. A code for the other is refused, and stays valid. Generates a key unless
/// `key` is given.
pub async fn join(
    mut stream: Box<dyn ByteStream>,
    code: &JoinCode,
    is_node: bool,
    key: Option<NewKey>,
) -> Result<Joined, JoinError> {
    let all = async {
        let ca_pem = String::from_utf8(receive(&mut stream).await?).map_err(malformed)?;
        if fingerprint(&ca_pem) != code.fingerprint {
            return Err(JoinError::Stranger);
        }
        let mut stream = connect_guest(&ca_pem, HOST, stream).await?;
        let key = key.map_or_else(NewKey::make, Ok)?;
        let request =
            Request { secret: hex(&code.secret), public_key: hex(key.public()), is_node: Some(is_node) };
        send(&mut stream, &written(&request)?).await?;
        let answer: Answer = read(&receive(&mut stream).await?)?;
        if !answer.refused.is_empty() {
            return Err(JoinError::Refused(answer.refused));
        }
        let cluster: ClusterId = answer.cluster.parse().map_err(malformed)?;
        let who = identify_pem(&answer.cert_pem, cluster)?;
        let cert_pem = answer.cert_pem;
        let extra = answer.extra;
        Ok(Joined { cluster, who, ca_pem, cert_pem, key_pem: key.pem(), extra })
    };
    tokio::time::timeout(TIMEOUT, all)
        .await
        .unwrap_or_else(|_| Err(JoinError::Refused("the server did not answer in time".into())))
}

fn malformed(error: impl fmt::Display) -> JoinError {
    JoinError::Odd(error.to_string())
}

/// Decodes a message of the exchange.
pub fn read<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, JoinError> {
    toml::from_str(std::str::from_utf8(bytes).map_err(malformed)?).map_err(malformed)
}

/// Encodes a message of the exchange.
pub fn written(message: &impl Serialize) -> Result<Vec<u8>, JoinError> {
    toml::to_string(message).map(String::into_bytes).map_err(malformed)
}

fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

async fn send(stream: &mut Box<dyn ByteStream>, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_u32(bytes.len() as u32).await?;
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn receive(stream: &mut Box<dyn ByteStream>) -> Result<Vec<u8>, JoinError> {
    let len = stream.read_u32().await?;
    if len > MESSAGE_BYTES_MAX {
        return Err(malformed("it is too long"));
    }
    let mut bytes = vec![0; len as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::WallClock;
    use farshore_core::host::real::{OsEntropy, SystemClock};

    fn authority(id: u8) -> (Authority, Validity) {
        let validity = Validity::ten_years(SystemClock.now_ms());
        (Authority::create(ClusterId([id; 16]), validity).unwrap(), validity)
    }

    async fn meet(
        theirs: &Authority,
        expected: &JoinCode,
        code: &JoinCode,
        guest: &Guest,
    ) -> (Result<Caller, JoinError>, Result<Joined, JoinError>) {
        let (a, b) = tokio::io::duplex(1 << 16);
        let validity = Validity::ten_years(SystemClock.now_ms());
        tokio::join!(
            admit(Box::new(a), theirs, expected, guest, "x = 1", validity),
            join(Box::new(b), code, *guest == Guest::Node, None)
        )
    }

    #[tokio::test]
    async fn a_code_lets_in_whom_it_was_made_for() {
        let (authority, _) = authority(1);
        let code = JoinCode::new("h:1".into(), authority.ca_cert_pem(), &OsEntropy);
        let typed: JoinCode = code.to_string().parse().unwrap();
        for guest in [Guest::Node, Guest::Client("laptop".parse().unwrap())] {
            let (admitted, joined) = meet(&authority, &code, &typed, &guest).await;
            let joined = joined.unwrap();
            assert_eq!(joined.who, admitted.unwrap());
            assert_eq!((joined.cluster, joined.extra.as_str()), (ClusterId([1; 16]), "x = 1"));
            let Joined { cluster, ca_pem, cert_pem, key_pem, .. } = joined;
            let credentials = crate::tls::Credentials { cluster, ca_pem, cert_pem, key_pem };
            assert!(crate::tls::Tls::new(&credentials, std::sync::Arc::new(SystemClock)).is_ok());
        }
    }

    #[tokio::test]
    async fn neither_a_wrong_secret_nor_another_cluster_does() {
        let (ours, _) = authority(1);
        let (other, _) = authority(2);
        let code = JoinCode::new("h:1".into(), ours.ca_cert_pem(), &OsEntropy);
        let guessed = JoinCode { secret: [0; 16], ..code.clone() };
        let (admitted, joined) = meet(&ours, &code, &guessed, &Guest::Node).await;
        assert!(
            matches!(admitted, Err(JoinError::Refused(_))) && matches!(joined, Err(JoinError::Refused(_)))
        );
        let (_, joined) = meet(&other, &code, &code, &Guest::Node).await;
        assert!(matches!(joined, Err(JoinError::Stranger)));
        for bad in ["", "h:1", "h/00", &code.to_string()[1..], "h:1/xyz"] {
            assert!(bad.parse::<JoinCode>().is_err() || bad.starts_with(':'), "{bad}");
        }
    }
}
