//! Flags of `farshore node` and `farshore cluster`.

use clap::{Args, Subcommand};
use farshore_core::catalogue::Role;
use farshore_core::topology::Name;
use farshore_core::units::parse_duration;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum NodeCommand {
    /// Run a node until it is told to stop
    Run(NodeRunArgs),
    /// Get this machine's certificate and configuration for a code that `farshore cluster invite` has printed
    Join(JoinArgs),
    /// Ask the node on this machine whether it takes part in the cluster, as probes do
    Ready(NodeReadyArgs),
    /// Empty this node and take it out of the cluster (with the operator's profile)
    Leave(NodeLeaveArgs),
    /// Serve the shards and nothing else, so that a lost catalogue can be rebuilt from them
    Recover(NodeRunArgs),
    /// Go on from this stopped node's replica alone, because the majority of the voters is lost for good
    RecoverQuorum(RecoverQuorumArgs),
    /// Give up this stopped node's replica of the catalogue and learn it anew; the shards stay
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
    /// Wait until it is empty and retired, at most this long
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct RecoverQuorumArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Do it; without this the command only says where the replica stands
    #[arg(long, value_name = "CLUSTER_ID")]
    pub i_have_lost_the_other_voters: Option<String>,
}

#[derive(Args, Debug)]
pub struct RejoinArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Do it; without this the command only says what is there
    #[arg(long, value_name = "CLUSTER_ID")]
    pub i_give_up_this_replica: Option<String>,
}

#[derive(Args, Debug)]
pub struct NodeRunArgs {
    /// The node's configuration
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// End when the parent process does (used by `dev` and `demo`)
    #[arg(long, hide = true)]
    pub with_parent: bool,
}

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Write certificates, configurations and the operator's profile of a new cluster to a directory
    Init(ClusterInitArgs),
    /// Health first, then regions, safety, repair, and what to type next
    Status(StatusArgs),
    /// List the nodes
    Nodes(NodesArgs),
    /// Re-read every shard now, report and rebuild what is bad; or say how far the scrub is that runs by itself
    Scrub(ScrubArgs),
    /// Say what repair is doing: what runs, what is most urgent, how fast it goes and what failed last
    Repair(RepairArgs),
    /// Say why a health code, a node or a stripe is as it is, and what to type next
    Explain(ExplainArgs),
    /// Empty a node; it is retired when nothing is left on it
    Drain(DrainArgs),
    /// Take a node that is lost, or empty, out of the cluster for good
    Remove(RemoveArgs),
    /// Stage changes of the topology and show what they would do: moves, bytes, room, durability
    Plan(PlanArgs),
    /// Enact what is staged, if nothing has changed since it was shown
    Apply(ApplyArgs),
    /// Empty a region into another while it is in use; without regions, say which are being emptied
    Migrate(MigrateArgs),
    /// Show or set what repair, drains and migrations may move: bytes per second, per day, and money
    Budget(BudgetArgs),
    /// List what was read again after it was moved, or check such a record now
    Verified(VerifiedArgs),
    /// Say what would become of packs, snapshots, votes and backups if nodes were away or lost; changes nothing
    WhatIf(WhatIfArgs),
    /// Give a client a role: in the whole cluster, or in one repository with --repo
    Grant(GrantArgs),
    /// Take back everything a client was granted, or with --repo its role in one repository; at once, without a restart
    Revoke(RevokeArgs),
    /// List who was granted what
    Clients,
    /// Limit what a repository may take of the cluster; without a name, show what all of them take
    Quota(QuotaArgs),
    /// Remove every snapshot of a repository for good; needs no key of it: for a customer who has gone
    Empty(EmptyArgs),
    /// Let one more machine in: prints a code that works once, and waits until it was used
    Invite(InviteArgs),
    /// Get a profile for this machine for a code that `farshore cluster invite` has printed
    Join(JoinArgs),
    /// Make new certificates for the keys that there are, or change the authority; nothing is restarted
    Renew(RenewArgs),
    /// List administrative and destructive acts, newest last, or check that the record of them is whole
    Audit(AuditArgs),
    /// Export the whole catalogue into the shard stores now (it happens by itself, too)
    Export,
    /// Rebuild a catalogue that every node has lost from the exports among their shards
    RebuildCatalogue(RebuildArgs),
}

#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Name or id of the node
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Stop emptying the node; it stays
    #[arg(long)]
    pub cancel: bool,
    /// Go on although packs are coded for more nodes than stay: they are coded anew, which no budget counts
    #[arg(long, conflicts_with = "cancel")]
    pub recode: bool,
    /// Wait until it is empty and retired, at most this long
    #[arg(long, value_name = "DURATION", conflicts_with = "cancel")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Name or id of the node
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Go on even if packs are lost for good that only lost nodes have
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Args, Debug)]
pub struct PlanArgs {
    /// Stage the emptying of a node; may be repeated
    #[arg(long, value_name = "NODE")]
    pub drain: Vec<String>,
    /// Stage the removal of a lost or empty node; may be repeated
    #[arg(long, value_name = "NODE")]
    pub remove: Vec<String>,
    /// Stage that a node which is being emptied stays; may be repeated
    #[arg(long, value_name = "NODE")]
    pub keep: Vec<String>,
    /// Think of one more node in this region, as PROVIDER/REGION or PROVIDER/REGION=SIZE; nothing of it is staged
    #[arg(long = "with", value_name = "REGION")]
    pub with: Vec<String>,
    /// Unstage what was staged before
    #[arg(long)]
    pub clear: bool,
}

#[derive(Args, Debug)]
pub struct ApplyArgs {
    /// Epoch that `farshore cluster plan` has shown
    #[arg(long)]
    pub epoch: u64,
    /// Go on even if packs are lost for good that only lost nodes have
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Args, Debug)]
pub struct MigrateArgs {
    /// Region to empty, PROVIDER/REGION
    #[arg(long, value_name = "REGION")]
    pub from: Option<String>,
    /// Region that takes what it holds
    #[arg(long, value_name = "REGION", requires = "from")]
    pub to: Option<String>,
    /// Refuse all writes of clients until it has ended
    #[arg(long, requires = "to")]
    pub cold: bool,
    /// Show what it would do, and do nothing
    #[arg(short = 'n', long, requires = "to", conflicts_with = "wait")]
    pub dry_run: bool,
    /// End it: what has moved stays where it is, and so does the rest
    #[arg(long, requires = "from", conflicts_with_all = ["to", "wait"])]
    pub cancel: bool,
    /// Wait until the region is empty and its nodes are retired, at most this long
    #[arg(long, value_name = "DURATION", requires = "from")]
    pub wait: Option<String>,
}

#[derive(Args, Debug)]
pub struct BudgetArgs {
    /// Bytes per second that one node may be given, such as 50M; `none` for no limit
    #[arg(long, value_name = "RATE")]
    pub node_rate: Option<String>,
    /// Limits and price of a link: FROM,TO[,rate=BYTES][,day=BYTES][,price=PER_GIB], or FROM,TO,none; may be repeated
    #[arg(long, value_name = "LINK")]
    pub link: Vec<String>,
    /// Money that moving shards may cost in a day, in the unit of the prices; `none` for no limit
    #[arg(long, value_name = "MONEY")]
    pub spend: Option<String>,
}

#[derive(Args, Debug)]
pub struct VerifiedArgs {
    /// Number of a record: say what has become of its stripes since
    #[arg(value_name = "NUMBER")]
    pub number: Option<u64>,
    /// Have every shard of its stripes read once more
    #[arg(long, requires = "number")]
    pub read: bool,
}

/// Nodes that count as gone.
#[derive(Args, Debug, Default)]
pub struct Gone {
    /// All nodes of a region, PROVIDER/REGION; may be repeated
    #[arg(long, value_name = "REGION")]
    pub region: Vec<String>,
    /// All nodes of all regions of a provider; may be repeated
    #[arg(long, value_name = "PROVIDER")]
    pub provider: Vec<String>,
    /// A node by its name or id; may be repeated
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
}

#[derive(Args, Debug)]
pub struct WhatIfArgs {
    #[command(flatten)]
    pub gone: Gone,
    /// What a line carries in a second, for the estimates of time that nothing was measured for
    #[arg(long, value_name = "SIZE", default_value = "100M")]
    pub line: String,
}

#[derive(Args, Debug)]
pub struct InviteArgs {
    /// Directory that `farshore cluster init` has written, with the authority's key
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A new node: its name, its region, and where others reach it
    #[arg(long, value_name = "NAME=PROVIDER/REGION=HOST:PORT", conflicts_with = "client")]
    pub node: Option<String>,
    /// A new client of this name
    #[arg(long, value_name = "NAME")]
    pub client: Option<Name>,
    /// What the client may do, as with `farshore cluster grant`; in one repository with --repo
    #[arg(long, value_name = "ROLE", requires = "client")]
    pub role: Option<Role>,
    /// Where to wait for the new machine
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:7499")]
    pub listen: String,
    /// How the new machine reaches this one, if not by its host name
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// The code is of no use after this
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub ttl: String,
    /// The certificate is valid for so many days
    #[arg(long, value_name = "DAYS", default_value_t = 825)]
    pub days: u64,
}

#[derive(Args, Debug)]
pub struct JoinArgs {
    /// What `farshore cluster invite` has printed; asked for if it is not given, since every user of a machine can read arguments
    pub code: Option<String>,
    /// Where to write what comes: the profile of a client [profile.toml], or the directory of a node [/etc/farshore]
    #[arg(long, value_name = "PATH")]
    pub write: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct RenewArgs {
    /// Directory that `farshore cluster init` has written, with the authority's key
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The new certificates are valid for so many days; ten years as those of `farshore cluster init`, if nothing else is said
    #[arg(long, value_name = "DAYS", default_value_t = 3_653)]
    pub days: u64,
    /// Make another authority, and have everybody trust both
    #[arg(long)]
    pub authority: bool,
    /// Trust the newest authority alone
    #[arg(long, conflicts_with = "authority")]
    pub forget_old: bool,
}

#[derive(Args, Debug)]
pub struct GrantArgs {
    /// Name in the client's certificate
    #[arg(value_name = "CLIENT")]
    pub client: String,
    /// admin, backup (add, read, forget), append-only (add, read), restore (read), audit (look) or put (add)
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
    /// Most bytes its shards may take on the nodes, parity included, such as 500G; "none" to lift the limit
    #[arg(long, value_name = "SIZE", requires = "repository")]
    pub size: Option<String>,
    /// Most new bytes it may take in a day (UTC); "none" to lift the limit
    #[arg(long, value_name = "SIZE", requires = "repository")]
    pub daily: Option<String>,
    /// Most backups at once; "none" to lift the limit
    #[arg(long, value_name = "NUMBER", requires = "repository")]
    pub sessions: Option<String>,
}

#[derive(Args, Debug)]
pub struct EmptyArgs {
    /// Name of the repository
    #[arg(value_name = "REPOSITORY")]
    pub repository: String,
    /// Do it; nothing brings them back
    #[arg(long)]
    pub yes_remove_every_snapshot: bool,
}

#[derive(Args, Debug)]
pub struct AuditArgs {
    /// Read every record from the first one, recompute every hash, and print the head of the chain
    #[arg(long, conflicts_with_all = ["limit", "since"])]
    pub verify: bool,
    /// Check also that the chain still goes through this head, noted earlier: SEQ:HASH, as --verify prints it
    #[arg(long, value_name = "SEQ:HASH", conflicts_with_all = ["limit", "since"])]
    pub head: Option<String>,
    /// List at most so many of the newest
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// List those of this span of catalogue time up to now, or those since this time
    #[arg(long, value_name = "DURATION")]
    pub since: Option<String>,
}

#[derive(Args, Debug)]
pub struct RebuildArgs {
    /// Do it; without this the command only says what was found
    #[arg(long, value_name = "CLUSTER_ID")]
    pub yes_i_lost_the_catalogue: Option<String>,
    /// Do it even if more could be had: an export that leads further cannot be used as things are, or a node of the
    /// cluster was not asked
    #[arg(long, requires = "yes_i_lost_the_catalogue")]
    pub accept_less: bool,
}

#[derive(Args, Debug)]
pub struct ClusterInitArgs {
    /// Directory to write; must not exist or be empty
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A node as NAME=PROVIDER/REGION=HOST:PORT; repeat for each node
    #[arg(long = "node", value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
    /// Where a node keeps its data on its own machine
    #[arg(long, default_value = "/var/lib/farshore", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Where a node's configuration and keys will lie on its own machine
    #[arg(long, default_value = "/etc/farshore", value_name = "DIR")]
    pub config_dir: PathBuf,
}

#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Wait until every pack is at full strength, repair is idle and no silent node is expected back, at most this long
    #[arg(long, value_name = "DURATION", conflicts_with = "watch")]
    pub wait: Option<String>,
    #[command(flatten)]
    pub watching: Watching,
}

/// Looking again and again.
#[derive(Args, Debug, Clone, Copy)]
pub struct Watching {
    /// Look again every so many seconds until Ctrl-C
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
    /// A health code such as NODE_DOWN, the name or id of a node, or the beginning of the id of a stripe or a pack
    #[arg(value_name = "TARGET")]
    pub target: String,
    /// Of a stripe: have every shard re-read now
    #[arg(long)]
    pub verify: bool,
}

#[derive(Args, Debug)]
pub struct ScrubArgs {
    /// Wait for the result
    #[arg(long)]
    pub wait: bool,
    /// Read nothing, say how far each node is with the scrub that runs by itself
    #[arg(long, conflicts_with = "wait")]
    pub status: bool,
    /// Let no node read its shards by itself until --resume
    #[arg(long, conflicts_with_all = ["wait", "status", "resume"])]
    pub pause: bool,
    /// Let the nodes read their shards again
    #[arg(long, conflicts_with_all = ["wait", "status"])]
    pub resume: bool,
    /// Have every shard read at least this often, such as 30d; `default` for what each node is configured with
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["wait", "status"])]
    pub every: Option<String>,
}

/// A number of seconds, or a duration.
fn interval_seconds(text: &str) -> Result<u64, String> {
    let seconds = text.parse().or_else(|_| parse_duration(text).map(|interval| interval.as_secs()));
    let seconds = seconds.map_err(|error| error.to_string())?;
    (1..=86_400).contains(&seconds).then_some(seconds).ok_or_else(|| "give one second to one day".into())
}
