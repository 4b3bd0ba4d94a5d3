//! The test oracle: the real state of the shard files, read from the simulated disks and never from
//! the code under test. It knows each file's original contents, which copies faults have damaged,
//! and which are durable.

use crate::cluster::{Cluster, Violation, file_of, is_shard, shard_file};
use crate::contents::is_whole;
use crate::world::fold;
use farshore_core::catalogue::PackRecord;
use std::collections::{BTreeMap, BTreeSet};

/// A copy of a shard: machine and file name without its directory.
pub type Copy = (usize, String);

/// The machines that have an intact copy, by file name.
pub(crate) type Holders = BTreeMap<String, BTreeSet<usize>>;

/// How long after a disk's last error its good copies may still be reported corrupt. It covers
/// three read attempts and a catalogue command.
const LATE_REPORT_US: u64 = 30_000_000;

/// Ground truth about shard files.
#[derive(Default)]
pub struct Oracle {
    /// Content hash and path by file name, from the file's first publication on any machine.
    published: BTreeMap<String, (u64, String)>,
    /// Copies that a fault has or may have corrupted.
    damaged: BTreeSet<Copy>,
    /// The paths of damaged copies that were replaced. A power cut brings them back until that is durable.
    replaced: BTreeMap<Copy, String>,
    /// Copies seen durable and intact since their machine's last power loss.
    known_durable: BTreeSet<Copy>,
    /// Machines that currently drop syncs of shards. Files published meanwhile count as damaged.
    dropping_syncs: BTreeSet<usize>,
    /// Machines with repeated disk errors, and until when their good copies may be reported
    /// corrupt.
    failing: BTreeMap<usize, u64>,
    now_us: u64,
    /// Copies removed between the last two observations.
    removed: Vec<Copy>,
    /// Machines that lost power since the last query.
    power_losses: BTreeSet<usize>,
}

impl Oracle {
    /// Records disk activity since the last call. Fails if a known file name is published with
    /// different contents.
    pub fn observe(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        self.removed.clear();
        self.now_us = cluster.world.now_us();
        for (at, machine) in cluster.machines.iter().enumerate() {
            for path in machine.disk.take_named() {
                self.publish(cluster, at, path)?;
            }
            for path in machine.disk.take_removed().into_iter().filter(|path| is_shard(path)) {
                let copy = (at, file_of(&path).to_string());
                self.known_durable.remove(&copy);
                self.removed.push(copy);
            }
        }
        self.follow_replaced(cluster);
        Ok(())
    }

    fn follow_replaced(&mut self, cluster: &Cluster) {
        self.replaced.retain(|copy, path| {
            let disk = &cluster.machines[copy.0].disk;
            let first = self.published.get(&copy.1).map(|(hash, _)| *hash);
            let Some(old) = disk.durable(path).filter(|bytes| first != Some(fold(0, bytes))) else {
                return false;
            };
            let is_back = disk.visible(path) == Some(old);
            self.damaged.extend(is_back.then(|| copy.clone()));
            !is_back
        });
    }

    fn publish(&mut self, cluster: &Cluster, at: usize, path: String) -> Result<(), Violation> {
        let machine = &cluster.machines[at];
        if !is_shard(&path) {
            return Ok(());
        }
        let copy = (at, file_of(&path).to_string());
        self.known_durable.remove(&copy);
        // The file was removed again after the rename.
        let Some(bytes) = machine.disk.visible(&path) else { return Ok(()) };
        let sent = machine.disk.before_garbling(&path);
        if self.dropping_syncs.contains(&at) || sent.is_some() {
            self.damaged.insert(copy.clone());
        } else if self.damaged.remove(&copy) {
            self.replaced.insert(copy.clone(), path.clone());
            self.follow_replaced(cluster);
        }
        let bytes = sent.unwrap_or(bytes);
        // A power cut tore the file before this observation. The `whole` invariant checks that
        // case.
        if self.power_losses.contains(&at) && !is_whole(&bytes) {
            return Ok(());
        }
        let hash = fold(0, &bytes);
        let (first, _) = self.published.entry(copy.1.clone()).or_insert((hash, path));
        if *first != hash && !self.damaged.contains(&copy) {
            return Err(format!("whole: p{} published {} with different contents", machine.label, copy.1));
        }
        Ok(())
    }

    /// The copies removed between the last two calls of [`Oracle::observe`].
    pub fn removed(&self) -> &[Copy] {
        &self.removed
    }

    /// Machines that lost power since the last call.
    pub fn take_power_losses(&mut self) -> BTreeSet<usize> {
        std::mem::take(&mut self.power_losses)
    }
    /// Records a power loss. The durability of the machine's copies must be checked again.
    pub fn lost_power(&mut self, at: usize) {
        self.power_losses.insert(at);
        self.known_durable.retain(|(machine, _)| *machine != at);
    }
    /// Records that a machine lost its disks.
    pub fn wiped(&mut self, at: usize) {
        self.lost_power(at);
        self.damaged.retain(|(machine, _)| *machine != at);
        self.failing.remove(&at);
    }
    /// Records that a fault corrupted this file.
    pub fn damage(&mut self, at: usize, path: &str) {
        let copy = (at, file_of(path).to_string());
        self.known_durable.remove(&copy);
        self.damaged.insert(copy);
    }
    /// Records that a machine starts to drop syncs. Published files that are not yet durable count
    /// as damaged.
    pub fn start_dropping_syncs(&mut self, cluster: &Cluster, at: usize) {
        self.dropping_syncs.insert(at);
        for path in cluster.machines[at].disk.names("shards/").iter().filter(|path| is_shard(path)) {
            let file = file_of(path);
            if !self.is_durable(cluster, at, file) {
                self.damaged.insert((at, file.to_string()));
            }
        }
    }
    /// Records that a machine performs syncs again.
    pub fn stop_dropping_syncs(&mut self, at: usize) {
        self.dropping_syncs.remove(&at);
    }
    /// Records that a machine's disk starts to fail repeatedly. A single error does not count,
    /// because nodes retry.
    pub fn start_failing(&mut self, at: usize) {
        self.failing.insert(at, u64::MAX);
    }
    /// Records the end of the disk errors. Reports of corruption may still arrive shortly
    /// afterwards.
    pub fn stop_failing(&mut self, at: usize) {
        if let Some(until) = self.failing.get_mut(&at) {
            *until = self.now_us + LATE_REPORT_US;
        }
    }
    /// Whether this machine may have reported a good copy as corrupt.
    pub fn may_err(&self, at: usize) -> bool {
        self.failing.get(&at).is_some_and(|until| *until > self.now_us)
    }
    /// Whether a fault has corrupted any recorded copy.
    pub fn is_any_damaged(&self, cluster: &Cluster, packs: &[PackRecord]) -> bool {
        let places = packs.iter().flat_map(|pack| Self::places(cluster, pack)).flatten();
        !self.damaged.is_empty() && places.into_iter().any(|copy| self.damaged.contains(&copy))
    }
    /// The copies that a fault has or may have corrupted.
    pub fn damaged(&self) -> &BTreeSet<Copy> {
        &self.damaged
    }
    /// Whether a fault has or may have corrupted this copy.
    pub fn is_damaged(&self, at: usize, file: &str) -> bool {
        self.damaged.contains(&(at, file.to_string()))
    }

    /// Whether this copy was wrong from the moment at which it was written.
    pub(crate) fn is_garbled(&self, cluster: &Cluster, at: usize, file: &str) -> bool {
        let is_garbled =
            |(_, path): &(u64, String)| cluster.machines[at].disk.before_garbling(path).is_some();
        self.is_damaged(at, file) && self.published.get(file).is_some_and(is_garbled)
    }

    /// Whether a copy would survive a power cut now, with its original contents.
    pub fn is_durable(&mut self, cluster: &Cluster, at: usize, file: &str) -> bool {
        let copy = (at, file.to_string());
        if self.known_durable.contains(&copy) {
            return true;
        }
        let Some((hash, path)) = self.published.get(file) else { return false };
        let durable = cluster.machines[at].disk.durable(path);
        let whole = durable.is_some_and(|bytes| fold(0, &bytes) == *hash);
        if whole {
            self.known_durable.insert(copy);
        }
        whole
    }

    /// The intact, durable copies on the machines in service, whatever the catalogue records.
    pub(crate) fn holders(&mut self, cluster: &Cluster) -> Holders {
        let mut holders = Holders::new();
        for at in cluster.in_service() {
            for path in cluster.machines[at].disk.names("shards/") {
                if self.is_durable(cluster, at, file_of(&path)) {
                    holders.entry(file_of(&path).into()).or_default().insert(at);
                }
            }
        }
        holders
    }

    /// When a copy was last read from its disk, in microseconds.
    pub fn last_read_us(&self, cluster: &Cluster, at: usize, file: &str) -> Option<u64> {
        let (_, path) = self.published.get(file)?;
        cluster.machines[at].disk.last_read_us(path)
    }

    /// Whether a read would now find this copy corrupt or missing.
    pub fn reads_badly(&self, cluster: &Cluster, at: usize, file: &str) -> bool {
        let Some((_, path)) = self.published.get(file) else { return true };
        !cluster.machines[at].disk.visible(path).is_some_and(|bytes| is_whole(&bytes))
    }

    /// The location of each shard of a pack, by index. It is `None` if the shard is unplaced or its
    /// node was wiped.
    pub fn places(cluster: &Cluster, pack: &PackRecord) -> Vec<Option<Copy>> {
        let place = |(index, node): (usize, Option<_>)| {
            let at = cluster.machine_of(node?)?;
            Some((at, shard_file(pack.stripe.id, index)))
        };
        pack.stripe.shards.iter().map(|shard| shard.node).enumerate().map(place).collect()
    }

    /// Counts the shards of a pack that a further fault can rely on: good ones on machines that
    /// pass `admit` and neither lose new writes nor return errors. A shard that repeatedly fails to
    /// read is lost too.
    pub fn count_reliable(
        &mut self,
        cluster: &Cluster,
        pack: &PackRecord,
        admit: impl Fn(usize) -> bool,
    ) -> usize {
        let failing = self.failing.keys().copied().filter(|at| self.may_err(*at));
        let unreliable: BTreeSet<usize> = failing.chain(self.dropping_syncs.iter().copied()).collect();
        let is_reliable = |at: usize| !unreliable.contains(&at) && !cluster.machines[at].disk.is_garbling();
        self.count_good(cluster, pack, |at| admit(at) && is_reliable(at))
    }

    /// Counts the good shards of a pack on machines that pass `admit`. A copy that was durable
    /// before its machine started to drop syncs is still good.
    pub fn count_good(
        &mut self,
        cluster: &Cluster,
        pack: &PackRecord,
        admit: impl Fn(usize) -> bool,
    ) -> usize {
        let places = Self::places(cluster, pack).into_iter().flatten().filter(|(at, _)| admit(*at));
        places.filter(|(at, file)| !self.is_damaged(*at, file) && self.is_durable(cluster, *at, file)).count()
    }
}
