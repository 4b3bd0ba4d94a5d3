//! The report of one run, as a JSON line or as text.

use farshore_sim::coverage::Tallies;
use farshore_sim::plan::Profile;
use farshore_sim::scenario::Outcome;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Events printed for a failed run.
const SHOWN: usize = 40;
/// Simulator events, such as faults, printed for a failed run.
const SHOWN_WORLD: usize = 15;
/// Events that are too frequent to be useful.
const NOISE: [&str; 2] = [" kv flush ", " net takes "];
/// The invariant that `--twice` checks.
pub const DETERMINISTIC: &str = "deterministic";

/// The result of one run.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Always `seed`.
    pub message_type: String,
    /// The plan's seed.
    pub seed: u64,
    /// The plan's profile.
    pub profile: Option<Profile>,
    /// The plan's file, if it came from one.
    pub plan: Option<PathBuf>,
    /// Hash of all events, in hexadecimal.
    pub hash: String,
    /// Whether every invariant held.
    pub ok: bool,
    /// The number of events.
    pub events: u64,
    /// Duration in virtual time.
    pub virtual_seconds: f64,
    /// Duration in real time.
    pub wall_seconds: f64,
    /// How often libraries requested randomness directly from the system.
    pub library_randoms: u64,
    /// The name of the violated invariant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invariant: Option<String>,
    /// The invariant's name and a description of the violation.
    pub violation: Option<String>,
    /// Coverage counts.
    pub tallies: Tallies,
    /// On failure, the last events without network segments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recent: Vec<String>,
    /// On failure, the last events of the simulator itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recent_world: Vec<String>,
    /// On failure, the last network segments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recent_sent: Vec<String>,
    /// On failure, the command that reproduces the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<String>,
    /// The end of standard error, if the process died.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stderr: Vec<String>,
}

impl Report {
    /// The report of a run that finished.
    pub fn of(profile: Profile, outcome: Outcome, wall_seconds: f64, library_randoms: u64) -> Self {
        let mut report = Report {
            message_type: "seed".into(),
            seed: outcome.seed,
            profile: Some(profile),
            hash: format!("{:016x}", outcome.digest.hash),
            ok: true,
            events: outcome.digest.events,
            virtual_seconds: outcome.virtual_seconds,
            wall_seconds,
            library_randoms,
            tallies: outcome.tallies,
            ..Report::default()
        };
        if let Some(violation) = outcome.violation {
            report.fail(violation);
            (report.recent, report.recent_sent) = (outcome.recent, outcome.recent_sent);
            report.recent_world = outcome.recent_world;
        }
        report
    }

    /// The report of a run whose process did not finish.
    pub fn broken(seed: u64, profile: Option<Profile>, violation: String, stderr: Vec<String>) -> Self {
        let message_type = "seed".into();
        let mut report = Report { message_type, seed, profile, stderr, ..Report::default() };
        report.fail(violation);
        report
    }

    /// Marks the run as failed. The invariant's name is the text before the first colon.
    pub fn fail(&mut self, violation: String) {
        let name = violation.split_once(':').map_or("unnamed", |(name, _)| name);
        self.invariant = Some(name.into());
        self.violation = Some(violation);
        self.ok = false;
    }

    /// Records the plan's file and the command that reproduces a failure.
    pub fn replay_by(&mut self, plan: Option<&Path>) {
        self.plan = plan.map(Path::to_owned);
        self.replay = (!self.ok).then(|| format!("farshore-sim {}", self.replay_args()));
    }

    fn replay_args(&self) -> String {
        let subcommand = if self.plan.is_some() { "replay" } else { "run" };
        let twice = if self.invariant.as_deref() == Some(DETERMINISTIC) { " --twice" } else { "" };
        format!("{subcommand} {}{twice}", self.origin())
    }

    /// The arguments that identify the plan.
    fn origin(&self) -> String {
        match &self.plan {
            Some(plan) => plan.display().to_string(),
            None => {
                format!("--profile {} --seed {}", self.profile.unwrap_or(Profile::Day).as_str(), self.seed)
            }
        }
    }

    /// Prints the run's line, with diagnostics if it failed.
    pub fn print(&self, json: bool) {
        if json {
            println!("{}", serde_json::to_string(self).unwrap_or_default());
            return;
        }
        let verdict = self.violation.as_deref().map_or("ok", |_| "FAILED");
        println!(
            "seed {:<6} {:16}  {:>8} events  {:>7.1} s in {:>5.1} s  {verdict}",
            self.seed, self.hash, self.events, self.virtual_seconds, self.wall_seconds
        );
        if !self.ok {
            self.print_failure();
        }
    }

    fn print_failure(&self) {
        println!("  violated: {}", self.violation.as_deref().unwrap_or_default());
        let events = self.recent.iter().filter(|line| !NOISE.iter().any(|noise| line.contains(noise)));
        print_last("the last simulator events", &self.recent_world, SHOWN_WORLD);
        print_last("the last events, without segments and flushes", events, SHOWN);
        print_last("the end of standard error", &self.stderr, SHOWN);
        println!("  replay:   farshore-sim {}", self.replay_args());
        if self.invariant.as_deref() != Some(DETERMINISTIC) {
            println!(
                "  inspect:  farshore-sim {} --trace EVENTS --timeline TIMELINE.json",
                self.replay_args()
            );
            println!("  shrink:   farshore-sim shrink {}", self.origin());
        }
    }
}

fn print_last<'a>(what: &str, lines: impl IntoIterator<Item = &'a String>, most: usize) {
    let lines: Vec<_> = lines.into_iter().collect();
    if !lines.is_empty() {
        println!("  {what}:");
    }
    lines.iter().skip(lines.len().saturating_sub(most)).for_each(|line| println!("    {}", shorten(line)));
}

/// Truncates a long line. Some events quote whole responses.
pub fn shorten(line: &str) -> String {
    const MOST: usize = 200;
    match line.char_indices().nth(MOST) {
        Some((at, _)) => format!("{}…", &line[..at]),
        None => line.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_survives_the_way_to_another_process() {
        let mut report =
            Report::broken(7, Some(Profile::Storm), "process: was killed".into(), vec!["x".into()]);
        report.replay_by(None);
        assert_eq!(report.invariant.as_deref(), Some("process"));
        assert_eq!(report.replay.as_deref(), Some("farshore-sim run --profile storm --seed 7"));
        let text = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<Report>(&text).unwrap(), report);
    }

    #[test]
    fn long_lines_are_cut_between_characters() {
        assert_eq!(shorten("ö"), "ö");
        assert_eq!(shorten(&"ö".repeat(500)).chars().count(), 201);
    }
}
