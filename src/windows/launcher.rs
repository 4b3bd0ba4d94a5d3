//! `farshorew.exe` runs `farshore.exe` without a window. The Task Scheduler would open one at each start.
#![windows_subsystem = "windows"]

use std::os::windows::process::CommandExt;
use std::process::{Command, exit};
use std::{env, io};

const CREATE_NO_WINDOW: u32 = 0x0800_0000;

fn main() -> io::Result<()> {
    let mut command = Command::new(env::current_exe()?.with_file_name("farshore.exe"));
    let status = command.args(env::args_os().skip(1)).creation_flags(CREATE_NO_WINDOW).status()?;
    exit(status.code().unwrap_or(1))
}
