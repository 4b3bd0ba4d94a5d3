//! `farshore completion`: shell completions and manual pages.

use crate::args::{Cli, CompletionArgs};
use crate::exit::{self, Exit};

/// Runs `farshore completion`. Both outputs are generated from the parser.
pub fn run(args: CompletionArgs) -> Result<u8, Exit> {
    let mut command = <Cli as clap::CommandFactory>::command();
    if let Some(dir) = args.man {
        std::fs::create_dir_all(&dir)
            .map_err(|e| Exit::failure(format!("cannot create {}: {e}", dir.display())))?;
        clap_mangen::generate_to(command.disable_help_subcommand(true), &dir)
            .map_err(|e| Exit::failure(format!("cannot write manual pages to {}: {e}", dir.display())))?;
    } else if let Some(shell) = args.shell {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "farshore", &mut script);
        print!("{}", String::from_utf8_lossy(&script));
    }
    Ok(exit::OK)
}
