//! `up` on the default cluster, and a second machine.

use crate::harness::farshore;
use crate::harness::home::{Home, STORES};
use crate::harness::smtp::Mailbox;
use crate::harness::up::{Up, assert_restores, bare, failed, passed};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test]
fn a_second_machine_gets_a_repository_of_its_own() {
    let (server, laptop) = (Home::set_up(&STORES), Home::empty());
    failed(server.run(&["invite", "laptop"]), 1, "loopback only");
    let mut invite = server
        .command()
        .args(["invite", "laptop", "--listen=127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(invite.stdout.take().unwrap()).lines().map(Result::unwrap);
    let code = lines.find_map(|line| line.trim().strip_prefix("farshore join ").map(String::from)).unwrap();
    // It keeps the cluster running.
    let _console = crate::client::console::Console::of_command(&mut server.command());
    let guest = |args: &[&str]| laptop.enter(farshore()).args(args).output().unwrap();
    assert!(passed(guest(&["join", &code])).contains("farshore backup"));
    assert!(invite.wait().unwrap().success());

    passed(guest(&["schedule", "source", "--keep-daily=7"]));
    passed(guest(&["schedule", "run", "source"]));
    assert!(passed(guest(&["status"])).contains("Last backup"));
    assert!(!laptop.run(&["-r", "main", "snapshots"]).status.success());
    assert_restores(server.command().args(["-r", "laptop"]), &laptop.path("source"));

    server.ok(&["schedule", "source"]);
    server.write("new", "another passphrase");
    let printed = server.text(&["key", "passwd", "--new-password-file=new"]);
    assert!(
        printed.contains("-r laptop key passwd") && printed.contains("schedule --name source"),
        "{printed}"
    );
}

#[test]
fn notifications_change_while_up_runs_and_a_stopped_up_is_named() {
    let (work, mailbox) = (tempfile::tempdir().unwrap(), Mailbox::start());
    let up = Up::start(work.path(), "shore", &STORES);
    passed(bare(work.path()).args(["up", "--dir=shore", "--notify", &mailbox.target]).output().unwrap());
    up.init();
    std::fs::rename(work.path().join("c"), work.path().join("unplugged")).unwrap();
    mailbox.wait_for("--remove c/x");
    let mut command = up.command();
    up.stop();
    failed(command.arg("snapshots").output().unwrap(), 13, "start it with: farshore up --dir");
}
