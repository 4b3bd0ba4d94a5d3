//! Repeats a status query for `--watch`. A terminal is redrawn; a pipe gets one page after another.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::output::{stdout, terminal, text};
use farshore_core::host::{WallClock, real};
use std::io::{IsTerminal, Write};
use std::time::Duration;

/// Moves the cursor home and clears the screen.
const REDRAW: &str = "\u{1b}[H\u{1b}[J";

/// Prints the result of `query` every `seconds`, until the process ends or the reader closes the
/// pipe.
///
/// The first query must succeed. A later failure is shown and the loop continues, because operators
/// watch during outages.
pub async fn every<F>(seconds: u64, global: &Global, query: impl Fn() -> F) -> Result<u8, Exit>
where
    F: Future<Output = Result<String, Exit>>,
{
    let redraw = std::io::stdout().is_terminal() && !global.json;
    let mut text = query().await?;
    loop {
        if !show(&text, redraw, seconds, global) {
            return Ok(exit::OK);
        }
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        text = query().await.unwrap_or_else(|exit| failure_page(&exit, global));
    }
}

/// The page for a failed query. With `--json` it is empty, so that a program cannot mistake it for
/// a result.
fn failure_page(exit: &Exit, global: &Global) -> String {
    if global.json {
        terminal::warn(global, &exit.message);
        return String::new();
    }
    format!("{}\n", exit.message)
}

/// Prints a page. Returns false if the output is closed or has failed.
fn show(text: &str, redraw: bool, seconds: u64, global: &Global) -> bool {
    let text = terminal::sanitize_for_stdout(text);
    let time = text::time(real::SystemClock.now_ms());
    let page = match (redraw, global.json) {
        (_, true) => text,
        (true, _) => format!("{REDRAW}every {seconds} s, {time} UTC; Ctrl-C to quit\n\n{text}"),
        (false, _) => format!("{time} UTC\n{text}\n"),
    };
    let mut out = std::io::stdout().lock();
    let written = out.write_all(page.as_bytes()).and_then(|()| out.flush());
    drop(out);
    stdout::record(written) && stdout::failure().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;

    /// A program must not be given the last good result again during an outage.
    #[test]
    fn a_failed_query_prints_no_json() {
        let page = |flag| {
            let cli = Cli::try_parse_from(["farshore", flag, "cluster", "status"]).unwrap();
            failure_page(&Exit::failure("no node responds"), &cli.global)
        };
        assert_eq!(page("--json"), "");
        assert_eq!(page("--quiet"), "no node responds\n");
    }
}
