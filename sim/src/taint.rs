//! Taint tracking: searches everything that leaves a client for plaintext (invariant 9).
//!
//! A secret is a byte string that only a leak can produce: random file contents, a random file name
//! or a passphrase. Contents are incompressible, so they also show in data that was compressed but
//! not encrypted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// The scan compares aligned words of this size, which keeps it cheap. To find a secret at any
/// offset, each is indexed under its first eight shifts.
const WORD: usize = 8;
/// The shortest secret that always covers one aligned word.
const SECRET_BYTES_MIN: usize = 2 * WORD - 1;
/// The log2 size of the bitmap that rejects most words. With a few thousand secrets, one word in
/// ten passes.
const FILTER_BITS: u32 = 18;
/// The maximum number of secrets. Later ones are ignored.
const SECRETS_MAX: usize = 4_096;

/// The secrets of one simulation and the first leak found. Clones share the state.
#[derive(Clone, Default)]
pub struct Taint(Arc<Mutex<Secrets>>);

#[derive(Default)]
struct Secrets {
    all: Vec<Secret>,
    /// For each word, the secrets that contain it and its offset in them.
    by_word: BTreeMap<u64, Vec<(usize, usize)>>,
    filter: Vec<u64>,
    leak: Option<String>,
    scanned: u64,
}

struct Secret {
    what: String,
    bytes: Vec<u8>,
}

impl Taint {
    /// Registers a secret. One that is short enough to occur by chance is ignored.
    pub fn keep(&self, what: &str, bytes: &[u8]) {
        let mut secrets = self.lock();
        let known = secrets.all.iter().any(|known| known.bytes == bytes);
        if bytes.len() < SECRET_BYTES_MIN || secrets.all.len() >= SECRETS_MAX || known {
            return;
        }
        if secrets.filter.is_empty() {
            secrets.filter = vec![0; 1 << (FILTER_BITS - 6)];
        }
        let at = secrets.all.len();
        for shift in 0..WORD {
            let Some(word) = bytes.get(shift..).and_then(<[u8]>::first_chunk) else { break };
            let word = u64::from_le_bytes(*word);
            let (place, bit) = filter_at(word);
            secrets.filter[place] |= bit;
            secrets.by_word.entry(word).or_default().push((at, shift));
        }
        secrets.all.push(Secret { what: what.into(), bytes: bytes.into() });
    }

    /// Returns the first secret in these bytes and its offset.
    pub fn scan(&self, bytes: &[u8]) -> Option<(String, usize)> {
        self.lock().scan(bytes)
    }

    /// Scans bytes that must contain no plaintext, and records the first leak.
    pub fn watch(&self, bytes: &[u8], place: impl FnOnce() -> String) {
        let mut secrets = self.lock();
        if secrets.leak.is_some() {
            return;
        }
        if let Some((what, at)) = secrets.scan(bytes) {
            secrets.leak = Some(format!("blind: {what} is in {} at byte {at}", place()));
        }
    }

    /// The description of the first leak found.
    pub fn leak(&self) -> Option<String> {
        self.lock().leak.clone()
    }

    /// The number of bytes scanned so far.
    pub fn scanned(&self) -> u64 {
        self.lock().scanned
    }

    fn lock(&self) -> MutexGuard<'_, Secrets> {
        self.0.lock().expect("lock poisoned")
    }
}

impl Secrets {
    fn scan(&mut self, bytes: &[u8]) -> Option<(String, usize)> {
        self.scanned += bytes.len() as u64;
        if self.all.is_empty() {
            return None;
        }
        let (words, _) = bytes.as_chunks::<WORD>();
        for (place, word) in words.iter().enumerate() {
            let word = u64::from_le_bytes(*word);
            let (at, bit) = filter_at(word);
            if self.filter[at] & bit != 0
                && let Some(found) = self.found_at(word, bytes, place * WORD)
            {
                return Some(found);
            }
        }
        None
    }

    /// The secret that the word at `at` belongs to. Only the bytes from `at` on are compared, since
    /// the secret may start in an earlier piece of the message.
    fn found_at(&self, word: u64, bytes: &[u8], at: usize) -> Option<(String, usize)> {
        self.by_word.get(&word)?.iter().find_map(|(secret, shift)| {
            let secret = &self.all[*secret];
            bytes[at..]
                .starts_with(&secret.bytes[*shift..])
                .then(|| (secret.what.clone(), at.saturating_sub(*shift)))
        })
    }
}

/// Maps a word to an index and a bit of the filter by multiplicative hashing.
fn filter_at(word: u64) -> (usize, u64) {
    let hash = word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - FILTER_BITS);
    ((hash >> 6) as usize, 1 << (hash & 63))
}

#[cfg(test)]
mod tests;
