//! Refuses the commands that need Linux.

use crate::args::{Command, Global, command_name};
use crate::exit::Exit;

const MISSING: &str = "cluster demo dev invite maintain mount nbd node plan setup sim ui up";

fn missing(name: &str) -> Exit {
    Exit::failure(format!("`farshore {name}` is not available on Windows; run it on Linux"))
}

pub(crate) fn refusal() -> Option<Exit> {
    command_name().filter(|name| MISSING.split(' ').any(|missing| missing == name)).map(|name| missing(&name))
}

pub(super) async fn run(_: Command, _: &Global) -> Result<u8, Exit> {
    Err(missing(&command_name().unwrap_or_default()))
}
