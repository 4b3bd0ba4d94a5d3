//! The health codes: stable names for problems, each with its meaning and what to do about it.
//!
//! `docs/reference/health-codes.md` and `deploy/monitoring/alerts.yaml` are generated from them.

mod table;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use table::TABLE;

/// A stable name for a problem. The variants are in the order of the table.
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
    JobIncomplete,
    JobStalled,
    JobPaused,
    JobNew,
    DrillFailed,
    SourceEncrypted,
    TimerSilent,
    NotifyFailed,
    ConfigInvalid,
    ClusterUnreachable,
    NodeUnreachable,
    CertificateExpiring,
    MaintenanceLate,
    StoresShared,
    CertificateExpired,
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
    pub const ALL: [Code; 43] = {
        let (mut all, mut index) = ([Code::NoQuorum; 43], 0);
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

    /// The codes that follow from the fields of `cluster status --json`, and so have metrics.
    pub(crate) fn of_cluster() -> impl Iterator<Item = Code> {
        Code::ALL.into_iter().filter(|code| !code.about().metrics.is_empty())
    }

    /// What has happened, in a few ASCII words.
    pub(crate) fn headline(self) -> &'static str {
        TABLE[self as usize].headline
    }

    /// General advice for the code. A finding has a shorter next step for its specific case.
    pub(crate) fn advice(self) -> &'static str {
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

#[cfg(test)]
mod tests;
