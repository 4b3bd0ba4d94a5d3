//! Sets `VERSION_WITH_COMMIT`, which names the commit if this is a git checkout.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Cargo would rebuild every time for a file that is missing.
    if let Some(log) = rev_parse(&["--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
    set_stack_size();
    let commit = rev_parse(&["--short", "HEAD"]).map(|id| format!(" ({id})")).unwrap_or_default();
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={}{commit}", env!("CARGO_PKG_VERSION"));
}

/// The main thread gets 8 MiB on Linux, but by default only one or two on Windows.
fn set_stack_size() {
    let target = std::env::var("TARGET").unwrap_or_default();
    if target.contains("windows") {
        let flag = if target.ends_with("msvc") { "/STACK:" } else { "-Wl,--stack," };
        println!("cargo::rustc-link-arg-bins={flag}{}", 8 << 20);
    }
}

fn rev_parse(args: &[&str]) -> Option<String> {
    // Unpacked sources may lie inside another project's repository.
    let output = Command::new("git").args(["--git-dir=.git", "rev-parse"]).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}
