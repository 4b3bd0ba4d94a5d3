//! Input that could be misread, so that a command succeeds and misses something.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::failed;
use std::fs;

#[test]
#[ignore = "slow"]
fn a_tilde_is_the_home_directory_in_every_pattern() {
    let home = Home::set_up(&STORES);
    for name in ["flag", "listed", "kept", "rewritten"] {
        home.write(&format!("source/{name}.txt"), name);
    }
    home.write("paths", "~/sour*\n");
    home.write("excludes", "~/SOURCE/listed.txt\r\n~/source/k*\r\n!~/source/kept.txt\r\n");
    home.ok(&["backup", "--files-from=paths", "--exclude=~/source/flag.txt", "--iexclude-file=excludes"]);
    home.ok(&["rewrite", "--forget", "--exclude=~/**/rewritten.txt", "latest"]);
    let found = home.ok(&["find", "~/source/*.txt"]);
    assert!(found.contains("kept.txt") && found.matches(".txt").count() == 1, "{found}");

    let source = format!("latest:{}", home.path("source").display());
    ["source/flag.new", "source/other.new"].iter().for_each(|name| home.write(name, "new"));
    let restore = |pattern| home.run(&["restore", &source, "--target=source", "--delete", pattern]);
    failed(restore("--exclude=~/elsewhere"), 1, "cannot match");
    failed(restore("--exclude=~/s*/flag.new"), 0, "");
    assert!(home.path("source/flag.new").exists() && !home.path("source/other.new").exists());
}

#[test]
#[ignore = "slow"]
fn other_folders_on_a_disk_do_not_hide_its_store() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.wait_until_stopped();
    // Not even root can list a link to itself.
    fs::create_dir(home.path("a/.Trash-0")).unwrap();
    std::os::unix::fs::symlink("shards", home.path("a/.Trash-0/shards")).unwrap();
    home.write("a/shards/pottery.jpg", "");
    (0..1_100).for_each(|day| fs::create_dir(home.path(&format!("b/{day}"))).unwrap());
    let restore = ["-r", "main", "--store", "a", "--store", "b", "restore", "latest", "--target", "back"];
    failed(home.run(&restore), 0, ".Trash-0");
}
