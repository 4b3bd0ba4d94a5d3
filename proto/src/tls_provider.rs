//! Chooses rustls's crypto provider.

/// The cryptography of every TLS connection.
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}
