//! Starts, monitors and stops the node processes of a local cluster.

use crate::exit::Exit;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use farshore_node::cohort::STOP_WAIT;
const STOP_POLL: Duration = Duration::from_millis(50);

/// One node process and the directory it lives in.
pub(crate) struct Child {
    /// The node's name, which is also its directory's.
    pub name: String,
    /// Holds `node.toml`, keys, `log` and `data/`.
    pub dir: PathBuf,
    process: Option<std::process::Child>,
}

impl Child {
    /// A node that is not running yet.
    pub(crate) fn new(name: &str, dir: &Path) -> Self {
        Child { name: name.into(), dir: dir.into(), process: None }
    }

    /// Starts the process; its output goes to `log` in its directory.
    ///
    /// Must be called on the main thread: the child ends with the thread that started it.
    pub(crate) fn start(&mut self) -> Result<(), Exit> {
        let program =
            std::env::current_exe().map_err(|e| Exit::failure(format!("cannot find this program: {e}")))?;
        // An upgrade unlinks the running program, and a node may have to be restarted after it.
        let program = if program.exists() { program } else { "/proc/self/exe".into() };
        let log_path = self.dir.join("log");
        let log = File::options().create(true).append(true).open(&log_path);
        let log = log.map_err(|e| Exit::failure(format!("cannot write {}: {e}", log_path.display())))?;
        let errors = log.try_clone().map_err(|e| Exit::failure(format!("cannot share the log: {e}")))?;
        let child = Command::new(program)
            .env(farshore_sdk::provision::local_node::PARENT_VARIABLE, std::process::id().to_string())
            .args(["node", "run", "--with-parent", "--config"])
            .arg(self.dir.join("node.toml"))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(|e| Exit::failure(format!("cannot start node {}: {e}", self.name)))?;
        self.process = Some(child);
        Ok(())
    }

    /// Process id while it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(std::process::Child::id)
    }

    /// The exit status, if the process has exited. It is returned only once.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        // `try_wait` cannot fail for our own child that has not been reaped.
        let status = self.process.as_mut()?.try_wait().ok()??;
        self.process = None;
        Some(status)
    }

    /// Whether the process is running.
    pub(crate) fn running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends SIGKILL, which simulates a crash.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Both fail only if the process is gone already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Sends SIGTERM for a graceful shutdown.
    fn terminate(&mut self) {
        if let Some(pid) = self.pid().and_then(|pid| rustix::process::Pid::from_raw(pid as i32)) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }

    /// The end of the node's log.
    fn log_tail(&self) -> String {
        let log = std::fs::read(self.dir.join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(4096)..]).into_owned()
    }

    /// The last line of the node's log, which usually says why it exited.
    pub(crate) fn last_log_line(&self) -> String {
        self.log_tail().lines().rfind(|line| !line.trim().is_empty()).unwrap_or("its log is empty").to_owned()
    }
}

/// Shuts the nodes down gracefully. Those that take too long are killed.
pub(crate) async fn stop_all(mut children: Vec<Child>) {
    children.iter_mut().for_each(Child::terminate);
    let deadline = Instant::now() + STOP_WAIT;
    while Instant::now() < deadline && !children.is_empty() {
        tokio::time::sleep(STOP_POLL).await;
        children.retain_mut(|child| child.ended().is_none() && child.running());
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}
