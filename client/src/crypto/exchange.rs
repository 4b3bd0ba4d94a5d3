//! X25519 key agreement with an ephemeral sender key, for sealing to a recipient's public key. The
//! only module that uses x25519-dalek.

use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};
use zeroize::Zeroize;

/// An X25519 private key. Zeroized on drop.
pub(super) struct Private([u8; 32]);

impl Private {
    /// Derives a private key from a secret, for one purpose.
    pub fn of(purpose: &str, secret: &[u8; 32]) -> Self {
        Private(blake3::derive_key(purpose, secret))
    }
    /// Returns the public key.
    pub(crate) fn public(&self) -> [u8; 32] {
        x25519(self.0, X25519_BASEPOINT_BYTES)
    }
    /// Computes the shared key from the sender's public key `theirs`; see [`agree`].
    pub(crate) fn agreed(&self, theirs: &[u8; 32], bound: &[u8; 32]) -> Option<[u8; 32]> {
        mix(x25519(self.0, *theirs), theirs, &self.public(), bound)
    }
}
impl Drop for Private {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// Returns a key shared with the holder of `public`, and our ephemeral public key, from which the
/// holder derives it. `fresh` must be freshly random.
///
/// `bound` is a secret that both sides know. It stops a party that knows only the public key from
/// forging messages. Returns `None` if `public` is a low-order point.
pub(super) fn agree(fresh: [u8; 32], public: &[u8; 32], bound: &[u8; 32]) -> Option<([u8; 32], [u8; 32])> {
    let own = Private(fresh);
    let ours = own.public();
    Some((mix(x25519(own.0, *public), &ours, public, bound)?, ours))
}

/// Hashes both public keys into the key, binding it to this exchange. Rejects low-order points,
/// which always yield a zero secret.
fn mix(mut shared: [u8; 32], sender: &[u8; 32], receiver: &[u8; 32], bound: &[u8; 32]) -> Option<[u8; 32]> {
    if shared == [0; 32] {
        return None;
    }
    let mut hasher = blake3::Hasher::new_derive_key("farshore 2026 exchanged key");
    hasher.update(&shared).update(sender).update(receiver).update(bound);
    shared.zeroize();
    Some(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_parties_derive_the_key() {
        let [own, other] = [[1; 32], [2; 32]].map(|secret| Private::of("test", &secret));
        let bound = [9; 32];
        let (key, ours) = agree([3; 32], &own.public(), &bound).unwrap();
        assert_eq!(own.agreed(&ours, &bound), Some(key));
        assert_ne!(other.agreed(&ours, &bound), Some(key));
        assert_ne!(own.agreed(&other.public(), &bound), Some(key));
        assert_ne!(own.agreed(&ours, &[8; 32]), Some(key), "what both know besides counts");
        assert_ne!(agree([4; 32], &own.public(), &bound).unwrap().0, key);
    }

    #[test]
    fn low_order_points_are_refused() {
        let one = std::array::from_fn(|at| u8::from(at == 0));
        for small in [[0; 32], one] {
            assert!(agree([3; 32], &small, &[9; 32]).is_none());
            assert!(Private::of("test", &[1; 32]).agreed(&small, &[9; 32]).is_none());
        }
    }
}
