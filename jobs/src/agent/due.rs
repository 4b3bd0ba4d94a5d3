//! Decides when a job is due. The time is a parameter, so tests can simulate days of clock changes
//! in a moment.

use super::schedule::Schedule;
use farshore_core::id::hash_parts;
use jiff::tz::TimeZone;

/// If the clock steps back by more than this, it was wrong before, and runs recorded in its future
/// are ignored.
const STEP_BACK_MS: u64 = 2 * 3_600_000;
/// A scheduled time that is overdue by more than this was missed: the machine slept, or the agent
/// was not running.
const MISSED_MS: u64 = 10 * 60_000;
/// Upper bound on the jitter, about 49 days.
const JITTER_MS_MAX: u64 = u32::MAX as u64;

/// A schedule with its jitter and its rule for missed runs.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// The scheduled times.
    pub calendar: Schedule,
    /// Upper bound on the pseudo-random delay of each run, which keeps a fleet from starting at
    /// once.
    pub jitter_ms: u64,
    /// Whether missed runs are caught up, with a single run.
    pub run_missed: bool,
    /// Seed of the jitter, specific to the job and the host.
    pub seed: [u8; 32],
}

/// When a job is due next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// The job is due now.
    Now,
    /// The job is due at this Unix time in milliseconds.
    At(u64),
    /// The job is never due again.
    Never,
}

impl Plan {
    /// Returns when the job is due. Every scheduled time up to `served` has been handled; the
    /// caller sets it to `now` when a run starts.
    pub fn next(&self, served: &mut u64, now: u64, local: &TimeZone) -> Due {
        if *served > now + STEP_BACK_MS {
            *served = now;
        } else if *served > now
            && let Some(point) = self.calendar.after(now, local)
        {
            // The clock stepped back a little. Skip at most one repeated scheduled time.
            *served = point.min(*served);
        }
        loop {
            let Some(point) = self.calendar.after(*served, local) else { return Due::Never };
            let start = point + self.jitter(point);
            if now < start {
                return Due::At(start);
            }
            if self.run_missed || now - start <= MISSED_MS {
                return Due::Now;
            }
            // Skip ahead to the scheduled times that may still be on time.
            *served = point.max((now - MISSED_MS).saturating_sub(self.jitter_ms.min(JITTER_MS_MAX)));
        }
    }

    fn jitter(&self, point: u64) -> u64 {
        let [a, b, c, d, ..] = hash_parts(&[&self.seed, &point.to_le_bytes()]);
        u64::from(u32::from_le_bytes([a, b, c, d])) % (self.jitter_ms.min(JITTER_MS_MAX) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::super::schedule::tests::berlin;
    use super::*;
    use farshore_core::units::parse_date;

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;

    fn plan(calendar: &str, run_missed: bool) -> Plan {
        Plan { calendar: calendar.parse().unwrap(), jitter_ms: 5 * MINUTE, run_missed, seed: [3; 32] }
    }

    /// Returns the start times of the runs in 48 hours of true time, with a clock that is off by
    /// `skew`.
    fn runs(plan: &Plan, from: u64, steps: &mut dyn FnMut() -> u64, skew: &dyn Fn(u64) -> i64) -> Vec<u64> {
        let mut time = from;
        let mut runs = Vec::new();
        let mut served = from.saturating_add_signed(skew(0));
        while time < from + 48 * HOUR {
            let now = time.saturating_add_signed(skew(time - from));
            if plan.next(&mut served, now, &berlin()) == Due::Now {
                (served, _) = (now, runs.push(time));
            }
            time += steps();
        }
        runs
    }

    /// Covers both daylight saving transitions, a clock that is corrected by minutes every few
    /// hours, and an agent that polls every minute or sleeps for half an hour.
    #[test]
    fn in_48_hours_no_run_is_lost_and_none_doubled() {
        for (round, date) in (0..24u64).zip(["2026-03-28", "2026-10-24", "2026-06-01"].iter().cycle()) {
            // Two daily runs fall within the next 48 hours.
            let from = parse_date(date).unwrap() + 4 * HOUR + round * 17 * MINUTE;
            let mut rng = round.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
            let mut random = move |below: u64| {
                rng ^= rng << 13;
                rng ^= rng >> 7;
                rng ^= rng << 17;
                rng % below
            };
            let offsets: Vec<i64> = (0..24).map(|_| random(20) as i64 * 60_000 - 600_000).collect();
            let skew = |passed: u64| offsets[(passed / (2 * HOUR)) as usize % 24];
            let mut steps = || if random(10) == 0 { 30 * MINUTE } else { MINUTE };
            let daily = runs(&plan("02:30", true), from, &mut steps, &skew);
            assert_eq!(daily.len(), 2, "{date}, round {round}: {daily:?}");
            assert!(daily[1] - daily[0] > 22 * HOUR, "{date}, round {round}: {daily:?}");
            let hourly = runs(&plan("hourly", true), from, &mut steps, &skew);
            assert!((46..=49).contains(&hourly.len()), "{date}, round {round}: {}", hourly.len());
            assert!(hourly.windows(2).all(|two| two[1] - two[0] < 2 * HOUR), "{date}, round {round}");
        }
    }

    #[test]
    fn a_clock_that_was_a_day_ahead_costs_no_run() {
        let from = parse_date("2026-06-01").unwrap();
        let ahead = |passed: u64| if (10 * HOUR..12 * HOUR).contains(&passed) { 30 * HOUR as i64 } else { 0 };
        let runs = runs(&plan("02:30", true), from, &mut || MINUTE, &ahead);
        assert!(runs.iter().any(|at| (24 * HOUR..26 * HOUR).contains(&(at - from))), "{runs:?}");
    }

    /// This happens when a hardware clock holds local time and is read as UTC at boot.
    #[test]
    fn a_clock_that_began_two_hours_ahead_holds_up_no_job() {
        let from = parse_date("2026-06-01").unwrap();
        let ahead = |passed: u64| if passed < HOUR / 2 { 115 * MINUTE as i64 } else { 0 };
        let runs = runs(&plan("*:0/15", true), from, &mut || MINUTE, &ahead);
        assert!(runs.windows(2).all(|two| two[1] - two[0] < HOUR), "{runs:?}");
    }

    #[test]
    fn missed_runs_are_caught_up_once_or_skipped() {
        let monday = parse_date("2026-06-01").unwrap();
        let mut served = monday;
        let later = monday + 77 * HOUR;
        let eager = plan("daily", true);
        assert_eq!(eager.next(&mut served, later, &berlin()), Due::Now);
        served = later;
        assert!(
            matches!(eager.next(&mut served, later + MINUTE, &berlin()), Due::At(at) if at > later + 10 * HOUR)
        );
        let mut served = monday;
        assert!(
            matches!(plan("daily", false).next(&mut served, later, &berlin()), Due::At(at) if at > later)
        );
    }

    /// The jitter bound must not overflow, and must not make `next` iterate from 1970.
    #[test]
    fn the_largest_jitter_is_capped() {
        let plan = Plan { jitter_ms: u64::MAX, ..plan("daily", false) };
        let now = parse_date("2026-06-01").unwrap();
        assert!(matches!(plan.next(&mut 0, now, &berlin()), Due::At(at) if at - now <= JITTER_MS_MAX));
    }
}
