//! The systemd units of the nodes on this machine, and their user.

use super::ready;
use crate::args::CONFIG_DIR;
use crate::exit::Exit;
use farshore_sdk::files;
use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A link into `deploy/`, which `cargo package` follows.
const UNIT: &str = include_str!("farshore-node.service");
const UNITS_DIR: &str = "/etc/systemd/system";
const USER: &str = "farshore";
/// How long a node may take to become ready. It may have to replay its journals.
const READY_WAIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

/// The unit of one node.
pub struct Unit(String);

impl Unit {
    /// The first node of a machine is configured in `/etc/farshore`, and further ones below that.
    pub fn of(config_dir: &Path) -> Self {
        match config_dir.file_name().filter(|_| config_dir != Path::new(CONFIG_DIR)) {
            Some(name) => Unit(format!("farshore-node@{}.service", name.display())),
            None => Unit("farshore-node.service".into()),
        }
    }

    /// Writes the unit unless a package has, lets it write to its data directory, and enables it.
    pub fn install(&self, data_dir: &Path) -> Result<(), Exit> {
        if run("systemctl", &["cat", &self.0]).is_err() {
            let (name, text) = match self.0.contains('@') {
                true => {
                    ("farshore-node@.service", UNIT.replace("/etc/farshore/node.", "/etc/farshore/%i/node."))
                }
                false => (self.0.as_str(), UNIT.into()),
            };
            files::write(&Path::new(UNITS_DIR).join(name), &text, false)?;
        }
        let drop_ins = Path::new(UNITS_DIR).join(format!("{}.d", self.0));
        std::fs::create_dir_all(&drop_ins)
            .map_err(|e| Exit::failure(format!("{}: {e}", drop_ins.display())))?;
        files::write(&drop_ins.join("store.conf"), &drop_in(data_dir), false)?;
        run("systemctl", &["daemon-reload"])?;
        self.control("enable")
    }

    pub fn is_active(&self) -> bool {
        self.control("is-active").is_ok()
    }

    /// Runs `systemctl VERB` on it.
    pub fn control(&self, verb: &str) -> Result<(), Exit> {
        run("systemctl", &[verb, &self.0]).map(drop)
    }

    /// Waits until the node has a leader and is a member. An error has the end of its log.
    pub async fn wait_until_ready(&self, config_dir: &Path) -> Result<(), Exit> {
        let (deadline, restarts) = (Instant::now() + READY_WAIT, self.restarts()?);
        while let Err(exit) = ready::probe(&config_dir.join("node.toml")).await {
            let has_ended = self.restarts()? > restarts || self.property("ActiveState")? == "inactive";
            if has_ended || Instant::now() > deadline {
                let log =
                    run("journalctl", &["--unit", &self.0, "--lines=4", "--output=cat"]).unwrap_or_default();
                let what = if has_ended { "has exited" } else { &exit.message };
                return Err(Exit::code(exit.code, format!("{}: {what}. Its log ends: {log}", self.0)));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn restarts(&self) -> Result<u32, Exit> {
        Ok(self.property("NRestarts")?.parse().unwrap_or_default())
    }

    fn property(&self, name: &str) -> Result<String, Exit> {
        run("systemctl", &["show", "--value", "--property", name, &self.0])
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn drop_in(data_dir: &Path) -> String {
    // These settings take quotes and specifiers, but no escapes such as \x22.
    let path = data_dir.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%");
    let is_hidden = |tops: [&str; 2]| tops.iter().any(|top| data_dir.starts_with(top));
    let mut text = format!("[Unit]\nRequiresMountsFor=\"{path}\"\n\n[Service]\nReadWritePaths=\"{path}\"\n");
    text.extend(is_hidden(["/home", "/root"]).then_some("ProtectHome=read-only\n"));
    text.extend(is_hidden(["/tmp", "/var/tmp"]).then_some("PrivateTmp=no\n"));
    text
}

/// Refuses a machine on which no unit can be installed.
pub fn check() -> Result<(), Exit> {
    let lack = match (Path::new("/run/systemd/system").exists(), rustix::process::geteuid().is_root()) {
        (true, true) => return Ok(()),
        (true, false) => "only root can install a node",
        (false, _) => "systemd does not run on this machine",
    };
    Err(Exit::failure(format!("{lack}; `farshore node join --write DIR` only writes a node's files")))
}

/// The ids of the nodes' user and group, which are created if necessary.
pub fn user() -> Result<(u32, u32), Exit> {
    if run("id", &[USER]).is_err() {
        run(
            "/usr/sbin/useradd",
            &[
                "--system",
                "--user-group",
                "--home-dir",
                "/var/lib/farshore",
                "--shell",
                "/usr/sbin/nologin",
                USER,
            ],
        )?;
    }
    let id = |flag| run("id", &[flag, USER])?.parse::<u32>().map_err(Exit::failure);
    Ok((id("-u")?, id("-g")?))
}

/// Returns the program's output.
fn run(program: &str, args: &[&str]) -> Result<String, Exit> {
    let failed = |why: &str| Exit::failure(format!("`{program} {}` failed: {}", args.join(" "), why.trim()));
    let output =
        Command::new(program).args(args).stdin(Stdio::null()).output().map_err(|e| failed(&e.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().into()),
        false => Err(failed(&String::from_utf8_lossy(&output.stderr))),
    }
}
