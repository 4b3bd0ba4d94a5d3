//! Each test causes a fault on one machine, runs the commands that the status prints, and ends healthy.

use super::maintenance::data_shards;
use crate::harness::home::{Home, STORES};
use crate::harness::runner::failed;
use crate::harness::{noise, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

fn backed_up() -> Home {
    let home = Home::set_up(&STORES);
    home.write("source/large", noise("large", 1_000_000));
    home.back_up();
    home.wait_until_stopped();
    home
}

#[track_caller]
fn follow(home: &Home, problem: &str, commands: &[&str]) {
    let status = home.text(&["status"]);
    assert!(status.contains(problem), "{status}");
    for command in commands {
        assert!(status.contains(&format!("farshore {command}")), "{status}");
        home.ok(&Vec::from_iter(command.replace("PROVIDER/REGION=NEW-STORE", "d/x=./d").split(' ')));
    }
    home.wait_until_stopped();
    let status = home.text(&["status"]);
    // One problem remains: the stores of a test share a file system.
    assert!(
        status.starts_with("Your data survives the loss of any one store")
            && status.matches("next:").count() == 1,
        "{status}"
    );
}

#[test]
#[ignore = "slow"]
fn a_missing_store() {
    let home = backed_up();
    fs::remove_dir_all(home.path("c")).unwrap();
    follow(&home, "is its disk mounted?", &["setup --remove c/x PROVIDER/REGION=NEW-STORE"]);
}

#[test]
#[ignore = "slow"]
fn a_full_store() {
    let home = backed_up();
    home.ok(&["setup", "c/x=./c?capacity=1MiB"]);
    follow(&home, "is full", &["setup --remove c/x PROVIDER/REGION=NEW-STORE"]);
}

#[test]
#[ignore = "slow"]
fn a_loss_beyond_the_policy() {
    let home = backed_up();
    ["a", "b"]
        .iter()
        .flat_map(|store| data_shards(&home.path(store)))
        .for_each(|shard| fs::remove_file(shard).unwrap());
    failed(home.run(&["check"]), 15, "");
    wait_for("the loss is recorded", || home.text(&["status"]).contains("cannot be read"));
    fs::remove_file(home.path("source/large")).unwrap();
    let asked = home.json(&["backup", "source", "--quiet"]);
    home.ok(&["schedule", "drop", asked["questions"][0]["id"].as_str().unwrap()]);
    follow(&home, "run a new backup", &["repair snapshots --forget", "prune --erase"]);
}

#[test]
#[ignore = "slow"]
fn a_paused_scrub_and_a_failed_job() {
    let home = backed_up();
    home.ok(&["cluster", "scrub", "--pause"]);
    home.ok(&["schedule", "source", "--before=cat ~/ready", "--no-timer"]);
    failed(home.run(&["schedule", "run", "source"]), 1, "");
    assert!(home.text(&["status"]).contains("farshore schedule log source 1"));
    assert!(home.ok(&["schedule", "log", "source", "1"]).contains("No such file"));
    home.write("ready", "");
    home.ok(&["schedule", "run", "source"]);
    follow(&home, "scrub is paused", &["cluster scrub --resume"]);
}

#[test]
#[ignore = "slow"]
fn late_maintenance() {
    let home = backed_up();
    fs::write(home.cluster().join("maintained"), "1").unwrap();
    follow(&home, "maintenance has not finished", &["maintain"]);
}

#[test]
#[ignore = "slow"]
fn stores_on_one_disk() {
    let home = Home::set_up(&STORES[..2]);
    home.back_up();
    assert!(home.text(&["status"]).contains("farshore setup LABEL=NEW-PLACE"));
    home.wait_until_stopped();
    let device = home.path("a").metadata().unwrap().dev();
    let other = ["/tmp", "/dev/shm"].into_iter().find(|dir| fs::metadata(dir).unwrap().dev() != device);
    let other = tempfile::tempdir_in(other.unwrap()).unwrap();
    assert!(Command::new("mv").arg(home.path("b")).arg(other.path()).status().unwrap().success());
    home.run_setup(&[&format!("b/x={}/b", other.path().display())]);
    let status = home.text(&["status"]);
    assert!(status.starts_with("Your data is safe") && !status.contains("next:"), "{status}");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_is_unplugged_at_times() {
    let home = backed_up();
    fs::rename(home.path("c"), home.path("drawer")).unwrap();
    let argument = format!("c/x={}?away=30d", home.path("c").display());
    assert!(home.text(&["status"]).contains(&format!("'{argument}'")));
    home.ok(&["setup", &argument]);
    assert!(home.text(&["status"]).contains("c/x is away as expected"));
}

#[test]
#[ignore = "slow"]
fn damaged_files_on_this_machine() {
    let home = backed_up();
    let node = home.cluster().join("nodes/a-x-1");
    let mut truncate = Command::new("find");
    truncate.arg(node.join("data")).args("-type f -path */tables/* -exec truncate -s 0 {} +".split(' '));
    assert!(truncate.status().unwrap().success());
    home.run(&["maintain"]);
    let status = home.text(&["status"]);
    assert!(
        status.contains(node.to_str().unwrap())
            && status.contains("--recover")
            && !status.contains("--remove"),
        "{status}"
    );
    home.wait_until_stopped();
    fs::rename(&node, home.path("damaged")).unwrap();
    home.ok(&["setup", "--recover"]);
    follow(&home, "Stores", &[]);
}
