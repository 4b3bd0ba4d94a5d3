//! A plan with its export settings and accidents. [`Plan`] and [`Fault`] are exhaustive, so new
//! settings and faults belong here. Every plan file is a valid script.

use super::draw::{draw, fault_duration};
use super::{BadPlan, Fault, Layout, Loss, Plan, Profile, Step, What, Work};
use crate::entropy::Rng;
use serde::{Deserialize, Serialize};

const DAY_MS: i64 = 86_400_000;

/// Everything that determines a run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Script {
    /// The layout, the workload and the faults.
    #[serde(flatten)]
    pub plan: Plan,
    /// `timing.export_every`. 0 turns exports off.
    #[serde(default)]
    pub export_every_ms: u64,
    /// `timing.wait_for_export`.
    #[serde(default)]
    pub wait_for_export: bool,
    /// The nodes run on one machine, as under `farshore up`. A recovery gives them new keys.
    #[serde(default)]
    pub one_machine: bool,
    /// Each client has a large file that changes in places, and a cache of its block hashes.
    #[serde(default)]
    pub patches: bool,
    /// The machines' capacities are these multiples of the plan's, in turn. Empty if all are equal.
    #[serde(default)]
    pub disk_factors: Vec<u64>,
    /// Each link between regions may carry so many bytes a day, from the start until the faults stop.
    #[serde(default)]
    pub link_bytes_day: Option<u64>,
    /// The accidents in order, each with its virtual milliseconds after bootstrap.
    #[serde(default)]
    pub accidents: Vec<(u64, Accident)>,
}

/// A fault of operation. `node` is a machine's index, and `None` means all machines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
#[expect(missing_docs, reason = "the comment on each variant describes its fields")]
pub enum Accident {
    /// Every disk is copied, as by a VM snapshot. Rollbacks return to the latest image.
    TakeImage,
    /// A node's data directory is rolled back. Its store stays.
    ReplicaRollback { node: usize },
    /// All data directories are rolled back. If the nodes stop, the operator recovers.
    ClusterRollback,
    /// A node's store is rolled back. Its data directory stays.
    StoreRollback { node: usize },
    /// All data directories are lost, and the operator recovers from the stores.
    ReplicasLost,
    /// One shard file in `one_in` is absent for a while, even beyond what the policies tolerate.
    FilesAway { node: Option<usize>, one_in: u64, for_ms: u64 },
    /// One shard file in `one_in` is deleted, as by a lifecycle rule.
    FilesDeleted { node: usize, one_in: u64 },
    /// The clocks of all nodes jump together to this skew.
    ClockJump { skew_ms: i64 },
    /// Shards are scrubbed yearly, as in buckets, so only listings find what is missing.
    RareScrub,
    /// The links from the clients to a node carry few bytes, although it answers at once.
    SlowNode { node: usize, bytes_per_ms: u64, for_ms: u64 },
    /// A store acknowledges new shards, but holds other bytes. Its old files stay good.
    Garble { node: usize, for_ms: u64 },
}

impl Accident {
    /// Every kind, for coverage.
    pub(crate) const KINDS: &[&str] = &[
        "take-image",
        "replica-rollback",
        "cluster-rollback",
        "store-rollback",
        "replicas-lost",
        "files-away",
        "files-deleted",
        "clock-jump",
        "rare-scrub",
        "slow-node",
        "garble",
    ];

    pub(crate) fn kind(self) -> &'static str {
        match self {
            Accident::TakeImage => "take-image",
            Accident::ReplicaRollback { .. } => "replica-rollback",
            Accident::ClusterRollback => "cluster-rollback",
            Accident::StoreRollback { .. } => "store-rollback",
            Accident::ReplicasLost => "replicas-lost",
            Accident::FilesAway { .. } => "files-away",
            Accident::FilesDeleted { .. } => "files-deleted",
            Accident::ClockJump { .. } => "clock-jump",
            Accident::RareScrub => "rare-scrub",
            Accident::SlowNode { .. } => "slow-node",
            Accident::Garble { .. } => "garble",
        }
    }
}

impl From<Plan> for Script {
    fn from(plan: Plan) -> Self {
        Script {
            plan,
            export_every_ms: 0,
            wait_for_export: false,
            one_machine: false,
            patches: false,
            disk_factors: Vec::new(),
            link_bytes_day: None,
            accidents: Vec::new(),
        }
    }
}

impl Script {
    /// Parses and validates a script.
    pub fn parse(text: &str) -> Result<Script, BadPlan> {
        Plan::parse(text)?;
        let script: Script = serde_json::from_str(text)?;
        if script.wait_for_export && script.export_every_ms == 0 {
            return Err(BadPlan::Broken("wait_for_export needs export_every_ms".into()));
        }
        Ok(script)
    }

    /// Serialises the script in the format that [`Script::parse`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// Generates the script of a seed.
    pub fn draw(seed: u64, profile: Profile) -> Script {
        let rng = &mut Rng::new(seed, 0x4143 ^ (profile as u64) << 16);
        let mut script = Script::from(draw(seed, profile));
        script.export_every_ms = rng.range(4_000, 15_000);
        script.wait_for_export = rng.one_in(6);
        if matches!(profile, Profile::Storm | Profile::Swarm) {
            if rng.one_in(4) {
                script.move_to_one_machine(rng);
            }
            script.add_accidents(rng);
            script.patches = rng.one_in(3);
            if !script.one_machine {
                script.add_weak_parts(rng);
            }
        }
        if matches!(profile, Profile::Storm | Profile::Swarm | Profile::Bitrot) {
            script.add_garbling(rng);
        }
        script
    }

    fn add_garbling(&mut self, rng: &mut Rng) {
        let length = self.plan.steps.last().map_or(0, |step| step.at_ms).max(20_000);
        for _ in 0..rng.below(3) {
            let node = rng.below(self.plan.layout.nodes() as u64) as usize;
            let garble = Accident::Garble { node, for_ms: rng.range(3_000, 30_000) };
            self.accidents.push((rng.range(500, length), garble));
        }
        self.accidents.sort_by_key(|(at_ms, _)| *at_ms);
    }

    /// Draws unequal disks, a slow node and a daily budget.
    fn add_weak_parts(&mut self, rng: &mut Rng) {
        let nodes = self.plan.layout.nodes();
        if rng.one_in(3) {
            self.disk_factors = (0..nodes).map(|_| 1 << rng.below(3)).collect();
        }
        if rng.one_in(3) {
            let node = rng.below(nodes as u64) as usize;
            let slow = Accident::SlowNode {
                node,
                bytes_per_ms: rng.range(5, 100),
                for_ms: rng.range(15_000, 60_000),
            };
            self.accidents.push((rng.range(0, 10_000), slow));
            self.accidents.sort_by_key(|(at_ms, _)| *at_ms);
        }
        if (self.plan.knobs.compact || self.plan.knobs.recode) && rng.one_in(3) {
            self.link_bytes_day = Some(1 << rng.range(8, 20));
        }
    }

    /// Takes the layout and settings of `farshore up` with one to three stores.
    fn move_to_one_machine(&mut self, rng: &mut Rng) {
        (self.one_machine, self.wait_for_export) = (true, true);
        if rng.one_in(2) {
            self.export_every_ms = 300_000;
        }
        let stores = rng.range(1, 3) as usize;
        let (regions, policy) =
            if stores == 1 { (vec![3], "1 node") } else { (vec![2; stores], "1 provider") };
        self.plan.layout = Layout { regions, providers: (0..stores).collect() };
        self.plan.knobs.policies.fill(policy.into());
        (self.plan.knobs.far_us, self.plan.knobs.loss_ppm) = (self.plan.knobs.near_us, 0);
        for Step { at_ms, what } in std::mem::take(&mut self.plan.steps) {
            match what {
                What::Fault(Fault::Clock { skew_ms, .. }) => {
                    self.accidents.push((at_ms, Accident::ClockJump { skew_ms }));
                }
                What::Fault(fault) => {
                    let faults = on_one_machine(fault, &self.plan.layout).into_iter();
                    self.plan.steps.extend(faults.map(|fault| Step { at_ms, what: What::Fault(fault) }));
                }
                What::Work { work: Work::SetPolicy, .. } if stores == 1 => {}
                work => self.plan.steps.push(Step { at_ms, what: work }),
            }
        }
    }

    fn add_accidents(&mut self, rng: &mut Rng) {
        let length = self.plan.steps.last().map_or(0, |step| step.at_ms).max(20_000);
        let usual = if self.plan.profile == Profile::Storm { 2 } else { 3 };
        let rare = if self.one_machine { 3 } else { 8 };
        let node = |rng: &mut Rng| rng.below(self.plan.layout.nodes() as u64) as usize;
        let away = |node, rng: &mut Rng| Accident::FilesAway {
            node,
            one_in: rng.range(1, 3),
            for_ms: fault_duration(rng),
        };
        let classes = [
            (usual, Accident::ReplicaRollback { node: node(rng) }),
            (usual, Accident::StoreRollback { node: node(rng) }),
            (usual, Accident::FilesDeleted { node: node(rng), one_in: rng.range(1, 3) }),
            (usual, away(Some(node(rng)), rng)),
            (rare, away(None, rng)),
            (rare, Accident::ClusterRollback),
            (rare, Accident::ReplicasLost),
            (rare, Accident::ClockJump { skew_ms: 60 * DAY_MS }),
        ];
        if rng.one_in(rare) {
            self.accidents.push((0, Accident::RareScrub));
        }
        let image_ms = rng.range(500, length / 3);
        self.accidents.push((image_ms, Accident::TakeImage));
        for (one_in, accident) in classes {
            if rng.one_in(one_in) {
                self.accidents.push((rng.range(image_ms, length), accident));
            }
        }
        self.accidents.sort_by_key(|(at_ms, _)| *at_ms);
    }
}

/// What a fault becomes if the nodes share their power supply and talk over loopback.
fn on_one_machine(fault: Fault, layout: &Layout) -> Vec<Fault> {
    match fault {
        Fault::Crash { power: true, for_ms, .. } => vec![Fault::Blackout { for_ms: for_ms.min(5_000) }],
        Fault::Region { region: store, loss, for_ms } | Fault::Provider { provider: store, loss, for_ms }
            if loss != Loss::Burnt =>
        {
            let inside =
                (0..layout.nodes()).filter(|at| layout.region_of()[*at] == store % layout.regions.len());
            inside.map(|node| Fault::ShelfAway { node, cut: loss != Loss::Killed, for_ms }).collect()
        }
        Fault::Cut { .. }
        | Fault::IsolateLeader { .. }
        | Fault::PortClosed { .. }
        | Fault::Jitter { .. }
        | Fault::Lossy { .. }
        | Fault::Migrate { .. }
        | Fault::Add { .. } => Vec::new(),
        other => vec![other],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn scripts_survive_being_written_and_every_accident_is_drawn() {
        let mut kinds = BTreeSet::new();
        for script in (0..50).map(|seed| Script::draw(seed, Profile::Swarm)) {
            assert_eq!(Script::parse(&script.to_json()).unwrap(), script);
            kinds.extend(script.accidents.iter().map(|(_, accident)| accident.kind()));
        }
        assert_eq!(kinds, Accident::KINDS.iter().copied().collect());
    }

    #[test]
    fn a_plan_file_is_a_script() {
        let plan = draw(1, Profile::Storm);
        assert_eq!(Script::parse(&plan.to_json()).unwrap(), plan.into());
    }
}
