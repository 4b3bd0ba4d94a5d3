//! What the documentation tells newcomers to type, typed: word for word, but in a directory of the test's own, with a small tree
//! to back up, and without building what is built.

use rustix::process::{Pid, Signal, kill_process_group};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The lines for a shell in a part of a document.
fn shell_lines(part: &str) -> String {
    part.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

/// Types them; returns everything that was to be read meanwhile.
fn typed(lines: &str) -> String {
    let work = tempfile::tempdir().unwrap();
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
        // What is built already.
        let left_out = ["cargo build", "export PATH"];
        if left_out.iter().any(|start| line.starts_with(start)) {
            continue;
        }
        let line = line.replace("/tmp/", &format!("{here}/"));
        script += &line.replace("/usr/share/doc", tree.to_str().unwrap());
        script.push('\n');
        if line.starts_with("farshore") && !line.contains(['&', '|', ';']) {
            // 14: saved, and repair still owes shards of a region that is gone.
            script +=
                "code=$?; [ $code = 0 ] || [ $code = 14 ] || { echo \"it ended with $code\"; exit 1; }\n";
        }
    }
    let file = work.path().join("script.sh");
    fs::write(&file, script).unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_farshore")).parent().unwrap().display();
    let log = work.path().join("log");
    let out = fs::File::create(&log).unwrap();
    // Scripts that wait for what never comes end too.
    let mut shell = Command::new("timeout");
    shell.args(["600", "bash"]).arg(&file).current_dir(work.path());
    shell.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap()));
    let mut shell = shell.process_group(0).stdout(out.try_clone().unwrap()).stderr(out).spawn().unwrap();
    let status = shell.wait().unwrap();
    let _ = Command::new("umount").arg(work.path().join("look")).output();
    // Ends what the script left running in the background.
    let _ = kill_process_group(Pid::from_child(&shell), Signal::INT);
    let log = fs::read_to_string(log).unwrap();
    assert!(status.success(), "{log}");
    log
}

#[test]
fn the_five_minutes_of_the_readme_go_as_written() {
    let readme = include_str!("../README.md");
    let part = readme.split("\n## Five minutes").nth(1).unwrap().split("\n## ").next().unwrap();
    let said = typed(&shell_lines(part));
    assert!(said.contains("\nidentical\n") && said.contains("\nrestored without cloud-b\n"), "{said}");
}

#[test]
fn the_first_hour_goes_as_written() {
    let said = typed(&shell_lines(include_str!("../docs/first-hour.md")));
    assert!(said.contains("NODE_DOWN") && said.contains("REGION_FATAL"), "{said}");
}
