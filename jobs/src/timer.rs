//! Has systemd or cron run the jobs. The timer only calls `agent run --once`, which knows what is due. So
//! retries, missed runs and changes by hand need no other unit.

use crate::agent::config::ConfigFile;
use crate::agent::state::Heartbeat;
use crate::exit::Exit;
use crate::file::suffix;
use crate::install::local::unit::quoted;
use crate::systemd::{Systemd, cron_variables, environment};
use crate::wakeups::{interval, next_call};
use farshore_bucket::environment::Environment;
use farshore_sdk::files::shell_word;
use farshore_sdk::spawn;
use std::path::{Path, PathBuf};

const HEADER: &str = "# Written by `farshore schedule`. Make your own changes with `systemctl edit`.";

/// Installs and starts the units, or returns a line for the crontab.
pub(crate) async fn install(path: &Path, config: &ConfigFile) -> Result<Vec<String>, Exit> {
    if is_managed() {
        return Ok(vec!["This container's agent runs the jobs.".into()]);
    }
    let program = spawn::program()?;
    let watches = config.jobs.iter().any(|job| job.watch.is_some());
    let minutes = interval(config);
    Heartbeat::expect(&config.state);
    let Some(systemd) = Systemd::find().await? else {
        let line = crontab_line(&program, path, (!watches).then_some(minutes), Environment::of_process());
        return Ok(vec![format!(
            "No systemd runs for this user. The jobs run once `crontab -e` has this line:\n  {line}"
        )]);
    };
    let [timer, once, agent] = names(path);
    let env = Environment::of_process();
    let service = service(&program, path, watches, systemd.is_system, &env);
    let proven = if watches { agent.clone() } else { once.clone() };
    let started = if watches {
        systemd.remove(&[&timer, &once]).await?;
        systemd.write(&agent, &service)?;
        agent
    } else {
        systemd.remove(&[&agent]).await?;
        systemd.write(&once, &service)?;
        systemd.write(&timer, &timer_unit(minutes))?;
        timer
    };
    systemd.control(&["daemon-reload"]).await?;
    systemd.control(&["enable", "--now", &started]).await?;
    prove(&systemd, &proven, &config.state).await?;
    let scope = if systemd.is_system { "system" } else { "user" };
    Ok([
        Some(format!("The {scope} unit {started} runs the jobs, and has passed a test start.")),
        systemd.linger().await,
    ]
    .into_iter()
    .flatten()
    .collect())
}

/// Whether this is the image for a Docker host, which starts an agent itself.
fn is_managed() -> bool {
    std::env::var_os("FARSHORE_CONTAINER_AGENT").is_some()
}

pub(crate) async fn remove(path: &Path) -> Result<String, Exit> {
    if is_managed() {
        return Ok("No job is left.".into());
    }
    let Some(systemd) = Systemd::find().await? else {
        return Ok("No job is left, so you can remove the line from your crontab.".into());
    };
    let [timer, once, agent] = names(path);
    systemd.remove(&[&timer, &once, &agent]).await?;
    systemd.control(&["daemon-reload"]).await?;
    Ok("No job is left, so the timer is removed.".into())
}

/// The files of this user's units, whether they exist or not.
pub(crate) fn unit_files(path: &Path) -> Result<[PathBuf; 3], Exit> {
    Systemd::new().map(|systemd| names(path).map(|name| systemd.dir.join(name)))
}

/// The timer, its service, and the service that replaces both if a job watches for changes.
fn names(jobs: &Path) -> [String; 3] {
    [".timer", ".service", "-watch.service"].map(|end| format!("farshore-jobs{}{end}", suffix(jobs)))
}

/// Starts the service once. SELinux, a sandbox or a home that is not mounted may keep it from running the
/// program. It may go on with jobs that are due.
async fn prove(systemd: &Systemd, service: &str, state: &Path) -> Result<(), Exit> {
    let before = Heartbeat::read(state);
    let called = next_call(state)?;
    let scope = if systemd.is_system { "" } else { " --user" };
    let failed = |why: &str| Exit::failure(format!("{service} {why}; see systemctl{scope} status {service}"));
    let start = ["start", service];
    tokio::select! {
        called = called => called.map_err(|_| failed("was started, but has not run this program")),
        started = systemd.control(&start) => match started {
            // A job has failed, which the record of its run shows.
            Err(_) if Heartbeat::read(state) != before => Ok(()),
            started => started.map(drop).map_err(|exit| failed(&format!("cannot run ({})", exit.message))),
        },
    }
}

/// Without `minutes`, the agent runs from each boot on.
fn crontab_line(program: &Path, jobs: &Path, minutes: Option<u64>, env: Environment) -> String {
    let (when, how) = minutes.map_or(("@reboot".into(), "2>/dev/null"), |minutes| {
        (format!("*/{minutes} * * * *"), "--once --quiet")
    });
    let variables = cron_variables(env);
    format!("{when} {variables}{} agent run --config {} {how}", shell_word(program), shell_word(jobs))
        .replace('%', r"\%")
}

fn service(program: &Path, jobs: &Path, watches: bool, is_system: bool, env: &Environment) -> String {
    let variables = environment(env);
    let start =
        format!("ExecStart={} agent run --config {}", quoted(program), quoted(jobs).replace('$', "$$"));
    let target = if is_system { "multi-user" } else { "default" };
    let own = match watches {
        true => format!(
            "Type=exec\n{start}\nRestart=on-failure\nRestartSec=30s\n\n[Install]\nWantedBy={target}.target"
        ),
        false => format!(
            "Type=oneshot\n{start} --once\n# Most starts find nothing to do, and are not logged.\nSyslogLevel=notice\nLogLevelMax=notice"
        ),
    };
    let network = if is_system {
        "After=network-online.target remote-fs.target\nWants=network-online.target\n"
    } else {
        ""
    };
    format!(
        "{HEADER}
[Unit]
Description=Farshore backup jobs
{network}
[Service]
{variables}Nice=10
# The agent ends its own runs. A cluster that it has started may have other clients, and stops by itself.
KillMode=process
TimeoutStopSec=5min
{own}
"
    )
}

fn timer_unit(minutes: u64) -> String {
    format!(
        "{HEADER}
[Unit]
Description=Look for Farshore backup jobs that are due

[Timer]
OnCalendar=*:0/{minutes}
AccuracySec=5s

[Install]
WantedBy=timers.target
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_literal_argument() {
        let program = Path::new("/bin/farshore");
        let jobs = Path::new("/it's 100%/$x.toml");
        let line = crontab_line(program, jobs, Some(5), Environment::default());
        assert!(
            line.starts_with("*/5 * * * * ")
                && line.ends_with(r"--config '/it'\''s 100\%/$x.toml' --once --quiet"),
            "{line}"
        );
        let unit =
            service(program, jobs, false, false, &Environment::parse("FARSHORE_PASSWORD=hush").unwrap());
        assert!(
            unit.contains("--config \"/it's 100%%/$$x.toml\" --once\n") && !unit.contains("hush"),
            "{unit}"
        );
    }
}
