//! The linearizability checker for the catalogue (invariant 4). It records the clients' calls, then
//! searches for a sequential order that explains every response.
//!
//! `record` writes the history, and `partition` splits it into independent parts. `search` checks
//! each part against the sequential specification in `catalogue`. `reduce` shrinks a failing part.
//!
//! The cluster's guarantee is slightly weaker than linearizability, so the history is adjusted
//! first:
//! - A chunk lookup may read any state since its session opened. Its call is extended back to that
//!   point.
//! - Clients and nodes retry unanswered attempts, and the first may still be in flight when the
//!   second is answered. A slow call therefore gets an *echo*: an unanswered copy that may take
//!   effect at any later time. This applies to refused writes, to opening and closing sessions, and
//!   to repository changes. Other writes are idempotent.

mod record;

mod partition;

mod catalogue;

mod packs;

mod reduce;

mod search;

mod call;

#[cfg(test)]
mod tests;

pub use record::{History, SessionCall};

use crate::world::Violation;
use call::Op;
use catalogue::Catalogue;
use search::{Timed, Verdict, search};
use std::time::Duration;

/// The search budget for one partition, in states. Beyond it, the partition is undecided.
const STATES_MAX: u64 = 50_000;
/// The maximum number of operations printed for a violation.
const LINES_MAX: usize = 40;

/// Statistics of a linearizability check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinearReport {
    /// Recorded operations, not counting echoes.
    pub operations: u64,
    /// Partitions that were searched independently.
    pub partitions: u64,
    /// States visited.
    pub states: u64,
    /// Partitions that exceeded the search budget, and so neither passed nor failed.
    pub undecided: u64,
    /// Operations that were not recorded because the history was full.
    pub skipped: u64,
}

/// Checks a history. It is separate from recording, so that tests can supply their own.
fn check(history: Vec<Timed<Op>>, lease: Duration) -> Result<LinearReport, Violation> {
    let mut report = LinearReport { operations: history.len() as u64, ..LinearReport::default() };
    for part in partition::parts(history) {
        let spec_of = |part: &[Timed<Op>]| Catalogue::new(part.iter().map(|timed| &timed.op), lease);
        let found = search(&spec_of(&part), &part, STATES_MAX);
        report.partitions += 1;
        report.states += found.states;
        match found.verdict {
            Verdict::Linearizable => {}
            Verdict::Undecided => report.undecided += 1,
            Verdict::Impossible => return Err(explain(&reduce::reduce(spec_of, &part))),
        }
    }
    Ok(report)
}

/// Formats a violation: first the responses that no order explains, then the writes whose outcome
/// is irrelevant.
fn explain(history: &[Timed<Op>]) -> Violation {
    let (seen, open): (Vec<_>, Vec<_>) = history.iter().partition(|timed| timed.ended.is_some());
    let mut lines: Vec<String> = seen.iter().map(|timed| timed.op.to_string()).collect();
    lines.extend(open.iter().map(|timed| format!("perhaps {}", timed.op)));
    let more = lines.len().saturating_sub(LINES_MAX);
    lines.truncate(LINES_MAX);
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    format!(
        "agree: not linearizable: {} answers that no order explains:\n  {}",
        seen.len(),
        lines.join("\n  ")
    )
}
