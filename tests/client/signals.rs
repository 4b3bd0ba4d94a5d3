//! Behaviour on SIGHUP and on a full standard output.

use crate::harness::runner::Ran;
use crate::harness::scratch::Scratch;
use crate::harness::{Dev, json_line, send_signal, wait_for};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Stdio};

#[test]
#[ignore = "slow"]
fn a_hangup_or_lost_output_ends_nothing_uncleanly() {
    let (s, dev) = Scratch::with_own_cluster();
    s.write("src/f", "1");
    lost_output_is_an_error(&s);
    a_node_reloads_its_certificates(&dev);
    a_backup_stops_cleanly_unless_under_nohup(&s);
}

fn lost_output_is_an_error(s: &Scratch) {
    for words in ["backup src", "snapshots", "snapshots --json", "ls latest", "ls latest --ncdu", "--help"] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        Ran::of(s.command(words).stdout(full)).ends(1, "No space left on device");
    }
    assert_eq!(s.saved(), "f", "the backup is saved all the same");
}

fn a_node_reloads_its_certificates(dev: &Dev) {
    dev.signal("a1", Signal::HUP);
    let log = || fs::read_to_string(dev.dir().join("nodes/a1/log")).unwrap();
    wait_for("the node takes the signal", || log().contains("reloading certificates"));
    dev.listens("a1");
}

fn a_backup_stops_cleanly_unless_under_nohup(s: &Scratch) {
    let hung_up = |wrapper: &[&str]| -> Child {
        let mut command = s.command_under(wrapper, "backup --stdin --json");
        let mut backup = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // More than a pipe buffers, so the backup is running when this returns.
        backup.stdin.as_mut().unwrap().write_all(&vec![1; 1 << 20]).unwrap();
        send_signal(backup.id(), Signal::HUP).unwrap();
        backup
    };
    let mut backup = hung_up(&["env", "--default-signal=HUP"]);
    let _open = backup.stdin.take();
    assert_eq!(backup.wait().unwrap().code(), Some(130));
    let out = hung_up(&["nohup"]).wait_with_output().unwrap().stdout;
    assert_eq!(json_line(&String::from_utf8_lossy(&out), "summary")["total_bytes_processed"], 1 << 20);
}
