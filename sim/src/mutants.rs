//! Mutation testing of the simulator: it must catch each deliberate defect of
//! `farshore_core::mutant` within a fixed number of seeds. This module defines those bounds,
//! classifies results and formats the table. `src/bin/farshore-sim/mutants.rs` runs the seeds.

use crate::plan::draw::draw;
use crate::plan::pinned::pinned_script;
use crate::plan::script::Script;
use crate::plan::{BadPlan, Plan, Profile};
use farshore_core::mutant::Mutant;
use serde::{Serialize, Serializer};
use std::fmt::{self, Write as _};

/// The plans in which a mutant is sought.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    /// Plans generated from seeds with this profile.
    Worlds(Profile),
    /// A pinned plan, run with several seeds. The steps stay the same, and everything else varies.
    Pinned(&'static str),
}

impl Place {
    /// The plan for a seed. Seeds count from 1, and seed 1 runs a pinned plan with its original
    /// seed.
    pub fn plan(self, seed: u64) -> Result<Plan, BadPlan> {
        match self {
            Place::Worlds(profile) => Ok(draw(seed, profile)),
            Place::Pinned(_) => self.script(seed).map(|script| script.plan),
        }
    }

    /// Like [`Place::plan`], with exports and accidents.
    pub fn script(self, seed: u64) -> Result<Script, BadPlan> {
        match self {
            Place::Worlds(profile) => Ok(Script::draw(seed, profile)),
            Place::Pinned(name) => {
                let mut script = pinned_script(name)?;
                script.plan.seed = script.plan.seed.wrapping_add(seed).wrapping_sub(1);
                Ok(script)
            }
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Place::Worlds(profile) => profile.as_str(),
            Place::Pinned(name) => name,
        })
    }
}

impl Serialize for Place {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// The plans and the number of seeds within which a mutant must be caught.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bound {
    /// The plans to run.
    pub place: Place,
    /// Most seeds to run.
    pub seeds: u64,
}

/// The bound of each mutant. A mutant that reintroduces a past bug uses that bug's pinned plan.
pub fn bound(mutant: Mutant) -> Bound {
    let storm = |seeds| (Place::Worlds(Profile::Storm), seeds);
    let (place, seeds) = match mutant {
        Mutant::AnswerBeforeSync
        | Mutant::SkipDirSync
        | Mutant::LogUnflushed
        | Mutant::VoteForgotten
        | Mutant::TimeBackwards
        | Mutant::SessionReused
        | Mutant::KeepUnproven
        | Mutant::DoubleUp
        | Mutant::CorruptIsGood
        | Mutant::UnverifiedRead
        | Mutant::RecordFirst
        | Mutant::SweepUnconfirmed
        | Mutant::SweepFirstLook
        | Mutant::PartsNotLive
        | Mutant::RepairGivesUp => storm(20),
        Mutant::HalfRefused | Mutant::ImageWithoutTable | Mutant::BelowFloor | Mutant::FailedStays => {
            storm(60)
        }
        Mutant::OwnClock => (Place::Worlds(Profile::Clock), 60),
        Mutant::IgnoreLock | Mutant::IgnoreProviders => storm(60),
        Mutant::DropFirstLook | Mutant::DropUnderSession | Mutant::TakeGone | Mutant::OfferCondemned => {
            (Place::Pinned("prune-beside-backup"), 60)
        }
        Mutant::ReopenEnded => (Place::Pinned("late-opening"), 60),
        Mutant::RenameBeforeSync | Mutant::StaleRead | Mutant::IgnoreExpiry => storm(300),
        Mutant::RenewEnding => (Place::Pinned("renew-ending"), 60),
        Mutant::GiveUpAtOnce => (Place::Pinned("give-up-at-once"), 60),
        Mutant::RetireFull | Mutant::RecordUnread | Mutant::ColdWrites | Mutant::RecodeDropsFirst => {
            storm(60)
        }
        // These need rare coincidences: corrupt partial parity during a rebuild, and a rebalance of
        // a stripe with two shards in the region.
        Mutant::KeepUnchecked => storm(120),
        Mutant::LevelTwice => storm(300),
        Mutant::StalePolicy => (Place::Pinned("outdated-policy"), 60),
        Mutant::CorruptTakesSpace => (Place::Pinned("corrupt-copy-on-full-node"), 60),
        Mutant::CorruptStays => (Place::Worlds(Profile::Bitrot), 60),
        Mutant::TrustReplica => (Place::Pinned("machine-rolled-back"), 20),
        Mutant::DeleteSuspect => (Place::Pinned("files-away"), 20),
        Mutant::BaseNotLive => (Place::Pinned("patched-file-outlives-base"), 20),
        Mutant::CompactUnpaid => (Place::Pinned("compaction-over-budget"), 20),
        Mutant::ListIndex => (Place::Pinned("store-emptied"), 20),
        Mutant::DropUnverified => (Place::Worlds(Profile::Bitrot), 20),
        Mutant::CodeForAbsent => (Place::Worlds(Profile::Weeks), 60),
        Mutant::DropStronger | Mutant::ReuseUnreadable | Mutant::IgnoreRefusal | Mutant::RetryAtOnce => {
            (Place::Worlds(Profile::Weeks), 20)
        }
    };
    Bound { place, seeds }
}

/// The invariant that a violation names: the text before its first colon.
pub fn invariant_of(violation: &str) -> &str {
    violation.split_once(':').map_or("?", |(name, _)| name)
}

/// The result of one seed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ended {
    /// No violation.
    Clean,
    /// An invariant was violated.
    Violation(String),
    /// The process gave no usable result.
    Unclear(String),
}

impl Ended {
    /// Classifies a failed run. A process that died or timed out is inconclusive.
    pub fn of(violation: String) -> Self {
        match invariant_of(&violation) {
            "process" | "?" => Ended::Unclear(violation),
            _ => Ended::Violation(violation),
        }
    }
}

/// One row of the table: the result for a mutant or for the unmodified product.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Row {
    /// The mutant's name, or `none` for the unmodified product.
    pub mutant: String,
    /// A description of the defect.
    pub statement: String,
    /// The invariant that it is meant to violate.
    pub attacks: String,
    /// The plans that were run.
    pub place: Place,
    /// Seeds allowed.
    pub bound: u64,
    /// Seeds run until it was caught, or all of them.
    pub seeds: u64,
    /// The invariant that caught it.
    pub caught_by: Option<String>,
    /// The full violation, or why a run gave no result.
    pub detail: Option<String>,
    /// Whether the mutant was caught, or the unmodified product was clean.
    pub ok: bool,
}

impl Row {
    /// The row of a mutant after `seeds` seeds. `last` is the result of the last one.
    pub fn of(mutant: Mutant, bound: Bound, seeds: u64, last: Ended) -> Self {
        let row = Row {
            mutant: mutant.name().into(),
            statement: mutant.statement().into(),
            attacks: mutant.attacks().into(),
            place: bound.place,
            bound: bound.seeds,
            seeds,
            caught_by: None,
            detail: None,
            ok: false,
        };
        match last {
            Ended::Clean => row,
            Ended::Unclear(why) => Row { detail: Some(why), ..row },
            Ended::Violation(what) => {
                Row { caught_by: Some(invariant_of(&what).into()), detail: Some(what), ok: true, ..row }
            }
        }
    }

    /// The row of the unmodified product on the same seeds, which must be clean.
    pub fn baseline(place: Place, seeds: u64, last: Ended) -> Self {
        let (caught_by, detail) = match &last {
            Ended::Clean => (None, None),
            Ended::Unclear(why) => (None, Some(why.clone())),
            Ended::Violation(what) => (Some(invariant_of(what).into()), Some(what.clone())),
        };
        Row {
            mutant: "none".into(),
            statement: "The product as it is, on the same seeds.".into(),
            attacks: String::new(),
            place,
            bound: seeds,
            seeds,
            caught_by,
            detail,
            ok: last == Ended::Clean,
        }
    }

    fn verdict(&self) -> &str {
        match (&self.caught_by, self.ok) {
            (Some(invariant), true) => invariant,
            (None, true) => "clean",
            (Some(_), false) => "NOT CLEAN",
            (None, false) if self.detail.is_some() => "UNCLEAR",
            (None, false) => "ESCAPED",
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seeds = format!("{}/{}", self.seeds, self.bound);
        let name = &self.mutant;
        let place = self.place;
        let verdict = self.verdict();
        write!(f, "{name:<20} {place:<20} {seeds:>8}  {verdict:<19}  {}", self.statement)
    }
}

/// The table's header line.
pub fn head() -> String {
    format!("{:<20} {:<20} {:>8}  {:<19}  {}", "mutant", "looked for in", "seeds", "caught by", "statement")
}

/// The text after the table: details of the failed rows, and the number of mutants caught.
pub fn summary(rows: &[Row]) -> String {
    let wrong = rows.iter().filter(|row| !row.ok);
    let mut text = String::new();
    for row in wrong.clone() {
        let detail = row.detail.as_deref().unwrap_or("no run saw anything");
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}: {detail}", row.mutant);
    }
    let mutants = rows.iter().filter(|row| row.mutant != "none");
    let caught = mutants.clone().filter(|row| row.ok).count();
    let _ = write!(text, "{caught} of {} defects caught", mutants.count());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Place = Place::Worlds(Profile::Day);

    #[test]
    fn every_place_can_be_played() {
        for mutant in Mutant::ALL.into_iter() {
            let Bound { place, seeds } = bound(mutant);
            assert_ne!(place.plan(1).unwrap().seed, place.plan(seeds).unwrap().seed, "{mutant}");
        }
        assert!(Place::Pinned("nothing").plan(1).is_err());
    }

    #[test]
    fn a_dead_process_is_not_a_violation() {
        let broken = "durable: snapshot 1: lost".to_string();
        assert_eq!(Ended::of(broken.clone()), Ended::Violation(broken));
        for odd in ["process: no result after 300 s", "panicked"] {
            assert!(matches!(Ended::of(odd.into()), Ended::Unclear(_)), "{odd}");
        }
    }

    #[test]
    fn a_mutant_needs_a_violation_and_the_baseline_a_clean_run() {
        let broken = || Ended::Violation("durable: snapshot 1: lost".into());
        let row = |ended| Row::of(Mutant::DoubleUp, Bound { place: DAY, seeds: 9 }, 2, ended);
        assert_eq!((row(broken()).ok, row(broken()).verdict()), (true, "durable"));
        assert_eq!((row(Ended::Clean).ok, row(Ended::Clean).verdict()), (false, "ESCAPED"));
        assert!(!row(Ended::Unclear("killed".into())).ok);
        assert!(Row::baseline(DAY, 2, Ended::Clean).ok);
        assert!(!Row::baseline(DAY, 2, broken()).ok);
        let rows = [row(broken()), row(Ended::Clean), Row::baseline(DAY, 2, Ended::Clean)];
        assert!(summary(&rows).ends_with("1 of 2 defects caught"));
    }
}
