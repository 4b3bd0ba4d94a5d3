//! A machine is replaced, changed, or joined by others on its stores.

use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::runner::{assert_restores, failed, passed};
use crate::harness::s3::{S3, locks::Flaw};
use crate::harness::terminal::Terminal;
use crate::harness::{noise, temp_dir};
use rustix::process::Signal;
use std::fs;

/// Buckets and disks that outlive a home.
struct Places {
    dir: tempfile::TempDir,
    servers: [S3; 3],
}

impl Places {
    fn new() -> Self {
        let dir = temp_dir();
        fs::write(dir.path().join("keys"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
        Places { dir, servers: [(); 3].map(|()| S3::start()) }
    }

    fn bucket(&self, at: usize) -> String {
        format!(
            "p{at}/x=s3://shards/x{at}?endpoint={}&credentials={}/keys",
            self.servers[at].url,
            self.dir.path().display()
        )
    }

    fn disk(&self, name: &str) -> String {
        format!("{name}/x={}/{name}", self.dir.path().display())
    }
}

fn read(home: &Home, name: &str) -> String {
    fs::read_to_string(home.path(name)).unwrap()
}

/// `up.toml` without its nodes, and with only its first two stores.
fn settings(home: &Home) -> toml::Table {
    let mut state: toml::Table = read(home, ".local/share/farshore/cluster/up.toml").parse().unwrap();
    state.remove("witness");
    let stores = state["stores"].as_array_mut().unwrap();
    stores.truncate(2);
    stores.iter_mut().for_each(|member| _ = member.as_table_mut().unwrap().remove("nodes"));
    state
}

#[test]
#[ignore = "slow"]
fn three_commands_make_another_user_as_safe_as_the_lost_machine() {
    let places = Places::new();
    let old = Home::set_up(&[
        &format!("{}&lock=2d&class=STANDARD_IA&connections=5&egress_price=0.03", places.bucket(0)),
        &format!("{}?away=14d&capacity=9G", places.disk("usb")),
        &format!("{}&lock=2d", places.bucket(1)),
        "--limit-upload=90M",
        "--limit-download=08:00=80M,18:00=off",
        "--set=timing.grace=9d",
    ]);
    let old_home = old.path(".").display().to_string();
    old.write("source/large", noise("large", 500_000));
    old.write("source/unwanted", "");
    old.ok(&["schedule", &old_home, "--name=home", &format!("--exclude={old_home}/source/unwanted")]);
    old.ok(&["schedule", "run"]);
    let before = settings(&old);
    drop(old);

    let new = Home::empty();
    failed(
        new.run(&["setup", "--recover", &places.bucket(0), &places.disk("usb"), "--old-home=/typo"]),
        1,
        &old_home,
    );
    new.ok(&["setup", "--recover", &places.bucket(0), &places.disk("usb"), "--old-home", &old_home]);
    assert!(new.ok(&["restore", "--all", "--target=/"]).contains("are resumed"));
    assert!(!fs::exists(&old_home).unwrap() && !read(&new, JOBS).contains(&old_home));
    assert!(fs::read(new.path("source/large")).unwrap() == noise("large", 500_000));
    let status = new.text(&["status"]);
    assert!(status.contains("REGION=NEW-STORE") && !status.contains("maintain"), "{status}");
    new.ok(&["setup", &format!("{}&lock=2d", places.bucket(2))]);
    let status = new.text(&["status"]);
    assert!(status.starts_with("Your data is safe"), "{status}");
    assert_eq!(settings(&new), before);

    let locks = || places.servers[0].contents().locks.until.len();
    let locked = locks();
    fs::remove_file(new.path("source/file")).unwrap();
    new.ok(&["schedule", "run"]);
    assert!(locks() > locked);
    // The snapshots alone know of the move.
    let reader = Home::empty();
    reader.ok(&[
        "restore",
        "--all",
        "--target=back",
        "--store",
        &places.bucket(0),
        "--store",
        &places.bucket(2),
    ]);
    let is_back = |name| reader.path(&format!("back{}", new.path(name).display())).exists();
    assert!(
        is_back("source/large")
            && !is_back("source/file")
            && !reader.path(&format!("back{old_home}")).exists()
    );
}

#[test]
#[ignore = "slow"]
fn a_store_without_a_description_stays_locked_and_takes_backups_alone() {
    let places = Places::new();
    Home::set_up(&[&format!("{}&lock=2d", places.bucket(0)), &places.disk("usb")]).back_up();
    places.servers[0].contents().objects.remove("x0/FARSHORE-README.txt").unwrap();
    let new = Home::empty();
    places.servers[0].contents().locks.is_offered = true;
    places.servers[0].contents().locks.flaw = Some(Flaw::HidesRetention);
    failed(
        new.run(&["setup", "--recover", &places.bucket(0)]),
        1,
        "cannot tell whether store p0/x was locked",
    );
    places.servers[0].contents().locks.flaw = None;
    failed(new.run(&["setup", "--recover", &places.bucket(0)]), 0, "gets lock=2d");
    new.write("source/file", "second");
    failed(new.run(&["backup", "source"]), 14, "is saved");
    assert!(new.text(&["status"]).contains("REGION=NEW-STORE"));
    new.ok(&["setup", &places.disk("nas")]);
    assert_restores(new.command().args(["--store", &places.disk("nas")]), &new.path("source"));
}

#[test]
#[ignore = "slow"]
fn a_recovery_changes_nothing_before_it_is_approved_and_a_second_machine_gets_a_folder() {
    let places = Places::new();
    let [a, b] = ["a", "b"].map(|name| places.disk(name));
    let first = Home::set_up(&[&a, &b]);
    let second = Home::empty();
    let recover = ["setup", "--recover", &a, &b];
    failed(
        second.command().args(recover).env("FARSHORE_PASSWORD", "wrong").output().unwrap(),
        12,
        "nothing was changed",
    );
    failed(second.run(&["setup", "--recover", &a, "\r"]), 1, "Windows line endings");
    assert!(second.ok(&[&recover[..], &["--dry-run"]].concat()).contains("was last active"));
    let mut setup = Terminal::start(&second, &recover.join(" "));
    setup.answer("Passphrase", "");
    setup.answer("Replace it with this machine?", "no way");
    setup.expect("Answer y or n");
    setup.answer("Replace it with this machine?", "");
    assert_eq!(setup.exit_code(), Some(1));
    assert!(!second.path(".local").exists());

    let mut setup = Terminal::start(&second, &format!("setup {a} {b} --password-command='echo other'"));
    setup.answer("Name of this machine", "\x15laptop");
    assert_eq!(setup.exit_code(), Some(0));
    assert!(places.dir.path().join("a/laptop/node1").exists());
    first.back_up();
    let said = first.ok(&["setup", "--remove=b/x", &places.disk("c")]);
    assert!(!said.contains("You can delete"), "{said}");
}

#[test]
#[ignore = "slow"]
fn three_machines_share_three_buckets_for_a_week_and_one_is_replaced() {
    let places = Places::new();
    let [a, b, c] = [0, 1, 2].map(|at| places.bucket(at));
    let homes = [".", "two", "three"].map(|name| Home::set_up(&[&a, &b, &c, "--machine", name]));
    std::thread::scope(|threads| {
        for (at, home) in homes.iter().enumerate() {
            threads.spawn(move || {
                home.ok(&["schedule", "source", "--keep-last=2"]);
                for night in 1..=7 {
                    home.write("source/file", format!("machine {at} in night {night}"));
                    passed(home.timer(25 * night).output().unwrap());
                }
                assert_eq!(home.results("source"), ["good"; 7]);
            });
        }
    });
    let [one, lost, three] = &homes;
    lost.stop_cluster(Signal::KILL);
    failed(one.run(&["snapshots", "--store", &a]), 0, "three, two");
    assert_restores(
        three.command().args(["--store", &a, "--store", &c, "--machine=two"]),
        &lost.path("source"),
    );

    let new = Home::empty();
    failed(new.run(&["setup", &a, &b, &c, "--machine=two"]), 1, "the name two is taken");
    failed(new.run(&["setup", "--recover", &a, &b, &c]), 1, "three, two");
    failed(new.run(&["setup", "--recover", &a, &b, &c, "--machine=tow"]), 1, "three, two");
    failed(new.run(&["snapshots", "--store", &a, "--machine=tow"]), 13, "three, two");
    new.ok(&["setup", "--recover", &a, &b, &c, "--machine=two"]);
    assert_restores(&mut new.command(), &lost.path("source"));
    for home in [one, three] {
        assert_restores(&mut home.command(), &home.path("source"));
        home.back_up();
        home.ok(&["check", "--read-data"]);
    }
}

#[test]
#[ignore = "slow"]
fn the_jobs_outlast_a_new_passphrase_a_restore_and_a_rewrite() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", ".config", "source", "--name=all"]);
    home.ok(&["schedule", "run"]);
    home.ok(&["schedule", "--name=all", "--at=03:15"]);
    home.ok(&["restore", "latest", "--target=/", "--verify"]);
    assert!(read(&home, JOBS).contains("03:15"));
    home.ok(&["restore", "latest", "--target=/", "--include=agent.toml"]);
    assert!(!read(&home, JOBS).contains("03:15"));

    home.ok(&["rewrite", "--exclude=file", "--forget"]);
    home.ok(&["-r", "other", "init"]);
    home.ok(&["-r", "other", "copy", "--from-repo=main"]);
    home.ok(&["-r", "other", "schedule", "--config=copied.toml", "recover"]);
    assert!(read(&home, "copied.toml").contains("03:15"));

    home.ok(&["key", "passwd", "--new-password-command=echo another one"]);
    home.ok(&["schedule", "run"]);
}

#[test]
#[ignore = "slow"]
fn setup_without_arguments_moves_and_replaces_a_store() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.wait_until_stopped();
    fs::rename(home.path("a"), home.path("moved")).unwrap();
    for (change, place) in [("jj", "moved"), ("jjj", "new")] {
        let mut setup = Terminal::start(&home, "setup");
        setup.answer("What do you want to change?", change);
        setup.answer("Which store?", "");
        setup.answer("New place", "");
        setup.answer("Directory, such as", &format!("$HOME/{place}"));
        if place == "new" {
            setup.answer("unplugged or unmounted at times?", "n");
            setup.answer("Label:", "");
        }
        assert_eq!(setup.exit_code(), Some(0), "{}", setup.screen());
        assert!(home.text(&["status"]).contains(home.path(place).to_str().unwrap()));
    }
    assert_restores(home.command().args(["--store=./new", "--store=./b"]), &home.path("source"));
}

#[test]
#[ignore = "slow"]
fn one_unknown_setting_costs_no_other() {
    let places = Places::new();
    let store = format!("{}?away=3d", places.disk("a"));
    Home::set_up(&[&store, &places.disk("b"), "--set=timing.grace=9d", "--limit-upload=90M"]).back_up();
    let note = places.dir.path().join("a/FARSHORE-README.txt");
    let text = fs::read_to_string(&note).unwrap();
    fs::write(note, text.replace(r#""timing.grace""#, r#""later.key":"1","timing.grace""#)).unwrap();
    let plan = Home::empty().text(&["setup", "--recover", "--dry-run", &places.disk("a")]);
    assert!(
        ["away=3d", "timing.grace=9d", "--limit-upload"].iter().all(|kept| plan.contains(kept)),
        "{plan}"
    );
}

#[test]
#[ignore = "slow"]
fn maintenance_passes_over_a_disk_that_has_just_left() {
    let home = Home::empty();
    home.ok(&["setup", "a/x=./a", "b/x=./b", "c/x=./c?away=3d"]);
    home.back_up();
    home.ok(&["maintain"]);
    fs::rename(home.path("c"), home.path("unplugged")).unwrap();
    home.ok(&["maintain"]);
}

#[test]
#[ignore = "slow"]
fn a_cluster_whose_directory_is_gone_leaves_its_successor_alone() {
    let home = Home::empty();
    home.ok(&[&["setup"], &STORES[..]].concat());
    home.back_up();
    home.ok(&["maintain"]);
    fs::rename(home.cluster(), home.path("old")).unwrap();
    home.ok(&[&["setup", "--recover"], &STORES[..2]].concat());
    assert!(read(&home, "old/start.log").contains("was moved or deleted"));
    assert_restores(&mut home.command(), &home.path("source"));
}

#[test]
#[ignore = "slow"]
fn a_recovery_finds_the_labels_despite_a_copied_note_and_stops_at_a_mistyped_store() {
    let places = Places::new();
    Home::set_up(&[&places.disk("a"), &places.disk("b")]).back_up();
    let [a, b, typo] = ["a", "b", "typo"].map(|name| places.dir.path().join(name).display().to_string());
    let new = Home::empty();
    let said = new.text(&["setup", "--recover", &a, &typo]);
    assert!(said.contains("typo does not exist") && !said.contains("continuing"), "{said}");
    for is_copied in [false, true] {
        if is_copied {
            fs::copy(format!("{a}/FARSHORE-README.txt"), format!("{b}/FARSHORE-README.txt")).unwrap();
        }
        let said = Home::empty().ok(&["setup", "--recover", &b, &a]);
        assert!(said.lines().any(|line| line.starts_with("b/x") && line.contains(&b)), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn half_of_the_stores_do_not_claim_to_know_the_newest_backup() {
    let places = Places::new();
    let [a, b] = ["a", "b"].map(|name| places.disk(name));
    Home::set_up(&[&a, &b]).back_up();
    let reader = Home::empty();
    failed(reader.run(&["snapshots", "--store", &a]), 0, "newer backups may be in b/x");
    assert!(!reader.text(&["snapshots", "--store", &a, "--store", &b]).contains("newer backups"));
}

#[test]
#[ignore = "slow"]
fn the_replacement_of_a_lost_store_rewrites_nothing_in_the_others() {
    let places = Places::new();
    let [a, b, lost] = ["a", "b", "c"].map(|name| places.disk(name));
    Home::set_up(&[&a, &b, &lost]).back_up();
    let new = Home::empty();
    new.ok(&["setup", "--recover", &a, &b]);
    new.ok(&["setup", &places.disk("d")]);
    assert_eq!(new.json(&["prune", "--dry-run"])["recode"], 0);
}
