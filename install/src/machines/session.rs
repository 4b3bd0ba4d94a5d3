//! Runs this program on another machine, through the user's own `ssh`.
//!
//! The remote commands consist of this file's constants and one number. All else goes to standard input.

use super::remote::{MARK, Release, Request, STAGED};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::output::json::to_value;
use crate::output::terminal::{print_info, sanitize, warn};
use crate::ssh::Login;
use farshore_core::units::Bytes;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::process::{Output, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Split};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Without these, a machine that is gone would hold `ssh` for minutes or forever.
const OPTIONS: [&str; 4] = ["-T", "-oConnectTimeout=20", "-oServerAliveInterval=15", "-oRemoteCommand=none"];
/// The exit code of `ssh` for a failure of its own.
const SSH_FAILED: i32 = 255;
/// Where systemd looks for the program.
const SYSTEM_PATH: &str = "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin";
const USER_PATH: &str = r#"PATH="$PATH:/usr/local/bin:$HOME/.local/bin""#;
const PROBE: &str = r#"echo "@system $(uname -sm)"; echo "@user $(id -u)"; echo "@path $(command -v farshore)"; echo "@home $HOME"; echo "@version $(farshore --version 2>/dev/null)"; farshore remote </dev/null 2>/dev/null; true"#;

/// The most lines of a refusal that are shown.
const SAID_LINES: usize = 3;

/// As whom a session runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Account {
    /// Through sudo, unless root logs in.
    Root,
    /// The user who logs in.
    Login,
}

/// A connection to `farshore remote` on a machine.
pub(super) struct Session {
    pub login: Login,
    /// The version of the program that is installed there.
    pub installed: Option<String>,
    /// Whether the session runs on a copy of this program, which can be installed.
    pub is_staged: bool,
    pub is_root: bool,
    /// The installed program, if the copy would not take its place.
    pub foreign_program: Option<String>,
    child: Child,
    input: ChildStdin,
    output: Split<BufReader<ChildStdout>>,
}

impl Session {
    /// Copies this program to the machine if that has none which will do, or for an upgrade another one.
    pub(crate) async fn open(
        login: &Login,
        account: Account,
        is_upgrade: bool,
        global: &Global,
    ) -> Result<Self, Exit> {
        let path = if account == Account::Login { USER_PATH } else { SYSTEM_PATH };
        let mut shell = Shell { login, sudo: "", path };
        let probed = shell.run(PROBE, Stdio::null()).await?;
        let probed = String::from_utf8_lossy(&probed.stdout);
        let field = |mark: &str| probed.lines().find_map(|line| Some(line.split_once(mark)?.1.trim()));
        let system = field("@system ").ok_or_else(|| no_shell(login, &probed))?;
        let is_root = account == Account::Root || field("@user ") == Some("0");
        let release: Option<Release> = field(MARK).and_then(|json| serde_json::from_str(json).ok());
        if is_root && field("@user ") != Some("0") {
            shell.sudo = "sudo -n -H ";
            if !shell.run("true", Stdio::null()).await?.status.success() {
                return Err(Exit::failure(format!(
                    "{login}: this needs a user whose sudo asks for no password"
                )));
            }
        }
        let dir = if is_root { "/usr/local/bin" } else { "$HOME/.local/bin" };
        let mut program = "farshore".to_owned();
        if needs_copy(release.as_ref(), is_upgrade).map_err(|why| Exit::failure(format!("{login}: {why}")))? {
            match shell.copy_program(system, dir, global).await? {
                Some(copy) => program = copy,
                None if release.is_some() => warn(
                    global,
                    &format!(
                        "{login}: this program cannot run there ({system}), so that machine keeps its own; for \
                     another processor or an older glibc, see docs/install.md"
                    ),
                ),
                None => {
                    return Err(Exit::failure(format!(
                        "{login}: this program cannot run there ({system}); install a current Farshore on that \
                         machine, as docs/install.md describes, and repeat this command"
                    )));
                }
            }
        }
        let installed = field("@version farshore ").map(String::from);
        let own = format!("{}/farshore", dir.replace("$HOME", field("@home ").unwrap_or_default()));
        let foreign_program = field("@path ").filter(|path| !["", &own].contains(path)).map(String::from);
        let mut command = shell.command(&format!("umask 022; exec {program} remote"));
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(no_ssh)?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
        let output = BufReader::new(output).split(b'\n');
        let is_staged = program != "farshore";
        let mut session = Session {
            login: login.clone(),
            installed,
            is_staged,
            is_root,
            foreign_program,
            child,
            input,
            output,
        };
        session.read::<Release>().await.map(|_| session)
    }

    /// Sends a request, and returns its answer. An error names the machine.
    pub(crate) async fn call<T: DeserializeOwned>(&mut self, request: Request) -> Result<T, Exit> {
        // If this fails, so does the reading.
        let _ = self.input.write_all(format!("{}\n", to_value(&request)).as_bytes()).await;
        let answer: Result<T, String> = self.read().await?;
        answer.map_err(|why| Exit::failure(format!("{}: {why}", self.login)))
    }

    /// Like [`Session::call`], for a request without an answer.
    pub(crate) async fn ask(&mut self, request: Request) -> Result<(), Exit> {
        self.call(request).await
    }

    async fn read<T: DeserializeOwned>(&mut self) -> Result<T, Exit> {
        while let Ok(Some(line)) = self.output.next_segment().await {
            // A shell may greet in any encoding.
            if let Some((_, json)) = String::from_utf8_lossy(&line).split_once(MARK) {
                return serde_json::from_str(json)
                    .map_err(|why| Exit::failure(format!("{}: {why}", self.login)));
            }
        }
        Err(Exit::code(
            exit::UNAVAILABLE,
            format!("{}: the connection has ended; repeat this command", self.login),
        ))
    }

    /// Waits until the other side has cleaned up.
    pub(crate) async fn close(mut self) {
        drop(self.input);
        let _ = self.child.wait().await;
    }
}

fn needs_copy(theirs: Option<&Release>, is_upgrade: bool) -> Result<bool, String> {
    match theirs {
        Some(theirs) if is_upgrade && theirs.is_later_than(&Release::own()) => Err(format!(
            "it has Farshore {}, which is later than this one; upgrade here first",
            theirs.version
        )),
        Some(theirs) => Ok(is_upgrade && *theirs != Release::own()),
        None => Ok(true),
    }
}

/// A cloud image answers root's key with the name of the right user.
fn no_shell(login: &Login, output: &str) -> Exit {
    let lines = Vec::from_iter(output.lines().map(str::trim).filter(|line| !line.is_empty()));
    let said = sanitize(lines[lines.len().saturating_sub(SAID_LINES)..].join(" "));
    Exit::failure(format!(
        "{login} gives no shell{}{said}",
        if said.is_empty() { "" } else { ", and says: " }
    ))
}

fn no_ssh(why: std::io::Error) -> Exit {
    Exit::failure(format!("cannot run ssh: {why}"))
}

/// Runs scripts on a machine. The user's login shell may be any.
struct Shell<'a> {
    login: &'a Login,
    sudo: &'static str,
    path: &'static str,
}

impl Shell<'_> {
    fn command(&self, script: &str) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(OPTIONS)
            .args(self.login.arguments())
            .arg(format!("{}sh -c '{}; {script}'", self.sudo, self.path));
        ssh.stdout(Stdio::piped());
        ssh
    }

    /// What `ssh` says goes to standard error. Fails only if it cannot log in.
    async fn run(&self, script: &str, input: Stdio) -> Result<Output, Exit> {
        let output = self
            .command(script)
            .stdin(input)
            .spawn()
            .map_err(no_ssh)?
            .wait_with_output()
            .await
            .map_err(no_ssh)?;
        match output.status.code() {
            Some(SSH_FAILED) | None => {
                Err(Exit::code(exit::UNAVAILABLE, format!("ssh cannot reach {}", self.login)))
            }
            _ => Ok(output),
        }
    }

    /// Returns the path of the copy, unless it cannot run there.
    async fn copy_program(&self, system: &str, dir: &str, global: &Global) -> Result<Option<String>, Exit> {
        if system != format!("Linux {}", rustix::system::uname().machine().to_string_lossy()) {
            return Ok(None);
        }
        let program = File::open("/proc/self/exe").map_err(Exit::failure)?;
        let bytes = program.metadata().map_err(Exit::failure)?.len();
        let copy = format!("\"{dir}/{STAGED}\"");
        print_info(global, &format!("Copying this program to {} ({}).", self.login, Bytes(bytes)));
        let script = format!(
            "umask 022; mkdir -p \"{dir}\" && rm -f {copy} && cat >{copy} && test $(wc -c <{copy}) -eq {bytes} && \
             chmod 755 {copy} && echo @copied && {copy} --version || {{ rm -f {copy}; false; }}"
        );
        let output = self.run(&script, program.into()).await?;
        if !String::from_utf8_lossy(&output.stdout).contains("@copied") {
            return Err(Exit::failure(format!("{}: cannot copy this program to {dir}", self.login)));
        }
        Ok(output.status.success().then_some(copy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_never_installs_an_earlier_release() {
        let own = Release::own();
        let copies = |version: &str, level, is_upgrade| {
            needs_copy(Some(&Release { version: version.into(), level }), is_upgrade).ok()
        };
        assert_eq!(copies(&own.version, own.level, true), Some(false));
        assert_eq!(copies("0.0.1 (abc)", own.level, true), Some(true));
        assert_eq!(copies("0.0.1 (abc)", own.level, false), Some(false));
        assert_eq!(copies("0.0.1", own.level + 1, true), None);
        assert_eq!(copies("99.0.0", own.level, true), None);
    }
}
