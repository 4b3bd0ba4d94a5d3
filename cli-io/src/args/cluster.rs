//! Flags of `farshore node` and `farshore cluster`.

use clap::{Args, Subcommand};
use farshore_core::units::parse_duration;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum NodeCommand {
    /// Run a storage node until it is stopped
    #[command(after_help = "Examples:\n  farshore node run --config /etc/farshore/node.toml")]
    Run(NodeRunArgs),
    /// Make this machine a node, with a code from `invite --node` or a bundle from `cluster init`
    ///
    /// With --store, --witness or --bundle, it installs the node's systemd unit and starts it. Otherwise
    /// it writes only the certificate and the configuration.
    #[command(after_help = "Examples:
  farshore node join --store /srv/farshore
  farshore node join --bundle a1.json
  farshore node join --write /srv/farshore/etc")]
    Join(NodeJoinArgs),
    /// Check that the node on this machine is ready, for use as a readiness probe
    #[command(after_help = "Examples:\n  farshore node ready --config /etc/farshore/node.toml")]
    Ready(NodeReadyArgs),
    /// Tell the other nodes when this node's disk is full or not mounted; `setup` runs it as a unit
    #[command(after_help = "Examples:\n  farshore node watch --config /etc/farshore/node.toml")]
    Watch(NodeReadyArgs),
    /// Drain this node and retire it (needs the operator's profile)
    #[command(after_help = "Examples:\n  farshore node leave --config /etc/farshore/node.toml --wait 2h")]
    Leave(NodeLeaveArgs),
    /// Serve only this node's shards, so that a lost catalogue can be rebuilt from them
    #[command(after_help = "Examples:\n  farshore node recover --config /etc/farshore/node.toml")]
    Recover(NodeRecoverArgs),
    /// Make this stopped node the only voter, after a majority of the voters is permanently lost
    #[command(after_help = "Examples:\n  farshore node recover-quorum --config /etc/farshore/node.toml")]
    RecoverQuorum(RecoverQuorumArgs),
    /// Discard this stopped node's catalogue replica so that it resyncs; its shards are kept
    #[command(after_help = "Examples:\n  farshore node rejoin --config /etc/farshore/node.toml")]
    Rejoin(RejoinArgs),
}

#[derive(Args, Debug)]
pub struct NodeReadyArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
}

#[derive(Args, Debug)]
pub struct NodeLeaveArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Wait at most this long for the node to be drained and retired
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct RecoverQuorumArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Confirm with the cluster id; without this, only show the state of the replica
    #[arg(long, value_name = "CLUSTER_ID")]
    pub i_have_lost_the_other_voters: Option<String>,
}

#[derive(Args, Debug)]
pub struct RejoinArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Confirm with the cluster id; without this, only show the state of the replica
    #[arg(long, value_name = "CLUSTER_ID")]
    pub i_give_up_this_replica: Option<String>,
}

#[derive(Args, Debug)]
pub struct NodeRecoverArgs {
    #[command(flatten)]
    pub node: NodeRunArgs,
    /// First take over the shards of a node whose key is lost, and fence that node off
    #[arg(long)]
    pub take_over: bool,
}

#[derive(Args, Debug)]
pub struct NodeRunArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Exit when the parent process exits (used by `up`, `dev` and `demo`)
    #[arg(long, hide = true)]
    pub with_parent: bool,
}

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Write the certificates, node configurations and operator profile of a new cluster
    ///
    /// It is for deployments that you script yourself. `farshore setup` creates and starts a cluster.
    #[command(after_help = "Examples:\n  \
        farshore cluster init --dir c --node a=aws/eu=a:7400 --node b=gcp/eu=b:7400")]
    Init(ClusterInitArgs),
    /// Show the cluster's health, regions, redundancy and repair, and what to do next
    ///
    /// These are the details behind `farshore status`.
    #[command(after_help = "Examples:\n  farshore cluster status\n  farshore cluster status --wait 10m")]
    Status(StatusArgs),
    /// List the nodes with their state and usage
    #[command(after_help = "Examples:\n  farshore cluster nodes\n  farshore cluster nodes --watch")]
    Nodes(NodesArgs),
    /// Verify every shard now and rebuild bad ones, or manage the background scrub
    #[command(after_help = "Examples:\n  \
        farshore cluster scrub --wait\n  \
        farshore cluster scrub --status\n  \
        farshore cluster scrub --every 30d")]
    Scrub(ScrubArgs),
    /// Show the repair queue, its rate and its last error
    #[command(after_help = "Examples:\n  farshore cluster repair\n  farshore cluster repair --watch")]
    Repair(RepairArgs),
    /// Explain a health code, a node or a stripe, and what to do next
    #[command(after_help = "Examples:\n  \
        farshore cluster explain NODE_DOWN\n  \
        farshore cluster explain a1\n  \
        farshore cluster explain 3fa9c2 --verify")]
    Explain(ExplainArgs),
    /// Move all shards off nodes, then retire them
    #[command(after_help = "Examples:\n  \
        farshore cluster drain a1 b1 --wait 2h\n  \
        farshore cluster drain a1 --cancel")]
    Drain(DrainArgs),
    /// Remove lost or drained nodes from the cluster permanently
    #[command(after_help = "Examples:\n  farshore cluster remove a1")]
    Remove(RemoveArgs),
    /// Preview the effect of topology changes on traffic, space and durability; changes nothing
    #[command(after_help = "Examples:\n  farshore cluster plan --drain a1 --with aws/eu-west-1=2T")]
    Plan(PlanArgs),
    /// Move all shards of one region to another, or list the running migrations
    #[command(after_help = "Examples:\n  \
        farshore cluster migrate --from aws/eu --to gcp/eu --dry-run\n  \
        farshore cluster migrate --from aws/eu --wait 1h")]
    Migrate(MigrateArgs),
    /// Show or set the traffic and cost limits of repair, drains and migrations
    #[command(after_help = "Examples:\n  \
        farshore cluster budget --node-rate 50M\n  \
        farshore cluster budget --link aws/eu,gcp/eu,day=100G,price=0.02")]
    Budget(BudgetArgs),
    /// Predict the effect of an outage on data, quorum and backups; changes nothing
    #[command(after_help = "Examples:\n  \
        farshore cluster what-if --region aws/eu-west-1\n  \
        farshore cluster what-if --provider aws --node b1")]
    WhatIf(WhatIfArgs),
    /// Give a client a role in the whole cluster, or in one repository with --repo
    #[command(after_help = "Examples:\n  \
        farshore cluster grant alice admin\n  \
        farshore cluster grant laptop append-only --repo main")]
    Grant(GrantArgs),
    /// Revoke all roles of a client, or its role in one repository with --repo; takes effect at
    /// once
    #[command(after_help = "Examples:\n  farshore cluster revoke laptop")]
    Revoke(RevokeArgs),
    /// Remove a client or an operator for good; its snapshots stay
    ///
    /// Revokes its roles, stops expecting its backups, and takes it off the list of machines. An operator
    /// has the CA key, so the CA is replaced if that locks nobody else out.
    #[command(after_help = "Examples:\n  farshore cluster offboard web3")]
    Offboard(RevokeArgs),
    /// List the clients and their roles
    #[command(after_help = "Examples:\n  farshore cluster clients")]
    Clients,
    /// Set the quota of a repository, or show the quotas and usage of all
    #[command(after_help = "Examples:\n  \
        farshore cluster quota\n  \
        farshore cluster quota main --size 500G --daily 20G")]
    Quota(QuotaArgs),
    /// Delete every snapshot of a repository permanently; needs no repository key
    #[command(after_help = "Examples:\n  farshore cluster empty old --yes-remove-every-snapshot")]
    Empty(EmptyArgs),
    /// Renew certificates or rotate the certificate authority, without restarting nodes
    #[command(after_help = "Examples:\n  \
        farshore cluster renew --dir cluster --days 825\n  \
        farshore cluster renew --dir cluster --authority")]
    Renew(RenewArgs),
    /// List the audit log of administrative and destructive actions, or verify it
    #[command(after_help = "Examples:\n  \
        farshore cluster audit --since 7d\n  \
        farshore cluster audit --verify")]
    Audit(AuditArgs),
    /// Show the cluster's time, or confirm it after a clock jump or a long shutdown
    #[command(after_help = "Examples:\n  \
        farshore cluster clock\n  \
        farshore cluster clock --confirm 2030-01-31")]
    Clock(ClockArgs),
    /// Export the catalogue to the shard stores now; this also happens automatically
    #[command(after_help = "Examples:\n  farshore cluster export")]
    Export,
    /// List snapshots that the stores hold and the catalogue lacks, as after an incomplete recovery
    #[command(after_help = "Examples:\n  farshore cluster history")]
    History(HistoryArgs),
    /// Rebuild the catalogue from its exports, after every replica is lost
    #[command(after_help = "Examples:\n  farshore cluster rebuild-catalogue")]
    RebuildCatalogue(RebuildArgs),
}

#[derive(Args, Debug)]
pub struct ClockArgs {
    /// Today's date, from a source other than the cluster's clock. If they agree, locks, the trash
    /// and retention count the unconfirmed time. This cannot be undone
    #[arg(long, value_name = "YYYY-MM-DD")]
    pub confirm: Option<String>,
}

#[derive(Args, Debug)]
pub struct HistoryArgs {
    /// Give up this history, once its snapshots are copied
    #[arg(long, value_name = "ID")]
    pub discard: Option<String>,
    /// With --discard, also give up the snapshots that are not copied, unless they are locked
    #[arg(long, requires = "discard")]
    pub accept_loss: bool,
    /// Stop keeping packs for backups that the last recovery may have missed
    #[arg(long)]
    pub release: bool,
}

#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Names or ids of the nodes
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
    /// Cancel the drains and keep the nodes
    #[arg(long)]
    pub cancel: bool,
    /// Drain even if too few nodes remain for the current erasure scheme; affected packs are
    /// re-encoded, and traffic budgets do not apply to that
    #[arg(long, conflicts_with = "cancel")]
    pub recode: bool,
    /// Wait at most this long for the nodes to be drained and retired
    #[arg(long, value_name = "DURATION", conflicts_with = "cancel")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Names or ids of the nodes
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
    /// Proceed even if that permanently loses packs that need the lost nodes
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Args, Debug)]
pub struct PlanArgs {
    /// Drain this node; may be repeated
    #[arg(long, value_name = "NODE")]
    pub drain: Vec<String>,
    /// Remove this lost or drained node; may be repeated
    #[arg(long, value_name = "NODE")]
    pub remove: Vec<String>,
    /// Cancel the drain of this node; may be repeated
    #[arg(long, value_name = "NODE")]
    pub keep: Vec<String>,
    /// Add a node, PROVIDER/REGION or PROVIDER/REGION=SIZE; may be repeated
    #[arg(long = "with", value_name = "REGION")]
    pub with: Vec<String>,
}

#[derive(Args, Debug)]
pub struct MigrateArgs {
    /// Region to drain, as PROVIDER/REGION
    #[arg(long, value_name = "REGION")]
    pub from: Option<String>,
    /// Region that receives the shards
    #[arg(long, value_name = "REGION", requires = "from")]
    pub to: Option<String>,
    /// Refuse all client writes until the migration ends
    #[arg(long, requires = "to")]
    pub cold: bool,
    /// Show the plan without starting the migration
    #[arg(short = 'n', long, requires = "to", conflicts_with = "wait")]
    pub dry_run: bool,
    /// Cancel the migration; shards that have moved are not moved back
    #[arg(long, requires = "from", conflicts_with_all = ["to", "wait"])]
    pub cancel: bool,
    /// Wait at most this long for the region to be drained and its nodes retired
    #[arg(long, value_name = "DURATION", requires = "from")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct BudgetArgs {
    /// Bytes per second that one node may receive, such as 50M; `none` for no limit
    #[arg(long, value_name = "RATE")]
    pub node_rate: Option<String>,
    /// Limits and price of a link: FROM,TO[,rate=BYTES][,day=BYTES][,price=PER_GIB], or
    /// FROM,TO,none; may be repeated
    #[arg(long, value_name = "LINK")]
    pub link: Vec<String>,
    /// Most that moving shards may cost per day, in the currency of the prices; `none` for no limit
    #[arg(long, value_name = "MONEY")]
    pub spend: Option<String>,
}

/// The nodes of a hypothetical outage.
#[derive(Args, Debug, Default)]
pub struct Gone {
    /// Lose all nodes of a region, PROVIDER/REGION; may be repeated
    #[arg(long, value_name = "REGION")]
    pub region: Vec<String>,
    /// Lose all nodes of a provider; may be repeated
    #[arg(long, value_name = "PROVIDER")]
    pub provider: Vec<String>,
    /// Lose a node, by name or id; may be repeated
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
    /// The labels of stores, which are regions under another name.
    #[arg(skip)]
    pub store: Vec<String>,
}

#[derive(Args, Debug)]
pub struct WhatIfArgs {
    #[command(flatten)]
    pub gone: Gone,
    /// Assumed link speed in bytes per second, for time estimates that have no measured rate
    #[arg(long, value_name = "SIZE", default_value = "100M")]
    pub line: String,
}

#[derive(Args, Debug)]
pub struct NodeJoinArgs {
    /// The code from `farshore invite --node`; omit it to be prompted, since other users can read
    /// arguments
    pub code: Option<String>,
    /// The node's data directory or bucket; ?capacity=SIZE replaces nine tenths of the free space
    #[arg(long = "store", value_name = "URL-OR-DIR")]
    pub stores: Vec<String>,
    /// The node only votes, and stores no shards
    #[arg(long, conflicts_with = "stores")]
    pub witness: bool,
    /// The node's bundle or directory from `farshore cluster init`, or `-` for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["code", "write"])]
    pub bundle: Option<PathBuf>,
    /// Only write the node's files into this directory [default: /etc/farshore]
    #[arg(long, value_name = "PATH")]
    pub write: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct RenewArgs {
    /// Directory of the cluster's CA key [default: that of the profile]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// How many days the new certificates are valid
    #[arg(long, value_name = "DAYS", default_value_t = 3_653)]
    pub days: u64,
    /// A node's address for the operator's profile; repeatable [default: from DIR]
    #[arg(long = "endpoint", value_name = "HOST:PORT")]
    pub endpoints: Vec<String>,
    /// Create a new CA and trust it alongside the old one
    #[arg(long)]
    pub authority: bool,
    /// Stop trusting the old CA
    #[arg(long, conflicts_with = "authority")]
    pub forget_old: bool,
    /// Go on although a new CA locks out the machines that were named
    #[arg(long, conflicts_with = "authority")]
    pub accept_lockout: bool,
}

#[derive(Args, Debug)]
pub struct GrantArgs {
    /// Name in the client's certificate
    #[arg(value_name = "CLIENT")]
    pub client: String,
    /// admin, backup (add, read, forget), append-only (add, read), restore (read), audit (inspect)
    /// or put (add)
    #[arg(value_name = "ROLE")]
    pub role: String,
}

#[derive(Args, Debug)]
pub struct RevokeArgs {
    /// Name in the client's certificate
    #[arg(value_name = "CLIENT")]
    pub client: String,
}

#[derive(Args, Debug)]
pub struct QuotaArgs {
    /// Name of the repository
    #[arg(value_name = "REPOSITORY")]
    pub repository: Option<String>,
    /// Limit on stored bytes including parity, such as 500G; "none" for no limit
    #[arg(long, value_name = "SIZE", requires = "repository")]
    pub size: Option<String>,
    /// Limit on new bytes per day (UTC); "none" for no limit
    #[arg(long, value_name = "SIZE", requires = "repository")]
    pub daily: Option<String>,
    /// Limit on concurrent backups; "none" for no limit
    #[arg(long, value_name = "NUMBER", requires = "repository")]
    pub sessions: Option<String>,
}

#[derive(Args, Debug)]
pub struct EmptyArgs {
    /// Name of the repository
    #[arg(value_name = "REPOSITORY")]
    pub repository: String,
    /// Confirm the deletion, which cannot be undone
    #[arg(long)]
    pub yes_remove_every_snapshot: bool,
}

#[derive(Args, Debug)]
pub struct AuditArgs {
    /// Verify the whole hash chain and print its head
    #[arg(long, conflicts_with_all = ["limit", "since"])]
    pub verify: bool,
    /// Also verify that the chain contains this head from an earlier --verify
    #[arg(long, value_name = "SEQ:HASH", conflicts_with_all = ["limit", "since"])]
    pub head: Option<String>,
    /// List at most this many of the newest records
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// List the records since this time, or within this duration of catalogue time
    #[arg(long, value_name = "DURATION")]
    pub since: Option<String>,
}

#[derive(Args, Debug)]
pub struct RebuildArgs {
    /// Confirm with the cluster id; without this, only show what was found
    #[arg(long, value_name = "CLUSTER_ID")]
    pub yes_i_lost_the_catalogue: Option<String>,
    /// Proceed even if more might be recoverable, because a newer export is unreadable or a node
    /// was not reached
    #[arg(long, requires = "yes_i_lost_the_catalogue")]
    pub accept_less: bool,
}

/// A node's data directory, unless `cluster init` is given another.
pub const DATA_DIR: &str = "/var/lib/farshore";
/// The directory of a node's configuration and keys, likewise.
pub const CONFIG_DIR: &str = "/etc/farshore";

#[derive(Args, Debug)]
pub struct ClusterInitArgs {
    /// Directory to write; must not exist or be empty
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A node as NAME=PROVIDER/REGION=HOST:PORT; repeat for each node
    #[arg(long = "node", value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
    /// A node's bucket or data directory, as NAME=URL or NAME=DIR; repeatable
    ///
    /// A URL takes the options of `farshore setup`, such as s3://bucket/a1?region=eu-west-1.
    #[arg(long = "store", value_name = "NAME=STORE")]
    pub stores: Vec<String>,
    /// Space for shards on every node, or on one as NAME=SIZE; repeatable [default: 1T]
    #[arg(long = "capacity", value_name = "[NAME=]SIZE")]
    pub capacities: Vec<String>,
    /// Write new keys for this existing cluster, whose own are lost
    #[arg(long, value_name = "CLUSTER_ID")]
    pub recover: Option<farshore_core::id::ClusterId>,
    /// Data directory on each node's machine; nodes that share one get subdirectories of the default
    #[arg(long, default_value = DATA_DIR, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Directory of the configuration and keys on each node's machine, likewise
    #[arg(long, default_value = CONFIG_DIR, value_name = "DIR")]
    pub config_dir: PathBuf,
}

#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Wait at most this long until no pack is degraded, repair is idle and no down node is awaited
    #[arg(long, value_name = "DURATION", conflicts_with = "watch")]
    pub wait: Option<String>,
    #[command(flatten)]
    pub watching: Watching,
}

/// The `--watch` flag.
#[derive(Args, Debug, Clone, Copy)]
pub struct Watching {
    /// Refresh at this interval until Ctrl-C
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
        value_parser = interval_seconds)]
    pub watch: Option<u64>,
}

#[derive(Args, Debug)]
pub struct NodesArgs {
    #[command(flatten)]
    pub watching: Watching,
}

#[derive(Args, Debug)]
pub struct RepairArgs {
    #[command(flatten)]
    pub watching: Watching,
}

#[derive(Args, Debug)]
pub struct ExplainArgs {
    /// A health code such as NODE_DOWN, a node's name or id, or a prefix of a stripe or pack id
    #[arg(value_name = "TARGET")]
    pub target: String,
    /// For a stripe: read and verify every shard now
    #[arg(long)]
    pub verify: bool,
}

#[derive(Args, Debug)]
pub struct ScrubArgs {
    /// Wait until the damaged shards are rebuilt
    #[arg(long)]
    pub wait: bool,
    /// Show each node's progress in the background scrub
    #[arg(long, conflicts_with = "wait")]
    pub status: bool,
    /// Pause the background scrub
    #[arg(long, conflicts_with_all = ["wait", "status", "resume"])]
    pub pause: bool,
    /// Resume the background scrub
    #[arg(long, conflicts_with_all = ["wait", "status"])]
    pub resume: bool,
    /// Set the period of the background scrub, such as 30d; `default` uses each node's
    /// configuration
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["wait", "status"])]
    pub every: Option<String>,
}

/// Parses a number of seconds or a duration.
fn interval_seconds(text: &str) -> Result<u64, String> {
    let seconds = text.parse().or_else(|_| parse_duration(text).map(|interval| interval.as_secs()));
    let seconds = seconds.map_err(|error| error.to_string())?;
    (1..=86_400)
        .contains(&seconds)
        .then_some(seconds)
        .ok_or_else(|| "the interval must be between 1 second and 1 day".into())
}
