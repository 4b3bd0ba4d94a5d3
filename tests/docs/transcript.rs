//! Runs the `console` blocks of a page, and compares their output. `FARSHORE_BLESS=1` rewrites it.

use crate::harness::home::Home;
use crate::harness::noise;
use crate::harness::up::passed;
use farshore_client::testing::skip;
use std::fs;
use std::path::Path;
use std::process::Command;

const NAMESPACES: [&str; 6] = ["--map-root-user", "--mount", "--uts", "--pid", "--fork", "--kill-child"];
/// Gives the pages' paths their own file systems, and runs `$0` as an ordinary user.
const MACHINE: &str = "set -e
mount -t tmpfs none /mnt && mount -t tmpfs none /home && hostname desk
for disk in usb nas office; do mkdir /mnt/$disk && mount -t tmpfs none /mnt/$disk; done
mkdir /home/me && cp -r documents /home/me/ && cp -r bin /mnt/ && cd /home/me
export HOME=/home/me PATH=/mnt/bin:$PATH FARSHORE_PASSWORD='a long passphrase' TZ=UTC
exec unshare --map-user=1000 --map-group=1000 sh -c \"$0\"";

/// The page with fresh output, or `None` where user namespaces are not allowed. The commands in
/// `before` run first, and their output is dropped.
fn regenerate(page: &str, before: &str) -> Option<String> {
    let home = Home::empty();
    (0..28).for_each(|at| home.write(&format!("documents/{}/{at}.pdf", at % 4), noise(at, 90_000)));
    let call_timer = "farshore agent run --once --quiet --config ~/.config/farshore/agent.toml";
    home.install(
        "systemctl",
        &format!("case \"$*\" in *start*.service) {call_timer};; esac; echo Version=257"),
    );
    home.install("loginctl", "echo yes");
    fs::copy(env!("CARGO_BIN_EXE_farshore"), home.path("bin/farshore")).unwrap();
    let run = |script: &str| {
        home.enter(Command::new("unshare")).args(NAMESPACES).args(["sh", "-c", MACHINE, script]).output()
    };
    run("true").ok().filter(|output| output.status.success())?;

    let mut script = format!("(set -e\n{before}) >&2 || exit\n");
    let (mut command, mut is_in_block) = (String::new(), false);
    for line in page.lines() {
        let is_command = is_in_block && (line.starts_with("$ ") || !command.is_empty());
        if !is_in_block || is_command || line == "```" {
            script += &format!("printf '%s\\n' '{}'\n", line.replace('\'', r"'\''"));
        }
        if is_command {
            command += line.trim_start_matches("$ ").trim_end_matches('\\');
            if !line.ends_with('\\') {
                script += &format!("{} 2>&1 || echo \"exit code $?\"\n", std::mem::take(&mut command));
            }
        }
        is_in_block = line == "```console" || is_in_block && line != "```";
    }
    Some(passed(run(&script).unwrap()))
}

/// The words of a text, without figures, their units, IDs and plural endings.
fn wording(text: &str) -> Vec<&str> {
    let is_id = |word: &str| word.len() == 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let varies = |word: &str| {
        word.contains(char::is_numeric) || is_id(word) || ["", "s", "min", "B", "KiB", "MiB"].contains(&word)
    };
    text.split(|c: char| !c.is_alphanumeric())
        .filter(|word| !varies(word))
        .map(|word| word.trim_end_matches('s'))
        .collect()
}

fn check(page: &str, before: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
    let old = fs::read_to_string(&path).unwrap();
    assert!(old.contains("```console\n$ farshore "));
    let Some(new) = regenerate(&old, before) else { return skip("no user namespaces") };
    if std::env::var_os("FARSHORE_BLESS").is_some() {
        return fs::write(path, new).unwrap();
    }
    assert!(wording(&new) == wording(&old), "{page} should read:\n{new}");
}

#[test]
fn the_readme_shows_real_output() {
    let mut blocks = include_str!("../../README.md").split("```sh\n");
    let start = blocks.find(|block| block.starts_with("farshore setup")).unwrap();
    check("README.md", start.split("```").next().unwrap());
}

#[test]
fn the_quick_start_shows_real_output() {
    check("docs/tutorials/quick-start.md", "");
}

#[test]
fn the_runbook_for_a_lost_machine_shows_real_output() {
    let before = r#"farshore setup usb/home=/mnt/usb/backup nas/home=/mnt/nas/backup disk/office=/mnt/office/backup
mkdir notes && echo milk >notes/list
farshore schedule documents --keep-daily 7 && farshore schedule run documents
farshore schedule notes --before 'date >~/notes/saved' && farshore schedule run notes
cluster=.local/share/farshore/cluster
kill $(grep -m1 '"pid"' $cluster/cluster.json | tr -dc 0-9)
flock $cluster/lock rm -r /mnt/usb/backup documents notes .config .local .cache"#;
    check("docs/runbooks/lost-machine.md", before);
}
