//! What a user sees: tables that fit 80 columns, and progress until an upload ends.

use crate::harness::attributes::random_bytes;
use crate::harness::runner::Ran;
use crate::harness::scratch::Scratch;
use serde_json::Value;

#[test]
fn tables_and_progress_are_readable() {
    let s = Scratch::start();
    tables_fit_80_columns(&s);
    progress_covers_the_upload(&s);
}

fn tables_fit_80_columns(s: &Scratch) {
    s.write("dump", random_bytes(300_000));
    for _ in 0..3 {
        let mut backup = s.command("backup --stdin --stdin-filename db.sql --host db-server-01 --tag daily");
        Ran::of(backup.stdin(std::fs::File::open(s.path("dump")).unwrap())).ends(0, "");
    }
    s.ok("forget latest");
    s.ok("key add --put-only --new-key-file key --user backup --host db-server-01");
    for (words, heading) in [
        ("snapshots", "Paths"),
        ("forget --keep-last 1 --dry-run --explain", "Reasons"),
        ("undelete", "Expires"),
        ("restore latest --target back --dry-run", "Would send"),
        ("drill --full --lose region=cloud-a/north", "Drill"),
    ] {
        let out = s.run(words).out;
        let mut table = out.lines().skip_while(|line| !line.contains(heading)).peekable();
        assert!(table.peek().is_some() && table.all(|line| line.chars().count() <= 80), "{words}:\n{out}");
    }
    // The first key records this machine's host name, which can have any length.
    let keys = s.ok("key list");
    let padding = farshore_client::local::host_name().len().saturating_sub("db-server-01".len());
    assert!(keys.lines().all(|line| line.len() <= 80 + padding), "{keys}");
}

/// The file fits in one pack, so it is read long before the rate-limited upload ends.
fn progress_covers_the_upload(s: &Scratch) {
    s.write("large/file", random_bytes(3 << 20));
    let out = s.ok("backup large --json --limit-upload 2M --progress-fps 60");
    let lines = out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let status: Vec<Value> = lines.filter(|line| line["message_type"] == "status").collect();
    let is_uploading = |line: &&Value| line["percent_done"] == 1.0 && line["percent_stored"] != 1.0;
    assert!(status.iter().filter(is_uploading).any(|line| line["seconds_elapsed"] != 0), "{out}");
}
