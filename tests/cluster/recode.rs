//! Changes a repository's policy under load. Backups and restores continue, and afterwards the
//! packs survive the losses that the new policy names.

use crate::harness::{Dev, WAIT, farshore, json_line, noise, temp_dir};
use std::fs;
use std::path::Path;
use std::process::Stdio;

#[test]
#[ignore = "slow"]
fn a_policy_is_changed_while_the_repository_is_in_use() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.init_with("1 node", Default::default());
    let mut kept = Vec::new();
    for round in 0..3u8 {
        write_files(&source, round);
        let copy = work.path().join(format!("copy-{round}"));
        let copied = std::process::Command::new("cp").arg("-a").args([&source, &copy]).status();
        assert!(copied.unwrap().success());
        let said = dev.ok(&["backup", source.to_str().unwrap(), "--json"]);
        kept.push((json_line(&said, "summary")["snapshot_id"].as_str().unwrap().to_owned(), copy));
    }
    let before = json_line(&dev.ok(&["policy", "--json"]), "policy");
    assert_eq!((&before["survive"], &before["recode"]), (&"1 node".into(), &0.into()));

    let changed = json_line(&dev.ok(&["policy", "--survive", "1 region", "--json"]), "policy");
    assert_eq!(changed["scheme"], serde_json::json!({"k": 4, "m": 2, "spread": 2}));
    assert!(changed["recode"].as_u64().unwrap() > 0, "{changed}");
    // Run a backup concurrently, and restore snapshots until re-encoding is done.
    write_files(&source, 9);
    let beside = farshore()
        .envs(dev.env())
        .args(["backup", source.to_str().unwrap(), "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut left = u64::MAX;
    for round in 0..60 {
        let (id, copy) = &kept[round % kept.len()];
        dev.restores(id, &source, copy);
        // `prune` speeds up the re-encoding.
        dev.ok(&["prune"]);
        left = json_line(&dev.ok(&["policy", "--json"]), "policy")["recode"].as_u64().unwrap();
        if left == 0 {
            break;
        }
    }
    assert_eq!(left, 0, "the change came to no end");
    let output = beside.wait_with_output().unwrap();
    assert!(output.status.success());
    let newest = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
    kept.push((newest["snapshot_id"].as_str().unwrap().into(), source.clone()));
    dev.ok(&["policy", "--wait", WAIT]);
    dev.ok(&["cluster", "status", "--wait", WAIT]);

    // 5+1 would not survive this.
    dev.kill_region("cloud-b/south");
    for (id, copy) in &kept {
        dev.restores(id, &source, copy);
    }
    dev.fails(&["policy", "--survive", "5 regions"], 1, "is not possible");
    dev.stop();
}

fn write_files(source: &Path, round: u8) {
    for file in 0..12u8 {
        if file % 3 == round % 3 {
            fs::write(source.join(format!("file-{file}")), noise(format!("{round}/{file}"), 300_000))
                .unwrap();
        }
    }
}
