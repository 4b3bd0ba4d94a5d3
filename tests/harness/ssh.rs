//! A stand-in for `ssh`, whose hosts are home directories. Real hosts are in `tests/systemd/machines.py`.

use super::{farshore, succeed};
use std::path::Path;
use std::process::Command;

/// Logs its arguments, greets as a login shell may, and runs the command in another home.
const SSH: &str = r#"#!/bin/sh
here=$(dirname "$0")
echo "$*" >>"$here/log"
case "$*" in -G*) exit ;; *gone*) exit 255 ;; *root*) echo 'Please login as the user "ubuntu"'; exit 142 ;; esac
for word; do host=$command; command=$word; done
printf 'Welcome!\nLast login: today'
case "$host" in 127.0.0.2) home=other ;; 127.0.1.*) home=$host ;; *) home=home ;; esac
mkdir -p "$here/$home"
exec env -i HOME="$here/$home" PATH="$here:/usr/bin:/bin" sh -c "$command"
"#;

/// The program with that `ssh`, whose homes are in `work`: `other` for 127.0.0.2, the address for 127.0.1.x, and
/// otherwise `home`.
pub fn with_ssh(work: &Path, args: &[&str]) -> Command {
    if !work.join("ssh").exists() {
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
