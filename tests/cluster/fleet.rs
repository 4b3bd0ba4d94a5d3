//! One operator and several invited machines: their settings, their findings and their keys.

use crate::harness::runner::Ran;
use crate::harness::ssh::with_ssh;
use crate::harness::{Dev, farshore, noise, temp_dir, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// The machines are `m1`, `m2` and so on.
struct Fleet {
    dev: Dev,
    dir: tempfile::TempDir,
}

impl Fleet {
    fn start(regions: &str) -> Self {
        let dir = temp_dir();
        let dev =
            Dev::start_with(&dir.path().join("dev"), &["--regions", regions, "--nodes-per-region", "1"]);
        dev.init();
        Fleet { dev, dir }
    }

    fn operate(&self, args: &[&str]) -> Ran {
        Ran::of(with_ssh(self.dir.path(), args).envs(self.dev.env()).current_dir(self.dir.path()))
    }

    fn invite(&self, machines: &[u8], further: &str) -> Ran {
        let lines = String::from_iter(machines.iter().map(|at| format!("m{at} me@127.0.1.{at}\r\n")));
        fs::write(self.dir.path().join("hosts"), lines + further).unwrap();
        let ran = self.operate(&["invite", "--hosts", "hosts"]);
        for at in machines {
            fs::create_dir_all(self.source(*at)).unwrap();
            fs::write(self.source(*at).join("file"), noise(at, 50_000)).unwrap();
        }
        ran
    }

    fn source(&self, machine: u8) -> PathBuf {
        self.dir.path().join(format!("127.0.1.{machine}/private"))
    }

    fn on(&self, machine: u8, args: &[&str]) -> Ran {
        let home = self.dir.path().join(format!("127.0.1.{machine}"));
        Ran::of(
            farshore()
                .args(args)
                .env_clear()
                .env("PATH", "/usr/bin:/bin")
                .env("HOME", &home)
                .current_dir(&home),
        )
    }

    fn run_job(&self, machine: u8, flags: &[&str]) -> Ran {
        self.on(machine, &[&["schedule", "private", "--name=job", "--no-timer"], flags].concat()).ends(0, "");
        self.on(machine, &["schedule", "run"])
    }

    fn selected(&self, state: &str) -> Vec<String> {
        let rows = self.dev.json(&["status", "--state", state])["machines"].as_array().unwrap().clone();
        rows.iter().map(|row| row["repository"].as_str().unwrap().into()).collect()
    }

    fn snapshots(&self, machine: &str) -> usize {
        self.dev.json(&["-r", machine, "snapshots"]).as_array().unwrap().len()
    }
}

#[test]
#[ignore = "slow"]
fn a_policy_for_the_fleet_holds_for_earlier_and_later_machines() {
    let mut fleet = Fleet::start("4");
    fleet.invite(&[1], "").ends(0, "");
    fleet.on(1, &["backup", "private"]).ends(0, "");
    assert!(fleet.dev.ok(&["policy", "--survive", "1 region"]).contains("not the other repository: m1"));
    fleet.dev.fails(&["fleet", "set", "--survive", "4 regions"], 1, "");
    assert!(
        fleet.dev.ok(&["fleet", "set", "--survive", "2 regions"]).contains("KiB of m1 in the background")
    );
    fleet.invite(&[2], "").ends(0, "");
    fleet.on(2, &["backup", "private"]).ends(0, "");
    fleet.dev.ok(&["-r", "m1", "policy", "--wait", "2m"]);
    let regions = fleet.dev.json(&["cluster", "status"])["regions"].clone();
    for region in &regions.as_array().unwrap()[..2] {
        fleet.dev.kill_region(region["region"].as_str().unwrap());
    }
    for machine in [1, 2] {
        let mut restore = fleet.dev.command();
        restore.args(["--stale", "--no-cache", "-r", &format!("m{machine}")]);
        crate::harness::runner::assert_restores(&mut restore, &fleet.source(machine));
    }
}

#[test]
#[ignore = "slow"]
fn a_hardened_machine_cannot_forget_and_nothing_is_forgotten_without_a_word() {
    let fleet = Fleet::start("3");
    let said = fleet.invite(&[1, 2], "lost gone@localhost").ends(13, "not invited: lost");
    assert!(said.contains("2 have joined, 0 were members, and 1 failed"), "{said}");
    assert!(fleet.invite(&[1, 2], "").ends(0, "").contains("0 have joined, 2 were members"));
    for _ in 0..3 {
        fleet.on(1, &["backup", "private"]).ends(0, "");
    }
    fleet.dev.ok(&["fleet", "set", "--only", "m2", "--keep-last", "9"]);
    fleet.dev.ok(&["fleet", "set", "--lock", "1d"]);
    let harden = ["fleet", "set", "--hardened", "--keep-last", "2"];
    let said = fleet.operate(&harden).ends(1, "add --yes");
    assert!(said.contains("FORGETS 1 snapshot of m1") && said.contains("--override: m2"), "{said}");
    assert_eq!(fleet.dev.json(&["fleet"])["settings"]["role"], "backup");
    fleet.dev.ok(&[&harden[..], &["--yes"]].concat());
    let unlock = ["fleet", "set", "--lock", "none", "--bypass-governance"];
    assert!(fleet.operate(&unlock).ends(1, "add --yes").contains("FORGETS 1 snapshot of m1"));
    fleet.dev.ok(&[&unlock[..], &["--yes"]].concat());
    wait_for("the cluster applies its retention", || fleet.snapshots("m1") == 2);
    assert_eq!(fleet.selected("differs"), ["m2"]);

    fleet.invite(&[3], "").ends(0, "");
    fleet.operate(&["invite", "m1", "--ssh", "me@127.0.1.1"]).ends(0, "");
    for machine in [1, 3] {
        // The job's own rule is refused, which is no failure here.
        fleet.run_job(machine, &["--keep-last=1"]).ends(0, "");
        fleet.run_job(machine, &[]).ends(0, "");
        fleet.on(machine, &["forget", "latest"]).ends(16, "");
    }
    assert_eq!(fleet.snapshots("m3"), 2);
    fleet.dev.ok(&["cluster", "grant", "m3", "backup"]);
    assert!(fleet.dev.ok(&["fleet", "set", "--hardened"]).contains("CAN STILL FORGET"));
    assert_eq!(fleet.selected("differs"), ["m2", "m3"]);
    assert!(fleet.on(3, &["schedule", "--name=job", "--no-timer"]).out.contains("daily, within 4 h"));
    assert!(!fleet.on(3, &["schedule", "--name=job", "--no-timer", "--at=02:30"]).out.contains("within"));
}

#[test]
#[ignore = "slow"]
fn the_operator_sees_what_each_machine_knows_and_the_nodes_no_path() {
    let fleet = Fleet::start("3");
    fleet.invite(&[1, 2, 3, 4, 5, 6, 7], "").ends(0, "");
    for machine in 1..=4 {
        fleet.run_job(machine, &["--before", "echo no route to the-secret-share >&2; false"]).ends(1, "");
    }
    fleet.run_job(5, &[]).ends(0, "");
    fleet.on(5, &["schedule", "pause"]).ends(0, "");
    fleet.run_job(6, &[]).ends(0, "");
    fs::remove_dir_all(fleet.source(6)).unwrap();
    assert_ne!(fleet.on(6, &["schedule", "run"]).code, 0);

    let status = fleet.dev.text(&["status"]);
    for part in [
        "7 machines with 6 jobs: 5 failed, 1 paused, 1 unscheduled",
        "4 jobs failed because the before hook failed",
        "the source is missing, empty or unreadable",
        "machine m7 has no backup and no job",
    ] {
        assert!(status.contains(part), "{part}: {status}");
    }
    assert_eq!(fleet.selected("before-hook"), ["m1", "m2", "m3", "m4"]);
    assert_eq!(fleet.selected("JOB_PAUSED,no-backup"), ["m5", "m7"]);
    fleet.dev.fails(&["status", "--state", "faild"], 1, "there is no state");
    let codes = fleet.dev.json(&["cluster", "status"])["codes"].to_string();
    assert!(codes.contains("JOB_PAUSED") && !codes.contains("secret"), "{codes}");
    let runs = fleet.dev.json(&["fleet", "runs", "m2"]);
    assert!(runs[0]["log"].as_str().unwrap().contains("no route to the-secret-share"), "{runs}");
    let search = std::process::Command::new("grep")
        .args(["-rl", "the-secret-share"])
        .arg(fleet.dir.path().join("dev"))
        .output();
    assert_eq!(search.unwrap().status.code(), Some(1));

    fleet.run_job(2, &["--before="]).ends(0, "");
    fleet.on(5, &["schedule", "resume"]).ends(0, "");
    assert_eq!(fleet.selected("ok"), ["m2", "m5"]);
}

#[test]
#[ignore = "slow"]
fn one_command_checks_all_repositories_and_one_changes_their_passphrase() {
    let fleet = Fleet::start("3");
    fleet.invite(&[1, 2], "").ends(0, "");
    fleet.on(1, &["backup", "private"]).ends(0, "");
    assert!(fleet.dev.ok(&["check"]).contains("not the 2 other repositories: m1, m2"));
    assert!(fleet.dev.ok(&["check", "--all", "--read-data"]).ends_with("no errors in 3 repositories\n"));

    // An interruption has left one machine with the new passphrase.
    fs::write(fleet.dir.path().join("new"), "the new one").unwrap();
    fleet.operate(&["-r", "m1", "key", "passwd", "--new-password-file=new"]).ends(0, "OLD passphrase");
    fleet.dev.fails(&["check", "--all"], 12, "1 had errors or could not be checked: m1");
    fleet.operate(&["key", "passwd", "--all", "--new-password-file=new"]).ends(0, "");
    fleet.dev.fails(&["check", "--all"], 12, "3 had errors");
    let checked = fleet.operate(&["check", "--all", "--json", "--password-file=new"]).ends(0, "");
    let lines = checked.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let names = Vec::from_iter(lines.map(|line| line["repository"].clone()).filter(Value::is_string));
    assert_eq!(json!(names), json!(["dev", "m1", "m2"]));
    fleet.on(1, &["backup", "private"]).ends(0, "");
}
