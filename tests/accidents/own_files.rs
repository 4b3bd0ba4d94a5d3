//! Stores and a cluster's state lie in the tree that is backed up or restored.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::temp_dir;
use crate::harness::up::Up;
use farshore_client::{Backup, Client, Restore};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let below = |entry: fs::DirEntry| match entry.file_type().unwrap().is_dir() {
        true => files(&entry.path()),
        false => [entry.path()].into(),
    };
    entries.flat_map(below).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn the_library_neither_saves_nor_deletes_the_files_of_any_cluster() {
    let home = Home::set_up(&STORES);
    let work = temp_dir();
    home.back_up();
    home.ok(&["schedule", "source", "--no-timer"]);
    home.wait_until_stopped();
    // As a recovery leaves them, and a store that has lost its marker.
    for name in ["nodes", "pki", "profile.toml"] {
        fs::rename(home.cluster().join(name), home.cluster().join(format!("{name}.given-up-1798000000000")))
            .unwrap();
    }
    fs::remove_file(home.path("c/node1/shards/here")).unwrap();
    for similar in
        ["shards/here", "shards/00/1.shard", "up.toml", "nodes/a", "pki/ca.key", "identity", "secrets/a"]
    {
        home.write(&format!("source/{similar}"), "the user's");
    }

    let up = Up::start(work.path(), "up", &["a/x=A"]);
    passed(up.command().env("FARSHORE_PASSWORD", "of the library").arg("init").output().unwrap());
    let client = Client::from_profile(up.dir.join("profile.toml")).await.unwrap();
    let repository = client.open_repository("main", "of the library").await.unwrap();
    let root = home.path("");
    let back = work.path().join("back");
    Backup::new(&repository, [&root]).exclude(home.path("b").to_str().unwrap()).run().await.unwrap();
    let latest = repository.latest().await.unwrap();
    let restore = |into: &Path| {
        let restore = Restore::new(&repository, &latest, into).path(&root);
        restore
            .options(|options, _| options.delete = true)
            .options(|options, _| options.discard_unsaved = true)
            .run()
    };

    let before = files(&root);
    home.write("source/extra", "");
    assert_eq!(restore(&root).await.unwrap().problems, 0);
    assert_eq!(before.symmetric_difference(&files(&root)).next(), None);
    for inside in [home.path("a/node1/shards"), home.cluster().join("pki.given-up-1798000000000")] {
        assert!(restore(&inside).await.unwrap_err().to_string().contains("choose another"));
    }

    restore(&back).await.unwrap();
    assert_eq!(files(&back.join("source")).len(), 8);
    for dir in ["a", "c", ".local"] {
        assert_eq!(files(&back.join(dir)), [].into());
    }
}

#[test]
#[ignore = "slow"]
fn keys_that_were_saved_on_purpose_come_back_but_replace_none() {
    let home = Home::set_up(&STORES);
    let dir = home.cluster().display().to_string();
    let sheet = home.cluster().join("recovery-sheet.txt");
    failed(home.run(&["backup", &dir]), 0, "leaving out");
    home.wait_until_stopped();
    fs::write(&sheet, "newer").unwrap();
    let before = files(&home.cluster());
    let restore = |into| {
        let stores = ["-r", "main", "--store", "a", "--store", "b", "--profile", "/dev/null"];
        home.run(
            &[&stores[..], &["restore", &format!("latest:{dir}"), "--delete", "--verify", "-t", into]]
                .concat(),
        )
    };
    failed(restore(&dir), 0, "left as they are");
    assert!(files(&home.cluster()).is_superset(&before));
    assert_eq!(fs::read_to_string(sheet).unwrap(), "newer");
    passed(restore("back"));
    assert!(home.path("back/pki/ca.key").exists() && home.path("back/up.toml").exists());
}
