//! The JSON form of a report, and the parts of it that other commands print too.

use super::migration;
use crate::output::json::{Time, to_value};
use farshore_client::api::{ClusterStatus, LateJob, NodeStatus, UrgentRepair};
use farshore_core::catalogue;
use farshore_core::topology::NodeState;
use farshore_core::units::{rfc3339, total};
use farshore_proto::wire::SpareCount;
use farshore_sdk::health::refusals::describe_refusal;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::status::{latency_ms, name_of};
use farshore_sdk::health::{Severity, protection, repair};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// The object that `cluster status --json` prints.
pub fn status(report: &Report) -> Value {
    to_value(&Status::new(report))
}

/// The protection by S3 Object Lock. Only nodes that answered count.
#[derive(Serialize, JsonSchema)]
struct Protection {
    /// Number of nodes that lock their shards.
    locking_nodes: usize,
    /// Those of them whose locks are not extended in time.
    expiring_nodes: usize,
    /// Packs and export parts that these nodes alone cannot restore; null without locks, or if they are not
    /// counted yet.
    unprotected: Option<u64>,
    /// Until when nobody can destroy the current backups; null unless that was observed for all of them.
    protected_until: Option<Time>,
}

impl Protection {
    fn new(
        protection::Protection { locking_nodes, expiring_nodes, unprotected, until_ms, .. }: protection::Protection,
    ) -> Self {
        Protection {
            locking_nodes,
            expiring_nodes,
            unprotected,
            protected_until: until_ms.map(Time::from_ms),
        }
    }
}

/// An estimate of the backups that fit under the strictest policy, before erasure coding.
#[derive(Serialize, JsonSchema)]
pub struct Capacity {
    /// Bytes that fit on the disks when they are empty.
    usable_bytes: u64,
    /// Bytes that fit besides what is stored.
    free_bytes: u64,
    /// The providers, regions or nodes that fill first; empty if all fill together.
    limited_by: Vec<String>,
    /// The provider or region where one more disk adds most; null if a new one is better.
    add_at: Option<String>,
}

impl Capacity {
    pub fn of(report: &Report) -> Option<Self> {
        let farshore_sdk::health::capacity::Capacity { usable, free, limited_by, add_at, .. } =
            farshore_sdk::health::capacity::Capacity::of(report)?;
        Some(Capacity { usable_bytes: usable, free_bytes: free, limited_by, add_at })
    }
}

/// The values of a severity field, for its schema.
pub fn severities() -> [&'static str; 3] {
    [Severity::Ok, Severity::Warn, Severity::Error].map(Severity::word)
}

/// The values of a node's state, for its schema.
pub fn node_states() -> [&'static str; 6] {
    NodeState::ALL.map(NodeState::as_str)
}

/// The output of `farshore cluster status --json`. With `--watch`, one object for each refresh.
#[derive(Serialize, JsonSchema)]
pub struct Status {
    /// The highest severity among the codes.
    #[schemars(extend("enum" = severities()))]
    health: &'static str,
    /// The problems found, the most severe first.
    codes: Vec<Finding>,
    /// Cluster id, in hexadecimal.
    cluster: String,
    /// Id of the leader; null if none is known.
    leader: Option<String>,
    /// The Raft term.
    term: u64,
    /// Index of the last log entry that this answer reflects.
    applied: u64,
    /// True if no leader confirmed this answer, so it may be out of date.
    stale: bool,
    /// The feature level that the cluster uses.
    feature_level: u32,
    /// Catalogue time, RFC 3339 in UTC.
    time: String,
    /// Milliseconds of clock jumps that locks, the trash and retention do not count yet; null if not
    /// reported.
    unconfirmed_ms: Option<u64>,
    /// Every node, including retired ones.
    nodes: Vec<Node>,
    /// Every region that has nodes.
    regions: Vec<Region>,
    /// Redundancy, and the losses that the cluster would survive.
    safety: Safety,
    /// How much fits; null while a node has not reported its space, or if no store has a limit.
    capacity: Option<Capacity>,
    /// The protection by S3 Object Lock.
    object_lock: Protection,
    /// The state of repair.
    repair: Repair,
    /// The state of catalogue exports.
    export: Export,
    /// The jobs of all agents.
    jobs: Jobs,
    /// The state of the background scrub.
    scrub: Scrub,
    /// Running region migrations.
    migrations: Vec<Migration>,
}

impl Status {
    pub fn new(report: &Report) -> Self {
        let last_runs = || report.failed_jobs().iter().map(Job::new);
        let status = report.status();
        Status {
            health: report.severity().word(),
            codes: report.findings().iter().map(Finding::new).collect(),
            cluster: status.cluster.to_string(),
            leader: status.leader.map(|leader| leader.to_string()),
            term: status.term,
            applied: status.applied,
            stale: status.stale,
            feature_level: status.feature_level,
            time: rfc3339(status.catalogue_ms),
            unconfirmed_ms: report.cluster_facts().map(|facts| facts.unconfirmed_ms),
            nodes: Nodes::new(report).0,
            regions: report.regions().iter().map(|(name, nodes)| Region::new(name, nodes, status)).collect(),
            safety: Safety::new(report),
            capacity: Capacity::of(report),
            object_lock: Protection::new(report.protection()),
            repair: Repair::new(status),
            export: Export {
                unexported_ms: status.unexported_ms,
                error: status.export_error.clone(),
                every_ms: status.export_every_ms,
                weak: report.cluster_facts().map(|facts| facts.export_weak),
            },
            jobs: Jobs {
                known: status.jobs,
                last_good_drill: status.drilled_ms.map(rfc3339),
                late: status.late_jobs.iter().map(Job::new).collect(),
                failed: last_runs().filter(|job| job.exit_code.is_some()).collect(),
                incomplete: last_runs().filter(|job| job.exit_code.is_none()).collect(),
            },
            scrub: Scrub { bad_found: status.repair.bad_found, paused: status.scrub_paused },
            migrations: Migration::all(status),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Finding {
    /// The health code; see `farshore cluster explain CODE`.
    code: &'static str,
    /// The code's severity.
    #[schemars(extend("enum" = severities()))]
    severity: &'static str,
    /// A description of the problem, for people.
    text: String,
    /// The next step, for people.
    next: String,
}

impl Finding {
    fn new(finding: &farshore_sdk::health::Finding) -> Self {
        let about = finding.code.about();
        let text = finding.text.clone();
        let next = finding.next.clone();
        Finding { code: about.name, severity: about.severity.word(), text, next }
    }
}

/// The output of `farshore cluster nodes --json`: every node, including retired ones.
#[derive(Serialize, JsonSchema)]
pub struct Nodes(Vec<Node>);

impl Nodes {
    pub fn new(report: &Report) -> Self {
        Nodes(report.status().nodes.iter().map(|node| Node::new(node, report)).collect())
    }
}

#[derive(Serialize, JsonSchema)]
struct Node {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// The node's region, as PROVIDER/REGION.
    region: String,
    /// The zone within the region; null if none is configured.
    zone: Option<String>,
    /// The advertised address, as HOST:PORT.
    addr: String,
    /// The node's state.
    #[schemars(extend("enum" = node_states()))]
    state: &'static str,
    /// Whether the node is a Raft voter.
    voter: bool,
    /// Whether the current leader has received a heartbeat from the node. Until then, the figures
    /// that the node reports are 0.
    heard: bool,
    /// Whether the node is the leader.
    leader: bool,
    /// Configured capacity, in bytes.
    capacity: u64,
    /// Bytes of shards stored.
    used: u64,
    /// Bytes free on the node's disk.
    free: u64,
    /// Number of shards stored.
    shards: u64,
    /// Milliseconds since the last heartbeat.
    silent_ms: u64,
    /// Milliseconds until the node is declared lost and its shards are rebuilt; 0 if it is up or
    /// lost.
    grace_left_ms: u64,
    /// Milliseconds that the node's clock is ahead of catalogue time.
    clock_offset_ms: i64,
    /// The highest feature level that the node supports.
    feature_level: u32,
    /// Whether the node is slow, by its latency or by its uploads.
    slow: bool,
    /// Bytes a second at which the latest large uploads of clients arrived; null if there were few.
    upload_bytes_s: Option<u64>,
    /// Round-trip time of a heartbeat, in milliseconds; null if unknown.
    rtt_ms: Option<f64>,
    /// Disk time per MiB, in milliseconds; null if unknown.
    disk_ms: Option<f64>,
    /// How often the node recently went down and returned.
    flaps: u32,
    /// Milliseconds that a flapping node must stay reachable before it counts as up; otherwise 0.
    held_ms: u64,
    /// Why the running node cannot use its bucket or shard disk; null if it can.
    store_error: Option<String>,
    /// Milliseconds since the node's store was listed. This and the following fields are null if the
    /// node did not report them.
    listed_ago_ms: Option<u64>,
    /// Every shard was read in full or written within this many milliseconds; null if some never was.
    read_ago_ms: Option<u64>,
    /// Number of shards found missing or corrupt that the catalogue still counts.
    missing_shards: Option<u64>,
    /// Number of shards that the catalogue cannot explain. They are kept for 30 days.
    unexplained_shards: Option<u64>,
    /// Bytes of the unexplained shards.
    unexplained_bytes: Option<u64>,
    /// Bytes of deleted objects that its bucket still keeps, and bills.
    old_version_bytes: Option<u64>,
    /// Describes snapshots of another history in the stores, for people; null if there are none.
    fork: Option<String>,
    /// What its store refuses although it answers, for people; null if nothing.
    refusal: Option<String>,
}

impl Node {
    fn new(n: &NodeStatus, report: &Report) -> Self {
        let facts = report.facts(n);
        Node {
            id: n.node.id.to_string(),
            name: n.node.name.to_string(),
            region: n.node.region.to_string(),
            zone: n.node.zone.as_ref().map(ToString::to_string),
            addr: n.node.addr.clone(),
            state: n.node.state.as_str(),
            voter: n.voter,
            heard: n.heard,
            leader: report.status().leader == Some(n.node.id),
            capacity: n.node.capacity,
            used: n.used,
            free: n.free,
            shards: n.shards,
            silent_ms: n.silent_ms,
            grace_left_ms: n.grace_left_ms,
            clock_offset_ms: n.clock_offset_ms,
            feature_level: n.feature_level,
            slow: report.is_slow(n),
            upload_bytes_s: facts.and_then(|facts| facts.upload_bytes_s),
            rtt_ms: latency_ms(n.rtt_us),
            disk_ms: latency_ms(n.disk_us),
            flaps: n.flaps,
            held_ms: n.held_ms,
            store_error: report.store_error(n).cloned(),
            listed_ago_ms: facts.and_then(|facts| facts.listed_ago_ms),
            read_ago_ms: facts.and_then(|facts| facts.read_ago_ms),
            missing_shards: facts.map(|facts| facts.missing_shards),
            unexplained_shards: facts.map(|facts| facts.unexplained_shards),
            unexplained_bytes: facts.map(|facts| facts.unexplained_bytes),
            old_version_bytes: facts.map(|facts| facts.old_version_bytes),
            fork: facts.and_then(|facts| facts.fork.clone()),
            refusal: describe_refusal(facts.as_slice()),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Region {
    /// The region, as PROVIDER/REGION.
    region: String,
    /// Number of nodes that are not retired.
    nodes: usize,
    /// Number of nodes in the state `up`, which excludes draining ones.
    up: usize,
    /// Bytes of shards stored.
    used: u64,
    /// Whether losing this region would make data unreadable.
    loss_is_fatal: bool,
}

impl Region {
    fn new(name: &str, nodes: &[&NodeStatus], status: &ClusterStatus) -> Self {
        Region {
            region: name.into(),
            nodes: nodes.len(),
            up: nodes.iter().filter(|n| n.node.state == NodeState::Up).count(),
            used: total(nodes.iter().map(|n| n.used)),
            loss_is_fatal: status.fatal_regions.iter().any(|region| region == name),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Safety {
    /// Number of packs.
    packs: u64,
    /// Number of degraded packs.
    under_target: u64,
    /// Number of packs with no redundancy left.
    endangered: u64,
    /// Number of packs with too few good shards to be read now.
    unreadable: u64,
    /// Whether all data would survive the loss of any one region.
    survives_region: bool,
    /// Regions whose loss would make data unreadable.
    fatal_regions: Vec<String>,
    /// Whether all data would survive the loss of any one provider; null if not known yet.
    survives_provider: Option<bool>,
    /// Providers whose loss would make data unreadable.
    fatal_providers: Vec<String>,
    /// Whether the quorum would survive the loss of any one provider.
    quorum_survives_provider: bool,
    /// Providers whose loss would end the quorum.
    quorum_fatal_providers: Vec<String>,
    /// Repository policies, such as `1 provider`, that name a loss which the quorum would not
    /// survive.
    quorum_unmet_policies: Vec<String>,
}

impl Safety {
    fn new(report: &Report) -> Self {
        let status = report.status();
        let survival = report.survival();
        Safety {
            packs: status.packs,
            under_target: status.under_target,
            endangered: status.endangered,
            unreadable: status.unreadable,
            survives_region: status.survives_region,
            fatal_regions: status.fatal_regions.clone(),
            survives_provider: survival.data(),
            fatal_providers: survival.details.fatal_providers.clone().unwrap_or_default(),
            quorum_survives_provider: survival.quorum(),
            quorum_fatal_providers: survival.quorum_fatal_providers().into_iter().map(Into::into).collect(),
            quorum_unmet_policies: survival.unmet_policies().iter().map(ToString::to_string).collect(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Repair {
    /// Number of shards waiting to be rebuilt.
    queued: u64,
    /// Number of shards being rebuilt.
    running: u64,
    /// Number of shards rebuilt since the leader was elected.
    rebuilt: u64,
    /// How many of those the target node still had, so that nothing was transferred.
    kept: u64,
    /// Number of failed rebuilds since the leader was elected.
    failed: u64,
    /// The last failure; empty if there was none.
    last_error: String,
    /// Milliseconds since the last failure.
    failed_ago_ms: u64,
    /// Bytes of the queued and running shards.
    bytes_left: u64,
    /// Whether the queue is full, so that more work is pending than it shows.
    more_than_queued: bool,
    /// Number of shards rebuilt within `recent_ms`.
    recent_shards: u64,
    /// Bytes rebuilt within `recent_ms`.
    recent_bytes: u64,
    /// The measuring window, in milliseconds; up to a minute.
    recent_ms: u64,
    /// Bytes rebuilt per second within `recent_ms`.
    bytes_per_second: u64,
    /// A lower bound on the seconds to finish the queue; null if it is empty or the rate is
    /// unknown.
    eta_seconds: Option<u64>,
    /// The most urgent rebuilds.
    urgent: Vec<Rebuild>,
    /// Traffic between regions since the leader was elected.
    links: Vec<Link>,
    /// Bytes that this traffic would have taken with whole shards instead of partial parities.
    singly_bytes: u64,
    /// The budget that throttles the queue; empty if none does.
    held: String,
    /// Cost of today's traffic, in millionths of the currency unit.
    spent_micros: u64,
    /// Names of the nodes that sent corrupt repair data.
    liars: Vec<String>,
}

impl Repair {
    pub fn new(status: &ClusterStatus) -> Self {
        let repair = &status.repair;
        Repair {
            queued: repair.queued,
            running: repair.running,
            rebuilt: repair.rebuilt,
            kept: repair.kept,
            failed: repair.failed,
            last_error: repair.last_error.clone(),
            failed_ago_ms: repair.failed_ago_ms,
            bytes_left: repair.queued_bytes,
            more_than_queued: repair.queue_full,
            recent_shards: repair.recent_shards,
            recent_bytes: repair.recent_bytes,
            recent_ms: repair.recent_ms,
            bytes_per_second: repair::rate(repair).unwrap_or(0),
            eta_seconds: repair::eta(repair),
            urgent: repair.urgent.iter().map(|task| Rebuild::new(task, status)).collect(),
            links: Link::all(&repair.links),
            singly_bytes: repair.singly_bytes,
            held: repair.held.clone(),
            spent_micros: repair.spent_micros,
            liars: repair.liars.iter().map(|id| name_of(status, *id)).collect(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Rebuild {
    /// Stripe id, in hexadecimal.
    stripe: String,
    /// Index of the shard in the stripe.
    shard: u32,
    /// Id of the target node.
    to: String,
    /// Name of the target node.
    to_name: String,
    /// Redundancy margin: good shards beyond those needed to read the stripe.
    spare: i32,
    /// The margin after the worst loss of one region.
    spare_after_region: i32,
    /// Whether the rebuild has started.
    running: bool,
}

impl Rebuild {
    fn new(task: &UrgentRepair, status: &ClusterStatus) -> Self {
        Rebuild {
            stripe: task.stripe.to_string(),
            shard: task.index,
            to: task.to.to_string(),
            to_name: name_of(status, task.to),
            spare: task.spare,
            spare_after_region: task.spare_after_region,
            running: task.running,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Link {
    /// The sending region.
    from: String,
    /// The receiving region.
    to: String,
    /// Bytes sent.
    bytes: u64,
}

impl Link {
    pub fn all(links: &[(String, String, u64)]) -> Vec<Self> {
        links.iter().cloned().map(|(from, to, bytes)| Link { from, to, bytes }).collect()
    }
}

#[derive(Serialize, JsonSchema)]
struct Export {
    /// Age of the oldest catalogue change that is in no export, in milliseconds.
    unexported_ms: u64,
    /// Why the last export failed; empty if it succeeded.
    error: String,
    /// Minimum interval between exports, in milliseconds; 0 if they are disabled.
    every_ms: u64,
    /// Whether the newest export is spread over too few failure domains; null if not reported.
    weak: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Jobs {
    /// Number of jobs that agents have reported.
    known: u32,
    /// When an agent's drill last passed, RFC 3339 in UTC; null if none has.
    last_good_drill: Option<String>,
    /// Jobs that missed their promised interval, the most overdue first.
    late: Vec<Job>,
    /// Jobs whose last run failed.
    failed: Vec<Job>,
    /// Jobs whose last run saved an incomplete snapshot.
    incomplete: Vec<Job>,
}

#[derive(Serialize, JsonSchema)]
struct Job {
    /// Name of the repository.
    repo: String,
    /// Name of the job.
    job: String,
    /// Seconds by which the promised backup is overdue.
    late_seconds: u64,
    /// Exit code of the last run; null if it did not fail.
    exit_code: Option<u32>,
}

impl Job {
    fn new(job: &LateJob) -> Self {
        Job {
            repo: job.repo.clone(),
            job: job.job.clone(),
            late_seconds: job.late_ms / 1_000,
            exit_code: job.failed.filter(|code| farshore_sdk::health::jobs::is_failure(*code)),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Scrub {
    /// Number of shards found corrupt or missing.
    bad_found: u64,
    /// Whether the background scrub is paused.
    paused: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct Migration {
    /// The region being drained.
    from: String,
    /// The region that receives the shards.
    to: String,
    /// Whether client writes are refused during the migration.
    cold: bool,
    /// Catalogue time of the start, in Unix milliseconds.
    since_ms: u64,
    /// Number of nodes in the migration.
    nodes: usize,
    /// Names of the nodes that are not retired yet.
    nodes_left: Vec<String>,
    /// Number of shards that those nodes still store.
    shards_left: u64,
}

impl Migration {
    pub fn all(status: &ClusterStatus) -> Vec<Self> {
        let one = |running: &catalogue::Migration| Migration {
            from: running.from.to_string(),
            to: running.to.to_string(),
            cold: running.cold,
            since_ms: running.since_ms,
            nodes: running.nodes.len(),
            nodes_left: migration::nodes_left(running, status).map(|n| n.node.name.to_string()).collect(),
            shards_left: migration::shards_left(running, status),
        };
        status.migrations.iter().map(one).collect()
    }
}

/// One bucket of a histogram of packs by redundancy margin.
#[derive(Serialize, JsonSchema)]
pub struct Margin {
    /// Good shards beyond those needed to read a pack. Below 0, the pack is unreadable.
    spare: i32,
    /// Number of packs with this margin.
    packs: u64,
    /// Bytes of those packs.
    bytes: u64,
}

impl Margin {
    pub fn all(rows: &[SpareCount]) -> Vec<Self> {
        rows.iter().map(|row| Margin { spare: row.spare, packs: row.packs, bytes: row.bytes }).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::output::json::testing::assert_schema;

    #[test]
    fn schemas_are_current() {
        assert_schema::<super::Status>("cluster-status");
        assert_schema::<super::Nodes>("cluster-nodes");
    }
}
