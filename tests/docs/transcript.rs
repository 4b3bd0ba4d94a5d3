//! Runs the `console` blocks of a page, and compares their output. `FARSHORE_BLESS=1` rewrites it.

use crate::harness::home::Home;
use crate::harness::noise;
use crate::harness::runner::passed;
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

/// The machine is lost together with one store.
const DISASTER: &str = r#"cluster=.local/share/farshore/cluster
kill $(grep -m1 '"pid"' $cluster/cluster.json | tr -dc 0-9) || true
flock $cluster/lock rm -r /mnt/usb/backup * .config .local .cache"#;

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

    let mut script = format!("(set -e\n{before}) >&2\n[ $? = 0 ] || exit\n");
    let mut command = String::new();
    let mut is_in_block = false;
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
#[ignore = "slow"]
fn the_quick_start_shows_real_output() {
    check("docs/one-machine/start.md", "");
}

#[test]
#[ignore = "slow"]
fn the_runbook_for_a_lost_machine_shows_real_output() {
    let before = r#"farshore setup home/usb=/mnt/usb/backup parents/nas=/mnt/nas/backup office/disk=/mnt/office/backup
mkdir notes && echo milk >notes/list
farshore schedule documents --keep-daily 7 && farshore schedule run documents
farshore schedule notes --before 'date >~/notes/saved' && farshore schedule run notes"#;
    check("docs/one-machine/lost-machine.md", &format!("{before}\n{DISASTER}"));
}

#[test]
#[ignore = "slow"]
fn the_page_on_restoring_a_machine_shows_real_output() {
    let before = "farshore setup home/usb=/mnt/usb/backup parents/nas=/mnt/nas/backup
mv documents/0 documents/private && farshore backup documents
farshore schedule documents && farshore schedule run documents
chmod 0 documents/private && farshore schedule run documents";
    check("docs/one-machine/restore.md", before);
}

/// The manual backup has a loose ref and a write-ahead log, which are gone when the job runs.
#[test]
#[ignore = "slow"]
fn the_quick_start_and_the_readmes_recovery_give_back_the_same_tree() {
    if ["git", "sqlite3"].iter().any(|program| Command::new(program).arg("--version").output().is_err()) {
        return skip("git or sqlite3 is missing");
    }
    let page = include_str!("../../docs/one-machine/start.md").replace("\\\n", "");
    let steps = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("$ ")));
    let mut blocks = include_str!("../../README.md").split("```sh\n");
    let recovery = blocks.find(|block| block.starts_with("farshore setup --recover")).unwrap();
    let script = format!(
        "commit() {{ git -C documents add 0 && git -C documents -c user.name=me -c user.email=me@example.org commit -m $1; }}
git init documents && commit first
sqlite3 documents/db '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal; create table t as select 1'
test -s documents/db-wal
{}
rm documents/0/0.pdf && commit second && git -C documents gc
sqlite3 documents/db 'insert into t select value from generate_series(2, 5000)'
{}
cp -a documents /mnt/truth
{DISASTER}
{}
diff -r /mnt/truth documents
git -C documents fsck
test $(git -C documents rev-list --count HEAD),$(sqlite3 documents/db 'select count(*) from t') = 2,5000",
        steps[..2].join("\n"),
        steps[2..].join("\n"),
        recovery.split("```").next().unwrap()
    );
    if regenerate("", &script).is_none() {
        skip("no user namespaces");
    }
}
