//! Invariant 12: the cluster heals. Source: the liveness phase of TigerBeetle's simulator.
//!
//! `run/liveness.rs` waits for the cluster to report that it has healed. This check compares that
//! report with the disks: every shard is placed, its file exists, and no garbage remains.

use super::{Invariant, Moment, Scene};

/// Checks that no damage or garbage remains after the faults stop.
pub struct Heals;

impl Invariant for Heals {
    fn name(&self) -> &'static str {
        "heals"
    }
    fn statement(&self) -> &'static str {
        "once faults stop, every stripe regains full redundancy, queues drain and garbage is deleted"
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        if scene.moment != Moment::End {
            return Ok(0);
        }
        scene.cluster.check_places()?;
        match scene.cluster.garbage()? {
            Some(garbage) => Err(garbage),
            None => Ok(scene.packs.len() as u64),
        }
    }
}
