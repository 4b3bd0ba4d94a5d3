//! The default cluster serves a second machine.

use crate::harness::farshore;
use crate::harness::home::{Home, STORES};
use crate::harness::runner::{assert_restores, failed, passed};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test]
#[ignore = "slow"]
fn a_second_machine_gets_a_repository_of_its_own() {
    let server = Home::set_up(&STORES);
    let laptop = Home::empty();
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
    assert!(printed.contains("repository laptop: changed"), "{printed}");
    server.fails(&["-r", "laptop", "snapshots"], 12, "wrong password");
    passed(guest(&["schedule", "run", "source"]));
    server.ok(&["schedule", "run", "source"]);
}
