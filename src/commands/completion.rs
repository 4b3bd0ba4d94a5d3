//! `farshore completion`: shell completions and manual pages.

use crate::args::{Cli, CompletionArgs};
use crate::exit::{self, Exit};
use std::io;
use std::path::Path;

/// Runs `farshore completion`. Both outputs are generated from the parser.
pub fn run(args: CompletionArgs) -> Result<u8, Exit> {
    let mut command = <Cli as clap::CommandFactory>::command();
    if let Some(dir) = args.man {
        fs_err::create_dir_all(&dir).map_err(Exit::failure)?;
        command = command.disable_help_subcommand(true);
        command.build();
        write_pages(command, &dir)
            .map_err(|e| Exit::failure(format!("cannot write manual pages to {}: {e}", dir.display())))?;
    } else if let Some(shell) = args.shell {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "farshore", &mut script);
        print!("{}", String::from_utf8_lossy(&script));
    }
    Ok(exit::OK)
}

/// A page gets the synopsis of `--help`, because the generated one lists options without their values.
fn write_pages(mut command: clap::Command, dir: &Path) -> io::Result<()> {
    command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .try_for_each(|inner| write_pages(inner.clone(), dir))?;
    let usage = command.render_usage().to_string().replace("Usage: ", "");
    let page = clap_mangen::Man::new(command.override_usage(usage));
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    let roff = String::from_utf8_lossy(&roff).replace(".SH EXTRA\nExamples:", ".SH EXAMPLES");
    std::fs::write(dir.join(page.get_filename()), roff)
}
