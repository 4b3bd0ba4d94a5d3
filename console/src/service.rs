//! Installs the console as a service of the user.

use crate::args::Global;
use crate::exit::Exit;
use crate::install::local::unit::quoted;
use crate::jobs::control::Notes;
use crate::jobs::systemd::{Systemd, cron_variables, environment};
use crate::login;
use crate::server::{check_loopback, listen_on};
use farshore_bucket::environment::Environment;
use farshore_sdk::files::shell_word;
use farshore_sdk::spawn;
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

const UNIT: &str = "farshore-console.service";
const PORT: u16 = 8400;
const START_WAIT: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(100);

/// A bookmark needs a fixed port.
pub fn address(listen: &str) -> String {
    listen.strip_suffix(":0").map_or(listen.into(), |host| format!("{host}:{PORT}"))
}

/// Starts the service, or returns a line for the crontab. Any earlier password stops working.
pub async fn install(listen: &str, global: &Global) -> Result<Notes, Exit> {
    let is_output_flag = |long: &str| ["json", "quiet", "verbose"].contains(&long);
    if let Some(flag) = global.given.iter().find(|given| given.is_typed && !is_output_flag(&given.long)) {
        return Err(Exit::failure(format!(
            "the service uses this user's defaults, so it takes no --{}",
            flag.long
        )));
    }
    let listen = address(listen);
    check_loopback(&listen)?;
    let resolved = lookup_host(&listen).await.ok().and_then(|mut found| found.next());
    let listen =
        resolved.ok_or_else(|| Exit::failure(format!("--listen {listen}: give HOST:PORT")))?.to_string();
    let program = spawn::program()?;
    let how = match Systemd::find().await? {
        Some(systemd) => start(&systemd, &program, &listen).await?,
        None => describe_crontab(&program, &listen),
    };
    let access = format!(
        "Bookmark this address, and let your browser save the password. It is shown only now.\n  \
         Address   http://{listen}/\n  User      farshore\n  Password  {}",
        login::renew()?
    );
    Ok(Notes { info: vec![how, access], ..Notes::default() })
}

/// For a service that something else starts, such as a container.
pub fn renew_password() -> Result<Notes, Exit> {
    let text = format!(
        "The console's password is shown only now.\n  User      farshore\n  Password  {}",
        login::renew()?
    );
    Ok(Notes { info: vec![text], ..Notes::default() })
}

pub async fn uninstall() -> Result<Notes, Exit> {
    login::remove()?;
    let text = match Systemd::find().await? {
        Some(systemd) => {
            systemd.remove(&[UNIT]).await?;
            systemd.control(&["daemon-reload"]).await?;
            "The console's service is removed. Your jobs go on."
        }
        None => {
            "The console's password no longer works. Stop the console, and remove its line from your crontab."
        }
    };
    Ok(Notes { info: vec![text.into()], ..Notes::default() })
}

async fn start(systemd: &Systemd, program: &Path, listen: &str) -> Result<String, Exit> {
    systemd.remove(&[UNIT]).await?;
    // Otherwise the user would type the password into another program.
    drop(listen_on(listen).await?);
    systemd.write(UNIT, &unit(program, listen, systemd.is_system))?;
    systemd.control(&["daemon-reload"]).await?;
    systemd.control(&["enable", "--now", UNIT]).await?;
    let answers = async {
        while TcpStream::connect(listen).await.is_err() {
            sleep(START_POLL).await;
        }
    };
    let scope = if systemd.is_system { "system" } else { "user" };
    match timeout(START_WAIT, answers).await {
        Ok(()) => Ok(format!("The {scope} unit {UNIT} runs the console.")),
        Err(_) => {
            Err(Exit::failure(format!("the console does not answer; see systemctl --{scope} status {UNIT}")))
        }
    }
}

fn describe_crontab(program: &Path, listen: &str) -> String {
    let command = format!("{} ui --service --listen {}", shell_word(program), shell_word(listen));
    let line = format!("@reboot {}{command} >/dev/null", cron_variables(Environment::of_process()));
    format!(
        "No systemd runs for this user. The console starts with the machine once `crontab -e` has this line:\n  \
         {}\nTo start it now:\n  setsid -f {command}",
        line.replace('%', r"\%")
    )
}

fn unit(program: &Path, listen: &str, is_system: bool) -> String {
    let variables = environment(&Environment::of_process());
    let program = quoted(program);
    let target = if is_system { "multi-user" } else { "default" };
    format!(
        "# Written by `farshore ui --install`. Make your own changes with `systemctl edit`.
[Unit]
Description=Farshore web console

[Service]
Type=exec
{variables}ExecStart={program} ui --service --listen {listen}
Restart=on-failure
RestartSec=5s
# A backup or a cluster that the console has started ends by itself.
KillMode=process

[Install]
WantedBy={target}.target
"
    )
}
