//! Runs the shell commands of the cluster tour as written, in a temporary directory and with a
//! small tree to back up.

use crate::harness::{admit, temp_dir};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Joins the `sh` code blocks of a page.
fn shell_lines(page: &str) -> String {
    page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

/// Runs the lines as one script and returns its output.
fn run_script(lines: &str) -> String {
    admit();
    let work = temp_dir();
    let here = work.path().to_str().unwrap();
    let tree = work.path().join("doc");
    for at in 0..40 {
        let dir = tree.join(format!("package{at}"));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("index.html"), format!("<p>{at}</p>").repeat(2_000)).unwrap();
        fs::write(dir.join("copyright"), "anybody may").unwrap();
    }
    let mut script = String::from("set -x\n");
    for line in lines.lines() {
        // The binary is already built and on the path.
        let skipped = ["cargo build", "export PATH"];
        if skipped.iter().any(|start| line.starts_with(start)) {
            continue;
        }
        let line = line.replace("/tmp/", &format!("{here}/"));
        script += &line.replace("/usr/share/doc", tree.to_str().unwrap());
        script.push('\n');
        if line.starts_with("farshore") && !line.contains(['&', '|', ';']) {
            // Exit code 14 means saved but degraded, which is expected while a region is down.
            script +=
                "code=$?; [ $code = 0 ] || [ $code = 14 ] || { echo \"it exited with $code\"; exit 1; }\n";
        }
    }
    let file = work.path().join("script.sh");
    fs::write(&file, script).unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_farshore")).parent().unwrap().display();
    let log = work.path().join("log");
    let out = fs::File::create(&log).unwrap();
    // The timeout stops a script that is stuck in one of its wait loops.
    let mut shell = Command::new("timeout");
    shell.args(["600", "bash"]).arg(&file).current_dir(work.path());
    shell.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap()));
    let mut shell = shell.process_group(0).stdout(out.try_clone().unwrap()).stderr(out).spawn().unwrap();
    let status = shell.wait().unwrap();
    let _ = Command::new("umount").arg(work.path().join("look")).output();
    // Stops the script's background jobs.
    let _ = kill_process_group(Pid::from_child(&shell), Signal::INT);
    let log = fs::read_to_string(log).unwrap();
    assert!(status.success(), "{log}");
    log
}

#[test]
#[ignore = "slow"]
fn the_cluster_tour_runs_as_written() {
    let log = run_script(&shell_lines(include_str!("../../docs/cluster/tour.md")));
    assert!(log.contains("\nidentical\n") && log.contains("\nrestored without cloud-b\n"), "{log}");
    assert!(log.contains("NODE_DOWN") && log.contains("REGION_FATAL"), "{log}");
}
