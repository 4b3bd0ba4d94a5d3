//! Runs a command of this program as a task, so that the console has no rule of its own.
//!
//! Other users can see arguments. So the passphrase goes into the environment, and keys to standard input. Every
//! command survives a kill, which is how it is cancelled.

use crate::args::{Global, Keys};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::input::holds;
use crate::output::terminal::{CONSOLE_VARIABLE, PROGRESS_PREFIX};
use crate::query::Link;
use crate::tasks::{Kind, Outcome, Task};
use crate::transcript::Line;
use crate::widgets::visible;
use farshore_sdk::spawn;
use maud::{Html, html};
use std::ffi::{OsStr, OsString};
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe::Receiver;

pub(crate) struct Command {
    subject: String,
    /// The heading of its page after a success.
    result: Option<&'static str>,
    arguments: Vec<OsString>,
    /// Set for `setup`.
    keys: Option<Keys>,
    /// Used instead of the console's own. It replaces that once the command has succeeded, except in a dry run.
    passphrase: Option<String>,
}

impl Command {
    /// `subject` says what it does.
    pub(crate) fn new(subject: impl Into<String>, arguments: &[&str]) -> Self {
        Command {
            subject: subject.into(),
            result: None,
            arguments: arguments.iter().map(Into::into).collect(),
            keys: None,
            passphrase: None,
        }
    }

    pub(crate) fn result(self, heading: &'static str) -> Self {
        Command { result: Some(heading), ..self }
    }

    /// Adds a flag, unless its value is empty.
    pub(crate) fn flag(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        let value = Some(value.as_ref()).filter(|value| !value.is_empty());
        self.arguments.extend(value.map(|value| [name.as_ref(), value].join("=".as_ref())));
        self
    }

    /// Ends the arguments of `setup` with its stores.
    pub(crate) fn stores(mut self, stores: Vec<String>, keys: Keys) -> Self {
        self.arguments.push("--".into());
        self.arguments.extend(stores.into_iter().map(Into::into));
        Command { keys: Some(keys), ..self }
    }

    pub(crate) fn passphrase(self, passphrase: Option<String>) -> Self {
        Command { passphrase, ..self }
    }

    /// Returns the task's page. After a success that shows `next`, and otherwise leads `back`.
    pub(crate) fn start(self, console: &Console, next: Html, back: &Link) -> Result<Link> {
        console.check_writable()?;
        let mut process = tokio::process::Command::new(spawn::program()?);
        process
            .args(&self.arguments)
            .env("FARSHORE_PROGRESS_FPS", "1")
            .env(CONSOLE_VARIABLE, "1")
            .kill_on_drop(true);
        let own = self.passphrase.clone().map(|passphrase| console.with_login(None, passphrase));
        pass_flags(&own.unwrap_or_else(|| console.with_typed()), &mut process);
        let adopted = if self.arguments.contains(&"--dry-run".into()) { None } else { self.passphrase };
        let typed = console.typed.clone();
        let heading = self.result;
        let kind = if self.keys.is_some() { Kind::Setup } else { Kind::Command };
        let input =
            self.keys.map(|keys| serde_json::to_vec(&keys.0)).transpose().map_err(Failure::invalid)?;
        let back = html! { a.button href=(back) { "Go back" } };
        let work = move |task: Arc<Task>| async move {
            if kind == Kind::Setup {
                holds::clear().await;
            }
            let ended = run(process, input.unwrap_or_default(), &task).await;
            if matches!(ended, Ok(true)) && adopted.is_some() {
                typed.send_modify(|typed| {
                    typed.repository = None;
                    typed.passphrase = adopted;
                });
            }
            Ok(match ended {
                Ok(is_ok) => Outcome::Exited { is_ok, heading, next: if is_ok { next } else { back } },
                Err(why) => Outcome::Failed(format!("cannot run farshore: {why}")),
            })
        };
        Ok(Link::to("task").with("id", console.tasks.start(kind, self.subject, 0, work)?.to_string()))
    }
}

fn pass_flags(global: &Global, process: &mut tokio::process::Command) {
    let variables: [(&str, Option<OsString>); 8] = [
        ("FARSHORE_PROFILE", global.profile().filter(|_| !global.is_default_profile).map(Into::into)),
        ("FARSHORE_REPOSITORY", global.repo.as_ref().map(Into::into)),
        ("FARSHORE_REPOSITORY_FILE", None),
        ("FARSHORE_PASSWORD", global.password.as_ref().map(Into::into)),
        ("FARSHORE_PASSWORD_FILE", global.password_file.as_ref().map(Into::into)),
        ("FARSHORE_PASSWORD_COMMAND", global.password_command.as_ref().map(Into::into)),
        ("FARSHORE_KEY_FILE", global.key_file.as_ref().map(Into::into)),
        ("FARSHORE_RECOVERY_KEY_FILE", global.recovery_key_file.as_ref().map(Into::into)),
    ];
    for (name, value) in variables {
        process.env_remove(name).envs(value.map(|value| (name, value)));
    }
}

/// Returns whether the command has succeeded.
async fn run(mut process: tokio::process::Command, input: Vec<u8>, task: &Task) -> io::Result<bool> {
    let (reader, writer) = io::pipe()?;
    let mut child = process.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // It holds the pipe open.
    drop(process);
    if let Some(mut stdin) = child.stdin.take() {
        // A command that has ended early says why.
        let _ = stdin.write_all(&input).await;
    }
    let mut lines = BufReader::new(Receiver::from_owned_fd(reader.into())?).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        if let Some(progress) = line.strip_prefix(PROGRESS_PREFIX.as_bytes()) {
            task.set_progress(visible(progress));
            continue;
        }
        task.print(Line::parse(&line));
    }
    Ok(child.wait().await?.success())
}
