//! Jobs, their timer, and the causes of their failures.

use crate::client::console::Console;
use crate::harness::bad_machine;
use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::smtp::Mailbox;
use std::fs;
use std::process::Command;

const CAUSE: &str = "pg_dump: connection refused";

fn jobs(home: &Home) -> String {
    fs::read_to_string(home.path(JOBS)).unwrap()
}

#[test]
#[ignore = "slow"]
fn the_cause_of_a_failure_reaches_the_mail_the_status_and_the_list_of_runs() {
    let home = Home::set_up(&STORES);
    let mailbox = Mailbox::start();
    home.install("pg_dump", &format!("echo '{CAUSE}' >&2; exit 1"));
    home.ok(&["schedule", "source", "--before=pg_dump", "--keep-last=1", "--notify", &mailbox.target]);
    failed(home.run(&["schedule", "run", "source"]), 1, CAUSE);
    mailbox.wait_for(CAUSE);
    for command in ["status", "schedule", "schedule history", "schedule log source"] {
        let text = home.text(&Vec::from_iter(command.split(' ')));
        assert!(text.contains(CAUSE), "{command}: {text}");
    }

    home.ok(&["schedule", "--name=source", "--before="]);
    (0..2).for_each(|_| _ = home.ok(&["schedule", "run", "source"]));
    assert!(!home.text(&["status"]).contains(CAUSE));
    assert_eq!(home.json(&["schedule", "history"]).as_array().unwrap().len(), 3);
    assert_eq!(home.json(&["snapshots"]).as_array().unwrap().len(), 1);

    fs::rename(home.path("source"), home.path("moved")).unwrap();
    std::os::unix::fs::symlink("moved", home.path("source")).unwrap();
    failed(home.run(&["schedule", "run", "source"]), 1, "symbolic link");
    assert!(home.ok(&["find", "file"]).contains("source/file"), "retention has kept the last good backup");
}

#[test]
fn the_crontab_line_runs_a_job_once_its_condition_holds() {
    let home = Home::set_up(&STORES);
    let printed = home.ok(&["schedule", ".", "--name=all", "--at=* * * * *", "--only-if=test -e ~/ready"]);
    let line = printed.lines().find_map(|line| line.trim().strip_prefix("*/1 * * * * ")).unwrap();
    let library = bad_machine(&home.path("bin"));
    let later = home.path("a minute later");
    let tick = || {
        let mut cron = home.enter(Command::new("sh"));
        cron.env("LD_PRELOAD", &library).env("BAD_CLOCK_S", "61").env("BAD_CLOCK_IF", &later);
        assert_eq!(passed(cron.args(["-c", line]).output().unwrap()), "");
        home.json(&["schedule", "list"])[0].take()
    };
    tick();
    fs::write(&later, "").unwrap();
    assert_eq!(tick()["waits_for"], "its condition");
    assert!(tick()["last_run"].is_null());
    home.write("ready", "");
    assert_eq!(tick()["last_run"]["exit_code"], 0);
    let saved = home.ok(&["ls", "latest"]);
    assert!(
        saved.contains("source/file") && !saved.contains("secrets/") && !saved.contains(".shard"),
        "{saved}"
    );
}

#[test]
#[ignore = "slow"]
fn jobs_written_by_hand_stay_and_a_wrong_passphrase_is_noticed() {
    let home = Home::set_up(&STORES);
    failed(
        home.command().env("FARSHORE_PASSWORD", "typo").args(["schedule", "source"]).output().unwrap(),
        12,
        "wrong password",
    );
    assert!(!home.path(JOBS).exists());
    home.ok(&["schedule", "source"]);
    let own = format!(
        "\n# Mine.\n[[job]]\nname = 'own'\npaths = [{:?}] # all of it\nschedule = 'weekly'\n",
        home.path("bin")
    );
    home.write(JOBS, jobs(&home) + &own);
    home.ok(&["schedule", "source", "--at=02:30"]);
    assert_eq!(home.json(&["schedule", "list"]).as_array().unwrap().len(), 2);
    let before = jobs(&home);
    for (flag, says) in [("--at=dayly", "dayly"), ("--keep-daily=x", "keep"), ("sorce", "sorce")] {
        failed(home.run(&["schedule", "source", flag]), 1, says);
    }
    assert_eq!(jobs(&home), before);
    home.ok(&["schedule", "remove", "source"]);
    assert!(jobs(&home).contains(&own) && !jobs(&home).contains("02:30"), "{}", jobs(&home));

    let check = ["agent", "run", "--check", "--config", JOBS];
    home.ok(&check);
    let secret = home.path(".local/share/farshore/secrets").read_dir().unwrap().next().unwrap().unwrap();
    fs::write(secret.path(), "changed").unwrap();
    failed(home.run(&check), 12, "job own cannot open its repository");
}

#[test]
#[ignore = "slow"]
fn the_console_sets_no_command() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--before=true"]);
    home.write(
        JOBS,
        jobs(&home)
            + "[[job]]\nname = 'dump'\nschedule = 'daily'\nflags = ['--stdin-from-command', '--', 'true']\n",
    );
    let console = Console::of_command(&mut home.command());
    let source = home.path("source");
    let fields = "before=planted&finally=planted&only_if=planted&flags=planted&notify=planted";
    assert!(
        console
            .post("save-job", &format!("job=source&at=weekly&paths={}&{fields}", source.display()))
            .contains(" 303 ")
    );
    console.post("save-job", "job=dump&at=weekly&paths=/bin/sh");
    console.post("save-job", "name=new&at=weekly&paths=--stdin-from-command%0A/bin/sh");
    let saved = jobs(&home);
    assert!(saved.contains("weekly") && saved.contains("before = \"true\""), "{saved}");
    assert!(!saved.contains("planted") && !saved.contains("/bin/sh"), "{saved}");
}
