//! Questions on the terminal. Ctrl-C ends the command and leaves the terminal as it was.

use super::passphrase;
use super::signals::stop_signal;
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::output::terminal::sanitize;
use dialoguer::Select;
use dialoguer::console::Term;
use farshore_client::local::host_name;
use farshore_core::os::TerminalModes;
use rustyline::error::ReadlineError;
use rustyline::{Behavior, Config, DefaultEditor};
use std::collections::BTreeSet;
use std::io::{ErrorKind, IsTerminal, stderr, stdin};

/// Whether somebody can see a question and answer it.
pub fn is_possible() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Returns the position of the chosen item.
pub async fn select(question: &str, items: Vec<String>, default: usize) -> Result<usize, Exit> {
    let question = question.to_owned();
    let items = Vec::from_iter(items.iter().map(sanitize));
    ask(move || Select::new().with_prompt(question).items(items).default(default).interact().map_err(failed))
        .await
}

/// Takes only a whole answer, because other text may have been meant for another question.
pub async fn confirm(question: &str, default: bool) -> Result<bool, Exit> {
    let question = format!("{question} [{}]", if default { "Y/n" } else { "y/N" });
    loop {
        match &*text(&question, "").await?.to_lowercase() {
            "" => return Ok(default),
            "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => eprintln!("Answer y or n."),
        }
    }
}

/// A line that starts as `initial` and can be edited. It is trimmed, and may be empty.
pub async fn text(question: &str, initial: &str) -> Result<String, Exit> {
    let question = format!("{question}: ");
    let initial = initial.to_owned();
    let read = move || {
        let config = Config::builder().behavior(Behavior::PreferTerm).bracketed_paste(false).build();
        DefaultEditor::with_config(config)?.readline_with_initial(&question, (&initial, ""))
    };
    ask(move || match read() {
        Ok(line) => Ok(line.trim().into()),
        Err(ReadlineError::Interrupted | ReadlineError::Eof) => Err(interrupted()),
        Err(error) => Err(Exit::failure(format!("cannot prompt on the terminal: {error}"))),
    })
    .await
}

/// A line without echo.
pub async fn hidden(question: &str) -> Result<String, Exit> {
    let question = format!("{question}: ");
    ask(move || passphrase::ask(&question)).await
}

/// Asks for the passphrase until `attempt` takes it. Returns the flags with it, or `None` if the user gives none.
pub async fn right_passphrase<T>(
    question: &str,
    global: &Global,
    attempt: impl AsyncFn(&Global) -> Result<T, Exit>,
) -> Result<Option<(T, Global)>, Exit> {
    loop {
        let password = hidden(&format!("{question} (or Enter to skip)")).await?;
        if password.is_empty() {
            return Ok(None);
        }
        let given = Global { password: Some(password), ..global.clone() };
        match interruptible(attempt(&given)).await {
            Err(exit) if exit.code == exit::WRONG_CREDENTIAL => eprintln!("That is not the passphrase."),
            opened => return Ok(Some((opened?, given))),
        }
    }
}

/// Asks for a new passphrase until it is typed twice, and is either strong or confirmed.
pub async fn new_passphrase() -> Result<String, Exit> {
    eprintln!("Choose a passphrase. Without it, nobody can read or restore the backups.");
    loop {
        let first = hidden("Passphrase").await?;
        if first.is_empty() {
            continue;
        }
        if first.trim() != first {
            eprintln!("That passphrase starts or ends with a blank, which is part of it.");
        }
        if !accepts(&first).await? {
            continue;
        }
        if hidden("Repeat the passphrase").await? == first {
            return Ok(first);
        }
        eprintln!("The two passphrases differ. Try again.");
    }
}

/// Whether a new passphrase that was typed is strong, or the user wants it anyway.
pub async fn accepts(passphrase: &str) -> Result<bool, Exit> {
    let Some(warning) = weakness(passphrase) else { return Ok(true) };
    eprintln!("{warning}");
    Ok(!is_possible() || confirm("Use it anyway?", false).await?)
}

/// A warning if a new passphrase can be guessed.
pub fn weakness(passphrase: &str) -> Option<&'static str> {
    (zxcvbn::zxcvbn(passphrase, &["farshore", "backup"]).score() < zxcvbn::Score::Four).then_some(
        "That passphrase is weak: somebody with your stores could guess it. Take five random words.",
    )
}

/// After the first question, Ctrl-C no longer ends the process by itself. Slow steps between questions need this.
pub async fn interruptible<T>(work: impl Future<Output = Result<T, Exit>>) -> Result<T, Exit> {
    tokio::select! {
        biased;
        _ = stop_signal() => Err(interrupted()),
        done = work => done,
    }
}

async fn ask<T: Send + 'static>(
    prompt: impl FnOnce() -> Result<T, Exit> + Send + 'static,
) -> Result<T, Exit> {
    let modes = TerminalModes::get();
    let answer =
        interruptible(async { tokio::task::spawn_blocking(prompt).await.map_err(Exit::failure)? }).await;
    if let (Err(_), Ok(modes)) = (&answer, modes) {
        let _ = (modes.set(), Term::stderr().show_cursor());
        eprintln!();
    }
    answer
}

fn failed(dialoguer::Error::IO(error): dialoguer::Error) -> Exit {
    match error.kind() {
        ErrorKind::Interrupted | ErrorKind::UnexpectedEof => interrupted(),
        _ => Exit::failure(format!("cannot prompt on the terminal: {error}")),
    }
}

fn interrupted() -> Exit {
    Exit::code(exit::INTERRUPTED, "interrupted")
}

/// The only one of these machines, or the one that the user chooses. `None` if there is none.
pub async fn choose_host(hosts: BTreeSet<&str>) -> Result<Option<String>, Exit> {
    let mut hosts = Vec::from_iter(hosts.into_iter().map(String::from));
    if hosts.len() < 2 {
        return Ok(hosts.pop());
    } else if !is_possible() {
        return Err(Exit::failure(format!(
            "several machines have backups here; choose one with --host: {}",
            hosts.join(", ")
        )));
    }
    let own = hosts.iter().position(|host| *host == host_name()).unwrap_or(0);
    let chosen = select("Several machines have backups here. Which one?", hosts.clone(), own).await?;
    Ok(Some(hosts.swap_remove(chosen)))
}
