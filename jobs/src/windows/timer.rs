//! Has the Task Scheduler run the jobs. Its task only calls `agent run`, which knows what is due.
//!
//! The task runs in the user's session. That needs no administrator and no saved password, and reaches the
//! user's shares and encrypted files.

use crate::agent::config::ConfigFile;
use crate::agent::state::Heartbeat;
use crate::exit::Exit;
use crate::file::{path_text, suffix};
use crate::wakeups::{interval, next_call};
use farshore_core::os;
use farshore_sdk::{files, spawn};
use quick_xml::escape::escape;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, io};
use tokio::process::Command;

/// Starts the program beside it without a window.
const LAUNCHER: &str = "farshorew.exe";

/// Registers the task, and starts it once.
pub(crate) async fn install(path: &Path, config: &ConfigFile) -> Result<Vec<String>, Exit> {
    let program = spawn::program()?;
    let launcher = Some(program.with_file_name(LAUNCHER)).filter(|launcher| launcher.exists());
    let text = definition(launcher.as_ref().unwrap_or(&program), path, config)?;
    let file = config.state.join("task.xml");
    files::write_bytes(&file, &Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)), false)?;
    Heartbeat::expect(&config.state);
    let name = name(path)?;
    let called = next_call(&config.state)?;
    schtasks(&[
        "/create",
        "/tn",
        &name,
        "/xml",
        &path_text(&std::path::absolute(file).map_err(Exit::failure)?)?,
        "/f",
    ])
    .await?;
    schtasks(&["/run", "/tn", &name]).await?;
    called.await.map_err(|_| {
        Exit::failure(format!(
            "the task {name} has not run this program; it needs you to be signed in at the desktop"
        ))
    })?;
    let done = format!("The task {name} runs the jobs while you are signed in, and has passed a test start.");
    let window = format!(
        "It opens a window each time. To avoid that, put {LAUNCHER} beside this program and save a job again."
    );
    let rights =
        "It has no administrator's rights, so it cannot save files that only an elevated prompt reads.";
    Ok([done, rights.into()].into_iter().chain(launcher.is_none().then_some(window)).collect())
}

pub(crate) async fn remove(path: &Path) -> Result<String, Exit> {
    Ok(match schtasks(&["/delete", "/tn", &name(path)?, "/f"]).await {
        Ok(()) => "No job is left, so the task is removed.".into(),
        Err(exit) => format!("No job is left. No task was removed: {}", exit.message),
    })
}

/// The Task Scheduler keeps its own.
pub(crate) fn unit_files(_: &Path) -> Result<[PathBuf; 0], Exit> {
    Ok([])
}

/// All users share one list of tasks.
fn name(jobs: &Path) -> Result<String, Exit> {
    Ok(format!("farshore-jobs{}-{}", suffix(jobs), os::user_sid().map_err(Exit::failure)?))
}

async fn schtasks(arguments: &[&str]) -> Result<(), Exit> {
    let run = async {
        // A process that it starts could hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let mut command = Command::new("schtasks.exe");
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.reopen()?);
        match command.status().await? {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(format!(
                "{} ({status})",
                crate::agent::shell::decode(&fs::read(log)?).trim()
            ))),
        }
    };
    run.await.map_err(|why| Exit::failure(format!("schtasks {}: {why}", arguments[0])))
}

/// By default a task would not run on battery, and would be killed after three days. An agent that watches for
/// changes keeps running, and the repetition restarts it.
fn definition(program: &Path, jobs: &Path, config: &ConfigFile) -> Result<String, Exit> {
    let once = if config.jobs.iter().any(|job| job.watch.is_some()) { "" } else { " --once --quiet" };
    let arguments = escape(format!("agent run --config {}{once}", os::quote(&path_text(jobs)?)));
    let program = escape(os::quote(&path_text(program)?));
    let user = os::user_sid().map_err(Exit::failure)?;
    let minutes = interval(config);
    let byte_order_mark = '\u{feff}';
    Ok(format!(
        r#"{byte_order_mark}<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo><Description>Look for Farshore backup jobs that are due</Description></RegistrationInfo>
  <Triggers>
    <TimeTrigger>
      <StartBoundary>2020-01-01T00:00:05</StartBoundary>
      <Repetition><Interval>PT{minutes}M</Interval></Repetition>
    </TimeTrigger>
  </Triggers>
  <Principals>
    <Principal id="Author"><UserId>{user}</UserId><LogonType>InteractiveToken</LogonType></Principal>
  </Principals>
  <Settings>
    <MultipleInstancesPolicy>IgnoreNew</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <StartWhenAvailable>true</StartWhenAvailable>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
  </Settings>
  <Actions Context="Author">
    <Exec><Command>{program}</Command><Arguments>{arguments}</Arguments></Exec>
  </Actions>
</Task>
"#
    ))
}
