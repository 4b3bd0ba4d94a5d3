//! Tests of hold times, flap damping, the rate limit and restarts, in virtual time.

use super::*;
use farshore_sdk::health::Subject;

const MINUTE: u64 = 60_000;

struct Rig {
    state: State,
    target: Target,
    now: u64,
}

impl Rig {
    fn new(format: &str) -> Self {
        let target = format!("{format}=http://127.0.0.1/t").parse().unwrap();
        let mut rig = Rig { state: State::default(), target, now: 1_800_000_000_000 };
        rig.restart();
        rig
    }

    fn restart(&mut self) {
        self.state = serde_json::from_value(serde_json::to_value(&self.state).unwrap()).unwrap();
        self.state.resume(std::slice::from_ref(&self.target), Duration::from_millis(MINUTE));
    }

    fn observe(&mut self, found: &[Finding]) {
        self.state.observe(found.to_vec(), |_| true, self.now);
    }

    fn peek(&mut self) -> Option<Message> {
        let Next::Send(message) = self.state.next(&self.target, self.now) else { return None };
        Some(message)
    }

    fn deliver(&mut self) -> Option<Vec<Phase>> {
        let message = self.peek()?;
        self.state.delivered(&self.target, &message, self.now);
        Some(message.entries.iter().map(|entry| entry.phase).collect())
    }

    /// Observes the same problems once a minute, and returns the phases that were sent.
    fn run(&mut self, minutes: u64, found: &[Finding]) -> Vec<Phase> {
        let step = |_| {
            self.now += MINUTE;
            self.observe(found);
            self.deliver()
        };
        (0..minutes).filter_map(step).flatten().collect()
    }
}

fn failure(job: &str, code: u8) -> Finding {
    Subject::job(job, "r").finding(Code::JobFailed, &format!("failed with exit code {code}"), "")
}

fn failed() -> [Finding; 1] {
    [failure("a", 1)]
}

#[test]
fn a_problem_is_reported_once_even_across_restarts() {
    let mut rig = Rig::new("json");
    assert_eq!(rig.run(5, &[]), []);
    assert_eq!(rig.run(1, &failed()), [Phase::New]);
    rig.restart();
    assert_eq!(rig.run(600, &[failure("a", 13)]), []);
    assert!(!rig.state.take_dirty(), "an unchanged problem causes no write");
    assert_eq!(rig.run(1, &[]), [Phase::Resolved]);
    rig.restart();
    assert_eq!(rig.run(600, &[]), []);
}

#[test]
fn a_problem_of_the_cluster_must_last_and_stay_away() {
    let mut rig = Rig::new("json");
    let down = [Finding::new(Code::ClusterUnreachable, "starting", "")];
    assert_eq!([rig.run(1, &down), rig.run(5, &[]), rig.run(1, &down)].concat(), []);
    rig.restart();
    assert_eq!(rig.run(1, &down), [], "the time before the restart does not count");
    assert_eq!(rig.run(1, &down), [Phase::New]);
    assert_eq!([rig.run(1, &[]), rig.run(1, &down), rig.run(1, &[])].concat(), []);
    assert_eq!(rig.run(1, &[]), [Phase::Resolved]);
}

#[test]
fn a_flapping_problem_stays_open() {
    let mut rig = Rig::new("json");
    let cycle = |_| {
        rig.restart();
        [rig.run(5, &failed()), rig.run(10, &[])].concat()
    };
    assert_eq!((0..100).flat_map(cycle).collect::<Vec<_>>(), [Phase::New, Phase::Resolved, Phase::New]);
    assert_eq!(rig.run(90, &[]), [Phase::Resolved]);
    assert_eq!([rig.run(1, &failed()), rig.run(1, &[])].concat(), [Phase::New, Phase::Resolved]);
}

#[test]
fn changes_beyond_the_rate_limit_are_merged() {
    let mut rig = Rig::new("slack");
    let mut found = Vec::new();
    let mut sent = 0;
    for job in 0..30 {
        found.push(failure(&job.to_string(), 1));
        rig.observe(&found);
        sent += rig.deliver().iter().count();
        rig.restart();
    }
    assert_eq!(sent, 10);
    // Not even a clock that steps back delays the rest for longer.
    rig.now -= 1_000 * MINUTE;
    assert_eq!(rig.run(5, &found), []);
    assert_eq!(rig.run(1, &found), [[Phase::New; 20].as_slice(), &[Phase::Open; 10]].concat());
}

#[test]
fn an_undelivered_change_is_kept() {
    let mut rig = Rig::new("json");
    rig.observe(&failed());
    rig.restart();
    let in_flight = rig.peek().unwrap();
    rig.observe(&[]);
    assert!(
        rig.peek()
            .unwrap()
            .text()
            .contains("Resolved: JOB_FAILED: job a of repository r failed with exit code 1")
    );
    rig.state.delivered(&rig.target, &in_flight, rig.now);
    assert_eq!(rig.run(5, &[]), [Phase::Resolved]);
}

#[test]
fn a_new_target_learns_of_open_problems() {
    let mut rig = Rig::new("json");
    rig.run(1, &failed());
    rig.target = "http://127.0.0.1/other".parse().unwrap();
    rig.restart();
    assert_eq!(rig.run(5, &failed()), [Phase::New]);
}

#[test]
fn only_a_dead_mans_switch_hears_of_every_good_backup() {
    for (format, pings) in [("healthchecks", 100), ("ntfy", 0)] {
        let mut rig = Rig::new(format);
        let back_up = |_| {
            rig.now += MINUTE;
            rig.state.count_good_backup();
            [rig.deliver(), rig.deliver()]
        };
        assert_eq!((0..100).flat_map(back_up).flatten().count(), pings);
    }
}

#[test]
fn a_failed_job_is_not_announced_again_when_it_becomes_late() {
    let mut rig = Rig::new("json");
    let late = Subject::job("a", "r").finding(Code::RpoMissed, "is late", "");
    assert_eq!(rig.run(5, &failed()), [Phase::New]);
    assert_eq!(rig.run(5, &[failure("a", 1), late.clone()]), []);
    assert_eq!(rig.run(90, &[]), [Phase::Resolved; 2]);
    assert_eq!(rig.run(5, &[late]), [Phase::New]);
}

#[test]
fn a_refusal_is_known_until_the_message_is_delivered() {
    let mut rig = Rig::new("json");
    rig.observe(&failed());
    rig.state.refused(&rig.target, "HTTP 401");
    rig.restart();
    assert_eq!(Vec::from_iter(rig.state.refusals()), [("json=http://127.0.0.1/...", "HTTP 401")]);
    rig.deliver();
    assert_eq!(rig.state.refusals().count(), 0);
}

#[test]
fn a_summary_comes_once_in_its_period_and_never_stands_for_a_backup() {
    for (format, summaries) in [("json", 4), ("healthchecks", 0)] {
        let mut rig = Rig::new(format);
        let day = |_| {
            rig.now += 1_440 * MINUTE;
            rig.restart();
            let now = rig.now;
            rig.state.summarize(|last| now - last >= 7 * 1_440 * MINUTE, || vec!["a: good".into()], now);
            rig.deliver()
        };
        assert_eq!((0..30).filter_map(day).count(), summaries);
    }
}

#[test]
fn an_outage_that_fails_a_thousand_machines_through_the_night_sends_one_message_for_all() {
    let mut rig = Rig::new("json");
    let mut all = Vec::from_iter((0..1_000).map(|at| failure(&format!("m{at}.etc"), 13)));
    all.iter_mut().for_each(|failed| failed.cause = "unavailable".into());
    let night = |rig: &mut Rig, open: &dyn Fn(usize) -> Vec<Finding>| {
        Vec::from_iter((1..=200).map(|minute| rig.run(1, &open(5 * minute))).filter(|sent| !sent.is_empty()))
    };
    assert_eq!(night(&mut rig, &|count| all[..count].to_vec()), [vec![Phase::New; 5]]);
    rig.restart();
    rig.observe(&[&all[..], &failed()].concat());
    let text = rig.peek().expect("another cause does not wait").text();
    assert!(
        text.contains("1001 problems") && text.contains("New: JOB_FAILED: 995 jobs failed because too few"),
        "{text}"
    );
    rig.deliver();
    let ends = night(&mut rig, &|count| [&all[count..], &failed()].concat());
    assert_eq!(ends, [[vec![Phase::Resolved; 1_000], vec![Phase::Open]].concat()]);
}
