//! What must stay on the machine, or off its disk: the passphrase, and the names in paths.

use crate::harness::home::{Home, JOBS, PASSPHRASE, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::terminal::Terminal;
use crate::harness::{block_on, farshore};
use farshore_client::Client;
use farshore_core::catalogue::JobReport;
use serde_json::Value;
use std::fs;
use std::process::Command;

const SAVED: &str = ".local/share/farshore/secrets/0123abcd.passphrase";
const FOLDER: &str = "divorce-lawyer";

/// The files below these directories that contain the text.
fn files_with(home: &Home, text: &str, dirs: &[&str]) -> String {
    let found = home.enter(Command::new("grep")).args(["-rlaF", text]).args(dirs).output().unwrap();
    String::from_utf8(found.stdout).unwrap()
}

/// Runs a command that must succeed without the passphrase.
fn unattended(home: &Home, args: &[&str]) -> String {
    passed(home.enter(farshore()).args(args).output().unwrap())
}

fn keys(home: &Home, secret: &[&str]) -> Vec<Value> {
    home.json(&[secret, &["key", "list"]].concat()).as_array().unwrap().clone()
}

fn jobs_in_cluster(home: &Home) -> Vec<String> {
    let jobs = home.json(&["agent", "status"]);
    jobs.as_array().unwrap().iter().map(|job| job["job"].as_str().unwrap().into()).collect()
}

/// Replaces the line of a file of jobs that sets this key.
fn replace_line(home: &Home, file: &str, key: &str, new: &str) {
    let text = fs::read_to_string(home.path(file)).unwrap();
    home.write(file, text.replace(text.lines().find(|line| line.starts_with(key)).unwrap(), new));
}

/// Has a file of jobs use a saved passphrase, as earlier releases did.
fn save_passphrase(home: &Home, file: &str) {
    home.write(SAVED, format!("{PASSPHRASE}\n"));
    replace_line(home, file, "key_file", &format!("password_file = {:?}", home.path(SAVED)));
}

#[test]
fn jobs_have_a_key_of_their_own_and_no_folder_name_reaches_a_store() {
    let home = Home::set_up(&STORES);
    home.write(&format!("{FOLDER}/letter"), "x");
    home.ok(&["schedule", FOLDER]);
    home.ok(&["schedule", "source", "--name=nightly"]);
    unattended(&home, &["schedule", "run", FOLDER]);
    assert_eq!(home.json(&["snapshots", &format!("--tag=job-{FOLDER}")]).as_array().unwrap().len(), 1);
    let names = jobs_in_cluster(&home);
    assert!(names[0].starts_with("id-") && names[1] == "nightly", "{names:?}");

    // The cause of a failure names the folder, and the job keeps its alias with other paths.
    fs::rename(home.path(FOLDER), home.path("moved")).unwrap();
    home.fails(&["schedule", "run", FOLDER], 1, FOLDER);
    for command in [&["status"][..], &["cluster", "status"]] {
        let text = home.text(command);
        assert!(text.contains(&format!("job {FOLDER} ")) && !text.contains(&names[0]), "{text}");
    }
    home.ok(&["schedule", "--name", FOLDER, "moved"]);
    assert_eq!(jobs_in_cluster(&home), names);

    home.wait_until_stopped();
    assert_eq!(files_with(&home, FOLDER, &["a", "b", "c"]), "");
    assert_ne!(files_with(&home, "nightly", &["a", "b", "c"]), "", "the search finds a job's name");
    assert_eq!(files_with(&home, PASSPHRASE, &["."]), "");
}

#[test]
#[ignore = "slow"]
fn a_job_of_an_earlier_release_takes_an_alias_and_leaves_no_row() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--keep-last=1"]);
    replace_line(&home, JOBS, "alias", "alias = 'source'");
    home.ok(&["schedule", "run"]);
    replace_line(&home, JOBS, "alias", "");
    home.keep_running();
    let known = jobs_in_cluster(&home);
    assert!(known.contains(&"source".into()), "{known:?}");
    // The alias that the job was created with is no part of that past.
    block_on(async {
        let client = Client::from_profile(&home.cluster().join("profile.toml")).await.unwrap();
        let repo = client.find_repository("main").await.unwrap().id();
        client
            .operator()
            .unwrap()
            .report_job(repo, &known[0].parse().unwrap(), JobReport::Gone)
            .await
            .unwrap();
    });

    unattended(&home, &["schedule", "run"]);
    let known = jobs_in_cluster(&home);
    assert!(known.len() == 1 && known[0].starts_with("id-"), "{known:?}");
    assert_eq!(home.json(&["snapshots"]).as_array().unwrap().len(), 1, "its retention goes on");
    let status = home.json(&["status"]);
    assert_eq!(status["machines"][0]["job"], "source");
    assert!(!status["problems"].to_string().contains("BACKUP_FORGOTTEN"), "{status}");
}

#[test]
#[ignore = "slow"]
fn a_saved_passphrase_goes_only_when_the_user_has_typed_it() {
    let home = Home::set_up(&STORES);
    home.ok(&["-r", "other", "init"]);
    home.ok(&["schedule", "source"]);
    home.ok(&["-r", "other", "schedule", "source", "--name=second"]);
    home.ok(&["schedule", "--config=more.toml", "source", "--name=third"]);
    [JOBS, "more.toml"].into_iter().for_each(|file| save_passphrase(&home, file));
    let run_all = || {
        for args in [&["source"][..], &["second"], &["third", "--config=more.toml"]] {
            unattended(&home, &[&["schedule", "run"], args].concat());
        }
    };
    run_all();
    unattended(&home, &["snapshots", "--password-file", SAVED]);
    unattended(&home, &["snapshots", "--password-command", &format!("cat {SAVED}")]);
    passed(home.command().env("FARSHORE_PASSWORD", "a typo").arg("schedule").output().unwrap());
    assert!(home.path(SAVED).exists());

    let mut terminal = Terminal::start(&home, "snapshots");
    terminal.answer("repository passphrase: ", PASSPHRASE);
    assert_eq!(terminal.exit_code(), Some(0));
    assert_eq!(files_with(&home, PASSPHRASE, &["."]), "");
    run_all();
}

#[test]
#[ignore = "slow"]
fn jobs_outlast_a_new_passphrase_and_a_removed_key_of_theirs_stays_removed() {
    let home = Home::set_up(&STORES);
    home.ok(&["-r", "other", "init"]);
    home.ok(&["schedule", "source"]);
    home.ok(&["-r", "other", "schedule", "source", "--name=second"]);
    let listed = keys(&home, &[]);
    assert_eq!(listed.len(), 2, "one key serves both repositories");
    let secrets = home.path(".local/share/farshore/secrets").read_dir().unwrap();
    let key = secrets.flatten().map(|entry| entry.path()).find(|path| path.extension().unwrap() == "key");
    fs::copy(key.unwrap(), home.path("stolen.key")).unwrap();
    home.ok(&["key", "remove", listed[1]["id"].as_str().unwrap()]);
    home.ok(&["schedule", "--name=source"]);
    unattended(&home, &["schedule", "run", "source"]);
    home.fails(&["--key-file=stolen.key", "snapshots"], 12, "wrong password");

    save_passphrase(&home, JOBS);
    home.ok(&["key", "passwd", "--new-password-command=echo another one"]);
    home.fails(&["-r", "other", "snapshots"], 12, "wrong password");
    assert_eq!(files_with(&home, PASSPHRASE, &["."]) + &files_with(&home, "another one", &["."]), "");
    ["source", "second"].into_iter().for_each(|job| _ = unattended(&home, &["schedule", "run", job]));
}

#[test]
#[ignore = "slow"]
fn jobs_that_may_add_no_key_save_no_passphrase_either() {
    let home = Home::set_up(&STORES);
    home.ok(&["key", "add", "--put-only", "--new-password-command=echo only for adding"]);
    passed(
        home.command()
            .env("FARSHORE_PASSWORD", "only for adding")
            .args(["schedule", "source"])
            .output()
            .unwrap(),
    );
    unattended(&home, &["schedule", "run"]);
    assert_eq!(files_with(&home, "only for adding", &["."]), "");
}

#[test]
#[ignore = "slow"]
fn a_new_passphrase_after_a_recovery_removes_the_key_of_the_lost_jobs() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run"]);
    let lost = keys(&home, &[])[1]["id"].clone();
    let names = jobs_in_cluster(&home);
    home.wait_until_stopped();
    [".local", ".config"].into_iter().for_each(|dir| fs::remove_dir_all(home.path(dir)).unwrap());
    home.run_setup(&[&["--recover", "--yes"], &STORES[..]].concat());
    assert_eq!(jobs_in_cluster(&home), names);
    assert_eq!(keys(&home, &[]).len(), 3);

    home.write("new", "another one");
    home.ok(&["key", "passwd", "--new-password-file=new"]);
    let left = keys(&home, &["--password-file=new"]);
    assert!(left.len() == 2 && left.iter().all(|key| key["id"] != lost), "{left:?}");
    unattended(&home, &["schedule", "run"]);
}

#[test]
#[ignore = "slow"]
fn a_passphrase_command_has_the_size_limit_of_a_file() {
    let home = Home::set_up(&STORES[..1]);
    let output = home.run(&["snapshots", "--password-command=exec head -c 100000000 /dev/zero"]);
    failed(output, 12, "it is larger than");
}
