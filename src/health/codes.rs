//! The health codes: stable names for problems, each with its meaning and what to do about it.
//!
//! `docs/reference/health-codes.md` and `deploy/monitoring/alerts.yaml` are generated from them.

/// A stable name for a problem. The variants are in the order of the table below.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Code {
    NoQuorum,
    DataUnreadable,
    NoSpare,
    NodeDown,
    NodeLost,
    UnderTarget,
    RegionFatal,
    ExportLate,
    ClockSkew,
    NodeLies,
    RepairFailing,
    WritesFrozen,
    ScrubPaused,
    BudgetHeld,
    NodeFull,
    NodeSlow,
    NodeFlapping,
    RpoMissed,
    StoreDown,
    QuorumAtRisk,
    JobFailed,
    HistoryForked,
    ShardsMissing,
    ListingLate,
    ClockUnconfirmed,
    ExportWeak,
    LockExpiring,
    LockTooFew,
}

/// The fixed description of a code.
#[derive(Clone, Copy)]
pub struct About {
    /// The name that scripts and alerts match, such as `NODE_DOWN`.
    pub name: &'static str,
    /// The severity of every finding under this code.
    pub severity: Severity,
    /// What the code means, in a few sentences.
    pub meaning: &'static str,
    /// The fields of `cluster status --json` that the code is derived from.
    pub metrics: &'static [&'static str],
    /// The command to run next.
    pub command: &'static str,
}

/// The severity of a finding, in order of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// No action is needed.
    Ok,
    /// Data is readable, but redundancy or service is reduced.
    Warn,
    /// Data or service is unavailable, or one failure away from it.
    Error,
}

impl Severity {
    /// The lower-case name used in JSON and tables.
    pub fn word(self) -> &'static str {
        match self {
            Severity::Ok => "ok",
            Severity::Warn => "warn",
            Severity::Error => "error",
        }
    }
}

impl Code {
    /// Every code, in the order of the documentation.
    pub const ALL: [Code; 28] = {
        let (mut all, mut index) = ([Code::NoQuorum; 28], 0);
        while index < all.len() {
            all[index] = TABLE[index].code;
            assert!(all[index] as usize == index, "TABLE must be in the order of the variants");
            index += 1;
        }
        all
    };

    /// Looks up a code by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        Code::ALL.into_iter().find(|code| code.about().name.eq_ignore_ascii_case(name))
    }

    /// The code's fixed description.
    pub fn about(self) -> About {
        TABLE[self as usize].about
    }

    /// General advice for the code. A finding has a shorter next step for its specific case.
    pub(crate) fn advice(self) -> &'static str {
        TABLE[self as usize].advice
    }
}

struct Entry {
    code: Code,
    about: About,
    advice: &'static str,
}

const TABLE: [Entry; 28] = [
    Entry {
        code: Code::NoQuorum,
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
            docs/runbooks/lost-quorum.md.",
    },
    Entry {
        code: Code::DataUnreadable,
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
        about: About {
            name: "NODE_DOWN",
            severity: Severity::Warn,
            meaning: "A node is unreachable and its grace period is running. Its shards are not \
                rebuilt before the grace period ends, because the node may return with them.",
            metrics: &["nodes[].state", "nodes[].silent_ms", "nodes[].grace_left_ms"],
            command: "farshore cluster explain NODE",
        },
        advice: "Start the node before its grace period ends, and no shard has to move. If the node \
            is running, wait 30 seconds: DNS changes and broken connections resolve \
            themselves. If it stays down, run `farshore doctor` on another machine. If that \
            cannot reach the node either, open its port or fix its address. If it can, only \
            the leader's connection is broken, so restart the leader. A node also exits when \
            other files fill its disk completely. Free some space and start it again; its \
            shards and its log are intact.",
    },
    Entry {
        code: Code::NodeLost,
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
        about: About {
            name: "BUDGET_HELD",
            severity: Severity::Warn,
            meaning: "Packs are degraded, and repair is throttled by a budget: a rate limit, or a \
                daily limit on bytes or cost.",
            metrics: &["repair.held", "repair.spent_micros", "safety.under_target"],
            command: "farshore cluster budget",
        },
        advice: "Wait, or raise the limit. `farshore cluster budget` shows and sets the limits.",
    },
    Entry {
        code: Code::NodeFull,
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
        about: About {
            name: "NODE_SLOW",
            severity: Severity::Warn,
            meaning: "A node's network or disk is far slower than those of the other nodes in its \
                region. Clients and repair read from it last, and it gets new shards only if \
                no other node can take them. This is often the first sign of a failing disk.",
            metrics: &["nodes[].slow", "nodes[].rtt_ms", "nodes[].disk_ms"],
            command: "farshore cluster explain NODE",
        },
        advice: "Check its disk (`smartctl`) and its network connection, and drain it if it stays \
            slow. A node is slow if it takes ten times as long as its neighbours, and at least \
            50 ms per heartbeat or 250 ms per MiB on disk. One second is always slow. The \
            figures are the fastest of the last ten heartbeats and the median of recent disk \
            operations. The disk figure expires after a minute without work, so that the node \
            is tried again.",
    },
    Entry {
        code: Code::NodeFlapping,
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
        about: About {
            name: "HISTORY_FORKED",
            severity: Severity::Error,
            meaning: "A store holds snapshots that the catalogue lacks, for example because the \
                cluster was recovered without that store. Their data is kept until you choose.",
            metrics: &["nodes[].fork"],
            command: "farshore cluster history",
        },
        advice: "List those snapshots with `farshore cluster history`, and follow \
            docs/runbooks/forked-history.md. Delete nothing from the stores.",
    },
    Entry {
        code: Code::ShardsMissing,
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
        about: About {
            name: "LOCK_TOO_FEW",
            severity: Severity::Warn,
            meaning: "Some stores use Object Lock, but those that answer hold too few shards of some \
                packs or exports. An attacker who empties the other stores would destroy backups.",
            metrics: &["object_lock.unprotected", "object_lock.locking_nodes"],
            command: "farshore cluster status",
        },
        advice: "Bring back any locked store that is down, and wait for repair. Otherwise lock more \
            stores; see docs/how-to/ransomware.md.",
    },
];

#[cfg(test)]
mod tests;
