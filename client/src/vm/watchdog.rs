//! A process that sends commands to QEMU or its guest agent if this one is killed.

use crate::error::{Error, Result};
use serde_json::Value;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Its output is the socket, which it keeps open until QEMU has taken the commands.
const SCRIPT: &str = r#"trap '' HUP INT TERM; read -r _; printf '%s\n' "$@"; exec sleep 5"#;

/// Starts it in a process group of its own. It sends the commands once its input closes, and so also
/// when it is dropped. Kill it to prevent that.
pub(super) fn start(socket: OwnedFd, commands: &[Value]) -> Result<Child> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", SCRIPT, "farshore-watchdog"]).args(commands.iter().map(Value::to_string));
    command.stdin(Stdio::piped()).stdout(socket).stderr(Stdio::null()).process_group(0);
    command.spawn().map_err(|error| Error::local("start /bin/sh as a watchdog", error))
}
