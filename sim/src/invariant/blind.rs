//! Invariant 9: no plaintext leaves the client.
//!
//! The check searches for the bytes of file names, file contents and the passphrase. It scans
//! network traffic and the nodes' writes throughout the run; the writes are not hidden by TLS. At
//! the end it scans everything that nodes store.

use super::{Invariant, Moment, Scene};
use crate::cluster::Cluster;
use crate::taint::Taint;
use farshore_core::host::KvRole;

/// Checks that neither nodes nor eavesdroppers see plaintext.
#[derive(Default)]
pub struct Blind {
    /// Bytes scanned up to the previous check.
    scanned: u64,
}

impl Invariant for Blind {
    fn name(&self) -> &'static str {
        "blind"
    }
    fn statement(&self) -> &'static str {
        "no plaintext, file name or key leaves the client"
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        let taint = scene.cluster.world.taint();
        if scene.moment == Moment::End {
            search(scene.cluster, taint);
        }
        match taint.leak() {
            Some(leak) => Err(leak),
            None => Ok(taint.scanned() - std::mem::replace(&mut self.scanned, taint.scanned())),
        }
    }
}

/// Scans everything that nodes store: file names, file contents, keys and values.
fn search(cluster: &Cluster, taint: &Taint) {
    for machine in &cluster.machines {
        let label = machine.label;
        for name in machine.disk.names("") {
            taint.watch(name.as_bytes(), || format!("a name on p{label}"));
            if let Some(bytes) = machine.disk.visible(&name) {
                taint.watch(&bytes, || format!("{name} on p{label}"));
            }
        }
        for role in [KvRole::Catalogue, KvRole::Index] {
            for (table, key, value) in machine.stores.scan_all(role) {
                taint.watch(&key, || format!("a key of {table:?} on p{label}"));
                taint.watch(&value, || format!("a value of {table:?} on p{label}"));
            }
        }
    }
}
