//! A job runs the same way wherever it is started, and beside other jobs and machines.

use crate::client::notifications::Receiver;
use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::objects::{Object, Objects};
use crate::harness::runner::{failed, passed};
use crate::harness::smtp::Mailbox;
use crate::harness::{Repo, wait_for};
use std::fs;
use std::process::Command;

#[test]
#[ignore = "slow"]
fn the_timer_and_a_trial_give_a_dump_the_same_directory_and_variables() {
    let home = Home::set_up(&STORES);
    home.install("dump", "pwd; env | grep -v ^FARSHORE_ | sort");
    let variables = [("PGHOST", "db"), ("NAMED", "a 'b'"), ("OWN", "c"), ("TOKEN", "unrelated")];
    let mut shell = home.command();
    shell.envs(variables).current_dir(home.path("source"));
    let job = ["--name=db", "--env=OWN", "--before=test -n \"$NAMED\"", "--stdin-from-command", "--", "dump"];
    passed(shell.args(["schedule", "--limit-upload=9M", "--compression=max"]).args(job).output().unwrap());
    let saved = fs::read_to_string(home.path(JOBS)).unwrap();
    assert!(saved.contains("--limit-upload=9M") && saved.contains("--compression=max"), "{saved}");

    passed(
        home.command().env("PGHOST", "other").args(["schedule", "--name=db", "--at=02:30"]).output().unwrap(),
    );
    passed(home.command().env("ONLY_HERE", "1").args(["schedule", "run"]).output().unwrap());
    let tried = home.ok(&["dump", "latest", "/stdin"]);
    passed(home.timer(25).output().unwrap());
    assert_eq!(
        (home.results("db"), home.ok(&["dump", "latest", "/stdin"])),
        (vec!["good".to_owned(); 2], tried.clone())
    );
    assert!(tried.starts_with(&format!("{}\n", home.path("source").display())), "{tried}");
    assert!(["PGHOST=db", "NAMED=a 'b'", "OWN=c"].iter().all(|set| tried.contains(set)), "{tried}");
    assert!(!tried.contains("TOKEN") && !tried.contains("ONLY_HERE"), "{tried}");
}

#[test]
#[ignore = "slow"]
fn a_job_takes_the_flags_and_sources_of_a_backup() {
    let home = Home::set_up(&STORES);
    let objects = Objects::start();
    home.write("source/skipped", "x");
    home.write("patterns", "skipped\n");
    for (flag, says) in
        [("--exclude-file=typo", "typo"), ("--compression=most", "most"), ("--files-from=-", "give a file")]
    {
        failed(home.run(&["schedule", "source", flag]), 1, says);
    }
    home.ok(&["schedule", "source", "-x", "--exclude-file=patterns", "--tag=mine"]);
    home.ok(&["schedule", "run", "source"]);
    assert!(!home.ok(&["ls", "latest", "--tag=mine"]).contains("skipped"));
    home.ok(&["schedule", "source", "--one-file-system=false", "--exclude-file="]);
    assert!(fs::read_to_string(home.path(JOBS)).unwrap().contains(r#"flags = ["--tag=mine"]"#));

    objects.bucket().objects.insert("data/report".into(), Object::of("figures"));
    passed(home.command().envs(objects.variables()).args(["schedule", "s3://b/data"]).output().unwrap());
    assert!(!fs::read_to_string(home.path(JOBS)).unwrap().contains("AWS_"));
    let variables = fs::read_to_string(home.path(".local/share/farshore/secrets/job.data.env")).unwrap();
    assert!(
        objects.variables().iter().all(|(name, value)| variables.contains(&format!("{name}='{value}'"))),
        "{variables}"
    );
    home.ok(&["schedule", "run", "data"]);
    assert!(home.ok(&["ls", "latest"]).contains("report"));
}

#[test]
#[ignore = "slow"]
fn a_failing_last_hook_leaves_a_good_snapshot() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--no-timer", "--keep-last=1", "--finally=test ! -e source/new"]);
    home.ok(&["schedule", "run"]);
    home.write("source/new", "new");
    home.fails(&["schedule", "run"], 1, "the finally hook failed");
    assert!(!home.json(&["snapshots"]).to_string().contains("farshore:failed"));
    home.ok(&["restore", "--all", "--target=back"]);
}

#[test]
#[ignore = "slow"]
fn the_stored_policy_waits_for_the_result_of_a_run() {
    let home = Home::set_up(&STORES);
    let after = format!("--after='{}' maintain; test ! -e source/bad", env!("CARGO_BIN_EXE_farshore"));
    home.ok(&["schedule", "source", "--no-timer", &after]);
    home.ok(&["forget", "--keep-last=1", "--set-policy"]);
    assert!(home.ok(&["schedule", "source", "--no-timer"]).contains("what the retention policy keeps"));
    let kept = || {
        home.ok(&["maintain"]);
        home.json(&["snapshots"]).as_array().unwrap().len()
    };
    home.back_up();
    for good in ["a manual backup", "an earlier run"] {
        home.write("source/bad", "bad");
        home.fails(&["schedule", "run"], 1, "the after hook failed");
        assert_eq!(kept(), 2, "the failed one, and that of {good}");
        fs::remove_file(home.path("source/bad")).unwrap();
        home.ok(&["schedule", "run"]);
        assert_eq!(kept(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn forget_during_a_first_run_keeps_the_backup_before_it() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.ok(&["schedule", "source", "--no-timer", WAITING_HOOK]);
    let mut run = run_until_hook(&home);
    assert!(home.ok(&["forget", "--keep-last=1"]).contains("keep 2 snapshots"));
    fs::remove_file(home.path("wait")).unwrap();
    assert!(run.wait().unwrap().success());
    assert!(home.ok(&["forget", "--keep-last=1"]).contains("remove 1 snapshot"));
}

const WAITING_HOOK: &str = "--after=touch checking; while test -e wait; do sleep 1; done";

/// Starts a run, and returns once its [`WAITING_HOOK`] waits for the removal of `wait`.
fn run_until_hook(home: &Home) -> std::process::Child {
    home.write("wait", "");
    let _ = fs::remove_file(home.path("checking"));
    let run = home.command().args(["schedule", "run", "--quiet"]).spawn().unwrap();
    wait_for("the hook starts", || home.path("checking").exists());
    run
}

#[test]
#[ignore = "slow"]
fn a_run_that_is_killed_during_its_hook_displaces_no_good_snapshot() {
    let home = Home::set_up(&STORES);
    let kill_a_run = || {
        let mut run = run_until_hook(&home);
        run.kill().unwrap();
        run.wait().unwrap();
        fs::remove_file(home.path("wait")).unwrap();
    };
    let failed = || {
        let all = home.json(&["snapshots"]);
        Vec::from_iter(all.as_array().unwrap().iter().map(|one| one.to_string().contains("farshore:failed")))
    };
    home.ok(&["schedule", "source", "--no-timer", "--keep-last=2", WAITING_HOOK]);
    home.ok(&["schedule", "run"]);
    kill_a_run();
    home.ok(&["schedule", "run"]);
    assert_eq!(failed(), [false, true, false]);
    kill_a_run();
    assert_eq!(home.json(&["snapshots"])[3]["result"], "unconfirmed");
    home.ok(&["schedule", "remove", "source"]);
    assert_eq!(failed(), [false, true, false, true], "the removal ends its run");
    assert!(!home.text(&["status"]).contains("running"));
    home.ok(&["forget", "--keep-last=1"]);
    assert_eq!(failed().len(), 2, "the last good one and the killed one");
}

#[test]
#[ignore = "slow"]
fn the_preview_of_the_stored_policy_keeps_the_last_snapshot_of_a_removed_job() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--no-timer"]);
    home.ok(&["schedule", "run"]);
    home.ok(&["schedule", "remove", "source"]);
    home.back_up();
    home.ok(&["forget", "--keep-last=1", "--set-policy"]);
    home.ok(&["maintain"]);
    assert!(home.ok(&["forget", "--use-policy", "--dry-run"]).contains("keep 2 snapshots"));
}

#[test]
#[ignore = "slow"]
fn the_stored_policy_keeps_the_good_snapshots_of_a_put_only_job() {
    let home = Home::set_up(&STORES);
    home.ok(&["key", "add", "--put-only", "--new-key-file=web.key"]);
    home.ok(&["forget", "--keep-last=2", "--set-policy"]);
    let job = ["--key-file=web.key", "schedule", "source", "--no-timer", "--after=test ! -e source/bad"];
    passed(home.command().args(job).env_remove("FARSHORE_PASSWORD").output().unwrap());
    let kept = || {
        home.ok(&["maintain"]);
        home.json(&["snapshots"]).as_array().unwrap().len()
    };
    home.ok(&["schedule", "run"]);
    home.ok(&["schedule", "run"]);
    home.write("source/bad", "bad");
    for count in [3, 4, 4] {
        home.fails(&["schedule", "run"], 1, "the after hook failed");
        assert_eq!(kept(), count, "both good ones, and up to two failed ones");
    }
    home.ok(&["forget", "--keep-last=2"]);
    assert_eq!(kept(), 4, "forget keeps them too");
    fs::remove_file(home.path("source/bad")).unwrap();
    home.ok(&["schedule", "run"]);
    let results = || {
        home.ok(&["maintain"]);
        Vec::from_iter(home.json(&["snapshots"]).as_array().unwrap().iter().map(|one| one["result"].clone()))
    };
    assert_eq!(results(), ["good", "failed", "good"], "a later success does not make them good");
    home.write("source/bad", "bad");
    for _ in 0..2 {
        home.fails(&["schedule", "run"], 1, "the after hook failed");
    }
    home.ok(&["schedule", "remove", "source"]);
    assert!(!home.text(&["status"]).contains("farshore schedule run"));
    assert_eq!(results(), ["good", "good", "failed", "failed"], "nor does the removal of the job");
}

#[test]
#[ignore = "slow"]
fn a_run_that_is_cancelled_during_its_hook_leaves_no_good_snapshot() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--no-timer", "--after=touch checking; sleep 900"]);
    let mut timer = home.timer(25).spawn().unwrap();
    wait_for("the hook starts", || home.path("checking").exists());
    home.ok(&["schedule", "cancel", "source"]);
    timer.wait().unwrap();
    assert!(home.json(&["snapshots"]).to_string().contains("farshore:failed"));
}

#[test]
#[ignore = "slow"]
fn hooks_can_attach_and_detach_the_stores() {
    let home = Home::set_up(&["a/x=./nas/a", "b/x=./nas/b", "c/x=./c"]);
    let hook = Receiver::start();
    let detach = format!("--finally=flock -n {} true; mv nas off", home.cluster().join("lock").display());
    home.ok(&[
        "schedule",
        "source",
        "--at=weekly",
        "--promised=",
        "--summary",
        "--before=mv off nas",
        &detach,
        "--notify",
        &format!("{}/json", hook.url),
    ]);
    home.wait_until_stopped();
    fs::rename(home.path("nas"), home.path("off")).unwrap();
    home.ok(&["schedule", "run"]);
    for days in [0, 2, 8] {
        passed(home.timer(24 * days).output().unwrap());
        assert!(!home.path("nas").exists());
    }
    assert!(home.results("source").iter().all(|result| result == "good"));
    let sent = hook.bodies("/json");
    assert!(sent.iter().all(|body| !body.contains("\"problem\"")), "{sent:?}");
    assert!(
        sent.iter().any(|body| body.contains("last backup: good") && body.contains("Restore test: passed")),
        "{sent:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_job_that_hangs_is_reported_holds_up_no_other_and_can_be_cancelled() {
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    let notify = format!("--notify={}/json", hook.url);
    home.ok(&[
        "schedule",
        "--name=hung",
        "--promised=1s",
        &notify,
        "--finally=touch thawed",
        "--stdin-from-command",
        "--",
        "sleep",
        "900",
    ]);
    let mut timer = home.timer(25).spawn().unwrap();
    hook.wait_for("RPO_MISSED", "new job hung");
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run", "source"]);
    assert_eq!(home.results("hung"), ["running"]);
    home.ok(&["schedule", "pause", "hung"]);
    home.ok(&["schedule", "cancel", "hung"]);
    assert!(home.path("thawed").exists() && home.text(&["schedule", "history"]).contains("it was cancelled"));
    assert!(timer.wait().unwrap().success());

    passed(home.timer(49).output().unwrap());
    assert_eq!(home.results("hung"), ["failed"], "it is paused");
    home.ok(&["schedule", "resume", "hung"]);
    let mut timer = home.timer(49).spawn().unwrap();
    wait_for("the missed run starts", || home.results("hung").len() == 2);
    home.ok(&["schedule", "remove", "hung"]);
    timer.wait().unwrap();
}

#[test]
#[ignore = "slow"]
fn the_watcher_reports_its_own_trouble() {
    let home = Home::set_up(&STORES);
    let mailbox = Mailbox::start();
    let status = |hours| passed(home.later(hours, &["status"]).output().unwrap()).replace("\n    ", " ");
    home.ok(&[
        "schedule",
        "source",
        "--keep-last=1",
        "--notify",
        &mailbox.target.replace("me@", "gone@example.org,me@"),
    ]);
    home.ok(&["schedule", "run"]);
    assert!(status(0).contains("the timer has never called"), "{}", status(0));
    passed(home.timer(0).output().unwrap());
    assert!(!status(0).contains("the timer has"), "{}", status(0));
    assert!(
        status(1).contains("has stopped calling") || status(1).contains("no timer has started it"),
        "{}",
        status(1)
    );

    let valid = fs::read_to_string(home.path(JOBS)).unwrap();
    home.write(JOBS, format!("{valid}\n[[job]\n"));
    failed(home.timer(25).output().unwrap(), 1, "gone@");
    mailbox.wait_for("a configuration cannot be used");
    home.write(JOBS, valid);
    assert_eq!((home.results("source").len(), home.json(&["snapshots"]).as_array().unwrap().len()), (2, 2));
    assert!(status(0).contains("not delivered to mailto:gone@example.org"), "{}", status(0));
}

#[test]
#[ignore = "slow"]
fn machines_with_the_same_line_have_their_own_jobs() {
    let repo = Repo::shared();
    let machine = |host: &str, before: &str| {
        let home = Home::empty();
        let run = |args: &[&str]| -> Command {
            let mut command = home.command();
            command.envs(repo.env()).env("FARSHORE_HOST", host).args(args);
            command
        };
        passed(run(&["schedule", "source", "--before", before]).output().unwrap());
        run(&["schedule", "run"]).output().unwrap().status.success()
    };
    assert_eq!([machine("db", "false | cat"), machine("web", "true")], [false, true]);
    let jobs: Vec<serde_json::Value> =
        serde_json::from_str(&repo.ok(&["agent", "status", "--json"])).unwrap();
    let has_failed = |end: &str| {
        jobs.iter().find(|job| job["job"].as_str().unwrap().contains(end)).unwrap()["failed"].is_object()
    };
    assert_eq!([has_failed(".db.id-"), has_failed(".web.id-")], [true, false]);
    jobs.iter()
        .filter(|job| job["repo"] == *repo.env()["FARSHORE_REPOSITORY"])
        .for_each(|job| _ = repo.ok(&["agent", "forget", job["job"].as_str().unwrap()]));
}
