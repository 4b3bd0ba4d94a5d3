//! Other machines, reached through a stand-in for `ssh`.

use crate::harness::ssh::with_ssh;
use crate::harness::{Dev, farshore, succeed, temp_dir, wait_for};
use rustix::process::Signal;
use std::fs;
use std::process::Command;

#[test]
fn a_client_is_invited_listed_and_renewed_through_ssh() {
    let work = temp_dir();
    let work = work.path();
    let dev = Dev::start(&work.join("dev"));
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
    wait_for("every node has seen the new certificate", || {
        back_up();
        !dev.ok(&["status"]).contains(warning)
    });
}

#[test]
#[ignore = "slow"]
fn a_client_needs_no_further_role_is_watched_and_is_offboarded() {
    let work = temp_dir();
    let work = work.path();
    let dev = Dev::start(&work.join("dev"));
    dev.init();
    succeed(with_ssh(work, &["invite", "web", "--ssh", "me@localhost"]).envs(dev.env()));
    let web = |line: &str| {
        let mut command = with_ssh(work, &Vec::from_iter(line.split(' ')));
        command
            .env_clear()
            .envs(line.starts_with("schedule ./").then_some(("FARSHORE_PASSWORD", "not to be saved")));
        let output = command.env("HOME", work.join("home")).current_dir(work).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!said.contains("cluster grant"), "{line}: {said}");
        output.status.code().unwrap()
    };
    for line in [
        "schedule ./log --no-timer",
        "schedule run",
        "schedule --name=log --keep-last=2 --no-timer",
        "schedule run",
        "schedule run",
        "agent status",
        "status",
        "check",
        "prune",
        "stats",
    ] {
        assert_eq!(web(line), 0, "{line}");
    }
    web("doctor");
    assert_eq!(
        [web("forget --keep-last=3 --set-policy"), web("cluster empty web --yes-remove-every-snapshot")],
        [16; 2]
    );
    let status = || serde_json::from_str::<serde_json::Value>(&dev.ok(&["status", "--json"])).unwrap();
    let has_warning = || status()["problems"].to_string().contains("BACKUP_FORGOTTEN");
    let versions = status()["versions"].as_array().unwrap().clone();
    assert!(
        versions.iter().all(|row| row["version"].is_string())
            && versions.iter().any(|row| row["name"] == "web")
    );
    assert_eq!((web("forget latest --purge"), has_warning()), (16, false));
    assert_eq!((web("forget latest"), has_warning()), (0, true));
    let advice = dev.ok(&["status"]);
    let undelete = advice.lines().find(|line| line.contains("-r web undelete")).unwrap();
    dev.ok(&Vec::from_iter(undelete.split_whitespace().skip(1)));
    assert!(!has_warning());

    assert!(dev.ok(&["cluster", "offboard", "web"]).contains("1 job"));
    assert_eq!(web("status"), 16);
    assert!(
        !status()["problems"].to_string().contains("web")
            && dev.ok(&["-r", "web", "snapshots"]).contains("2 snapshots")
    );
}

#[test]
#[ignore = "slow"]
fn operators_share_one_list_and_only_the_newest_ca_stays() {
    let work = temp_dir();
    let work = work.path();
    let dev = Dev::start(&work.join("ann"));
    dev.init();
    fs::create_dir_all(work.join("bob")).unwrap();
    succeed(Command::new("cp").args(["-r", "ann/pki", "ann/profile.toml", "bob"]).current_dir(work));
    let run = |operator: &str, line: &str| {
        let mut command = with_ssh(work, &Vec::from_iter(line.split(' ')));
        let output = command.arg("--dir").arg(work.join(operator)).envs(dev.env()).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let expect = |operator, line, code, text| {
        let (found, said) = run(operator, line);
        assert!(found == code && said.contains(text), "{line}: {found}: {said}");
    };
    let reload =
        || dev.nodes().iter().for_each(|node| dev.signal(node["name"].as_str().unwrap(), Signal::HUP));
    expect("ann", "invite web --ssh me@localhost", 0, "has joined");
    expect("bob", "invite web --ssh me@127.0.0.2", 1, "--replace");
    expect("bob", "invite web --ssh me@127.0.0.2 --replace", 0, "will lock it out");
    expect("ann", "invite web --ssh me@127.0.0.2", 0, "has joined");

    dev.ok(&["cluster", "grant", "coded", "audit"]);
    dev.ok(&["-r", "taken", "init"]);
    dev.ok(&["-r", "taken", "backup", work.join("log").to_str().unwrap()]);
    dev.ok(&["cluster", "grant", "taken", "backup", "--repo", "taken"]);
    expect("ann", "invite taken --ssh me@localhost", 0, "if another machine has joined");
    expect("ann", "cluster renew --authority", 0, "Updated through SSH: taken, web");
    reload();
    expect("bob", "cluster renew", 1, "not known to be the newest");
    expect("bob", "cluster renew --forget-old --accept-lockout", 1, "not known to be the newest");
    expect("ann", "cluster renew", 1, "would lock out coded, the earlier machine named taken.");
    expect("ann", "cluster renew --accept-lockout", 0, "valid until");
    reload();
    expect("ann", "cluster renew --forget-old", 1, "would lock out coded, the earlier");
    expect("ann", "cluster renew --forget-old --accept-lockout", 0, "until invited again: coded");
    reload();
    wait_for("every node was seen", || {
        run("ann", "cluster renew --forget-old").1.contains("Only the new CA")
    });
    succeed(with_ssh(work, &["snapshots"]).env_clear().env("HOME", work.join("other")));
}

#[test]
#[ignore = "slow"]
fn a_silent_cluster_does_not_show_that_a_new_ca_locks_nobody_out() {
    let work = temp_dir();
    let dev = Dev::start(&work.path().join("dev"));
    dev.stop();
    let renew = |flags: &[&str]| {
        let mut command = farshore();
        command.args(["cluster", "renew", "--dir"]).arg(work.path().join("dev")).args(flags);
        command.output().unwrap()
    };
    assert!(renew(&["--authority"]).status.success());
    let refused = renew(&[]);
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("does not answer")
    );
    assert!(renew(&["--accept-lockout"]).status.success());
}

#[test]
fn setup_names_the_cause_and_creates_nothing() {
    let work = temp_dir();
    let dir = work.path().join("cluster");
    for (machines, code, cause) in [
        (&["a/x=node://gone/srv/x", "b/x=node://b/srv/x"][..], 13, "ssh cannot reach gone"),
        (&["a/x=node://a/srv/x", "b/x=/mnt/usb"], 1, "either stores or machines"),
        (&["a/x=node://-oProxyCommand=x/srv/x"], 1, "machine 1: write the host"),
        (&["a/x=node://root@a/srv/x"], 1, "says: Please login as the user \"ubuntu\""),
        (&["a/x=node://gone/srv/x", "--set=timing.grcae=1h"], 1, "grcae"),
        (&["--upgrade"], 1, "no node to upgrade is known"),
    ] {
        let mut setup = with_ssh(work.path(), &["setup", "--dir", dir.to_str().unwrap()]);
        let output = setup.args(machines).env("FARSHORE_PASSWORD", "secret").output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(cause) && !dir.exists(), "{said}");
    }
}
