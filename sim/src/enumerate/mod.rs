//! Exhaustive crash-point testing with four machines, a client and one flow. The flow runs once for
//! every host call that a process makes during it, with a power loss or a kill at exactly that
//! call. The flow must then complete, and all acknowledged data must be on the disks and
//! restorable.
//!
//! A run without a crash lists the calls ([`Outcome::spans`]). Every other run is identical up to
//! its crash.

mod flow;

mod stage;

use crate::calls::{Call, Label, Moment};
use crate::event;
use crate::world::{Digest, Violation, World};
use farshore_core::host::task::set_strict;
use std::fmt;
use std::str::FromStr;

/// The operation during which crashes are injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Flow {
    /// A backup: shards are uploaded and stored, and the snapshot is committed
    EncodeAndCommit,
    /// A corrupt shard is found, rebuilt and recorded
    Repair,
    /// A node is drained: its shards are copied elsewhere, recorded there and deleted
    Drain,
    /// A lost node returns, and its copies, rebuilt elsewhere meanwhile, are deleted
    Gc,
    /// The repository's policy changes: its packs are re-encoded and the old ones deleted
    Recode,
    /// A region migrates: its node is drained, the moved shards are verified, and the node is
    /// retired
    Migrate,
}

impl Flow {
    /// All flows.
    pub const ALL: [Flow; 6] =
        [Flow::EncodeAndCommit, Flow::Repair, Flow::Drain, Flow::Gc, Flow::Recode, Flow::Migrate];

    /// The name used on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Flow::EncodeAndCommit => "encode-and-commit",
            Flow::Repair => "repair",
            Flow::Drain => "drain",
            Flow::Gc => "gc",
            Flow::Recode => "recode",
            Flow::Migrate => "migrate",
        }
    }
}

/// A crash point: the call at which a process crashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Point {
    /// The process that makes the call.
    pub label: Label,
    /// The call's sequence number in that process.
    pub number: u64,
    /// Whether the crash comes before or after the call takes effect.
    pub moment: Moment,
    /// Whether the machine loses power. Otherwise only the process is killed.
    pub power: bool,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moment = match self.moment {
            Moment::Before => "before",
            Moment::After => "after",
        };
        let kill = if self.power { "" } else { ":kill" };
        write!(f, "{}:{}:{moment}{kill}", self.label, self.number)
    }
}

impl FromStr for Point {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not PROCESS:CALL:before or PROCESS:CALL:after, optionally followed by :kill")
        };
        let mut parts = text.split(':');
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or_else(wrong);
        let label = number()?;
        let number = number()?;
        let moment = match parts.next() {
            Some("before") => Moment::Before,
            Some("after") => Moment::After,
            _ => return Err(wrong()),
        };
        let power = match (parts.next(), parts.next()) {
            (None, None) => true,
            (Some("kill"), None) => false,
            _ => return Err(wrong()),
        };
        Ok(Point { label, number, moment, power })
    }
}

/// The calls that one process makes during a flow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    /// The calling process.
    pub label: Label,
    /// Each call with its sequence number.
    pub calls: Vec<(u64, Call)>,
}

impl Span {
    /// The crash points: before every call, and after every call that has an effect.
    pub fn points(&self) -> impl Iterator<Item = (Point, Call)> {
        self.calls.iter().flat_map(|(number, call)| {
            let label = self.label;
            let number = *number;
            let call = *call;
            let moments: &[Moment] =
                if call.has_effect() { &[Moment::Before, Moment::After] } else { &[Moment::Before] };
            moments.iter().map(move |moment| (Point { label, number, moment: *moment, power: true }, call))
        })
    }
}

/// The result of a run.
pub struct Outcome {
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// Whether the crash point was reached. True if there was none.
    pub reached: bool,
    /// Shard files left at the end that the catalogue never recorded on their node. Interrupted
    /// uploads and rebuilds leave them.
    pub orphans: u64,
    /// The calls of the flow, by process.
    pub spans: Vec<Span>,
    /// Hash and count of all events.
    pub digest: Digest,
    /// Duration in virtual time.
    pub virtual_seconds: f64,
    /// The last events, without network segments.
    pub recent: Vec<String>,
}

/// Runs a flow in this thread, with a crash at `point` if one is given.
pub fn run(
    flow: Flow,
    seed: u64,
    point: Option<Point>,
    trace: Option<Box<dyn std::io::Write + Send>>,
) -> Outcome {
    set_strict(true);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let outcome = runtime.block_on(async {
        let world = World::new(seed, trace);
        world.calls().record();
        let mut seen = flow::Seen { spans: Vec::new(), reached: point.is_none(), orphans: 0 };
        let violation = flow::run(&world, flow, point, &mut seen).await.err();
        if let Some(violation) = &violation {
            event!(world, 0, "violation: {violation}");
        }
        let flow::Seen { spans, reached, orphans } = seen;
        let digest = world.digest();
        let virtual_seconds = world.now_us() as f64 / 1e6;
        Outcome { violation, reached, orphans, spans, digest, virtual_seconds, recent: world.recent() }
    });
    set_strict(false);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_read_as_they_are_written() {
        for (moment, power) in [(Moment::Before, true), (Moment::After, false)] {
            let point = Point { label: 101, number: 77, moment, power };
            assert_eq!(point.to_string().parse(), Ok(point));
        }
        for bad in ["", "1:2", "1:2:during", "1:2:after:", "1:2:after:kill:", "x:2:after"] {
            assert!(bad.parse::<Point>().is_err(), "{bad}");
        }
    }

    /// Without the binary's libc shim the second run may make different calls, but the invariants
    /// must still hold.
    #[test]
    fn every_flow_ends_well_without_a_crash_and_with_one() {
        for flow in Flow::ALL {
            let calm = run(flow, 1, None, None);
            assert_eq!(calm.violation, None, "{flow:?}: {:#?}", calm.recent);
            let points: Vec<(Point, Call)> = calm.spans.iter().flat_map(Span::points).collect();
            assert!(points.len() > 50, "{flow:?} makes calls");
            let (point, _) = points[points.len() / 2];
            let crash = run(flow, 1, Some(point), None);
            assert_eq!(crash.violation, None, "{flow:?} at {point}: {:#?}", crash.recent);
            assert!(crash.digest != calm.digest);
        }
    }
}
