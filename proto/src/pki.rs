//! The cluster's certificate authority (CA): generates keys and signs certificates. It does no I/O;
//! the caller stores the results.

pub mod order;

use crate::tls::{Caller, any_node_name, identity_uri, node_name};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::Name;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

/// A certificate's validity period in Unix milliseconds. It is truncated to whole seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// Start of the period.
    pub not_before_ms: u64,
    /// End of the period, inclusive.
    pub not_after_ms: u64,
}

const DAY_MS: u64 = 86_400_000;

impl Validity {
    /// From a day before `now_ms`, to allow for clock skew, until `days` after it.
    pub fn days(now_ms: u64, days: u64) -> Self {
        Validity {
            not_before_ms: now_ms.saturating_sub(DAY_MS),
            not_after_ms: now_ms.saturating_add(days.saturating_mul(DAY_MS)),
        }
    }
    /// From a day before `now_ms` until ten years after it: the default certificate lifetime.
    pub fn ten_years(now_ms: u64) -> Self {
        Validity::days(now_ms, 3_653)
    }
}

/// The last second that X.509 can represent, in the year 9999.
const NOT_AFTER_MS_MAX: u64 = 253_402_300_799_000;

/// Why a certificate could not be issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PkiError {
    /// The CA's certificate or key is unusable.
    #[error("authority is not usable: {0}")]
    Authority(String),
    /// Generating a key or signing failed.
    #[error("issue certificate: {0}")]
    Issue(String),
}

/// A newly issued certificate and its key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate's holder.
    pub who: Caller,
    /// The certificate.
    pub cert_pem: String,
    /// The private key, PKCS#8.
    pub key_pem: String,
}

/// A node's newly issued certificate and its key.
#[derive(Clone)]
pub struct IssuedNode {
    /// Derived from the new key.
    pub id: NodeId,
    /// The certificate.
    pub cert_pem: String,
    /// The private key, PKCS#8.
    pub key_pem: String,
}

/// A key pair whose private key stays on the machine that generated it.
pub struct NewKey(KeyPair);

impl NewKey {
    /// Generates a key pair.
    pub fn make() -> Result<Self, PkiError> {
        new_key().map(NewKey)
    }
    /// Loads a key pair from PEM.
    pub fn load(pem: &str) -> Result<Self, PkiError> {
        KeyPair::from_pem(pem).map(NewKey).map_err(issue)
    }
    /// The public key, to be sent to the CA.
    pub fn public(&self) -> &[u8] {
        self.0.der_bytes()
    }
    /// The private key, PKCS#8.
    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }
}

/// The public key in a certificate, as [`Authority::certify_node`] takes it.
pub fn public_key_of(cert_pem: &str) -> Result<Vec<u8>, PkiError> {
    let bad = |e: &dyn std::fmt::Display| PkiError::Issue(format!("certificate: {e}"));
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|e| bad(&e))?;
    let parsed = webpki::EndEntityCert::try_from(&der).map_err(|e| bad(&e))?;
    let info = parsed.subject_public_key_info().to_vec();
    info.last_chunk::<POINT_BYTES>().map(|point| point.to_vec()).ok_or_else(|| bad(&"its key is too short"))
}

/// The cluster of a CA certificate, for when its key is lost.
pub fn cluster_of_authority(ca_cert_pem: &str) -> Result<ClusterId, PkiError> {
    let bad = |e: &dyn std::fmt::Display| PkiError::Authority(format!("certificate: {e}"));
    let der = CertificateDer::from_pem_slice(ca_cert_pem.as_bytes()).map_err(|e| bad(&e))?;
    let parsed = webpki::EndEntityCert::try_from(&der).map_err(|e| bad(&e))?;
    parsed.valid_uri_names().find_map(cluster_of).ok_or_else(|| bad(&NO_CLUSTER))
}

/// A public key received from a joiner.
struct ReceivedKey(Vec<u8>);

impl PublicKeyData for ReceivedKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }
    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Length of an uncompressed P-256 point.
const POINT_BYTES: usize = 65;

fn received_key(public: Vec<u8>) -> Result<ReceivedKey, PkiError> {
    if public.len() == POINT_BYTES && public[0] == 4 {
        Ok(ReceivedKey(public))
    } else {
        Err(PkiError::Issue("the public key is not a P-256 key".into()))
    }
}

/// The CA of one cluster.
pub struct Authority {
    cluster: ClusterId,
    cert_pem: String,
    issuer: Issuer<'static, KeyPair>,
    /// The end of its own certificate, in Unix milliseconds.
    ends_ms: u64,
    /// False for an intermediate of another PKI.
    is_root: bool,
}

impl Authority {
    /// Creates a CA with a new key.
    pub fn create(cluster: ClusterId, validity: Validity) -> Result<Self, PkiError> {
        Self::of_generation(cluster, validity, 0)
    }

    fn of_generation(cluster: ClusterId, validity: Validity, generation: u32) -> Result<Self, PkiError> {
        let key = new_key()?;
        let mut params = authority_params(cluster)?;
        set_validity(&mut params, validity);
        params.serial_number = order::serial_number(generation, &key);
        let cert_pem = params.self_signed(&key).map_err(issue)?.pem();
        let issuer = Issuer::new(params, key);
        let ends_ms = validity.not_after_ms;
        Ok(Authority { cluster, cert_pem, issuer, ends_ms, is_root: true })
    }

    /// Loads a CA from the output of [`Authority::ca_cert_pem`] and [`Authority::ca_key_pem`].
    /// During CA rotation the PEM may hold several certificates; the one that matches the key
    /// signs.
    pub fn load(ca_cert_pem: &str, ca_key_pem: &str) -> Result<Self, PkiError> {
        let bad = |what: &str, e: &dyn std::fmt::Display| PkiError::Authority(format!("{what}: {e}"));
        let key = KeyPair::from_pem(ca_key_pem).map_err(|e| bad("key", &e))?;
        let public = key.subject_public_key_info();
        let all = CertificateDer::pem_slice_iter(ca_cert_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
        let all = all.map_err(|e| bad("certificate", &e))?;
        let mut readable = all.iter().filter_map(|der| webpki::EndEntityCert::try_from(der).ok());
        let own = readable.find(|cert| *cert.subject_public_key_info() == *public);
        let own = own.ok_or_else(|| bad("certificate", &"none matches this key"))?;
        let cluster =
            own.valid_uri_names().find_map(cluster_of).ok_or_else(|| bad("certificate", &NO_CLUSTER))?;
        // The distinguished name is derived from the cluster id, so the issuer can be
        // reconstructed.
        let issuer = Issuer::new(authority_params(cluster)?, key);
        let der = own.der();
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|e| bad("certificate", &e))?;
        let ends_ms = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0) * 1_000;
        let is_root = parsed.issuer() == parsed.subject();
        Ok(Authority { cluster, cert_pem: ca_cert_pem.into(), issuer, ends_ms, is_root })
    }

    /// The part of a period in which the CA is valid too. A later date would not be true.
    pub fn limit(&self, validity: Validity) -> Validity {
        Validity { not_after_ms: validity.not_after_ms.min(self.ends_ms), ..validity }
    }

    /// The same CA, with a new certificate for its key unless the old one lasts that long or is an
    /// intermediate's. What either has signed is valid under both.
    pub fn extended(&self, validity: Validity) -> Result<Self, PkiError> {
        if !self.is_root || self.ends_ms >= validity.not_after_ms {
            return Authority::load(&self.cert_pem, &self.ca_key_pem());
        }
        let mut params = authority_params(self.cluster)?;
        set_validity(&mut params, validity);
        let key = self.ca_key_pem();
        let (own, others): (Vec<_>, Vec<_>) =
            pem_blocks(&self.cert_pem).partition(|block| Authority::load(block, &key).is_ok());
        let generation = own.into_iter().map(order::generation).max().unwrap_or(0);
        params.serial_number = order::serial_number(generation, self.issuer.key());
        let own = params.self_signed(self.issuer.key()).map_err(issue)?.pem();
        let trusted = others.into_iter().fold(own, |all, block| format!("{all}{block}\n"));
        Authority::load(&trusted, &key)
    }

    /// The cluster that it signs for.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }
    /// The CA certificates that all members trust.
    pub fn ca_cert_pem(&self) -> &str {
        &self.cert_pem
    }
    /// The CA's private key. Its holder can add members to the cluster.
    pub fn ca_key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Generates a key and a certificate for a new node. The node id is derived from the key.
    pub fn issue_node(&self, validity: Validity) -> Result<IssuedNode, PkiError> {
        let key = new_key()?;
        let (id, cert_pem) = self.sign_node(&key, validity)?;
        Ok(IssuedNode { id, cert_pem, key_pem: key.serialize_pem() })
    }

    fn sign_node(&self, key: &impl PublicKeyData, validity: Validity) -> Result<(NodeId, String), PkiError> {
        let id = NodeId::of_public_key(&key.subject_public_key_info());
        let names = [any_node_name(self.cluster), node_name(self.cluster, id)];
        let uses = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok((id, self.sign(key, &Caller::Node(id), &names, &uses, validity)?))
    }

    /// Signs a certificate for a node's existing public key, on joining or renewal.
    pub fn certify_node(&self, public: Vec<u8>, validity: Validity) -> Result<(Caller, String), PkiError> {
        let (id, cert_pem) = self.sign_node(&received_key(public)?, validity)?;
        Ok((Caller::Node(id), cert_pem))
    }

    /// Signs a certificate for a client's existing public key.
    pub fn certify_client(
        &self,
        name: &Name,
        public: Vec<u8>,
        validity: Validity,
    ) -> Result<(Caller, String), PkiError> {
        let who = Caller::Client(name.to_string());
        let cert_pem =
            self.sign(&received_key(public)?, &who, &[], &[ExtendedKeyUsagePurpose::ClientAuth], validity)?;
        Ok((who, cert_pem))
    }

    /// Issues a certificate and key for a server with this DNS name. It grants no membership.
    pub(crate) fn issue_host(&self, name: &str, validity: Validity) -> Result<(String, String), PkiError> {
        let key = new_key()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(name);
        params.subject_alt_names.push(SanType::DnsName(ia5(name)?));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        set_validity(&mut params, validity);
        Ok((params.signed_by(&key, &self.issuer).map_err(issue)?.pem(), key.serialize_pem()))
    }

    /// Generates a key and a certificate for a client with this name.
    pub fn issue_client(&self, name: &Name, validity: Validity) -> Result<Issued, PkiError> {
        let key = new_key()?;
        let who = Caller::Client(name.to_string());
        let cert_pem = self.sign(&key, &who, &[], &[ExtendedKeyUsagePurpose::ClientAuth], validity)?;
        Ok(Issued { who, cert_pem, key_pem: key.serialize_pem() })
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        who: &Caller,
        dns_names: &[String],
        uses: &[ExtendedKeyUsagePurpose],
        validity: Validity,
    ) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&who.to_string());
        params.subject_alt_names.push(SanType::URI(ia5(&identity_uri(self.cluster, who))?));
        for name in dns_names {
            params.subject_alt_names.push(SanType::DnsName(ia5(name)?));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, validity);
        Ok(params.signed_by(key, &self.issuer).map_err(issue)?.pem())
    }
}

/// The certificates in a PEM text, one by one.
pub fn pem_blocks(pem: &str) -> impl Iterator<Item = &str> {
    const END: &str = "-----END CERTIFICATE-----";
    pem.split_inclusive(END).filter(|block| block.ends_with(END)).map(str::trim)
}

const NO_CLUSTER: &str = "it does not name a Farshore cluster";

fn issue(e: rcgen::Error) -> PkiError {
    PkiError::Issue(e.to_string())
}

fn new_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(issue)
}

fn ia5(text: &str) -> Result<Ia5String, PkiError> {
    Ia5String::try_from(text).map_err(issue)
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

fn cluster_of(uri: &str) -> Option<ClusterId> {
    uri.strip_prefix("farshore://")?.strip_suffix("/ca")?.parse().ok()
}

fn authority_params(cluster: ClusterId) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("farshore cluster {cluster}"));
    params.subject_alt_names = vec![SanType::URI(ia5(&format!("farshore://{cluster}/ca"))?)];
    // Path length 0: it cannot sign intermediate CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn set_validity(params: &mut CertificateParams, validity: Validity) {
    let at =
        |ms: u64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(ms.min(NOT_AFTER_MS_MAX) / 1_000);
    params.not_before = at(validity.not_before_ms);
    params.not_after = at(validity.not_after_ms);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::identify;

    fn signed(authority: &Authority, key: &KeyPair, who: &Caller) -> CertificateDer<'static> {
        let pem = authority.sign(key, who, &[], &[], Validity::ten_years(0)).unwrap();
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    #[test]
    fn a_node_id_without_its_key_is_refused_even_if_signed() {
        let cluster = ClusterId([1; 16]);
        let authority = Authority::create(cluster, Validity::ten_years(0)).unwrap();
        let key = new_key().unwrap();
        let id = NodeId::of_public_key(&key.subject_public_key_info());
        assert_eq!(identify(&signed(&authority, &key, &Caller::Node(id)), cluster), Ok(Caller::Node(id)));
        let other = Caller::Node(NodeId(id.0 ^ 1));
        assert!(identify(&signed(&authority, &key, &other), cluster).is_err());
    }

    #[test]
    fn names_that_say_too_much_are_refused() {
        let cluster = ClusterId([1; 16]);
        let authority = Authority::create(cluster, Validity::ten_years(0)).unwrap();
        let key = new_key().unwrap();
        let named = |name: &str| identify(&signed(&authority, &key, &Caller::Client(name.into())), cluster);
        assert_eq!(named("laptop"), Ok(Caller::Client("laptop".into())));
        for bad in ["", "a/b", "..", "a b", "a?b", &"x".repeat(129)] {
            assert!(named(bad).is_err(), "{bad:?}");
        }
        let of_authority = CertificateDer::from_pem_slice(authority.ca_cert_pem().as_bytes()).unwrap();
        assert!(identify(&of_authority, cluster).is_err());
    }
}
