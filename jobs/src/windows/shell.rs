//! `cmd` runs a hook. It has no mode in which every failing command counts.

use crate::agent::config::Hook;
use crate::exit::Exit;
use farshore_core::os;
use std::borrow::Cow;
use std::path::Path;
use tokio::process::Command;

/// `cmd` would ignore every line but the first.
const ONE_LINE: &str = "a hook of several lines fails on Windows; put them into a .cmd file";
/// For an unknown command `cmd` exits with 1, as for a condition that is not met. Only its error level is 9009.
/// `if errorlevel` means "at least", and the level after a crash is negative.
const REPORT_UNKNOWN: &str = "(if errorlevel 9009 exit 127)& (if errorlevel 126 if not errorlevel 128 exit 127)& \
    (if errorlevel 1 exit 1)& if not errorlevel 0 exit 127";

pub(crate) fn warning(text: &str) -> Option<&'static str> {
    match text.replace("&&", "").replace(">&", "").contains(['|', '&']) {
        _ if text.trim().contains('\n') => Some(ONE_LINE),
        true => Some("cmd reports only the last command of a hook; join commands with &&"),
        false => None,
    }
}

/// `cmd` would go to the directory of Windows instead, and run the hook there.
pub(crate) fn check_directory(dir: &Path) -> Result<(), Exit> {
    match os::stored_path(dir).starts_with(b"/UNC/") {
        true => Err(Exit::failure(format!(
            "a job's commands cannot start in the share {}; give a --directory on a local drive",
            dir.display()
        ))),
        false => Ok(()),
    }
}

/// This program prints UTF-8, and those of Windows use the console's code page.
pub(crate) fn decode(line: &[u8]) -> Cow<'_, str> {
    str::from_utf8(line).map_or_else(|_| os::from_oem(line).into(), Cow::from)
}

pub(super) fn command(text: &str, hook: Hook, _is_strict: bool) -> Command {
    let line = match text.trim() {
        text if text.contains('\n') => format!("echo {ONE_LINE}& exit 126"),
        text if matches!(hook, Hook::Condition) => format!("{text}& {REPORT_UNKNOWN}"),
        text => text.into(),
    };
    os::shell(&line).into()
}
