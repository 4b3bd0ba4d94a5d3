//! An SFTP session over the user's own `ssh`, which knows their keys, aliases and hosts.

use crate::failure::{permanent, transient};
use crate::sftp_address::SftpAddress;
use crate::transport::timed_out;
use farshore_core::limits::{BUCKET_CONNECT_MS, BUCKET_REQUEST_MS};
use farshore_core::os;
use object_store::client::HttpError;
use object_store::{Error, Result};
use openssh_sftp_client::error::SftpErrorKind;
use openssh_sftp_client::{Error as SftpError, Sftp, SftpOptions};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// A cluster has no terminal, and needs none of what the user's configuration adds to a login.
const OPTIONS: [&str; 8] = [
    "BatchMode=yes",
    "ClearAllForwardings=yes",
    "ForwardAgent=no",
    "ForwardX11=no",
    "PermitLocalCommand=no",
    "RemoteCommand=none",
    "RequestTTY=no",
    "ServerAliveInterval=20",
];
/// After a failed login, the next one waits. Servers ban clients that keep failing.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const EXIT_WAIT: Duration = Duration::from_secs(1);

/// Logs in at the first request, and again after the session has broken.
pub(super) struct Connection {
    address: SftpAddress,
    state: Mutex<State>,
}

enum State {
    Closed,
    Open(Arc<Session>),
    Failed { why: String, pause: Duration, at: Instant },
}

/// Dropping it ends `ssh`. If this process is killed, `ssh` ends with its input.
pub(super) struct Session {
    pub sftp: Sftp,
    _ssh: Child,
}

impl Connection {
    pub(crate) fn new(address: SftpAddress) -> Self {
        Connection { address, state: Mutex::new(State::Closed) }
    }

    /// Runs an idempotent request. It is repeated once, because a session may break unnoticed while it is idle.
    pub(crate) async fn run<T, F>(&self, request: impl Fn(Arc<Session>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, SftpError>>,
    {
        match self.attempt(&request).await? {
            Err(error) if is_broken(&error) => self.attempt(&request).await?,
            result => result,
        }
        .map_err(classify)
    }

    async fn attempt<T, F>(&self, request: impl Fn(Arc<Session>) -> F) -> Result<Result<T, SftpError>>
    where
        F: Future<Output = Result<T, SftpError>>,
    {
        let session = self.session().await?;
        let result = request(session.clone()).await;
        if result.as_ref().is_err_and(is_broken) {
            let mut state = self.state.lock().await;
            if matches!(&*state, State::Open(open) if Arc::ptr_eq(open, &session)) {
                *state = State::Closed;
            }
        }
        Ok(result)
    }

    async fn session(&self) -> Result<Arc<Session>> {
        // Held during the login, so that concurrent requests share it.
        let mut state = self.state.lock().await;
        let pause = match &*state {
            State::Open(session) => return Ok(session.clone()),
            State::Failed { why, pause, at } if at.elapsed() < *pause => {
                return Err(failed(transient(why.clone())));
            }
            State::Failed { pause, .. } => PAUSE_MAX.min(*pause * 2),
            State::Closed => PAUSE_MIN,
        };
        let session = log_in(&self.address).await.map(Arc::new);
        *state = match &session {
            Ok(session) => State::Open(session.clone()),
            Err(why) => State::Failed { why: why.to_string(), pause, at: Instant::now() },
        };
        session.map_err(|why| failed(transient(why.to_string())))
    }
}

async fn log_in(address: &SftpAddress) -> io::Result<Session> {
    // Unlike a pipe, a file is not held open by a shared connection that outlives `ssh`.
    let mut log = tempfile::tempfile()?;
    let mut ssh = start_ssh(address, log.try_clone()?)?;
    let (input, output) = ssh.stdin.take().zip(ssh.stdout.take()).ok_or(ErrorKind::BrokenPipe)?;
    let greeted = Sftp::new(input, output, SftpOptions::new());
    let cause = match timeout(Duration::from_millis(BUCKET_REQUEST_MS), greeted).await {
        Ok(Ok(sftp)) => return Ok(Session { sftp, _ssh: ssh }),
        Ok(Err(_)) => "the server does not speak SFTP, or its shell prints text at a login",
        Err(_) => "the server does not answer",
    };
    let _ = timeout(EXIT_WAIT, ssh.wait()).await;
    let mut said = Vec::new();
    log.rewind().and_then(|()| log.read_to_end(&mut said))?;
    Err(io::Error::other(format!(
        "{}; `{}` must log in without a question",
        String::from_utf8_lossy(&said).trim().lines().last().unwrap_or(cause).trim_end_matches('.'),
        address.login_command()
    )))
}

fn start_ssh(address: &SftpAddress, log: File) -> io::Result<Child> {
    let mut command = Command::new("ssh");
    command.args(OPTIONS.into_iter().flat_map(|option| ["-o", option]));
    command.arg(format!("-oConnectTimeout={}", BUCKET_CONNECT_MS / 1_000));
    command.arg("-s").args(address.arguments()).arg("sftp").env_remove("FARSHORE_PASSWORD");
    // Its own group keeps Ctrl-C from it, so that a node can still write its last export.
    os::lead_group(command.as_std_mut());
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true).spawn();
    started.map_err(|why| match why.kind() {
        ErrorKind::NotFound => {
            io::Error::other("ssh is not installed, or not in PATH; install OpenSSH's client")
        }
        _ => io::Error::other(format!("cannot run ssh: {why}")),
    })
}

/// Bounds one exchange with the server.
pub(super) async fn timed<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, SftpError>>,
) -> Result<T, SftpError> {
    timeout(limit, call).await.map_err(|_| io::Error::from(ErrorKind::TimedOut))?
}

pub(super) fn is_missing(error: &SftpError) -> bool {
    matches!(error, SftpError::SftpError(SftpErrorKind::NoSuchFile, _))
}

/// Whether the error is not the server's answer.
pub(super) fn is_broken(error: &SftpError) -> bool {
    match error {
        SftpError::IOError(error) => error.kind() != ErrorKind::StorageFull,
        error => !matches!(error, SftpError::SftpError(..)),
    }
}

fn classify(error: SftpError) -> Error {
    let path = String::new();
    match error {
        SftpError::SftpError(SftpErrorKind::NoSuchFile, _) => {
            Error::NotFound { path, source: "no such file".into() }
        }
        SftpError::SftpError(SftpErrorKind::PermDenied, _) => {
            Error::PermissionDenied { path, source: "the server answered: permission denied".into() }
        }
        SftpError::SftpError(_, message) => {
            failed(permanent(format!("the server answered: {}", message.get().0)))
        }
        SftpError::IOError(error) if error.kind() == ErrorKind::StorageFull => failed(permanent(error)),
        SftpError::IOError(error) if error.kind() == ErrorKind::TimedOut => failed(timed_out()),
        _ => failed(transient("the connection has broken")),
    }
}

fn failed(why: HttpError) -> Error {
    Error::Generic { store: "SFTP", source: why.into() }
}
