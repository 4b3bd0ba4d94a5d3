//! Reads a passphrase from a file, a command, the environment or the terminal.

use crate::args::Global;
use crate::exit::{self, Exit, WRONG_CREDENTIAL};
use farshore_client::local::read_bounded;
use farshore_core::limits::TEXT_FILE_BYTES_MAX;
use farshore_core::os::{self, TerminalModes};
use farshore_core::text::decode_string;
use std::io::{BufRead, IsTerminal};
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;

/// What the user has typed at this process's first prompt.
static TYPED: OnceLock<String> = OnceLock::new();

/// A passphrase, with the ways in which its source can be interpreted.
pub struct Passphrase {
    /// The interpretation for a new key, or the reason why there is none.
    primary: Result<String, Exit>,
    /// Other interpretations that an existing key may have been created with.
    others: Vec<String>,
}

impl Passphrase {
    /// The passphrase for a new key.
    pub(crate) fn for_new_key(self) -> Result<String, Exit> {
        self.primary
    }

    /// The interpretations to try on existing keys: the most likely one, then the others.
    pub(crate) fn candidates(self) -> Result<(String, Vec<String>), Exit> {
        let mut others = self.others;
        others.retain(|other| !other.is_empty());
        let first = self.primary.or_else(|why| others.pop().ok_or(why))?;
        others.retain(|other| *other != first);
        others.dedup();
        Ok((first, others))
    }

    /// Takes the first non-blank line, trimmed. Earlier releases took the first line literally,
    /// with any byte order mark and spaces, so that form is a fallback.
    fn in_file(bytes: &[u8], source: &str) -> Self {
        let text = decode_string(bytes)
            .map_err(|why| credential_error(format!("cannot read the passphrase from {source}: {why}")));
        let line =
            text.map(|text| text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().to_owned());
        let raw = str::from_utf8(bytes).ok().and_then(|text| text.lines().next());
        let others = raw.into_iter().chain(line.as_deref().ok()).map(str::to_owned).collect();
        Passphrase { primary: line.and_then(|line| non_empty(line.trim(), source)), others }
    }

    /// Takes the text literally. The trimmed form is a fallback, in case the key was created from a
    /// file with this text.
    fn exactly(text: &str, source: &str) -> Self {
        let as_file =
            Self::in_file(text.as_bytes(), source).primary.ok().filter(|_| !text.trim().contains('\n'));
        Passphrase { primary: non_empty(text, source), others: as_file.into_iter().collect() }
    }
}

/// Reads the passphrase from the source that the flags name, or prompts for it (twice if it is
/// new).
pub fn read(global: &Global, new: bool) -> Result<Passphrase, Exit> {
    match (&global.password_file, &global.password_command, &global.password) {
        (Some(path), ..) => from_file(path),
        (_, Some(command), _) => from_command(command),
        (.., Some(text)) => Ok(Passphrase::exactly(text, "FARSHORE_PASSWORD")),
        _ => {
            let none =
                "no passphrase: give --password-file FILE or set FARSHORE_PASSWORD_FILE or FARSHORE_PASSWORD";
            prompt_for("repository passphrase: ", new, none)
        }
    }
}

/// Reads the passphrase of an additional key from a file or a command, or prompts for it twice.
pub fn read_new(file: Option<&Path>, command: Option<&str>) -> Result<String, Exit> {
    let none = "no new passphrase: give --new-password-file FILE, --new-key-file FILE or --recovery";
    let given = match (file, command) {
        (Some(path), _) => from_file(path),
        (None, Some(command)) => from_command(command),
        (None, None) => prompt_for("new passphrase: ", true, none),
    };
    given?.for_new_key()
}

fn prompt_for(prompt: &str, new: bool, none: &str) -> Result<Passphrase, Exit> {
    if !std::io::stdin().is_terminal() {
        return Err(credential_error(none));
    }
    let first = ask(prompt)?;
    if new && ask("repeat the passphrase: ")? != first {
        return Err(credential_error("the two passphrases differ; nothing was changed"));
    }
    TYPED.get_or_init(|| first.clone());
    Ok(Passphrase::exactly(&first, "the terminal"))
}

/// Whether the user has shown that `copy` is not their only copy of its passphrase: by typing that, or by
/// giving it in a variable or in a file elsewhere. A command does not count, because it may read the copy.
pub fn is_known_to_user(copy: &Path, global: &Global) -> bool {
    let (Ok(saved), Ok(copy)) = (std::fs::read_to_string(copy), copy.canonicalize()) else { return false };
    let file = global.password_file.as_ref().and_then(|file| file.canonicalize().ok());
    let file = file.filter(|file| file.is_file() && file.parent() != copy.parent());
    let texts = TYPED.get().into_iter().chain(&global.password).map(|text| Passphrase::exactly(text, ""));
    let given = texts.chain(file.and_then(|file| from_file(&file).ok()));
    let mut forms = given.flat_map(|given| given.others.into_iter().chain(given.primary));
    forms.any(|text| saved.strip_suffix('\n') == Some(text.as_str()))
}

fn from_file(path: &Path) -> Result<Passphrase, Exit> {
    let bytes = std::fs::File::open(path).and_then(|file| read_bounded(file, TEXT_FILE_BYTES_MAX));
    let bytes = bytes
        .map_err(|e| credential_error(format!("cannot read passphrase file {}: {e}", path.display())))?;
    Ok(Passphrase::in_file(&bytes, &path.display().to_string()))
}

fn from_command(command: &str) -> Result<Passphrase, Exit> {
    let failed = |why: String| credential_error(format!("passphrase command failed: {why}"));
    let child = os::shell(command).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|e| failed(e.to_string()))?;
    let output = read_bounded(child.stdout.take().expect("it is piped"), TEXT_FILE_BYTES_MAX);
    if output.is_err() {
        let _ = child.kill();
    }
    let status = child.wait().map_err(|e| failed(e.to_string()))?;
    let output = output.map_err(|e| failed(format!("cannot read its output: {e}")))?;
    if !status.success() {
        return Err(failed(status.to_string()));
    }
    Ok(Passphrase::in_file(&output, "the passphrase command"))
}

fn non_empty(text: &str, source: &str) -> Result<String, Exit> {
    match text {
        "" => Err(credential_error(format!("the passphrase from {source} is empty"))),
        text => Ok(text.to_owned()),
    }
}

fn credential_error(why: impl std::fmt::Display) -> Exit {
    Exit::code(WRONG_CREDENTIAL, why)
}

/// Prompts on the terminal with echo turned off.
///
/// The `rpassword` crate is no substitute. It drops tabs, which existing passphrases may contain,
/// and it needs a controlling terminal, which `su -c` does not provide.
pub fn ask(prompt: &str) -> Result<String, Exit> {
    let stdin = std::io::stdin();
    let failed = |e: &dyn std::fmt::Display| Exit::failure(format!("cannot prompt on the terminal: {e}"));
    let before = TerminalModes::get().map_err(|e| failed(&e))?;
    before.clone().without_echo().set().map_err(|e| failed(&e))?;
    // Only now, so that nothing typed after the prompt is echoed or dropped.
    eprint!("{prompt}");
    let mut line = String::new();
    let read = stdin.lock().read_line(&mut line);
    before.set().map_err(|e| failed(&e))?;
    eprintln!();
    match read.map_err(|e| failed(&e))? {
        0 => Err(Exit::code(exit::INTERRUPTED, "no input was entered")),
        _ => Ok(line.trim_end_matches(['\r', '\n']).to_owned()),
    }
}
