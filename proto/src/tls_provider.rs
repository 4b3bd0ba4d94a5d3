//! Chooses rustls's crypto provider.

/// The cryptography of every TLS connection. It has no post-quantum key exchange, which would take a
/// second crypto library. Backup data does not rely on TLS: the client has encrypted it already.
#[expect(deprecated, reason = "rustls deprecates ring for its lack of post-quantum algorithms")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
