//! By default a job neither hangs for good, nor calls a failed dump good, nor tells its secrets.

use crate::client::notifications::Receiver;
use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::wait_for;
use std::fs;
use std::process::{Child, Command, Stdio};

/// Starts an agent for which 25 hours pass at once when the file `later` appears.
fn start_with_leap(home: &Home, mut command: Command) -> Child {
    command.env("BAD_CLOCK_S", "90000").env("BAD_UPTIME_S", "90000").env("BAD_CLOCK_IF", home.path("later"));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Lets the day pass once the job's run has read this much, and the agent has seen that.
fn leap_after(home: &Home, bytes: u64) {
    wait_for("the dump starts", || {
        home.json(&["schedule", "history", "db"])[0]["bytes"].as_u64() >= Some(bytes)
    });
    home.write("later", "");
}

#[test]
#[ignore = "slow"]
fn a_hung_dump_is_ended_with_all_its_processes_reported_and_retried() {
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    home.install(
        "dump",
        "echo rows; [ -e hung ] && exit; touch hung; (trap '' INT; exec flock held sleep 900) & sleep 900",
    );
    let notify = format!("--notify={}/json", hook.url);
    home.ok(&[
        "schedule",
        "--name=db",
        &notify,
        "--finally=echo >>ended",
        "--stdin-from-command",
        "--",
        "dump",
    ]);
    let run = start_with_leap(&home, home.later(0, &["schedule", "run", "db"]));
    leap_after(&home, 5);
    failed(run.wait_with_output().unwrap(), 1, "it made no progress for");
    assert!(Command::new("flock").arg("-n").arg(home.path("held")).arg("true").status().unwrap().success());
    assert!(home.path("ended").exists());
    assert!(hook.bodies("/json").concat().contains("and was ended"));
    passed(home.timer(26).output().unwrap());
    assert_eq!(home.results("db"), ["failed", "good"]);
}

#[test]
#[ignore = "slow"]
fn a_dump_that_trickles_is_not_ended_also_if_its_job_is_quiet() {
    let home = Home::set_up(&STORES);
    home.install(
        "dump",
        "until [ -e later ]; do echo; sleep 1; done; for _ in $(seq 25); do echo; sleep 1; done",
    );
    home.ok(&["schedule", "--name=db", "--stdin-from-command", "--", "dump"]);
    let jobs = fs::read_to_string(home.path(JOBS)).unwrap();
    home.write(JOBS, jobs.replace("flags = [", "flags = ['--quiet', "));
    let run = start_with_leap(&home, home.later(0, &["schedule", "run", "db"]));
    leap_after(&home, 1);
    passed(run.wait_with_output().unwrap());
}

#[test]
#[ignore = "slow"]
fn a_hook_that_times_out_leaves_no_process() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--hook-timeout=2s", "--before=flock held sleep 900 & sleep 900"]);
    home.fails(&["schedule", "run"], 1, "the before hook timed out");
    assert!(Command::new("flock").arg("-n").arg(home.path("held")).arg("true").status().unwrap().success());
}

#[test]
fn a_dump_that_fails_within_a_pipe_is_no_good_backup() {
    let home = Home::set_up(&STORES);
    home.keep_running();
    let pipe = "(echo half; exit 4) | gzip";
    home.fails(&["backup", "--stdin-from-command", "--", "sh", "-c", pipe], 1, "exit status: 4");
    home.install("dump", "false | gzip");
    home.fails(&["backup", "--stdin-from-command", "--", "nice", "dump"], 1, "exit status: 1");
    home.fails(&["backup", "--stdin-from-command", "--", "sh", "-c", "dump"], 3, "the input is empty");
    home.fails(&["dump", "latest", "/stdin"], 3, "a gap in snapshot");
    home.fails(&["schedule", "source", "--stdin-from-command", "--", "dump"], 1, "give only the command");
    home.ok(&["schedule", "--name=db", "--no-timer", "--stdin-from-command", "--", "sh", "-c", pipe]);
    home.fails(&["schedule", "run"], 1, "exit status: 4");
}

#[test]
#[ignore = "slow"]
fn a_change_names_every_rule_that_it_lifts_and_what_that_adds() {
    let home = Home::set_up(&STORES);
    for name in ["marked/.nobackup", "marked/diary", "Letter", "listed", "own", "git", "still/out"] {
        home.write(&format!("source/{name}"), "x");
    }
    home.write("source/large", [0; 2_000]);
    home.write("source/.gitignore", "git");
    home.write("source/.ignore", "own");
    home.write("list", "listed");
    let change = |flag: &str| home.ok(&["schedule", "source", "--no-timer", "--exclude=still", flag]);
    for (before, after, rule, path) in [
        ("--exclude-if-present=.nobackup", "--exclude-if-present=other", ".nobackup", "marked"),
        ("--iexclude=letter", "--iexclude=other", "--iexclude=letter", "Letter"),
        ("--exclude-file=list", "--exclude-file=", "/list", "listed"),
        ("--custom-ignorefile=.ignore", "--custom-ignorefile=other", ".ignore", "own"),
        ("--git-ignore", "--git-ignore=false", "--git-ignore", "git"),
        ("--exclude-larger-than=1K", "--exclude-larger-than=1M", "1K", "large"),
    ] {
        change(before);
        let said = change(after);
        let (_, lifted) = said.split_once("no longer excluded: ").expect(&said);
        assert!(lifted.lines().next().unwrap().ends_with(rule), "{said}");
        assert!(lifted.contains(&format!("source/{path} (")) && !lifted.contains("still"), "{said}");
    }
    assert!(!change("--exclude-larger-than=1K").contains("no longer excluded"));
}

#[test]
#[ignore = "slow"]
fn a_new_time_that_has_passed_today_starts_no_run() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--no-timer", "--at=2090-01-01"]);
    passed(home.later(30, &["schedule", "source", "--no-timer", "--at=hourly"]).output().unwrap());
    passed(home.timer(30).output().unwrap());
    // The hour may have turned between those two.
    let runs = home.json(&["schedule", "history"]);
    let is_on_time = |run: &serde_json::Value| run["started_ms"].as_u64().unwrap() % 3_600_000 < 60_000;
    assert!(runs.as_array().unwrap().iter().all(is_on_time), "{runs}");
    passed(home.timer(32).output().unwrap());
    assert_eq!(home.results("source").last().unwrap(), "good");
}

#[test]
#[ignore = "slow"]
fn a_secret_is_in_no_message_or_record_even_if_an_earlier_release_wrote_it() {
    const PASSWORD: &str = "Tr0ub4dor";
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    let notify = format!("--notify={}/json", hook.url);
    let assert_masked = || {
        home.text(&["doctor", "--bundle=bundle.json"]);
        let mut texts =
            vec![hook.bodies("/json").concat(), fs::read_to_string(home.path("bundle.json")).unwrap()];
        assert!(!home.text(&["cluster", "status"]).contains(PASSWORD));
        for command in ["status", "schedule history", "schedule log"] {
            texts.push(home.text(&Vec::from_iter(command.split(' '))));
        }
        texts
            .iter()
            .for_each(|text| assert!(text.contains("token ***") && !text.contains(PASSWORD), "{text}"));
    };
    home.install("dump", &format!("echo bad token {PASSWORD} >&2; exit 1"));
    let refusing = format!("--notify={}/slow", hook.url);
    // The job does not know the password yet, so it is recorded as an earlier release did.
    home.ok(&["schedule", "source", "--before=dump", &refusing]);
    home.fails(&["schedule", "run"], 1, PASSWORD);
    let variable = format!("--env=URL=postgres://shop:{PASSWORD}%x@db/shop");
    home.ok(&["schedule", "source", &refusing, &notify, &variable]);
    failed(home.timer(0).output().unwrap(), 1, "cannot notify");
    let retried = hook.bodies("/slow").pop().unwrap();
    assert!(retried.contains("token ***") && !retried.contains(PASSWORD), "{retried}");
    assert_masked();

    home.fails(&["schedule", "run"], 1, "bad token ***");
    assert_masked();
    let log = fs::read_to_string(home.path(".local/state/farshore/jobs/agent/runs/source/2.log")).unwrap();
    assert!(log.contains("token ***") && !log.contains(PASSWORD), "{log}");
}
