//! The description of each health code.

use super::{About, Code, Severity};

pub(super) struct Entry {
    pub code: Code,
    pub headline: &'static str,
    pub about: About,
    pub advice: &'static str,
}

pub(super) const TABLE: [Entry; 48] = [
    Entry {
        code: Code::NoQuorum,
        headline: "too few stores or machines work",
        about: About {
            name: "NO_QUORUM",
            severity: Severity::Error,
            meaning: "A majority of the voters is unreachable, so nothing can be committed: no \
                backups, repairs or changes. Stored data is unaffected and can be read with \
                --stale.",
            metrics: &["stale", "nodes[].voter", "nodes[].silent_ms"],
            command: "farshore --stale snapshots",
        },
        advice: "Start the missing voters. Only if they are permanently lost, follow \
            docs/cluster/lost-quorum.md.",
    },
    Entry {
        code: Code::DataUnreadable,
        headline: "some backups cannot be read",
        about: About {
            name: "DATA_UNREADABLE",
            severity: Severity::Error,
            meaning: "Some packs have too few good shards on reachable nodes to be read. No data is \
                lost yet if the disks of the unreachable nodes are intact.",
            metrics: &["safety.unreadable", "safety.packs"],
            command: "farshore cluster nodes",
        },
        advice: "Bring the missing nodes back before anything else. If no node is missing, run a \
            new backup, which uploads the data that its source still has. `farshore check` \
            lists the affected files, and `farshore repair snapshots` saves the others.",
    },
    Entry {
        code: Code::NoSpare,
        headline: "one more failure could lose data",
        about: About {
            name: "NO_SPARE",
            severity: Severity::Error,
            meaning: "Some packs have no redundancy left. They are readable, but the loss of one \
                more shard would make them unreadable.",
            metrics: &["safety.endangered", "safety.packs"],
            command: "farshore cluster repair",
        },
        advice: "Bring nodes back, or add nodes so that repair has somewhere to rebuild the missing \
            shards.",
    },
    Entry {
        code: Code::NodeDown,
        headline: "a store or machine is down",
        about: About {
            name: "NODE_DOWN",
            severity: Severity::Warn,
            meaning: "A node is unreachable and its grace period is running. Its shards are not \
                rebuilt before the grace period ends, because the node may return with them.",
            metrics: &["nodes[].state", "nodes[].silent_ms", "nodes[].grace_left_ms"],
            command: "farshore cluster explain NODE",
        },
        advice: "The status names a full disk, an unmounted disk and a one-way partition, each with its \
            next step. Otherwise start the node before its grace period ends, and no shard has to move. If \
            it is running, wait 30 seconds: DNS changes and broken connections resolve \
            themselves. If it stays down, run `farshore doctor` on another machine. If that \
            cannot reach the node either, open its port or fix its address. If it can, only \
            the leader's connection is broken, so restart the leader.",
    },
    Entry {
        code: Code::NodeLost,
        headline: "a store or machine is lost",
        about: About {
            name: "NODE_LOST",
            severity: Severity::Warn,
            meaning: "A node has been unreachable for longer than its grace period. Its shards are \
                rebuilt on other nodes, and its vote moves to another node. If it returns, \
                the shards that were not rebuilt count again.",
            metrics: &["nodes[].state", "nodes[].shards"],
            command: "farshore cluster repair",
        },
        advice: "Start the node, or add a new node in its region. If it will not return, run \
            `farshore cluster remove NODE`.",
    },
    Entry {
        code: Code::UnderTarget,
        headline: "backups have less redundancy than they should",
        about: About {
            name: "UNDER_TARGET",
            severity: Severity::Warn,
            meaning: "Some packs are degraded: shards are missing, or too many share a node, region \
                or provider. Repair restores full redundancy as far as the remaining nodes \
                allow.",
            metrics: &["safety.under_target", "repair.queued", "repair.running"],
            command: "farshore cluster status --wait 10m",
        },
        advice: "Wait for repair. If a node was removed and repair stays idle, the packs are coded \
            for more nodes than remain. Add a node, or re-encode them with `farshore policy \
            --survive GOAL`.",
    },
    Entry {
        code: Code::RegionFatal,
        headline: "backups would not survive the loss of one site",
        about: About {
            name: "REGION_FATAL",
            severity: Severity::Warn,
            meaning: "Losing one of the listed regions or providers would make data unreadable, \
                although its repository's policy promises to survive that loss. A default policy \
                promises to survive a provider whenever the nodes allow it. The list can also name \
                a combination, such as `2 regions`, while packs await re-encoding. No data is lost yet.",
            metrics: &["safety.survives_region", "safety.fatal_regions"],
            command: "farshore cluster what-if --region REGION",
        },
        advice: "Bring nodes back, or add nodes elsewhere. If a provider is listed, then also \
            re-encode with `farshore policy --survive GOAL`.",
    },
    Entry {
        code: Code::ExportLate,
        headline: "the catalogue is not being exported",
        about: About {
            name: "EXPORT_LATE",
            severity: Severity::Warn,
            meaning: "The catalogue has changed but has not been exported for minutes, or full \
                exports keep failing. If every replica were lost now, the changes since the \
                last export would be lost too.",
            metrics: &["export.unexported_ms", "export.error"],
            command: "farshore cluster export",
        },
        advice: "Check the leader's log. Nodes that are full or unreachable cannot store their part \
            of an export.",
    },
    Entry {
        code: Code::ClockSkew,
        headline: "a clock is wrong",
        about: About {
            name: "CLOCK_SKEW",
            severity: Severity::Warn,
            meaning: "A node's clock differs from catalogue time by more than a minute. Catalogue \
                time is the time that a majority of the voters' clocks has reached, so a \
                single wrong clock does no harm.",
            metrics: &["nodes[].clock_offset_ms", "time"],
            command: "timedatectl status",
        },
        advice: "Correct the clock before a second one drifts. If most voters appear to be behind, \
            leave their clocks alone: catalogue time is ahead, and returns to them or waits for \
            them.",
    },
    Entry {
        code: Code::NodeLies,
        headline: "a node sent corrupt data",
        about: About {
            name: "NODE_LIES",
            severity: Severity::Warn,
            meaning: "A node sent corrupt repair data: a partial parity that does not match the \
                shards it was computed from. The data was detected and discarded. The most \
                likely cause is faulty memory.",
            metrics: &["repair.liars"],
            command: "farshore cluster status",
        },
        advice: "Test the machine's memory, and drain the node if in doubt. The code clears when \
            the node is retired or the leader changes.",
    },
    Entry {
        code: Code::RepairFailing,
        headline: "repair is failing",
        about: About {
            name: "REPAIR_FAILING",
            severity: Severity::Warn,
            meaning: "Repair has work to do, and a rebuild failed within the last two minutes. \
                Failed rebuilds are retried with exponential backoff.",
            metrics: &["repair.failed", "repair.last_error", "repair.failed_ago_ms", "safety.under_target"],
            command: "farshore cluster repair",
        },
        advice: "Read the last error in the status. The leader's log has all of them.",
    },
    Entry {
        code: Code::WritesFrozen,
        headline: "a migration has stopped backups",
        about: About {
            name: "WRITES_FROZEN",
            severity: Severity::Warn,
            meaning: "A cold migration is running. Clients can restore, but backups are refused \
                until it ends.",
            metrics: &["migrations[].cold", "migrations[].shards_left"],
            command: "farshore cluster migrate",
        },
        advice: "Wait with `farshore cluster migrate --from REGION --wait 1h`, or end the migration \
            with --cancel.",
    },
    Entry {
        code: Code::ScrubPaused,
        headline: "the scrub is paused",
        about: About {
            name: "SCRUB_PAUSED",
            severity: Severity::Warn,
            meaning: "An operator has paused the background scrub, so a corrupt shard is detected \
                only when it is read.",
            metrics: &["scrub.paused"],
            command: "farshore cluster scrub --resume",
        },
        advice: "Resume the scrub once the reason for the pause has passed.",
    },
    Entry {
        code: Code::BudgetHeld,
        headline: "a budget is holding up repair",
        about: About {
            name: "BUDGET_HELD",
            severity: Severity::Warn,
            meaning: "Packs are degraded, and repair is throttled by a budget: a rate limit, or a \
                daily limit on bytes or cost. A pack without any redundancy waits only for the rates.",
            metrics: &["repair.held", "repair.spent_micros", "safety.under_target"],
            command: "farshore cluster budget",
        },
        advice: "Wait, or raise the limit. `farshore cluster budget` shows and sets the limits.",
    },
    Entry {
        code: Code::NodeFull,
        headline: "storage is full",
        about: About {
            name: "NODE_FULL",
            severity: Severity::Warn,
            meaning: "A node has reached its configured capacity, or its disk is nearly full. \
                Backups use other nodes as long as those can meet the policy. Repair cannot \
                place shards on it.",
            metrics: &["nodes[].used", "nodes[].free", "nodes[].capacity"],
            command: "farshore cluster status",
        },
        advice: "Free space with retention and `farshore prune`, raise `capacity` in node.toml, or \
            add nodes.",
    },
    Entry {
        code: Code::NodeSlow,
        headline: "a store or machine is slow",
        about: About {
            name: "NODE_SLOW",
            severity: Severity::Warn,
            meaning: "A node's network or disk is far slower than those of the other nodes in its \
                region, or its last uploads took ten times as long as those of other nodes. Backups and \
                restores go around it where they can. This is often the first sign of a failing disk.",
            metrics: &["nodes[].slow", "nodes[].rtt_ms", "nodes[].disk_ms", "nodes[].upload_bytes_s"],
            command: "farshore cluster explain NODE",
        },
        advice: "Check its disk (`smartctl`) and its network connection, and drain it if it stays \
            slow. A node is slow if it takes ten times as long as its neighbours, and at least \
            50 ms per heartbeat or 250 ms per MiB on disk. One second is always slow. The \
            figures are the fastest of the last ten heartbeats, or their median delay if that is longer, \
            and the median of recent disk \
            operations. The disk figure expires after a minute without work, so that the node \
            is tried again.",
    },
    Entry {
        code: Code::NodeFlapping,
        headline: "a store or machine keeps failing",
        about: About {
            name: "NODE_FLAPPING",
            severity: Severity::Warn,
            meaning: "A node became unreachable and returned at least three times within ten \
                minutes. After each return it must stay reachable for longer before it counts \
                as up. Its shards still count as available.",
            metrics: &["nodes[].flaps", "nodes[].held_ms", "nodes[].state"],
            command: "farshore cluster explain NODE",
        },
        advice: "Check the host, its network connection and its log. The hold-down starts at twice \
            `suspect_after` and doubles with each return, up to five minutes or half the grace \
            period. Every heartbeat restarts the grace period, so no shard is moved. A new \
            leader resets the count.",
    },
    Entry {
        code: Code::RpoMissed,
        headline: "a backup is overdue",
        about: About {
            name: "RPO_MISSED",
            severity: Severity::Warn,
            meaning: "An agent's job has made no good backup within its promised interval. Its \
                machine may be off, its agent stopped, or its runs failing. Existing \
                snapshots are unaffected.",
            metrics: &["jobs.late"],
            command: "farshore agent status",
        },
        advice: "Check the machine and its agent's log. The finding shows the exit code if the last \
            run failed.",
    },
    Entry {
        code: Code::StoreDown,
        headline: "a store does not work",
        about: About {
            name: "STORE_DOWN",
            severity: Severity::Warn,
            meaning: "A node is running, but its bucket or shard disk does not work. It counts as \
                down, and its shards are rebuilt elsewhere when its grace period ends.",
            metrics: &["nodes[].store_error", "nodes[].state", "nodes[].grace_left_ms"],
            command: "farshore cluster explain NODE",
        },
        advice: "Restore access to the storage before the grace period ends. The node recovers \
            without a restart.",
    },
    Entry {
        code: Code::QuorumAtRisk,
        headline: "one failure would stop backups",
        about: About {
            name: "QUORUM_AT_RISK",
            severity: Severity::Warn,
            meaning: "A policy requires data to survive the loss of a provider or region, but the \
                quorum would not survive it. After that loss, backups would stop and restores \
                would need --stale.",
            metrics: &["safety.quorum_unmet_policies", "safety.quorum_fatal_providers"],
            command: "farshore cluster nodes",
        },
        advice: "Add a witness at another provider or in another region. A witness votes and stores \
            no shards.",
    },
    Entry {
        code: Code::JobFailed,
        headline: "a backup failed",
        about: About {
            name: "JOB_FAILED",
            severity: Severity::Warn,
            meaning: "The last run of an agent's job made no good backup: the backup or a hook \
                failed, a path was missing, or the source was unexpectedly empty.",
            metrics: &["jobs.failed"],
            command: "farshore agent status",
        },
        advice: "On the job's machine, `farshore schedule history` shows the cause. The next good run \
            clears the code.",
    },
    Entry {
        code: Code::HistoryForked,
        headline: "the stores hold another history",
        about: About {
            name: "HISTORY_FORKED",
            severity: Severity::Error,
            meaning: "A store holds snapshots or other changes that the catalogue lacks, for example \
                because the cluster was recovered without that store. Their data is kept until you choose.",
            metrics: &["nodes[].fork"],
            command: "farshore cluster history",
        },
        advice: "List them with `farshore cluster history`, and follow \
            docs/one-machine/trouble.md. Delete nothing from the stores.",
    },
    Entry {
        code: Code::ShardsMissing,
        headline: "data is missing from a store",
        about: About {
            name: "SHARDS_MISSING",
            severity: Severity::Warn,
            meaning: "A node has found shards missing or corrupt, and is rechecking them. The \
                figures for redundancy still count them, so they are too high.",
            metrics: &["nodes[].missing_shards"],
            command: "farshore cluster status --wait 10m",
        },
        advice: "Wait for repair. If many shards are missing, look for a lifecycle rule or a \
            cleanup job that deletes files in the store.",
    },
    Entry {
        code: Code::ListingLate,
        headline: "a store has not been checked for days",
        about: About {
            name: "LISTING_LATE",
            severity: Severity::Warn,
            meaning: "A store is listed daily, but this one has not been listed for two days. Shards \
                may have vanished from it unnoticed.",
            metrics: &["nodes[].listed_ago_ms"],
            command: "farshore check",
        },
        advice: "Run `farshore check`, which lists every store. If that fails, check the node's \
            log and its permission to list the bucket.",
    },
    Entry {
        code: Code::ClockUnconfirmed,
        headline: "the clock has jumped",
        about: About {
            name: "CLOCK_UNCONFIRMED",
            severity: Severity::Warn,
            meaning: "The clock jumped by more than a week, or the cluster was off for that long. \
                Locks, the trash and retention do not count that time yet.",
            metrics: &["unconfirmed_ms"],
            command: "farshore cluster clock",
        },
        advice: "If the clock is wrong, correct it. Otherwise give today's date to `farshore \
            cluster clock --confirm YYYY-MM-DD`.",
    },
    Entry {
        code: Code::ExportWeak,
        headline: "the catalogue export has too little redundancy",
        about: About {
            name: "EXPORT_WEAK",
            severity: Severity::Warn,
            meaning: "The newest catalogue export would not survive the loss of one provider, region or \
                node, although the cluster allows that. After such a loss, the stores alone might \
                not restore the latest snapshots.",
            metrics: &["export.weak"],
            command: "farshore cluster export",
        },
        advice: "Run `farshore cluster export`, which spreads a full export over the nodes that \
            are up.",
    },
    Entry {
        code: Code::LockExpiring,
        headline: "Object Lock cannot be extended",
        about: About {
            name: "LOCK_EXPIRING",
            severity: Severity::Warn,
            meaning: "A node cannot extend the Object Lock of its shards. The code appears while the \
                locks still have almost their whole period to run. Once they end, anyone with the \
                bucket's keys can delete the shards.",
            metrics: &["object_lock.expiring_nodes", "object_lock.protected_until"],
            command: "farshore cluster status",
        },
        advice: "The status shows the server's error. Check that the keys may list versions and set \
            retention. The node tries again within an hour, and at each start.",
    },
    Entry {
        code: Code::LockTooFew,
        headline: "Object Lock does not protect all backups",
        about: About {
            name: "LOCK_TOO_FEW",
            severity: Severity::Warn,
            meaning: "Some stores use Object Lock, but those that answer hold too few shards of some \
                packs or exports. An attacker who empties the other stores would destroy backups.",
            metrics: &["object_lock.unprotected", "object_lock.locking_nodes"],
            command: "farshore cluster status",
        },
        advice: "Bring back any locked store that is down, and wait for repair. Otherwise lock more \
            stores; see docs/one-machine/ransomware.md.",
    },
    Entry {
        code: Code::JobIncomplete,
        headline: "a backup is incomplete",
        about: About {
            name: "JOB_INCOMPLETE",
            severity: Severity::Warn,
            meaning: "The last run of a job saved a snapshot, but some paths could not be read, \
                changed while they were read, or were saved before and are now left out.",
            metrics: &["jobs.incomplete"],
            command: "farshore agent status",
        },
        advice: "On the job's machine, `farshore status` names the paths. Make them readable, \
            dump or stop the program that writes them, or accept them with `farshore \
            schedule accept JOB`. `farshore schedule drop JOB` gives up those that are left out.",
    },
    Entry {
        code: Code::JobStalled,
        headline: "a backup hangs",
        about: About {
            name: "JOB_STALLED",
            severity: Severity::Warn,
            meaning: "A run has made no progress for an hour. Other jobs do not wait for it. When its job is \
                next due, it is ended and tried again.",
            metrics: &[],
            command: "farshore schedule log JOB",
        },
        advice: "Look for a hung mount or dump command. `farshore schedule cancel JOB` ends the \
            run.",
    },
    Entry {
        code: Code::JobPaused,
        headline: "a job is paused",
        about: About {
            name: "JOB_PAUSED",
            severity: Severity::Warn,
            meaning: "A job is paused, so nothing runs it. Its promised interval still applies.",
            metrics: &[],
            command: "farshore schedule resume JOB",
        },
        advice: "Resume the job, or remove it if it is no longer needed.",
    },
    Entry {
        code: Code::JobNew,
        headline: "a job has no backup yet",
        about: About {
            name: "JOB_NEW",
            severity: Severity::Warn,
            meaning: "A job has not saved a snapshot yet, or an invited machine has neither a job nor a \
                backup. No notification is sent for a job before it is overdue.",
            metrics: &[],
            command: "farshore schedule run JOB",
        },
        advice: "Run the job now, or wait for its first scheduled time. Give a machine a job with \
            `farshore schedule`, or offboard it.",
    },
    Entry {
        code: Code::DrillFailed,
        headline: "a restore test failed",
        about: About {
            name: "DRILL_FAILED",
            severity: Severity::Warn,
            meaning: "The last restore drill of a job failed, or could not run.",
            metrics: &[],
            command: "farshore schedule history",
        },
        advice: "Read the drill's log on the job's machine, and run `farshore check`. The next \
            drill that passes clears the code.",
    },
    Entry {
        code: Code::SourceEncrypted,
        headline: "files look encrypted by ransomware",
        about: About {
            name: "SOURCE_ENCRYPTED",
            severity: Severity::Error,
            meaning: "A backup found much of its source replaced by files that look encrypted. The snapshot \
                before it stays until you answer, or the files return.",
            metrics: &[],
            command: "farshore snapshots --tag farshore:looks-encrypted",
        },
        advice: "Check the source, and follow docs/one-machine/ransomware.md if the change is \
            not yours.",
    },
    Entry {
        code: Code::TimerSilent,
        headline: "nothing runs the jobs",
        about: About {
            name: "TIMER_SILENT",
            severity: Severity::Warn,
            meaning: "The timer or crontab line of this user's jobs has never called, or not for 15 \
                minutes.",
            metrics: &[],
            command: "farshore schedule --name JOB",
        },
        advice: "Install the timer or the crontab line again. After a start or a suspend, the \
            code clears within five minutes.",
    },
    Entry {
        code: Code::NotifyFailed,
        headline: "a notification was not delivered",
        about: About {
            name: "NOTIFY_FAILED",
            severity: Severity::Warn,
            meaning: "A mail server or webhook has refused a notification, or cannot be reached. It is \
                retried.",
            metrics: &[],
            command: "farshore notify test --config FILE",
        },
        advice: "Correct the target or replace it. The code clears when the message is delivered.",
    },
    Entry {
        code: Code::ConfigInvalid,
        headline: "a configuration cannot be used",
        about: About {
            name: "CONFIG_INVALID",
            severity: Severity::Error,
            meaning: "A profile, a certificate, a node's configuration or the file or state of the \
                jobs cannot be used.",
            metrics: &[],
            command: "farshore doctor",
        },
        advice: "Correct the file. Meanwhile a timer runs the jobs as they last were, without \
            their retention.",
    },
    Entry {
        code: Code::ClusterUnreachable,
        headline: "the cluster cannot be reached",
        about: About {
            name: "CLUSTER_UNREACHABLE",
            severity: Severity::Error,
            meaning: "This machine cannot get the cluster's status, so nothing is known of the stores.",
            metrics: &[],
            command: "farshore doctor",
        },
        advice: "Check the network, and that the nodes run or the stores are attached.",
    },
    Entry {
        code: Code::NodeUnreachable,
        headline: "a node cannot be called",
        about: About {
            name: "NODE_UNREACHABLE",
            severity: Severity::Warn,
            meaning: "The leader cannot call a node that sends it heartbeats, or `farshore doctor` cannot \
                complete a handshake with one. A new node is not admitted meanwhile.",
            metrics: &[],
            command: "farshore doctor",
        },
        advice: "Check that the node is running, that no firewall blocks its port, and its certificate.",
    },
    Entry {
        code: Code::CertificateExpiring,
        headline: "a certificate expires soon",
        about: About {
            name: "CERTIFICATE_EXPIRING",
            severity: Severity::Warn,
            meaning: "The certificate of a node, of a client or of the cluster's CA expires within 120 days.",
            metrics: &[],
            command: "farshore cluster renew",
        },
        advice: "Renew all certificates where the CA key is; see docs/cluster/certificates.md.",
    },
    Entry {
        code: Code::MaintenanceLate,
        headline: "maintenance is overdue",
        about: About {
            name: "MAINTENANCE_LATE",
            severity: Severity::Warn,
            meaning: "A cluster that runs on demand has not finished its maintenance for a week.",
            metrics: &[],
            command: "farshore maintain",
        },
        advice: "Run `farshore maintain` with all stores attached.",
    },
    Entry {
        code: Code::StoresShared,
        headline: "some stores can fail together",
        about: About {
            name: "STORES_SHARED",
            severity: Severity::Warn,
            meaning: "Stores of different providers are on one file system, in one bucket or on one \
                remote.",
            metrics: &[],
            command: "farshore status",
        },
        advice: "Check that each disk is mounted, or move a store to a disk or bucket of its own.",
    },
    Entry {
        code: Code::CertificateExpired,
        headline: "a certificate has expired",
        about: About {
            name: "CERTIFICATE_EXPIRED",
            severity: Severity::Error,
            meaning: "Its holder is refused on every new connection. Open connections go on, so a node may \
                still count as up.",
            metrics: &[],
            command: "farshore cluster renew",
        },
        advice: "Renew it where the CA key is. That needs no running cluster.",
    },
    Entry {
        code: Code::SourceCollapsed,
        headline: "a source has lost most of its data",
        about: About {
            name: "SOURCE_COLLAPSED",
            severity: Severity::Warn,
            meaning: "A backup saved less than half as much as the one before it, which stays until you answer, \
                or the files return.",
            metrics: &[],
            command: "farshore snapshots --tag farshore:collapsed",
        },
        advice: "Look for deleted files, a missing disk or a dump that ended early. If the change is \
            yours, run `farshore schedule drop JOB`.",
    },
    Entry {
        code: Code::MachineUnconfirmed,
        headline: "this machine was renamed or cloned",
        about: About {
            name: "MACHINE_UNCONFIRMED",
            severity: Severity::Warn,
            meaning: "The jobs were set up under another host name or on another disk. They go on in a new \
                series, and the earlier snapshots are kept.",
            metrics: &[],
            command: "farshore schedule identity",
        },
        advice: "Say whether it is the same machine or a new one.",
    },
    Entry {
        code: Code::StoreRefusing,
        headline: "a store refuses requests",
        about: About {
            name: "STORE_REFUSING",
            severity: Severity::Warn,
            meaning: "A store answers, but has refused a write, a read or a deletion. The finding gives its \
                message, and lasts until the same operation succeeds.",
            metrics: &["nodes[].refusal"],
            command: "farshore status",
        },
        advice: "Check its quota, its bill and the rights of its key. `farshore check` then has it tested \
            at once, and so does `farshore maintain` on one machine.",
    },
    Entry {
        code: Code::KeyExpiring,
        headline: "the key of a store expires",
        about: About {
            name: "KEY_EXPIRING",
            severity: Severity::Warn,
            meaning: "The shared access signature of an Azure store on this machine ends within 14 days.",
            metrics: &[],
            command: "farshore status",
        },
        advice: "Create a new one, and give the store to `farshore setup` again.",
    },
    Entry {
        code: Code::BackupForgotten,
        headline: "a newest backup was forgotten",
        about: About {
            name: "BACKUP_FORGOTTEN",
            severity: Severity::Warn,
            meaning: "The newest good snapshot of a job, or of some paths, is in the trash of a \
                repository in which a client may forget. Retention rules keep that snapshot.",
            metrics: &[],
            command: "farshore cluster audit",
        },
        advice: "The audit log shows who forgot it. Unless that was meant, bring it back with \
            `farshore -r REPOSITORY undelete` before the trash ends, by default after seven days. A newer \
            backup clears the code too.",
    },
];
