//! `cmd` runs a hook. It has no mode in which every failing command counts.

use crate::agent::config::Hook;
use farshore_core::__private::os;
use tokio::process::Command;

/// `cmd` would ignore every line but the first.
const ONE_LINE: &str = "a hook of several lines fails on Windows; put them into a .cmd file";

pub(crate) fn warning(text: &str) -> Option<&'static str> {
    match text.replace("&&", "").replace(">&", "").contains(['|', '&']) {
        _ if text.trim().contains('\n') => Some(ONE_LINE),
        true => Some("cmd reports only the last command of a hook; join commands with &&"),
        false => None,
    }
}

pub(super) fn command(text: &str, _: Hook, _is_strict: bool) -> Command {
    let refusal = text.trim().contains('\n').then(|| format!("echo {ONE_LINE}& exit 126"));
    os::shell(refusal.as_deref().unwrap_or(text.trim())).into()
}
