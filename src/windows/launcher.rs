//! `farshorew.exe` runs `farshore.exe` without a window. The Task Scheduler would open one at each start.
#![windows_subsystem = "windows"]

use farshore_core::os;
use std::process::{Command, exit};
use std::{env, io};

fn main() -> io::Result<()> {
    let mut command = Command::new(env::current_exe()?.with_file_name("farshore.exe"));
    os::detach(command.args(env::args_os().skip(1)));
    exit(os::run_as_dependent(&mut command)?.code().unwrap_or(1))
}
