//! The `rclone rcd` child process. It listens on a Unix socket in a private directory.

use crate::environment::Environment;
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::limits::BUCKET_REQUEST_MS;
use reqwest::{Client, Method, RequestBuilder};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The alias under which the process knows the store. It keeps the user's text out of URLs.
pub(super) const STORE: &str = "farshorestore:";
/// The shell becomes rclone, and leaves a watchdog in its process group. That waits for the end of
/// standard input, which comes however this process ends.
const SCRIPT: &str = r#"exec 3<&0
(trap '' HUP INT TERM; read -r _ <&3; rm -rf "$0"; kill -s KILL 0) &
exec rclone rcd --rc-addr "$0/socket" --rc-serve "$@" </dev/null 3<&- 2>"$0/log""#;
const FLAGS: [&str; 10] = [
    "--log-level=CRITICAL",
    "--ask-password=false",
    "--low-level-retries=2",
    // Each call takes one connection at most.
    "--checkers=1",
    "--multi-thread-streams=0",
    "--fs-cache-expire-duration=8760h",
    "--contimeout=10s",
    "--timeout=60s",
    // Deleted shards must not count against the quota.
    "--drive-use-trash=false",
    "--b2-hard-delete",
];
/// The shell's exit code for a missing program.
const NOT_INSTALLED: i32 = 127;
/// A socket's whole path must fit into 107 bytes.
const TEMP_PATH_BYTES_MAX: usize = 70;
const START_POLL: Duration = Duration::from_millis(20);

/// A running rclone. Dropping it ends the process.
pub(super) struct Process {
    child: Mutex<Child>,
    client: Client,
    password: String,
    dir: TempDir,
    /// Set once it has logged in to the remote.
    pub logged_in: OnceCell<()>,
}

impl Process {
    /// Starts rclone for `remote`, and waits until it answers.
    pub(crate) async fn start(remote: &str, env: &Environment) -> io::Result<Self> {
        farshore_proto::tls::share_cryptography();
        let dir = private_dir()?;
        let password = HEX.encode(&random::<16>(&OsEntropy));
        let client =
            Client::builder().unix_socket(dir.path().join("socket")).tls_certs_only([]).no_proxy().build();
        let mut command = Command::new("/bin/sh");
        for name in Environment::of_process()
            .0
            .keys()
            .filter(|name| name.starts_with("RCLONE_") || name.starts_with("FARSHORE_"))
        {
            command.env_remove(name);
        }
        command.envs(env.0.iter().filter(|(name, _)| super::is_variable(name)));
        command
            .env("RCLONE_CONFIG_FARSHORESTORE_TYPE", "alias")
            .env("RCLONE_CONFIG_FARSHORESTORE_REMOTE", remote);
        command.env("RCLONE_RC_USER", "farshore").env("RCLONE_RC_PASS", &password);
        command.args(["-c", SCRIPT]).arg(dir.path()).args(FLAGS);
        // Its own group also keeps Ctrl-C from it, so that a node can still write its last export.
        let child = command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let process = Process {
            child: Mutex::new(child),
            client: client.map_err(io::Error::other)?,
            password,
            dir,
            logged_in: OnceCell::new(),
        };
        process.wait_until_ready().await.map(|()| process)
    }

    async fn wait_until_ready(&self) -> io::Result<()> {
        let limit = Duration::from_millis(BUCKET_REQUEST_MS);
        let deadline = Instant::now() + limit;
        while self.request(Method::POST, "rc/noop").timeout(limit).send().await.is_err() {
            let ended = self.child.lock().expect("lock poisoned").try_wait()?;
            if ended.is_some_and(|status| status.code() == Some(NOT_INSTALLED)) {
                return Err(io::Error::other(
                    "rclone is not installed, or not in PATH; see https://rclone.org/install/",
                ));
            }
            if ended.is_some() || Instant::now() > deadline {
                let said = self.last_words().await;
                return Err(io::Error::other(format!(
                    "rclone does not start (it must be 1.63 or later): {said}"
                )));
            }
            tokio::time::sleep(START_POLL).await;
        }
        Ok(())
    }

    /// The last line of its log, which has only fatal errors.
    pub(crate) async fn last_words(&self) -> String {
        let log = tokio::fs::read_to_string(self.dir().join("log")).await.unwrap_or_default();
        log.trim().lines().last().unwrap_or_default().into()
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.child.lock().expect("lock poisoned").try_wait(), Ok(None))
    }

    /// A directory that is removed when the process ends.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client
            .request(method, format!("http://localhost/{path}"))
            .basic_auth("farshore", Some(&self.password))
    }
}

fn private_dir() -> io::Result<TempDir> {
    let parent = std::path::absolute(std::env::temp_dir())
        .ok()
        .filter(|dir| dir.as_os_str().len() <= TEMP_PATH_BYTES_MAX);
    let mut builder = tempfile::Builder::new();
    builder.prefix("farshore-rclone").permissions(PermissionsExt::from_mode(0o700));
    builder.tempdir_in(parent.unwrap_or("/tmp".into()))
}
