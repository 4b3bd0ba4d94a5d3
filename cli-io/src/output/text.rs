//! Formats counts, durations, file modes and prices.

use farshore_core::erasure::Scheme;
use farshore_core::policy::Policy;
use farshore_core::units::date_time;
pub use farshore_sdk::text::{ago, count, period, span};

/// Formats a time as `2026-11-20 15:59:59` in UTC.
pub fn time(unix_ms: u64) -> String {
    date_time((unix_ms / 1_000) as i64, ' ')
}

/// The whole providers and stores that a policy may lose on one machine, where a region is a store.
pub fn describe_losses(policy: Policy) -> Option<String> {
    let domains = [(policy.providers, "provider"), (policy.regions, "store")];
    let losses =
        domains.into_iter().filter(|(lost, _)| *lost > 0).map(|(lost, what)| count(lost.into(), what));
    losses.reduce(|providers, stores| format!("{providers} + {stores}"))
}

/// A policy as it can be typed.
pub fn describe_policy(policy: Policy, is_plain: bool) -> String {
    describe_losses(policy).filter(|_| is_plain && policy.nodes == 0).unwrap_or_else(|| policy.to_string())
}

/// What a code costs, without naming it.
pub fn describe_overhead(scheme: Scheme) -> String {
    format!("new backups take {:.2}× the size of the compressed data", scheme.n() as f64 / scheme.k() as f64)
}

/// Formats a file type and mode as `ls -l` does.
pub fn permissions(kind: char, mode: u32) -> String {
    let mut text = String::from(kind);
    for (shift, special, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(match (bits & 1 != 0, mode & special != 0) {
            (true, true) => letter,
            (false, true) => letter.to_ascii_uppercase(),
            (true, false) => 'x',
            (false, false) => '-',
        });
    }
    text
}

/// Converts millionths of a currency unit to the number that JSON output has.
pub fn price(micros: u64) -> f64 {
    micros as f64 / 1e6
}

/// Formats millionths of a currency unit as a decimal amount.
pub fn money(micros: u64) -> String {
    let text = format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
    let cut = text.trim_end_matches('0');
    // Keeps at least two decimal places.
    let places = cut.len().max(text.len() - 4);
    text[..places].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_read_like_ls() {
        assert_eq!(permissions('d', 0o755), "drwxr-xr-x");
        assert_eq!(permissions('-', 0o4711), "-rws--x--x");
        assert_eq!(permissions('-', 0o1640), "-rw-r----T");
    }
}
