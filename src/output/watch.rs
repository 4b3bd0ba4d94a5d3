//! Looking at something again and again: redrawn on a terminal, one look after the other in a pipe.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::output::{stdout, terminal, text};
use farshore_core::host::{WallClock, real};
use std::io::{IsTerminal, Write};
use std::time::Duration;

/// Home, then everything below it empty.
const REDRAW: &str = "\u{1b}[H\u{1b}[J";

/// Shows what `look` says every so many seconds, until the process is ended or nobody reads any more. The first look must
/// succeed; a later one that fails is shown and does not end it, since trouble is when one watches.
pub async fn every<F>(seconds: u64, global: &Global, look: impl Fn() -> F) -> Result<u8, Exit>
where
    F: Future<Output = Result<String, Exit>>,
{
    let redraw = std::io::stdout().is_terminal() && !global.json;
    let mut text = look().await?;
    loop {
        if !show(&text, redraw, seconds, global) {
            return Ok(exit::OK);
        }
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        text = look().await.unwrap_or_else(|exit| failed(&exit, global));
    }
}

/// What is shown of a look that failed. A program that reads along gets nothing: it would take it for an answer.
fn failed(exit: &Exit, global: &Global) -> String {
    if global.json {
        terminal::warn(global, &exit.message);
        return String::new();
    }
    format!("{}\n", exit.message)
}

/// False if nobody reads any more.
fn show(text: &str, redraw: bool, seconds: u64, global: &Global) -> bool {
    let (text, time) = (terminal::seen(text), text::time(real::SystemClock.now_ms()));
    let page = match (redraw, global.json) {
        (_, true) => text,
        (true, _) => format!("{REDRAW}every {seconds} s, {time} UTC; Ctrl-C ends\n\n{text}"),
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

    /// It read the last good answer again and again.
    #[test]
    fn a_program_reads_nothing_while_nobody_answers() {
        let shown = |flag| {
            let cli = Cli::try_parse_from(["farshore", flag, "cluster", "status"]).unwrap();
            failed(&Exit::failure("nobody answers"), &cli.global)
        };
        assert_eq!(shown("--json"), "");
        assert_eq!(shown("--quiet"), "nobody answers\n");
    }
}
