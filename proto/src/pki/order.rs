//! The order of a cluster's CAs. Dates and positions in a file cannot tell it, because a renewal changes both.

use super::{Authority, PkiError, Validity, pem_blocks, public_key_of};
use farshore_core::id::{ClusterId, hex, sum_parts};
use rcgen::{KeyPair, PublicKeyData, SerialNumber};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Starts a serial number that holds a generation.
const MARK: &[u8; 4] = b"FSCA";

/// `None` leaves the choice to the library.
pub(super) fn serial_number(generation: u32, key: &KeyPair) -> Option<SerialNumber> {
    let unique: [u8; 8] = sum_parts(&[key.der_bytes()]);
    (generation > 0).then(|| [&MARK[..], &generation.to_be_bytes(), &unique].concat().into())
}

/// The generation of a CA's certificate, and whether another PKI has issued it.
fn rank(cert_pem: &str) -> Option<(u32, bool)> {
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
    let number = parsed.raw_serial().strip_prefix(MARK).and_then(<[u8]>::first_chunk);
    Some((number.map_or(0, |bytes| u32::from_be_bytes(*bytes)), parsed.issuer() != parsed.subject()))
}

/// The greatest generation of these CAs. It is 0 for a cluster's first CA, and for those of earlier releases.
pub fn generation(ca_pem: &str) -> u32 {
    pem_blocks(ca_pem).filter_map(rank).map(|(generation, _)| generation).max().unwrap_or(0)
}

/// Stands for the key of a certificate.
pub fn key_id(cert_pem: &str) -> Option<String> {
    Some(hex(&sum_parts::<8>(&[&public_key_of(cert_pem).ok()?])))
}

/// Creates a CA that is newer than all the `older` ones.
pub fn next_authority(cluster: ClusterId, validity: Validity, older: &str) -> Result<Authority, PkiError> {
    let is_first = pem_blocks(older).next().is_none();
    Authority::of_generation(
        cluster,
        validity,
        if is_first { 0 } else { generation(older).saturating_add(1) },
    )
}

/// The certificate of the CA that is known to be newer than all others. Only a user's hand puts the intermediate
/// of another PKI first, so that counts as the newest there.
pub fn newest_authority(ca_pem: &str) -> Option<&str> {
    let first = pem_blocks(ca_pem).next()?;
    if rank(first)?.1 {
        return Some(first);
    }
    let greatest = generation(ca_pem);
    let mut candidates = pem_blocks(ca_pem).filter(|block| generation(block) == greatest);
    let newest = candidates.next()?;
    candidates.all(|other| key_id(other) == key_id(newest)).then_some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_keeps_the_order_and_equals_have_none() {
        let cluster = ClusterId([1; 16]);
        let after = |older: &str| next_authority(cluster, Validity::days(1 << 40, 10), older).unwrap();
        let old = after("");
        let new = after(old.ca_cert_pem());
        let both = [new.ca_cert_pem(), old.ca_cert_pem()].concat();
        for holder in [&old, &new] {
            let loaded = Authority::load(&both, &holder.ca_key_pem()).unwrap();
            let renewed = loaded.extended(Validity::days(1 << 41, 10)).unwrap();
            assert_eq!(newest_authority(renewed.ca_cert_pem()).and_then(key_id), key_id(new.ca_cert_pem()));
        }
        let rival = after(old.ca_cert_pem());
        assert_eq!(newest_authority(&(both + rival.ca_cert_pem())), None);
        assert_eq!(newest_authority(&[old.ca_cert_pem(), after("").ca_cert_pem()].concat()), None);
    }
}
