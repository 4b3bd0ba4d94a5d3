//! Invariant 11: queues and sessions stay within their limits.

use super::{Invariant, Moment, Scene};
use farshore_core::limits::{
    MOVES_EXTRA_MAX, REBUILDS_IN_FLIGHT_MAX, REBUILDS_QUEUED_MAX, SESSIONS_OPEN_MAX,
};

/// Checks the limits on open sessions and on queued and running rebuilds.
pub struct Bounded;

impl Invariant for Bounded {
    fn name(&self) -> &'static str {
        "bounded"
    }
    fn statement(&self) -> &'static str {
        "every queue, batch, retry, message and buffer has a named limit"
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        if scene.moment == Moment::Step {
            return Ok(0);
        }
        let within = |what: &str, is: u64, most: u64| {
            if is <= most { Ok(1) } else { Err(format!("{is} {what}, above the limit of {most}")) }
        };
        let mut facts = within("sessions are open", scene.view.counts().sessions, SESSIONS_OPEN_MAX)?;
        for at in 0..scene.cluster.machines.len() {
            let Some(node) = scene.cluster.node(at) else { continue };
            let repairs = node.shared().repairs.get();
            facts += within("rebuilds are queued", repairs.queued, REBUILDS_QUEUED_MAX as u64)?;
            let running_max = (REBUILDS_IN_FLIGHT_MAX + MOVES_EXTRA_MAX) as u64;
            facts += within("rebuilds and moves are running", repairs.running, running_max)?;
        }
        Ok(facts)
    }
}
