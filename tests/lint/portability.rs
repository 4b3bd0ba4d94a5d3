//! Only `core/src/os/` and the modules of one system may name that system's interfaces.

use super::tidy::{is_test, report, sources};

const INTERFACES: [&str; 8] =
    ["std::os::", "rustix::", "libc::", "windows_sys::", "win32", "::unix::", "UnixStream", "UnixListener"];

/// These are left out on Windows, or have a twin in a folder `windows`.
const LINUX_ONLY: [&str; 21] = [
    "bucket/src/rclone/process.rs",
    "client/src/builders/live_system.rs",
    "client/src/files/real_source",
    "client/src/files/real_target",
    "client/src/files/syscalls.rs",
    "client/src/files/xattr.rs",
    "client/src/system/",
    "client/src/vm/",
    "console/",
    "fuzz/",
    "install/src/local/host.rs",
    "install/src/local/run.rs",
    "install/src/local/unit.rs",
    "install/src/machines/",
    "install/src/node/installed.rs",
    "install/src/node/systemd.rs",
    "operator-commands/",
    "sim/",
    "src/commands/mount/",
    "src/commands/nbd.rs",
    "src/commands/sim.rs",
];

fn faults_in(text: &str) -> Vec<(usize, &'static str)> {
    let lines = Vec::from_iter(text.lines().map(str::trim).take_while(|line| *line != "mod tests {"));
    let mut faults = Vec::new();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| !line.starts_with("//")) {
        if INTERFACES.iter().any(|interface| line.contains(interface)) {
            faults.push((at + 1, "use farshore_core's `os` module"));
        }
        let names_system = line.contains("cfg")
            && ["unix", "windows", "target_os", "target_family"].iter().any(|word| line.contains(word));
        let item = lines[at..].iter().find(|line| !line.starts_with('#')).unwrap_or(&"");
        let is_module = item.split(' ').take(2).any(|word| ["mod", "use"].contains(&word));
        if names_system && !is_module && !line.starts_with("#![") {
            faults.push((at + 1, "only a whole module may depend on the system"));
        }
    }
    faults
}

#[test]
fn shared_code_names_no_system() {
    let mut faults = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| !is_test(name) && !name.contains("/windows/")) {
        if !LINUX_ONLY.iter().chain(&["core/src/os/"]).any(|start| name.starts_with(start)) {
            faults.extend(faults_in(text).iter().map(|(line, why)| format!("{name}:{line}: {why}")));
        }
    }
    report(faults);
    let sample = "#[cfg(unix)]\npub mod a;\n#[cfg(unix)]\nfn b() {}\nif cfg!(windows) {}\nlibc::sync();";
    assert_eq!(Vec::from_iter(faults_in(sample).iter().map(|(line, _)| *line)), [3, 5, 6]);
}
