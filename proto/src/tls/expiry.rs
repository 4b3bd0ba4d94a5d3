//! When certificates expire.

use super::{Credentials, TlsError, certificates};
use farshore_core::limits::{CERTIFICATE_WARNING_DAYS, CLIENT_CERTIFICATE_REPORTED_MS, CLIENTS_MAX};
use farshore_core::units::DAY_MS;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

/// The cap on [`days_left`]: a century.
const DAYS_LEFT_MAX: u64 = 36_524;

/// The dates of a certificate, in Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// When the certificate becomes valid.
    pub begins_ms: u64,
    /// When it expires.
    pub ends_ms: u64,
    /// When the certificate of its CA expires. Most TLS libraries refuse it from then on.
    pub authority_ends_ms: u64,
}

impl Expiry {
    /// `None` if none of the CA certificates has signed the certificate.
    pub fn of(credentials: &Credentials) -> Result<Option<Expiry>, TlsError> {
        let chain = certificates(&credentials.cert_pem, "own certificate")?;
        let leaf =
            webpki::EndEntityCert::try_from(&chain[0]).map_err(|e| TlsError::Credentials(e.to_string()))?;
        let (begins_ms, ends_ms) = validity_ms(&chain[0])?.into_inner();
        let while_valid = UnixTime::since_unix_epoch(Duration::from_millis(begins_ms));
        let algorithms = &[webpki::aws_lc_rs::ECDSA_P256_SHA256][..];
        let usage = webpki::KeyUsage::client_auth();
        let mut authority_ends_ms = None;
        for authority in certificates(&credentials.ca_pem, "authority certificate")? {
            let anchors = Vec::from_iter(webpki::anchor_from_trusted_cert(&authority));
            if leaf.verify_for_usage(algorithms, &anchors, &[], while_valid, usage, None, None).is_ok() {
                authority_ends_ms = authority_ends_ms.max(Some(*validity_ms(&authority)?.end()));
            }
        }
        Ok(authority_ends_ms.map(|authority_ends_ms| Expiry { begins_ms, ends_ms, authority_ends_ms }))
    }
}

/// Whole days until the certificate or its CA expires, capped at a century. `None` if it is not valid now
/// or was not signed by one of the CA certificates.
pub fn days_left(credentials: &Credentials, now_ms: u64) -> Result<Option<u64>, TlsError> {
    // Certificates count whole seconds.
    let now_ms = now_ms - now_ms % 1_000;
    let valid = Expiry::of(credentials)?.filter(|dates| (dates.begins_ms..=dates.ends_ms).contains(&now_ms));
    let left_ms = valid.map(|dates| dates.ends_ms.min(dates.authority_ends_ms).saturating_sub(now_ms));
    Ok(left_ms.map(|left_ms| (left_ms / DAY_MS).min(DAYS_LEFT_MAX)))
}

fn validity_ms(certificate: &CertificateDer<'_>) -> Result<RangeInclusive<u64>, TlsError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|e| TlsError::Credentials(format!("certificate: {e}")))?;
    let ms = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000;
    Ok(ms(parsed.validity().not_before)..=ms(parsed.validity().not_after))
}

/// The clients whose certificates expire soon: when they last connected, and the end of the certificate.
#[derive(Default)]
pub(super) struct ExpiringClients(Mutex<BTreeMap<String, (u64, u64)>>);

impl ExpiringClients {
    pub(crate) fn note(&self, name: &str, certificate: &CertificateDer<'_>, now_ms: u64) {
        let Ok(validity) = validity_ms(certificate) else { return };
        let mut clients = self.0.lock().expect("lock poisoned");
        clients.remove(name);
        if validity.end().saturating_sub(now_ms) < CERTIFICATE_WARNING_DAYS * DAY_MS
            && clients.len() < CLIENTS_MAX
        {
            clients.insert(name.into(), (now_ms, *validity.end()));
        }
    }

    pub(crate) fn list(&self, now_ms: u64) -> BTreeMap<String, u64> {
        let mut clients = self.0.lock().expect("lock poisoned");
        clients.retain(|_, (seen_ms, _)| now_ms.abs_diff(*seen_ms) < CLIENT_CERTIFICATE_REPORTED_MS);
        clients.iter().map(|(name, (_, ends_ms))| (name.clone(), *ends_ms)).collect()
    }
}
