//! Object Lock, `--as-of` and the warning about encrypted sources.

mod attack;
mod detection;
mod locks;
mod site;

/// Bytes that do not compress.
pub fn noise(seed: &str, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(seed.as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}
