//! Starts the `farshore` program, for work that outlives the command.

use crate::error::Error;
use farshore_bucket::environment::Environment;
use farshore_client::files::real_source::absolute;
use farshore_core::os;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use tokio::process::Command;

/// The variables without which a store or a node that passed its test could fail under cron or systemd.
const INHERITED: [&str; 9] = [
    "PATH",
    "XDG_CONFIG_HOME",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "FARSHORE_PROXY",
];

/// The variables to save for a later start.
pub fn inherited(env: &Environment) -> BTreeMap<String, String> {
    let pair = |(name, value): (&String, &String)| {
        let file = if name == "SSL_CERT_FILE" { std::path::absolute(value).ok() } else { None };
        (name.clone(), file.map_or(value.clone(), |file| file.display().to_string()))
    };
    env.0.iter().filter(|(name, _)| INHERITED.contains(&&*name.to_uppercase())).map(pair).collect()
}

/// The path of this program that outlasts an upgrade. Package managers move a link on the `PATH` to the new
/// version, and delete the old one.
pub fn program() -> Result<PathBuf, Error> {
    // After an upgrade, the link no longer leads to this process's file.
    static FOUND: OnceLock<Result<PathBuf, Error>> = OnceLock::new();
    FOUND.get_or_init(find_program).clone()
}

fn find_program() -> Result<PathBuf, Error> {
    let path =
        std::env::current_exe().map_err(|e| Error::failure(format!("cannot find this program: {e}")))?;
    let path =
        path.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map_or(path.clone(), PathBuf::from);
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let search = std::env::var_os("PATH");
    let on_path = search
        .iter()
        .flat_map(std::env::split_paths)
        .map(|dir| dir.join(called.file_name().unwrap_or_default()));
    let links =
        std::iter::once(called.clone()).chain(on_path).filter_map(|link| absolute(link.as_os_str()).ok());
    let mut links = links.map(|link| os::local_path(&link).into_owned());
    Ok(links
        .find(|link| *link != path && link.canonicalize().is_ok_and(|target| target == path))
        .unwrap_or(path.clone()))
}

/// A program in a session of its own, with none of this process's open files.
pub fn detached(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    os::detach(command.as_std_mut());
    command
}
