//! Deliberate defects (mutants), with which the simulator proves that its checks work.
//!
//! A hook is one line at the place where the mistake could be made. A process has at most one
//! mutant, which the simulator selects at startup. In a release build [`mutant`] is the constant
//! `false`, so the hooks are compiled out.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;

/// Whether this build contains the mutants.
pub const BUILT: bool = cfg!(debug_assertions);

static CHOSEN: OnceLock<Mutant> = OnceLock::new();

/// Whether this mutant is active.
#[inline(always)]
pub fn mutant(mutant: Mutant) -> bool {
    BUILT && CHOSEN.get() == Some(&mutant)
}

/// Activates a mutant for the rest of the process's life.
pub fn choose(mutant: Mutant) -> Result<(), MutantError> {
    if !BUILT {
        return Err(MutantError::NotBuilt);
    }
    if *CHOSEN.get_or_init(|| mutant) == mutant { Ok(()) } else { Err(MutantError::Chosen) }
}

/// Why a mutant cannot be selected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MutantError {
    /// This is a release build.
    #[error("a release build has no deliberate defects in it; build farshore-sim without --release")]
    NotBuilt,
    /// Another mutant is already active.
    #[error("this process has another deliberate defect already")]
    Chosen,
    /// The name is unknown.
    #[error("there is no deliberate defect `{0}`; there are: {names}", names = Mutant::ALL.map(Mutant::name).join(", "))]
    Unknown(String),
}

/// Defines each mutant: variant, name, violated invariant (see `docs/guarantees.md`)
/// and description.
macro_rules! mutants {
    ($($variant:ident, $name:literal, $attacks:literal, $statement:literal;)+) => {
        /// A deliberate defect.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mutant {
            $(#[doc = $statement] $variant,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: [Mutant; [$(Mutant::$variant),+].len()] = [$(Mutant::$variant),+];

            /// The name on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Mutant::$variant => $name,)+ }
            }
            /// The invariant that the mutant violates.
            pub const fn attacks(self) -> &'static str {
                match self { $(Mutant::$variant => $attacks,)+ }
            }
            /// A description of the defect.
            pub const fn statement(self) -> &'static str {
                match self { $(Mutant::$variant => $statement,)+ }
            }
        }
    };
}

mutants! {
    AnswerBeforeSync, "answer-before-sync", "durable",
        "A store acknowledges a shard before its bytes are synced.";
    SkipDirSync, "skip-dir-sync", "durable",
        "A store acknowledges a shard before its directory entry is synced.";
    RenameBeforeSync, "rename-before-sync", "whole",
        "A shard gets its final name before its bytes are synced.";
    LogUnflushed, "log-unflushed", "durable",
        "A replica acknowledges a log entry before it is durable.";
    VoteForgotten, "vote-forgotten", "agree",
        "A replica casts a vote before the vote is durable.";
    StaleRead, "stale-read", "agree",
        "A leader confirms a read without asking a majority whether it still leads.";
    TimeBackwards, "time-backwards", "locked",
        "Catalogue time follows the leader's clock, even backwards.";
    OwnClock, "own-clock", "locked",
        "The leader stamps commands with its own clock without checking other nodes.";
    HalfRefused, "half-refused", "whole",
        "A refused command keeps its partial changes.";
    ImageWithoutTable, "image-without-table", "agree",
        "A replica installs a Raft snapshot without the rows of one table.";
    IgnoreExpiry, "ignore-expiry", "delete-last",
        "A snapshot is recorded although its session has ended.";
    SessionReused, "session-reused", "delete-last",
        "Clients generate session ids that are not unique.";
    KeepUnproven, "keep-unproven", "delete-last",
        "A snapshot reuses unchanged files without looking up or referencing their chunks.";
    BelowFloor, "below-floor", "durable",
        "A pack is accepted with fewer shards than the write floor asks for.";
    DoubleUp, "double-up", "spread",
        "Two shards of a stripe go to one node although there are enough nodes.";
    CorruptIsGood, "corrupt-is-good", "verified",
        "A store accepts a corrupt block when it scrubs and when it serves.";
    UnverifiedRead, "unverified-read", "verified",
        "Neither the store nor the reader verifies block checksums.";
    RecordFirst, "record-first", "copy-before-condemn",
        "Repair records a shard's new node and condemns the old copy before the new copy exists.";
    SweepUnconfirmed, "sweep-unconfirmed", "delete-last",
        "The sweeper trusts its local replica that a copy is condemned.";
    SweepFirstLook, "sweep-first-look", "delete-last",
        "The sweeper deletes what its first scan found, without checking again.";
    RepairGivesUp, "repair-gives-up", "heals",
        "A leader never retries a pack whose rebuild failed once.";
    FailedStays, "failed-stays", "heals",
        "A node whose store rejects writes keeps running and appears healthy.";
    RenewEnding, "renew-ending", "agree",
        "A leader renews a session although its end is in the log already.";
    GiveUpAtOnce, "give-up-at-once", "copy-before-condemn",
        "A node reports its shard as bad after a single failed check.";
    DropUnderSession, "drop-under-session", "delete-last",
        "A condemned pack is deleted while a session that deduplicated against it is open.";
    TakeGone, "take-gone", "durable",
        "Garbage collection ignores open sessions, and a snapshot with deleted chunks is recorded.";
    DropFirstLook, "drop-first-look", "durable",
        "A pack is condemned and deleted after a single, possibly stale scan.";
    OfferCondemned, "offer-condemned", "delete-last",
        "Condemned chunks are offered to deduplication, and neither a commit nor a rescan revives them.";
    ReopenEnded, "reopen-ended", "delete-last",
        "A delayed call reopens an ended session, and a snapshot's chunks are not checked.";
    IgnoreLock, "ignore-lock", "locked",
        "Snapshots are forgotten although a lock holds.";
    LevelTwice, "level-twice", "spread",
        "Rebalancing moves a shard to a node that holds another one of the stripe.";
    KeepUnchecked, "keep-unchecked", "whole",
        "A rebuilt shard is stored without being compared with the recorded hash.";
    RetireFull, "retire-full", "copy-before-condemn",
        "A draining node is retired while it still holds shards.";
    RecodeDropsFirst, "recode-drops-first", "durable",
        "Re-encoding drops the old packs before the new ones are committed.";
    RecordUnread, "record-unread", "verified",
        "Moved shards are recorded as verified without being read.";
    ColdWrites, "cold-writes", "locked",
        "A cold migration does not block writes.";
    StalePolicy, "stale-policy", "heals",
        "A client keeps using the policy from when it opened the repository.";
    CorruptStays, "corrupt-stays", "heals",
        "A corrupt shard unknown to the catalogue is never removed, so every scrub finds it again.";
    CorruptTakesSpace, "corrupt-takes-space", "heals",
        "A full node refuses the shard that would replace its corrupt copy.";
    IgnoreProviders, "ignore-providers", "spread",
        "Placement and repair keep a scheme's limit per region and ignore its limit per provider.";
    PartsNotLive, "parts-not-live", "durable",
        "Garbage collection ignores the live sets that are stored in parts.";
    TrustReplica, "trust-replica", "restorable",
        "A node trusts its replica although its store records a later position of the catalogue.";
    DeleteSuspect, "delete-suspect", "restorable",
        "A shard that was reported bad is deleted before it has been replaced.";
    ListIndex, "list-index", "restorable",
        "The listing of a store trusts the shard index and does not ask the medium.";
    CodeForAbsent, "code-for-absent", "never-weaker",
        "A pack gets the scheme for all stores although one is away.";
    DropStronger, "drop-stronger", "never-weaker",
        "A snapshot is replaced by one that survives fewer losses.";
    ReuseUnreadable, "reuse-unreadable", "restorable",
        "A backup reuses chunks that only an absent store has.";
    IgnoreRefusal, "ignore-refusal", "reported",
        "A node does not record what its store has refused.";
    RetryAtOnce, "retry-at-once", "paid-once",
        "A write that a store has refused is tried again without a pause.";
    BaseNotLive, "base-not-live", "durable",
        "The chunk that a patch changes is left out of the snapshot's live set.";
    CompactUnpaid, "compact-unpaid", "budgeted",
        "Compaction starts without asking the budgets.";
    DropUnverified, "drop-unverified", "copy-before-condemn",
        "A copy is given up although its replacement has not been read back.";
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Mutant {
    type Err = MutantError;

    fn from_str(name: &str) -> Result<Self, MutantError> {
        let found = Mutant::ALL.into_iter().find(|mutant| mutant.name() == name);
        found.ok_or_else(|| MutantError::Unknown(name.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_come_back() {
        assert_eq!(BTreeSet::from(Mutant::ALL.map(Mutant::name)).len(), Mutant::ALL.len());
        for mutant in Mutant::ALL {
            assert_eq!(mutant.to_string().parse(), Ok(mutant));
        }
        assert!("no-such".parse::<Mutant>().is_err());
    }

    #[test]
    fn nothing_is_wrong_unless_chosen() {
        assert!(!Mutant::ALL.into_iter().any(mutant));
    }
}
