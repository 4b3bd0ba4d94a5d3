//! Trusts a server that presents the very certificate that the user has named.
//!
//! `openssl req -x509` marks a certificate as a CA's, and gives it no host name unless asked. Either would
//! otherwise have it refused.

use farshore_proto::tls_provider::crypto_provider;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
struct Verifier {
    usual: Arc<dyn ServerCertVerifier>,
    named: Vec<CertificateDer<'static>>,
}

/// Trusts the certificates in `pem`, as roots and as servers' own. With `uses_system`, the same goes for
/// `SSL_CERT_FILE`, and the system's roots count. `None` if no certificate is named.
pub(super) fn config(pem: &[u8], uses_system: bool) -> Result<Option<ClientConfig>, Error> {
    let roots = Vec::from_iter(CertificateDer::pem_slice_iter(pem).flatten());
    let file = if uses_system { std::env::var_os("SSL_CERT_FILE") } else { None };
    let in_file = file.into_iter().flat_map(CertificateDer::pem_file_iter).flatten().flatten();
    let named = Vec::from_iter(roots.iter().cloned().chain(in_file));
    if named.is_empty() {
        return Ok(None);
    }
    let provider = Arc::new(crypto_provider());
    let usual: Arc<dyn ServerCertVerifier> = if uses_system {
        Arc::new(rustls_platform_verifier::Verifier::new_with_extra_roots(roots, provider.clone())?)
    } else {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots);
        let built = WebPkiServerVerifier::builder_with_provider(store.into(), provider.clone()).build();
        built.map_err(|why| Error::General(why.to_string()))?
    };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(Verifier { usual, named });
    Ok(Some(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()))
}

/// webpki checks the period of validity before both of these.
fn is_only_unconventional(error: &Error) -> bool {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        error => names_no_host(error),
    }
}

fn names_no_host(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) if presented.is_empty())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.usual.verify_server_cert(own, intermediates, name, ocsp, now) {
            Err(error) if is_only_unconventional(&error) && self.named.iter().any(|named| named == own) => {}
            verdict => return verdict,
        }
        match rustls::client::verify_server_name(&ParsedCertificate::try_from(own)?, name) {
            Err(error) if !names_no_host(&error) => Err(error),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    fn self_signed(hosts: &[&str], last_year: i32) -> CertificateDer<'static> {
        let mut params =
            CertificateParams::new(Vec::from_iter(hosts.iter().map(|host| host.to_string()))).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(last_year, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    fn trusts(named: &CertificateDer<'static>, presented: &CertificateDer<'_>) -> bool {
        let mut store = RootCertStore::empty();
        store.add(named.clone()).unwrap();
        let usual = WebPkiServerVerifier::builder_with_provider(store.into(), crypto_provider().into());
        let verifier = Verifier { usual: usual.build().unwrap(), named: vec![named.clone()] };
        let in_2027 = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_800_000_000));
        verifier.verify_server_cert(presented, &[], &"nas".try_into().unwrap(), &[], in_2027).is_ok()
    }

    #[test]
    fn a_named_certificate_is_trusted_while_it_is_valid_for_this_host() {
        let cases = [(&["nas"][..], 2030), (&[], 2030), (&["other"], 2030), (&["nas"], 2020)];
        let certificates = cases.map(|(hosts, year)| self_signed(hosts, year));
        assert_eq!(certificates.each_ref().map(|own| trusts(own, own)), [true, true, false, false]);
        assert!(!trusts(&certificates[0], &self_signed(&["nas"], 2030)));
    }
}
