//! Commands start the cluster, and it stops by itself.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::{assert_restores, failed, passed};
use crate::harness::{noise, tree_differences, wait_for};
use rustix::process::Signal;
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

#[test]
#[ignore = "slow"]
fn thirty_backups_leave_no_process_and_the_recovery_sheet_restores_the_last() {
    let home = Home::set_up(&STORES);
    for round in 0..15 {
        home.write("source/file", noise(round, 20_000));
        std::thread::scope(|scope| (0..1 + round % 3).for_each(|_| _ = scope.spawn(|| home.back_up())));
        match round {
            4 => home.stop_cluster(Signal::KILL),
            // The other rounds meet a cluster that is stopping.
            1 | 10 => home.wait_until_stopped(),
            _ => {}
        }
    }
    assert_eq!(home.json(&["snapshots"]).as_array().unwrap().len(), 30);
    let mut killed = home.command().args(["backup", "--stdin"]).stdin(Stdio::piped()).spawn().unwrap();
    killed.stdin.as_ref().unwrap().write_all(&noise("more than a pipe holds", 2_000_000)).unwrap();
    killed.kill().unwrap();
    killed.wait().unwrap();
    home.wait_until_stopped();

    let sheet = fs::read_to_string(home.cluster().join("recovery-sheet.txt")).unwrap();
    assert!(!sheet.contains("a long passphrase"));
    let restore = sheet.split("\n\n").find(|block| block.starts_with("  farshore")).unwrap();
    let other = Home::empty();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_farshore"), other.path("bin/farshore")).unwrap();
    let mut shell = other.enter(Command::new("sh"));
    passed(shell.env("FARSHORE_PASSWORD", "a long passphrase").args(["-c", restore]).output().unwrap());
    let source = home.path("source");
    assert_eq!(tree_differences(&source, &other.path(&format!("restored{}", source.display()))), "");
}

#[test]
fn setup_never_replaces_backups_and_recovers_them_on_a_new_machine() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.run_setup(&STORES);
    assert_restores(&mut home.command(), &home.path("source"));
    home.wait_until_stopped();

    fs::remove_dir_all(home.path(".local")).unwrap();
    failed(home.run(&["snapshots"]), 1, "setup --recover");
    failed(home.run(&[&["setup"], &STORES[..]].concat()), 1, "--recover");
    let printed = home.run_setup(&[&["--recover"], &STORES[..]].concat());
    assert!(printed.contains("restore --all") && printed.contains("record no jobs"), "{printed}");
    assert_restores(&mut home.command(), &home.path("source"));
    home.back_up();
}

#[test]
#[ignore = "slow"]
fn an_unplugged_store_is_named_by_its_address_and_is_not_created_again() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.wait_until_stopped();
    fs::rename(home.path("c"), home.path("unplugged")).unwrap();
    assert_restores(&mut home.command(), &home.path("source"));
    for command in [&["status"][..], &["cluster", "status"], &["doctor"]] {
        let text = home.text(command);
        assert!(text.contains(home.path("c").to_str().unwrap()), "{text}");
        assert_eq!(text.matches("--remove c/x").count(), 1, "{text}");
        assert!(["c-x-1", "voter", "shards/here"].iter().all(|term| !text.contains(term)), "{text}");
    }
    let status = home.text(&["cluster", "status"]);
    assert!(
        status.contains("redundant packs: 0 of") || status.contains("once all stores are back"),
        "{status}"
    );
    home.wait_until_stopped();
    assert!(!home.path("c").exists());
    fs::rename(home.path("unplugged"), home.path("c")).unwrap();
    wait_for("the store is back", || home.json(&["status"])["stores"][2]["state"] == "ok");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_parent_has_ended_does_not_start() {
    let home = Home::empty();
    let args = ["node", "run", "--with-parent", "--config", "node.toml"];
    failed(
        home.command().env("_FARSHORE_PARENT", "0").args(args).output().unwrap(),
        1,
        "parent process has ended",
    );
}

#[test]
#[ignore = "slow"]
fn a_limit_stays_saved_until_it_is_turned_off() {
    let home = Home::set_up(&[STORES[0], "--limit-upload=1K"]);
    assert!(home.ok(&["setup", "--limit-download=2"]).contains("--limit-upload 1K --limit-download 2K"));
    assert!(!home.ok(&["setup", "--limit-upload=off"]).contains("--limit-upload"));
}

#[test]
#[ignore = "slow"]
fn a_busy_port_of_the_witness_is_explained_without_naming_a_node() {
    let home = Home::set_up(&STORES[..2]);
    home.back_up();
    home.wait_until_stopped();
    let state = fs::read_to_string(home.cluster().join("up.toml")).unwrap();
    let witness = state.split_once("[witness]").unwrap().1;
    let port = witness.lines().find_map(|line| line.strip_prefix("port = ")).unwrap();
    let _taken = std::net::TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
    let status = Vec::from_iter(home.text(&["status"]).split_whitespace()).join(" ");
    assert!(status.contains(&format!("has port {port}")) && !status.contains("witness"), "{status}");
}

#[test]
#[ignore = "slow"]
fn a_port_that_another_program_has_is_not_blamed_on_the_store() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.wait_until_stopped();
    let state = fs::read_to_string(home.cluster().join("up.toml")).unwrap();
    let port = state.lines().rev().find_map(|line| line.strip_prefix("port = ")).unwrap();
    let _taken = std::net::TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
    let status = home.json(&["status"]).to_string();
    assert!(status.contains(&format!("has port {port}")) && !status.contains("--remove"), "{status}");
}
