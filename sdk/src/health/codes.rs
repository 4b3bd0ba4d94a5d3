//! The health codes: stable names for problems, each with its meaning and what to do about it.
//!
//! `docs/reference/health-codes.md` and `deploy/monitoring/alerts.yaml` are generated from them.

mod table;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use table::TABLE;

/// A stable name for a problem. The manual's reference of health codes explains each.
// The variants are in the order of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Code {
    /// The cluster has lost its quorum.
    NoQuorum,
    /// Some backups cannot be read.
    DataUnreadable,
    /// One more failure could lose data.
    NoSpare,
    /// A node is down.
    NodeDown,
    /// A node or store is lost.
    NodeLost,
    /// Backups have less redundancy than they should.
    UnderTarget,
    /// Backups would not survive the loss of one site.
    RegionFatal,
    /// The catalogue is not being exported.
    ExportLate,
    /// A clock is wrong.
    ClockSkew,
    /// A node sent corrupt data.
    NodeLies,
    /// Repair is failing.
    RepairFailing,
    /// A migration has stopped backups.
    WritesFrozen,
    /// The scrub is paused.
    ScrubPaused,
    /// A budget is holding up repair.
    BudgetHeld,
    /// Storage is full.
    NodeFull,
    /// A node or store is slow.
    NodeSlow,
    /// A node or store keeps failing.
    NodeFlapping,
    /// A backup is overdue.
    RpoMissed,
    /// A store does not work.
    StoreDown,
    /// One failure would stop backups.
    QuorumAtRisk,
    /// A backup failed.
    JobFailed,
    /// The stores hold another history of the catalogue.
    HistoryForked,
    /// Data is missing from a store.
    ShardsMissing,
    /// A store has not been checked for days.
    ListingLate,
    /// The clock has jumped.
    ClockUnconfirmed,
    /// The catalogue export has too little redundancy.
    ExportWeak,
    /// Object Lock cannot be extended.
    LockExpiring,
    /// Object Lock does not protect all backups.
    LockTooFew,
    /// A backup is incomplete.
    JobIncomplete,
    /// A backup hangs.
    JobStalled,
    /// A job is paused.
    JobPaused,
    /// A job has no backup yet.
    JobNew,
    /// A restore test failed.
    DrillFailed,
    /// Files look encrypted by ransomware.
    SourceEncrypted,
    /// Nothing runs the jobs.
    TimerSilent,
    /// A notification was not delivered.
    NotifyFailed,
    /// A configuration cannot be used.
    ConfigInvalid,
    /// The cluster cannot be reached.
    ClusterUnreachable,
    /// A node cannot be called.
    NodeUnreachable,
    /// A certificate expires soon.
    CertificateExpiring,
    /// Maintenance is overdue.
    MaintenanceLate,
    /// Some stores can fail together.
    StoresShared,
    /// A certificate has expired.
    CertificateExpired,
    /// A source has lost most of its data.
    SourceCollapsed,
    /// This machine was renamed or cloned.
    MachineUnconfirmed,
    /// A store refuses writes, reads or deletions.
    StoreRefusing,
    /// The key of a store expires soon.
    KeyExpiring,
    /// The newest backup of a client is in the trash.
    BackupForgotten,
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
    pub const ALL: [Code; 48] = {
        let mut all = [Code::NoQuorum; 48];
        let mut index = 0;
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

    /// The name that scripts and alerts match, such as `NODE_DOWN`.
    pub fn name(self) -> &'static str {
        self.about().name
    }

    /// The code's fixed description.
    pub fn about(self) -> About {
        TABLE[self as usize].about
    }

    /// The codes that follow from the fields of `cluster status --json`, and so have metrics.
    pub fn of_cluster() -> impl Iterator<Item = Code> {
        Code::ALL.into_iter().filter(|code| !code.about().metrics.is_empty())
    }

    /// What has happened, in a few ASCII words.
    pub fn headline(self) -> &'static str {
        TABLE[self as usize].headline
    }

    /// General advice for the code. A finding has a shorter next step for its specific case.
    pub fn advice(self) -> &'static str {
        TABLE[self as usize].advice
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.about().name)
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Code::named(&String::deserialize(from)?).ok_or_else(|| D::Error::custom("unknown health code"))
    }
}
