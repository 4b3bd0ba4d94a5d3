//! Starts the command of `--stdin-from-command`, so that a failure within a pipe fails it.
//!
//! A shell reports only the last command of a pipe, unless it has `pipefail`. The shell may run in a container
//! or on another machine, so that option is set by a prefix to its script, which works in every POSIX shell.

use crate::exit::Exit;
use farshore_core::os::MetadataExt;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::process::{ChildStdout, Command};

const SHELLS: [&str; 6] = ["sh", "dash", "ash", "bash", "ksh", "zsh"];
/// They start the next program among their arguments, on this machine and as this user.
const WRAPPERS: [&str; 6] = ["env", "nice", "ionice", "nohup", "timeout", "flock"];
/// The options of `ssh` that take a value.
const SSH_VALUES: &str = "BbcDEeFIiJLlmOoPpQRSWw";
/// Their scripts are not the user's, and may rely on a pipe that ends early.
const SYSTEM_DIRS: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];
/// How much of a file is searched for a pipe.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The standard output of the command.
pub struct Output {
    stdout: ChildStdout,
    bytes_read: Arc<AtomicU64>,
}

impl AsyncRead for Output {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        let polled = Pin::new(&mut self.stdout).poll_read(cx, to);
        self.bytes_read.fetch_add((to.filled().len() - before) as u64, Ordering::Relaxed);
        polled
    }
}

/// Returns the output, which counts into `bytes_read`, and the confirmation that the command has succeeded.
pub fn start(
    words: &[OsString],
    bytes_read: Arc<AtomicU64>,
) -> Result<(Output, impl Future<Output = io::Result<()>> + Send + use<>), Exit> {
    let name = words.first().ok_or_else(|| Exit::failure("give the command to run"))?.display().to_string();
    check_program(Path::new(&words[0]), Path::new("."))?;
    let words = with_pipefail(words).unwrap_or(words.into());
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|why| Exit::failure(format!("cannot start {name}: {why}")))?;
    let stdout = child.stdout.take().ok_or_else(|| Exit::failure("the command has no output"))?;
    let confirmation = async move {
        let status = child.wait().await?;
        if status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{name} failed ({status}); no snapshot was saved")))
    };
    Ok((Output { stdout, bytes_read }, confirmation))
}

/// Refuses a first word that is a folder or a file to back up, as seen from the working directory `dir`.
pub fn check_program(word: &Path, dir: &Path) -> Result<(), Exit> {
    if dir.join(word).exists() && find_program(word, dir).is_none() {
        return Err(Exit::failure(format!(
            "cannot start {}: it is neither a program on the PATH nor the path of one; with --stdin-from-command \
             give only the command, and back up files separately",
            word.display()
        )));
    }
    Ok(())
}

fn find_program(word: &Path, dir: &Path) -> Option<PathBuf> {
    let search = std::env::var_os("PATH").unwrap_or_default();
    let is_bare = word.parent() == Some(Path::new(""));
    let dirs = if is_bare { Vec::from_iter(std::env::split_paths(&search)) } else { vec![dir.into()] };
    let is_program =
        |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0);
    let names = [word.into(), word.with_added_extension(std::env::consts::EXE_EXTENSION)];
    dirs.iter().flat_map(|dir| names.iter().map(move |name| dir.join(name))).find(is_program)
}

/// The same command with `pipefail`. `None` if it has no pipe that a shell would run.
fn with_pipefail(words: &[OsString]) -> Option<Vec<OsString>> {
    let words: Vec<String> =
        words.iter().map(|word| word.to_str().map(String::from)).collect::<Option<_>>()?;
    let (wrappers, wrapped) = words.split_at(wrapped_command(&words));
    let of_file = of_script_file(wrapped).map(|wrapped| [wrappers, &wrapped].concat());
    let words = of_file.or_else(|| of_inline_script(words))?;
    Some(words.into_iter().map(OsString::from).collect())
}

/// Where the command starts that `nice` and its like run.
fn wrapped_command(words: &[String]) -> usize {
    let mut awaits_lock = false;
    for (at, word) in words.iter().enumerate() {
        if let Some(wrapper) = program_name(word).filter(|name| WRAPPERS.contains(name)) {
            awaits_lock = wrapper == "flock";
        } else if awaits_lock {
            // The file to lock may be a script too.
            awaits_lock = word.starts_with('-') || word.parse::<f64>().is_ok();
        } else if at == 0 || find_program(Path::new(word), Path::new(".")).is_some() {
            return at;
        }
    }
    0
}

/// For `SCRIPT` and `sh SCRIPT`.
fn of_script_file(words: &[String]) -> Option<Vec<String>> {
    let (shell, path, arguments) = if is_shell(&words[0]) {
        let (at, is_inline) = shell_operand(&words[1..]);
        let path = if is_inline { None } else { words.get(1 + at) }?;
        (Some(words[..=at].to_vec()), PathBuf::from(path), &words[at + 2..])
    } else {
        (None, find_program(Path::new(&words[0]), Path::new("."))?, &words[1..])
    };
    let path = std::path::absolute(path).ok()?;
    if !path.is_file() || SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir)) {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(&path).ok()?.take(SCRIPT_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let mut shell = shell.or_else(|| interpreter(&text))?;
    shell.retain(|word| word != "-" && word != "--");
    shell.extend(["-c".into(), prefixed(r#". "$0""#), path.to_str()?.into()]);
    text.contains('|').then(|| [&shell[..], arguments].concat())
}

/// The words of a script's `#!` line, if they start a shell.
fn interpreter(script: &str) -> Option<Vec<String>> {
    let line = script.strip_prefix("#!")?.split('\n').next()?;
    let words = Vec::from_iter(line.split([' ', '\t']).filter(|word| !word.is_empty()).map(String::from));
    words.iter().any(|word| is_shell(word)).then_some(words)
}

/// For `sh -c`, `su -c`, `flock -c` and `ssh`, also behind `env`, `sudo`, `docker exec` or any other wrapper.
fn of_inline_script(mut words: Vec<String>) -> Option<Vec<String>> {
    let script = (0..words.len()).find_map(|at| {
        let rest = &words[at + 1..];
        let (first, count) = match program_name(&words[at])? {
            "ssh" => ssh_command(rest).map(|first| (first, rest.len() - first))?,
            // A `-c` after a program is that program's.
            "flock"
                if rest.iter().rev().nth(1)? == "-c" && wrapped_command(&words[at..words.len() - 1]) == 0 =>
            {
                (rest.len() - 1, 1)
            }
            "su" | "runuser" => {
                let mut own = rest.iter().take_while(|word| *word != "--");
                (own.position(|word| word == "--command" || has_option(word, 'c'))? + 1, 1)
            }
            name if SHELLS.contains(&name) => {
                let (first, is_inline) = shell_operand(rest);
                is_inline.then_some((first, 1))?
            }
            _ => return None,
        };
        Some(at + 1 + first..at + 1 + first + count)
    })?;
    let text = words.get(script.clone())?.join(" ");
    words.splice(script, [prefixed(&text)]);
    text.contains('|').then_some(words)
}

/// Debian's `sh` lacks the option, so `bash` takes over, with the `echo` and the braces of `sh`.
fn prefixed(script: &str) -> String {
    let quoted = script.replace('\'', r"'\''");
    format!(
        "if (set -o pipefail) 2>/dev/null; then set -o pipefail; elif command -v bash >/dev/null; then \
         exec bash -o pipefail -O xpg_echo +B \"-${{-}}c\" '{quoted}' \"$0\" \"$@\"; fi; {script}"
    )
}

/// `None` for an argument such as `/etc/ssh`.
fn program_name(word: &str) -> Option<&str> {
    let (dir, name) = word.rsplit_once('/').unwrap_or(("bin", word));
    dir.ends_with("bin").then_some(name)
}

fn is_shell(word: &str) -> bool {
    program_name(word).is_some_and(|name| SHELLS.contains(&name))
}

fn has_option(word: &str, letter: char) -> bool {
    word.starts_with(['-', '+']) && !word.starts_with("--") && word.contains(letter)
}

/// Where a shell's options end, and whether `-c` is among them.
fn shell_operand(arguments: &[String]) -> (usize, bool) {
    let mut at = 0;
    let mut is_inline = false;
    while let Some(option) = arguments.get(at).filter(|word| word.starts_with(['-', '+'])) {
        is_inline |= has_option(option, 'c');
        at += 1 + usize::from(has_option(option, 'o') || has_option(option, 'O'));
    }
    (at, is_inline)
}

/// Where the remote command starts. Options may come before and after the destination.
fn ssh_command(arguments: &[String]) -> Option<usize> {
    let mut at = 0;
    let mut has_destination = false;
    loop {
        let word = arguments.get(at)?;
        if word.starts_with('-') {
            at += usize::from(word.find(|letter: char| SSH_VALUES.contains(letter)) == Some(word.len() - 1));
        } else if std::mem::replace(&mut has_destination, true) {
            return Some(at);
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use tokio::io::AsyncReadExt;

    /// The output of a command, if it succeeds.
    async fn run(words: &[&str]) -> Option<String> {
        let words = Vec::from_iter(words.iter().map(OsString::from));
        let bytes_read = Arc::new(AtomicU64::new(0));
        let (mut output, confirmation) = start(&words, bytes_read.clone()).unwrap();
        let mut text = String::new();
        output.read_to_string(&mut text).await.unwrap();
        assert_eq!(bytes_read.load(Ordering::Relaxed), text.len() as u64);
        confirmation.await.ok().map(|()| text)
    }

    fn install(path: &Path, text: &str) -> String {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
        path.to_str().unwrap().into()
    }

    #[tokio::test]
    async fn a_failure_within_a_pipe_fails_the_command_however_its_shell_is_started() {
        let dir = tempfile::tempdir().unwrap();
        let ssh = install(&dir.path().join("bin/ssh"), "#!/bin/sh\nshift 5; exec sh -c \"$*\"");
        let su = install(&dir.path().join("bin/su"), "#!/bin/sh\nshift 2; exec sh \"$@\"");
        for (code, wanted) in [(0, Some("it's half\n")), (1, None)] {
            let pipe = &format!("(echo \"it's half\"; exit {code}) | cat # why");
            let script =
                |name, first| install(&dir.path().join(format!("{name}{code}")), &format!("{first}\n{pipe}"));
            let commands: [&[&str]; 15] = [
                &["sh", "-c", pipe],
                &["/bin/sh", "-ec", pipe],
                &["sh", "-c", "-o", "nounset", "--", pipe],
                &["bash", "--norc", "-c", pipe],
                &["env", "A=b", "nice", "sh", "-c", pipe],
                &[&su, "-", "postgres", "-c", pipe],
                &[&ssh, "-qo", "ProxyCommand=a|b", "-p22", "host", "-T", pipe],
                &[&ssh, "-i", "key", "-p", "22", "host", "true", "&&", pipe],
                &[&script("dash", "#!/bin/sh -")],
                &[&script("bash", "#!/usr/bin/env bash"), "argument"],
                &["sh", &script("plain", "")],
                &["nice", "-n", "5", "timeout", "60", &script("wrapped", "#!/bin/sh")],
                &["flock", &script("locked", "#!/bin/sh"), &script("locked", "#!/bin/sh")],
                &["flock", "-w", "5", dir.path().to_str().unwrap(), "-c", pipe],
                &["bash", "-u", &script("other", "")],
            ];
            for words in commands {
                assert_eq!(run(words).await.as_deref(), wanted, "{words:?}");
            }
        }
    }

    #[tokio::test]
    async fn nothing_else_about_a_command_changes() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"false; echo "$0" "$1" {a,b} 'c\td' | cat"#;
        let script = install(&dir.path().join("script"), &format!("#!/bin/sh\n{text}"));
        let commands: [&[&str]; 8] = [
            &["sh", "-c", text, "name", "one two"],
            &["sh", "-ec", text],
            &["bash", "-c", text],
            &[&script, "one two"],
            &["nice", "cat", &script],
            &["flock", &script, "echo", "-c", "select a || b"],
            &["echo", "runuser", "-u", "postgres", "--", "psql", "-c", "select a || b"],
            &["echo", "tar", "-C", "/etc/ssh", ".", "s|a|b|"],
        ];
        for words in commands {
            let plain = Command::new(words[0]).args(&words[1..]).output().await.unwrap();
            let wanted = plain.status.success().then(|| String::from_utf8(plain.stdout).unwrap());
            assert_eq!(run(words).await, wanted, "{words:?}");
        }
        assert!(run(&["sh", "-c", "set +o pipefail; false | echo data"]).await.is_some());
        assert_eq!(with_pipefail(&["sh", "-o"].map(OsString::from)), None);
    }

    #[test]
    fn a_folder_or_a_plain_file_is_no_command() {
        let dir = tempfile::tempdir().unwrap();
        install(&dir.path().join("sh/dump"), "");
        install(&dir.path().join("photos/script"), "");
        std::fs::write(dir.path().join("notes"), "").unwrap();
        let is_refused = |word: &str| check_program(Path::new(word), dir.path()).is_err();
        assert!(["photos", "./sh", "notes", "/etc", "."].into_iter().all(is_refused));
        assert!(!["sh", "sh/dump", "/bin/sh", "installed-later"].into_iter().any(is_refused));
    }
}
