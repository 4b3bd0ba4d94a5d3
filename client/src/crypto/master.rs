//! `MasterKey`, from which all repository keys are derived, and the trait for key slot contents.

use farshore_core::host::{Entropy, random};
use std::fmt;
use zeroize::Zeroize;

/// A root key or an epoch's secret. Zeroized on drop; copies made by moves are not.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKey(pub(super) [u8; 32]);

impl MasterKey {
    /// Generates a random key.
    pub fn new(entropy: &dyn Entropy) -> Self {
        MasterKey(random(entropy))
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MasterKey")
    }
}

impl Drop for MasterKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// The key material that a slot wraps.
pub trait SlotContent: Clone {
    /// Whether slots with this content are put-only.
    const PUT_ONLY: bool;
    /// Appends the encoded content and reserves space for the tag.
    fn write(&self, out: &mut Vec<u8>);
    /// Decodes the content.
    fn read(plain: &[u8]) -> Option<Self>;
}

impl SlotContent for MasterKey {
    const PUT_ONLY: bool = false;

    fn write(&self, out: &mut Vec<u8>) {
        // Reserve space for the tag: a reallocation would leave a copy of the key in freed memory.
        out.reserve_exact(32 + 16);
        out.extend_from_slice(&self.0);
    }
    fn read(plain: &[u8]) -> Option<Self> {
        plain.try_into().ok().map(MasterKey)
    }
}
