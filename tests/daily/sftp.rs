//! A store on OpenSSH's SFTP server. A script stands in for `ssh`, and starts that server directly.

use crate::harness::home::Home;
use crate::harness::noise;
use crate::harness::runner::{assert_restores, failed};
use std::fs;

const SERVER: &str = "/usr/lib/openssh/sftp-server";
const STORE: &str = "sftp:ann@nas:back ups/x";

fn home_with_server() -> Home {
    assert!(fs::exists(SERVER).unwrap(), "install openssh-sftp-server");
    let home = Home::empty();
    home.write("server/.keep", "");
    let [log, dir] = ["ssh.log", "server"].map(|name| home.path(name).display().to_string());
    home.install(
        "ssh",
        &format!("echo \"$*\" >{log}; [ -d {dir} ] && exec {SERVER} -d {dir}\necho 'No route to host' >&2"),
    );
    home
}

#[test]
#[ignore = "slow"]
fn the_server_passes_the_probe_and_keeps_no_file_of_it() {
    let home = home_with_server();
    home.ok(&["doctor", "--probe", STORE]);
    assert_eq!(fs::read_dir(home.path("server/back ups/x")).unwrap().count(), 0);
    assert!(fs::read_to_string(home.path("ssh.log")).unwrap().ends_with(" -s -l ann -- nas sftp\n"));
}

#[test]
#[ignore = "slow"]
fn a_job_fills_the_server_and_it_restores_with_one_other_store() {
    let home = home_with_server();
    home.run_setup(&["a/x=./a", "b/x=./b", &format!("c/x={STORE}")]);
    home.write("source/large", noise("large", 3_000_000));
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run"]);
    home.wait_until_stopped();
    assert_restores(home.command().args(["--store", "./a", "--store", STORE]), &home.path("source"));

    fs::rename(home.path("server"), home.path("off")).unwrap();
    home.write("source/large", noise("other", 100_000));
    let output = home.run(&["backup", "source"]);
    failed(output, 14, "No route to host; `sftp ann@nas` must log in without a question");
}
