//! A file that was saved by mistake leaves the snapshots, and then the stores.

use super::site::Site;
use crate::harness::runner::failed;
use crate::harness::s3::S3;
use crate::harness::{json_line, noise, wait_for};
use std::fs;

/// Writes 100 secret bytes between small files. There are several such files, so that at least one
/// shares its bundle whatever the key.
fn write_secrets(site: &Site) -> Vec<u8> {
    let secret = noise("secret", 100);
    (0..200).for_each(|n| site.write(&format!("dir/{n:03}"), noise(n, 500)));
    (1..4).for_each(|n| site.write(&format!("dir/0{n}5.secret"), [&secret[..], &[n]].concat()));
    secret
}

/// A busy machine can make a store late, which postpones the erasure.
fn erase(site: &Site) {
    wait_for("the erasure is complete", || site.up.run(&["prune", "--erase"]).status.success());
}

#[test]
#[ignore = "slow"]
fn a_secret_leaves_every_store_and_nothing_else_changes() {
    let site = Site::start();
    let secret = write_secrets(&site);
    site.write("large", noise("large", 3_000_000));
    site.write("large.secret", [noise("padding", 100_000), secret.clone()].concat());
    fs::hard_link(site.path("source/dir/016"), site.path("source/link")).unwrap();
    std::os::unix::fs::symlink("large", site.path("source/symlink")).unwrap();
    site.back_up(&[]);
    let forgotten = site.back_up(&[]);
    site.ok(&["forget", &forgotten]);
    site.write("dir/014", "changed");
    site.back_up(&["--tag", "kept"]);
    // This snapshot has no secret file, but its files share their bundles with one.
    let innocent = site.back_up(&["--exclude", "*.secret"]);
    let all = || Vec::from_iter(site.column("id", &[]).iter().map(|id| site.contents(id)));
    let mut expected = all();
    let times = site.column("time", &[]);
    let ids = site.column("id", &[]);
    expected.iter_mut().for_each(|entries| entries.retain(|path, _| !path.ends_with(".secret")));

    failed(site.up.run(&["rewrite", "--forget", "--exclude", "*"]), 1, "no file would remain");
    assert!(site.ok(&["rewrite", "--forget", "--exclude", "*.typo"]).contains("0 snapshots changed"));
    assert!(
        site.ok(&["rewrite", "--forget", "--exclude", "*.secret", "--dry-run"]).contains("/dir/015.secret")
    );
    assert!(
        site.ok(&["prune", "--erase", "--empty-trash", "--dry-run"]).contains("1 snapshot would be purged")
    );
    assert_eq!(site.column("id", &[]), ids);

    let changed = json_line(&site.ok(&["--json", "rewrite", &ids[0], "--exclude", "*.secret"]), "changed");
    assert_eq!((changed["files_removed"].as_u64(), changed["bytes_read"].as_u64()), (Some(4), Some(0)));
    assert!(
        site.ok(&["prune", "--erase", "--dry-run"])
            .contains(&format!("snapshot {}, the original", &ids[0][..8]))
    );
    site.ok(&["rewrite", "--forget", "--exclude", "*.secret"]);
    assert!(site.stores_contain(&secret) && site.stores_contain(b"015.secret"));

    site.ok(&["lock", &innocent, "--for", "1h"]);
    let held = site.up.run(&["prune", "--erase"]);
    let holder = format!("locked snapshot {}, until 20", &innocent[..8]);
    assert!(String::from_utf8_lossy(&held.stdout).contains(&holder), "{held:?}");
    failed(held, 1, "may remain");
    site.ok(&["lock", &innocent, "--lift", "--bypass-governance"]);

    let held = site.up.run(&["prune", "--erase"]);
    assert!(
        String::from_utf8_lossy(&held.stdout).contains(&format!("replaced ({})", &forgotten[..8])),
        "{held:?}"
    );
    failed(held, 1, "may remain");
    site.ok(&["undelete", &forgotten]);
    assert!(site.contents(&forgotten).keys().any(|path| path.ends_with(".secret")));
    site.ok(&["forget", &forgotten, "--purge"]);

    let ids = site.column("id", &[]);
    let committed = site.column("committed", &[]);
    erase(&site);
    assert!(!site.stores_contain(&secret) && !site.stores_contain(b"015.secret"));
    assert_eq!(["id", "committed", "time"].map(|field| site.column(field, &[])), [ids, committed, times]);
    assert!(all() == expected);
    site.ok(&["check", "--read-data"]);
    site.ok(&["check", "--read-data", "--store=./a", "--store=./b", "--store=./c"]);

    fs::rename(site.path("c"), site.path("unmounted")).unwrap();
    assert!(
        String::from_utf8(site.up.run(&["prune", "--erase"]).stdout)
            .unwrap()
            .contains("still held in store c/x")
    );
}

#[test]
#[ignore = "slow"]
fn object_lock_is_named_with_its_end() {
    let s3 = S3::start();
    let site =
        Site::with_third_store(&format!("c/x=s3://shards/x?endpoint={}&credentials=keys&lock=1h", s3.url));
    write_secrets(&site);
    site.back_up(&[]);
    // Old catalogue exports are locked too, but hold no file.
    site.ok(&["cluster", "export"]);
    erase(&site);
    site.ok(&["rewrite", "--forget", "--exclude", "*.secret"]);
    wait_for("only the lock holds the data", || {
        let output = site.up.run(&["--json", "prune", "--erase"]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let summary = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
        matches!(&summary["holders"].as_array().unwrap()[..], [only]
            if only["until"].is_string() && only["store"].as_str().unwrap().starts_with("store c/x"))
    });
}

#[test]
#[ignore = "slow"]
fn overwritten_bytes_leave_the_chunks_that_patches_change() {
    let site = Site::start();
    let secrets = ["in a base", "in a patch"].map(|name| noise(name, 100));
    // The second has a long list of chunks.
    let mut files = [("short", noise("short", 2 << 20)), ("long", vec![0; 280 << 20])];
    files[1].1[..2 << 20].copy_from_slice(&noise("long", 2 << 20));
    let mut night = |edits: &[(usize, &[u8])]| {
        for (name, bytes) in &mut files {
            edits.iter().for_each(|(at, new)| bytes[*at..][..new.len()].copy_from_slice(new));
            let file = fs::File::create(site.path(&format!("source/{name}"))).unwrap();
            std::io::Write::write_all(&mut &file, &bytes[..2 << 20]).unwrap();
            file.set_len(bytes.len() as u64).unwrap();
        }
        let mut backup = site.up.command();
        backup.args(["--json", "backup", "source"]);
        backup.env_remove("FARSHORE_NO_CACHE").env("FARSHORE_CACHE_DIR", site.path("cache"));
        site.saved_by(backup.output().unwrap())
    };
    site.write("small", "");
    let old =
        [night(&[]), night(&[(1_000, &secrets[0])]), night(&[(9_000, &secrets[1]), (20_000, b"stays")])];
    let kept = [night(&[(1_000, &[1; 100]), (9_000, &[2; 100])]), night(&[(30_000, b"later")])];
    old.iter().for_each(|id| _ = site.ok(&["forget", "--purge", id]));
    wait_for("the garbage is deleted", || site.ok(&["--json", "prune"]).contains(r#""unswept":0"#));
    assert!(secrets.iter().all(|secret| site.stores_contain(secret)));

    assert!(site.ok(&["prune", "--erase", "--dry-run"]).contains("2 snapshots would be moved"));
    erase(&site);
    assert!(!secrets.iter().any(|secret| site.stores_contain(secret)));
    assert!(!site.ok(&["prune", "--erase", "--dry-run"]).contains("would be moved"));
    assert_eq!(site.column("id", &[]), kept);
    site.ok(&["check", "--read-data"]);
    let back = site.path("back").display().to_string();
    site.ok(&["restore", &format!("latest:{}", site.path("source").display()), "--target", &back]);
    assert_eq!(crate::harness::tree_differences(&site.path("source"), &site.path("back")), "");
}
