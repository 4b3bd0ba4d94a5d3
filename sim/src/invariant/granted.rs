//! Invariant 10: callers stay within their grants. The attempts are a client operation and are
//! checked in `unauthorised.rs`.

use super::{Invariant, Scene};

/// Lists the invariant by name. It checks nothing itself.
pub struct Granted;

impl Invariant for Granted {
    fn name(&self) -> &'static str {
        "granted"
    }
    fn statement(&self) -> &'static str {
        "no call exceeds its caller's grants"
    }
    fn check(&mut self, _: &mut Scene<'_>) -> Result<u64, String> {
        Ok(0)
    }
}
