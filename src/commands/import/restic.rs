//! Runs the installed `restic` program, without locks, so that it writes nothing to the repository.

use super::format::{self, Hash, Snapshot};
use super::relay::Relay;
use crate::args::ImportResticArgs;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use tokio::process::Command;
use tokio::sync::Semaphore;

/// Concurrent restic processes. Each spends half a second and about 60 MiB on deriving the key.
pub const PROCESSES_MAX: usize = 4;

/// A restic repository.
pub struct Restic {
    repository: Option<OsString>,
    password_file: Option<PathBuf>,
    flags: Vec<OsString>,
    processes: Semaphore,
    relay: Arc<Relay>,
}

impl Restic {
    pub fn new(args: &ImportResticArgs, relay: Arc<Relay>) -> Self {
        Restic {
            repository: args.from_repo.clone(),
            password_file: args.from_password_file.clone(),
            flags: args.restic_flags.clone(),
            processes: Semaphore::new(PROCESSES_MAX),
            relay,
        }
    }

    /// The snapshots, oldest first, and the ids of those that cannot be read.
    pub async fn snapshots(&self) -> Result<(Vec<Snapshot>, Vec<Hash>), String> {
        let mut ids = self.list("snapshots").await?;
        let all = match self.output(&["snapshots", "--json"]).await {
            Ok(json) => format::split_snapshots(&json)?,
            // restic 0.18 leaves out a snapshot that it cannot read. Later versions may fail instead.
            Err(_) => {
                stream::iter(&ids).map(|id| self.snapshot(*id)).buffered(PROCESSES_MAX).try_collect().await?
            }
        };
        let snapshots = format::salvage_snapshots(all);
        ids.retain(|id| snapshots.iter().all(|snapshot| snapshot.id != *id));
        if !ids.is_empty() {
            self.probe().await?;
        }
        Ok((snapshots, ids))
    }

    /// One element of `restic snapshots --json`, or null if the snapshot cannot be read.
    async fn snapshot(&self, id: Hash) -> Result<Value, String> {
        let json = self.output(&["cat", "snapshot", &id.to_string()]).await;
        let Ok(Ok(Value::Object(mut fields))) = json.map(|json| serde_json::from_slice(&json)) else {
            return self.probe().await.map(|()| Value::Null);
        };
        fields.insert("id".into(), id.to_string().into());
        Ok(fields.into())
    }

    /// Fails if the back end is down, so that an outage is not reported as damage.
    async fn probe(&self) -> Result<(), String> {
        self.output(&["cat", "config"]).await.map(drop)
    }

    /// The ids of the repository's files of one kind.
    pub async fn list(&self, kind: &str) -> Result<Vec<Hash>, String> {
        String::from_utf8_lossy(&self.output(&["list", kind]).await?).lines().map(str::parse).collect()
    }

    /// Downloads a pack, still encrypted, to a temporary file without a name.
    pub async fn pack(&self, id: Hash) -> Result<File, String> {
        let failed = |e| format!("cannot create a file in {}: {e}", std::env::temp_dir().display());
        let file = tempfile::tempfile().map_err(failed)?;
        self.run(&["cat", "pack", &id.to_string()], file.try_clone().map_err(failed)?.into()).await?;
        Ok(file)
    }

    /// Runs a restic command and returns its standard output.
    pub async fn output(&self, args: &[&str]) -> Result<Vec<u8>, String> {
        self.run(args, Stdio::piped()).await
    }

    async fn run(&self, args: &[&str], stdout: Stdio) -> Result<Vec<u8>, String> {
        let _permit = self.processes.acquire().await;
        let mut child = self.command().args(args).stdout(stdout).spawn().map_err(|e| match e.kind() {
            io::ErrorKind::NotFound => "restic is not on the PATH; install it to import from it".into(),
            _ => format!("cannot start restic: {e}"),
        })?;
        let stderr = child.stderr.take().expect("standard error is piped");
        let (output, why) = tokio::try_join!(child.wait_with_output(), self.relay.forward(stderr))
            .map_err(|e| format!("cannot read from restic: {e}"))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(format!("`restic {}` failed ({}): {why}", args.join(" "), output.status))
    }

    fn command(&self) -> Command {
        let mut command = Command::new("restic");
        // RESTIC_HOST would hide the snapshots of other hosts.
        command.args(["--no-lock", "--quiet"]).args(&self.flags).env_remove("RESTIC_HOST");
        // Variables instead of flags, because a repository's URL may contain a password.
        if let Some(repository) = &self.repository {
            command.env("RESTIC_REPOSITORY", repository).env_remove("RESTIC_REPOSITORY_FILE");
        }
        if let Some(file) = &self.password_file {
            command.env("RESTIC_PASSWORD_FILE", file).env_remove("RESTIC_PASSWORD_COMMAND");
        }
        command.stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }
}
