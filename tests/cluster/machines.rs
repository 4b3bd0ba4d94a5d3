//! Other machines, reached through a stand-in for `ssh`. Real hosts are in `tests/systemd/machines.py`.

use crate::harness::{Dev, farshore, succeed, temp_dir};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Logs its arguments, greets as a login shell may, and runs the command in another home.
const SSH: &str = r#"#!/bin/sh
here=$(dirname "$0")
echo "$*" >>"$here/log"
case "$*" in *gone*) exit 255 ;; esac
for command; do :; done
printf 'Welcome!\nLast login: today'
exec env -i HOME="$here/home" PATH="$here:/usr/bin:/bin" sh -c "$command"
"#;

fn with_ssh(work: &Path, args: &[&str]) -> Command {
    if !work.join("ssh").exists() {
        fs::create_dir(work.join("home")).unwrap();
        // A file that this process has had open for writing may be busy.
        succeed(
            Command::new("sh").args(["-c", r#"printf %s "$0" >ssh; chmod +x ssh"#, SSH]).current_dir(work),
        );
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_farshore"), work.join("farshore")).unwrap();
    }
    let mut command = farshore();
    command.args(args).env("PATH", format!("{}:/usr/bin:/bin", work.display()));
    command
}

#[test]
fn a_client_is_invited_listed_and_renewed_through_ssh() {
    let work = temp_dir();
    let (work, dev) = (work.path(), Dev::start(&work.path().join("dev")));
    dev.init();
    succeed(with_ssh(work, &["invite", "web-one", "--ssh", "me@localhost", "--days", "50"]).envs(dev.env()));
    assert!(!fs::read_to_string(work.join("log")).unwrap().contains("web-one"), "names go to standard input");

    fs::write(work.join("file"), "12345").unwrap();
    let back_up = || {
        succeed(
            with_ssh(work, &["backup", "file"]).env_clear().env("HOME", work.join("home")).current_dir(work),
        )
    };
    back_up();
    let status: serde_json::Value = serde_json::from_str(&dev.ok(&["status", "--json"])).unwrap();
    let listed =
        status["machines"].as_array().unwrap().iter().find(|row| row["machine"] == "web-one").unwrap();
    assert_eq!((&listed["bytes"], &listed["state"]), (&5.into(), &"unscheduled".into()));
    let warning = "the certificate of client web-one expires on";
    assert!(dev.ok(&["status"]).contains(warning));

    succeed(with_ssh(work, &["cluster", "renew"]).envs(dev.env()));
    back_up();
    crate::harness::wait_for("every node has seen the new certificate", || {
        back_up();
        !dev.ok(&["status"]).contains(warning)
    });
}

#[test]
fn setup_names_the_cause_and_creates_nothing() {
    let work = temp_dir();
    let dir = work.path().join("cluster");
    for (machines, code, cause) in [
        (&["a/x=node://gone/srv/x", "b/x=node://b/srv/x"][..], 13, "ssh cannot reach gone"),
        (&["a/x=node://a/srv/x", "b/x=/mnt/usb"], 1, "either stores or machines"),
        (&["a/x=node://-oProxyCommand=x/srv/x"], 1, "machine 1: write the host"),
        (&["--upgrade"], 1, "no node to upgrade is known"),
    ] {
        let mut setup = with_ssh(work.path(), &["setup", "--dir", dir.to_str().unwrap()]);
        let output = setup.args(machines).env("FARSHORE_PASSWORD", "secret").output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(cause) && !dir.exists(), "{said}");
    }
}
