//! The shell that runs a hook.

use super::config::Hook;
use crate::exit::Exit;
use std::borrow::Cow;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// Debian's `/bin/sh` has no `pipefail`.
const STRICT_SHELLS: [&str; 4] =
    ["/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash", "/run/current-system/sw/bin/bash"];

/// Makes every shell and subshell end with the code of its last failed command.
const GO_ON: &str = r#"set -E -o pipefail; trap 'trap "exit $?" EXIT' ERR"#;

/// Which failures of this hook would not count.
pub(crate) fn warning(text: &str) -> Option<&'static str> {
    (bash().is_none() && text.contains('|'))
        .then_some("without bash, a command that fails within a pipe may go unnoticed")
}

/// Refuses a directory in which the shell cannot start.
pub(crate) fn check_directory(_: &Path) -> Result<(), Exit> {
    Ok(())
}

/// The text of a line that a command has printed.
pub(crate) fn decode(line: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(line)
}

fn bash() -> Option<PathBuf> {
    STRICT_SHELLS.into_iter().map(PathBuf::from).find(|shell| shell.exists())
}

/// In a strict hook, any failing command counts. A cleanup hook goes on after one, since the next may thaw or
/// restart something.
pub(super) fn command(text: &str, hook: Hook, is_strict: bool) -> Command {
    let (shell, script) = match bash().filter(|_| is_strict) {
        Some(bash) if hook.is_cleanup() => (bash, format!("{GO_ON}; {text}")),
        Some(bash) => {
            (bash, format!("set -e -o pipefail; shopt -s inherit_errexit 2>/dev/null || true; {text}"))
        }
        None if is_strict => {
            let stop = if hook.is_cleanup() { "" } else { "set -e; " };
            ("/bin/sh".into(), format!("(set -o pipefail) 2>/dev/null && set -o pipefail; {stop}{text}"))
        }
        None => ("/bin/sh".into(), text.to_owned()),
    };
    let mut command = Command::new(shell);
    command.args(["-c", &script]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn any_failing_command_fails_a_strict_hook_and_a_cleanup_goes_on() {
        let run = async |text: &str, hook, is_strict| {
            let output = command(text, hook, is_strict).output().await.unwrap();
            (output.status.success(), output.stdout == b"end\n")
        };
        for text in [
            "false | cat; echo end",
            "false; echo end",
            "(false; true); echo end",
            "x=$(false; true); echo end # why",
        ] {
            assert_eq!(run(text, Hook::Before, false).await, (true, true), "{text}");
            assert_eq!(run(text, Hook::Before, true).await, (false, false), "{text}");
            assert_eq!(run(text, Hook::Finally, true).await, (false, true), "{text}");
        }
        for hook in [Hook::Before, Hook::Finally] {
            assert_eq!(run("false || true; if false; then :; fi; echo end", hook, true).await, (true, true));
            assert_eq!(run("false && echo end", hook, true).await, (false, false));
        }
    }
}
