//! The machine is lost, and the stores and the passphrase bring back its jobs and files.

use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::runner::{assert_restores, failed, passed};
use crate::harness::smtp::Mailbox;
use crate::harness::terminal::Terminal;
use crate::harness::{noise, succeed, temp_dir, tree_differences};
use farshore_client::testing::skip;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

const NAMES: [&str; 4] = ["documents", "photos", "mail", "code"];

/// A home whose stores lie outside it, and the paths of those.
fn set_up() -> (Home, tempfile::TempDir, [String; 3]) {
    let disks = temp_dir();
    let stores = ["usb", "nas", "office"].map(|name| format!("{}/{name}/farshore", disks.path().display()));
    (Home::set_up(&stores.each_ref().map(String::as_str)), disks, stores)
}

fn destroy(home: &Home) {
    home.stop_cluster(Signal::TERM);
    let entries = fs::read_dir(home.path(".")).unwrap().map(|entry| entry.unwrap().path());
    for path in entries.filter(|path| !path.ends_with("bin")) {
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
    }
}

/// Runs a job on a machine named `desk`, or returns false if this user cannot rename it.
fn run_on_desk(home: &Home, job: &str) -> bool {
    let run = |script: &str| {
        let mut command = home.enter(Command::new("unshare"));
        command.args(["--map-current-user", "--keep-caps", "--uts", "sh", "-c", script]);
        command.args([env!("CARGO_BIN_EXE_farshore"), job]).output()
    };
    let may_rename = run("hostname desk").is_ok_and(|output| output.status.success());
    let rename = if may_rename { "hostname desk;" } else { "" };
    let script = format!("{rename} exec \"$0\" schedule run \"$1\"");
    passed(if may_rename { run(&script).unwrap() } else { home.run(&["schedule", "run", job]) });
    may_rename
}

#[test]
#[ignore = "slow"]
fn two_commands_bring_back_four_jobs_under_another_host_name() {
    let (home, disks, stores) = set_up();
    let mailbox = Mailbox::start();
    home.write("patterns", "*.tmp\n");
    for name in NAMES {
        home.write(&format!("data/{name}/file"), noise(name, 200_000));
        let path = format!("data/{name}");
        let hook = format!("--before=echo {name} >>~/hooks");
        let flags = ["--keep-daily=7", "--exclude-file=patterns", "--notify", &mailbox.target];
        home.ok(&[&["schedule", &path, &hook], &flags[..]].concat());
    }
    if !NAMES.map(|name| run_on_desk(&home, name))[0] {
        skip("this user cannot give a process another host name");
    }
    let sheet = fs::read_to_string(home.cluster().join("recovery-sheet.txt")).unwrap();
    for text in ["Written on 20", "  main\n", ": code, documents, mail, photos\n", "any 2 of the 3 stores"] {
        assert!(sheet.contains(text), "{text}: {sheet}");
    }
    succeed(Command::new("cp").arg("-a").arg(home.path("data")).arg(disks.path()));
    destroy(&home);
    fs::remove_dir_all(&stores[0]).unwrap();
    let note = fs::read_to_string(format!("{}/FARSHORE-README.txt", stores[1])).unwrap();
    assert!(note.contains("setup --recover") && !note.contains(disks.path().to_str().unwrap()), "{note}");

    let mut setup = Terminal::start(&home, &format!("setup --recover {} {}", stores[1], stores[2]));
    setup.answer("Passphrase", "a wrong passphrase");
    setup.answer("Passphrase", "a long passphrase");
    setup.answer("Replace it with this machine?", "y");
    for name in NAMES {
        setup.expect(&format!("echo {name} >>~/hooks"));
        setup.answer("Enable them?", "y");
    }
    assert_eq!(setup.exit_code(), Some(0));
    println!("{}", setup.screen());
    home.stop_lingering();
    let _ = home.timer(25).output().unwrap();
    assert!(home.results("mail").is_empty() && !home.path("hooks").exists());
    failed(home.run(&["schedule", "run", "mail"]), 1, "until its files are back");

    println!("{}", home.ok(&["restore", "--all", "--target", "/"]));
    assert_eq!(tree_differences(&disks.path().join("data"), &home.path("data")), "");
    home.write("data/mail/new.tmp", "excluded");
    let _ = home.timer(0).output().unwrap();
    assert_eq!(NAMES.map(|name| home.results(name)), [["good"]; 4]);
    assert_eq!(fs::read_to_string(home.path("hooks")).unwrap().lines().count(), 4);
    let snapshots = home.json(&["snapshots"]);
    assert_eq!(snapshots.as_array().unwrap().len(), 8, "{snapshots}");
    for new in &snapshots.as_array().unwrap()[4..] {
        assert!(new["parent"].is_string() && new["hostname"] == snapshots[0]["hostname"], "{new}");
    }
    assert!(!home.ok(&["ls", "latest", "--tag=job-mail"]).contains("new.tmp"));
    let jobs = fs::read_to_string(home.path(JOBS)).unwrap();
    assert!(jobs.contains(&mailbox.target) && jobs.matches("--keep-daily=7").count() == 4, "{jobs}");
}

#[test]
#[ignore = "slow"]
fn data_that_was_pruned_before_a_recovery_raises_no_alarm() {
    let (home, _disks, [a, b, c]) = set_up();
    for version in ["first", "second"] {
        fs::remove_dir_all(home.path("source")).unwrap();
        home.write("source/file", noise(version, 200_000));
        home.back_up();
    }
    home.ok(&["forget", "--keep-last=1", "--purge"]);
    home.ok(&["prune"]);
    destroy(&home);
    home.ok(&["setup", "--recover", &a, &b, &c, "--yes"]);
    let status = home.text(&["status"]);
    let check = home.ok(&["check"]);
    assert!(
        !status.contains("cannot be read") && !check.contains("lacks full redundancy"),
        "{status}{check}"
    );
}

fn lose_machine(home: &Home) {
    home.stop_cluster(Signal::KILL);
    for lost in [".local", ".config"] {
        fs::remove_dir_all(home.path(lost)).unwrap();
    }
    // It exists only after a backup.
    let _ = fs::remove_dir_all(home.path(".cache"));
}

fn without_machine_and_store_c() -> Home {
    let home = Home::set_up(&STORES);
    home.write("source/file", noise("file", 2_000_000));
    home.back_up();
    home.wait_until_stopped();
    lose_machine(&home);
    fs::remove_dir_all(home.path("c")).unwrap();
    home
}

#[test]
#[ignore = "slow"]
fn a_backup_between_a_recovery_and_the_new_store_is_spread_over_it_on_the_same_day() {
    let home = without_machine_and_store_c();
    home.run_setup(&["--recover", STORES[0], STORES[1]]);
    home.write("source/later", noise("later", 2_000_000));
    failed(home.run(&["backup", "source"]), 14, "less redundancy");
    home.ok(&["setup", "d/x=./d"]);
    let sheet = fs::read_to_string(home.cluster().join("recovery-sheet.txt")).unwrap();
    assert!(sheet.contains("any 2 of the 3 stores"), "{sheet}");
    home.ok(&["maintain"]);
    assert_eq!(home.json(&["policy"])["recode"], 0);
}

#[test]
#[ignore = "slow"]
fn a_recovery_with_a_new_store_says_what_is_left_and_later_names_only_real_stores() {
    let home = without_machine_and_store_c();
    let said = home.text(&["setup", "--recover", STORES[0], STORES[1], "a/y=./d"]);
    assert!(said.contains("protects nothing until then"), "{said}");
    lose_machine(&home);
    let said = home.text(&["restore", "latest", "--target=back", "--store=./b"]);
    assert!(!said.contains("given copy of c/x"), "{said}");
}

#[test]
#[ignore = "slow"]
fn an_old_disk_does_not_stand_in_for_the_store_that_replaced_it() {
    let home = Home::set_up(&STORES);
    home.write("source/file", noise("file", 2_000_000));
    home.back_up();
    home.run_setup(&["d/x=./d"]);
    succeed(Command::new("cp").arg("-a").args([home.path("c"), home.path("old")]));
    home.ok(&["setup", "--remove", "c/x"]);
    lose_machine(&home);
    let said = home.text(&["setup", "--recover", "./a", "./b", "./old", "--dry-run"]);
    assert!(said.contains("d/x was not given"), "{said}");
}

/// Recovers, and returns whether the store c/x is doubted, and whether deletions are held back.
fn recover_from(home: &Home, stores: &[&str]) -> (bool, bool) {
    lose_machine(home);
    let said = home.text(&[&["setup", "--recover", "--yes"], stores].concat());
    let history = home.text(&["cluster", "history"]);
    (said.contains("store that was given as c/x"), history.contains("no pack is deleted"))
}

/// A home whose store c/x was replaced under the same label. The replaced disk is `old`.
fn with_replaced_disk() -> Home {
    let home = Home::set_up(&STORES);
    home.write("source/file", noise("file", 2_000_000));
    home.back_up();
    home.wait_until_stopped();
    fs::rename(home.path("c"), home.path("old")).unwrap();
    fs::create_dir(home.path("c")).unwrap();
    home.run_setup(&["--remove", "c/x", STORES[2]]);
    home
}

#[test]
#[ignore = "slow"]
fn a_replaced_disk_with_its_successors_label_holds_back_deletions() {
    for (third, is_doubted) in [("./old", true), ("./c", false)] {
        let home = with_replaced_disk();
        assert_eq!(recover_from(&home, &["./a", "./b", third]), (is_doubted, is_doubted), "{third}");
    }
}

#[test]
#[ignore = "slow"]
fn a_replaced_disk_is_doubted_although_its_successor_has_missed_the_newest_exports() {
    let home = with_replaced_disk();
    home.wait_until_stopped();
    fs::rename(home.path("c"), home.path("away")).unwrap();
    home.ok(&["cluster", "export"]);
    // Its increment records the full export.
    home.text(&["backup", "source"]);
    assert_eq!(recover_from(&home, &["./a", "./b", "./old"]), (true, true));
}

#[test]
#[ignore = "slow"]
fn an_old_copy_of_a_store_holds_back_deletions() {
    let home = Home::set_up(&STORES);
    home.back_up();
    copy_store(&home, "c", "old");
    home.write("source/file", noise("file", 2_000_000));
    home.back_up();
    home.wait_until_stopped();
    assert_eq!(recover_from(&home, &["./a", "./b", "./old"]), (true, true));
}

fn copy_store(home: &Home, from: &str, to: &str) {
    home.wait_until_stopped();
    succeed(Command::new("cp").arg("-a").args([home.path(from), home.path(to)]));
}

#[test]
#[ignore = "slow"]
fn a_repeated_recovery_does_not_drop_the_only_stores_of_this_machines_backups() {
    let home = Home::set_up(&STORES);
    home.back_up();
    copy_store(&home, "a", "old-a");
    copy_store(&home, "b", "old-b");
    lose_machine(&home);
    home.run_setup(&["--recover", "./old-a", "./old-b", "--yes"]);
    failed(home.run(&["backup", "source"]), 14, "less redundancy");
    home.wait_until_stopped();
    for store in ["old-a", "old-b"] {
        fs::rename(home.path(store), home.path(&format!("unplugged-{store}"))).unwrap();
    }
    let recover = ["setup", "--recover", "./a", "./b", "./c", "--dry-run"];
    failed(home.run(&recover), 13, "none of the backups that this machine has made");
    let said = home.text(&[&recover[..], &["--accept-less"]].concat());
    assert!(said.contains("as b/x, cannot be read and is left out") && said.contains("1 snapshot"), "{said}");

    let said = home.text(&["setup", "--recover", "./unplugged-old-a", "./unplugged-old-b", "--dry-run"]);
    assert!(said.contains("continue from 2 snapshots"), "stores that have only moved are taken: {said}");
}

#[test]
#[ignore = "slow"]
fn a_store_that_turns_up_after_the_next_backup_still_gives_the_lost_machines_last_files() {
    let home = Home::set_up(&STORES);
    (0..10).for_each(|number| home.write(&format!("source/{number}"), noise(number.to_string(), 100_000)));
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run", "source"]);
    copy_store(&home, "a", "old");
    // A tiny file lies in a single shard, which `b` may happen to hold.
    let last_words = noise("thesis", 100_000);
    home.write("source/thesis", &last_words);
    home.ok(&["schedule", "run", "source"]);
    home.wait_until_stopped();
    lose_machine(&home);
    fs::remove_dir_all(home.path("source")).unwrap();
    home.run_setup(&["--recover", "./old", "./b", "--accept-less", "--yes"]);
    // The code is 1 if `b` happens to hold the top of the last tree, so that the gap shows only while restoring.
    let restored = home.run(&["restore", "--all", "--target", "/"]);
    let code = if restored.status.code() == Some(1) { 1 } else { 3 };
    failed(restored, code, "not restored whole");
    assert!(fs::read(home.path("source/9")).unwrap() == noise("9", 100_000));
    assert!(!home.path("source/thesis").exists());
    home.ok(&["schedule", "resume", "source"]);
    let said = home.text(&["schedule", "run", "source"]);
    assert!(said.contains("Saved snapshot") && !said.contains("ransomware"), "{said}");

    let said = home.text(&["setup", "--recover", "./c", "--yes"]);
    assert!(!said.contains("--target /"), "{said}");
    let time = said.split("--before '").nth(1).and_then(|rest| rest.split('\'').next()).expect(&said);
    home.ok(&["restore", "--all", "--before", time, "--target", "back"]);
    let thesis = format!("back{}", home.path("source/thesis").display());
    assert!(fs::read(home.path(&thesis)).unwrap() == last_words);
}

#[test]
#[ignore = "slow"]
fn a_listed_history_can_be_chosen_and_the_other_is_named_until_it_is_discarded() {
    let home = Home::set_up(&STORES);
    home.back_up();
    let rename = |from: &str, to: &str| fs::rename(home.path(from), home.path(to)).unwrap();
    home.wait_until_stopped();
    rename("b", "away-b");
    rename("c", "away-c");
    failed(home.run(&["setup", "--recover", "--yes"]), 13, "/c cannot be used");
    assert!(home.text(&["setup", "--recover", "--dry-run"]).contains("first tries this machine's own setup"));
    home.write("source/late", "only one store has this");
    home.run(&["backup", "source"]);
    home.wait_until_stopped();
    lose_machine(&home);
    home.run_setup(&["--recover", "./away-b", "./away-c", "--yes"]);
    home.write("source/late", "the new machine's");
    failed(home.run(&["backup", "source"]), 14, "less redundancy");

    let newest = home.text(&["snapshots", "--json"]);
    let recover = ["setup", "--recover", "./a", "--yes"];
    let listed = home.text(&recover);
    let is_own = |side: &&str| side.split_once('(').is_some_and(|(_, ids)| newest.contains(&ids[..8]));
    let own = listed.split("history ").find(is_own);
    let chosen = [&recover[..], &["--history", &own.expect(&listed)[..8]]].concat();
    failed(home.run(&chosen), 0, "farshore cluster history");
    let restore = ["restore", "--all", "--target", "back"];
    failed(home.run(&restore), 0, "another history");
    let other = home.ok(&["cluster", "history"]);
    let discard = ["cluster", "history", "--discard", &other["Another history ".len()..][..8]];
    failed(home.run(&discard), 16, "without a complete copy");
    let copy = ["copy", "--from-repo", "main", "--from-store", "./a", "--from-store", "./away-b"];
    home.text(&copy);
    let said = home.text(&copy);
    assert!(said.contains("0 snapshots copied") && !said.contains("farshore: some data cannot"), "{said}");
    let said = home.ok(&discard);
    assert!(said.contains(other.lines().nth(1).unwrap()), "{said}");
    assert!(!home.text(&restore).contains("another history"));
}

#[test]
#[ignore = "slow"]
fn a_recovery_right_after_another_does_not_ask_for_the_witness() {
    let home = Home::set_up(&["a/x=./a", "b/x=./b", "a/y=./c"]);
    home.back_up();
    lose_machine(&home);
    home.ok(&["setup", "--recover", "./a", "./b", "./c", "--yes"]);
    lose_machine(&home);
    let said = home.text(&["setup", "--recover", "./a", "./b", "--dry-run"]);
    assert!(said.contains("a/y was not given") && !said.contains("witness"), "{said}");
}

#[test]
#[ignore = "slow"]
fn a_lost_provider_is_replaced_by_a_second_store_at_another_on_the_day_of_the_recovery() {
    let home = without_machine_and_store_c();
    let large_stripes = || {
        let found =
            succeed(Command::new("find").arg(home.path("b")).args(["-size", "+400k", "-printf", "%f\n"]));
        BTreeSet::from_iter(found.lines().map(|shard| shard.split('-').next().unwrap().to_owned()))
    };
    let before = large_stripes();
    assert!(home.run_setup(&["--recover", STORES[0], STORES[1]]).contains("A store is missing"));
    failed(home.run(&["maintain"]), 14, "until a store is added");
    assert!(home.text(&["policy"]).contains("until every lost store is replaced"));
    assert_eq!(large_stripes(), before, "nothing is re-encoded while a replacement may still come");

    let said = home.text(&["setup", "a/y=./d"]);
    assert!(!said.contains("A store is missing") && !said.contains("could not be repaired"), "{said}");
    home.ok(&["maintain"]);
    assert!(!before.is_empty() && large_stripes().is_superset(&before), "nothing is deleted on that day");
    for stores in [&["--store=./b"][..], &["--store=./a", "--store=./d"]] {
        assert_restores(home.command().args(stores), &home.path("source"));
    }
    let said = home.text(&["restore", "latest", "--target=back", "--store=./a"]);
    assert!(said.contains("more store is needed") && !said.contains("given copy"), "{said}");
}

#[test]
#[ignore = "slow"]
fn a_store_that_is_given_twice_or_lacks_files_is_named() {
    let (home, _disks, [a, b, _]) = set_up();
    home.write("source/file", noise("file", 2_000_000));
    home.back_up();
    destroy(&home);
    failed(home.run(&["setup", "--recover", &a, &b, &a, "--yes"]), 1, &format!("{a} is given twice"));

    succeed(Command::new("find").args([&b, "-type", "f", "-size", "+400k", "-delete"]));
    let said = home.text(&["restore", "latest", "--target", "back", "--store", &a, "--store", &b]);
    assert!(said.contains("files are missing from the given copy of"), "{said}");
}

#[test]
#[ignore = "slow"]
fn a_copy_that_is_given_beside_its_original_is_named_and_can_be_removed() {
    let (home, _disks, [a, b, c]) = set_up();
    home.back_up();
    destroy(&home);
    let copy = home.path("copy").display().to_string();
    succeed(Command::new("cp").args(["-a", &a, &copy]));
    let said = home.text(&["setup", "--recover", &a, &format!("home/usb={copy}"), &b, &c, "--yes"]);
    assert!(said.contains(&format!("{a} and {copy} seem to be copies")), "{said}");
    assert!(said.contains("farshore setup --remove home/usb home/usb=STORE"), "{said}");
    home.run_setup(&["--remove", "home/usb", &format!("home/usb={a}")]);
    home.wait_until_stopped();
    fs::remove_dir_all(&copy).unwrap();
    home.ok(&["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn a_plain_setup_finishes_a_killed_recovery_with_its_settings_and_jobs() {
    let (home, _disks, stores) = set_up();
    home.ok(&["-r", "other", "setup"]);
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run", "source"]);
    for (is_rebuilt, command) in
        [(false, &["setup"][..]), (true, &["setup"]), (true, &["schedule", "recover"])]
    {
        destroy(&home);
        let mut recovery =
            home.command().args(["setup", "--recover"]).args(&stores).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(recovery.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with("Taking over")));
        let settings = home.cluster().join("on-demand.toml");
        while is_rebuilt && !settings.exists() {
            assert_eq!(recovery.try_wait().unwrap(), None);
            std::thread::sleep(Duration::from_millis(1));
        }
        recovery.kill().unwrap();
        recovery.wait().unwrap();
        failed(home.run(&["status"]), 1, "a recovery has not finished");
        let mistyped = home.command().env("FARSHORE_PASSWORD", "mistyped").arg("setup").output();
        failed(mistyped.unwrap(), 12, "`farshore setup` again");
        let status = home.text(&["status"]);
        assert!(status.contains(" - id-") && status.contains(" other ok "), "{status}");

        let said = home.text(command);
        let settings = fs::read_to_string(settings).unwrap();
        assert!(settings.contains("linger_seconds = 0") && settings.contains(r#""other""#), "{settings}");
        assert!(fs::read_to_string(home.path(JOBS)).is_ok_and(|jobs| jobs.contains(r#""source""#)), "{said}");
        assert!(!fs::read_to_string(home.cluster().join("up.toml")).unwrap().contains("pending_setup"));
    }
}

#[test]
#[ignore = "slow"]
fn the_next_steps_restore_the_jobs_of_every_repository() {
    let (home, _disks, stores) = set_up();
    for name in ["main", "photos"] {
        home.write(&format!("{name}/file"), name);
        home.ok(&["-r", name, "setup"]);
        home.ok(&["schedule", name]);
        home.ok(&["schedule", "run", name]);
    }
    destroy(&home);
    let step = "restore --all --target / -r main";
    let recover = ["setup", "--recover", &stores[0], &stores[1], &stores[2]];
    for command in [&recover[..], &["restore", "--all", "--target", "/"], &["status", "--json"]] {
        let said = home.text(command);
        assert!(said.contains(step), "{said}");
    }
    let said = home.text(&Vec::from_iter(step.split(' ')));
    assert!(!said.contains("paused"), "{said}");
    assert!(home.path("main/file").exists() && home.path("photos/file").exists());
}

#[test]
#[ignore = "slow"]
fn nothing_but_the_user_enables_a_recovered_command_and_secrets_are_named() {
    let (home, _disks, stores) = set_up();
    let mail = "--notify=mailto:me@example.org?smtp=smtp://me:hunter2@127.0.0.1:9&starttls=no";
    let own = home.path(".").display().to_string();
    home.ok(&["schedule", &own, "--name=home", "--only-if=touch ~/tested", "--env=TOKEN=hunter3", mail]);
    home.ok(&["schedule", "--name=db", "--stdin-from-command", "--", "echo", "rows"]);
    home.ok(&["schedule", "source"]);
    ["home", "db", "source"].iter().for_each(|job| _ = home.run(&["schedule", "run", job]));
    // Changes since the last backup count too.
    home.ok(&["schedule", "remove", "source"]);
    home.ok(&["schedule", "--name=db", "--at=03:15"]);
    destroy(&home);

    let lost = format!("{}/lost", stores[0]);
    failed(home.run(&["setup", "--recover", &stores[0], &stores[1], &lost]), 13, "is it mounted");
    let said = home.text(&["setup", "--recover", &stores[0], &stores[1], &stores[2]]);
    for text in ["touch ~/tested", "TOKEN for job home", "the password for", "until you agree"] {
        assert!(said.contains(text), "{text}: {said}");
    }
    home.stop_lingering();
    let jobs = fs::read_to_string(home.path(JOBS)).unwrap();
    assert!(!jobs.contains("hunter") && !jobs.contains(r#""source""#) && jobs.contains("03:15"), "{jobs}");

    // The home has an old copy of the file of jobs.
    home.ok(&["restore", "--all", "--tag=job-home", "--target=/"]);
    assert_eq!(fs::read_to_string(home.path(JOBS)).unwrap(), jobs);
    let _ = home.timer(50).output().unwrap();
    failed(home.run(&["schedule", "resume", "home"]), 1, "until you agree");
    assert!(!home.path("tested").exists() && home.results("home").is_empty());

    home.ok(&["schedule", "recover", "--yes"]);
    let _ = home.timer(0).output().unwrap();
    assert_eq!((home.results("home").len(), home.results("db").len()), (1, 0), "the database may be empty");
    home.ok(&["schedule", "resume", "db"]);
    let _ = home.timer(0).output().unwrap();
    assert_eq!(home.results("db"), ["good"]);
}

#[test]
#[ignore = "slow"]
fn a_restored_file_of_jobs_works_again_once_its_hooks_are_agreed_to() {
    let (home, _disks, stores) = set_up();
    home.ok(&["schedule", home.path(".").to_str().unwrap(), "--name=home", "--before=true"]);
    home.ok(&["schedule", "run"]);
    destroy(&home);
    home.ok(&["restore", "--all", "--target=/", "--store", &stores[0], "--store", &stores[1]]);
    assert!(home.text(&["schedule", "list"]).contains("cannot run: its passphrase"));
    home.run_setup(&["--recover", &stores[0], &stores[1], &stores[2]]);
    failed(home.run(&["schedule", "run"]), 1, "until you agree");
    home.ok(&["schedule", "recover", "--yes"]);
    home.ok(&["schedule", "run"]);
}

#[test]
#[ignore = "slow"]
fn a_job_whose_hook_would_replace_the_restored_dump_stays_paused() {
    let (home, _disks, stores) = set_up();
    home.ok(&["schedule", "copy", "--before=cp source/file copy", "--finally=rm copy"]);
    home.ok(&["schedule", "run"]);
    destroy(&home);
    home.run_setup(&["--recover", "--yes", &stores[0], &stores[1], &stores[2]]);
    assert!(home.ok(&["restore", "--all", "--target=/"]).contains("load it first"));
    failed(home.run(&["schedule", "run"]), 1, "resume");
    assert_eq!(fs::read_to_string(home.path("copy")).unwrap(), "first");
}

#[test]
#[ignore = "slow"]
fn all_restores_the_newest_snapshot_of_each_series_of_one_machine() {
    let home = Home::set_up(&STORES);
    home.write("other/file", "other");
    for (job, text) in [("one", "first dump"), ("two", "second dump")] {
        home.ok(&["backup", &format!("--tag=job-{job}"), "--stdin-from-command", "--", "printf", text]);
    }
    home.ok(&["backup", "source", "--tag=job-source"]);
    home.write("source/file", "half");
    home.ok(&["backup", "source", "--tag=job-source", "--tag=farshore:incomplete"]);
    home.ok(&["backup", "other"]);

    assert!(home.text(&["restore", "latest", "--target=last"]).contains("these jobs: one, source, two"));
    let lacking = format!("latest:{}", home.path("source").display());
    failed(home.run(&["restore", &lacking, "--target=last"]), 1, "(job source, 20");
    failed(home.run(&["dump", "latest", "/stdin"]), 1, "(job two, 20");
    home.ok(&["backup", "other", "--host=laptop"]);
    home.wait_until_stopped();

    let stranger = Home::empty();
    let stores = ["a", "b"].map(|name| format!("--store={}", home.path(name).display()));
    let all = ["restore", "--all", "--target=back", &stores[0], &stores[1]];
    failed(stranger.run(&all), 1, "choose one with --host");
    let host = format!("--host={}", farshore_client::local::host_name());
    let said = stranger.text(&[&all[..], &[&host]].concat());
    assert!(said.contains("4 snapshots of") && said.contains("is marked incomplete"), "{said}");
    let back = |name: &str| {
        fs::read_to_string(stranger.path(&format!("back{}", home.path(name).display()))).unwrap()
    };
    assert_eq!([back("source/file"), back("other/file")], ["half", "other"]);
    let dumps = succeed(stranger.enter(Command::new("sh")).args(["-c", "cat back/*/stdin back/stdin"]));
    assert_eq!(dumps, "first dumpsecond dump");
}
