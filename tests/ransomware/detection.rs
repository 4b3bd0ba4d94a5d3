//! A backup notices that its source was encrypted, and retention keeps the snapshot before that.

use super::site::snapshot_ids;
use crate::harness::runner::passed;
use crate::harness::up::Up;
use crate::harness::{noise, temp_dir, wait_for};
use std::fs;

#[test]
#[ignore = "slow"]
fn encryption_is_told_from_other_changes_and_displaces_no_snapshot() {
    let work = temp_dir();
    let up = Up::start(work.path(), "shore", &["a/x=./a", "b/x=./b"]);
    let source = work.path().join("source");
    up.init();
    let fill = |dir: &str, start: &[u8], seed: &str| {
        fs::create_dir_all(source.join(dir)).unwrap();
        for number in 0..20 {
            let rest = if seed.is_empty() {
                format!("line {number}\n").repeat(200).into()
            } else {
                noise(format!("{seed}{number}"), 1_500)
            };
            fs::write(source.join(format!("{dir}/{number}")), [start, &rest].concat()).unwrap();
        }
    };
    let warns = |flags: &[&str]| {
        let output = up.run(&[&["backup", "--quiet", "source"], flags].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("looks encrypted")
    };
    fill("text", b"", "");
    fill("logs", b"log", "");
    assert!(!warns(&[]));
    fill("dumps", b"", "monday");
    assert!(!warns(&[]), "additions");
    fill("dumps", b"", "tuesday");
    assert!(!warns(&[]), "they were encrypted before");
    fill("logs", b"\x1f\x8b\x08", "gzip");
    assert!(!warns(&[]), "compressed in a known format");

    let good = snapshot_ids(&mut up.command()).pop().unwrap();
    fs::remove_dir_all(source.join("text")).unwrap();
    fill("text.locked", b"PAY US", "key");
    assert!(warns(&[]));
    assert!(warns(&[]) && warns(&[]), "no later backup settles that");
    let plan = passed(up.run(&["forget", "--keep-last=1", "--group-by=tags", "--dry-run"]));
    assert!(plan.contains("keep 3 snapshots") && plan.contains("looks newly encrypted"), "{plan}");
    // The nodes apply a stored policy without a key.
    passed(up.run(&["forget", "--keep-last=1", "--set-policy"]));
    wait_for("retention has run", || {
        up.run(&["prune"]).status.success() && snapshot_ids(&mut up.command()).len() <= 3
    });
    let kept = snapshot_ids(&mut up.command());
    assert_eq!(kept[0], good);

    passed(up.run(&["tag", "--remove=farshore:looks-encrypted", &kept[1]]));
    assert!(!warns(&[]));
    passed(up.run(&["forget", "--keep-last=1"]));
    assert_eq!(snapshot_ids(&mut up.command())[0], good, "it stays for 30 more days");
    (0..2).for_each(|_| _ = passed(up.run(&["forget", "--keep-last=1", "--keep-deleted=0"])));
    assert_eq!(snapshot_ids(&mut up.command()).len(), 1);
    fill("logs", b"", "key");
    assert!(warns(&["--kind=full"]), "archives were encrypted in place");
}
