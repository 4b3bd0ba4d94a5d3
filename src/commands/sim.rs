//! `farshore sim`: starts the simulator.

use crate::exit::Exit;

/// The simulator replaces libc's clock and randomness, so it is a program of its own, beside this
/// one.
pub fn run(args: Vec<std::ffi::OsString>) -> Result<u8, Exit> {
    use std::os::unix::process::CommandExt;
    let own = std::env::current_exe().map_err(|e| Exit::failure(format!("cannot find this program: {e}")))?;
    let program = own.with_file_name("farshore-sim");
    let failed = std::process::Command::new(&program).args(args).exec();
    Err(Exit::failure(format!(
        "cannot start {}: {failed}; install farshore-sim as you installed farshore, or run \
         `cargo build --release -p farshore-sim`",
        program.display()
    )))
}
