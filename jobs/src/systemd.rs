//! Installs the units of this user.

use crate::exit::Exit;
use crate::install::local::unit::{quoted, variables};
use farshore_bucket::environment::Environment;
use farshore_core::os;
use farshore_sdk::files::{self, shell_word};
use farshore_sdk::{home, spawn};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::Command;

/// A service finds its files and the local time by these.
const VARIABLES: [&str; 5] = ["HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "TZ"];

/// The service manager of the system for root, and otherwise the user's own.
pub struct Systemd {
    pub is_system: bool,
    pub(crate) dir: PathBuf,
}

impl Systemd {
    pub(crate) fn new() -> Result<Self, Exit> {
        let is_system = os::is_root();
        let dir =
            if is_system { "/etc/systemd/system".into() } else { home::config_base()?.join("systemd/user") };
        Ok(Systemd { is_system, dir })
    }

    pub async fn find() -> Result<Option<Self>, Exit> {
        let systemd = Systemd::new()?;
        // In a chroot, systemctl succeeds and prints nothing.
        let answers =
            systemd.control(&["show", "--property=Version"]).await.is_ok_and(|version| !version.is_empty());
        Ok(answers.then_some(systemd))
    }

    pub async fn control(&self, args: &[&str]) -> Result<String, Exit> {
        run("systemctl", &[&[if self.is_system { "--system" } else { "--user" }], args].concat()).await
    }

    /// A proxy's URL may hold a password.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Exit> {
        files::make_dir(&self.dir)
            .and_then(|()| files::update(&self.dir.join(name), text, text.contains('@')))
    }

    pub async fn remove(&self, names: &[&str]) -> Result<(), Exit> {
        for name in names {
            let path = self.dir.join(name);
            if path.exists() {
                self.control(&["disable", "--now", name]).await?;
                // It fails for a unit that is not loaded.
                let _ = self.control(&["reset-failed", name]).await;
                fs_err::remove_file(&path).map_err(Exit::failure)?;
            }
        }
        Ok(())
    }

    /// A user's units stop at logout, unless that user lingers.
    pub(crate) async fn linger(&self) -> Option<String> {
        let uid = os::user_id().to_string();
        if self.is_system
            || run("loginctl", &["show-user", "--property=Linger", "--value", &uid])
                .await
                .is_ok_and(|is| is == "yes")
        {
            return None;
        }
        Some(match run("loginctl", &["--no-ask-password", "enable-linger"]).await {
            Ok(_) => "They also run while you are logged out; `loginctl disable-linger` undoes that.".into(),
            Err(_) => format!(
                "They run ONLY WHILE YOU ARE LOGGED IN, until you run: sudo loginctl enable-linger {uid}"
            ),
        })
    }
}

async fn run(program: &str, args: &[&str]) -> Result<String, Exit> {
    let failed = |why: &str| Exit::failure(format!("`{program} {}` failed: {}", args.join(" "), why.trim()));
    let output = Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .map_err(|why| failed(&why.to_string()))?;
    let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.success() { Ok(out.trim().into()) } else { Err(failed(&errors)) }
}

/// The `Environment=` lines of a service.
pub fn environment(env: &Environment) -> String {
    let set = |name: &&str| {
        Some(format!("Environment={}\n", quoted(Path::new(&format!("{name}={}", env.get(name)?)))))
    };
    variables(env) + &VARIABLES.iter().filter_map(set).collect::<String>()
}

/// The same variables, for the start of a line in the crontab.
pub fn cron_variables(env: Environment) -> String {
    let mut set = spawn::inherited(&env);
    // The cluster has saved its own, and cron limits the length of a line.
    set.remove("PATH");
    set.extend(env.0.into_iter().filter(|(name, _)| VARIABLES[1..].contains(&name.as_str())));

    set.iter().map(|(name, value)| format!("{name}={} ", shell_word(value))).collect()
}
