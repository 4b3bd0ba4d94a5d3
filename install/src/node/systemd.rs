//! The systemd units of the nodes on this machine, and their user.

use super::ready;
use crate::args::CONFIG_DIR;
use crate::exit::Exit;
use farshore_sdk::files;
use std::fmt;
use std::os::unix::fs::MetadataExt;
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
    pub(crate) fn install(&self, data_dir: &Path) -> Result<(), Exit> {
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

    /// Stops it for good, and removes what names its directories.
    pub(super) fn remove(&self) -> Result<(), Exit> {
        let watcher = self.watcher();
        for (unit, file) in [(&watcher, watcher.0.clone()), (self, format!("{self}.d/store.conf"))] {
            let path = Path::new(UNITS_DIR).join(file);
            if unit.0 == self.0 || path.exists() {
                ["disable", "stop"].into_iter().try_for_each(|verb| unit.control(verb))?;
                // It need not have failed, and a node that was installed by hand has no drop-in.
                let _ = (unit.control("reset-failed"), std::fs::remove_file(path));
            }
        }
        let _ = std::fs::remove_dir(Path::new(UNITS_DIR).join(format!("{self}.d")));
        run("systemctl", &["daemon-reload"]).map(drop)
    }

    /// Starts or restarts the node, and the unit that watches its disk. An error has the end of its log.
    pub fn start(&self, config_dir: &Path, is_restart: bool) -> Result<(), Exit> {
        let verb = if is_restart { "restart" } else { "start" };
        self.control(verb)
            .map_err(|exit| Exit::failure(format!("{} Its log ends: {}", exit.message, self.log(&[]))))?;
        let watcher = self.watcher();
        files::write(
            &Path::new(UNITS_DIR).join(&watcher.0),
            &watcher_unit(config_dir, &self.property("User")?),
            false,
        )?;
        ["enable", verb].into_iter().try_for_each(|verb| watcher.control(verb))
    }

    fn watcher(&self) -> Unit {
        Unit(self.0.replacen("node", "watch", 1).replace('@', "-"))
    }

    /// The last lines that pass a filter of `journalctl`, or else any.
    fn log(&self, filter: &[&str]) -> String {
        let args = ["--unit", &self.0, "--since=-3min", "--lines=4", "--output=cat", "--quiet"];
        let text = run("journalctl", &[&args, filter].concat()).unwrap_or_default();
        let mut lines = Vec::from_iter(text.lines());
        lines.dedup();
        if lines.is_empty() && !filter.is_empty() { self.log(&[]) } else { lines.join("\n") }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.control("is-active").is_ok()
    }

    /// Runs `systemctl VERB` on it.
    pub(crate) fn control(&self, verb: &str) -> Result<(), Exit> {
        run("systemctl", &[verb, &self.0]).map(drop)
    }

    /// Waits until the node has a leader and is a member. An error has the end of its log.
    pub async fn wait_until_ready(&self, config_dir: &Path) -> Result<(), Exit> {
        let deadline = Instant::now() + READY_WAIT;
        let restarts = self.restarts()?;
        while let Err(exit) = ready::probe(&config_dir.join("node.toml")).await {
            let has_ended = self.restarts()? > restarts
                || ["inactive", "failed"].contains(&&*self.property("ActiveState")?);
            if has_ended || Instant::now() > deadline {
                // systemd's lines about the restart would displace the cause. It logs a failed launch in parentheses.
                let log = self.log(&["--identifier=farshore", "--identifier=(farshore)"]);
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
    text += "ConfigurationDirectoryMode=0750\n";
    text.extend(is_hidden(["/home", "/root"]).then_some("ProtectHome=read-only\n"));
    text.extend(is_hidden(["/tmp", "/var/tmp"]).then_some("PrivateTmp=no\n"));
    text
}

/// It has no mount namespace, so that it sees the disk come and go.
fn watcher_unit(config_dir: &Path, user: &str) -> String {
    format!(
        "[Unit]
Description=Reports a full or unmounted disk of a Farshore node

[Service]
User={user}
ExecStart=farshore node watch --config {}/node.toml
Restart=on-failure
RestartSec=1min
NoNewPrivileges=yes

[Install]
WantedBy=multi-user.target
",
        config_dir.display()
    )
}

/// Whether systemd would mount a disk on this directory, and so hide what it holds now.
pub(super) fn awaits_mount(dir: &Path) -> bool {
    let is_in = |table| run("findmnt", &[table, "--mountpoint", &dir.to_string_lossy()]).is_ok();
    is_in("--fstab") && !is_in("--kernel")
}

/// Whether the nodes' user, who need not exist yet, may pass through a directory.
pub(super) fn may_enter(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|found| found.mode() & 0o001 != 0)
        || run("runuser", &["-u", USER, "--", "test", "-x", &dir.to_string_lossy()]).is_ok()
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
pub(crate) fn user() -> Result<(u32, u32), Exit> {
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
